//! The reasons for which a command or a change is refused.

use serde::{Deserialize, Serialize};

/// The reason why a command is refused, or why a concurrent change from another region is void.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum IncidentRefusal {
    /// The incident, alert or change does not exist.
    #[error("no such incident, alert or change")]
    Unknown,
    /// The incident has changed since the author read it.
    #[error("the incident has changed since it was read")]
    Changed,
    /// The incident is closed.
    #[error("the incident is closed")]
    Closed,
    /// The incident is already acknowledged.
    #[error("the incident is already acknowledged")]
    AlreadyAcknowledged,
    /// The command would change nothing.
    #[error("nothing would change")]
    NoEffect,
    /// A post-mortem, comment or assignee without text.
    #[error("a text is required")]
    TextRequired,
    /// A text exceeds its size limit.
    #[error("the text is too long")]
    TextTooLong,
    /// The command needs a reason.
    #[error("a reason is required")]
    ReasonRequired,
    /// The history has reached its limit.
    #[error("the history is full")]
    HistoryFull,
    /// The current status does not allow the new one.
    #[error("the incident's current status does not allow this status")]
    #[serde(rename = "transition")]
    InvalidTransition,
    /// A reporting obligation is open.
    #[error("a reporting deadline is still running: record that it is met, or stop it")]
    #[serde(rename = "clock_running")]
    DeadlineRunning,
    /// The incidents belong to different tenants.
    #[error("the incidents belong to different tenants")]
    OtherTenant,
    /// The incident would exceed its size limit.
    #[error("the incident would become too large")]
    TooLarge,
    /// The alerts are not all in this incident, or are all of its alerts.
    #[error("only some of the incident's own alerts can be split off")]
    #[serde(rename = "not_a_part")]
    InvalidSplit,
    /// A change that cannot be undone.
    #[error("only a merge, a split or an undo can be undone")]
    NotUndoable,
    /// The change has been undone.
    #[error("undone")]
    Undone,
    #[error("the time is out of range")]
    TimeOutOfRange,
}
