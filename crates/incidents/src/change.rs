//! Changes of incidents: immutable, self-contained and totally ordered.
//!
//! The stored form is versioned JSON. Decoding never panics and refuses oversized input.

use crate::alert_summary::AlertSummary;
use crate::breach::DeadlineKind;
use crate::status::{LifecycleStatus, Priority};
use crate::{CHANGE_SIZE_BYTES_MAX, REASON_SIZE_BYTES_MAX, TEXT_SIZE_BYTES_MAX};
use detection::alert::{Entity, Severity};
use detection::entity_counts::EntityCounts;
use detection::id::{AlertId, ChangeId, IdHasher, IncidentId, NotificationId};
use model::{Hlc, RegionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The version of the stored form that this program writes.
pub const VERSION: u32 = 1;

/// The author of changes that the detector makes.
pub(super) const DETECTOR: &str = "detector";
/// The most milliseconds that a change's time may be ahead of the log that committed it.
pub const AHEAD_MS_MAX: u64 = 60_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum ChangeKind {
    /// The first alert opened the incident.
    Opened {
        alert: AlertId,
        /// The tenant whose rules raised the alert.
        tenant: String,
        /// The summary of the alert.
        #[serde(rename = "line")]
        summary: Box<AlertSummary>,
    },
    /// An alert joined the incident because they share entities.
    AlertJoined {
        alert: AlertId,
        /// The shared entity with the highest weight.
        shared: Entity,
        /// The summed weight of all shared entities, in thousandths of a bit.
        score_millibits: u32,
        /// The summary of the alert.
        #[serde(rename = "line")]
        summary: Box<AlertSummary>,
        /// Whether people had stopped the paging, and the alert has an attacker or target that they have not seen.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_unseen: bool,
    },
    /// A late event changed the set of events behind an alert, so another alert replaced it.
    AlertSuperseded {
        /// The replaced alert.
        old: AlertId,
        /// The alert that covers its events.
        by: AlertId,
    },
    /// The burst that an alert reported continues.
    AlertExtended {
        alert: AlertId,
        /// The number of events so far.
        count: u64,
        /// The time of the last event.
        last_ms: u64,
        /// The event counts by entity, as far as they are new or higher than those recorded.
        #[serde(default, skip_serializing_if = "EntityCounts::is_empty")]
        #[serde(rename = "whom")]
        entities: EntityCounts,
        /// As for [`Self::AlertJoined`].
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_unseen: bool,
    },
    /// A person acknowledged the incident.
    Acknowledged,
    /// The incident was assigned.
    Assigned { to: String },
    /// The assignee was removed.
    Unassigned,
    /// A person added a comment.
    Commented { text: String },
    /// The status changed.
    StatusSet { to: LifecycleStatus },
    /// A person set the severity, or returned it to the alerts' severity.
    SeveritySet {
        /// The severity; `None` takes it from the alerts.
        to: Option<Severity>,
    },
    /// A person set the priority, or returned it to the one that follows from risk.
    PrioritySet {
        /// The priority; `None` derives it from risk.
        to: Option<Priority>,
    },
    /// A post-mortem was written: events, cause and prevention. A later one replaces it.
    PostMortemWritten { text: String },
    /// The incident was closed.
    Closed {
        /// A text that is appended to the post-mortem; may be empty if there is one.
        post_mortem: String,
    },
    /// Another incident was merged into this one.
    Merged {
        /// The incident whose alerts move to this one.
        from: IncidentId,
    },
    /// Some alerts were split off into another incident.
    Split {
        /// The alerts that were split off.
        alerts: BTreeSet<AlertId>,
        /// The incident that they move to.
        into: IncidentId,
    },
    /// An earlier merge, split or undo was undone.
    Undone {
        /// The undone change, of the same incident.
        change: ChangeId,
    },
    /// Pages are muted for a while; risk still counts.
    #[serde(rename = "suppressed")]
    Muted {
        /// The end of the mute.
        until_ms: u64,
    },
    /// The mute ended early.
    #[serde(rename = "unsuppressed")]
    Unmuted,
    /// A reporting obligation began.
    #[serde(rename = "clock_started")]
    DeadlineStarted {
        #[serde(rename = "clock")]
        deadline: DeadlineKind,
        /// The tenant, controller or authority concerned.
        subject: String,
        /// The time at which the breach became known.
        aware_ms: u64,
        /// The time allowed for the report.
        limit_ms: u64,
    },
    /// A reporting obligation was met.
    #[serde(rename = "clock_met")]
    DeadlineMet {
        #[serde(rename = "clock")]
        deadline: DeadlineKind,
        /// The tenant, controller or authority concerned.
        subject: String,
        /// The time of the report.
        at_ms: u64,
        /// The reference of the report.
        reference: String,
    },
    /// A reporting obligation turned out not to exist; the change's reason says why.
    #[serde(rename = "clock_stopped")]
    DeadlineStopped {
        #[serde(rename = "clock")]
        deadline: DeadlineKind,
        /// The tenant, controller or authority concerned.
        subject: String,
    },
    /// A notification was sent.
    Notified {
        /// The notification's id; each is sent once.
        notification: NotificationId,
        /// The person or receiver notified.
        target: String,
    },
    /// A notification could not be delivered.
    NotNotified {
        /// The intended person or receiver.
        target: String,
        reason: String,
    },
}

impl ChangeKind {
    /// Returns whether the change judges all alerts of its incident, and can so end their paging.
    pub(super) const fn is_verdict(&self) -> bool {
        matches!(
            self,
            Self::Acknowledged
                | Self::StatusSet { .. }
                | Self::SeveritySet { .. }
                | Self::PrioritySet { .. }
                | Self::Closed { .. }
                | Self::Muted { .. }
        )
    }
}

/// The position of a change in the total order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChangeOrder {
    /// The time, by a hybrid logical clock that respects causality.
    pub hlc: Hlc,
    /// The region that made the change.
    pub region: RegionId,
    /// The change's id, which breaks ties.
    pub id: ChangeId,
}

