//! The source's side of a pull stream: selects the next changes to send within the receiver's credit.
//!
//! Partitions are served round-robin. Within a partition the earliest change of all requested origins goes first, so
//! dependencies precede the changes that need them.
//!
//! Invariant: each origin's changes are sent in sequence without gaps, and their content only to regions that may store
//! the tenant's data.

use crate::wire::{Ask, Vectors};
use crate::{Change, Content};
use model::{GroupId, Origin, PartitionId, RegionId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// Maximum number of changes in a frame.
pub const FRAME_CHANGES_MAX: usize = 512;
/// Weight at which a frame is complete.
pub const FRAME_WEIGHT: u64 = 512 * 1024;
/// Weight after which a frame continues with the next partition.
const QUANTUM_WEIGHT: u64 = 64 * 1024;
/// Maximum credit of a receiver; any excess is ignored.
const CREDIT_MAX: i64 = 1 << 30;

/// The next action on the stream.
#[derive(Clone, Debug, PartialEq)]
pub enum Next {
    /// Send [`crate::wire::Answer::Changes`], then call [`Serve::next`] again.
    Changes(Vec<Change>),
    /// All requested changes have been sent. Wait for new changes or for an [`Ask`].
    Idle,
    /// The credit is used up. Wait for an [`Ask`].
    NoCredit,
    /// Send [`crate::wire::Answer::Truncated`].
    Truncated { partition: PartitionId, origin: Origin },
}

/// The form in which a change goes to the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Supply {
    /// Without content.
    Header,
    /// With its content. If that was withheld from this region, the change waits for another link.
    Content,
    /// Not from the change log: the receiver needs a snapshot.
    Snapshot,
}

/// An error that closes the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServeError {
    /// The first message is not [`Ask::Pull`].
    #[error("the stream must start with a pull")]
    NoPull,
    /// A later pull names another group.
    #[error("the pull names a different group than the stream's first pull")]
    OtherGroup,
    /// The partitions are named after the first pull, or twice.
    #[error("partitions must be named only once, before the first pull")]
    OtherPartitions,
    /// The pull names another region than the receiver's certificate.
    #[error("the receiver's region does not match its certificate")]
    OtherRegion,
}

/// The state of one pull stream at its source.
#[derive(Clone, Debug)]
pub struct Serve {
    home: RegionId,
    peer: RegionId,
    group: Option<GroupId>,
    /// Shared, because the state is copied for each frame.
    partitions: Option<Arc<BTreeSet<PartitionId>>>,
    receiver: Origin,
    relay: BTreeSet<RegionId>,
    /// The changes that were sent, or that the receiver has from elsewhere.
    sent: Vectors,
    /// The weight that may still be sent. The last change may take it below zero.
    credit: i64,
    /// The partition that was served last.
    last: Option<PartitionId>,
}

