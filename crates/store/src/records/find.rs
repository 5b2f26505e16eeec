//! Chooses the indexes and the plan for a query among those of this region, or explains why there is none.
//!
//! A list keeps its plan from page to page: its cursors contain the ids of the indexes, and a hash of the plan.

mod bounds;
mod keys;
mod planner;
mod query;
mod simple;

pub(super) use keys::prefix_end;
pub(super) use query::{ParsedQuery, ResolvedQuery};

use super::cursor::{CursorScope, invalid_token, outdated_token};
use api::ApiResult;
use api::problem::Problem;
use machine::command::{IndexRange, RecordSearch, RecordSelection, SearchPlan, TextOrder};
use machine::control::table::TableDetails;
use machine::reads::reader::PartitionReader;
use machine::records::index::{IndexPhase, IndexState};
use model::codec::encode;
use model::column::ColumnForm;
use model::filter::Filter;
use model::{Column, FieldId, FieldKind, Index, Record};
use planner::QueryPlanner;
use query::SortOrder;
use replica::auth::authorize::AuthorizedTable;
use replica::problems::internal_problem;
use replica::release::mask::visible_ids;
use std::collections::BTreeSet;

/// The number of hexadecimal digits of the hashes in positions.
const HASH_DIGITS: usize = 16;
/// The first character of a cursor in a [`SearchPlan`]. A cursor in a single index range starts with a digit.
pub(super) const PLAN_CURSOR_PREFIX: char = '~';

/// A query, and the indexes that the region has of its table.
pub(super) struct IndexSelector<'a> {
    pub target: &'a AuthorizedTable,
    pub index_states: &'a [IndexState],
    pub query: &'a ResolvedQuery,
}

