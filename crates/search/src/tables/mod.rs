//! Queries in SQL over a tenant's tables: one `SELECT`, with grouping and joins.
//!
//! The node decides which tables, fields and records there are, and sends them on demand ([`model::sql`]). The session
//! has no file formats, table functions or disk, so a query reaches nothing else.

mod advice;
mod answer;
mod columns;
mod conditions;
mod operands;
mod scan;
#[cfg(test)]
mod tests;
mod times;

use crate::{session, sql};
use archive::ArchiveError;
use archive::question::Limits;
use datafusion::arrow::array::timezone::Tz;
use datafusion::common::TableReference;
use datafusion::execution::SessionStateDefaults;
use datafusion::execution::context::SQLOptions;
use datafusion::logical_expr::registry::FunctionRegistry as _;
use datafusion::prelude::{DataFrame, SessionContext};
use model::sql::{Answer, Failure, Query};
use std::sync::Arc;

pub use scan::Node;

/// The scalar functions beside those of searches.
const SCALAR: [&str; 24] = [
    "abs",
    "ceil",
    "floor",
    "round",
    "trunc",
    "signum",
    "power",
    "sqrt",
    "exp",
    "ln",
    "log10",
    "concat",
    "concat_ws",
    "replace",
    "regexp_replace",
    "initcap",
    "lpad",
    "rpad",
    "current_date",
    "make_date",
    "to_date",
    "to_char",
    "to_unixtime",
    "from_unixtime",
];
/// The aggregate functions beside those of searches.
const AGGREGATE: [&str; 6] =
    ["percentile_cont", "approx_percentile_cont", "var", "first_value", "last_value", "grouping"];

/// Runs a query. Blocks the thread until it is done; the caller limits the time.
pub fn run(query: &Query, node: &Arc<dyn Node>) -> Result<Answer, Failure> {
    query.time_zone.parse::<Tz>().map_err(|_| Failure::TimeZone)?;
    let limits = Limits { memory_bytes: query.memory_bytes, time: query.time };
    let runtime = tokio::runtime::Builder::new_current_thread().build().map_err(|_| Failure::Memory)?;
    let answer = runtime.block_on(async {
        let frame = plan(&context(query, limits)?, query, node).await?;
        answer::collect(frame, query).await.map_err(|error| session::map_error(error, limits))
    });
    answer.map_err(|error| match error {
        ArchiveError::Memory(_) => Failure::Memory,
        other => Failure::Sql(advice::reword(other.to_string())),
    })
}

fn context(query: &Query, limits: Limits) -> Result<SessionContext, ArchiveError> {
    let mut config = session::config();
    config.options_mut().execution.time_zone = Some(query.time_zone.clone());
    let zone = Arc::new(times::Zone(query.time_zone.as_str().into()));
    let builder = session::builder(limits, &SCALAR, &AGGREGATE)?.with_config(config).with_type_planner(zone.clone());
    let mut state = builder.with_window_functions(SessionStateDefaults::default_window_functions()).build();
    state.register_function_rewrite(zone).map_err(|error| session::map_error(error, limits))?;
    let registered = state.register_function_rewrite(Arc::new(operands::Operands));
    registered.map_err(|error| session::map_error(error, limits))?;
    Ok(SessionContext::new_with_state(state))
}

/// Asks the node for the tables that the query names, and plans it.
async fn plan(context: &SessionContext, query: &Query, node: &Arc<dyn Node>) -> Result<DataFrame, ArchiveError> {
    let convert = |error| session::map_error(error, Limits::default());
    let statement = sql::parse(&query.sql)?;
    let references = context.state().resolve_table_references(&statement).map_err(convert)?;
    let name = |reference: &TableReference| match reference {
        TableReference::Bare { table } => Ok(table.to_string()),
        _ => Err(ArchiveError::Question(format!("'{reference}': name a table without its tenant or a schema"))),
    };
    let names = references.iter().map(name).collect::<Result<Vec<String>, _>>()?;
    let schemas = node.tables(names).map_err(|error| ArchiveError::Disk { path: "the node".into(), error })?;
    for (number, (reference, schema)) in references.into_iter().zip(schemas).enumerate() {
        let table = scan::Table::new(number, &schema, &query.time_zone, Arc::clone(node));
        context.register_table(reference, Arc::new(table)).map_err(convert)?;
    }
    let plan = context.state().statement_to_plan(statement).await.map_err(convert)?;
    let only_reads = SQLOptions::new().with_allow_ddl(false).with_allow_dml(false).with_allow_statements(false);
    only_reads.verify_plan(&plan).map_err(convert)?;
    context.execute_logical_plan(plan).await.map_err(convert)
}
