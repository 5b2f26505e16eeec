//! Plans any query, or names the indexes that are missing for it.
//!
//! A filter is expanded into branches, as in disjunctive normal form: every matching record passes all tests of at
//! least one branch. Each branch gets a span of the index that fits it best. Branches only narrow the search; the
//! filter itself decides which records match.

use super::bounds::{IndexFit, index_bounds, is_range};
use super::keys;
use super::query::SortOrder;
use machine::command::{IndexSpan, SearchPlan};
use model::column::ColumnForm;
use model::filter::{Filter, Predicate};
use model::index::{CompareOp, INDEX_FIELDS_MAX, encoded_values_size};
use model::{Column, Index, Table};

/// The number of branches. A part of an `AND` that would multiply them beyond this does not narrow the search.
const BRANCHES_MAX: usize = 256;

type Branch<'a> = Vec<&'a Predicate>;

pub(super) struct QueryPlanner<'a> {
    /// The table, with its visible fields.
    table: &'a Table,
    branches: Vec<Branch<'a>>,
    /// The range of keys that can match, if the filter compares the key.
    key_bounds: Option<(String, Option<String>)>,
    /// The order, without the columns that have one value in all matching records.
    order: SortOrder,
}

/// The properties that the spans of a plan need.
#[derive(Default)]
struct OrderRequirement {
    /// The columns that must follow the shared ones, in their stored directions.
    columns: Vec<Column>,
    /// Whether the key must follow them.
    ends_with_key: bool,
    /// Whether a whole index may be read for its order.
    may_scan: bool,
}

impl<'a> QueryPlanner<'a> {
    pub fn new(table: &'a Table, filter: &'a Filter, order: &SortOrder) -> Self {
        let branches = expand_branches(table, filter);
        let is_constant = |column: &Column| {
            let mut values = branches.iter().map(|branch| {
                let is_equality = |predicate: &&&Predicate| {
                    predicate.compare == CompareOp::Equal && column.eq_ignore_direction(predicate.column())
                };
                branch.iter().find(is_equality).map(|predicate| &predicate.value)
            });
            let first = values.next().flatten();
            first.is_some() && values.all(|value| value == first)
        };
        let columns = order.columns.iter().copied().filter(|column| !is_constant(column)).collect();
        Self {
            table,
            branches,
            key_bounds: filter.uses_key().then(|| keys::filter_key_bounds(filter)),
            order: SortOrder { columns, key_descending: order.key_descending },
        }
    }

    /// Returns the columns that decide the order.
    pub fn into_order_columns(self) -> Vec<Column> {
        self.order.columns
    }

    /// Returns the plans that these indexes allow, the best one first. Any subset of the indexes that contains the
    /// indexes of a plan yields that plan again, so that a list can continue.
    pub fn plans(&self, indexes: &[&Index]) -> Vec<SearchPlan> {
        let preferred = self.is_backwards();
        let has_columns = !self.order.columns.is_empty();
        let directions = if has_columns && self.order.key_descending.is_none() { 2 } else { 1 };
        let merge_plans = |may_scan: bool| -> Vec<SearchPlan> {
            let merge = |backwards: bool| {
                Some(SearchPlan::Merge {
                    spans: self.spans(indexes, &self.order_requirement(backwards, may_scan))?,
                    backwards,
                })
            };
            [preferred, !preferred].into_iter().take(directions).filter_map(merge).collect()
        };
        let mut plans = merge_plans(false);
        if has_columns || self.order.key_descending.is_some() {
            let order = self.order_requirement(preferred, false).columns;
            let backwards = preferred;
            plans.extend(self.spans(indexes, &OrderRequirement::default()).map(|spans| SearchPlan::Sort {
                spans,
                order,
                backwards,
            }));
        }
        // Only equalities leave the entries of an index in the order of their keys.
        let needs_table = || self.branches.iter().any(|branch| equality_columns(branch, &[]).is_empty());
        let (from, to) = self.key_bounds.clone().unwrap_or_default();
        if has_columns {
            plans.extend(merge_plans(true));
        } else if self.key_bounds.is_some() || self.order.key_descending.is_some() && needs_table() {
            plans.push(SearchPlan::Table { from, to, backwards: preferred });
        }
        plans
    }

