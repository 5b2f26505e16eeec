//! Leased tasks: work that one node of the region does at a time.
//!
//! A command assigns a lease, and the next assignment ends it. A node submits the results of its work as a checkpoint.
//! A checkpoint that is too large for one command is split into parts, which are stored until the last one arrives and
//! then take effect together.
//!
//! Invariant: a checkpoint takes effect at most once, and only under the lease's current epoch, which is the fencing
//! token. So two nodes that both believe they hold a lease do no harm, and no clock is needed.

use crate::command::{
    Lease, LeaseCheckpoint, OperationChange, Outcome, RecordTransaction, RefusedTransactions, RowUpdate, WriteCondition,
};
use crate::compat::decode_checkpoint_part;
use crate::data::Executor;
use crate::defects;
use crate::keys;
use crate::reads::internal::LEASES_MAX;
use crate::view::decode_row;
use model::NodeId;
use model::codec::encode;
use std::io;
use std::ops::Bound;

/// The size limit of a task's name, in bytes.
const NAME_BYTES_MAX: usize = 128;
/// The highest number of refused transactions of one checkpoint that are named; further ones are only counted.
const REFUSED_EXAMPLES_MAX: usize = 16;

impl Executor<'_> {
    /// Assigns a task to a node. Later checkpoints under earlier leases are refused.
    pub(super) fn assign_lease(&mut self, task: &str, holder: NodeId) -> io::Result<Outcome> {
        if task.is_empty() || task.len() > NAME_BYTES_MAX || task.contains('\0') {
            return Ok(Outcome::Malformed);
        }
        let previous = self.load_lease(task)?;
        if previous.is_none() && self.count_leases()? >= LEASES_MAX {
            return Ok(Outcome::Malformed);
        }
        let epoch = previous.map_or(0, |lease| lease.epoch) + 1;
        self.put_new_lease(task, Lease { holder, epoch, boot_id: None, last_checkpoint: 0 })
    }

    /// Binds a lease to one boot of its holder. Later checkpoints of earlier boots are refused.
    pub(super) fn claim_lease(&mut self, task: &str, epoch: u64, boot_id: u64) -> io::Result<Outcome> {
        match self.load_lease(task)? {
            Some(lease) if lease.epoch == epoch => self
                .put_new_lease(task, Lease { epoch: epoch + 1, boot_id: Some(boot_id), last_checkpoint: 0, ..lease }),
            _ => Ok(Outcome::Fenced),
        }
    }

    /// Stores a new lease, and discards the unfinished checkpoint and the last outcome of the previous one.
    fn put_new_lease(&mut self, task: &str, lease: Lease) -> io::Result<Outcome> {
        for (key, _) in self.checkpoint_parts(task)? {
            self.view.delete(keys::AUXILIARY, key);
        }
        self.view.delete(keys::AUXILIARY, keys::checkpoint_outcome(task));
        self.view.put(keys::AUXILIARY, keys::lease(task), encode(&lease));
        Ok(Outcome::Done)
    }

    /// Applies the results of work under the current lease.
    pub(super) fn apply_checkpoint(&mut self, checkpoint: LeaseCheckpoint) -> io::Result<Outcome> {
        let lease = match self.load_lease(&checkpoint.task)? {
            Some(lease) if lease.epoch == checkpoint.epoch && lease.boot_id.is_some() => lease,
            Some(lease) if self.machine.has_defect(defects::UNFENCED) => lease,
            _ => return Ok(Outcome::Fenced),
        };
        if checkpoint.number <= lease.last_checkpoint {
            // The checkpoint was applied before, and its outcome may have been lost: return it again.
            let previous = self.view.get(keys::AUXILIARY, &keys::checkpoint_outcome(&checkpoint.task))?;
            return previous
                .filter(|_| checkpoint.number == lease.last_checkpoint)
                .map_or(Ok(Outcome::Done), |row| decode_row(&row));
        }
        let LeaseCheckpoint { task, number, is_last, rows, writes, .. } = checkpoint;
        self.view.put(keys::AUXILIARY, keys::lease(&task), encode(&Lease { last_checkpoint: number, ..lease }));
        // An earlier part is only stored. The last one applies all stored parts, then itself.
        if !is_last {
            self.view.put(keys::AUXILIARY, keys::checkpoint_part(&task, number), encode(&(rows, writes)));
            return Ok(Outcome::Done);
        }
        let mut refused = RefusedTransactions::default();
        for (key, part) in self.checkpoint_parts(&task)? {
            let (rows, writes) = decode_checkpoint_part(&part)?;
            self.apply_part(&task, rows, writes, &mut refused)?;
            self.view.delete(keys::AUXILIARY, key);
        }
        self.apply_part(&task, rows, writes, &mut refused)?;
        if refused.count == 0 {
            self.view.delete(keys::AUXILIARY, keys::checkpoint_outcome(&task));
            return Ok(Outcome::Done);
        }
        let outcome = Outcome::PartlyApplied(refused);
        self.view.put(keys::AUXILIARY, keys::checkpoint_outcome(&task), encode(&outcome));
        Ok(outcome)
    }

    fn apply_part(
        &mut self,
        task: &str,
        rows: Vec<RowUpdate>,
        writes: Vec<RecordTransaction>,
        refused: &mut RefusedTransactions,
    ) -> io::Result<()> {
        self.put_task_rows(task, rows);
        for transaction in writes {
            let resource =
                transaction.operations.first().map_or_else(String::new, |operation| operation.resource.clone());
            if let Some(Outcome::Refused(refusal)) = self.write_idempotently(transaction)? {
                refused.count = refused.count.saturating_add(1);
                if refused.examples.len() < REFUSED_EXAMPLES_MAX {
                    refused.examples.push((resource, refusal));
                }
            }
        }
        Ok(())
    }

    /// Applies a transaction without the operations that were done before or whose record does not exist. Returns
    /// `None` if no operation is left.
    fn write_idempotently(&mut self, mut transaction: RecordTransaction) -> io::Result<Option<Outcome>> {
        let mut operations = Vec::with_capacity(transaction.operations.len());
        for operation in transaction.operations {
            let exists = self
                .load_record(transaction.tenant, operation.table, &operation.key)?
                .is_some_and(|record| record.exists());
            let is_done = match (&operation.condition, &operation.change) {
                (WriteCondition::Absent, _) => exists,
                // A record that was never stored, such as an alert above a quota, needs no updates.
                (WriteCondition::Exists, _) | (_, OperationChange::Delete) => !exists,
                _ => false,
            };
            if !is_done {
                operations.push(operation);
            }
        }
        transaction.operations = operations;
        if transaction.operations.is_empty() {
            return Ok(None);
        }
        let action = transaction.draft.action.clone();
        let outcome = self.transact(transaction, &Default::default())?;
        if let Outcome::Refused(refusal) = &outcome {
            // The sender has checked the transaction, so that a refusal is unexpected and must be reported.
            self.machine.observer.on_refusal(self.machine.group, &action, *refusal);
        }
        Ok(Some(outcome))
    }

    fn put_task_rows(&mut self, task: &str, rows: Vec<RowUpdate>) {
        for (key, value) in rows {
            let key = keys::task_row(task, &key);
            match value {
                Some(value) => self.view.put(keys::AUXILIARY, key, value),
                None => self.view.delete(keys::AUXILIARY, key),
            }
        }
    }

    fn load_lease(&self, task: &str) -> io::Result<Option<Lease>> {
        self.view.get(keys::AUXILIARY, &keys::lease(task))?.as_deref().map(decode_row).transpose()
    }

    fn count_leases(&self) -> io::Result<usize> {
        Ok(self.view.scan(keys::AUXILIARY, Bound::Included(b"l"), Bound::Excluded(b"m"), LEASES_MAX)?.len())
    }

    fn checkpoint_parts(&self, task: &str) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let from = keys::checkpoint_part(task, 0);
        let to = keys::checkpoint_part(task, u64::MAX);
        self.view.scan(keys::AUXILIARY, Bound::Included(&from), Bound::Included(&to), usize::MAX)
    }
}
