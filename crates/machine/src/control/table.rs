//! Creating, changing, dropping and restoring tables. A table's fields are in the row of its tenant; its indexes, rules
//! and settings are in a row of their own ([`TableDetails`]).

pub use super::state::TableDetails;

use super::relabel;
use super::state::{ControlOutcome, ControlState, DiscardedData, put_tenant};
use crate::compat::since;
use crate::keys;
use crate::view::{StateView, decode_row};
use model::bucket::{self, BucketLimits, BucketSettings};
use model::codec::{decode, encode};
use model::column::ColumnName;
use model::index::{INDEX_FIELDS_MAX, INDEXES_MAX};
use model::{Column, Field, FieldId, FieldKind, FieldRule, Index, MergeRule, Table, TableId, Tenant, TenantId};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;

/// The tag that begins a row of details in which `later_stock` precedes the other fields. Every other row of details
/// begins with the id of its tenant.
const STOCK_ROW_TAG: u64 = u64::MAX;

/// A change of a table. Fields have the names that they have after the changes before this one. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TableChange {
    /// Adds a field, unless the table has it: a request may be repeated.
    AddField(String, FieldKind, MergeRule),
    /// Gives fields other names, all at once.
    RenameFields(Vec<(String, String)>),
    /// Removes a field. Its values are hidden, and its id is never used again.
    RetireField(String),
    /// Adds an index on fields, unless the table has it.
    AddIndex(Vec<String>),
    /// Drops the index on fields.
    DropIndex(Vec<String>),
    /// Replaces the rules of a field.
    SetRule(String, FieldRule),
    /// Adds a unique index on fields, or makes an existing index unique. All writes then take effect in the tenant's
    /// home region.
    AddUniqueIndex(Vec<String>),
    /// Sets whether all writes take effect in the tenant's home region.
    SetStrong(bool),
    /// Sets the number of days for which earlier versions of records are kept.
    SetHistory(u16),
    /// Gives a field another type or merge rule, and removes its rules.
    ChangeField(String, FieldKind, MergeRule),
    /// Sets whether a session's reads by key share entries of the audit log.
    SetCombineReads(bool),
    /// Makes a new table a bucket, or replaces the settings of a bucket.
    SetBucket(BucketSettings),
    /// Sets the field at whose time a record is deleted, which needs an index of its own. Since feature version 3.
    SetExpiry(Option<String>),
    /// Replaces the limits of a bucket. It follows `SetBucket`. Since feature version 4.
    SetBucketLimits(BucketLimits),
    /// Sets the age at which a bucket's files move to object storage. It comes last. Since feature version 5.
    SetMoveOutDays(Option<u32>),
}

pub(super) fn create(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    name: String,
    fields: Vec<(String, FieldKind, MergeRule)>,
) -> ControlOutcome {
    let Some(existing) = control.tenants.get(&tenant).filter(|_| tenant != TenantId::PLATFORM) else {
        return ControlOutcome::Missing;
    };
    if is_name_taken(control, existing, &name) {
        return ControlOutcome::Exists;
    }
    let mut changed = Tenant::clone(existing);
    let table_id = next_id(control, existing);
    let new_fields = fields.into_iter().zip(1u16..).map(|((name, kind, merge), id)| Field {
        id: FieldId::new(id),
        name,
        kind,
        merge,
    });
    let table = Table { id: table_id, name, fields: new_fields.collect(), version: 1 };
    if let Err(error) = table.check() {
        return ControlOutcome::Invalid(error.to_string());
    }
    relabel::on_table_created(control, view, tenant, &table);
    changed.tables.push(table.clone());
    put_tenant(control, view, changed);
    ControlOutcome::Table(table)
}