    /// Returns the columns of the indexes to add, so that a plan without a sort exists. `None` if none would help.
    pub fn missing_indexes(&self, indexes: &[&Index]) -> Option<Vec<Vec<Column>>> {
        let requirement = self.order_requirement(self.is_backwards(), !self.order.columns.is_empty());
        let mut missing = Vec::new();
        for branch in self.branches.iter().filter(|branch| self.best_index(indexes, branch, &requirement).is_none()) {
            let mut columns = equality_columns(branch, &requirement.columns);
            columns.truncate(INDEX_FIELDS_MAX - requirement.columns.len());
            columns.extend(&requirement.columns);
            if requirement.columns.is_empty() && !requirement.ends_with_key && columns.len() < INDEX_FIELDS_MAX {
                let mut ranges =
                    branch.iter().filter(|predicate| is_range(predicate.compare)).map(|predicate| predicate.column());
                let range = ranges.find(|column| can_append_column(&columns, *column));
                columns.extend(range);
            }
            if columns.is_empty() {
                return None;
            }
            if !missing.contains(&columns) {
                missing.push(columns);
            }
        }
        Some(missing)
    }

    /// Returns the leading columns of an index that the session can use. The entries that a record has in a
    /// multi-valued index depend on the size of all its columns, so such an index is of no use with a hidden one.
    pub fn usable_columns<'i>(&self, index: &'i Index) -> &'i [Column] {
        match index.fields.iter().position(|column| self.table.field_by_id(column.field).is_none()) {
            None => &index.fields,
            Some(_) if index.is_multi_valued() => &[],
            Some(count) => &index.fields[..count],
        }
    }

    /// Returns whether an ascending index must be read backwards. The sort direction of the key decides, or else the
    /// direction of the first column.
    fn is_backwards(&self) -> bool {
        self.order.key_descending.or(self.order.columns.first().map(|column| column.descending)).unwrap_or(false)
    }

    fn order_requirement(&self, backwards: bool, may_scan: bool) -> OrderRequirement {
        let stored = |column: &Column| Column { descending: column.descending != backwards, ..*column };
        OrderRequirement {
            columns: self.order.columns.iter().map(stored).collect(),
            ends_with_key: self.order.key_descending.is_some(),
            may_scan,
        }
    }

    /// Returns the spans of all branches, or `None` if one has no index.
    fn spans(&self, indexes: &[&Index], requirement: &OrderRequirement) -> Option<Vec<IndexSpan>> {
        let mut spans = Vec::new();
        for branch in &self.branches {
            let (index, shared_count) = self.best_index(indexes, branch, requirement)?;
            for for_overflow in [false, true].into_iter().take(1 + usize::from(index.is_multi_valued())) {
                let (from, to) = index_bounds(self.usable_columns(index), branch, for_overflow);
                let shared_bytes = u16::try_from(encoded_values_size(&from, shared_count)?).ok()?;
                spans.push(IndexSpan { index: index.id, shared_bytes, from, to });
            }
        }
        Some(coalesce(spans))
    }

    /// Returns the index that fits a branch best, with the number of its columns that the span shares.
    fn best_index<'i>(
        &self,
        indexes: &[&'i Index],
        branch: &[&Predicate],
        requirement: &OrderRequirement,
    ) -> Option<(&'i Index, usize)> {
        let candidates = indexes.iter().filter_map(|index| {
            let columns = self.usable_columns(index);
            let index = *index;
            let (fit, shared_count) = score_index(columns, branch, requirement)?;
            // Entries with hidden fields have to be sorted again.
            Some(((fit, columns.len() == index.fields.len(), index.id), (index, shared_count)))
        });
        candidates.max_by_key(|(rank, _)| *rank).map(|(_, best)| best)
    }
}

