//! SQL queries over a tenant's tables, all on one snapshot. A `holdfast-search` process runs each of them.
//!
//! The process names the tables of a query, and gets only the fields and records that the session may see. The audit
//! log gets the tables, fields and numbers of records, but never the SQL text: no erasure could find a person in it.

mod parallel;
mod port;
mod process;
mod rows;

use super::Records;
use super::bulk_read::clone_target;
use super::validity::SnapshotValidity;
use crate::types::{ReadOptions, ReadResponse, SQL_BYTES_MAX, SqlColumn, SqlQuery, SqlResult};
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use api::types::Requester;
use machine::draft::AuditDraft;
use model::limit::{NAME_BYTES_MAX, PAGE_RECORDS_MAX};
use model::sensitive::Masker;
use model::sql::{Dialect, Query, QueryOutput};
use model::{TableId, Tenant};
use process::SearchProcess;
use replica::problems::RETRY_AFTER;
use replica::release::export::Exportable;
use replica::release::rights_changed_problem;
use replica::release::table_read::TableRead;
use rows::TableScanner;
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a query that specifies none.
const TIMEOUT_MS_DEFAULT: u64 = 20_000;
/// The longest timeout of a query. It leaves a margin to the time limit of all requests.
const TIMEOUT_MS_MAX: u64 = 25_000;
const MEMORY_BYTES_MAX: usize = 256 << 20;
/// The rows of a result, and the size of their values. Further rows are left out.
const ROWS_MAX: usize = 10_000;
const RESULT_BYTES_MAX: usize = 2 << 20;
const TABLES_MAX: usize = 16;
/// The size of values that counts as one returned record, because a row can have the values of many.
const BYTES_PER_COUNTED_RECORD: usize = 64;

/// The fields that a query has read, each with its table.
type ReadFields = BTreeSet<(String, String)>;

/// A row of a result.
#[derive(Serialize)]
struct JsonRow(Vec<serde_json::Value>);

impl Exportable for JsonRow {
    fn mask(&mut self, masker: &mut Masker) -> bool {
        self.0.iter_mut().map(|value| masker.mask_json(value)).filter(|is_masked| *is_masked).count() > 0
    }
}

impl Records {
    /// Sets the function that finds the `holdfast-search` binary.
    pub fn set_search_binary_locator(&self, locate: fn() -> Option<PathBuf>) {
        self.locate_search_binary.get_or_init(|| locate);
    }

    pub async fn run_sql(
        &self,
        requester: &Requester,
        tenant: &str,
        query: &SqlQuery,
        options: &ReadOptions,
    ) -> ApiResult<ReadResponse<SqlResult>> {
        let tenant = self.node.authorize_tenant(requester, tenant).await?;
        self.node.check_residency(&tenant)?;
        let dialect = self.node.resolve_dialect(query.dialect);
        let tenant = &*tenant;
        let release = |output: QueryOutput, fields: ReadFields| async move {
            let row = |row: &Vec<model::Value>| JsonRow(row.iter().map(|value| options.values.encode(value)).collect());
            let mut rows: Vec<JsonRow> = output.rows.iter().map(row).collect();
            self.release_rows(requester, tenant, fields, &mut rows).await?;
            let columns = output.columns.into_iter().map(|(name, kind)| SqlColumn { name, kind: kind.name().into() });
            let rows = rows.into_iter().map(|row| row.0).collect();
            Ok(SqlResult { columns: columns.collect(), rows, truncated: output.is_truncated, dialect: Some(dialect) })
        };
        self.run_query(requester, tenant, build_query(query, dialect)?, options.token.as_deref(), release).await
    }