/// Hides a table and its records.
pub(super) fn drop(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    table: TableId,
    now_ms: u64,
) -> ControlOutcome {
    let Some(existing) = control.tenants.get(&tenant).filter(|_| tenant != TenantId::PLATFORM) else {
        return ControlOutcome::Missing;
    };
    let mut updated = Tenant::clone(existing);
    let Some(position) = updated.tables.iter().position(|candidate| candidate.id == table) else {
        return ControlOutcome::Missing;
    };
    let references_table = |other: &&Table| {
        let details = control.details(tenant, other.id);
        other.id != table
            && details.is_some_and(|details| details.rules.values().any(|rule| rule.references == Some(table)))
    };
    if let Some(other) = updated.tables.iter().find(references_table) {
        return ControlOutcome::Invalid(format!("table '{}' refers to it: change or drop that first", other.name));
    }
    if let Some(requests) = control.restricting_requests(tenant, table) {
        return ControlOutcome::Invalid(format!("it has restricted records: lift the restriction of {requests} first"));
    }
    let dropped = updated.tables.remove(position);
    relabel::on_table_dropped(control, view, tenant, &dropped);
    put_tenant(control, view, updated);
    let details = control.details(tenant, table).map(|details| TableDetails::clone(&details)).unwrap_or_default();
    put_details(control, view, tenant, table, TableDetails { dropped: Some((dropped.clone(), now_ms)), ..details });
    ControlOutcome::Table(dropped)
}

/// Restores the most recently dropped table of this name, unless its retention period has ended.
pub(super) fn restore(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    (name, dropped_ms): (&str, Option<u64>),
    now_ms: u64,
) -> ControlOutcome {
    let Some(existing) = control.tenants.get(&tenant) else { return ControlOutcome::Missing };
    let is_restorable = |table: &Table| control.is_restorable(DiscardedData::Table(tenant, table.id), now_ms);
    let candidates = control.dropped_tables(tenant).filter(|(table, _)| table.name == name && is_restorable(table));
    let last = candidates
        .filter(|(_, time_ms)| dropped_ms.is_none_or(|requested_ms| requested_ms == *time_ms))
        .max_by_key(|(_, time_ms)| *time_ms);
    let Some((table, _)) = last else { return ControlOutcome::Missing };
    if is_name_taken(control, existing, name) {
        return ControlOutcome::Exists;
    }
    let mut updated = Tenant::clone(existing);
    let table = table.clone();
    relabel::on_table_undropped(control, view, tenant, &table, now_ms);
    updated.tables.push(table.clone());
    updated.tables.sort_by_key(|table| table.id);
    put_tenant(control, view, updated);
    let details = control.details(tenant, table.id).map(|details| TableDetails::clone(&details)).unwrap_or_default();
    put_details(control, view, tenant, table.id, TableDetails { dropped: None, ..details });
    ControlOutcome::Table(table)
}

/// Returns whether a table has this name, or a copy that is being made.
pub(super) fn is_name_taken(control: &ControlState, tenant: &Tenant, name: &str) -> bool {
    tenant.table_or_bucket(name).is_some() || control.running_copies(tenant.id).any(|(copy, _)| copy.name == name)
}

/// Returns the id of the tenant's next table. Ids of dropped tables are not used again.
pub(super) fn next_id(control: &ControlState, tenant: &Tenant) -> TableId {
    let visible = tenant.tables.iter().map(|table| table.id.get());
    let hidden = control.dropped_tables(tenant.id).map(|(table, _)| table);
    let hidden = hidden.chain(control.running_copies(tenant.id).map(|(table, _)| table)).map(|table| table.id.get());
    TableId::new(visible.chain(hidden).max().map_or(1, |last| last + 1).max(control.timeline.ids_from))
}

/// Creates a table by applying changes to an empty one, for features that [`create`] cannot describe.
pub(super) fn create_from_changes(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    name: String,
    changes: Vec<TableChange>,
) -> ControlOutcome {
    let Some(existing) = control.tenants.get(&tenant).filter(|_| tenant != TenantId::PLATFORM) else {
        return ControlOutcome::Missing;
    };
    if is_name_taken(control, existing, &name) {
        return ControlOutcome::Exists;
    }
    let mut updated = Tenant::clone(existing);
    let table_id = next_id(control, existing);
    let mut table = Table { id: table_id, name, fields: Vec::new(), version: 1 };
    let mut details = TableDetails::default();
    if let Err(reason) = details.apply_changes(&mut table, changes) {
        return ControlOutcome::Invalid(reason);
    }
    relabel::on_table_created(control, view, tenant, &table);
    updated.tables.push(table.clone());
    put_tenant(control, view, updated);
    put_details(control, view, tenant, table.id, details);
    ControlOutcome::Table(table)
}

