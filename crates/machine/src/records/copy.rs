//! Copying a table while others write to it.
//!
//! Records are copied in key order, a batch per command, as ordinary transactions. Records are in the keyspace `DATA`,
//! pre-images in `AUXILIARY`; the progress is in the `TableState` of the source table.
//!
//! Invariant: a copy has the records of the point in time at which it started. If a record changes before it is copied,
//! its old state is saved as a pre-image (copy-on-write), which takes precedence over the current record.

pub use crate::state::table_state::TableCopyProgress;

use crate::command::{
    CopyCommand, Deferral, OperationChange, Outcome, PAGE_BYTES, RecordOperation, RecordTransaction, WriteCondition,
};
use crate::compat::{replay, since};
use crate::data::{DataMachine, Executor};
use crate::defects;
use crate::keys;
use crate::state::table_state::load_table_state;
use crate::view::{StateView, decode_row};
use model::codec::encode;
use model::{FieldId, MergeRule, Record, TableId, TenantId, Value, limit};
use replication::evolve::resolve_record;
use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::Keyspace;

/// The number of records that one command copies.
const COPY_BATCH_RECORDS: usize = 100;
/// The size in bytes at which a transaction of copied values ends, after the current value.
const TRANSACTION_BYTES: usize = limit::TRANSACTION_BYTES_MAX / 4;

/// The next records of a table, or the next pre-images. A pre-image is `None` if the record did not exist.
#[derive(Default)]
struct CopyBatch {
    records: BTreeMap<String, Option<Record>>,
    /// Whether there may be more.
    has_more: bool,
}

impl CopyBatch {
    fn last_key(&self) -> Option<&String> {
        self.records.last_key_value().map(|(key, _)| key)
    }
}

impl DataMachine {
    /// Returns the progress of the copy of a table that is being made.
    pub fn copy_progress(&self, tenant: TenantId, table: TableId) -> io::Result<Option<TableCopyProgress>> {
        Ok(load_table_state(&StateView::new(Arc::clone(&self.state_store)), tenant, table)?.copy_progress)
    }
}

