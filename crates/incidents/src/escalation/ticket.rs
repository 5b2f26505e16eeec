//! Tickets: the work on an incident as mirrored to other systems, with the delivery state of each sink.
//!
//! Event-sourced like incidents: a ticket is a fold over its changes in the order of clock and region. Each change that
//! sinks must receive makes a new revision; each sink reports which revision it accepted or finally refused. Pure:
//! sends nothing.

use detection::id::{IdHasher, IncidentId, TicketId};
use model::{Hlc, RegionId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The version of the stored form that this program writes.
pub const VERSION: u32 = 1;
/// The most revisions of a ticket; further changes by people are refused.
pub const CHANGES_MAX: usize = 1_024;
/// The most bytes of a description, a comment or a field's value.
pub const TEXT_SIZE_BYTES_MAX: usize = 8 * 1024;
/// The most bytes of a title, a queue, a link, a field's name or a sink's reason.
pub const NAME_SIZE_BYTES_MAX: usize = 512;
/// The most fields, links and sinks of a ticket, each.
pub const ITEMS_MAX: usize = 64;
/// The author of changes that the program makes.
pub const OUTBOX_AUTHOR: &str = "outbox";

/// The state of the work on a ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TicketState {
    /// Nobody has started.
    Open,
    /// Someone works on it.
    InProgress,
    /// The work waits for someone else.
    Waiting,
    /// The work is done.
    Done,
}

/// A kind of change to a ticket.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum TicketChangeKind {
    /// The ticket was opened.
    Opened {
        /// The incident that the ticket is about.
        incident: IncidentId,
        /// The queue in the other system.
        queue: String,
        title: String,
        description: String,
    },
    /// The title changed.
    Titled { title: String },
    /// The state of the work changed.
    StateSet { to: TicketState },
    /// A field of the other system was set or removed.
    FieldSet {
        name: String,
        /// The value; `None` removes the field.
        value: Option<String>,
    },
    /// A person added a comment.
    Commented { text: String },
    /// A link was added.
    Linked {
        /// An address, or the id of another ticket or incident.
        to: String,
    },
    /// A link was removed.
    Unlinked {
        /// The target of the link.
        to: String,
    },
    /// A person asked to send the ticket again to sinks that refused it or have not responded.
    Retried,
    /// A sink accepted a revision.
    Sent { sink: String, revision: u64 },
    /// A sink finally refused a revision.
    Failed { sink: String, revision: u64, reason: String },
}

impl TicketChangeKind {
    /// Returns whether sinks must receive the change.
    const fn changes_content(&self) -> bool {
        !matches!(self, Self::Sent { .. } | Self::Failed { .. })
    }

    /// Checks that required texts are present and no text is too long.
    pub fn validate(&self) -> Result<(), TicketError> {
        let is_valid_text = |text: &str| text.len() <= TEXT_SIZE_BYTES_MAX;
        let is_valid_name = |text: &str| !text.trim().is_empty() && text.len() <= NAME_SIZE_BYTES_MAX;
        let is_valid = match self {
            Self::Opened { queue, title, description, .. } => {
                is_valid_name(queue) && is_valid_name(title) && is_valid_text(description)
            }
            Self::Titled { title } => is_valid_name(title),
            Self::FieldSet { name: field, value } => is_valid_name(field) && value.as_deref().is_none_or(is_valid_text),
            Self::Commented { text } => !text.trim().is_empty() && is_valid_text(text),
            Self::Linked { to } | Self::Unlinked { to } => is_valid_name(to),
            Self::StateSet { .. } | Self::Retried | Self::Sent { .. } | Self::Failed { .. } => true,
        };
        if is_valid { Ok(()) } else { Err(TicketError::BadText) }
    }
}

/// The reason why a change to a ticket is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TicketError {
    /// A text is empty or too long.
    #[error("a text is empty or too long")]
    BadText,
    /// The change would have no effect.
    #[error("nothing would change")]
    NoEffect,
    /// The ticket has reached its limit of fields, links, sinks or revisions.
    #[error("the ticket is full")]
    Full,
}