/// Makes all changes or none. `version` is the one that the caller knows.
pub(super) fn alter(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    table: TableId,
    version: u32,
    changes: Vec<TableChange>,
) -> ControlOutcome {
    let Some(existing) = control.tenants.get(&tenant).filter(|_| tenant != TenantId::PLATFORM) else {
        return ControlOutcome::Missing;
    };
    let mut updated = Tenant::clone(existing);
    let Some(table) = updated.tables.iter_mut().find(|candidate| candidate.id == table) else {
        return ControlOutcome::Missing;
    };
    if table.version != version {
        return ControlOutcome::Exists;
    }
    // The copy would get values of the new type in fields of the old one.
    let is_retyped = changes.iter().any(|change| matches!(change, TableChange::ChangeField(..)));
    if is_retyped && control.running_copies(tenant).any(|(_, from)| from == table.id) {
        return ControlOutcome::Invalid("the table is being copied: change its fields once the copy is there".into());
    }
    let mut details =
        control.details(tenant, table.id).map(|details| TableDetails::clone(&details)).unwrap_or_default();
    let before = table.clone();
    let stock: Vec<FieldId> = details.stock_fields(table).collect();
    if let Err(reason) = details.apply_changes(table, changes) {
        return ControlOutcome::Invalid(reason);
    }
    let added: Vec<FieldId> = details.stock_fields(table).filter(|field| !stock.contains(field)).collect();
    let erased = control.table_erasures(tenant, table.id).filter(|(_, erasure, _)| erasure.deleted.is_some());
    if let Some((erasure, ..)) = erased.last().filter(|_| control.feature_version >= since::LATER_STOCK) {
        details.later_stock.extend(added.into_iter().map(|field| (field, erasure)));
    }
    table.version += 1;
    let table = table.clone();
    relabel::on_fields_changed(control, view, tenant, &before, &table);
    put_tenant(control, view, updated);
    put_details(control, view, tenant, table.id, details);
    ControlOutcome::Table(table)
}

pub(super) fn put_details(
    control: &mut ControlState,
    view: &mut StateView,
    tenant: TenantId,
    table: TableId,
    details: TableDetails,
) {
    let row = (tenant, table, &details);
    let row = match (details.combines_reads, details.bucket, details.expires_at) {
        (false, None, None) => encode(&row),
        (true, None, None) => encode(&(row, true)),
        (combines_reads, None, Some(field)) => encode(&(row, combines_reads, field)),
        (combines_reads, Some(settings), _) if details.limits.move_out_days.is_some() => {
            encode(&(row, combines_reads, settings, &details.limits, details.limits.move_out_days))
        }
        (combines_reads, Some(settings), _) if details.limits != Arc::default() => {
            encode(&(row, combines_reads, settings, &details.limits))
        }
        (combines_reads, Some(settings), _) => encode(&(row, combines_reads, settings)),
    };
    let row = if details.later_stock.is_empty() { row } else { encode(&(STOCK_ROW_TAG, &details.later_stock, row)) };
    view.put(keys::DATA, details_key(tenant, table), row);
    control.table_details.insert((tenant, table), Arc::new(details));
}