impl Executor<'_> {
    /// Saves the pre-image of a record that is about to change, if a running copy has not reached it and has none yet.
    pub(crate) fn save_preimage(
        &mut self,
        tenant: TenantId,
        table: TableId,
        key: &str,
        old: Option<&Record>,
    ) -> io::Result<()> {
        let table_state = self.table_state(tenant, table)?;
        let Some(progress) = table_state.copy_progress.as_ref().filter(|progress| !progress.is_complete) else {
            return Ok(());
        };
        let row = keys::preimage(tenant, table, key);
        let is_needed = key > progress.after.as_str() && self.view.get(keys::AUXILIARY, &row)?.is_none();
        if is_needed && !self.machine.has_defect(defects::COPY_TORN) {
            self.view.put(keys::AUXILIARY, row, encode(&old));
        }
        Ok(())
    }

    /// Begins a copy, or copies the next batch. A finished copy is remembered, so that a leader that does not know of
    /// the end yet does not start it again.
    pub(crate) fn execute_copy(&mut self, command: CopyCommand) -> io::Result<Outcome> {
        let tenant = command.tenant;
        let from = command.from;
        let mut table_state = crate::state::table_state::TableState::clone(&*self.table_state(tenant, from)?);
        // Table ids grow, so a lower target belongs to an earlier copy. A tenant is closed once it is deleted.
        let is_stale =
            table_state.copy_progress.as_ref().zip(command.to).is_some_and(|(progress, to)| to < progress.to);
        if self.is_tenant_closed(tenant)? || is_stale && self.feature_version >= replay::THIRD {
            return Ok(Outcome::Deferred(Deferral::Outdated));
        }
        // A finished copy has no pre-images left, so its state can be replaced without cleaning up.
        table_state.copy_progress =
            match (table_state.copy_progress.take().filter(|progress| Some(progress.to) == command.to), command.to) {
                (_, None) => None,
                (None, Some(to)) => Some(TableCopyProgress { to, after: String::new(), is_complete: false, count: 0 }),
                (Some(progress), _) if progress.is_complete => Some(progress),
                (Some(progress), _) => Some(self.copy_next_batch(progress, &command)?),
            };
        self.put_table_state(tenant, from, table_state);
        Ok(Outcome::Done)
    }

    /// Reads the next records (`DATA`) or pre-images (`AUXILIARY`) after a key.
    fn scan_copy_batch(&self, keyspace: Keyspace, after: &[u8], end: &[u8]) -> io::Result<CopyBatch> {
        let mut batch = CopyBatch::default();
        let mut size_bytes = 0;
        let offset = if keyspace == keys::AUXILIARY { 1 } else { 0 };
        for row in self.view.rows(keyspace, Bound::Excluded(after), Bound::Excluded(end), COPY_BATCH_RECORDS) {
            let (key, row) = row?;
            size_bytes += row.len();
            // A pre-image is an `Option<Record>`, and its key has a prefix of one byte.
            let record = if offset == 1 { decode_row(&row)? } else { Some(decode_row(&row)?) };
            batch.records.insert(keys::record_key(&key[offset..]).to_owned(), record);
            batch.has_more = batch.records.len() == COPY_BATCH_RECORDS || size_bytes >= PAGE_BYTES;
            if batch.has_more {
                break;
            }
        }
        Ok(batch)
    }

    /// Copies the next batch, each record from its pre-image if it has one, and returns the new progress.
    fn copy_next_batch(&mut self, progress: TableCopyProgress, command: &CopyCommand) -> io::Result<TableCopyProgress> {
        let tenant = command.tenant;
        let from = command.from;
        let after = progress.after.as_str();
        let preimages = self.scan_copy_batch(
            keys::AUXILIARY,
            &keys::preimage(tenant, from, after),
            &keys::preimage_end(tenant, from),
        )?;
        let current =
            self.scan_copy_batch(keys::DATA, &keys::record(tenant, from, after), &keys::table_end(tenant, from))?;
        // Both lists are complete only up to the lowest key at which one of them was cut off.
        let last = [&preimages, &current]
            .into_iter()
            .filter(|batch| batch.has_more)
            .filter_map(CopyBatch::last_key)
            .min()
            .cloned();
        let is_covered = |key: &String| last.as_ref().is_none_or(|last| key <= last);
        for key in preimages.records.keys().filter(|key| is_covered(key)) {
            self.view.delete(keys::AUXILIARY, keys::preimage(tenant, from, key));
        }
        let mut records = current.records;
        records.extend(preimages.records);
        records.retain(|key, _| is_covered(key));
        let mut operations = Vec::new();
        let mut size_bytes = 0;
        let mut count = progress.count;
        let preserves_ages =
            self.feature_version >= since::PRESERVED_AGES && !self.machine.has_defect(defects::AGE_RENEWED);
        for (key, record) in &records {
            let Some(record) = record.as_ref().filter(|record| record.exists()) else { continue };
            count += 1;
            let mut field_count = 0;
            for (field, state) in resolve_record(record, &command.evolved).visible_fields() {
                let Some((merge, name)) = command.fields.get(&field) else { continue };
                let value = state.value();
                size_bytes += value.size_bytes();
                field_count += 1;
                add_value(&mut operations, command, progress.to, key, (field, *merge, value), Some(name));
                // The age needs room for one more field.
                if size_bytes >= TRANSACTION_BYTES || preserves_ages && field_count == limit::FIELDS_MAX {
                    self.write_copies(command, std::mem::take(&mut operations))?;
                    size_bytes = 0;
                }
            }
            if preserves_ages && field_count > 0 {
                let age =
                    (Record::WRITTEN_AT, MergeRule::Lww, Value::Time(record.written_at().wall_ms().cast_signed()));
                add_value(&mut operations, command, progress.to, key, age, None);
            }
        }
        self.write_copies(command, operations)?;
        let is_complete = last.is_none();
        Ok(TableCopyProgress { after: last.unwrap_or(progress.after), is_complete, count, to: progress.to })
    }

    fn write_copies(&mut self, command: &CopyCommand, operations: Vec<RecordOperation>) -> io::Result<()> {
        if operations.is_empty() {
            return Ok(());
        }
        let transaction = RecordTransaction {
            tenant: command.tenant,
            schema_version: command.schema_version,
            operations,
            idempotency: None,
            draft: command.draft.clone(),
            trace: None,
        };
        let outcome = self.transact(transaction, &Default::default())?;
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
        let condition = WriteCondition::Always;
        let field_names = BTreeMap::new();
        let key = key.to_owned();
        operations.push(RecordOperation { table, key, condition, visible_fields: None, change, resource, field_names });
    }
    let operation = operations.last_mut().expect("an operation was just pushed");
    operation.field_names.extend(name.map(|name| (field, name.clone())));
    let OperationChange::Upsert { set, increment } = &mut operation.change else { unreachable!("not an upsert") };
    match (merge, value) {
        (MergeRule::Counter, Value::Int(number)) => increment.push((field, number)),
        (_, value) => set.push((field, merge, value)),
    }
}
