//! Finding records by the values of their fields: selects the index that serves a list.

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

/// The number of hexadecimal digits by which the fields of a list are recognised.
const BASIS_DIGITS: usize = 16;

/// Returns the range of the index that fits a list best, or of `kept`, the index of its earlier pages. A list that no
/// index serves would read the whole table, so it is refused.
pub(super) fn by_index(
    target: &Target,
    indexes: &[IndexState],
    range: &KeyRange,
    kept: Option<u16>,
) -> ApiResult<IndexRange> {
    let conditions = conditions(target, &range.filter)?;
    let field = |name: &String| {
        target.table.field(name).ok_or_else(|| Problem::invalid("order", format!("there is no field '{name}'")))
    };
    let order = range.order.as_ref().map(field).transpose()?.map(|field| field.id);
    let fitting = |state: &&IndexState| fit(&state.index.fields, &conditions, order).is_some();
    // After a change of a field's type, its indexes are others.
    let described = target.details.as_ref().map_or(&[][..], |details| &details.indexes);
    let is_present = |state: &IndexState| described.iter().any(|index| index.id == state.index.id);
    kept.map_or(Ok(()), |kept| check_kept(target, kept))?;
    let best = indexes
        .iter()
        .filter(fitting)
        .filter(|state| state.phase == Phase::Ready && is_present(state))
        .filter(|state| kept.is_none_or(|kept| state.index.id == kept))
        .max_by_key(|state| fit(&state.index.fields, &conditions, order));
    let Some(IndexState { index, .. }) = best else {
        let is_coming = kept.is_some() || indexes.iter().filter(fitting).any(|state| state.phase != Phase::Dropped);
        return Err(unserved(target, &conditions, order, is_coming));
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

/// Refuses to go on with a list whose index is gone. One that this node has not heard of yet is still to come.
pub(super) fn check_kept(target: &Target, kept: u16) -> ApiResult<()> {
    let is_gone =
        |details: &TableDetails| kept < details.next_index && details.indexes.iter().all(|one| one.id != kept);
    match target.details.as_deref().is_some_and(is_gone) {
        true => Err(outdated("the index of this list was dropped, or rebuilt for another type")),
        false => Ok(()),
    }
}

/// Returns the basis of a list that names fields: which fields these are, and their types.
pub(super) fn named<'a>(target: &Target, names: impl Iterator<Item = &'a String>) -> Basis {
    let fields: Vec<_> = names.map(|name| target.table.field(name).map(|field| (field.id, field.kind))).collect();
    let id = blake3::hash(&encode(&fields)).to_hex()[..BASIS_DIGITS].to_owned();
    Basis { id, otherwise: "a field that this list names was renamed, retired or hidden, or has another type" }
}

/// Leaves out the conditions that all entries of a range fulfil, so that its records need not be read.
pub(super) fn covered(indexes: &[IndexState], mut range: IndexRange) -> IndexRange {
    let Some(state) = indexes.iter().find(|state| state.index.id == range.index) else { return range };
    let fields = &state.index.fields;
    let exact: Vec<Condition> = equal(fields, &range.conditions).cloned().collect();
    // Entries have the beginnings of long texts only.
    let is_whole =
        |value: &Value| !matches!(value, Value::Text(_) | Value::Bytes(_)) || value.size_bytes() < TEXT_BYTES_MAX;
    let is_covered = |one: &Condition| match one.compare {
        Compare::Equal => exact.contains(one),
        // The bounds include the value itself.
        Compare::LessOrEqual | Compare::GreaterOrEqual | Compare::Prefix => fields.get(exact.len()) == Some(&one.field),
        Compare::NotEqual | Compare::Less | Compare::Greater => false,
    };
    range.conditions.retain(|one| !(is_covered(one) && is_whole(&one.value)));
    range
}

/// Converts conditions: names become ids, and texts become values. The error lists all faults.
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

/// Returns how well an index fits: the number of its first fields that have one value each, and whether the next one
/// has a range. Returns `None` if the index does not help, or does not have the order.
fn fit(fields: &[FieldId], conditions: &[Condition], order: Option<FieldId>) -> Option<(usize, bool)> {
    let same = equal(fields, conditions).count();
    let next = fields.get(same);
    let has_range = next.is_some_and(|next| conditions.iter().any(|one| one.field == *next && is_range(one.compare)));
    let is_in_order = order.is_none_or(|order| next == Some(&order) || fields[..same].contains(&order));
    let helps = if conditions.is_empty() { order.is_some() } else { same > 0 || has_range };
    (is_in_order && helps).then_some((same, has_range))
}

/// Returns the conditions that give the first fields of an index one value each.
fn equal<'a>(fields: &'a [FieldId], conditions: &'a [Condition]) -> impl Iterator<Item = &'a Condition> {
    let is_one = |field: FieldId, one: &&Condition| one.field == field && one.compare == Compare::Equal;
    fields.iter().map_while(move |field| conditions.iter().find(|one| is_one(*field, one)))
}

const fn is_range(compare: Compare) -> bool {
    !matches!(compare, Compare::Equal | Compare::NotEqual)
}

/// Returns the part of an index that has all records which fulfil the conditions. It may have others too.
fn bounds(fields: &[FieldId], conditions: &[Condition]) -> (Vec<u8>, Option<Vec<u8>>) {
    let (mut start, mut same) = (Vec::new(), 0);
    for condition in equal(fields, conditions) {
        append(&mut start, &condition.value);
        same += 1;
    }
    let (mut from, mut to) = (start.clone(), after_all(start.clone()));
    let next = fields.get(same);
    for condition in conditions.iter().filter(|one| Some(&one.field) == next && is_range(one.compare)) {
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

/// Explains which index a list needs.
fn unserved(target: &Target, conditions: &[Condition], order: Option<FieldId>, is_coming: bool) -> Problem {
    if is_coming {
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
