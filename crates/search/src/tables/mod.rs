//! Queries in SQL over a tenant's tables: one `SELECT`, with grouping and joins.
//!
//! The node decides which tables, fields and records there are, and sends them on demand ([`model::sql`]). The session
//! has no file formats, table functions or disk, so a query reaches nothing else.

mod columns;
mod conditions;
mod results;
mod scan;
#[cfg(test)]
mod tests;

use crate::session;
use crate::sql::{self, catalog};
use archive::ArchiveError;
use archive::query::SearchLimits;
use datafusion::arrow::array::timezone::Tz;
use datafusion::common::Result;
use datafusion::execution::SessionStateBuilder;
use model::sql::{Query, QueryError, QueryOutput};
use std::sync::Arc;

pub use scan::TableSource;

/// Runs a query. Blocks the thread until it is done; the caller limits the time.
pub fn run(query: &Query, node: &Arc<dyn TableSource>) -> Result<QueryOutput, QueryError> {
    let zone = query.time_zone.parse::<Tz>().map_err(|_| QueryError::TimeZone)?;
    let limits = SearchLimits { memory_bytes: query.memory_bytes, time: query.timeout };
    let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(|_| QueryError::Memory)?;
    let session = session::builder(limits).map_err(|_| QueryError::Memory)?;
    let output = runtime.block_on(async {
        let planned = plan(query, zone, node, session).await?;
        let records_per_row = planned.records_per_row;
        let output = match &query.session {
            Some(session) => QueryOutput {
                text_result: Some(results::collect_texts(planned, query, session).await?),
                ..QueryOutput::default()
            },
            None => results::collect_values(planned.frame, planned.column_names, query).await?,
        };
        Ok(QueryOutput { records_per_row, ..output })
    });
    output.map_err(|error| match session::map_error(error, limits) {
        ArchiveError::OutOfMemory(_) => QueryError::Memory,
        other => QueryError::Sql(other.to_string()),
    })
}

/// Asks the node for the tables that the query names, and plans it.
pub(crate) async fn plan(
    query: &Query,
    zone: Tz,
    node: &Arc<dyn TableSource>,
    session: SessionStateBuilder,
) -> Result<sql::PlannedQuery> {
    let port_session = query.session.as_ref();
    let (parsed, needs_catalog) = match port_session {
        Some(_) => catalog::parse_query(&query.sql)?,
        None => (sql::parse(&query.sql)?, false),
    };
    let names = sql::table_names(&parsed, |name| port_session.is_some() && catalog::has_table(name))?;
    let catalog_tables = if needs_catalog { node.catalog()? } else { Vec::new() };
    let base_tables = port_session
        .map(|port_session| catalog::base_tables(port_session, &catalog_tables))
        .transpose()?
        .unwrap_or_default();
    let schemas = node.schemas(names.clone())?;
    let tables =
        (0..).zip(&schemas).map(|(index, schema)| Arc::new(scan::RemoteTable::new(index, schema, node.clone())) as _);
    let parameters = query.parameters.iter().map(|json| serde_json::from_str(json).map_err(std::io::Error::from));
    let parameters = &parameters.collect::<Result<Vec<_>, _>>()?;
    let environment = sql::QueryEnvironment {
        tables: names.into_iter().zip(tables).chain(base_tables).collect(),
        parameters,
        dialect: query.dialect,
        zone,
        // One more row than wanted shows whether there are more.
        rows_max: query.rows_max + 1,
        lowercase_columns: &[],
        port_session,
        catalog_constants: port_session
            .map(|port_session| catalog::constants(port_session, &catalog_tables))
            .unwrap_or_default(),
        inferred_types: Default::default(),
    };
    sql::plan(&parsed, &environment, session).await
}
