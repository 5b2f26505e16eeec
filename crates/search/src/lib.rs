//! Searches: DataFusion runs a query over the events of some tenants and a time span, within limits.
//!
//! Read [`run`] first. It takes a query ([`archive::query::SearchQuery`]), which the search process reads from the
//! node. A [`Snapshot`] has the files and the events not yet in files (`open`). `progress.check()` fails once the
//! search is cancelled or has timed out.
//!
//! A search sees one table, `events`, which consists only of files of the requested tenants. No query can reach
//! another tenant's files, because they are not in the catalogue.
//!
//! [`tables`] runs the queries over a tenant's records.

mod filter;
mod functions;
mod hints;
mod query_language;
mod scan;
mod session;
mod sql;
pub mod tables;

use archive::layout::HOUR_MS;
use archive::query::{
    QUERY_BYTES_MAX, QueryText, RESULT_BYTES_MAX, ROWS_MAX, SearchLimits, SearchProgress, SearchQuery, SearchResult,
};
use archive::{ArchiveError, Snapshot, Span, Tenants, row};
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::json::LineDelimitedWriter;
use datafusion::error::DataFusionError;
use datafusion::execution::SessionStateBuilder;
use datafusion::functions_aggregate::count::count;
use datafusion::logical_expr::{Expr, cast, lit};
use datafusion::prelude::{DataFrame, SessionContext, col};
use futures::TryStreamExt as _;
use model::sql::Dialect;
use scan::EventsTable;
use serde_json::Value;
use session::map_error;
use sql::QueryEnvironment;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

pub use query_language::parse as parse_query;

/// The timeout for finding hints about likely mistakes in a query.
const HINTS_TIMEOUT: Duration = Duration::from_secs(2);
/// The hours that a search for the newest events reads in its first step, and the cap up to which each step doubles.
const STEP_HOURS: (usize, usize) = (1, 48);

/// Runs a query over the events of a snapshot. Blocks the thread until it is done, cancelled or out of time.
pub fn run(
    snapshot: Snapshot,
    query: &SearchQuery,
    limits: SearchLimits,
    progress: &Arc<SearchProgress>,
) -> Result<SearchResult, ArchiveError> {
    let text = match &query.text {
        QueryText::Text(text) | QueryText::Sql(text, _) | QueryText::Histogram(text, _) => text,
    };
    if text.len() > QUERY_BYTES_MAX {
        return Err(ArchiveError::InvalidQuery(format!("longer than {QUERY_BYTES_MAX} bytes")));
    }
    progress.files_total.store(snapshot.files.len() as u64, Ordering::Relaxed);
    // The engine runs on this thread alone, in a runtime of its own.
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.map_err(|error| ArchiveError::Disk { path: "a thread".into(), error })?;
    progress.set_timeout(limits.time);
    runtime.block_on(async {
        match &query.text {
            QueryText::Text(text) => {
                let mut result =
                    search_newest(snapshot.clone(), query, query_language::parse(text)?, limits, progress).await?;
                let progress = Arc::new(SearchProgress::default());
                progress.set_timeout(HINTS_TIMEOUT);
                let hints = hints::find(&snapshot, query, text, &result.rows, limits, &progress).await;
                result.notes = hints.unwrap_or_default();
                Ok(result)
            }
            QueryText::Sql(text, dialect) => run_sql(snapshot, query, (text, *dialect), limits, progress).await,
            QueryText::Histogram(text, interval_ms) => {
                let table = EventsTable::new(snapshot, query.span, &query.audit, Arc::clone(progress));
                let frame =
                    plan_histogram(&session::context(limits)?, table, query_language::parse(text)?, *interval_ms);
                let frame = frame.map_err(|error| map_error(error, limits))?;
                let mut result = SearchResult::default();
                collect_rows(frame, query.rows_max.min(ROWS_MAX), limits, &mut result, progress).await?;
                Ok(result)
            }
        }
    })
}

