//! SQL queries from the PostgreSQL port. They differ from those of the HTTP API only in their limits and result format.

use super::{MEMORY_BYTES_MAX, ReadFields, process, rows};
use crate::records::Records;
use crate::records::validity::SnapshotValidity;
use api::ApiResult;
use api::problem::Problem;
use api::types::Requester;
use identity::Action;
use model::codec::encode;
use model::sensitive::Masker;
use model::sql::port::{self, CatalogTable, PortSession, Statement, TextResult, put_cell, take_cell, take_row};
use model::sql::{Dialect, Query, QueryOutput, types};
use model::{Table, Tenant};
use replica::release::export::Exportable;
use serde::{Serialize, Serializer};
use std::borrow::Cow;
use std::time::Duration;

impl Records {
    pub async fn run_port_sql(
        &self,
        requester: &Requester,
        tenant: &str,
        statement: Statement,
        token: Option<&str>,
    ) -> ApiResult<TextResult> {
        let tenant = &*self.node.authorize_tenant(requester, tenant).await?;
        self.node.check_residency(tenant)?;
        if statement.sql.is_empty() {
            return Ok(TextResult::default());
        }
        let release = |output: QueryOutput, fields: ReadFields| async move {
            let mut result = output.text_result.ok_or_else(process::protocol_error)?;
            let mut rows = TextRow::split(&result).ok_or_else(process::protocol_error)?;
            self.release_rows(requester, tenant, fields, &mut rows).await?;
            if rows.iter().any(|row| matches!(row.cells, Cow::Owned(_))) {
                result.cells = rows.iter().flat_map(|row| row.cells.iter().copied()).collect();
            }
            Ok(result)
        };
        Ok(self.run_query(requester, tenant, build_query(requester, tenant, statement)?, token, release).await?.value)
    }

    /// Returns a digest of the fields that the session may read, and of the erasures and restrictions of their tables.
    /// The rest of a result is sent only while it stays the same.
    pub async fn port_etag(&self, requester: &Requester, tenant: &str) -> ApiResult<String> {
        let tenant = self.node.authorize_tenant(requester, tenant).await?;
        let control = self.node.control();
        let capability = self.node.capability(&requester.session);
        let table_states = tenant.tables.iter().filter(|table| !table.is_bucket()).filter_map(|table| {
            let mask = capability.check_table(Action::RecordRead, table.id).ok()?;
            let fields = Vec::from_iter(mask.apply_to_table(table).fields.iter().map(|field| field.id));
            let restricted_ms = control.restrictions(tenant.id, table.id).changes().map(|(time_ms, _)| time_ms).max();
            Some((
                table.id,
                fields,
                restricted_ms,
                SnapshotValidity::capture(&self.node, tenant.id, &[table.id]).last_erasure(),
            ))
        });
        Ok(blake3::hash(&encode(&Vec::from_iter(table_states))).to_hex().to_string())
    }

    /// Returns the tables and fields that the session may read. The audit log has it like a list of the tables.
    pub(super) async fn readable_catalog(
        &self,
        requester: &Requester,
        tenant: &Tenant,
    ) -> ApiResult<Vec<CatalogTable>> {
        self.node.audit_view(requester, &format!("tenants/{}/tables", tenant.name)).await?;
        let capability = self.node.capability(&self.node.verify_session(&requester.caller).await?);
        let readable = |table: &Table| {
            let mask = capability.check_table(Action::RecordRead, table.id).ok()?;
            Some(CatalogTable {
                id: table.id.get(),
                name: table.name.clone(),
                columns: rows::columns(&mask.apply_to_table(table)),
            })
        };
        Ok(tenant.tables.iter().filter(|table| !table.is_bucket()).filter_map(readable).collect())
    }
}

fn build_query(requester: &Requester, tenant: &Tenant, statement: Statement) -> ApiResult<Query> {
    let Statement { sql, parameters, time_zone, timeout_ms, session } = statement;
    if sql.len() > port::SQL_BYTES_MAX {
        return Err(Problem::TooLarge { max_bytes: port::SQL_BYTES_MAX as u64 });
    }
    let user = requester.session.account().login.as_str().to_owned();
    Ok(Query {
        sql,
        dialect: Dialect::Postgresql,
        parameters: parameters.into_iter().map(|text| serde_json::Value::from(text).to_string()).collect(),
        time_zone,
        timeout: Duration::from_millis(timeout_ms.min(port::TIMEOUT_MS_MAX)),
        memory_bytes: MEMORY_BYTES_MAX,
        rows_max: port::ROWS_MAX,
        result_bytes_max: port::RESULT_BYTES_MAX,
        session: Some(PortSession { user, database: tenant.name.clone(), ..session }),
    })
}

struct TextRow<'a> {
    columns: &'a [(String, u32)],
    /// Owned once it is masked.
    cells: Cow<'a, [u8]>,
}

impl<'a> TextRow<'a> {
    fn split(result: &'a TextResult) -> Option<Vec<Self>> {
        let columns = &result.columns[..];
        let mut rest = &result.cells[..];
        (0..result.row_count)
            .map(|_| Some(Self { columns, cells: take_row(&mut rest, columns.len())?.into() }))
            .collect()
    }

    fn texts(&self) -> impl Iterator<Item = Option<Cow<'_, str>>> {
        let mut rest = &self.cells[..];
        std::iter::from_fn(move || take_cell(&mut rest)).map(|cell| cell.map(String::from_utf8_lossy))
    }
}

impl Serialize for TextRow<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.texts())
    }
}

impl Exportable for TextRow<'_> {
    fn mask(&mut self, masker: &mut Masker) -> bool {
        let mut masked = Vec::with_capacity(self.cells.len());
        for (text, (_, oid)) in self.texts().zip(self.columns) {
            let text = text.and_then(|text| mask_cell(text.into_owned(), *oid, masker));
            put_cell(&mut masked, text.as_ref().map(String::as_bytes));
        }
        let is_masked = masked != *self.cells;
        if is_masked {
            self.cells = masked.into();
        }
        is_masked
    }
}

/// Masks a cell so that it stays valid for its type. A number cannot hold the mask's text, and becomes null.
fn mask_cell(text: String, oid: u32, masker: &mut Masker) -> Option<String> {
    let mut masked = text.clone();
    if !masker.mask_text(&mut masked) {
        return Some(text);
    }
    match (oid, types::element_oid(oid)) {
        (types::TEXT, _) | (_, Some(types::TEXT)) => Some(masked),
        (types::JSONB, _) => {
            let mut value = serde_json::from_str(&text).ok()?;
            masker.mask_json(&mut value);
            Some(value.to_string())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masked_postgres_cells_stay_valid_for_their_type() {
        let masked = |text: &str, oid| mask_cell(text.replace('#', "4111111111111111"), oid, &mut Masker::except([]));
        assert_eq!(masked("card #", types::TEXT).unwrap(), "card [masked card]");
        assert_eq!(masked("{a,#}", 1009).unwrap(), "{a,[masked card]}");
        assert_eq!(masked("[1, #]", types::JSONB).unwrap(), r#"[1,"[masked card]"]"#);
        assert_eq!(masked("#", types::INT8), None);
        assert_eq!(masked("12", types::INT8).unwrap(), "12");
    }
}