/// One entry of an incident's history: immutable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub incident: IncidentId,
    /// The time of the change.
    pub hlc: Hlc,
    /// The region that made the change.
    pub region: RegionId,
    /// The author: a login, or `detector`.
    pub by: String,
    /// The reason, if the author gave one.
    #[serde(rename = "why")]
    pub reason: Option<String>,
    #[serde(rename = "deed")]
    pub kind: ChangeKind,
    /// The previous value, if the change replaced one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "was")]
    pub previous: Option<String>,
    /// The time that replaces `hlc` in the order if `hlc` was too far ahead: see [`Change::with_commit_time`].
    #[serde(skip)]
    pub corrected_hlc: Option<Hlc>,
}

#[derive(Serialize)]
struct VersionedChange<'a> {
    version: u32,
    #[serde(flatten)]
    change: &'a Change,
}

#[derive(Deserialize)]
struct VersionHeader {
    version: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// Larger than [`CHANGE_SIZE_BYTES_MAX`].
    #[error("larger than {CHANGE_SIZE_BYTES_MAX} bytes")]
    TooLarge,
    /// Written in a version that this program does not support.
    #[error("written by version {found}; this program reads up to {VERSION}")]
    UnsupportedVersion { found: u32 },
    /// Not a change.
    #[error("not a change of an incident")]
    Malformed,
    /// A text exceeds its size limit.
    #[error("a text is too long")]
    TextTooLong,
}

