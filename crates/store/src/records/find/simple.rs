//! Plans the queries that one range of one plain index serves. Nodes of all releases can execute these plans.

use super::bounds::{Fit, bounds, equal_prefix};
use machine::command::IndexRange;
use model::filter::Predicate;
use model::index::{CompareOp, Condition, TEXT_BYTES_MAX};
use model::{Column, Index, Value};
use replica::auth::authorize::AuthorizedTable;

/// Returns the index that fits best, unless none does or it is not plain.
pub(super) fn choose<'a>(
    target: &AuthorizedTable,
    indexes: &[&'a Index],
    tests: &[&Predicate],
    order: Option<Column>,
) -> Option<&'a Index> {
    // An index with hidden fields serves as one on the fields before them, but its entries have to be sorted again.
    let is_visible = |index: &Index| index.fields.iter().all(|column| target.mask.allows(column.field));
    let single = indexes.iter().copied().filter(|index| !index.is_multi_valued());
    let fitting = single.filter_map(|index| Some((fit(&index.fields, tests, order)?, index)));
    let (_, best) = fitting.max_by_key(|(fit, index)| (*fit, is_visible(index), index.is_plain()))?;
    best.is_plain().then_some(best)
}

/// Returns the range of an index that has the matching records, without a limit.
pub(super) fn range(
    target: &AuthorizedTable,
    index: &Index,
    tests: &[&Predicate],
    order: Option<Column>,
) -> IndexRange {
    let (from, to) = bounds(&index.fields, tests, false);
    let condition =
        |test: &&Predicate| Condition { field: test.field, compare: test.compare, value: test.value.clone() };
    IndexRange {
        index: index.id,
        from,
        to,
        descending: order.is_some_and(|order| order.descending),
        conditions: tests.iter().map(condition).collect(),
        evolved: target.evolved_fields().clone(),
        ..IndexRange::default()
    }
}

/// Drops the conditions that the bounds of a [`range`] guarantee, so that its records need not be read.
pub(super) fn drop_covered(index: &Index, tests: &[&Predicate], mut range: IndexRange) -> IndexRange {
    let exact = equal_prefix(&index.fields, tests);
    // Index entries contain only a prefix of long values.
    let is_untruncated =
        |value: &Value| !matches!(value, Value::Text(_) | Value::Bytes(_)) || value.size_bytes() < TEXT_BYTES_MAX;
    let is_covered = |one: &Condition| match one.compare {
        CompareOp::Equal => exact.iter().any(|test| test.field == one.field && test.value == one.value),
        // The bounds include the value itself.
        CompareOp::LessOrEqual | CompareOp::GreaterOrEqual | CompareOp::Prefix => {
            index.fields.get(exact.len()).is_some_and(|next| next.field == one.field)
        }
        CompareOp::NotEqual | CompareOp::Less | CompareOp::Greater => false,
    };
    range.conditions.retain(|one| !(is_covered(one) && is_untruncated(&one.value)));
    range
}

/// Scores an index. Returns `None` if it does not narrow the scan, or cannot provide the order.
fn fit(columns: &[Column], tests: &[&Predicate], order: Option<Column>) -> Option<Fit> {
    let fit = Fit::of(columns, tests);
    let is_in_order =
        order.is_none_or(|order| columns.iter().take(fit.equal_count + 1).any(|one| one.eq_ignore_direction(order)));
    // Without an equality, no index can serve an order better than one that begins with its field.
    let is_for_order = order.is_some() && tests.iter().all(|one| one.compare != CompareOp::Equal);
    (is_in_order && (is_for_order || fit.used_count() > 0)).then_some(fit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::FieldId;

    #[test]
    fn an_index_fits_if_it_begins_with_what_is_asked() {
        let [name, city, age] = [1, 2, 3].map(|id| Column::from(FieldId::new(id)));
        let is = |column: Column, compare, value| Predicate { field: column.field, form: column.form, compare, value };
        let basel = is(city, CompareOp::Equal, Value::Text("Basel".into()));
        let old = is(age, CompareOp::Greater, Value::Int(60));
        let named = is(name, CompareOp::NotEqual, Value::Null);
        let both = [&basel, &old];
        let some = |equal_count, has_range| Some(Fit { equal_count, has_range });
        assert_eq!(fit(&[city, age], &both, None), some(1, true));
        assert_eq!(fit(&[city], &both, None), some(1, false));
        assert_eq!(fit(&[age, city], &both, None), some(0, true));
        assert_eq!(fit(&[name, city], &both, None), None, "all names would be read");
        assert_eq!(fit(&[city, name], &[&basel], Some(name)), some(1, false));
        assert_eq!(fit(&[city, age], &both, Some(name)), None, "the index has another order");
        assert_eq!(fit(&[name], &[], Some(name)), some(0, false));
        assert_eq!(fit(&[name], &[&old], Some(name)), some(0, false), "no index can serve this order better");
        assert_eq!(fit(&[name], &[&named], None), None);
    }
}
