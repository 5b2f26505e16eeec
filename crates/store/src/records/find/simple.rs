//! Plans the queries that one range of one plain index serves. Nodes of all releases can execute these plans.

use super::bounds::{IndexFit, equal_prefix, index_bounds};
use machine::command::IndexRange;
use model::filter::Predicate;
use model::index::{CompareOp, Condition, TEXT_BYTES_MAX};
use model::{Column, Index, Value};
use replica::auth::authorize::AuthorizedTable;

/// Returns the index that fits best, unless none does or it is not plain.
pub(super) fn choose_index<'a>(
    target: &AuthorizedTable,
    indexes: &[&'a Index],
    predicates: &[&Predicate],
    order: Option<Column>,
) -> Option<&'a Index> {
    // An index with hidden fields serves as one on the fields before them, but its entries have to be sorted again.
    let is_visible = |index: &Index| index.fields.iter().all(|column| target.mask.allows(column.field));
    let single_valued = indexes.iter().copied().filter(|index| !index.is_multi_valued());
    let candidates = single_valued.filter_map(|index| Some((score_index(&index.fields, predicates, order)?, index)));
    let (_, best) = candidates.max_by_key(|(fit, index)| (*fit, is_visible(index), index.is_plain()))?;
    best.is_plain().then_some(best)
}

/// Returns the range of an index that has the matching records, without a limit.
pub(super) fn index_range(
    target: &AuthorizedTable,
    index: &Index,
    predicates: &[&Predicate],
    order: Option<Column>,
) -> IndexRange {
    let (from, to) = index_bounds(&index.fields, predicates, false);
    let condition = |predicate: &&Predicate| Condition {
        field: predicate.field,
        compare: predicate.compare,
        value: predicate.value.clone(),
    };
    IndexRange {
        index: index.id,
        from,
        to,
        descending: order.is_some_and(|order| order.descending),
        conditions: predicates.iter().map(condition).collect(),
        evolved: target.field_histories().clone(),
        ..IndexRange::default()
    }
}

/// Drops the conditions that the bounds of a [`index_range`] guarantee, so that its records need not be read.
pub(super) fn drop_covered_conditions(index: &Index, predicates: &[&Predicate], mut range: IndexRange) -> IndexRange {
    let equalities = equal_prefix(&index.fields, predicates);
    // Index entries contain only a prefix of long values.
    let is_untruncated =
        |value: &Value| !matches!(value, Value::Text(_) | Value::Bytes(_)) || value.size_bytes() < TEXT_BYTES_MAX;
    let is_covered = |condition: &Condition| match condition.compare {
        CompareOp::Equal => {
            equalities.iter().any(|predicate| predicate.field == condition.field && predicate.value == condition.value)
        }
        // The bounds include the value itself.
        CompareOp::LessOrEqual | CompareOp::GreaterOrEqual | CompareOp::Prefix => {
            index.fields.get(equalities.len()).is_some_and(|next| next.field == condition.field)
        }
        CompareOp::NotEqual | CompareOp::Less | CompareOp::Greater => false,
    };
    range.conditions.retain(|condition| !(is_covered(condition) && is_untruncated(&condition.value)));
    range
}

/// Scores an index. Returns `None` if it does not narrow the scan, or cannot provide the order.
fn score_index(columns: &[Column], predicates: &[&Predicate], order: Option<Column>) -> Option<IndexFit> {
    let fit = IndexFit::new(columns, predicates);
    let is_in_order =
        order.is_none_or(|order| columns.iter().take(fit.equal_count + 1).any(|item| item.eq_ignore_direction(order)));
    // Without an equality, no index can serve an order better than one that begins with its field.
    let is_for_order = order.is_some() && predicates.iter().all(|item| item.compare != CompareOp::Equal);
    (is_in_order && (is_for_order || fit.used_count() > 0)).then_some(fit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::FieldId;

    #[test]
    fn index_is_usable_when_leading_columns_match_query() {
        let [name, city, age] = [1, 2, 3].map(|id| Column::from(FieldId::new(id)));
        let predicate =
            |column: Column, compare, value| Predicate { field: column.field, form: column.form, compare, value };
        let basel = predicate(city, CompareOp::Equal, Value::Text("Basel".into()));
        let old = predicate(age, CompareOp::Greater, Value::Int(60));
        let has_name = predicate(name, CompareOp::NotEqual, Value::Null);
        let both = [&basel, &old];
        let fits = |equal_count, has_range| Some(IndexFit { equal_count, has_range });
        assert_eq!(score_index(&[city, age], &both, None), fits(1, true));
        assert_eq!(score_index(&[city], &both, None), fits(1, false));
        assert_eq!(score_index(&[age, city], &both, None), fits(0, true));
        assert_eq!(score_index(&[name, city], &both, None), None, "all names would be read");
        assert_eq!(score_index(&[city, name], &[&basel], Some(name)), fits(1, false));
        assert_eq!(score_index(&[city, age], &both, Some(name)), None, "the index has another order");
        assert_eq!(score_index(&[name], &[], Some(name)), fits(0, false));
        assert_eq!(score_index(&[name], &[&old], Some(name)), fits(0, false), "no index can serve this order better");
        assert_eq!(score_index(&[name], &[&has_name], None), None);
    }
}