async fn run_sql(
    snapshot: Snapshot,
    query: &SearchQuery,
    (text, dialect): (&str, Dialect),
    limits: SearchLimits,
    progress: &Arc<SearchProgress>,
) -> Result<SearchResult, ArchiveError> {
    let table = EventsTable::new(snapshot, query.span, &query.audit, Arc::clone(progress));
    let rows_max = query.rows_max.min(ROWS_MAX);
    let mut result = SearchResult::default();
    let frame = plan_sql(text, &events_environment(table, dialect, rows_max + 1), session::builder(limits)?).await;
    collect_rows(frame.map_err(|error| map_error(error, limits))?, rows_max, limits, &mut result, progress).await?;
    Ok(result)
}

fn events_environment(table: EventsTable, dialect: Dialect, rows_max: usize) -> QueryEnvironment<'static> {
    let tables = [("events".to_owned(), Arc::new(table) as _)].into();
    let zone = "UTC".parse().expect("UTC is a valid time zone");
    QueryEnvironment {
        tables,
        parameters: &[],
        dialect,
        zone,
        rows_max,
        lowercase_columns: &row::BLOOM_COLUMNS,
        port_session: None,
        catalog_constants: Vec::new(),
        inferred_types: Default::default(),
    }
}

async fn plan_sql(
    text: &str,
    environment: &QueryEnvironment<'_>,
    session: SessionStateBuilder,
) -> Result<DataFrame, DataFusionError> {
    let sql::PlannedQuery { frame, column_names: mut names, .. } =
        sql::plan(&*sql::parse(text)?, environment, session).await?;
    // A row is an object, whose members need distinct names.
    for index in 0..names.len() {
        while names[..index].contains(&names[index]) {
            names[index].push('_');
        }
    }
    let columns = frame.schema().columns().into_iter().zip(names);
    frame.select(columns.map(|(column, name)| Expr::Column(column).alias(name)))
}

/// Plans the count of matching events in each interval, oldest first.
fn plan_histogram(
    context: &SessionContext,
    table: EventsTable,
    filter: Option<Expr>,
    interval_ms: u64,
) -> Result<DataFrame, DataFusionError> {
    let interval = lit(i64::try_from(interval_ms).unwrap_or(i64::MAX));
    let start = cast(col("time"), DataType::Int64) / interval.clone() * interval;
    let events = context.read_table(Arc::new(table))?.filter(filter.unwrap_or_else(|| lit(true)))?;
    let counts = events.aggregate(vec![start.alias("start_ms")], vec![count(lit(1)).alias("count")])?;
    counts.sort(vec![col("start_ms").sort(true, false)])
}

/// Finds the newest matching events: reads backwards from the newest hours until there are enough.
async fn search_newest(
    snapshot: Snapshot,
    query: &SearchQuery,
    filter: Option<Expr>,
    limits: SearchLimits,
    progress: &Arc<SearchProgress>,
) -> Result<SearchResult, ArchiveError> {
    let context = session::context(limits)?;
    let rows_max = query.rows_max.min(ROWS_MAX);
    let mut result = SearchResult::default();
    for step in split_into_steps(&snapshot, query.span) {
        let (regular, others): (Vec<_>, Vec<_>) =
            snapshot.files.iter().cloned().partition(|file| !file.name.stray && file.may_contain(step));
        // Stray files hold events received long after they happened, from any time, so every step includes them.
        let strays = others.into_iter().filter(|file| file.name.stray);
        let files = regular.into_iter().chain(strays).collect();
        let step_snapshot = Snapshot { files, buffered: snapshot.buffered.clone() };
        let table = EventsTable::new(step_snapshot, step, &query.audit, Arc::clone(progress));
        let mut frame = context.read_table(Arc::new(table)).map_err(|error| map_error(error, limits))?;
        if let Some(filter) = filter.clone() {
            frame = frame.filter(filter).map_err(|error| map_error(error, limits))?;
        }
        // Newest first. The flags of `sort` are `ascending` and `nulls_first`.
        let order =
            vec![col("time").sort(false, false), col("stream").sort(true, false), col("sequence").sort(false, false)];
        let frame = frame.sort(order).map_err(|error| map_error(error, limits))?;
        collect_rows(frame, rows_max, limits, &mut result, progress).await?;
        if result.truncated {
            break;
        }
    }
    result.columns = row::schema().fields().iter().map(|field| field.name().clone()).collect();
    result.rows.iter_mut().for_each(parse_fields);
    Ok(result)
}

