//! The query planner: selects the index that serves a filter and an order, and the range to scan in it.
//!
//! An index key is its fields' values in order (`append`). So equality conditions on the leading fields fix a prefix,
//! and comparisons on the next field narrow the range. `after_all` returns the first key after all with a prefix.

use super::cursor::{Basis, outdated};
use api::ApiResult;
use api::problem::{Problem, Violation};
use api::types::{Condition as Requested, KeyRange};
use machine::command::IndexRange;
use machine::control::table::TableDetails;
use machine::index::{IndexState, Phase};
use model::codec::encode;
use model::index::{Compare, Condition, TEXT_BYTES_MAX, after_all, append, append_kind, append_prefix};
use model::{Field, FieldId, FieldKind, Value};
use replica::auth::authorize::Target;

/// The number of hexadecimal digits of the hash in [`fields_basis`].
const BASIS_DIGITS: usize = 16;

/// Returns a range of the index that fits a list best, or of `pinned`, the index of its earlier pages. A list that no
/// index serves would read the whole table, so it is refused.
pub(super) fn by_index(
    target: &Target,
    indexes: &[IndexState],
    range: &KeyRange,
    pinned: Option<u16>,
) -> ApiResult<IndexRange> {
    let conditions = conditions(target, &range.filter)?;
    let field = |name: &String| {
        target.table.field(name).ok_or_else(|| Problem::invalid("order", format!("there is no field '{name}'")))
    };
    let order = range.order.as_ref().map(field).transpose()?.map(|field| field.id);
    let fitting = |state: &&IndexState| fit(&state.index.fields, &conditions, order).is_some();
    // A change of a field's type replaces its indexes, and this region may still store the old ones.
    let defined = target.details.as_ref().map_or(&[][..], |details| &details.indexes);
    let is_present = |state: &IndexState| defined.iter().any(|index| index.id == state.index.id);
    pinned.map_or(Ok(()), |pinned| check_pinned(target, pinned))?;
    // An index with hidden fields serves as one on the fields before them, but its entries have to be sorted again.
    let is_visible = |state: &IndexState| state.index.fields.iter().all(|id| target.mask.allows(*id));
    let best = indexes
        .iter()
        .filter(fitting)
        .filter(|state| state.phase == Phase::Ready && is_present(state))
        .filter(|state| pinned.is_none_or(|pinned| state.index.id == pinned))
        .max_by_key(|state| (fit(&state.index.fields, &conditions, order), is_visible(state)));
    let Some(IndexState { index, .. }) = best else {
        let is_building = pinned.is_some() || indexes.iter().filter(fitting).any(|state| state.phase != Phase::Dropped);
        return Err(no_index_error(target, &conditions, order, is_building));
    };
    let (from, to) = bounds(&index.fields, &conditions);
    Ok(IndexRange {
        index: index.id,
        from,
        to,
        after: None,
        descending: range.descending,
        conditions,
        evolved: target.evolved().clone(),
        limit: u32::try_from(range.limit).unwrap_or(u32::MAX),
    })
}

/// Refuses to continue a list whose index was dropped. An id from `next_index` on is only unknown here so far.
pub(super) fn check_pinned(target: &Target, pinned: u16) -> ApiResult<()> {
    let is_gone =
        |details: &TableDetails| pinned < details.next_index && details.indexes.iter().all(|one| one.id != pinned);
    match target.details.as_deref().is_some_and(is_gone) {
        true => Err(outdated("the index of this list was dropped, or rebuilt for another type")),
        false => Ok(()),
    }
}

/// Returns the basis of a list that names fields: a hash of their ids and types.
pub(super) fn fields_basis<'a>(target: &Target, names: impl Iterator<Item = &'a String>) -> Basis {
    let fields: Vec<_> = names.map(|name| target.table.field(name).map(|field| (field.id, field.kind))).collect();
    let id = blake3::hash(&encode(&fields)).to_hex()[..BASIS_DIGITS].to_owned();
    Basis { id, mismatch: "a field that this list names was renamed, retired or hidden, or has another type" }
}

