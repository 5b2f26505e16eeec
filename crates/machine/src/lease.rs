//! Leased tasks: work that one node of the region does at a time.
//!
//! A command assigns a lease, and the next assignment ends it. A node submits the results of its work as a checkpoint.
//! A checkpoint that is too large for one command is split into parts, which are stored until the last one arrives and
//! then take effect together.
//!
//! Invariant: a checkpoint takes effect at most once, and only under the lease's current epoch, which is the fencing
//! token. So two nodes that both believe they hold a lease do no harm, and no clock is needed.

use crate::command::{Condition, Lease, OperationChange, Outcome, Refused, Report, Row, Transact};
use crate::compat::decode_report_part;
use crate::data::Step;
use crate::defects;
use crate::keys;
use crate::reads::internal::LEASES_MAX;
use crate::view::stored;
use model::NodeId;
use model::codec::encode;
use std::io;
use std::ops::Bound;

/// The size limit of a task's name, in bytes.
const NAME_BYTES_MAX: usize = 128;
/// The highest number of refused transactions of one checkpoint that are named; further ones are only counted.
const REFUSED_MAX: usize = 16;

impl Step<'_> {
    /// Assigns a task to a node. Later checkpoints under earlier leases are refused.
    pub(super) fn assign(&mut self, task: &str, to: NodeId) -> io::Result<Outcome> {
        if task.is_empty() || task.len() > NAME_BYTES_MAX || task.contains('\0') {
            return Ok(Outcome::Malformed);
        }
        let before = self.lease(task)?;
        if before.is_none() && self.count_leases()? >= LEASES_MAX {
            return Ok(Outcome::Malformed);
        }
        let epoch = before.map_or(0, |lease| lease.epoch) + 1;
        self.put_new_lease(task, Lease { holder: to, epoch, boot_id: None, number: 0 })
    }

    /// Binds a lease to one boot of its holder. Later checkpoints of earlier boots are refused.
    pub(super) fn claim(&mut self, task: &str, epoch: u64, boot_id: u64) -> io::Result<Outcome> {
        match self.lease(task)? {
            Some(lease) if lease.epoch == epoch => {
                self.put_new_lease(task, Lease { epoch: epoch + 1, boot_id: Some(boot_id), number: 0, ..lease })
            }
            _ => Ok(Outcome::Fenced),
        }
    }

    /// Stores a new lease, and discards the unfinished checkpoint and the last outcome of the previous one.
    fn put_new_lease(&mut self, task: &str, lease: Lease) -> io::Result<Outcome> {
        for (key, _) in self.parts(task)? {
            self.view.delete(keys::DUTY, key);
        }
        self.view.delete(keys::DUTY, keys::report_outcome(task));
        self.view.put(keys::DUTY, keys::lease(task), encode(&lease));
        Ok(Outcome::Noted)
    }

    /// Applies the results of work under the current lease.
    pub(super) fn report(&mut self, report: Report) -> io::Result<Outcome> {
        let lease = match self.lease(&report.task)? {
            Some(lease) if lease.epoch == report.epoch && lease.boot_id.is_some() => lease,
            Some(lease) if self.machine.has(defects::UNFENCED) => lease,
            _ => return Ok(Outcome::Fenced),
        };
        if report.number <= lease.number {
            // The checkpoint was applied before, and its outcome may have been lost: return it again.
            let previous = self.view.get(keys::DUTY, &keys::report_outcome(&report.task))?;
            return previous.filter(|_| report.number == lease.number).map_or(Ok(Outcome::Noted), |row| stored(&row));
        }
        let Report { task, number, is_whole, rows, writes, .. } = report;
        self.view.put(keys::DUTY, keys::lease(&task), encode(&Lease { number, ..lease }));
        // An earlier part is only stored. The last one applies all stored parts, then itself.
        if !is_whole {
            self.view.put(keys::DUTY, keys::report_part(&task, number), encode(&(rows, writes)));
            return Ok(Outcome::Noted);
        }
        let mut refused = Refused::default();
        for (key, part) in self.parts(&task)? {
            let (rows, writes) = decode_report_part(&part)?;
            self.apply_part(&task, rows, writes, &mut refused)?;
            self.view.delete(keys::DUTY, key);
        }
        self.apply_part(&task, rows, writes, &mut refused)?;
        if refused.count == 0 {
            self.view.delete(keys::DUTY, keys::report_outcome(&task));
            return Ok(Outcome::Noted);
        }
        let outcome = Outcome::Partly(refused);
        self.view.put(keys::DUTY, keys::report_outcome(&task), encode(&outcome));
        Ok(outcome)
    }

    fn apply_part(
        &mut self,
        task: &str,
        rows: Vec<Row>,
        writes: Vec<Transact>,
        refused: &mut Refused,
    ) -> io::Result<()> {
        self.put_rows(task, rows);
        for transact in writes {
            let resource = transact.operations.first().map_or_else(String::new, |operation| operation.resource.clone());
            if let Some(Outcome::Refused(refusal)) = self.write_once(transact)? {
                refused.count = refused.count.saturating_add(1);
                if refused.first.len() < REFUSED_MAX {
                    refused.first.push((resource, refusal));
                }
            }
        }
        Ok(())
    }

    /// Applies a transaction without the operations that were done before or whose record does not exist. Returns
    /// `None` if no operation is left.
    fn write_once(&mut self, mut transact: Transact) -> io::Result<Option<Outcome>> {
        let mut operations = Vec::with_capacity(transact.operations.len());
        for operation in transact.operations {
            let exists =
                self.load(transact.tenant, operation.table, &operation.key)?.is_some_and(|record| record.exists());
            let is_done = match (&operation.condition, &operation.change) {
                (Condition::BeAbsent, _) => exists,
                // A record that was never stored, such as an alert above a quota, needs no updates.
                (Condition::Exist, _) | (_, OperationChange::Delete) => !exists,
                _ => false,
            };
            if !is_done {
                operations.push(operation);
            }
        }
        transact.operations = operations;
        if transact.operations.is_empty() {
            return Ok(None);
        }
        let action = transact.draft.action.clone();
        let outcome = self.transact(transact, &Default::default())?;
        if let Outcome::Refused(why) = &outcome {
            // The sender has checked the transaction, so that a refusal is unexpected and must be reported.
            self.machine.observer.refused(self.machine.group, &action, *why);
        }
        Ok(Some(outcome))
    }

    fn put_rows(&mut self, task: &str, rows: Vec<Row>) {
        for (key, value) in rows {
            let key = keys::duty_row(task, &key);
            match value {
                Some(value) => self.view.put(keys::DUTY, key, value),
                None => self.view.delete(keys::DUTY, key),
            }
        }
    }

    fn lease(&self, task: &str) -> io::Result<Option<Lease>> {
        self.view.get(keys::DUTY, &keys::lease(task))?.as_deref().map(stored).transpose()
    }

    fn count_leases(&self) -> io::Result<usize> {
        Ok(self.view.scan(keys::DUTY, Bound::Included(b"l"), Bound::Excluded(b"m"), LEASES_MAX)?.len())
    }

    fn parts(&self, task: &str) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let from = keys::report_part(task, 0);
        let to = keys::report_part(task, u64::MAX);
        self.view.scan(keys::DUTY, Bound::Included(&from), Bound::Included(&to), usize::MAX)
    }
}
