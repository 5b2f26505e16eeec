//! The source's side of a pull stream: selects the next changes to send within the receiver's credit.
//!
//! Partitions are served round-robin. Within a partition the earliest change of all requested origins goes first, so
//! dependencies precede the changes that need them.
//!
//! Invariant: each origin's changes are sent in sequence without gaps, and their content only to regions that may store
//! the tenant's data.

use crate::wire::{PartitionVersions, ReceiverMessage};
use crate::{Change, ChangeContent};
use model::{GroupId, Origin, PartitionId, RegionId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// Maximum number of changes in a frame.
pub const FRAME_CHANGES_MAX: usize = 512;
/// Weight at which a frame is complete.
pub const FRAME_WEIGHT_MAX: u64 = 512 * 1024;
/// Weight after which a frame continues with the next partition.
const QUANTUM_WEIGHT: u64 = 64 * 1024;
/// Maximum credit of a receiver; any excess is ignored.
const CREDIT_MAX: i64 = 1 << 30;

/// The next action on the stream.
#[derive(Clone, Debug, PartialEq)]
pub enum SendStep {
    /// Send [`crate::wire::SourceMessage::Changes`], then call [`PullSender::next_step`] again.
    Changes(Vec<Change>),
    /// All requested changes have been sent. Wait for new changes or for a [`ReceiverMessage`].
    Idle,
    /// The credit is used up. Wait for a [`ReceiverMessage`].
    NoCredit,
    /// Send [`crate::wire::SourceMessage::Truncated`].
    Truncated { partition: PartitionId, origin: Origin },
}

/// The form in which a change goes to the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryForm {
    /// Without content.
    HeaderOnly,
    /// With its content. If that was withheld from this region, the change waits for another link.
    WithContent,
    /// Not from the change log: the receiver needs a snapshot.
    Snapshot,
}

/// An error that closes the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PullProtocolError {
    /// The first message is not [`ReceiverMessage::Pull`].
    #[error("the stream must start with a pull")]
    MissingPull,
    /// A later pull names another group.
    #[error("the pull names a different group than the stream's first pull")]
    GroupMismatch,
    /// The partitions are named after the first pull, or twice.
    #[error("partitions must be named only once, before the first pull")]
    UnexpectedPartitions,
    /// The pull names another region than the receiver's certificate.
    #[error("the receiver's region does not match its certificate")]
    RegionMismatch,
}

/// The state of one pull stream at its source.
#[derive(Clone, Debug)]
pub struct PullSender {
    local_region: RegionId,
    peer: RegionId,
    group: Option<GroupId>,
    /// Shared, because the state is copied for each frame.
    partitions: Option<Arc<BTreeSet<PartitionId>>>,
    receiver: Origin,
    relayed_regions: BTreeSet<RegionId>,
    /// The changes that were sent, or that the receiver has from elsewhere.
    sent: PartitionVersions,
    /// The weight that may still be sent. The last change may take it below zero.
    credit: i64,
    /// The partition that was served last.
    last_partition: Option<PartitionId>,
}

impl PullSender {
    /// Creates a stream from region `local_region` to a receiver in region `peer`, which is taken from its certificate.
    pub fn new(local_region: RegionId, peer: RegionId) -> Self {
        let receiver = Origin::new(peer, 0);
        let relayed_regions = BTreeSet::new();
        let sent = PartitionVersions::new();
        Self {
            local_region,
            peer,
            group: None,
            partitions: None,
            receiver,
            relayed_regions,
            sent,
            credit: 0,
            last_partition: None,
        }
    }
    /// Returns the group, once the receiver has named it.
    pub const fn group(&self) -> Option<GroupId> {
        self.group
    }
    /// Returns the partitions that the receiver wants, if it has named them.
    pub fn partitions(&self) -> Option<&BTreeSet<PartitionId>> {
        self.partitions.as_deref()
    }
    pub const fn peer(&self) -> RegionId {
        self.peer
    }

    /// Handles a message. Returns the versions that are durable at the receiver, if the message contains any.
    pub fn handle_message(&mut self, message: ReceiverMessage) -> Result<Option<PartitionVersions>, PullProtocolError> {
        match message {
            ReceiverMessage::Pull { group, receiver, durable, relay, credit } => {
                if receiver.region != self.peer {
                    return Err(PullProtocolError::RegionMismatch);
                }
                if self.group.is_some_and(|current| current != group) {
                    return Err(PullProtocolError::GroupMismatch);
                }
                self.group = Some(group);
                self.receiver = receiver;
                self.relayed_regions = relay;
                self.sent.clone_from(&durable);
                self.credit = i64::try_from(credit).unwrap_or(CREDIT_MAX).min(CREDIT_MAX);
                Ok(Some(durable))
            }
            ReceiverMessage::Partitions(_) if self.group.is_some() || self.partitions.is_some() => {
                Err(PullProtocolError::UnexpectedPartitions)
            }
            ReceiverMessage::Partitions(partitions) => {
                self.partitions = Some(Arc::new(partitions));
                Ok(None)
            }
            _ if self.group.is_none() => Err(PullProtocolError::MissingPull),
            ReceiverMessage::GrantCredit { credit } => {
                let granted = i64::try_from(credit).unwrap_or(CREDIT_MAX);
                self.credit = self.credit.saturating_add(granted).min(CREDIT_MAX);
                Ok(None)
            }
            ReceiverMessage::Ack { durable } => {
                // Changes that the receiver has from elsewhere are not sent again. This matters most if this region
                // lacks their content.
                for (partition, vector) in &durable {
                    self.sent.entry(*partition).or_default().join(vector);
                }
                Ok(Some(durable))
            }
        }
    }

