//! Received but uncommitted changes, in one queue per (partition, origin).
//!
//! Invariant: each queue continues the committed position without a gap, and its hash chain is verified.

use crate::wire::Vectors;
use crate::{Change, Position};
use model::{Origin, PartitionId};
use std::collections::{BTreeMap, VecDeque};

/// The reason why a change is not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    Duplicate,
    Hole { expected: u64 },
    BrokenChain,
}

/// The changes that can be proposed now.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Ready {
    /// The changes in causal order.
    pub(super) changes: Vec<Change>,
    /// The last sequence for each (partition, origin).
    pub(super) until: Vec<(PartitionId, Origin, u64)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Queues {
    queues: BTreeMap<(PartitionId, Origin), VecDeque<Change>>,
    weight: u64,
}

impl Queues {
    pub(super) const fn weight(&self) -> u64 {
        self.weight
    }
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }
    pub(super) fn clear(&mut self) {
        self.queues.clear();
        self.weight = 0;
    }

    /// Appends a change that follows the end of its queue, or the committed position if the queue is empty.
    pub(super) fn push(&mut self, committed: Position, change: Change) -> Result<(), Refusal> {
        let key = (change.header.partition, change.header.origin);
        let last = self.queues.get(&key).and_then(VecDeque::back);
        let tail = last.map_or(committed, |last| Position { sequence: last.header.sequence, chain: last.chain });
        if change.header.sequence <= tail.sequence {
            return Err(Refusal::Duplicate);
        }
        if change.header.sequence != tail.sequence + 1 {
            return Err(Refusal::Hole { expected: tail.sequence + 1 });
        }
        if !change.follows(tail.chain) {
            return Err(Refusal::BrokenChain);
        }
        self.weight += change.weight();
        self.queues.entry(key).or_default().push_back(change);
        Ok(())
    }

    /// Removes the changes up to `position` and returns their weight. The error is the sequence of a queued change with
    /// a different chain.
    pub(super) fn release(&mut self, partition: PartitionId, origin: Origin, position: Position) -> Result<u64, u64> {
        let Some(queue) = self.queues.get_mut(&(partition, origin)) else { return Ok(0) };
        let mut released = 0;
        while let Some(change) = queue.pop_front_if(|change| change.header.sequence <= position.sequence) {
            if change.header.sequence == position.sequence && change.chain != position.chain {
                return Err(position.sequence);
            }
            released += change.weight();
        }
        if queue.is_empty() {
            self.queues.remove(&(partition, origin));
        }
        self.weight -= released;
        Ok(released)
    }

    /// Returns the changes that can follow `have`, in causal order: each dependency is committed or earlier among them.
    pub(super) fn ready(&self, have: &Vectors, changes_max: usize, weight_max: u64) -> Ready {
        let mut ready = Ready::default();
        // The last sequence taken from each queue, and the index of its next change. `applied` grows with the batch, so
        // that a change can depend on an earlier one in the same batch.
        let mut until: BTreeMap<(PartitionId, Origin), u64> = BTreeMap::new();
        let mut next = BTreeMap::<(PartitionId, Origin), usize>::new();
        let mut weight = 0;
        let mut have = have.clone();
        // A change of one origin can unblock those of another, so repeat until a pass adds nothing.
        loop {
            let before = ready.changes.len();
            for (key, queue) in &self.queues {
                let vector = have.entry(key.0).or_default();
                let index = next.entry(*key).or_default();
                while let Some(change) = queue.get(*index).filter(|change| vector.covers(&change.header.deps)) {
                    if ready.changes.len() >= changes_max || weight >= weight_max {
                        break;
                    }
                    vector.raise(key.1, change.header.sequence);
                    until.insert(*key, change.header.sequence);
                    weight += change.weight();
                    ready.changes.push(change.clone());
                    *index += 1;
                }
            }
            if ready.changes.len() == before {
                break;
            }
        }
        assert!(ready.changes.len() <= changes_max, "batch exceeds its limit of changes");
        ready.until = until.into_iter().map(|((partition, origin), sequence)| (partition, origin, sequence)).collect();
        ready
    }

    pub(super) fn check(&self) {
        let mut weight = 0;
        for queue in self.queues.values() {
            assert!(!queue.is_empty(), "an empty queue was not removed");
            for (one, next) in queue.iter().zip(queue.iter().skip(1)) {
                assert_eq!(one.header.sequence + 1, next.header.sequence, "gap in a queue");
            }
            weight += queue.iter().map(Change::weight).sum::<u64>();
        }
        assert_eq!(weight, self.weight, "the total weight differs from that of the queued changes");
    }
}