/// Splits the span into adjacent steps, the newest first. Each covers `hours_per_step` hours that have files, and the
/// last reaches back to the start of the span.
fn split_into_steps(snapshot: &Snapshot, span: Span) -> Vec<Span> {
    let regular = snapshot.files.iter().filter(|file| !file.name.stray);
    let mut hours: Vec<u64> = regular.map(|file| file.partition.hour).collect();
    hours.sort_unstable();
    hours.dedup();
    let mut steps = Vec::new();
    let mut to_ms = span.to_ms;
    let mut hours_per_step = STEP_HOURS.0;
    while !hours.is_empty() {
        let step_hours = hours.split_off(hours.len().saturating_sub(hours_per_step));
        let from_ms = if hours.is_empty() { span.from_ms } else { step_hours[0].saturating_mul(HOUR_MS) };
        if from_ms < to_ms {
            steps.push(Span { from_ms: from_ms.max(span.from_ms), to_ms });
            to_ms = from_ms;
        }
        hours_per_step = (hours_per_step * 2).min(STEP_HOURS.1);
    }
    if to_ms > span.from_ms {
        steps.push(Span { from_ms: span.from_ms, to_ms });
    }
    steps
}

/// Replaces the text of the flattened fields by an object.
fn parse_fields(row: &mut Value) {
    let Some(fields) = row.get_mut("fields") else { return };
    if let Some(object) = fields.as_str().and_then(|text| serde_json::from_str(text).ok()) {
        *fields = object;
    }
}

/// Runs a plan and appends its rows to the result, up to the limits.
async fn collect_rows(
    frame: DataFrame,
    rows_max: usize,
    limits: SearchLimits,
    result: &mut SearchResult,
    progress: &SearchProgress,
) -> Result<(), ArchiveError> {
    let map_error = |error| map_error(error, limits);
    if result.columns.is_empty() {
        result.columns = frame.schema().fields().iter().map(|field| field.name().clone()).collect();
    }
    // One more row than wanted shows whether there are more.
    let frame = frame.limit(0, Some(rows_max - result.rows.len().min(rows_max) + 1)).map_err(map_error)?;
    let plan = frame.create_physical_plan();
    let context = Arc::new(session::task_context(limits)?);
    let plan = plan.await.map_err(map_error)?;
    let mut stream = datafusion::physical_plan::execute_stream(plan, context).map_err(map_error)?;
    while let Some(batch) = stream.try_next().await.map_err(map_error)? {
        progress.check()?;
        for line in encode_json_lines(&batch)?.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            if result.rows.len() >= rows_max || result.size_bytes >= RESULT_BYTES_MAX {
                result.truncated = true;
                return Ok(());
            }
            result.size_bytes += line.len();
            let row = serde_json::from_slice(line).map_err(|error| ArchiveError::InvalidQuery(error.to_string()))?;
            SearchProgress::increment(&progress.rows_matched, 1);
            result.rows.push(row);
        }
    }
    Ok(())
}

fn encode_json_lines(batch: &RecordBatch) -> Result<Vec<u8>, ArchiveError> {
    let mut writer = LineDelimitedWriter::new(Vec::new());
    let written = writer.write(batch).and_then(|()| writer.finish());
    written.map_err(|error| ArchiveError::InvalidQuery(format!("the result cannot be encoded as JSON: {error}")))?;
    Ok(writer.into_inner())
}

/// Validates a query without reading any data.
pub fn check(query_text: &QueryText) -> Result<(), ArchiveError> {
    let limits = SearchLimits::default();
    match query_text {
        QueryText::Text(text) | QueryText::Histogram(text, _) => query_language::parse(text).map(|_| ()),
        QueryText::Sql(text, dialect) => {
            let table = EventsTable::new(Snapshot::default(), Span::ALL, &Tenants::All.into(), Arc::default());
            let checked =
                sql::parse(text).and_then(|query| sql::check(&query, &events_environment(table, *dialect, 0)));
            checked.map_err(|error| map_error(error, limits))
        }
    }
}
