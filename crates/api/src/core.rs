//! The interface between the HTTP layer and the node, with a trait for each family of operations.
//!
//! Nothing here decides: implementations authenticate, authorise, propose, read and audit. Every method that reaches a
//! tenant's data takes a [`identity::Session`], which only a verification in `identity` can make.

mod access;
mod admin;
mod alert;
mod audit;
mod availability;
mod cluster;
mod detection;
mod erasure;
mod escalation;
mod hooks;
mod incident;
mod ingest;
mod keys;
mod mute;
mod notice;
mod oidc;
mod passkey;
mod pipeline;
mod program;
mod read;
mod retention;
mod saved_search;
mod scim;
mod search;
mod session;
mod ticket;
mod write;

pub use access::Access;
pub use admin::Admin;
pub use alert::Alerts;
pub use audit::Audit;
pub use availability::Availability;
pub use cluster::Cluster;
pub use detection::Detection;
pub use erasure::Erasures;
pub use escalation::Escalation;
pub use hooks::Hooks;
pub use incident::Incidents;
pub use ingest::Ingest;
pub use keys::Keys;
pub use mute::Mutes;
pub use notice::Notices;
pub use oidc::Oidc;
pub use passkey::Passkeys;
pub use pipeline::Pipeline;
pub use program::Programs;
pub use read::Reads;
pub use retention::Retention;
pub use saved_search::SavedSearches;
pub use scim::Scim;
pub use search::Search;
pub use session::Sessions;
pub use ticket::Tickets;
pub use write::Writes;

use crate::problem::Problem;

/// The result of an operation.
pub type Answer<T> = Result<T, Problem>;

/// The operations that the API calls on the node: all families together.
///
/// Rules for every implementation:
/// - an object of another tenant and one that does not exist give the same [`Problem::NotFound`];
/// - names and keys are checked for length and syntax (see `model::limit`), and for nothing else;
/// - a write returns only when it is as durable as requested, or returns [`Durable::Locally`](crate::types::Durable);
/// - the future of any method may be dropped at any await, when the client disconnects or the time limit is reached: a
///   command that was proposed is still applied, and nothing may be left half-done.
pub trait Core:
    Hooks
    + Availability
    + Sessions
    + Passkeys
    + Oidc
    + Scim
    + Admin
    + Access
    + Programs
    + Reads
    + Writes
    + Audit
    + Ingest
    + Search
    + SavedSearches
    + Pipeline
    + Detection
    + Alerts
    + Incidents
    + Mutes
    + Notices
    + Escalation
    + Tickets
    + Cluster
    + Retention
    + Erasures
    + Keys
    + Send
    + Sync
    + 'static
{
}
