//! A lease handle: reads the state of a leased task, and stores its results atomically.
//!
//! A *checkpoint* has rows of the task's own state and transactions on records. It is sent to the home group in
//! numbered parts, each with the lease's epoch. The outcome `Fenced` means that a newer lease exists, and nothing was
//! stored.
//!
//! Invariant: a part is retried under the same number until its outcome is known, so it takes effect at most once.

use crate::node::Node;
use crate::raft::batch::ProposeFailed;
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
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(200);

/// Returns the transaction that raises an alert about a task, given its name and a description of the fault.
pub type Alert = fn(&Node, &str, String) -> Option<RecordTransaction>;

/// The handle of a lease, with which a task reads and stores its state.
pub struct LeaseHandle {
    pub node: Arc<Node>,
    task: String,
    lease: Lease,
    alert: Alert,
    last_alert_ms: u64,
}

/// A part of a checkpoint: rows and transactions.
type Part = (Vec<RowUpdate>, Vec<RecordTransaction>);

impl LeaseHandle {
    pub(super) fn new(node: Arc<Node>, task: String, lease: Lease, alert: Alert) -> Self {
        Self { node, task, lease, alert, last_alert_ms: 0 }
    }

    pub fn task(&self) -> &str {
        &self.task
    }

    /// Returns the rows of the task's state whose keys begin with `prefix`.
    pub fn rows(&self, prefix: &[u8]) -> std::io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        self.node.home().machine.task_rows(&self.task, prefix)
    }

    /// Like [`LeaseHandle::rows`], but retries until the read succeeds, so that a failing disk does not look empty.
    pub async fn stored(&self, prefix: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
        loop {
            match self.rows(prefix) {
                Ok(rows) => return rows,
                Err(error) => {
                    tracing::error!(%error, task = self.task, "the state of a leased task cannot be read; retrying");
                    tokio::time::sleep(RETRY_AFTER).await;
                }
            }
        }
    }

    pub fn row(&self, key: &[u8]) -> std::io::Result<Option<Vec<u8>>> {
        Ok(self.rows(key)?.into_iter().find(|(found, _)| found == key).map(|(_, value)| value))
    }

    /// Stores results atomically, and retries until the outcome is certain. Results that are too large or are refused
    /// are left out, and an alert reports them.
    pub async fn report(&mut self, rows: Vec<RowUpdate>, writes: Vec<RecordTransaction>) -> Result<(), LeaseLost> {
        let (mut parts, left_out) = split_report(rows, writes);
        let last = parts.pop().unwrap_or_default();
        // The state machine buffers the parts until the last one, which is marked with `true`.
        for part in parts {
            self.send(false, part).await?;
        }
        let refused = self.send(true, last).await?;
        self.alert_on_losses(left_out, refused).await;
        Ok(())
    }

    async fn send(&mut self, is_whole: bool, (rows, writes): Part) -> Result<RefusedTransactions, LeaseLost> {
        let Lease { epoch, last_checkpoint: number, .. } = self.lease;
        let report =
            LeaseCheckpoint { task: self.task.clone(), epoch, number: number + 1, is_last: is_whole, rows, writes };
        let command = Command::Checkpoint(report);
        loop {
            let refused = match self.node.propose_and_apply(self.node.home_id(), &command).await {
                Ok(Outcome::Done) => RefusedTransactions::default(),
                Ok(Outcome::PartlyApplied(refused)) => refused,
                Ok(Outcome::Fenced) => return Err(LeaseLost),
                // The checkpoint comes from this version of Holdfast, and its parts are bounded. Any other response is
                // therefore a defect. The task restarts from the stored state.
                outcome @ (Ok(_) | Err(ProposeFailed::TooLarge)) => {
                    tracing::error!(task = self.task, ?outcome, "unexpected response to a checkpoint");
                    return Err(LeaseLost);
                }
                // The outcome is unknown. A part that is sent again under the same number takes effect only once.
                Err(_) => {
                    tokio::time::sleep(RETRY_AFTER).await;
                    continue;
                }
            };
            self.lease.last_checkpoint += 1;
            return Ok(refused);
        }
    }

    /// Counts and logs results that were not stored, and raises an alert.
    async fn alert_on_losses(&mut self, left_out: Vec<String>, refused: RefusedTransactions) {
        let metric = |what: &str, count: u64| {
            self.node.metrics.duties.with_label_values(&[self.task.as_str(), what]).inc_by(count);
        };
        metric("left_out", left_out.len() as u64);
        metric("refused", u64::from(refused.count));
        for what in &left_out {
            tracing::error!(task = self.task, what, "a checkpoint item is too large to be stored");
        }
        for (resource, refusal) in &refused.examples {
            tracing::error!(task = self.task, resource, reason = refusal.reason(), "a checkpoint write was refused");
        }
        let lost = refused.examples.first().map(|(resource, refusal)| format!("{resource}: {}", refusal.reason()));
        if let Some(what) = left_out.into_iter().next().or(lost) {
            self.degraded(format!("{} could not store its results: {what}", self.task)).await;
        }
    }

    /// Raises an alert that this task may have missed something, at most once an hour.
    pub async fn degraded(&mut self, text: String) {
        let now_ms = self.node.world.clock.wall_ms();
        if self.last_alert_ms > 0 && now_ms < self.last_alert_ms.saturating_add(ALERT_INTERVAL_MS) {
            return;
        }
        self.last_alert_ms = now_ms;
        degraded(&self.node, self.alert, &self.task, text).await;
    }
}

