//! Lists records that have the same values in some fields, so that users can resolve them for a unique index.

use super::Records;
use super::cursor::{CursorScope, decode_cursor, encode_cursor, parse_index_position};
use super::find::{check_pinned_index, fields_scope};
use crate::types::DuplicateList;
use api::ApiResult;
use api::problem::Problem;
use api::types::{Duplicate, PageBounds};
use machine::records::index::{IndexPhase, IndexState};
use model::column::ColumnName;
use model::{Column, Index, Value};
use replica::auth::authorize::AuthorizedTable;
use replica::problems::internal_problem;
use replica::release::table_read::TableRead;
use replica::release::{DisclosedRecords, ReleaseGate};
use replica::wait::run_blocking;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The time that one search may take.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

impl Records {
    pub(super) async fn list_duplicates(
        &self,
        reading: &TableRead<'_>,
        names: &[String],
        page: &PageBounds,
    ) -> ApiResult<DuplicateList> {
        let TableRead { requester, target, .. } = reading;
        let gate = ReleaseGate::open(&self.node, requester);
        let tenant = target.tenant.id;
        let table = target.table.id;
        let fields: Vec<&str> = names.iter().map(|name| ColumnName::parse(name).field).collect();
        let scopes = [CursorScope::for_table(target), fields_scope(target, &fields)];
        let fields: Vec<String> = fields.into_iter().map(str::to_owned).collect();
        let after = page.after.as_deref().map(|cursor| decode_cursor(&scopes, cursor).and_then(parse_index_position));
        let (pinned_index, after) = after.transpose()?.unzip();
        let index = find_index(target, names, pinned_index)?;
        // Checked before auditing, so that a refused search leaves no entry, and again below on the snapshot.
        check_ready(self.node.tenant_group(tenant).machine.indexes(tenant, table), index)?;
        let indexed_fields: Vec<_> =
            target.table.fields.iter().filter(|field| index.has_field(field.id)).cloned().collect();
        let resource = format!("{}*", target.record_resource(""));
        let draft = self.read_draft(requester, audit::Action::RecordQuery, resource, &indexed_fields);
        self.audit_and_sync(tenant, draft).await?;
        let reader = self.reader(tenant)?;
        check_ready(reader.indexes(tenant, table), index)?;
        let clock = Arc::clone(&self.node.world.clock);
        let limit = page.limit;
        let scanned_index = index.clone();
        let deadline = clock.monotonic() + SEARCH_TIMEOUT;
        let after = after.unwrap_or_default();
        let groups = run_blocking(move || {
            reader.duplicates(tenant, table, &scanned_index, &after, limit, || clock.monotonic() < deadline)
        });
        let (mut groups, next) =
            groups.await?.map_err(|error| internal_problem("duplicates cannot be read", &error))?;
        groups.iter_mut().for_each(|group| group.keys.retain(|key| !target.restricted.contains(key)));
        groups.retain(|group| group.keys.len() + usize::from(group.has_more) > 1);
        let mut disclosed = DisclosedRecords::default();
        for group in &groups {
            for key in &group.keys {
                disclosed.add(
                    (target.tenant.name.as_str(), target.table.name.as_str(), key.as_str()),
                    "index",
                    &fields,
                );
            }
        }
        let name = |column: &Column| {
            target.table.field_by_id(column.field).map(|field| field.name.clone()).unwrap_or_default()
        };
        let duplicates = groups.into_iter().map(|group| Duplicate {
            fields: index.fields.iter().map(name).zip(group.values.iter().map(Value::to_json)).collect(),
            keys: group.keys,
            more: group.has_more,
        });
        let next = next.map(|next| encode_cursor(&scopes, &format!("{} {}", index.id, hex::encode(next))));
        let mut duplicates: Vec<Duplicate> = duplicates.collect();
        self.node.export_table(requester, target, &indexed_fields, &mut duplicates).await?;
        disclosed.release(&gate, "duplicates").await?;
        Ok(DuplicateList { duplicates, next })
    }
}

/// Returns an index on these fields, in any order. After the first page it must be the same one, `pinned_index`.
fn find_index<'a>(target: &'a AuthorizedTable, names: &[String], pinned_index: Option<u16>) -> ApiResult<&'a Index> {
    let column = |name: &String| {
        let name = ColumnName::parse(name);
        let field = target.table.field(name.field).ok_or_else(|| format!("there is no field '{}'", name.field))?;
        match name.form.is_multi_valued() {
            true => Err(format!("'{name}' cannot be unique")),
            false => name.resolve(field.id, field.kind),
        }
    };
    let columns: Result<Vec<Column>, String> = names.iter().map(column).collect();
    let columns = columns.map_err(|message| Problem::invalid("fields", message))?;
    pinned_index.map_or(Ok(()), |pinned_index| check_pinned_index(target, pinned_index))?;
    let is_match = |index: &&Index| {
        pinned_index.is_none_or(|pinned_index| index.id == pinned_index)
            && index.fields.len() == columns.len()
            && index
                .fields
                .iter()
                .all(|indexed| columns.iter().any(|requested| indexed.eq_ignore_direction(*requested)))
    };
    target.details.as_ref().and_then(|details| details.indexes.iter().find(is_match)).ok_or_else(|| {
        let index = serde_json::json!({"add_indexes": [names]});
        let path = format!("/v1/tenants/{}/tables/{}", target.tenant.name, target.table.name);
        Problem::conflict(format!("this needs an index on these fields; PATCH {path} with {index} adds one"))
    })
}

fn check_ready(states: io::Result<Vec<IndexState>>, index: &Index) -> ApiResult<()> {
    let states = states.map_err(|error| internal_problem("the indexes cannot be read", &error))?;
    match states.iter().any(|state| state.index.id == index.id && state.phase == IndexPhase::Ready) {
        true => Ok(()),
        false => Err(Problem::conflict("the index on these fields is being built: retry when it is ready")),
    }
}