/// Returns how well an index fits a branch and the number of its shared columns, if it serves the branch.
fn score_index(columns: &[Column], branch: &[&Predicate], requirement: &OrderRequirement) -> Option<(IndexFit, usize)> {
    let fit = IndexFit::new(columns, branch);
    // Without an equality, no index can serve an order better than one that begins with it.
    let is_useful =
        fit.used_count() > 0 || requirement.may_scan && equality_columns(branch, &requirement.columns).is_empty();
    // A record without any value in a multi-valued column has no entry.
    if !is_useful || columns[fit.used_count()..].iter().any(|column| column.form.is_multi_valued()) {
        return None;
    }
    let is_in_order = |rest: &[Column]| {
        rest.starts_with(&requirement.columns)
            && (!requirement.ends_with_key || rest.len() == requirement.columns.len())
    };
    Some((fit, (0..=fit.equal_count).rev().find(|count| is_in_order(&columns[*count..]))?))
}

/// Returns the columns with an equality that can lead one index, except for those of an order.
fn equality_columns(branch: &[&Predicate], order: &[Column]) -> Vec<Column> {
    let mut columns = Vec::new();
    for column in
        branch.iter().filter(|predicate| predicate.compare == CompareOp::Equal).map(|predicate| predicate.column())
    {
        if can_append_column(&columns, column) && !order.iter().any(|ordered| ordered.eq_ignore_direction(column)) {
            columns.push(column);
        }
    }
    columns
}

/// Returns whether an index with these columns can have another one.
fn can_append_column(columns: &[Column], next: Column) -> bool {
    !columns
        .iter()
        .any(|column| column.eq_ignore_direction(next) || column.form.is_multi_valued() && next.form.is_multi_valued())
}

fn expand_branches<'a>(table: &Table, filter: &'a Filter) -> Vec<Branch<'a>> {
    let is_indexable = |predicate: &Predicate| {
        predicate.form != ColumnForm::Plain
            || table.field_by_id(predicate.field).is_some_and(|field| !field.kind.is_nested())
    };
    match filter {
        Filter::Predicate(predicate) if predicate.compare != CompareOp::NotEqual && is_indexable(predicate) => {
            vec![vec![predicate]]
        }
        Filter::Predicate(_) | Filter::Not(_) | Filter::Key(..) => vec![Vec::new()],
        Filter::Any(parts) => {
            let alternatives: Vec<Branch<'a>> = parts.iter().flat_map(|part| expand_branches(table, part)).collect();
            if alternatives.len() > BRANCHES_MAX || alternatives.iter().any(Vec::is_empty) {
                vec![Vec::new()]
            } else {
                alternatives
            }
        }
        Filter::All(parts) => {
            let mut factors: Vec<Vec<Branch<'a>>> = parts.iter().map(|part| expand_branches(table, part)).collect();
            factors.sort_by_key(Vec::len);
            let mut product: Vec<Branch<'a>> = vec![Vec::new()];
            for factor in &factors {
                if product.len() * factor.len() <= BRANCHES_MAX {
                    let pairs = product.iter().flat_map(|left| factor.iter().map(move |right| (left, right)));
                    product = pairs.map(|(left, right)| [left.as_slice(), right.as_slice()].concat()).collect();
                }
            }
            product
        }
    }
}

/// Joins spans that overlap, so that no entry is read again for each branch.
fn coalesce(mut spans: Vec<IndexSpan>) -> Vec<IndexSpan> {
    spans.sort();
    spans.dedup_by(|next, last| {
        // Spans that only touch may have other shared values.
        let overlaps = (next.index, next.shared_bytes) == (last.index, last.shared_bytes)
            && last.to.as_ref().is_none_or(|to| next.from < *to);
        if overlaps {
            last.to = last.to.take().zip(next.to.take()).map(|(left, right)| left.max(right));
        }
        overlaps
    });
    spans
}