impl IndexSelector<'_> {
    /// Returns the range of one plain index that serves the query, if there is one, with that index. `pinned_index` is
    /// the index that earlier pages used.
    pub fn simple_range(&self, pinned_index: Option<u16>) -> ApiResult<Option<(IndexRange, &Index)>> {
        let Some(predicates) = self.query.simple_predicates() else { return Ok(None) };
        let order = self.query.order.columns.first().copied();
        pinned_index.map_or(Ok(()), |pinned_index| check_pinned_index(self.target, pinned_index))?;
        let mut ready = self.ready_indexes();
        ready.retain(|index| pinned_index.is_none_or(|pinned_index| index.id == pinned_index));
        match simple::choose_index(self.target, &ready, &predicates, order) {
            Some(index) => Ok(Some((simple::index_range(self.target, index, &predicates, order), index))),
            None if pinned_index.is_some() => Err(index_building_error()),
            None => Ok(None),
        }
    }

    /// Returns [`Self::simple_range`] for a count, which reads no record if the bounds guarantee all conditions.
    pub fn range_for_count(&self) -> ApiResult<Option<IndexRange>> {
        let selected = self.simple_range(None)?.zip(self.query.simple_predicates());
        Ok(selected.map(|((range, index), predicates)| simple::drop_covered_conditions(index, &predicates, range)))
    }

    /// Returns the plans for a first page, the best one first.
    pub fn plans(&self) -> Vec<SearchPlan> {
        self.planner().plans(&self.ready_indexes())
    }

    pub fn build_search(&self, plan: SearchPlan, after: Option<Vec<u8>>, limit: usize) -> RecordSearch {
        let filter = self.query.filter.clone();
        let evolved = self.target.field_histories().clone();
        RecordSearch { plan, filter, evolved, after, limit: u32::try_from(limit).unwrap_or(u32::MAX) }
    }

    /// Returns the order of the query if it sorts by texts or bytes, of which indexes store only a prefix.
    pub fn text_order(&self, next: Option<&str>) -> Option<TextOrder> {
        let columns = self.planner().into_order_columns();
        let table = &self.target.table;
        let mut fields = columns.iter().filter_map(|column| table.field_by_id(column.field));
        let has_texts = fields.any(|field| matches!(field.kind, FieldKind::Text | FieldKind::Bytes));
        has_texts.then(|| TextOrder {
            columns,
            evolved: self.target.field_histories().clone(),
            next: next.map(str::to_owned),
        })
    }

    /// Returns the prefix of the cursors in a plan: `~HASH,INDEX,… `.
    pub fn cursor_prefix(&self, plan: &SearchPlan) -> String {
        let ids: BTreeSet<u16> = plan.spans().iter().map(|span| span.index).collect();
        // The order of entries depends on the number of visible columns too.
        let planner = self.planner();
        let indexes = ids.iter().filter_map(|id| self.index(*id));
        let visible: Vec<usize> = indexes.map(|index| planner.usable_columns(index).len()).collect();
        let ids: Vec<String> = ids.iter().map(u16::to_string).collect();
        format!("{PLAN_CURSOR_PREFIX}{},{} ", short_hash(&encode(&(plan, visible))), ids.join(","))
    }

    /// Parses a cursor, and returns its plan and the position in that plan.
    pub fn resume(&self, position: &str) -> ApiResult<(SearchPlan, Vec<u8>)> {
        let (prefix, after) = position.split_once(' ').ok_or_else(invalid_token)?;
        let ids: Result<Vec<u16>, _> = prefix.split(',').skip(1).filter(|id| !id.is_empty()).map(str::parse).collect();
        let (ids, after) = ids.ok().zip(hex::decode(after).ok()).ok_or_else(invalid_token)?;
        ids.iter().try_for_each(|id| check_pinned_index(self.target, *id))?;
        let mut ready = self.ready_indexes();
        ready.retain(|index| ids.contains(&index.id));
        if ready.len() < ids.len() {
            return Err(index_building_error());
        }
        let mut plans = self.planner().plans(&ready).into_iter().chain([full_scan_plan()]);
        let plan = plans.find(|plan| self.cursor_prefix(plan).trim_end() == prefix);
        Ok((plan.ok_or_else(|| outdated_token("the order of this list has changed"))?, after))
    }

    /// Returns the error for a query that has no plan. If `may_sort` is false, plans that sort do not count.
    pub fn no_plan_error(&self, may_sort: bool) -> Problem {
        let planner = self.planner();
        let AuthorizedTable { tenant, table, .. } = self.target;
        let stored =
            self.index_states.iter().filter(|state| state.phase != IndexPhase::Dropped).map(|state| &state.index);
        if planner.plans(&stored.collect::<Vec<_>>()).iter().any(|plan| may_sort || !plan.is_sort()) {
            return index_building_error();
        }
        let parameter = if self.query.filter == Filter::EVERYTHING { "order" } else { "filter" };
        let Some(missing) = planner.missing_indexes(&self.ready_indexes()) else {
            let advice = "add a condition other than '!=' and NOT, to each side of an OR, or ask for order=key";
            return Problem::invalid(parameter, format!("this would read the whole table: {advice}"));
        };
        let column_name =
            |column: &Column| table.field_by_id(column.field).map(|field| column.with_name(&field.name).to_string());
        let names: Vec<Vec<String>> =
            missing.iter().map(|index| index.iter().filter_map(column_name).collect()).collect();
        let indexes = serde_json::json!({"add_indexes": names});
        let path = format!("{}/tables/{}", tenant.name, table.name);
        let reason =
            if may_sort { "it would read the whole table" } else { "its records cannot be sorted without one" };
        let message = format!("no index serves this, and {reason}; PATCH /v1/tenants/{path} with {indexes} adds one");
        Problem::invalid(parameter, message)
    }

    fn planner(&self) -> QueryPlanner<'_> {
        QueryPlanner::new(&self.target.table, &self.query.filter, &self.query.order)
    }

    fn index(&self, id: u16) -> Option<&Index> {
        self.index_states.iter().map(|state| &state.index).find(|index| index.id == id)
    }

    fn ready_indexes(&self) -> Vec<&Index> {
        // A change of a field's type replaces its indexes, and this region may still store the old ones.
        let defined = self.target.details.as_ref().map_or(&[][..], |details| &details.indexes);
        let ready = self.index_states.iter().filter(|state| state.phase == IndexPhase::Ready).map(|state| &state.index);
        ready.filter(|index| defined.iter().any(|defined_index| defined_index.id == index.id)).collect()
    }
}

