//! Hints about likely mistakes in a query: a field that no event has or, if nothing was found, an exact comparison
//! where a substring would have matched.
//!
//! Only events that the caller may see are examined, so hints reveal nothing about others.

use super::scan::EventsTable;
use super::{ArchiveError, SearchLimits, SearchProgress, SearchQuery, functions, query_language, session};
use crate::session::map_error;
use archive::Snapshot;
use datafusion::arrow::array::AsArray as _;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::utils::datafusion_strsim::levenshtein;
use datafusion::logical_expr::{Expr, lit};
use datafusion::prelude::col;
use futures::TryStreamExt as _;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The number of fields that are checked.
const CHECKED_FIELDS_MAX: usize = 3;
/// The number of events that are sampled for field names to suggest.
const SAMPLE_EVENTS_MAX: usize = 500;

/// Returns the hints for a query that found these rows.
pub(super) async fn find(
    snapshot: &Snapshot,
    query: &SearchQuery,
    text: &str,
    rows: &[Value],
    limits: SearchLimits,
    progress: &Arc<SearchProgress>,
) -> Result<Vec<String>, ArchiveError> {
    let sample =
        async |filter: Option<Expr>, rows: usize| sample_events(snapshot, query, filter, rows, limits, progress).await;
    let mut hints = Vec::new();
    let is_unseen = |name: &String| rows.iter().all(|row| row["fields"].get(name).is_none());
    for name in query_language::non_column_fields(text).into_iter().filter(is_unseen).take(CHECKED_FIELDS_MAX) {
        let has_field = functions::field_udf().call(vec![col("fields"), lit(name.as_str())]).is_not_null();
        if sample(Some(has_field), 1).await?.is_empty() {
            let names = field_names(&sample(None, SAMPLE_EVENTS_MAX).await?);
            let closest = closest_name(&name, query_language::column_names().chain(names));
            let suggestion = closest.map(|closest| format!(": did you mean {closest}?")).unwrap_or_default();
            hints.push(format!("no event here has a field '{name}'{suggestion}"));
        }
    }
    // If nothing was found and no field is unknown, try the query with `*` around its values.
    if let Some(widened) = query_language::widen_to_substrings(text).filter(|_| rows.is_empty() && hints.is_empty())
        && !sample(query_language::parse(&widened)?, 1).await?.is_empty()
    {
        hints.push(format!("a field must match its whole value, and * matches any text: {widened} finds events"));
    }
    hints.extend(query_language::syntax_hints(text).filter(|_| rows.is_empty()));
    Ok(hints)
}

/// Reads the fields of up to `rows_max` matching events, in any order.
async fn sample_events(
    snapshot: &Snapshot,
    query: &SearchQuery,
    filter: Option<Expr>,
    rows_max: usize,
    limits: SearchLimits,
    progress: &Arc<SearchProgress>,
) -> Result<Vec<RecordBatch>, ArchiveError> {
    let map_error = |error| map_error(error, limits);
    let table = EventsTable::new(snapshot.clone(), query.span, &query.audit, Arc::clone(progress));
    let mut frame = session::context(limits)?.read_table(Arc::new(table)).map_err(map_error)?;
    if let Some(filter) = filter {
        frame = frame.filter(filter).map_err(map_error)?;
    }
    let frame =
        frame.select(vec![col("fields")]).and_then(|frame| frame.limit(0, Some(rows_max))).map_err(map_error)?;
    let mut stream = frame.execute_stream().await.map_err(map_error)?;
    let mut batches = Vec::new();
    while let Some(batch) = stream.try_next().await.map_err(map_error)? {
        progress.check()?;
        if batch.num_rows() > 0 {
            batches.push(batch);
        }
    }
    Ok(batches)
}

/// Returns the names of all fields of these events.
fn field_names(events: &[RecordBatch]) -> BTreeSet<String> {
    let texts = events.iter().filter_map(|batch| batch.column(0).as_string_opt::<i32>()).flatten().flatten();
    let fields = texts.filter_map(|text| serde_json::from_str::<BTreeMap<String, Value>>(text).ok());
    fields.flat_map(BTreeMap::into_keys).collect()
}

/// Returns the name most similar to the given one, if any is similar enough.
fn closest_name(name: &str, names: impl Iterator<Item = String>) -> Option<String> {
    // `userName` and `user.name` count as the same.
    let normalise = |name: &str| name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect();
    let target: String = normalise(name);
    let ranked = names.map(|name| (levenshtein(&target, &normalise(&name)), name.len(), name));
    let (distance, _, closest) = ranked.min()?;
    (distance <= (target.chars().count() / 3).max(1)).then_some(closest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_hint_suggests_closest_field_for_misspelt_name() {
        let names = ["user", "user.name", "src_endpoint.ip", "operation"].map(str::to_owned);
        let suggest = |name| closest_name(name, names.clone().into_iter());
        for (name, expected) in [("usr", "user"), ("userName", "user.name"), ("opration", "operation")] {
            assert_eq!(suggest(name).as_deref(), Some(expected), "{name}");
        }
        assert_eq!(suggest("colour"), None);
    }
}