/// Decodes a row of [`put_details`], which has `combines_reads`, and `bucket` or `expires_at`, only if they are needed.
/// The settings of a bucket are longer than the id of a field.
pub(super) fn load_details(control: &mut ControlState, row: &[u8]) -> io::Result<()> {
    let (later_stock, row) = match decode::<(u64, _, Vec<u8>)>(row) {
        Ok((STOCK_ROW_TAG, later_stock, inner)) => (later_stock, inner),
        _ => (Default::default(), row.to_vec()),
    };
    let row = row.as_slice();
    let with_limits = decode(row)
        .or_else(|_| decode(row).map(|(row, combines, settings, limits)| (row, combines, settings, limits, None)));
    if let Ok(((tenant, table, details), combines_reads, settings, limits, move_out_days)) = with_limits {
        let limits = Arc::new(BucketLimits { move_out_days, ..limits });
        let details = TableDetails { combines_reads, bucket: Some(settings), limits, ..details };
        control.table_details.insert((tenant, table), Arc::new(details));
        return Ok(());
    }
    let ((tenant, table, details), combines_reads, bucket, expires_at) = decode(row)
        .map(|(row, combines_reads, settings)| (row, combines_reads, Some(settings), None))
        .or_else(|_| decode(row).map(|(row, combines_reads, field)| (row, combines_reads, None, Some(field))))
        .or_else(|_| decode(row).map(|(row, combines_reads)| (row, combines_reads, None, None)))
        .or_else(|_| decode_row(row).map(|row| (row, false, None, None)))?;
    let details = TableDetails { combines_reads, bucket, expires_at, later_stock, ..details };
    control.table_details.insert((tenant, table), Arc::new(details));
    Ok(())
}

fn details_key(tenant: TenantId, table: TableId) -> Vec<u8> {
    [b"d".as_slice(), &tenant.get().to_be_bytes(), &table.get().to_be_bytes()].concat()
}

impl TableDetails {
    /// Makes all changes of a table. If one fails, the table must not be used any more.
    pub fn apply_changes(&mut self, table: &mut Table, changes: Vec<TableChange>) -> Result<(), String> {
        if let [TableChange::SetBucket(settings), ref rest @ ..] = changes[..]
            && rest
                .iter()
                .all(|change| matches!(change, TableChange::SetBucketLimits(_) | TableChange::SetMoveOutDays(_)))
            && (table.is_bucket() || table.fields.is_empty())
        {
            bucket::check_name(&table.name)?;
            settings.check(&self.bucket.unwrap_or_default())?;
            let limits = Arc::make_mut(&mut self.limits);
            for change in rest {
                match change {
                    TableChange::SetBucketLimits(new) => {
                        *limits = BucketLimits { move_out_days: limits.move_out_days, ..new.clone() }
                    }
                    TableChange::SetMoveOutDays(days) => limits.move_out_days = *days,
                    _ => {}
                }
            }
            self.limits.check(&settings)?;
            table.fields = vec![bucket::field()];
            self.indexes = vec![bucket::index()];
            self.bucket = Some(settings);
            return Ok(());
        }
        if table.is_bucket() {
            return Err("a bucket has no fields or indexes to change".into());
        }
        changes.into_iter().try_for_each(|change| self.apply_change(table, change))?;
        self.check_expiry(table)?;
        table.check().map_err(|error| error.to_string())?;
        if !self.is_strong && self.indexes.iter().any(|index| index.unique) {
            return Err("a table with a unique index is strong: drop the index first".into());
        }
        Ok(())
    }