/// Raises an alert that a part of detection may have missed something, and retries until it is stored.
pub(crate) async fn degraded(node: &Node, alert: Alert, task: &str, text: String) {
    let Some(raised) = alert(node, task, text) else { return };
    certainly(node, &Command::Transact(raised)).await;
}

/// Proposes a command to the home group until it succeeds, the node stops, or the command proves too large.
pub async fn certainly(node: &Node, command: &Command) {
    while let Err(error) = node.propose(node.home_id(), command).await {
        if matches!(error, ProposeFailed::Stopped | ProposeFailed::TooLarge) {
            return tracing::error!(%error, "a required record could not be stored");
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// Splits a checkpoint into one or more parts. Also describes the items that are too large for any part.
fn split_report(rows: Vec<RowUpdate>, writes: Vec<RecordTransaction>) -> (Vec<Part>, Vec<String>) {
    let mut parts = Vec::new();
    let mut part = Part::default();
    let mut size_bytes = 0;
    let mut left_out = Vec::new();
    // Closes the current part if it is not empty and the next item does not fit.
    let mut reserve = |size: usize, part: &mut Part| {
        if size_bytes + size > PART_BYTES_MAX && size_bytes > 0 {
            parts.push(std::mem::take(part));
            size_bytes = 0;
        }
        size_bytes += size;
    };
    for transact in writes {
        let size = transact.operations.iter().map(estimated_size).sum();
        if size > ITEM_BYTES_MAX {
            let what = transact.operations.first().map_or("a transaction", |operation| operation.resource.as_str());
            left_out.push(format!("{what} has {size} bytes"));
            continue;
        }
        reserve(size, &mut part);
        part.1.push(transact);
    }
    for row in rows {
        let size = row.0.len() + row.1.as_ref().map_or(0, Vec::len);
        if size > ITEM_BYTES_MAX {
            left_out.push(format!("a state row has {size} bytes"));
            continue;
        }
        reserve(size, &mut part);
        part.0.push(row);
    }
    parts.push(part);
    (parts, left_out)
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
    let size = |value: &model::Value| if let model::Value::Text(text) = value { text.len() } else { 16 };
    128 + operation.key.len() + values.iter().map(|(_, _, value)| size(value)).sum::<usize>()
}

/// A task that one node of the region does at a time.
#[async_trait]
pub trait LeasedTask: Send + Sync + 'static {
    /// Returns the task's name. It is the same on every node and contains no zero bytes.
    fn task(&self) -> String;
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
    async fn work(&self, lease: LeaseHandle) -> LeaseLost;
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
        fn every_part_fits_into_a_command_and_nothing_else_is_left_out(sizes in proptest::collection::vec(0..6_000_000_usize, 0..12)) {
            let rows: Vec<RowUpdate> = (0..).zip(&sizes).map(|(key, size)| (vec![key], Some(vec![7; *size]))).collect();
            let (parts, left_out) = split_report(rows.clone(), Vec::new());
            let too_large = |row: &&RowUpdate| row.1.as_ref().is_some_and(|value| value.len() + 1 > ITEM_BYTES_MAX);
            prop_assert_eq!(left_out.len(), rows.iter().filter(too_large).count());
            prop_assert!(parts.iter().all(|part| encode(part).len() < crate::raft::batch::COMMAND_BYTES_MAX));
            let stored: Vec<RowUpdate> = parts.into_iter().flat_map(|(rows, _)| rows).collect();
            prop_assert_eq!(stored, rows.into_iter().filter(|row| !too_large(&row)).collect::<Vec<_>>());
        }
    }
}
