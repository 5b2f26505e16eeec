//! Values of events: numbers in any notation, labels in capitals, and fields that are present but empty.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support::NOW_MS;

use detection::rules::load_texts;
use detection::sigma::EventView;
use events::normalise::normalise;
use events::{Position, RawEvent, SourceKind};
use serde_json::{Value, json};

fn raw_event(source: SourceKind, event: &Value) -> RawEvent {
    let position = Some(Position { stream: "s".into(), sequence: 1 });
    RawEvent { source, received_ms: NOW_MS, position, bytes: event.to_string().into() }
}

/// Checks whether a rule with a log source and selection matches, for the raw line and for the parsed event.
#[track_caller]
fn assert_match(source: &str, selection: &str, event: &Value, expected: bool) {
    let text = format!("title: t\nlogsource: {source}\ndetection: {{s: {selection}, condition: s}}\n");
    let (rules, errors) = load_texts(vec![("r.yml".to_owned(), text)]);
    assert!(errors.is_empty(), "{errors:?}");
    let mut worker = rules.matcher().new_worker();
    for kind in [SourceKind::Ndjson, SourceKind::Parsed] {
        let raw = raw_event(kind, event);
        rules.matcher().run_raw(&mut worker, &raw).unwrap();
        let normalised = normalise(&raw).unwrap();
        let rule = &rules.rules()[0];
        let naive_match = rule.source.matches(&normalised.logsource)
            && rule.matches(&EventView::new(rules.field_names(), &normalised));
        assert_eq!(
            (worker.hits().len() == 1, naive_match),
            (expected, expected),
            "{source} {selection} on {event} as {kind:?}"
        );
    }
}

#[test]
fn rule_matches_integer_written_with_zero_fraction() {
    for event in [json!({"id": 4625}), json!({"id": 4625.0}), json!({"id": "4625"}), json!({"id": [1, 4625.0]})] {
        assert_match("{}", "{id: 4625}", &event, true);
        assert_match("{}", "{id: 4625.0}", &event, true);
        assert_match("{}", "{id: [7, 4625]}", &event, true);
        assert_match("{}", "{id|startswith: 46}", &event, true);
        assert_match("{}", "{id: 462}", &event, false);
    }
    assert_match("{}", "{id: 4625}", &json!({"id": 4625.5}), false);
    assert_match("{}", "{id: 1}", &json!({"id": 1e0}), true);
    assert_match("{}", "{a|fieldref: b}", &json!({"a": 5, "b": 5.0}), true);
    // The original notation matches as well.
    assert_match("{}", "{version|startswith: '2.'}", &json!({"version": 2.0}), true);
    assert_match("{}", "{version: 2.0}", &json!({"version": "2.0"}), true);
}

#[test]
fn rule_with_composed_letter_matches_combining_accent_in_event() {
    for name in ["M\u{fc}ller", "Mu\u{308}ller"] {
        assert_match("{}", "{user: m\u{fc}ller}", &json!({"user": name}), true);
    }
}

#[test]
fn log_source_matching_ignores_case_and_whitespace() {
    for (product, category, service) in [("windows", "dns", "s"), ("Windows", "DNS", "S"), (" WINDOWS ", "dns\t", " s")]
    {
        let event = json!({"product": product, "category": category, "service": service, "a": 1});
        assert_match("{product: windows, category: dns, service: s}", "{a: 1}", &event, true);
        assert_match("{product: Windows}", "{a: 1}", &event, true);
        assert_match("{product: linux}", "{a: 1}", &event, false);
    }
    let several = json!({"category": ["proxy", "webserver"], "a": 1});
    assert_match("{category: webserver}", "{a: 1}", &several, true);
    assert_match("{category: registry_event}", "{a: 1}", &json!({"category": "registry_set", "a": 1}), true);
    assert_match("{category: registry_set}", "{a: 1}", &json!({"category": "registry_event", "a": 1}), false);
}

#[test]
fn exists_modifier_matches_empty_and_null_fields() {
    for value in [json!([]), json!({}), json!({"x": 1}), json!([{"x": 1}]), json!([{}]), json!("")] {
        let event = json!({"f": value});
        assert_match("{}", "{f|exists: true}", &event, true);
        assert_match("{}", "{f|exists: false}", &event, false);
        assert_match("{}", "{f: null}", &event, false);
    }
    for event in [json!({"f": null}), json!({"f": [null]})] {
        assert_match("{}", "{f|exists: true}", &event, true);
        assert_match("{}", "{f: null}", &event, true);
    }
    assert_match("{}", "{f|exists: true}", &json!({"fx": {"y": 1}}), false);
    assert_match("{}", "{f: null}", &json!({"g": 1}), true);
    assert_match("{}", "{a.b|exists: true}", &json!({"a": {"b": {"c": 1}}}), true);
    assert_match("{}", "{a.b: null}", &json!({"a": {"c": 1}}), true);
}