    /// Runs a query, and passes its result through `release`. Its reads are audited even if it fails, because an error
    /// can reveal something about the values.
    async fn run_query<T, F: Future<Output = ApiResult<T>>>(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        query: Query,
        token: Option<&str>,
        release: impl FnOnce(QueryOutput, ReadFields) -> F,
    ) -> ApiResult<ReadResponse<T>> {
        let mut process = self.start_search_process(tenant, query).await?;
        let _kill_guard = process.kill_on_drop();
        let (mut names, mut process) = self.run_low_priority(move || (process.send_query(), process)).await?;
        if matches!(names, Ok(None)) {
            let catalog = self.readable_catalog(requester, tenant).await?;
            (names, process) = self.run_low_priority(move || (process.send_catalog(&catalog), process)).await?;
        }
        let mut readings =
            self.open_tables(requester, &tenant.name, &names?.ok_or_else(process::protocol_error)?).await?;
        let tables: Vec<TableId> = readings.iter().map(|reading| reading.target.table.id).collect();
        let validity = SnapshotValidity::capture(&self.node, tenant.id, &tables);
        let resource = format!("tenants/{}/sql", tenant.name);
        let reader = self.bulk_read_snapshot(requester, tenant, token, resource).await?;
        let token = self.sign_token(tenant.id, reader.vector())?;
        let source = |reading: &TableRead<'_>| TableScanner::new(clone_target(&reading.target));
        let mut sources: Vec<TableScanner> = readings.iter().map(source).collect();
        // The snapshot and the process are dropped when this closure returns.
        let (output, sources) = self.run_low_priority(move || (process.serve(&reader, &mut sources), sources)).await?;
        let returned_count = count_returned_records(&output);
        // The outer error is a refusal to release anything; the inner one is the query's own error, which is released
        // like a result.
        let released = async {
            for TableScanner { target, fields_read: fields, rows_read: count } in &sources {
                self.node.require_fields(target, false).await?;
                // An error can quote values too, and is no export.
                if self.node.recipient(requester).is_none() || output.is_err() {
                    self.node
                        .spend_budget(requester, (tenant, &target.table), fields, returned_count.min(*count))
                        .await?;
                }
            }
            for reading in &mut readings {
                if !reading.is_current().await? {
                    return Err(rights_changed_problem());
                }
            }
            if SnapshotValidity::capture(&self.node, tenant.id, &tables) != validity {
                let detail = "records were erased or moved while the query ran: retry";
                return Err(Problem::unavailable(UnavailableReason::Timeout, detail, RETRY_AFTER));
            }
            match output {
                Ok(output) => release(output, fields_read(&sources)).await.map(Ok),
                Err(error) => Ok(Err(error)),
            }
        }
        .await;
        for source in &sources {
            let result = released.as_ref().map(drop).map_err(Problem::clone);
            let audited = self
                .node
                .audit_release(&source.target, Some(self.sql_draft(requester, source, returned_count)), result)
                .await;
            // A refusal is audited for each table.
            if released.is_ok() {
                audited?;
            }
        }
        Ok(ReadResponse { value: released??, token })
    }

    async fn start_search_process(&self, tenant: &Tenant, query: Query) -> ApiResult<SearchProcess> {
        let Some(path) = self.locate_search_binary.get().and_then(|locate| locate()) else {
            let detail = "the program holdfast-search is not installed beside this node's holdfast";
            return Err(Problem::unavailable(UnavailableReason::Starting, detail, RETRY_AFTER));
        };
        let permit = self.query_limiter.acquire(tenant.id).await?;
        let spare = Arc::clone(&self.spare_process);
        let threads = self.node.world.background.clone();
        let start = move || {
            let process = SearchProcess::start(&spare, &path, query, permit);
            threads.spawn_blocking(move || spare.refill(&path));
            process
        };
        self.run_low_priority(start).await?
    }

    /// Checks that the session may read the tables.
    async fn open_tables<'a>(
        &'a self,
        requester: &'a Requester,
        tenant: &str,
        names: &[String],
    ) -> ApiResult<Vec<TableRead<'a>>> {
        if names.len() > TABLES_MAX {
            return Err(Problem::invalid("sql", format!("a query may name {TABLES_MAX} tables")));
        }
        let mut readings = Vec::with_capacity(names.len());
        for name in names {
            match TableRead::start(&self.node, requester, tenant, name).await {
                Ok(reading) => readings.push(reading),
                Err(Problem::NotFound { object: "table" }) => {
                    let name: String = name.chars().take(NAME_BYTES_MAX).collect();
                    return Err(Problem::invalid("sql", format!("there is no table '{name}'")));
                }
                Err(problem) => return Err(problem),
            }
        }
        Ok(readings)
    }

    /// Returns the audit draft for one table of a query. Its old value is the number of records read. Its new value is
    /// the number returned, which the detection rules for bulk reads count.
    fn sql_draft(&self, requester: &Requester, source: &TableScanner, returned_count: u64) -> AuditDraft {
        let TableScanner { target, fields_read: fields, rows_read: count, .. } = source;
        AuditDraft {
            resource: Some(format!("tenants/{}/tables/{}/sql", target.tenant.name, target.table.name)),
            fields: fields.iter().cloned().collect(),
            values: Some((Some(count.to_string()), Some(returned_count.min(*count).to_string()))),
            ..self.node.caller_draft(requester, audit::Action::RecordQuery)
        }
    }

    /// Masks the rows of a result, and treats them as an export if they are for a recipient or longer than a page.
    async fn release_rows<R: Exportable>(
        &self,
        requester: &Requester,
        tenant: &Tenant,
        fields: ReadFields,
        rows: &mut [R],
    ) -> ApiResult<()> {
        if rows.len() > PAGE_RECORDS_MAX {
            self.node.require_recipient(requester, tenant).await?;
        }
        self.node.export(requester, tenant, fields, rows).await
    }
}

