//! Incidents: alerts about the same entities, handled by people until they are closed.
//!
//! Read [`Incident`] first, then [`IncidentEngine`], which turns each [`IncidentInput`] into [`IncidentEffect`]s. [`escalation`]
//! computes which pages are due.
//!
//! Event-sourced: each [`Change`] records author, time, reason and kind, and is never edited. An incident is a fold
//! over its changes in the order of clock, region and id. Nodes with the same changes therefore compute the same
//! incidents, in whatever order and batches the changes arrived. Pure: no clock and no store; the caller stores the
//! changes and executes the effects.

mod alert_summary;
mod apply;
pub mod breach;
mod change;
mod command;
mod engine;
pub mod escalation;
mod fold;
pub mod graph;
mod index;
pub mod link;
pub mod mute;
mod refusal;
pub mod risk;
mod sharing;
mod state;
mod status;
pub mod timeline;
mod validation;

pub use alert_summary::AlertSummary;
pub use change::{AHEAD_MS_MAX, Change, ChangeError, ChangeKind, ChangeOrder};
pub use command::{IncidentCommand, IncidentEffect, IncidentInput};
pub use engine::{EngineOptions, IncidentEngine, JOIN_WINDOW_MS};
pub use index::IncidentIndex;
pub use refusal::IncidentRefusal;
pub use state::{Acknowledgement, Alarm, AlarmCause, HistoryEntry, Incident, IncidentMute};
pub use status::{LifecycleStatus, Priority};

/// The most alerts that join one incident; a further one opens another incident.
pub const ALERTS_MAX: usize = 256;
/// The most alerts of an incident after merging; a merge beyond the limit has no effect.
pub const ALERTS_MERGED_MAX: usize = 1_024;
/// The most entities of an incident that still accepts alerts: enough for a few attacks on very many entities.
pub const ENTITIES_MAX: usize = 1_024;
/// The longest time between the first and the last event of an incident that still accepts alerts.
pub const SPAN_MAX_MS: u64 = 7 * 24 * 3_600_000;
/// The most changes of one incident by people; more are refused, except acknowledging and closing.
pub const HISTORY_MAX: usize = 2_048;
/// The most changes of one incident that are stored; the earliest are retained.
pub const LOG_MAX: usize = 4 * HISTORY_MAX;
/// The most bytes of a comment or post-mortem.
pub const TEXT_SIZE_BYTES_MAX: usize = 16 * 1024;
/// The most bytes of a reason, a login or another short text.
pub const REASON_SIZE_BYTES_MAX: usize = 2 * 1024;
/// The most event summaries that an incident lists; its alerts keep theirs.
pub const EVENTS_MAX: usize = 512;
/// The most event summaries of one alert that an incident lists: half from its start, half from its end.
pub const EVENTS_PER_ALERT_MAX: usize = 4;
/// The most reporting deadlines of one incident.
pub const DEADLINES_MAX: usize = 64;
/// The most sent notifications that one incident records.
pub const NOTIFICATIONS_MAX: usize = 4_096;
/// The longest time for which pages can be muted.
pub const MUTE_MAX_MS: u64 = 7 * 24 * 3_600_000;
/// The most bytes of a stored change.
pub const CHANGE_SIZE_BYTES_MAX: usize = 60 * 1024;
