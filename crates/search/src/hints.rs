//! Hints about likely mistakes in a query: a field that no event has or, if nothing was found, an exact comparison
//! where a substring would have matched.
//!
//! Only events that the caller may see are examined, so hints reveal nothing about others.

use super::scan::EventsTable;
use super::{ArchiveError, SearchLimits, SearchProgress, SearchQuery, ask, functions, session};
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
const FIELDS_MAX: usize = 3;
/// The number of events that are sampled for field names to suggest.
const SAMPLE_MAX: usize = 500;

/// Returns the hints for a query that found these rows.
pub(super) async fn find(
    snapshot: &Snapshot,
    question: &SearchQuery,
    text: &str,
    rows: &[Value],
    limits: SearchLimits,
    progress: &Arc<SearchProgress>,
) -> Result<Vec<String>, ArchiveError> {
    let sample = async |expr: Option<Expr>, rows: usize| sample(snapshot, question, expr, rows, limits, progress).await;
    let mut notes = Vec::new();
    let is_unseen = |name: &String| rows.iter().all(|row| row["fields"].get(name).is_none());
    for name in ask::non_column_fields(text).into_iter().filter(is_unseen).take(FIELDS_MAX) {
        let has_it = functions::field().call(vec![col("fields"), lit(name.as_str())]).is_not_null();
        if sample(Some(has_it), 1).await?.is_empty() {
            let names = names(&sample(None, SAMPLE_MAX).await?);
            let like = nearest(&name, ask::known_names().chain(names));
            let meant = like.map(|like| format!(": did you mean {like}?")).unwrap_or_default();
            notes.push(format!("no event here has a field '{name}'{meant}"));
        }
    }
    // If nothing was found and no field is unknown, try the query with `*` around its values.
    if let Some(wide) = ask::widened(text).filter(|_| rows.is_empty() && notes.is_empty())
        && !sample(ask::parse(&wide)?, 1).await?.is_empty()
    {
        notes.push(format!("a field must match its whole value, and * matches any text: {wide} finds events"));
    }
    notes.extend(ask::likely_slips(text).filter(|_| rows.is_empty()));
    Ok(notes)
}

/// Reads the fields of up to `rows_max` matching events, in any order.
async fn sample(
    snapshot: &Snapshot,
    question: &SearchQuery,
    expr: Option<Expr>,
    rows_max: usize,
    limits: SearchLimits,
    progress: &Arc<SearchProgress>,
) -> Result<Vec<RecordBatch>, ArchiveError> {
    let map_error = |error| map_error(error, limits);
    let table = EventsTable::new(snapshot.clone(), question.span, &question.audit, Arc::clone(progress));
    let mut frame = session::context(limits)?.read_table(Arc::new(table)).map_err(map_error)?;
    if let Some(expr) = expr {
        frame = frame.filter(expr).map_err(map_error)?;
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
fn names(events: &[RecordBatch]) -> BTreeSet<String> {
    let texts = events.iter().filter_map(|batch| batch.column(0).as_string_opt::<i32>()).flatten().flatten();
    let fields = texts.filter_map(|text| serde_json::from_str::<BTreeMap<String, Value>>(text).ok());
    fields.flat_map(BTreeMap::into_keys).collect()
}

/// Returns the name most similar to the given one, if any is similar enough.
fn nearest(name: &str, names: impl Iterator<Item = String>) -> Option<String> {
    // `userName` and `user.name` count as the same.
    let plain = |name: &str| name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect();
    let wanted: String = plain(name);
    let rated = names.map(|name| (levenshtein(&wanted, &plain(&name)), name.len(), name));
    let (edits, _, like) = rated.min()?;
    (edits <= (wanted.chars().count() / 3).max(1)).then_some(like)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_name_has_its_nearest() {
        let names = ["user", "user.name", "src_endpoint.ip", "operation"].map(str::to_owned);
        let nearest = |name| nearest(name, names.clone().into_iter());
        for (name, like) in [("usr", "user"), ("userName", "user.name"), ("opration", "operation")] {
            assert_eq!(nearest(name).as_deref(), Some(like), "{name}");
        }
        assert_eq!(nearest("colour"), None);
    }
}