fn fields_read(sources: &[TableScanner]) -> ReadFields {
    let fields =
        sources.iter().flat_map(|source| source.fields_read.iter().map(|field| (&source.target.table.name, field)));
    fields.map(|(table, field)| (table.clone(), field.clone())).collect()
}

/// Returns the number of records that a result or an error counts as.
fn count_returned_records(output: &ApiResult<QueryOutput>) -> u64 {
    let count = match output {
        Ok(QueryOutput { rows, records_per_row, text_result, .. }) => {
            let (rows, size_bytes) = match text_result {
                Some(text_result) => {
                    let lengths_bytes = size_of::<u32>() * text_result.row_count * text_result.columns.len();
                    (text_result.row_count, text_result.cells.len().saturating_sub(lengths_bytes))
                }
                None => (rows.len(), rows.iter().flatten().map(model::Value::size_bytes).sum()),
            };
            // A result cannot show more records than it has bits.
            let packed = rows.saturating_mul(*records_per_row).min(8 * size_bytes);
            rows.max(packed).max(size_bytes.div_ceil(BYTES_PER_COUNTED_RECORD))
        }
        // An error can quote a value that is made of one character of each record.
        Err(Problem::Invalid { violations }) => violations.iter().map(|violation| violation.message.len()).sum(),
        Err(_) => 0,
    };
    count as u64
}

fn build_query(query: &SqlQuery, dialect: Dialect) -> ApiResult<Query> {
    if query.sql.is_empty() || query.sql.len() > SQL_BYTES_MAX {
        return Err(Problem::invalid("sql", format!("1 to {SQL_BYTES_MAX} bytes")));
    }
    let time_zone = query.time_zone.clone().unwrap_or_else(|| "UTC".into());
    if !(1..=NAME_BYTES_MAX).contains(&time_zone.len()) {
        return Err(process::unknown_zone_error());
    }
    let timeout_ms = query.timeout_ms.unwrap_or(TIMEOUT_MS_DEFAULT);
    if !(1..=TIMEOUT_MS_MAX).contains(&timeout_ms) {
        return Err(Problem::invalid("timeout_ms", format!("1 to {TIMEOUT_MS_MAX}, not {timeout_ms}")));
    }
    Ok(Query {
        sql: query.sql.clone(),
        dialect,
        parameters: query.parameters.iter().map(ToString::to_string).collect(),
        time_zone,
        timeout: Duration::from_millis(timeout_ms),
        memory_bytes: MEMORY_BYTES_MAX,
        rows_max: ROWS_MAX,
        result_bytes_max: RESULT_BYTES_MAX,
        session: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_sql_result_rows_count_as_several_records_read() {
        let count_for = |count: usize, size_bytes: usize| {
            let rows = vec![vec![model::Value::Text("x".repeat(size_bytes))]; count];
            count_returned_records(&Ok(QueryOutput { rows, ..QueryOutput::default() }))
        };
        assert_eq!([count_for(0, 0), count_for(20, 8), count_for(1, 6_400)], [0, 20, 100]);
        assert_eq!(count_returned_records(&Err(Problem::invalid("sql", "x".repeat(640)))), 640);
        let rows = vec![vec![model::Value::Text("x".repeat(50))]; 2];
        assert_eq!(
            count_returned_records(&Ok(QueryOutput { rows, records_per_row: 50, ..QueryOutput::default() })),
            100
        );
    }
}
