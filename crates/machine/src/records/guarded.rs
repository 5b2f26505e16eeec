//! Executes [`Guarded`] writes. A refused or deferred one changes nothing, and is not audited.

use crate::command::{Deferral, Guard, Guarded, Outcome, Refusal, Written};
use crate::data::Step;
use crate::keys;
use crate::records::index;
use crate::state::derived::Phase;
use model::{Hlc, Record, TableId, TenantId, limit};
use replication::{Change, ChangeBody, Op};
use std::io;
use std::ops::Bound;

impl Step<'_> {
    pub(crate) fn guarded(&mut self, command: Guarded) -> io::Result<Outcome> {
        let Guarded { tenant, table, residence, guards, ops, drafts } = command;
        let is_strong = residence.as_ref().is_none_or(|known| known.is_strong);
        if self.is_closed(tenant)? || self.is_barred(tenant, residence.as_ref(), is_strong)? {
            return Ok(Outcome::Deferred(Deferral::Outdated));
        }
        let weight: usize = ops.iter().map(Op::weight).sum();
        if ops.is_empty() || replication::op::validate_ops(&ops).is_err() || weight > limit::TRANSACTION_BYTES_MAX {
            return Ok(Outcome::Refused(Refusal::TooLarge));
        }
        for (number, guard) in (0..).zip(&guards) {
            match self.holds(tenant, table, guard)? {
                Some(true) => {}
                Some(false) => return Ok(Outcome::Refused(Refusal::PreconditionFailed(number))),
                None => return Ok(Outcome::Deferred(Deferral::Index)),
            }
        }
        let olds = ops.iter().map(|op| self.load(tenant, op.table, &op.key)).collect::<io::Result<Vec<_>>>()?;
        let latest = olds.iter().flatten().map(|old| old.version().hlc).max().unwrap_or(Hlc::ZERO);
        let (header, previous) = self.header(tenant, 1, latest);
        for (op, old) in ops.iter().zip(&olds) {
            self.store(header.writer(), op, old.as_ref())?;
        }
        let stamp = header.stamp();
        let partition = header.partition;
        self.append_change(&Change::new(header, ChangeBody { request_id: None, trace: None, ops }, previous));
        drafts.iter().for_each(|draft| self.audit(draft));
        let vector = self.state.values.vector(partition);
        Ok(Outcome::Written(Written { stamp, vector, operations: Vec::new(), replayed: false }))
    }

    /// Returns whether a guard holds, or `None` if it needs an index that is not ready.
    fn holds(&mut self, tenant: TenantId, table: TableId, guard: &Guard) -> io::Result<Option<bool>> {
        Ok(Some(match guard {
            Guard::Unused(key) => self.load(tenant, table, key)?.is_none(),
            Guard::At(key, version) => {
                self.load(tenant, table, key)?.filter(Record::exists).is_some_and(|found| found.version() == *version)
            }
            Guard::First { index, from, to, key } => {
                let derived = self.derived(tenant, table)?;
                if !derived.indexes.iter().any(|state| state.index.id == *index && state.phase == Phase::Ready) {
                    return Ok(None);
                }
                let prefix = keys::index_entries(tenant, table, *index);
                let from = [&prefix, &from[..]].concat();
                let to = [&prefix, &to[..]].concat();
                let first = self.view.scan(keys::DUTY, Bound::Included(&from), Bound::Excluded(&to), 1)?;
                first.first().and_then(|(row, offset)| index::record_of(row, offset)) == key.as_deref()
            }
            Guard::Before(limit_ms) => self.wall_ms < *limit_ms,
        }))
    }
}