/// Returns the next matching records as they are stored, in a stable order, and the `after` for the next call. A call
/// may return no records although more follow. It blocks, does not audit, and includes restricted records.
pub(crate) fn scan(
    reader: &PartitionReader,
    target: &AuthorizedTable,
    filter: Option<&Filter>,
    after: Option<&[u8]>,
    limit: usize,
) -> ApiResult<(Vec<(String, Record)>, Option<Vec<u8>>)> {
    let tenant = target.tenant.id;
    let table = target.table.id;
    let mut index_states =
        reader.indexes(tenant, table).map_err(|error| internal_problem("the indexes cannot be read", &error))?;
    // Entries with hidden fields would have to be sorted again, which can fail.
    index_states
        .retain(|state| state.index.fields.iter().all(|column| target.table.field_by_id(column.field).is_some()));
    let query = ResolvedQuery { filter: filter.cloned().unwrap_or(Filter::EVERYTHING), order: SortOrder::default() };
    let selector = IndexSelector { target, index_states: &index_states, query: &query };
    let (plan, after) = match after {
        Some(position) => {
            selector.resume(&String::from_utf8_lossy(position)).map(|(plan, after)| (plan, Some(after)))?
        }
        None => (selector.plans().into_iter().next().unwrap_or_else(full_scan_plan), None),
    };
    let prefix = selector.cursor_prefix(&plan);
    let select =
        with_mask(RecordSelection::Search(Box::new(selector.build_search(plan, after, limit))), visible_ids(target));
    let page =
        reader.read(tenant, table, &select).map_err(|error| internal_problem("records cannot be read", &error))?;
    Ok((page.records, page.next_cursor.map(|last| format!("{prefix}{last}").into_bytes())))
}

/// Returns a selection for a caller with the field mask `fields`.
pub(super) fn with_mask(select: RecordSelection, fields: Option<BTreeSet<FieldId>>) -> RecordSelection {
    match fields {
        Some(fields) => RecordSelection::Masked(Box::new(select), fields),
        None => select,
    }
}

/// Refuses to continue a list whose index was dropped. An id from `next_index` on was not dropped: this node just does
/// not know it yet.
pub(super) fn check_pinned_index(target: &AuthorizedTable, pinned_index: u16) -> ApiResult<()> {
    let is_gone = |details: &TableDetails| {
        pinned_index < details.next_index
            && details.indexes.iter().all(|defined_index| defined_index.id != pinned_index)
    };
    match target.details.as_deref().is_some_and(is_gone) {
        true => Err(outdated_token("the index of this list was dropped, or rebuilt for another type")),
        false => Ok(()),
    }
}

/// Returns the cursor scope of a list that names fields: a hash of their ids and types.
pub(super) fn fields_scope(target: &AuthorizedTable, names: &[&str]) -> CursorScope {
    let fields: Vec<_> =
        names.iter().map(|name| target.table.field(name).map(|field| (field.id, field.kind))).collect();
    let mismatch_message = "a field that this list names was renamed, retired or hidden, or has another type";
    CursorScope { id: short_hash(&encode(&fields)), mismatch_message }
}

fn short_hash(bytes: &[u8]) -> String {
    blake3::hash(bytes).to_hex()[..HASH_DIGITS].to_owned()
}

fn full_scan_plan() -> SearchPlan {
    SearchPlan::Table { from: String::new(), to: None, backwards: false }
}

fn index_building_error() -> Problem {
    Problem::conflict("the required index is being built: retry when it is ready")
}

/// Returns the index range for a filter that tests only the first field of that index.
pub(crate) fn plain_range(reader: &PartitionReader, target: &AuthorizedTable, filter: &Filter) -> Option<IndexRange> {
    let mut index_states = reader.indexes(target.tenant.id, target.table.id).ok()?;
    let is_plain = |column: &Column| {
        column.form == ColumnForm::Plain
            && target.table.field_by_id(column.field).is_some_and(|field| !field.kind.is_nested())
    };
    index_states.retain(|state| state.index.fields.iter().all(is_plain));
    let query = ResolvedQuery { filter: filter.clone(), order: SortOrder::default() };
    let selector = IndexSelector { target, index_states: &index_states, query: &query };
    let (range, index) = selector.simple_range(None).ok()??;
    let first = index.fields.first()?.field;
    (!range.descending && range.conditions.iter().all(|condition| condition.field == first)).then_some(range)
}
