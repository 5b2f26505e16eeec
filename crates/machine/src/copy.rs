//! Copying a table while others write to it.
//!
//! A copy has the records of one moment: the one at which it began. Records are copied piece by piece, as ordinary
//! transactions. If one changes before its turn comes, what it was is set aside for the copy.

pub use crate::derived::Copying;

use crate::command::{
    Condition, CopyCommand, Deferral, OperationChange, Outcome, PAGE_BYTES, RecordOperation, Transact,
};
use crate::compat::Edition;
use crate::data::{DataMachine, Step};
use crate::derived::derived;
use crate::keys;
use crate::view::{View, stored};
use model::codec::encode;
use model::{Defect, FieldId, Merge, Record, TableId, TenantId, Value, limit};
use replication::evolve::seen;
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::Keyspace;

/// The number of records that one command copies.
const COPIED_AT_ONCE: usize = 100;
/// The size in bytes at which a transaction of copied values ends, after the current value.
const TRANSACTION_BYTES: usize = limit::TRANSACTION_BYTES_MAX / 4;

/// The next records of a table, or of those that were set aside. These are `None` if they did not exist.
#[derive(Default)]
struct Piece {
    records: BTreeMap<String, Option<Record>>,
    /// Whether there may be more.
    is_cut: bool,
}

impl Piece {
    fn last(&self) -> Option<&String> {
        self.records.last_key_value().map(|(key, _)| key)
    }
}

impl DataMachine {
    /// Returns the progress of the copy of a table that is being made.
    pub fn copying(&self, tenant: TenantId, table: TableId) -> io::Result<Option<Copying>> {
        Ok(derived(&View::new(Arc::clone(&self.space)), tenant, table)?.copying)
    }
}

