//! Inputs and outputs of the incident engine.

use crate::refusal::Refusal;

use crate::breach::ClockKind;
use crate::change::Change;
use crate::state::{Entry, Incident};
use crate::status::{Priority, Status};
use detection::alert::{Alert, Severity};
use detection::entity_counts::EntityCounts;
use detection::id::{AlertId, ChangeId, IncidentId, NotificationId, VersionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// An input of the incident engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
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
        whom: EntityCounts,
    },
    /// A command on an incident.
    Command {
        incident: IncidentId,
        /// The author; the caller has checked the permission.
        by: String,
        /// The reason, if the author gave one.
        why: Option<String>,
        /// The versions of the incident that the author accepts; if it has another one, the command is refused.
        seen: Option<BTreeSet<VersionId>>,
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
        to: Status,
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
    Suppress {
        /// The end of the mute.
        until_ms: u64,
    },
    /// Ends the mute.
    Unsuppress,
    /// Starts a reporting obligation.
    StartClock {
        clock: ClockKind,
        /// The tenant, controller or authority concerned.
        subject: String,
        /// The time at which the breach became known.
        aware_ms: u64,
        /// The time allowed, if a contract sets it; `None` for the default.
        limit_ms: Option<u64>,
    },
    /// Records that a report was made.
    MeetClock {
        clock: ClockKind,
        /// The tenant, controller or authority concerned.
        subject: String,
        /// The time of the report.
        at_ms: u64,
        /// The reference of the report.
        reference: String,
    },
    /// Records that no report is needed; needs a reason.
    StopClock {
        clock: ClockKind,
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
pub enum Effect {
    /// The caller must store the change and notify the sinks.
    Changed {
        /// The incident after the change, with its history.
        incident: Box<Incident>,
        /// The new change; [`Entry::change`] is the part to store.
        change: Entry,
    },
    /// A command was refused, or an alert is too large for any incident.
    Refused { incident: IncidentId, reason: Refusal },
}