    fn apply_change(&mut self, table: &mut Table, change: TableChange) -> Result<(), String> {
        let position = |table: &Table, name: &str| {
            table
                .fields
                .iter()
                .position(|field| field.name == name)
                .ok_or_else(|| format!("there is no field '{name}'"))
        };
        match change {
            TableChange::AddField(name, kind, merge) => {
                if table.field(&name).is_some_and(|field| (field.kind, field.merge) == (kind, merge)) {
                    return Ok(());
                }
                let id = self.next_field_id(table)?;
                table.fields.push(Field { id, name, kind, merge });
            }
            TableChange::RenameFields(names) => {
                let positions = names.iter().map(|(from, _)| position(table, from)).collect::<Result<Vec<_>, _>>()?;
                for (field_index, (_, to)) in positions.into_iter().zip(names) {
                    table.fields[field_index].name = to;
                }
            }
            TableChange::RetireField(name) => {
                let field_index = position(table, &name)?;
                let id = table.fields[field_index].id;
                if let Some(index) = self.indexes.iter().find(|index| index.has_field(id)) {
                    return Err(format!("'{name}' is in the index on {}: drop that first", column_names(table, index)));
                }
                self.rules.remove(&id);
                self.retired.push(table.fields.remove(field_index));
            }
            TableChange::AddIndex(names) => {
                let fields = self.index_columns(table, &names)?;
                if self.indexes.iter().any(|index| index.fields == fields) {
                    return Ok(());
                }
                self.add_index(fields, false)?;
            }
            TableChange::AddUniqueIndex(names) => {
                let fields = self.index_columns(table, &names)?;
                check_unique(table, &fields)?;
                self.is_strong = true;
                match self.indexes.iter_mut().find(|index| index.fields == fields) {
                    Some(index) => index.unique = true,
                    None => self.add_index(fields, true)?,
                }
            }
            TableChange::SetRule(name, rule) => {
                let field = &table.fields[position(table, &name)?];
                rule.check_field(field).map_err(|reason| format!("field '{name}': {reason}"))?;
                match rule == FieldRule::default() {
                    true => self.rules.remove(&field.id),
                    false => self.rules.insert(field.id, rule),
                };
            }
            TableChange::ChangeField(name, kind, merge) => {
                let field_index = position(table, &name)?;
                self.change_field_type(table, field_index, kind, merge)?;
            }
            TableChange::SetStrong(is_strong) => self.is_strong = is_strong,
            TableChange::SetHistory(days) => self.history_days = days,
            TableChange::SetCombineReads(combines_reads) => self.combines_reads = combines_reads,
            TableChange::SetExpiry(name) => self.set_expiry(table, name.as_deref())?,
            TableChange::SetBucket(_) | TableChange::SetBucketLimits(_) | TableChange::SetMoveOutDays(_) => {
                return Err("a table cannot become a bucket".into());
            }
            TableChange::DropIndex(names) => {
                let fields = self.index_columns(table, &names)?;
                let field_index = self.indexes.iter().position(|index| index.fields == fields);
                self.indexes.remove(field_index.ok_or_else(|| format!("there is no index on {}", names.join(", ")))?);
            }
        }
        Ok(())
    }

    fn add_index(&mut self, fields: Vec<Column>, unique: bool) -> Result<(), String> {
        if self.indexes.len() >= INDEXES_MAX {
            return Err(format!("a table has at most {INDEXES_MAX} indexes"));
        }
        self.indexes.push(Index { id: self.next_index, fields, unique });
        self.next_index = self.next_index.checked_add(1).ok_or("the table has had too many indexes")?;
        Ok(())
    }

    fn index_columns(&self, table: &Table, names: &[String]) -> Result<Vec<Column>, String> {
        let column = |name: &String| {
            let name = ColumnName::parse(name);
            let field = table.field(name.field).ok_or_else(|| format!("there is no field '{}'", name.field))?;
            name.resolve(field.id, field.kind)
        };
        let columns: Result<Vec<Column>, String> = names.iter().map(column).collect();
        let columns = columns.map_err(|reason| format!("an index: {reason}"))?;
        let is_repeated = columns
            .iter()
            .enumerate()
            .any(|(position, current)| columns[..position].iter().any(|other| current.eq_ignore_direction(*other)));
        if columns.is_empty() || columns.len() > INDEX_FIELDS_MAX || is_repeated {
            return Err(format!("an index has 1 to {INDEX_FIELDS_MAX} different fields"));
        }
        if columns.iter().filter(|column| column.form.is_multi_valued()).count() > 1 {
            return Err("an index has at most one each() or words()".into());
        }
        Ok(columns)
    }
}

fn check_unique(table: &Table, columns: &[Column]) -> Result<(), String> {
    let is_lww = |column: &Column| table.field_by_id(column.field).is_some_and(|field| field.merge == MergeRule::Lww);
    if !columns.iter().all(is_lww) {
        return Err("only fields with merge 'lww' can be unique".into());
    }
    if columns.iter().any(|column| column.form.is_multi_valued()) {
        return Err("an index with each() or words() cannot be unique".into());
    }
    Ok(())
}

/// Returns the names of an index's columns, for messages.
pub fn column_names(table: &Table, index: &Index) -> String {
    let name = |column: &Column| match table.field_by_id(column.field) {
        Some(field) => column.with_name(&field.name).to_string(),
        None => column.field.to_string(),
    };
    index.fields.iter().map(name).collect::<Vec<_>>().join(", ")
}
