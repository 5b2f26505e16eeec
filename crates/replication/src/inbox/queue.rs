//! Received but uncommitted changes, in one queue per (partition, origin).
//!
//! Invariant: each queue continues the committed position without a gap, and its hash chain is verified.

use crate::wire::PartitionVersions;
use crate::{AppliedPosition, Change};
use model::{Origin, PartitionId};
use std::collections::{BTreeMap, VecDeque};

/// The reason why a change is not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PushError {
    Duplicate,
    Gap { expected: u64 },
    BrokenChain,
}

/// The changes that can be proposed now.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ReadyBatch {
    /// The changes in causal order.
    pub(super) changes: Vec<Change>,
    /// The last sequence for each (partition, origin).
    pub(super) last_sequences: Vec<(PartitionId, Origin, u64)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ChangeQueues {
    queues: BTreeMap<(PartitionId, Origin), VecDeque<Change>>,
    weight: u64,
}

impl ChangeQueues {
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
    pub(super) fn push(&mut self, committed: AppliedPosition, change: Change) -> Result<(), PushError> {
        let key = (change.header.partition, change.header.origin);
        if let Some(first) = self.queues.get(&key).and_then(VecDeque::front) {
            assert_eq!(first.header.sequence - 1, committed.sequence, "a queue must continue the committed position");
        }
        let last = self.queues.get(&key).and_then(VecDeque::back);
        let tail = last.map_or(committed, |last| AppliedPosition { sequence: last.header.sequence, chain: last.chain });
        if change.header.sequence <= tail.sequence {
            return Err(PushError::Duplicate);
        }
        if change.header.sequence != tail.sequence + 1 {
            return Err(PushError::Gap { expected: tail.sequence + 1 });
        }
        if !change.follows(tail.chain) {
            return Err(PushError::BrokenChain);
        }
        self.weight += change.weight();
        self.queues.entry(key).or_default().push_back(change);
        Ok(())
    }

    /// Removes the changes up to `position` and returns their weight. The error is the sequence of a queued change with
    /// a different chain.
    pub(super) fn remove_committed(
        &mut self,
        partition: PartitionId,
        origin: Origin,
        position: AppliedPosition,
    ) -> Result<u64, u64> {
        let Some(queue) = self.queues.get_mut(&(partition, origin)) else { return Ok(0) };
        let mut removed_weight = 0;
        while let Some(change) = queue.pop_front_if(|change| change.header.sequence <= position.sequence) {
            if change.header.sequence == position.sequence && change.chain != position.chain {
                return Err(position.sequence);
            }
            removed_weight += change.weight();
        }
        if queue.is_empty() {
            self.queues.remove(&(partition, origin));
        }
        self.weight -= removed_weight;
        Ok(removed_weight)
    }

    /// Returns the changes that can follow `applied`, in causal order: each dependency is committed or earlier among them.
    pub(super) fn next_batch(&self, applied: &PartitionVersions, changes_max: usize, weight_max: u64) -> ReadyBatch {
        assert_eq!(self.is_empty(), self.weight == 0, "the weight does not match the queued changes");
        let mut batch = ReadyBatch::default();
        // The last sequence taken from each queue, and the index of its next change. `applied` grows with the batch, so
        // that a change can depend on an earlier one in the same batch.
        let mut last_sequences: BTreeMap<(PartitionId, Origin), u64> = BTreeMap::new();
        let mut next_indexes = BTreeMap::<(PartitionId, Origin), usize>::new();
        let mut weight = 0;
        let mut applied = applied.clone();
        // A change of one origin can unblock those of another, so repeat until a pass adds nothing.
        loop {
            let previous_count = batch.changes.len();
            for (key, queue) in &self.queues {
                let vector = applied.entry(key.0).or_default();
                let index = next_indexes.entry(*key).or_default();
                while let Some(change) = queue.get(*index).filter(|change| vector.covers(&change.header.deps)) {
                    if batch.changes.len() >= changes_max || weight >= weight_max {
                        break;
                    }
                    assert_eq!(change.header.sequence - 1, vector.get(key.1), "a batch skips or repeats a change");
                    vector.raise(key.1, change.header.sequence);
                    last_sequences.insert(*key, change.header.sequence);
                    weight += change.weight();
                    batch.changes.push(change.clone());
                    *index += 1;
                }
            }
            if batch.changes.len() == previous_count {
                break;
            }
        }
        assert!(batch.changes.len() <= changes_max, "batch exceeds its limit of changes");
        batch.last_sequences =
            last_sequences.into_iter().map(|((partition, origin), sequence)| (partition, origin, sequence)).collect();
        batch
    }

    pub(super) fn assert_invariants(&self) {
        let mut weight = 0;
        for queue in self.queues.values() {
            assert!(!queue.is_empty(), "an empty queue was not removed");
            for (previous, next) in queue.iter().zip(queue.iter().skip(1)) {
                assert_eq!(previous.header.sequence + 1, next.header.sequence, "gap in a queue");
            }
            weight += queue.iter().map(Change::weight).sum::<u64>();
        }
        assert_eq!(weight, self.weight, "the total weight differs from that of the queued changes");
    }
}
