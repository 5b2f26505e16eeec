//! Copying a table while others write to it.
//!
//! Records are copied in key order, a batch per command, as ordinary transactions. Records are in the keyspace `DATA`,
//! pre-images in `AUXILIARY`; the progress is in the `TableState` of the source table.
//!
//! Invariant: a copy has the records of the point in time at which it started. If a record changes before it is copied,
//! its old state is saved as a pre-image (copy-on-write), which takes precedence over the current record.

pub use crate::state::derived::Copying;

use crate::command::{
    Condition, CopyCommand, Deferral, OperationChange, Outcome, PAGE_BYTES, RecordOperation, Transact,
};
use crate::compat::{replay, since};
use crate::data::{DataMachine, Step};
use crate::defects;
use crate::keys;
use crate::state::derived::derived;
use crate::view::{View, stored};
use model::codec::encode;
use model::{FieldId, MergeRule, Record, TableId, TenantId, Value, limit};
use replication::evolve::resolve_record;
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::Keyspace;

/// The number of records that one command copies.
const COPIED_AT_ONCE: usize = 100;
/// The size in bytes at which a transaction of copied values ends, after the current value.
const TRANSACTION_BYTES: usize = limit::TRANSACTION_BYTES_MAX / 4;

/// The next records of a table, or the next pre-images. A pre-image is `None` if the record did not exist.
#[derive(Default)]
struct Chunk {
    records: BTreeMap<String, Option<Record>>,
    /// Whether there may be more.
    has_more: bool,
}

impl Chunk {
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
    /// Saves the pre-image of a record that is about to change, if a running copy has not reached it and has none yet.
    pub(crate) fn save_preimage(
        &mut self,
        tenant: TenantId,
        table: TableId,
        key: &str,
        old: Option<&Record>,
    ) -> io::Result<()> {
        let derived = self.derived(tenant, table)?;
        let Some(copying) = derived.copying.as_ref().filter(|copying| !copying.is_whole) else { return Ok(()) };
        let row = keys::preimage(tenant, table, key);
        let is_needed = key > copying.after.as_str() && self.view.get(keys::DUTY, &row)?.is_none();
        if is_needed && !self.machine.has(defects::COPY_TORN) {
            self.view.put(keys::DUTY, row, encode(&old));
        }
        Ok(())
    }

    /// Begins a copy, or copies the next batch. A finished copy is remembered, so that a leader that does not know of
    /// the end yet does not start it again.
    pub(crate) fn copy(&mut self, command: CopyCommand) -> io::Result<Outcome> {
        let tenant = command.tenant;
        let from = command.from;
        let mut derived = crate::state::derived::Derived::clone(&*self.derived(tenant, from)?);
        // Table ids grow, so a lower target belongs to an earlier copy. A tenant `is_closed` once it is deleted.
        let is_stale = derived.copying.as_ref().zip(command.to).is_some_and(|(copying, to)| to < copying.to);
        if self.is_closed(tenant)? || is_stale && self.edition >= replay::THIRD {
            return Ok(Outcome::Deferred(Deferral::Outdated));
        }
        // A finished copy has no pre-images left, so its state can be replaced without cleaning up.
        derived.copying = match (derived.copying.take().filter(|copying| Some(copying.to) == command.to), command.to) {
            (_, None) => None,
            (None, Some(to)) => Some(Copying { to, after: String::new(), is_whole: false, count: 0 }),
            (Some(copying), _) if copying.is_whole => Some(copying),
            (Some(copying), _) => Some(self.copy_more(copying, &command)?),
        };
        self.put_derived(tenant, from, derived);
        Ok(Outcome::Noted)
    }

    /// Reads the next records (`DATA`) or pre-images (`DUTY`) after a key.
    fn scan(&self, keyspace: Keyspace, after: &[u8], end: &[u8]) -> io::Result<Chunk> {
        let mut chunk = Chunk::default();
        let mut size_bytes = 0;
        let offset = if keyspace == keys::DUTY { 1 } else { 0 };
        for row in self.view.rows(keyspace, Bound::Excluded(after), Bound::Excluded(end), COPIED_AT_ONCE) {
            let (key, row) = row?;
            size_bytes += row.len();
            // A pre-image is an `Option<Record>`, and its key has a prefix of one byte.
            let record = if offset == 1 { stored(&row)? } else { Some(stored(&row)?) };
            chunk.records.insert(keys::record_key(&key[offset..]).to_owned(), record);
            chunk.has_more = chunk.records.len() == COPIED_AT_ONCE || size_bytes >= PAGE_BYTES;
            if chunk.has_more {
                break;
            }
        }
        Ok(chunk)
    }