/// A change to a ticket: immutable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TicketChange {
    /// The time of the change.
    pub hlc: Hlc,
    /// The region that made the change.
    pub region: RegionId,
    /// The version of the stored form.
    pub version: u32,
    /// The author: a login, or [`OUTBOX_AUTHOR`].
    pub by: String,
    #[serde(rename = "act")]
    pub kind: TicketChangeKind,
}

impl TicketChange {
    /// Returns the storage key. Keys of one ticket are adjacent and sorted by time.
    pub fn key(&self, ticket: TicketId) -> String {
        let mut hash = IdHasher::new("holdfast ticket change 1");
        hash.add_part(&serde_json::to_vec(self).expect("change has only string keys and finite numbers"));
        format!("{ticket}/{:016x}-{:05}-{}", self.hlc.bits(), self.region.get(), TicketId::from_hasher(hash))
    }
}

/// The last response of a sink.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum SyncState {
    /// The sink accepted a revision.
    Sent {
        revision: u64,
        /// The time of the response.
        at_ms: u64,
    },
    /// The sink finally refused a revision.
    Failed {
        revision: u64,
        /// The time of the response.
        at_ms: u64,
        reason: String,
    },
}

/// The delivery state of the newest revision over all sinks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SyncStatus {
    /// A sink has not responded yet.
    Pending,
    /// Every expected sink has accepted the revision.
    Sent,
    /// A sink has refused the revision.
    Failed,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Comment {
    pub at_ms: u64,
    pub by: String,
    pub text: String,
}

/// The current state of a ticket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Ticket {
    /// The id, derived from incident and queue, so that two regions that open the ticket at once open the same one.
    pub id: TicketId,
    /// The incident that the ticket is about.
    pub incident: IncidentId,
    /// The queue in the other system.
    pub queue: String,
    pub title: String,
    pub description: String,
    pub state: TicketState,
    /// Fields of the other system.
    pub fields: BTreeMap<String, String>,
    /// The comments, oldest first.
    pub comments: Vec<Comment>,
    /// The links: addresses, or ids of other tickets and incidents.
    pub links: BTreeSet<String>,
    pub opened_ms: u64,
    /// The time of the last change that sinks must receive.
    pub updated_ms: u64,
    /// The number of changes that sinks must receive.
    pub revision: u64,
    /// The last response of each sink, by name.
    pub sync: BTreeMap<String, SyncState>,
}

/// Returns the id of the ticket about an incident in a queue.
pub fn ticket_id(incident: IncidentId, queue: &str) -> TicketId {
    let mut hash = IdHasher::new("holdfast ticket 1");
    hash.add_part(incident.as_bytes()).add_part(queue.as_bytes());
    TicketId::from_hasher(hash)
}

impl Ticket {
    /// Folds changes, given in any order, into a ticket; `None` if none of them opens it. Changes that are impossible
    /// at their position have no effect.
    pub fn fold(changes: impl IntoIterator<Item = TicketChange>) -> Option<Self> {
        let sorted: BTreeSet<TicketChange> = changes.into_iter().collect();
        let mut ticket: Option<Self> = None;
        for change in &sorted {
            match (&mut ticket, &change.kind) {
                (Some(ticket), _) => drop(ticket.apply(change)),
                (None, TicketChangeKind::Opened { incident, queue, title, description }) => {
                    let at_ms = change.hlc.wall_ms();
                    ticket = Some(Self {
                        id: ticket_id(*incident, queue),
                        incident: *incident,
                        queue: queue.clone(),
                        title: title.clone(),
                        description: description.clone(),
                        state: TicketState::Open,
                        fields: BTreeMap::new(),
                        comments: Vec::new(),
                        links: BTreeSet::new(),
                        opened_ms: at_ms,
                        updated_ms: at_ms,
                        revision: 1,
                        sync: BTreeMap::new(),
                    });
                }
                (None, _) => {}
            }
        }
        ticket
    }