/// Drops the conditions that the bounds of a range guarantee, so that its records need not be read.
pub(super) fn drop_covered(indexes: &[IndexState], mut range: IndexRange) -> IndexRange {
    let Some(state) = indexes.iter().find(|state| state.index.id == range.index) else { return range };
    let fields = &state.index.fields;
    let exact: Vec<Condition> = equal_prefix(fields, &range.conditions).cloned().collect();
    // Index entries contain only a prefix of long values.
    let is_untruncated =
        |value: &Value| !matches!(value, Value::Text(_) | Value::Bytes(_)) || value.size_bytes() < TEXT_BYTES_MAX;
    let is_covered = |one: &Condition| match one.compare {
        Compare::Equal => exact.contains(one),
        // The bounds include the value itself.
        Compare::LessOrEqual | Compare::GreaterOrEqual | Compare::Prefix => fields.get(exact.len()) == Some(&one.field),
        Compare::NotEqual | Compare::Less | Compare::Greater => false,
    };
    range.conditions.retain(|one| !(is_covered(one) && is_untruncated(&one.value)));
    range
}

/// Converts conditions: names become ids, and texts become values. The error lists all violations.
fn conditions(target: &Target, requested: &[Requested]) -> ApiResult<Vec<Condition>> {
    let (mut conditions, mut violations) = (Vec::with_capacity(requested.len()), Vec::new());
    for request in requested {
        let found = target.table.field(&request.field).ok_or_else(|| "there is no such field".to_owned());
        match found.and_then(|field| Ok((field.id, value(field, request)?))) {
            Ok((field, value)) => conditions.push(Condition { field, compare: request.compare, value }),
            Err(message) => violations.push(Violation { at: format!("filter.{}", request.field), message }),
        }
    }
    if violations.is_empty() { Ok(conditions) } else { Err(Problem::Invalid { violations }) }
}

fn value(field: &Field, request: &Requested) -> Result<Value, String> {
    let Some(text) = &request.value else { return Ok(Value::Null) };
    if request.compare == Compare::Prefix && field.kind != FieldKind::Text {
        return Err(format!("a prefix match requires a text field, and this is of kind {}", field.kind.name()));
    }
    // In a filter, values of every kind are texts.
    let json = match field.kind {
        FieldKind::Bool | FieldKind::Float => serde_json::from_str(text).unwrap_or_else(|_| text.as_str().into()),
        _ => text.as_str().into(),
    };
    Value::from_json(field.kind, &json).map_err(|error| error.to_string())
}

/// Scores an index: the number of its leading fields with an equality condition, and whether the next one has a range.
/// Returns `None` if the index does not narrow the scan, or cannot provide the order.
fn fit(fields: &[FieldId], conditions: &[Condition], order: Option<FieldId>) -> Option<(usize, bool)> {
    let equal_count = equal_prefix(fields, conditions).count();
    let next = fields.get(equal_count);
    let has_range = next.is_some_and(|next| conditions.iter().any(|one| one.field == *next && is_range(one.compare)));
    let is_in_order = order.is_none_or(|order| next == Some(&order) || fields[..equal_count].contains(&order));
    // Without an equality, no index can serve an order better than one that begins with its field.
    let is_for_order = order.is_some() && conditions.iter().all(|one| one.compare != Compare::Equal);
    let helps = is_for_order || equal_count > 0 || has_range;
    (is_in_order && helps).then_some((equal_count, has_range))
}

/// Returns the equality conditions on the leading fields of an index, in index order.
fn equal_prefix<'a>(fields: &'a [FieldId], conditions: &'a [Condition]) -> impl Iterator<Item = &'a Condition> {
    let is_one = |field: FieldId, one: &&Condition| one.field == field && one.compare == Compare::Equal;
    fields.iter().map_while(move |field| conditions.iter().find(|one| is_one(*field, one)))
}

const fn is_range(compare: Compare) -> bool {
    !matches!(compare, Compare::Equal | Compare::NotEqual)
}

/// Returns index keys `from..to` that include all matching records, and maybe others. `None` is unbounded.
fn bounds(fields: &[FieldId], conditions: &[Condition]) -> (Vec<u8>, Option<Vec<u8>>) {
    let (mut start, mut equal_count) = (Vec::new(), 0);
    for condition in equal_prefix(fields, conditions) {
        append(&mut start, &condition.value);
        equal_count += 1;
    }
    let (mut from, mut to) = (start.clone(), after_all(start.clone()));
    let next = fields.get(equal_count);
    for condition in conditions.iter().filter(|one| Some(&one.field) == next && is_range(one.compare)) {
        // `kind` is the prefix of all values of this type. It bounds the open side of a comparison.
        let (mut kind, mut value) = (start.clone(), start.clone());
        append_kind(&mut kind, &condition.value);
        match (condition.compare, &condition.value) {
            (Compare::Prefix, Value::Text(text)) => append_prefix(&mut value, text),
            (_, found) => append(&mut value, found),
        }
        let (low, high) = match condition.compare {
            Compare::Less | Compare::LessOrEqual => (kind, after_all(value)),
            Compare::Greater | Compare::GreaterOrEqual => (value, after_all(kind)),
            _ => (value.clone(), after_all(value)),
        };
        from = from.max(low);
        to = match (to, high) {
            (Some(to), Some(high)) => Some(to.min(high)),
            (to, high) => to.or(high),
        };
    }
    (from, to)
}