impl Serve {
    /// Creates a stream from region `home` to a receiver in region `peer`, which is taken from its certificate.
    pub fn new(home: RegionId, peer: RegionId) -> Self {
        let receiver = Origin::new(peer, 0);
        let relay = BTreeSet::new();
        let sent = Vectors::new();
        Self { home, peer, group: None, partitions: None, receiver, relay, sent, credit: 0, last: None }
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
    pub fn ask(&mut self, ask: Ask) -> Result<Option<Vectors>, ServeError> {
        match ask {
            Ask::Pull { group, receiver, have, relay, credit } => {
                if receiver.region != self.peer {
                    return Err(ServeError::OtherRegion);
                }
                if self.group.is_some_and(|known| known != group) {
                    return Err(ServeError::OtherGroup);
                }
                self.group = Some(group);
                self.receiver = receiver;
                self.relay = relay;
                self.sent.clone_from(&have);
                self.credit = i64::try_from(credit).unwrap_or(CREDIT_MAX).min(CREDIT_MAX);
                Ok(Some(have))
            }
            Ask::Partitions(_) if self.group.is_some() || self.partitions.is_some() => Err(ServeError::OtherPartitions),
            Ask::Partitions(partitions) => {
                self.partitions = Some(Arc::new(partitions));
                Ok(None)
            }
            _ if self.group.is_none() => Err(ServeError::NoPull),
            Ask::Grant { credit } => {
                let more = i64::try_from(credit).unwrap_or(CREDIT_MAX);
                self.credit = self.credit.saturating_add(more).min(CREDIT_MAX);
                Ok(None)
            }
            Ask::Ack { durable } => {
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
    /// change up to its head, or `None` if it is truncated. `supply` decides the form of each change.
    pub fn next(
        &mut self,
        heads: &Vectors,
        mut read: impl FnMut(PartitionId, Origin, u64) -> Option<Change>,
        supply: impl Fn(&Change) -> Supply,
    ) -> Next {
        if self.group.is_none() {
            return Next::Idle;
        }
        let mut frame = Vec::new();
        let mut weight = 0;
        for partition in round_robin(heads, self.last) {
            if self.partitions().is_some_and(|wanted| !wanted.contains(&partition)) {
                continue;
            }
            if frame.len() >= FRAME_CHANGES_MAX || weight >= FRAME_WEIGHT {
                break;
            }
            // The next unsent change of each origin. The loop sends the earliest, until none is left or a limit is hit.
            let mut waiting: BTreeMap<Origin, Change> = BTreeMap::new();
            let mut served = 0;
            loop {
                if let Err(origin) = self.fill(partition, heads, &mut waiting, &mut read) {
                    return changes_or(frame, Next::Truncated { partition, origin });
                }
                let earliest =
                    waiting.iter().min_by_key(|(_, change)| change.header.stamp()).map(|(origin, _)| *origin);
                let Some(origin) = earliest else { break };
                if self.credit <= 0 {
                    return changes_or(frame, Next::NoCredit);
                }
                let change = waiting.remove(&origin).expect("the earliest origin is a key of the map");
                let supply = supply(&change);
                let Some(change) = for_peer(change, supply) else {
                    // The peer needs content that was withheld from this region. If the peer wrote it before it lost
                    // its disks, it may be nowhere, so a snapshot is needed. Otherwise another link brings it.
                    if origin.region == self.peer || supply == Supply::Snapshot {
                        return changes_or(frame, Next::Truncated { partition, origin });
                    }
                    break;
                };
                let size = change.weight();
                self.credit -= i64::try_from(size).unwrap_or(CREDIT_MAX);
                self.sent.entry(partition).or_default().raise(origin, change.header.sequence);
                self.last = Some(partition);
                served = served + size;
                weight = weight + size;
                frame.push(change);
                if served >= QUANTUM_WEIGHT || weight >= FRAME_WEIGHT || frame.len() >= FRAME_CHANGES_MAX {
                    break;
                }
            }
        }
        changes_or(frame, Next::Idle)
    }

    /// Reads the next unsent change of each requested origin. The error is an origin whose next change is truncated.
    fn fill(
        &self,
        partition: PartitionId,
        heads: &Vectors,
        waiting: &mut BTreeMap<Origin, Change>,
        read: &mut impl FnMut(PartitionId, Origin, u64) -> Option<Change>,
    ) -> Result<(), Origin> {
        let Some(head) = heads.get(&partition) else { return Ok(()) };
        for (origin, last) in head.iter().filter(|(origin, _)| self.wants(*origin)) {
            let next = self.sent.get(&partition).map_or(0, |sent| sent.get(origin)) + 1;
            if next <= last && !waiting.contains_key(&origin) {
                waiting.insert(origin, read(partition, origin, next).ok_or(origin)?);
            }
        }
        Ok(())
    }

    /// Returns whether changes of this origin are sent. The receiver may have lost changes of its region's earlier
    /// incarnations, but it has those of its current one.
    fn wants(&self, origin: Origin) -> bool {
        let of_a_wanted_region =
            origin.region == self.home || origin.region == self.peer || self.relay.contains(&origin.region);
        of_a_wanted_region && origin != self.receiver
    }
}

/// Returns the change as the peer may have it, or `None` if the peer needs content that this region does not have.
fn for_peer(change: Change, supply: Supply) -> Option<Change> {
    match (supply, &change.content) {
        (Supply::Header, _) => Some(change.withheld()),
        (Supply::Content, Content::Body(_)) => Some(change),
        (Supply::Content, Content::Withheld(_)) | (Supply::Snapshot, _) => None,
    }
}

/// Returns the changes selected so far, or `stop` if there are none. After a frame, the next call hits the same `stop`.
fn changes_or(frame: Vec<Change>, stop: Next) -> Next {
    assert!(frame.len() <= FRAME_CHANGES_MAX, "frame exceeds its limit of changes");
    if frame.is_empty() { stop } else { Next::Changes(frame) }
}

/// Returns every partition once, starting after the last one served.
fn round_robin(heads: &Vectors, last: Option<PartitionId>) -> Vec<PartitionId> {
    let Some(last) = last else { return heads.keys().copied().collect() };
    let after = heads.range((Bound::Excluded(last), Bound::Unbounded));
    after.chain(heads.range(..=last)).map(|(partition, _)| *partition).collect()
}
