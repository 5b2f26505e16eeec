//! Tests that the model allows what the documentation allows, and no more.

use super::change::{Change, Effect, Entry};
use super::filter::Filter;
use super::seen::Seen;
use super::state::{Erasure, Model, Write};
use super::table::Table;
use serde_json::{Value, json};
use std::time::Duration;

fn model() -> Model {
    Model { tables: vec![Table::default()], ..Model::default() }
}

/// Adds a write of the record `a` that saw these writes, and was acknowledged at this second.
fn write(model: &mut Model, second: u64, saw: &[usize], change: Option<Change>) -> usize {
    let at = Duration::from_secs(second);
    let write = model.writes.len();
    let saw = saw.iter().copied().collect();
    model.writes.push(Write { region: Some(0), sent: at, acknowledged: Some(at), saw, ..Write::default() });
    let entry = change.map(|change| Entry { write, change, is_settled: true, creates: false });
    model.tables[0].records.entry("a".into()).or_default().extend(entry);
    write
}

fn patch(field: &str, effect: Effect) -> Option<Change> {
    Some(Change::Patch([(field.to_owned(), effect)].into()))
}

fn tag(text: &str) -> Option<Change> {
    patch("tag", Effect::Set(json!(text)))
}

/// Returns those of the values that a read at this second may find; null stands for none.
fn allowed(model: &Model, second: u64, seen: &[usize], field: &str, values: Value) -> Value {
    let seen: Seen = seen.iter().copied().collect();
    let history = model.history(0, "a", &seen, Duration::from_secs(second));
    let is_allowed = |value: &&Value| history.judge(field, Some(*value).filter(|value| !value.is_null())).is_ok();
    values.as_array().unwrap().iter().filter(is_allowed).cloned().collect()
}

#[test]
fn a_read_finds_the_last_write_that_it_must_see_or_a_concurrent_one() {
    let mut model = model();
    write(&mut model, 1, &[], tag("old"));
    write(&mut model, 2, &[0], tag("new"));
    write(&mut model, 3, &[0], tag("elsewhere"));
    write(&mut model, 4, &[], tag("refused"));
    model.writes[3].is_refused = true;
    let all = || json!([null, "old", "new", "elsewhere", "refused"]);
    assert_eq!(allowed(&model, 5, &[], "tag", all()), json!([null, "old", "new", "elsewhere"]));
    assert_eq!(allowed(&model, 5, &[0, 1], "tag", all()), json!(["new", "elsewhere"]));
}

#[test]
fn a_counter_has_its_value_and_the_increments_that_came_after_or_beside_it() {
    let mut model = model();
    write(&mut model, 1, &[], patch("hits", Effect::Add(100)));
    write(&mut model, 2, &[0], patch("hits", Effect::Set(json!(5))));
    write(&mut model, 3, &[0, 1], patch("hits", Effect::Add(1)));
    write(&mut model, 4, &[0], patch("hits", Effect::Add(2)));
    assert_eq!(allowed(&model, 5, &[0, 1, 2, 3], "hits", json!([-95, 5, 6, 8, 9, 106])), json!([6, 8]));
}

#[test]
fn a_record_expires_only_after_a_lifetime_without_a_write_or_a_hold() {
    let mut model = model();
    model.tables[0].lifetime = Some(Duration::from_secs(10));
    write(&mut model, 1, &[], tag("kept"));
    write(&mut model, 9, &[0], patch("hits", Effect::Add(1)));
    let at = |model: &Model, second| allowed(model, second, &[0, 1], "tag", json!([null, "kept"]));
    assert_eq!([at(&model, 18), at(&model, 20)], [json!(["kept"]), json!([null, "kept"])]);
    model.holds.push((Duration::from_secs(15), None));
    assert_eq!(at(&model, 20), json!(["kept"]));
}

#[test]
fn an_erasure_takes_what_came_before_it_and_spares_a_new_record() {
    let mut model = model();
    write(&mut model, 1, &[], tag("person"));
    let write_id = write(&mut model, 2, &[0], None);
    let keys = vec!["a".into()];
    let pending = [].into();
    model.erasures.push(Erasure { write: write_id, table: 0, keys, number: None, pending, deleted: None });
    let all = || json!([null, "person", "another"]);
    assert_eq!(allowed(&model, 3, &[0, 1], "tag", all()), json!([null]));
    write(&mut model, 4, &[0, 1], tag("another"));
    assert_eq!(allowed(&model, 5, &[0, 1, 2], "tag", all()), json!(["another"]));
}

#[test]
fn a_record_expires_at_its_time_unless_a_write_has_moved_that_before() {
    let at = |moved_at: u64, second: u64, field: &str, values: Value| {
        let mut model = model();
        model.tables[0].epoch_ms = Some(1_000);
        write(&mut model, 1, &[], tag("kept"));
        write(&mut model, 2, &[0], patch("until", Effect::Set(json!(11_000))));
        write(&mut model, moved_at, &[0, 1], patch("until", Effect::Set(json!(51_000))));
        allowed(&model, second, &[0, 1, 2], field, values)
    };
    let tags = || json!([null, "kept"]);
    assert_eq!([at(9, 49, "tag", tags()), at(9, 51, "tag", tags())], [json!(["kept"]), tags()]);
    assert_eq!([at(11, 49, "tag", tags()), at(11, 49, "until", json!([null, 51_000]))], [tags(), json!([51_000])]);
}

#[test]
fn a_filter_must_hold_only_if_it_does_for_all_concurrent_values() {
    let mut model = model();
    write(&mut model, 1, &[], patch("name", Effect::Set(json!("Müller, Änne"))));
    write(&mut model, 2, &[], patch("name", Effect::Set(json!("anna"))));
    let seen: Seen = [0, 1].into_iter().collect();
    let history = model.history(0, "a", &seen, Duration::from_secs(3));
    let filters = [Filter::Words("ANN"), Filter::Name("ANN"), Filter::Not(&Filter::Words("ANN"))];
    assert_eq!(filters.map(|filter| filter.judge(&history)), [(true, true), (false, true), (false, false)]);
}
