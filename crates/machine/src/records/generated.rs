//! Generated keys. A key is made from the stamp of its transaction, so it is unique without randomness, sorts by time,
//! and can be made again from the stored result of a request, in any region.

use crate::command::{OperationChange, Outcome, RecordTransaction, WriteCondition};
use crate::data::Executor;
use crate::draft::AuditDraft;
use model::{Hlc, Stamp};
use std::io;

/// Returns the key of the operation with this index, in 32 hexadecimal digits. The low bits of the sequence number
/// distinguish stamps that repeat the time of a clock that was ahead.
pub fn key(stamp: Stamp, operation: usize) -> String {
    let Stamp { hlc, origin, sequence } = stamp;
    let region = origin.region.get();
    let incarnation = origin.incarnation;
    format!("{:016x}{region:04x}{incarnation:04x}{:06x}{operation:02x}", hlc.bits(), sequence & 0xff_ffff)
}

impl Executor<'_> {
    /// Generates the key of each `NewKey` operation, and appends it to the operation's resource. The first such key is
    /// also appended to the resource of `read_audit`.
    pub(crate) fn generate_keys(
        &mut self,
        transaction: &mut RecordTransaction,
        read_audit: Option<&mut AuditDraft>,
    ) -> io::Result<()> {
        if transaction.operations.iter().all(|operation| operation.condition != WriteCondition::NewKey) {
            return Ok(());
        }
        let stamp = self.predict_stamp(transaction)?;
        let mut resource = read_audit.and_then(|read_audit| read_audit.resource.as_mut());
        for (index, operation) in transaction.operations.iter_mut().enumerate() {
            if operation.condition == WriteCondition::NewKey {
                operation.key = key(stamp, index);
                operation.resource.push_str(&operation.key);
                if let Some(resource) = resource.take() {
                    resource.push_str(&operation.key);
                }
            }
        }
        Ok(())
    }

    /// Returns the stamp that a transaction has had, or gets if it is written next. Changes nothing.
    fn predict_stamp(&mut self, transaction: &RecordTransaction) -> io::Result<Stamp> {
        if let Some(idempotency) = &transaction.idempotency
            && let Some(Outcome::Written(result)) =
                self.replay_outcome(transaction.tenant, idempotency, &transaction.operations)?
        {
            return Ok(result.stamp);
        }
        let mut latest = Hlc::ZERO;
        for operation in &transaction.operations {
            if operation.condition != WriteCondition::NewKey && operation.change != OperationChange::Check {
                let old = self.load_record(transaction.tenant, operation.table, &operation.key)?;
                latest = latest.max(old.map(|old| old.version().hlc).unwrap_or_default());
            }
        }
        Ok(self.peek_header(transaction, latest).stamp())
    }
}