    /// Copies the next batch, each record from its pre-image if it has one, and returns the new progress.
    fn copy_more(&mut self, copying: Copying, command: &CopyCommand) -> io::Result<Copying> {
        let tenant = command.tenant;
        let from = command.from;
        let after = copying.after.as_str();
        let saved = self.scan(keys::DUTY, &keys::preimage(tenant, from, after), &keys::preimage_end(tenant, from))?;
        let present = self.scan(keys::DATA, &keys::record(tenant, from, after), &keys::table_end(tenant, from))?;
        // Both lists are complete only up to the lowest key at which one of them was cut off.
        let last = [&saved, &present].into_iter().filter(|chunk| chunk.has_more).filter_map(Chunk::last).min().cloned();
        let is_covered = |key: &String| last.as_ref().is_none_or(|last| key <= last);
        for key in saved.records.keys().filter(|key| is_covered(key)) {
            self.view.delete(keys::DUTY, keys::preimage(tenant, from, key));
        }
        let mut records = present.records;
        records.extend(saved.records);
        records.retain(|key, _| is_covered(key));
        let mut operations = Vec::new();
        let mut size_bytes = 0;
        let mut count = copying.count;
        let keeps_ages = self.edition >= since::KEPT_AGES && !self.machine.has(defects::AGE_RENEWED);
        for (key, record) in &records {
            let Some(record) = record.as_ref().filter(|record| record.exists()) else { continue };
            count += 1;
            let mut fields = 0;
            for (field, state) in resolve_record(record, &command.evolved).visible_fields() {
                let Some((merge, name)) = command.fields.get(&field) else { continue };
                let value = state.value();
                size_bytes = size_bytes + value.size_bytes();
                fields = fields + 1;
                add_value(&mut operations, command, copying.to, key, (field, *merge, value), Some(name));
                // The age needs room for one more field.
                if size_bytes >= TRANSACTION_BYTES || keeps_ages && fields == limit::FIELDS_MAX {
                    self.write_copies(command, std::mem::take(&mut operations))?;
                    size_bytes = 0;
                }
            }
            if keeps_ages && fields > 0 {
                let age =
                    (Record::WRITTEN_AT, MergeRule::Lww, Value::Time(record.written_at().wall_ms().cast_signed()));
                add_value(&mut operations, command, copying.to, key, age, None);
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
        // The new table has no constraints yet, so nothing can refuse the write.
        assert!(matches!(outcome, Outcome::Written(_)), "write to a table copy failed: {outcome:?}");
        Ok(())
    }
}

/// Adds a value to the operation on its record, which is the last one if there is one.
fn add_value(
    operations: &mut Vec<RecordOperation>,
    command: &CopyCommand,
    table: TableId,
    key: &str,
    (field, merge, value): (FieldId, MergeRule, Value),
    name: Option<&String>,
) {
    if operations.last().is_none_or(|last| last.key != key) {
        let change = OperationChange::Upsert { set: Vec::new(), increment: Vec::new() };
        let resource = format!("{}/records/{key}", command.draft.resource.as_deref().unwrap_or_default());
        let condition = Condition::Nothing;
        let names = BTreeMap::new();
        let key = key.to_owned();
        operations.push(RecordOperation { table, key, condition, seen: None, change, resource, names });
    }
    let operation = operations.last_mut().expect("an operation was just pushed");
    operation.names.extend(name.map(|name| (field, name.clone())));
    let OperationChange::Upsert { set, increment } = &mut operation.change else { unreachable!("not an upsert") };
    match (merge, value) {
        (MergeRule::Counter, Value::Int(number)) => increment.push((field, number)),
        (_, value) => set.push((field, merge, value)),
    }
}
