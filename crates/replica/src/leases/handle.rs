//! A lease handle: reads the state of a leased task, and stores its results atomically.
//!
//! A *checkpoint* has rows of the task's own state and transactions on records. It is sent to the home group in
//! numbered parts, each with the lease's epoch. The outcome `Fenced` means that a newer lease exists, and nothing was
//! stored.
//!
//! Invariant: a part is retried under the same number until its outcome is known, so it takes effect at most once.

use crate::node::Node;
use crate::raft::batch::SubmitError;
use crate::world::World;
use async_trait::async_trait;
use machine::command::{
    Command, Lease, LeaseCheckpoint, OperationChange, Outcome, RecordOperation, RecordTransaction, RefusedTransactions,
    RowUpdate,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// The largest part of a checkpoint in bytes. Several parts fit into one log entry.
const PART_BYTES_MAX: usize = 1024 * 1024;
/// The largest row or transaction in bytes, since each must fit into one command. Larger ones are dropped.
const ITEM_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The minimum interval between two alerts that this task may have missed something.
const ALERT_INTERVAL_MS: u64 = 3_600_000;
/// The pause before a failed read or proposal is retried.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Returns the transaction that raises an alert about a task, given its name and a description of the fault.
pub type AlertBuilder = fn(&Node, &str, String) -> Option<RecordTransaction>;

/// The handle of a lease, with which a task reads and stores its state.
pub struct LeaseHandle {
    pub node: Arc<Node>,
    task: String,
    lease: Lease,
    alert: AlertBuilder,
    last_alert_ms: u64,
}

/// A part of a checkpoint: rows and transactions.
type CheckpointPart = (Vec<RowUpdate>, Vec<RecordTransaction>);

impl LeaseHandle {
    pub(super) fn new(node: Arc<Node>, task: String, lease: Lease, alert: AlertBuilder) -> Self {
        Self { node, task, lease, alert, last_alert_ms: 0 }
    }

    pub fn task(&self) -> &str {
        &self.task
    }

    /// Returns the rows of the task's state whose keys begin with `prefix`.
    pub fn rows(&self, prefix: &[u8]) -> std::io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        self.node.home_group().machine.task_rows(&self.task, prefix)
    }

    /// Like [`LeaseHandle::rows`], but retries until the read succeeds, so that a failing disk does not look empty.
    pub async fn load_rows(&self, prefix: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
        loop {
            match self.rows(prefix) {
                Ok(rows) => return rows,
                Err(error) => {
                    tracing::error!(%error, task = self.task, "the state of a leased task cannot be read; retrying");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    pub fn row(&self, key: &[u8]) -> std::io::Result<Option<Vec<u8>>> {
        Ok(self.rows(key)?.into_iter().find(|(row_key, _)| row_key == key).map(|(_, value)| value))
    }

    /// Stores results atomically, and retries until the outcome is certain. Results that are too large or are refused
    /// are left out, and an alert reports them.
    pub async fn checkpoint(&mut self, rows: Vec<RowUpdate>, writes: Vec<RecordTransaction>) -> Result<(), LeaseLost> {
        let (mut parts, oversized) = split_checkpoint(rows, writes);
        let last = parts.pop().unwrap_or_default();
        // The state machine buffers the parts until the last one, which is marked with `true`.
        for part in parts {
            self.send_part(false, part).await?;
        }
        let refused = self.send_part(true, last).await?;
        self.alert_on_losses(oversized, refused).await;
        Ok(())
    }

    async fn send_part(
        &mut self,
        is_last: bool,
        (rows, writes): CheckpointPart,
    ) -> Result<RefusedTransactions, LeaseLost> {
        let Lease { epoch, last_checkpoint: number, .. } = self.lease;
        let checkpoint = LeaseCheckpoint { task: self.task.clone(), epoch, number: number + 1, is_last, rows, writes };
        let command = Command::Checkpoint(checkpoint);
        loop {
            let refused = match self.node.propose_and_apply(self.node.home_group_id(), &command).await {
                Ok(Outcome::Done) => RefusedTransactions::default(),
                Ok(Outcome::PartlyApplied(refused)) => refused,
                Ok(Outcome::Fenced) => return Err(LeaseLost),
                // The checkpoint comes from this version of Holdfast, and its parts are bounded. Any other response is
                // therefore a defect. The task restarts from the stored state.
                outcome @ (Ok(_) | Err(SubmitError::TooLarge)) => {
                    tracing::error!(task = self.task, ?outcome, "unexpected response to a checkpoint");
                    return Err(LeaseLost);
                }
                // The outcome is unknown. A part that is sent again under the same number takes effect only once.
                Err(_) => {
                    tokio::time::sleep(RETRY_DELAY).await;
                    continue;
                }
            };
            self.lease.last_checkpoint += 1;
            return Ok(refused);
        }
    }

    /// Counts and logs results that were not stored, and raises an alert.
    async fn alert_on_losses(&mut self, oversized: Vec<String>, refused: RefusedTransactions) {
        let count_losses = |description: &str, count: u64| {
            self.node.metrics.leased_task_failures.with_label_values(&[self.task.as_str(), description]).inc_by(count);
        };
        count_losses("left_out", oversized.len() as u64);
        count_losses("refused", u64::from(refused.count));
        for description in &oversized {
            tracing::error!(task = self.task, description, "a checkpoint item is too large to be stored");
        }
        for (resource, refusal) in &refused.examples {
            tracing::error!(task = self.task, resource, reason = refusal.reason(), "a checkpoint write was refused");
        }
        let first_refusal =
            refused.examples.first().map(|(resource, refusal)| format!("{resource}: {}", refusal.reason()));
        if let Some(description) = oversized.into_iter().next().or(first_refusal) {
            self.alert_degraded(format!("{} could not store its results: {description}", self.task)).await;
        }
    }

    /// Raises an alert that this task may have missed something, at most once an hour.
    pub async fn alert_degraded(&mut self, message: String) {
        let now_ms = self.node.world.clock.wall_ms();
        if self.last_alert_ms > 0 && now_ms < self.last_alert_ms.saturating_add(ALERT_INTERVAL_MS) {
            return;
        }
        self.last_alert_ms = now_ms;
        raise_degraded_alert(&self.node, self.alert, &self.task, message).await;
    }
}

/// Raises an alert that a part of detection may have missed something, and retries until it is stored.
pub(crate) async fn raise_degraded_alert(node: &Node, alert: AlertBuilder, task: &str, message: String) {
    let Some(transaction) = alert(node, task, message) else { return };
    propose_with_retry(node, &Command::Transact(transaction)).await;
}

/// Proposes a command to the home group until it succeeds, the node stops, or the command proves too large.
pub async fn propose_with_retry(node: &Node, command: &Command) {
    while let Err(error) = node.propose(node.home_group_id(), command).await {
        if matches!(error, SubmitError::Stopped | SubmitError::TooLarge) {
            return tracing::error!(%error, "a required record could not be stored");
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Splits a checkpoint into one or more parts. Also describes the items that are too large for any part.
fn split_checkpoint(rows: Vec<RowUpdate>, writes: Vec<RecordTransaction>) -> (Vec<CheckpointPart>, Vec<String>) {
    let mut parts = Vec::new();
    let mut part = CheckpointPart::default();
    let mut size_bytes = 0;
    let mut oversized = Vec::new();
    // Closes the current part if it is not empty and the next item does not fit.
    let mut reserve = |size: usize, part: &mut CheckpointPart| {
        if size_bytes + size > PART_BYTES_MAX && size_bytes > 0 {
            parts.push(std::mem::take(part));
            size_bytes = 0;
        }
        size_bytes += size;
    };
    for transaction in writes {
        let size = transaction.operations.iter().map(estimated_size).sum();
        if size > ITEM_BYTES_MAX {
            let description =
                transaction.operations.first().map_or("a transaction", |operation| operation.resource.as_str());
            oversized.push(format!("{description} has {size} bytes"));
            continue;
        }
        reserve(size, &mut part);
        part.1.push(transaction);
    }
    for row in rows {
        let size = row.0.len() + row.1.as_ref().map_or(0, Vec::len);
        if size > ITEM_BYTES_MAX {
            oversized.push(format!("a state row has {size} bytes"));
            continue;
        }
        reserve(size, &mut part);
        part.0.push(row);
    }
    parts.push(part);
    (parts, oversized)
}

/// Estimates the encoded size in bytes: 16 for a value that is not text, and 128 for the rest of the operation.
fn estimated_size(operation: &RecordOperation) -> usize {
    let values = match &operation.change {
        OperationChange::Put(set) | OperationChange::Patch { set, .. } | OperationChange::Upsert { set, .. } => {
            set.as_slice()
        }
        OperationChange::CreateOrPatch { set, .. } => set.as_slice(),
        OperationChange::Delete | OperationChange::Check => &[],
    };
    let size = |value: &model::Value| if let model::Value::Text(message) = value { message.len() } else { 16 };
    128 + operation.key.len() + values.iter().map(|(_, _, value)| size(value)).sum::<usize>()
}

/// A task that one node of the region does at a time.
#[async_trait]
pub trait LeasedTask: Send + Sync + 'static {
    /// Returns the task's name. It is the same on every node and contains no zero bytes.
    fn name(&self) -> String;
    /// Returns a number that changes when the task has to start again with other settings.
    fn revision(&self) -> u64 {
        0
    }
    /// Returns the runtime of a task that needs too much processor time to share the threads of requests.
    fn runtime<'a>(&self, _: &'a World) -> Option<&'a Handle> {
        None
    }
    /// Returns whether it should run on a node that keeps the archive of events.
    fn needs_archive(&self) -> bool {
        false
    }

    /// Works until the lease is lost. The future is dropped, with unstored results, when the node sees another lease.
    async fn run(&self, lease: LeaseHandle) -> LeaseLost;
}

/// The lease has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseLost;

#[cfg(test)]
mod tests {
    use super::*;
    use model::codec::encode;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn task_checkpoint_is_split_into_parts_within_size_limit(sizes in proptest::collection::vec(0..6_000_000_usize, 0..12)) {
            let rows: Vec<RowUpdate> = (0..).zip(&sizes).map(|(key, size)| (vec![key], Some(vec![7; *size]))).collect();
            let (parts, oversized) = split_checkpoint(rows.clone(), Vec::new());
            let too_large = |row: &&RowUpdate| row.1.as_ref().is_some_and(|value| value.len() + 1 > ITEM_BYTES_MAX);
            prop_assert_eq!(oversized.len(), rows.iter().filter(too_large).count());
            prop_assert!(parts.iter().all(|part| encode(part).len() < crate::raft::batch::COMMAND_BYTES_MAX));
            let stored: Vec<RowUpdate> = parts.into_iter().flat_map(|(rows, _)| rows).collect();
            prop_assert_eq!(stored, rows.into_iter().filter(|row| !too_large(&row)).collect::<Vec<_>>());
        }
    }
}
