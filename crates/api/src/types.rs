//! The bodies of requests and responses: plain data, no behaviour beyond their own syntax.
//!
//! The command line reads responses into these types, also those of a node of the last release. A member that is added
//! to a response therefore is an `Option`, or has `#[serde(default)]`.

mod measure;
mod access;
mod admin;
mod alert;
mod audit;
mod caller;
mod cluster;
mod detection;
mod erasure;
mod escalation;
mod incident;
mod incident_act;
mod keys;
mod log_review;
mod metrics;
mod notice;
mod oidc;
mod passkey;
mod pipeline;
mod program;
mod record;
mod retention;
mod saved_search;
mod scim;
mod search;
mod severity;
mod strict;
mod table;
mod ticket;

pub use access::*;
pub use admin::*;
pub use alert::*;
pub use audit::*;
pub use caller::*;
pub use cluster::*;
pub use detection::*;
pub use erasure::*;
pub use escalation::*;
pub use incident::*;
pub use incident_act::*;
pub use keys::*;
pub use log_review::*;
pub use measure::*;
pub use metrics::*;
pub use notice::*;
pub use oidc::*;
pub use passkey::*;
pub use pipeline::*;
pub use program::*;
pub use record::*;
pub use retention::*;
pub use saved_search::*;
pub use scim::*;
pub use search::*;
pub use severity::*;
pub use strict::*;
pub use table::*;
pub use ticket::*;
