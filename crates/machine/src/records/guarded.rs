//! Executes [`GuardedWrite`] writes. A refused or deferred one changes nothing, and is not audited.

use crate::command::{Deferral, Guard, GuardedWrite, Outcome, TransactionRefusal, WriteResult};
use crate::data::Executor;
use crate::keys;
use crate::records::index;
use crate::state::table_state::IndexPhase;
use model::{Hlc, Record, TableId, TenantId, limit};
use replication::{Change, ChangeBody, Op};
use std::io;
use std::ops::Bound;

impl Executor<'_> {
    pub(crate) fn execute_guarded(&mut self, command: GuardedWrite) -> io::Result<Outcome> {
        let GuardedWrite { tenant, table, residence, guards, ops, drafts } = command;
        let is_strong = residence.as_ref().is_none_or(|residence_info| residence_info.is_strong);
        if self.is_tenant_closed(tenant)? || self.is_barred(tenant, residence.as_ref(), is_strong)? {
            return Ok(Outcome::Deferred(Deferral::Outdated));
        }
        let weight: usize = ops.iter().map(Op::weight).sum();
        if ops.is_empty() || replication::op::validate_ops(&ops).is_err() || weight > limit::TRANSACTION_BYTES_MAX {
            return Ok(Outcome::Refused(TransactionRefusal::TooLarge));
        }
        for (guard_index, guard) in (0..).zip(&guards) {
            match self.check_guard(tenant, table, guard)? {
                Some(true) => {}
                Some(false) => return Ok(Outcome::Refused(TransactionRefusal::PreconditionFailed(guard_index))),
                None => return Ok(Outcome::Deferred(Deferral::IndexNotReady)),
            }
        }
        let old_records =
            ops.iter().map(|op| self.load_record(tenant, op.table, &op.key)).collect::<io::Result<Vec<_>>>()?;
        let latest = old_records.iter().flatten().map(|old| old.version().hlc).max().unwrap_or(Hlc::ZERO);
        let (header, previous) = self.advance_header(tenant, 1, latest);
        for (op, old) in ops.iter().zip(&old_records) {
            self.merge_op(header.writer(), op, old.as_ref())?;
        }
        let stamp = header.stamp();
        let partition = header.partition;
        self.append_change(&Change::new(header, ChangeBody { request_id: None, trace: None, ops }, previous));
        drafts.iter().for_each(|draft| self.audit(draft));
        let vector = self.state.values.vector(partition);
        Ok(Outcome::Written(WriteResult { stamp, vector, operations: Vec::new(), replayed: false }))
    }

    /// Returns whether a guard holds, or `None` if it needs an index that is not ready.
    fn check_guard(&mut self, tenant: TenantId, table: TableId, guard: &Guard) -> io::Result<Option<bool>> {
        Ok(Some(match guard {
            Guard::KeyUnused(key) => self.load_record(tenant, table, key)?.is_none(),
            Guard::AtVersion(key, version) => self
                .load_record(tenant, table, key)?
                .filter(Record::exists)
                .is_some_and(|record| record.version() == *version),
            Guard::FirstInIndex { index, from, to, key } => {
                let table_state = self.table_state(tenant, table)?;
                if !table_state.indexes.iter().any(|state| state.index.id == *index && state.phase == IndexPhase::Ready)
                {
                    return Ok(None);
                }
                let prefix = keys::index_prefix(tenant, table, *index);
                let from = [&prefix, &from[..]].concat();
                let to = [&prefix, &to[..]].concat();
                let first = self.view.scan(keys::AUXILIARY, Bound::Included(&from), Bound::Excluded(&to), 1)?;
                first.first().and_then(|(row, offset)| index::entry_record_key(row, offset)) == key.as_deref()
            }
            Guard::BeforeDeadline(deadline_ms) => self.wall_ms < *deadline_ms,
        }))
    }
}