fn no_index_error(target: &Target, conditions: &[Condition], order: Option<FieldId>, is_building: bool) -> Problem {
    if is_building {
        return Problem::conflict("the required index is being built: retry when it is ready");
    }
    let mut fields: Vec<FieldId> = Vec::new();
    let exact = conditions.iter().filter(|one| one.compare == Compare::Equal).map(|one| one.field);
    let ranges = conditions.iter().find(|one| is_range(one.compare)).map(|one| one.field);
    for field in exact.chain(order.or(ranges)) {
        if !fields.contains(&field) {
            fields.push(field);
        }
    }
    let names: Vec<&str> =
        fields.iter().filter_map(|id| target.table.field_by_id(*id)).map(|field| field.name.as_str()).collect();
    let at = if conditions.is_empty() { "order" } else { "filter" };
    if names.is_empty() {
        return Problem::invalid(at, "this would read the whole table: add a condition other than '!='");
    }
    let index = serde_json::json!({"add_indexes": [names]});
    let path = format!("/v1/tenants/{}/tables/{}", target.tenant.name, target.table.name);
    Problem::invalid(
        at,
        format!("no index serves this, and it would read the whole table; PATCH {path} with {index} adds one"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: FieldId = FieldId::new(1);
    const CITY: FieldId = FieldId::new(2);
    const AGE: FieldId = FieldId::new(3);

    fn is(field: FieldId, compare: Compare, value: Value) -> Condition {
        Condition { field, compare, value }
    }

    #[test]
    fn an_index_fits_if_it_begins_with_what_is_asked() {
        let city = is(CITY, Compare::Equal, Value::Text("Basel".into()));
        let old = is(AGE, Compare::Greater, Value::Int(60));
        let both = [city.clone(), old.clone()];
        assert_eq!(fit(&[CITY, AGE], &both, None), Some((1, true)));
        assert_eq!(fit(&[CITY], &both, None), Some((1, false)));
        assert_eq!(fit(&[AGE, CITY], &both, None), Some((0, true)));
        assert_eq!(fit(&[NAME, CITY], &both, None), None, "all names would be read");
        assert_eq!(fit(&[CITY, NAME], &[city], Some(NAME)), Some((1, false)));
        assert_eq!(fit(&[CITY, AGE], &both, Some(NAME)), None, "it is not in this order");
        assert_eq!(fit(&[NAME], &[], Some(NAME)), Some((0, false)));
        assert_eq!(fit(&[NAME], &[old], Some(NAME)), Some((0, false)), "it is the best that there can be");
        assert_eq!(fit(&[NAME], &[is(NAME, Compare::NotEqual, Value::Null)], None), None);
    }

    #[test]
    fn the_bounds_hold_all_values_that_fulfil_the_conditions() {
        let encoded = |value: &Value| {
            let mut bytes = Vec::new();
            append(&mut bytes, value);
            bytes
        };
        let numbers = [Value::Null, Value::Int(-1), Value::Int(0), Value::Int(3), Value::Int(i64::MAX)];
        for compare in [Compare::Less, Compare::LessOrEqual, Compare::Greater, Compare::GreaterOrEqual, Compare::Equal]
        {
            for than in &numbers[1..] {
                let condition = is(AGE, compare, than.clone());
                let (from, to) = bounds(&[AGE], std::slice::from_ref(&condition));
                for value in &numbers {
                    let state = model::FieldState::Register { value: value.clone(), stamp: Default::default() };
                    let record = model::Record { fields: [(AGE, state)].into(), tombstone: None };
                    let key = encoded(value);
                    let is_inside = key >= from && to.as_ref().is_none_or(|to| key < *to);
                    assert!(is_inside || !condition.holds(&record), "{value:?} {compare:?} {than:?}");
                }
            }
        }
    }
}
