//! Converts a table definition to its API representation.

use crate::types::{FieldSpec, IndexView, TableSource, TableView};
use machine::control::ControlState;
use model::{Column, Field, Index, Table, TenantId, Value};

/// Returns the view of a table. If an index has a field that `table` lacks (hidden by a field mask), it is shown as an
/// index on the fields before the hidden field, because that is how it serves lists. A multi-valued index with a hidden
/// field is left out.
pub fn describe_table(
    control: &ControlState,
    tenant: TenantId,
    table: &Table,
    is_ready: impl Fn(&Index) -> bool,
) -> TableView {
    let details = control.details(tenant, table.id).unwrap_or_default();
    let table_name = |id| {
        let tables = control.tenants.get(&tenant).map(|tenant| &tenant.tables);
        tables?.iter().find(|table| table.id == id).map(|table| table.name.clone())
    };
    let field = |field: &Field| {
        let rule = details.rules.get(&field.id).cloned().unwrap_or_default();
        let to_json = |value: &Value| value.to_json();
        FieldSpec {
            name: field.name.clone(),
            kind: field.kind,
            merge: field.merge,
            required: rule.required,
            minimum: rule.minimum.as_ref().map(to_json),
            maximum: rule.maximum.as_ref().map(to_json),
            min_length: rule.min_length,
            max_length: rule.max_length,
            pattern: rule.pattern,
            allowed: rule.allowed.iter().map(to_json).collect(),
            default: rule.default.as_ref().map(to_json),
            references: rule.references.and_then(table_name),
        }
    };
    let source = |is_restored: bool| {
        let source =
            control.table_sources.get(&(tenant, table.id)).filter(|source| source.is_restored == is_restored)?;
        Some(TableSource { table: source.table.get(), moment_ms: source.point_in_time_ms })
    };
    TableView {
        id: table.id.get(),
        name: table.name.clone(),
        version: table.version,
        fields: table.fields.iter().map(field).collect(),
        indexes: index_views(table, &details.indexes, is_ready),
        strong: details.is_strong,
        history_days: details.history_days,
        combine_reads: details.combines_reads,
        copied_from: source(false),
        restored_from: source(true),
        expires_at: details.expires_at.and_then(|id| table.field_by_id(id)).map(|field| field.name.clone()),
        pending_regions: Vec::new(),
        check: None,
        etag: etag(table),
    }
}

/// Returns the tag of a table's description. It has the id, because another table can take the name.
pub(super) fn etag(table: &Table) -> String {
    format!("{}-{}", table.id.get(), table.version)
}

fn index_views(table: &Table, indexes: &[Index], is_ready: impl Fn(&Index) -> bool) -> Vec<IndexView> {
    let column_name =
        |column: &Column| table.field_by_id(column.field).map(|field| column.with_name(&field.name).to_string());
    let mut views = Vec::new();
    let mut partial = Vec::new();
    for index in indexes {
        let fields: Vec<String> = index.fields.iter().map_while(column_name).collect();
        let ready: bool = is_ready(index);
        if fields.len() == index.fields.len() {
            views.push(IndexView { fields, ready, unique: index.unique });
        } else if !fields.is_empty() && !index.is_multi_valued() {
            partial.push(IndexView { fields, ready, unique: false });
        }
    }
    for view in partial {
        if views.iter().all(|existing| existing.fields != view.fields) {
            views.push(view);
        }
    }
    views
}
