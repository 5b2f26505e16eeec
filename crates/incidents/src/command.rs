//! Inputs and outputs of the incident engine.

use crate::refusal::IncidentRefusal;

use crate::breach::DeadlineKind;
use crate::change::Change;
use crate::state::{HistoryEntry, Incident};
use crate::status::{LifecycleStatus, Priority};
use detection::alert::{Alert, Severity};
use detection::entity_counts::EntityCounts;
use detection::id::{AlertId, ChangeId, IncidentId, NotificationId, VersionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// An input of the incident engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IncidentInput {
    /// The detector raised an alert; a recorded alert changes nothing.
    Alert(Alert),
    /// The detector replaced an alert.
    Superseded {
        /// The replaced alert.
        old: AlertId,
        /// The alert that covers its events.
        by: AlertId,
    },
    /// The burst that an alert reported continues.
    Extended {
        alert: AlertId,
        /// The number of events so far.
        count: u64,
        /// The time of the last event.
        last_ms: u64,
        /// The event counts by entity.
        entities: EntityCounts,
    },
    /// A command on an incident.
    Command {
        incident: IncidentId,
        /// The author; the caller has checked the permission.
        by: String,
        /// The reason, if the author gave one.
        reason: Option<String>,
        /// The versions of the incident that the author accepts; if it has another one, the command is refused.
        expected_versions: Option<BTreeSet<VersionId>>,
        command: IncidentCommand,
    },
    /// Changes made elsewhere, such as in another region; recorded ones change nothing.
    Changes(Vec<Change>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum IncidentCommand {
    /// Acknowledges the incident.
    Acknowledge,
    Assign {
        to: String,
    },
    /// Removes the assignee.
    Unassign,
    /// Adds a comment.
    Comment {
        text: String,
    },
    /// Sets the status. [`IncidentCommand::Close`] closes; reopening needs a reason.
    SetStatus {
        to: LifecycleStatus,
    },
    SetSeverity {
        /// The severity; `None` takes it from the alerts.
        to: Option<Severity>,
    },
    SetPriority {
        /// The priority; `None` derives it from risk.
        to: Option<Priority>,
    },
    /// Writes the post-mortem: events, cause and prevention.
    PostMortem {
        text: String,
    },
    /// Closes the incident. Needs a post-mortem and no open reporting obligation.
    Close {
        /// The post-mortem; empty if one was written before.
        post_mortem: String,
    },
    /// Merges another incident into this one.
    Merge {
        /// The incident that is merged into this one.
        from: IncidentId,
    },
    /// Splits alerts off into another incident.
    Split {
        /// The alerts to split off.
        alerts: BTreeSet<AlertId>,
    },
    /// Undoes a merge, a split or an undo; needs a reason.
    Undo {
        /// The change to undo.
        change: ChangeId,
    },
    /// Mutes pages for a while; needs a reason.
    #[serde(rename = "suppress")]
    Mute {
        /// The end of the mute.
        until_ms: u64,
    },
    /// Ends the mute.
    #[serde(rename = "unsuppress")]
    Unmute,
    /// Starts a reporting obligation.
    #[serde(rename = "start_clock")]
    StartDeadline {
        #[serde(rename = "clock")]
        deadline: DeadlineKind,
        /// The tenant, controller or authority concerned.
        subject: String,
        /// The time at which the breach became known.
        aware_ms: u64,
        /// The time allowed, if a contract sets it; `None` for the default.
        limit_ms: Option<u64>,
    },
    /// Records that a report was made.
    #[serde(rename = "meet_clock")]
    MeetDeadline {
        #[serde(rename = "clock")]
        deadline: DeadlineKind,
        /// The tenant, controller or authority concerned.
        subject: String,
        /// The time of the report.
        at_ms: u64,
        /// The reference of the report.
        reference: String,
    },
    /// Records that no report is needed; needs a reason.
    #[serde(rename = "stop_clock")]
    StopDeadline {
        #[serde(rename = "clock")]
        deadline: DeadlineKind,
        /// The tenant, controller or authority concerned.
        subject: String,
    },
    /// Records a sent notification.
    Notified {
        notification: NotificationId,
        /// The person or receiver notified.
        target: String,
    },
    /// Records a notification that could not be delivered.
    NotNotified {
        /// The intended person or receiver.
        target: String,
        reason: String,
    },
}

/// An output of the incident engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IncidentEffect {
    /// The caller must store the change and notify the sinks.
    Changed {
        /// The incident after the change, with its history.
        incident: Box<Incident>,
        /// The new change; [`HistoryEntry::change`] is the part to store.
        change: HistoryEntry,
    },
    /// A command was refused, or an alert is too large for any incident.
    Refused { incident: IncidentId, reason: IncidentRefusal },
}
