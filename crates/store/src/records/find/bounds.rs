//! Computes the range of an index that contains all records which pass some tests.
//!
//! An index key is its columns' values in order. So equalities on the leading columns fix a prefix, and comparisons on
//! the next column narrow the range. `prefix_end` returns the first key after all keys with a prefix.

use model::filter::Predicate;
use model::index::{
    CompareOp, OVERFLOW_TAG, append_column_value, append_prefix, append_type_tag, append_value, invert, prefix_end,
};
use model::{Column, Value};

/// The degree to which tests narrow an index. More is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct IndexFit {
    /// The number of leading columns with an equality.
    pub equal_count: usize,
    /// Whether the next column has a range.
    pub has_range: bool,
}

impl IndexFit {
    pub fn new(columns: &[Column], predicates: &[&Predicate]) -> Self {
        let equal_count = equal_prefix(columns, predicates).len();
        Self {
            equal_count,
            has_range: columns.get(equal_count).is_some_and(|next| !range_predicates(*next, predicates).is_empty()),
        }
    }

    /// Returns the number of leading columns that narrow the range.
    pub fn used_count(self) -> usize {
        self.equal_count + usize::from(self.has_range)
    }
}

/// Returns the equalities on the leading columns of an index, in index order.
pub(super) fn equal_prefix<'a>(columns: &[Column], predicates: &[&'a Predicate]) -> Vec<&'a Predicate> {
    let equality = |column: &Column| {
        predicates
            .iter()
            .copied()
            .find(|predicate| predicate.compare == CompareOp::Equal && column.eq_ignore_direction(predicate.column()))
    };
    columns.iter().map_while(equality).collect()
}

pub(super) const fn is_range(compare: CompareOp) -> bool {
    !matches!(compare, CompareOp::Equal | CompareOp::NotEqual)
}

/// Returns the tests that narrow the range of a column.
fn range_predicates<'a>(column: Column, predicates: &[&'a Predicate]) -> Vec<&'a Predicate> {
    let matching = predicates
        .iter()
        .copied()
        .filter(|predicate| is_range(predicate.compare) && column.eq_ignore_direction(predicate.column()));
    match column.form.is_multi_valued() {
        // Each test may hold for another value, so only one counts: the longest prefix.
        true => matching.max_by_key(|predicate| predicate.value.size_bytes()).into_iter().collect(),
        false => matching.collect(),
    }
}

/// Returns index keys `from..to` that include all matching records, and maybe others; `None` is unbounded. In a
/// multi-valued index, `for_overflow` selects between the records that have [`OVERFLOW_TAG`] and all others.
pub(super) fn index_bounds(
    columns: &[Column],
    predicates: &[&Predicate],
    for_overflow: bool,
) -> (Vec<u8>, Option<Vec<u8>>) {
    let mut prefix = Vec::new();
    let equal = equal_prefix(columns, predicates);
    let overflows = |column: &Column| for_overflow && column.form.is_multi_valued();
    for (column, predicate) in columns.iter().zip(&equal) {
        match overflows(column) {
            true => prefix.push(OVERFLOW_TAG),
            false => append_column_value(&mut prefix, *column, &predicate.value),
        }
    }
    let next = columns.get(equal.len());
    prefix.extend(next.is_some_and(overflows).then_some(OVERFLOW_TAG));
    let mut from = prefix.clone();
    let mut to = prefix_end(prefix.clone());
    let Some(next) = next.filter(|next| !overflows(next)) else { return (from, to) };
    for predicate in range_predicates(*next, predicates) {
        let [low, high] = comparison_bounds(*next, predicate).map(|end| [prefix.as_slice(), end.as_slice()].concat());
        from = from.max(low);
        to = match (to, prefix_end(high)) {
            (Some(to), Some(high)) => Some(to.min(high)),
            (to, high) => to.or(high),
        };
    }
    (from, to)
}

/// Returns the key prefixes of the first and the last value in a column that may satisfy a comparison.
fn comparison_bounds(column: Column, predicate: &Predicate) -> [Vec<u8>; 2] {
    // `kind` is the prefix of all values of this type. It bounds the open side of a comparison.
    let mut kind = Vec::new();
    let mut value = Vec::new();
    append_type_tag(&mut kind, &predicate.value);
    match (predicate.compare, &predicate.value) {
        (CompareOp::Prefix, Value::Text(text)) => append_prefix(&mut value, text),
        (_, operand) => append_value(&mut value, operand),
    }
    let mut ends = match predicate.compare {
        CompareOp::Less | CompareOp::LessOrEqual => [kind, value],
        CompareOp::Greater | CompareOp::GreaterOrEqual => [value, kind],
        _ => [value.clone(), value],
    };
    if column.descending {
        ends.reverse();
        for end in &mut ends {
            invert(end);
        }
    }
    ends
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::FieldId;
    use model::column::ColumnForm;

    #[test]
    fn index_scan_bounds_match_comparison_operator() {
        let numbers = [Value::Null, Value::Int(i64::MIN), Value::Int(-1), Value::Int(0), Value::Int(i64::MAX)];
        let compares =
            [CompareOp::Less, CompareOp::LessOrEqual, CompareOp::Greater, CompareOp::GreaterOrEqual, CompareOp::Equal];
        for (compare, descending) in compares.into_iter().flat_map(|compare| [(compare, false), (compare, true)]) {
            let column = Column { field: FieldId::new(1), form: ColumnForm::Plain, descending };
            for operand in &numbers {
                let predicate = Predicate { field: column.field, form: column.form, compare, value: operand.clone() };
                let (from, to) = index_bounds(&[column], &[&predicate], false);
                for value in &numbers {
                    let mut key = Vec::new();
                    append_column_value(&mut key, column, value);
                    let is_inside = key >= from && to.as_ref().is_none_or(|to| key < *to);
                    assert_eq!(
                        is_inside,
                        compare.evaluate(value, operand) || value == operand,
                        "{value:?} {predicate:?}"
                    );
                }
            }
        }
    }
}