impl Change {
    /// Returns the change's id: a hash of its content.
    pub fn id(&self) -> ChangeId {
        let mut hash = IdHasher::new("holdfast incident change 1");
        let json = serde_json::to_vec(self).expect("change has only string keys and finite numbers");
        hash.add_part(&json);
        ChangeId::from_hasher(hash)
    }
    /// Records the commit time. If the change's clock was more than [`AHEAD_MS_MAX`] ahead of it, the commit time is
    /// used instead, so that nobody can date an alarm into the future or make all later changes sort before this one.
    pub fn with_commit_time(mut self, committed_at: Hlc) -> Self {
        let is_ahead = self.hlc.wall_ms() > committed_at.wall_ms().saturating_add(AHEAD_MS_MAX);
        self.corrected_hlc = is_ahead.then_some(committed_at);
        self
    }
    /// Returns the time by which the change is ordered.
    pub fn effective_hlc(&self) -> Hlc {
        self.corrected_hlc.unwrap_or(self.hlc)
    }
    /// Returns the change's position in the total order.
    pub fn order(&self) -> ChangeOrder {
        ChangeOrder { hlc: self.effective_hlc(), region: self.region, id: self.id() }
    }
    /// Returns the effective time, in milliseconds since 1970.
    pub fn at_ms(&self) -> u64 {
        self.effective_hlc().wall_ms()
    }
    /// Returns the storage key. Keys of one incident are adjacent and sorted by time.
    pub fn key(&self) -> String {
        format!("{}/{:016x}-{:05}-{}", self.incident, self.hlc.bits(), self.region.get(), self.id())
    }
    /// Returns the stored form.
    pub fn encode(&self) -> Result<String, ChangeError> {
        let json = serde_json::to_string(&VersionedChange { version: VERSION, change: self })
            .map_err(|_| ChangeError::Malformed)?;
        if json.len() > CHANGE_SIZE_BYTES_MAX {
            return Err(ChangeError::TooLarge);
        }
        Ok(json)
    }
    /// Decodes a change from its stored form.
    pub fn decode(bytes: &[u8]) -> Result<Self, ChangeError> {
        if bytes.len() > CHANGE_SIZE_BYTES_MAX {
            return Err(ChangeError::TooLarge);
        }
        let VersionHeader { version } = serde_json::from_slice(bytes).map_err(|_| ChangeError::Malformed)?;
        if version != VERSION {
            return Err(ChangeError::UnsupportedVersion { found: version });
        }
        let change: Self = serde_json::from_slice(bytes).map_err(|_| ChangeError::Malformed)?;
        let is_within_limits = change.texts_with_limits().all(|(text, size_max)| text.len() <= size_max);
        if is_within_limits { Ok(change) } else { Err(ChangeError::TextTooLong) }
    }

    /// Returns whether a person made the change. Only those changes count towards the limit on people's changes.
    pub fn is_manual(&self) -> bool {
        let is_automatic = matches!(
            self.kind,
            ChangeKind::Opened { .. }
                | ChangeKind::AlertJoined { .. }
                | ChangeKind::AlertSuperseded { .. }
                | ChangeKind::AlertExtended { .. }
                | ChangeKind::Notified { .. }
                | ChangeKind::NotNotified { .. }
        );
        !is_automatic && self.by != DETECTOR
    }

    /// Returns the texts that people wrote, each with its size limit in bytes.
    pub(super) fn texts_with_limits(&self) -> impl Iterator<Item = (&str, usize)> {
        let long_text = match &self.kind {
            ChangeKind::Commented { text } | ChangeKind::PostMortemWritten { text } => Some(text),
            ChangeKind::Closed { post_mortem } => Some(post_mortem),
            _ => None,
        };
        let (first, second) = match &self.kind {
            ChangeKind::Assigned { to } => (Some(to), None),
            ChangeKind::Notified { target, .. } => (Some(target), None),
            ChangeKind::NotNotified { target, reason } => (Some(target), Some(reason)),
            ChangeKind::DeadlineStarted { subject, .. } | ChangeKind::DeadlineStopped { subject, .. } => {
                (Some(subject), None)
            }
            ChangeKind::DeadlineMet { subject, reference, .. } => (Some(subject), Some(reference)),
            _ => (None, None),
        };
        let short_texts = [Some(&self.by), self.reason.as_ref(), first, second].into_iter().flatten();
        let long_text = long_text.into_iter().map(|text| (text.as_str(), TEXT_SIZE_BYTES_MAX));
        short_texts.map(|text| (text.as_str(), REASON_SIZE_BYTES_MAX)).chain(long_text)
    }
}