    /// Selects the next changes. `heads` is the applied version of the group's partitions. `read` returns a stored
    /// change up to its head, or `None` if it is truncated. `delivery_form` decides the form of each change.
    pub fn next_step(
        &mut self,
        heads: &PartitionVersions,
        mut read: impl FnMut(PartitionId, Origin, u64) -> Option<Change>,
        delivery_form: impl Fn(&Change) -> DeliveryForm,
    ) -> SendStep {
        if self.group.is_none() {
            return SendStep::Idle;
        }
        let mut frame = Vec::new();
        let mut weight = 0;
        for partition in round_robin(heads, self.last_partition) {
            if self.partitions().is_some_and(|requested| !requested.contains(&partition)) {
                continue;
            }
            if frame.len() >= FRAME_CHANGES_MAX || weight >= FRAME_WEIGHT_MAX {
                break;
            }
            // The next unsent change of each origin. The loop sends the earliest, until none is left or a limit is hit.
            let mut unsent: BTreeMap<Origin, Change> = BTreeMap::new();
            let mut partition_weight = 0;
            loop {
                if let Err(origin) = self.read_unsent(partition, heads, &mut unsent, &mut read) {
                    return changes_or(frame, SendStep::Truncated { partition, origin });
                }
                let earliest = unsent.iter().min_by_key(|(_, change)| change.header.stamp()).map(|(origin, _)| *origin);
                let Some(origin) = earliest else { break };
                if self.credit <= 0 {
                    return changes_or(frame, SendStep::NoCredit);
                }
                let change = unsent.remove(&origin).expect("the earliest origin is a key of the map");
                let delivery_form = delivery_form(&change);
                let Some(change) = to_delivery_form(change, delivery_form) else {
                    // The peer needs content that was withheld from this region. If the peer wrote it before it lost
                    // its disks, it may be nowhere, so a snapshot is needed. Otherwise another link brings it.
                    if origin.region == self.peer || delivery_form == DeliveryForm::Snapshot {
                        return changes_or(frame, SendStep::Truncated { partition, origin });
                    }
                    break;
                };
                let change_weight = change.weight();
                self.credit -= i64::try_from(change_weight).unwrap_or(CREDIT_MAX);
                self.sent.entry(partition).or_default().raise(origin, change.header.sequence);
                self.last_partition = Some(partition);
                partition_weight += change_weight;
                weight += change_weight;
                frame.push(change);
                if partition_weight >= QUANTUM_WEIGHT || weight >= FRAME_WEIGHT_MAX || frame.len() >= FRAME_CHANGES_MAX
                {
                    break;
                }
            }
        }
        changes_or(frame, SendStep::Idle)
    }

    /// Reads the next unsent change of each requested origin. The error is an origin whose next change is truncated.
    fn read_unsent(
        &self,
        partition: PartitionId,
        heads: &PartitionVersions,
        unsent: &mut BTreeMap<Origin, Change>,
        read: &mut impl FnMut(PartitionId, Origin, u64) -> Option<Change>,
    ) -> Result<(), Origin> {
        let Some(head) = heads.get(&partition) else { return Ok(()) };
        for (origin, last_sequence) in head.iter().filter(|(origin, _)| self.sends_origin(*origin)) {
            let next = self.sent.get(&partition).map_or(0, |sent| sent.get(origin)) + 1;
            if next <= last_sequence && !unsent.contains_key(&origin) {
                unsent.insert(origin, read(partition, origin, next).ok_or(origin)?);
            }
        }
        Ok(())
    }

    /// Returns whether changes of this origin are sent. The receiver may have lost changes of its region's earlier
    /// incarnations, but it has those of its current one.
    fn sends_origin(&self, origin: Origin) -> bool {
        let is_requested_region = origin.region == self.local_region
            || origin.region == self.peer
            || self.relayed_regions.contains(&origin.region);
        is_requested_region && origin != self.receiver
    }
}

/// Returns the change as the peer may have it, or `None` if the peer needs content that this region does not have.
fn to_delivery_form(change: Change, delivery_form: DeliveryForm) -> Option<Change> {
    match (delivery_form, &change.content) {
        (DeliveryForm::HeaderOnly, _) => Some(change.without_content()),
        (DeliveryForm::WithContent, ChangeContent::Body(_)) => Some(change),
        (DeliveryForm::WithContent, ChangeContent::Withheld(_)) | (DeliveryForm::Snapshot, _) => None,
    }
}

/// Returns the changes selected so far, or `stop` if there are none. After a frame, the next call hits the same `stop`.
fn changes_or(frame: Vec<Change>, stop: SendStep) -> SendStep {
    assert!(frame.len() <= FRAME_CHANGES_MAX, "frame exceeds its limit of changes");
    if frame.is_empty() { stop } else { SendStep::Changes(frame) }
}

/// Returns every partition once, starting after the last one served.
fn round_robin(heads: &PartitionVersions, last: Option<PartitionId>) -> Vec<PartitionId> {
    let Some(last) = last else { return heads.keys().copied().collect() };
    let after = heads.range((Bound::Excluded(last), Bound::Unbounded));
    after.chain(heads.range(..=last)).map(|(partition, _)| *partition).collect()
}
