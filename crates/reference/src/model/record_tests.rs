//! Tests that the model allows what the documentation allows, and no more.

use super::change::{FieldEffect, RecordChange, RecordWrite};
use super::filter::Filter;
use super::state::{Erasure, TenantModel, Write};
use super::table::TableModel;
use super::write_set::WriteSet;
use serde_json::{Value, json};
use std::time::Duration;

fn new_model() -> TenantModel {
    TenantModel { tables: vec![TableModel::default()], ..TenantModel::default() }
}

/// Adds a write of the record `a` that saw these writes, and was acknowledged at this second.
fn add_write(model: &mut TenantModel, second: u64, predecessors: &[usize], change: Option<RecordChange>) -> usize {
    let time = Duration::from_secs(second);
    let write = model.writes.len();
    let predecessors = predecessors.iter().copied().collect();
    model.writes.push(Write {
        region: Some(0),
        sent_at: time,
        acknowledged_at: Some(time),
        predecessors,
        ..Write::default()
    });
    let entry = change.map(|change| RecordWrite { write, change, has_current_schema: true, creates: false });
    model.tables[0].records.entry("a".into()).or_default().extend(entry);
    write
}

fn patch(field: &str, effect: FieldEffect) -> Option<RecordChange> {
    Some(RecordChange::Patch([(field.to_owned(), effect)].into()))
}

fn set_tag(text: &str) -> Option<RecordChange> {
    patch("tag", FieldEffect::Set(json!(text)))
}

/// Returns those of the values that a read at this second may find; null stands for none.
fn allowed_values(model: &TenantModel, second: u64, visible: &[usize], field: &str, values: Value) -> Value {
    let visible: WriteSet = visible.iter().copied().collect();
    let history = model.history(0, "a", &visible, Duration::from_secs(second));
    let is_allowed = |value: &&Value| history.check_field(field, Some(*value).filter(|value| !value.is_null())).is_ok();
    values.as_array().unwrap().iter().filter(is_allowed).cloned().collect()
}

#[test]
fn reference_model_allows_reading_latest_or_concurrent_write() {
    let mut model = new_model();
    add_write(&mut model, 1, &[], set_tag("old"));
    add_write(&mut model, 2, &[0], set_tag("new"));
    add_write(&mut model, 3, &[0], set_tag("elsewhere"));
    add_write(&mut model, 4, &[], set_tag("refused"));
    model.writes[3].is_refused = true;
    let candidates = || json!([null, "old", "new", "elsewhere", "refused"]);
    assert_eq!(allowed_values(&model, 5, &[], "tag", candidates()), json!([null, "old", "new", "elsewhere"]));
    assert_eq!(allowed_values(&model, 5, &[0, 1], "tag", candidates()), json!(["new", "elsewhere"]));
}

#[test]
fn reference_model_allows_counter_reset_to_drop_concurrent_increment() {
    let mut model = new_model();
    add_write(&mut model, 1, &[], patch("hits", FieldEffect::Add(100)));
    add_write(&mut model, 2, &[0], patch("hits", FieldEffect::Set(json!(5))));
    add_write(&mut model, 3, &[0, 1], patch("hits", FieldEffect::Add(1)));
    add_write(&mut model, 4, &[0], patch("hits", FieldEffect::Add(2)));
    assert_eq!(allowed_values(&model, 5, &[0, 1, 2, 3], "hits", json!([-95, 5, 6, 8, 9, 106])), json!([6, 8]));
}

#[test]
fn reference_model_delays_expiry_after_writes_and_legal_holds() {
    let mut model = new_model();
    model.tables[0].lifetime = Some(Duration::from_secs(10));
    add_write(&mut model, 1, &[], set_tag("kept"));
    add_write(&mut model, 9, &[0], patch("hits", FieldEffect::Add(1)));
    let allowed_at = |model: &TenantModel, second| allowed_values(model, second, &[0, 1], "tag", json!([null, "kept"]));
    assert_eq!([allowed_at(&model, 18), allowed_at(&model, 20)], [json!(["kept"]), json!([null, "kept"])]);
    model.legal_holds.push((Duration::from_secs(15), None));
    assert_eq!(allowed_at(&model, 20), json!(["kept"]));
}

#[test]
fn reference_model_erasure_removes_only_earlier_writes() {
    let mut model = new_model();
    add_write(&mut model, 1, &[], set_tag("person"));
    let write_id = add_write(&mut model, 2, &[0], None);
    let keys = vec!["a".into()];
    let pending = [].into();
    model.erasures.push(Erasure {
        write: write_id,
        table: 0,
        keys,
        number: None,
        pending_regions: pending,
        deleted_at: None,
    });
    let candidates = || json!([null, "person", "another"]);
    assert_eq!(allowed_values(&model, 3, &[0, 1], "tag", candidates()), json!([null]));
    add_write(&mut model, 4, &[0, 1], set_tag("another"));
    assert_eq!(allowed_values(&model, 5, &[0, 1, 2], "tag", candidates()), json!(["another"]));
}

#[test]
fn reference_model_allows_record_to_expire_unless_extended_in_time() {
    let allowed_at = |extended_at: u64, second: u64, field: &str, values: Value| {
        let mut model = new_model();
        model.tables[0].run_start_ms = Some(1_000);
        add_write(&mut model, 1, &[], set_tag("kept"));
        add_write(&mut model, 2, &[0], patch("until", FieldEffect::Set(json!(11_000))));
        add_write(&mut model, extended_at, &[0, 1], patch("until", FieldEffect::Set(json!(51_000))));
        allowed_values(&model, second, &[0, 1, 2], field, values)
    };
    let tags = || json!([null, "kept"]);
    assert_eq!([allowed_at(9, 49, "tag", tags()), allowed_at(9, 51, "tag", tags())], [json!(["kept"]), tags()]);
    assert_eq!(
        [allowed_at(11, 49, "tag", tags()), allowed_at(11, 49, "until", json!([null, 51_000]))],
        [tags(), json!([51_000])]
    );
}

#[test]
fn reference_model_lets_filter_match_any_possible_record_version() {
    let mut model = new_model();
    add_write(&mut model, 1, &[], patch("name", FieldEffect::Set(json!("Müller, Änne"))));
    add_write(&mut model, 2, &[], patch("name", FieldEffect::Set(json!("anna"))));
    let visible: WriteSet = [0, 1].into_iter().collect();
    let history = model.history(0, "a", &visible, Duration::from_secs(3));
    let filters = [Filter::WordPrefixes("ANN"), Filter::NamePrefix("ANN"), Filter::Not(&Filter::WordPrefixes("ANN"))];
    assert_eq!(
        filters.map(|filter| filter.must_and_may_match(&history)),
        [(true, true), (false, true), (false, false)]
    );
}
