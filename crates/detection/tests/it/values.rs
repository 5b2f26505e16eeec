//! Values of events: numbers in any notation, labels in capitals, and fields that are present but empty.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support::NOW_MS;

use detection::rules::load_texts;
use detection::sigma::View;
use events::normalise::normalise;
use events::{Position, RawEvent, SourceKind};
use serde_json::{Value, json};

fn raw(source: SourceKind, event: &Value) -> RawEvent {
    let position = Some(Position { stream: "s".into(), sequence: 1 });
    RawEvent { source, received_ms: NOW_MS, position, bytes: event.to_string().into() }
}

/// Checks whether a rule with a log source and selection matches, for the raw line and for the parsed event.
#[track_caller]
fn check(source: &str, selection: &str, event: &Value, expect: bool) {
    let text = format!("title: t\nlogsource: {source}\ndetection: {{s: {selection}, condition: s}}\n");
    let (rules, errors) = load_texts(vec![("r.yml".to_owned(), text)]);
    assert!(errors.is_empty(), "{errors:?}");
    let mut worker = rules.program().worker();
    for kind in [SourceKind::Ndjson, SourceKind::Parsed] {
        let raw = raw(kind, event);
        rules.program().run_raw(&mut worker, &raw).unwrap();
        let made = normalise(&raw).unwrap();
        let rule = &rules.rules()[0];
        let plainly = rule.source.admits(&made.logsource) && rule.matches(&View::new(rules.names(), &made));
        assert_eq!(
            (worker.hits().len() == 1, plainly),
            (expect, expect),
            "{source} {selection} on {event} as {kind:?}"
        );
    }
}

#[test]
fn a_number_with_a_fraction_of_nothing_is_the_whole_number() {
    for event in [json!({"id": 4625}), json!({"id": 4625.0}), json!({"id": "4625"}), json!({"id": [1, 4625.0]})] {
        check("{}", "{id: 4625}", &event, true);
        check("{}", "{id: 4625.0}", &event, true);
        check("{}", "{id: [7, 4625]}", &event, true);
        check("{}", "{id|startswith: 46}", &event, true);
        check("{}", "{id: 462}", &event, false);
    }
    check("{}", "{id: 4625}", &json!({"id": 4625.5}), false);
    check("{}", "{id: 1}", &json!({"id": 1e0}), true);
    check("{}", "{a|fieldref: b}", &json!({"a": 5, "b": 5.0}), true);
    // The original notation matches as well.
    check("{}", "{version|startswith: '2.'}", &json!({"version": 2.0}), true);
    check("{}", "{version: 2.0}", &json!({"version": "2.0"}), true);
}

#[test]
fn an_accent_that_stands_apart_is_one_with_its_letter() {
    for name in ["M\u{fc}ller", "Mu\u{308}ller"] {
        check("{}", "{user: m\u{fc}ller}", &json!({"user": name}), true);
    }
}

#[test]
fn labels_are_the_same_in_capitals_and_with_space_around_them() {
    for (product, category, service) in [("windows", "dns", "s"), ("Windows", "DNS", "S"), (" WINDOWS ", "dns\t", " s")]
    {
        let event = json!({"product": product, "category": category, "service": service, "a": 1});
        check("{product: windows, category: dns, service: s}", "{a: 1}", &event, true);
        check("{product: Windows}", "{a: 1}", &event, true);
        check("{product: linux}", "{a: 1}", &event, false);
    }
    let several = json!({"category": ["proxy", "webserver"], "a": 1});
    check("{category: webserver}", "{a: 1}", &several, true);
    check("{category: registry_event}", "{a: 1}", &json!({"category": "registry_set", "a": 1}), true);
    check("{category: registry_set}", "{a: 1}", &json!({"category": "registry_event", "a": 1}), false);
}

#[test]
fn a_field_is_there_whatever_it_holds() {
    for value in [json!([]), json!({}), json!({"x": 1}), json!([{"x": 1}]), json!([{}]), json!("")] {
        let event = json!({"f": value});
        check("{}", "{f|exists: true}", &event, true);
        check("{}", "{f|exists: false}", &event, false);
        check("{}", "{f: null}", &event, false);
    }
    for event in [json!({"f": null}), json!({"f": [null]})] {
        check("{}", "{f|exists: true}", &event, true);
        check("{}", "{f: null}", &event, true);
    }
    check("{}", "{f|exists: true}", &json!({"fx": {"y": 1}}), false);
    check("{}", "{f: null}", &json!({"g": 1}), true);
    check("{}", "{a.b|exists: true}", &json!({"a": {"b": {"c": 1}}}), true);
    check("{}", "{a.b: null}", &json!({"a": {"c": 1}}), true);
}
