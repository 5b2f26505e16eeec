//! Detection from events to alerts: Sigma rules, and correlation on event time.
//!
//! Read [`rules::RuleSet`] first (loaded and compiled rules), then [`engine::Detector`], which takes events and returns
//! [`Alert`]s. [`sigma`] parses rules and has their reference evaluator; [`matcher`] evaluates all of them at once.
//!
//! The crate reads no clock, uses no randomness and opens no connections; time is an argument. Only the loaders of
//! rules and packs read files.

pub mod alert;
pub mod attack;
mod correlation;
pub mod engine;
pub mod entity;
pub mod entity_counts;
pub mod id;
mod matched;
pub mod matcher;
pub mod packs;
pub mod report;
pub mod rollout;
pub mod rules;
pub mod sigma;
mod summary;

pub use alert::{Alert, Entity, EntityKind, EventSummary, RuleReference, Severity};
pub use entity_counts::EntityCounts;
pub use events::{
    Event, EventOwner, LogSource, MatchRecord, Position, RawEvent, RejectReason, RejectedEvent, SourceKind, normalise,
    source,
};
pub use id::{
    AlertId, ChangeId, EventId, IncidentId, MuteId, NotificationId, ParseIdError, SemanticHash, TicketId, VersionId,
};