    /// Returns the delivery state of the newest revision, over the `expected` sinks and all others that responded.
    pub fn sync_status(&self, expected: &BTreeSet<String>) -> SyncStatus {
        let is_current = |state: &SyncState| match state {
            SyncState::Sent { revision, .. } | SyncState::Failed { revision, .. } => *revision >= self.revision,
        };
        let responses: BTreeMap<&String, &SyncState> =
            self.sync.iter().filter(|(_, state)| is_current(state)).collect();
        if responses.values().any(|state| matches!(state, SyncState::Failed { .. })) {
            return SyncStatus::Failed;
        }
        let is_complete = !responses.is_empty() && expected.iter().all(|sink| responses.contains_key(sink));
        if is_complete { SyncStatus::Sent } else { SyncStatus::Pending }
    }

    /// Applies a change, or returns why it has no effect.
    pub fn apply(&mut self, change: &TicketChange) -> Result<(), TicketError> {
        if change.kind.changes_content() && self.revision >= CHANGES_MAX as u64 {
            return Err(TicketError::Full);
        }
        let at_ms = change.hlc.wall_ms();
        let require_change = |is_changed: bool| if is_changed { Ok(()) } else { Err(TicketError::NoEffect) };
        match &change.kind {
            TicketChangeKind::Opened { .. } => return Err(TicketError::NoEffect),
            TicketChangeKind::Titled { title } => {
                require_change(std::mem::replace(&mut self.title, title.clone()) != *title)?
            }
            TicketChangeKind::StateSet { to } => require_change(std::mem::replace(&mut self.state, *to) != *to)?,
            TicketChangeKind::FieldSet { name, value: Some(value) } => {
                if self.fields.len() >= ITEMS_MAX && !self.fields.contains_key(name) {
                    return Err(TicketError::Full);
                }
                require_change(self.fields.insert(name.clone(), value.clone()).as_ref() != Some(value))?;
            }
            TicketChangeKind::FieldSet { name, value: None } => require_change(self.fields.remove(name).is_some())?,
            TicketChangeKind::Commented { text } => {
                self.comments.push(Comment { at_ms, by: change.by.clone(), text: text.clone() });
            }
            TicketChangeKind::Linked { .. } if self.links.len() >= ITEMS_MAX => return Err(TicketError::Full),
            TicketChangeKind::Linked { to } => require_change(self.links.insert(to.clone()))?,
            TicketChangeKind::Unlinked { to } => require_change(self.links.remove(to))?,
            TicketChangeKind::Retried => {}
            TicketChangeKind::Sent { sink, revision } => {
                return self.record_response(sink, SyncState::Sent { revision: *revision, at_ms });
            }
            TicketChangeKind::Failed { sink, revision, reason } => {
                // A character has up to four bytes.
                let reason = reason.chars().take(NAME_SIZE_BYTES_MAX / 4).collect();
                return self.record_response(sink, SyncState::Failed { revision: *revision, at_ms, reason });
            }
        }
        self.updated_ms = at_ms;
        self.revision += 1;
        Ok(())
    }

    /// Records a sink's response. The response about the newest revision counts; for the same revision, an acceptance
    /// replaces a refusal.
    fn record_response(&mut self, sink: &str, state: SyncState) -> Result<(), TicketError> {
        let revision_in = |state: &SyncState| match state {
            SyncState::Sent { revision, .. } | SyncState::Failed { revision, .. } => *revision,
        };
        if self.sync.len() >= ITEMS_MAX && !self.sync.contains_key(sink) {
            return Err(TicketError::Full);
        }
        let is_stale = |previous: &SyncState| {
            let is_late_success = matches!((previous, &state), (SyncState::Failed { .. }, SyncState::Sent { .. }));
            revision_in(previous) > revision_in(&state)
                || revision_in(previous) == revision_in(&state) && !is_late_success
        };
        if self.sync.get(sink).is_some_and(is_stale) {
            return Err(TicketError::NoEffect);
        }
        self.sync.insert(sink.to_owned(), state);
        Ok(())
    }
}