impl Step<'_> {
    /// Sets a record aside before it changes, if a copy still needs it.
    pub(super) fn set_aside(
        &mut self,
        tenant: TenantId,
        table: TableId,
        key: &str,
        old: Option<&Record>,
    ) -> io::Result<()> {
        let derived = self.derived(tenant, table)?;
        let Some(copying) = derived.copying.as_ref().filter(|copying| !copying.is_whole) else { return Ok(()) };
        let row = keys::aside(tenant, table, key);
        let is_due = key > copying.after.as_str() && self.view.get(keys::DUTY, &row)?.is_none();
        if is_due && !self.machine.has(Defect::CopyTorn) {
            self.view.put(keys::DUTY, row, encode(&old));
        }
        Ok(())
    }

    /// Begins a copy, or goes on with it. A whole copy is remembered, so that a leader who does not know yet that it is
    /// finished does not make it again.
    pub(super) fn copy(&mut self, command: CopyCommand) -> io::Result<Outcome> {
        let (tenant, from) = (command.tenant, command.from);
        let mut derived = crate::derived::Derived::clone(&*self.derived(tenant, from)?);
        let is_past = derived.copying.as_ref().zip(command.to).is_some_and(|(copying, to)| to < copying.to);
        if self.is_closed(tenant)? || is_past && self.edition >= Edition::Third {
            return Ok(Outcome::Deferred(Deferral::Outdated));
        }
        // A whole copy leaves nothing aside.
        derived.copying = match (derived.copying.take().filter(|copying| Some(copying.to) == command.to), command.to) {
            (_, None) => None,
            (None, Some(to)) => Some(Copying { to, after: String::new(), is_whole: false, count: 0 }),
            (Some(copying), _) if copying.is_whole => Some(copying),
            (Some(copying), _) => Some(self.copy_more(copying, &command)?),
        };
        self.keep_derived(tenant, from, derived);
        Ok(Outcome::Noted)
    }

    /// Reads the next records after a key, or the next ones that were set aside.
    fn some_of(&self, keyspace: Keyspace, after: &[u8], end: &[u8]) -> io::Result<Piece> {
        let (mut piece, mut size_bytes) = (Piece::default(), 0);
        let place = if keyspace == keys::DUTY { 1 } else { 0 };
        for row in self.view.rows(keyspace, Bound::Excluded(after), Bound::Excluded(end), COPIED_AT_ONCE) {
            let (key, row) = row?;
            size_bytes += row.len();
            // A record that was set aside may be nothing.
            let record = if place == 1 { stored(&row)? } else { Some(stored(&row)?) };
            piece.records.insert(keys::record_key(&key[place..]).to_owned(), record);
            piece.is_cut = piece.records.len() == COPIED_AT_ONCE || size_bytes >= PAGE_BYTES;
            if piece.is_cut {
                break;
            }
        }
        Ok(piece)
    }

    fn copy_more(&mut self, copying: Copying, command: &CopyCommand) -> io::Result<Copying> {
        let (tenant, from, after) = (command.tenant, command.from, copying.after.as_str());
        let aside = self.some_of(keys::DUTY, &keys::aside(tenant, from, after), &keys::aside_end(tenant, from))?;
        let present = self.some_of(keys::DATA, &keys::record(tenant, from, after), &keys::table_end(tenant, from))?;
        // Behind the end of one list, the other one is not complete.
        let last = [&aside, &present].into_iter().filter(|piece| piece.is_cut).filter_map(Piece::last).min().cloned();
        let is_here = |key: &String| last.as_ref().is_none_or(|last| key <= last);
        for key in aside.records.keys().filter(|key| is_here(key)) {
            self.view.delete(keys::DUTY, keys::aside(tenant, from, key));
        }
        let mut records = present.records;
        records.extend(aside.records);
        records.retain(|key, _| is_here(key));
        let (mut operations, mut size_bytes, mut count) = (Vec::new(), 0, copying.count);
        for (key, record) in &records {
            let Some(record) = record.as_ref().filter(|record| record.exists()) else { continue };
            count += 1;
            for (field, state) in seen(record, &command.evolved).visible() {
                let Some((merge, name)) = command.fields.get(&field) else { continue };
                let value = state.value();
                size_bytes += value.size_bytes();
                add(&mut operations, command, copying.to, key, (field, *merge, value), name);
                if size_bytes >= TRANSACTION_BYTES {
                    self.write_copies(command, std::mem::take(&mut operations))?;
                    size_bytes = 0;
                }
            }
        }
        self.write_copies(command, operations)?;
        let is_whole = last.is_none();
        Ok(Copying { after: last.unwrap_or(copying.after), is_whole, count, to: copying.to })
    }

    fn write_copies(&mut self, command: &CopyCommand, operations: Vec<RecordOperation>) -> io::Result<()> {
        if operations.is_empty() {
            return Ok(());
        }
        let transact = Transact {
            tenant: command.tenant,
            schema_version: command.schema_version,
            operations,
            idempotency: None,
            draft: command.draft.clone(),
            trace: None,
        };
        let outcome = self.transact(transact, &Default::default())?;
        assert!(matches!(outcome, Outcome::Written(_)), "nothing restricts the new table yet: {outcome:?}");
        Ok(())
    }
}

/// Adds a value to the operation on its record, which is the last one if there is one.
fn add(
    operations: &mut Vec<RecordOperation>,
    command: &CopyCommand,
    table: TableId,
    key: &str,
    (field, merge, value): (FieldId, Merge, Value),
    name: &str,
) {
    if operations.last().is_none_or(|last| last.key != key) {
        let change = OperationChange::Upsert { set: Vec::new(), increment: Vec::new() };
        let resource = format!("{}/records/{key}", command.draft.resource.as_deref().unwrap_or_default());
        let (condition, names, key) = (Condition::Nothing, BTreeMap::new(), key.to_owned());
        operations.push(RecordOperation { table, key, condition, seen: None, change, resource, names });
    }
    let operation = operations.last_mut().expect("one was just added");
    operation.names.insert(field, name.to_owned());
    let OperationChange::Upsert { set, increment } = &mut operation.change else { unreachable!("it was made above") };
    match (merge, value) {
        (Merge::Counter, Value::Int(number)) => increment.push((field, number)),
        (_, value) => set.push((field, merge, value)),
    }
}
