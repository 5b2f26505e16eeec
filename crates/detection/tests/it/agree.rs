//! Compares the compiled rules with the naive evaluator, on random rules and events and on public ones if they are
//! available. Both must agree on every event, whether it is read from raw bytes or from the parsed event.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::random;
use crate::support;

use detection::matcher::RuleMatcher;
use detection::rules::{RuleSet, load_texts, load_tree};
use detection::sigma::{EventView, Pipeline};
use events::normalise::{normalise, normalise_for};
use events::{Event, EventOwner, Position, RawEvent, SourceKind};
use proptest::prelude::*;
use random::{build_rule_set, event, rule};
use serde_json::{Value, json};
use support::{NOW_MS, decompress, unpack_archive};

fn raw_event(text: &str) -> RawEvent {
    let position = Some(Position { stream: "s".into(), sequence: 1 });
    RawEvent { source: SourceKind::Ndjson, received_ms: NOW_MS, position, bytes: text.to_owned().into() }
}

/// Returns the matching rules according to the naive evaluator.
fn naive_hits(rules: &RuleSet, event: &Event) -> Vec<usize> {
    let view = EventView::new(rules.field_names(), event);
    let for_source = rules.rules().iter().enumerate().filter(|(_, rule)| rule.source.matches(&event.logsource));
    for_source.filter(|(_, rule)| rule.matches(&view)).map(|(index, _)| index).collect()
}

fn compiled_hits(matcher: &RuleMatcher, event: &Event) -> Vec<usize> {
    let mut worker = matcher.new_worker();
    matcher.run(&mut worker, event);
    worker.hits().collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, ..ProptestConfig::default() })]

    // Invariant (detection): Compiled rules match what plain evaluation matches.
    #[test]
    fn compiled_matcher_agrees_with_naive_rule_evaluator(
        rules in proptest::collection::vec(rule(), 1..10),
        events in proptest::collection::vec(event(), 1..16),
    ) {
        let rules = build_rule_set(&rules);
        let matcher = rules.matcher();
        let mut worker = matcher.new_worker();
        for text in &events {
            let raw = raw_event(text);
            let Ok(event) = normalise(&raw) else {
                prop_assert!(matcher.run_raw(&mut worker, &raw).is_err());
                continue;
            };
            let expected = naive_hits(&rules, &event);
            prop_assert_eq!(&compiled_hits(matcher, &event), &expected, "event {}", text);
            let scanned = matcher.run_raw(&mut worker, &raw).unwrap();
            prop_assert_eq!(scanned.time_ms, event.time_ms);
            prop_assert_eq!(&worker.hits().collect::<Vec<_>>(), &expected, "raw {}", text);
        }
    }

    #[test]
    fn matcher_fast_path_accepts_same_input_as_normaliser(bytes: Vec<u8>, text in "[\\[\\]{}\",:0-9a-c \\\\ue.-]{0,60}") {
        let (rules, _) = load_texts(vec![("r.yml".to_owned(), KEYWORD_RULE.to_owned())]);
        let mut worker = rules.matcher().new_worker();
        for bytes in [bytes, text.clone().into_bytes(), format!("{{\"a\":{text}}}").into_bytes()] {
            for source in [SourceKind::Ndjson, SourceKind::Audit, SourceKind::Syslog] {
                let raw = RawEvent { source, ..raw_event("") };
                let raw = RawEvent { bytes: bytes.clone().into(), ..raw };
                let is_accepted = rules.matcher().run_raw(&mut worker, &raw).is_ok();
                prop_assert_eq!(is_accepted, normalise(&raw).is_ok(), "{}", String::from_utf8_lossy(&bytes));
            }
        }
    }
}

#[test]
fn rules_match_actual_tenant_not_tenant_claimed_in_event() {
    let rule = |number: usize, detection: &str| {
        format!("title: t{number}\nlogsource: {{}}\ndetection: {{s: {detection}, condition: s}}\n---\n")
    };
    let field_selections =
        ["{metadata.tenant_uid: acme}", "{metadata.tenant_uid|contains: olt}", "{metadata.tenant_uid: null}"];
    let keyword_selections = ["[acme]", "{user: ann, metadata.tenant_uid|startswith: a}"];
    for fields in [
        &field_selections[..],
        &keyword_selections,
        &[field_selections, ["[bolt]", "{user: ann}", "{user: bob}"]].concat(),
    ] {
        let text: String = (0..).zip(fields).map(|(number, fields)| rule(number, fields)).collect();
        let (rules, errors) = load_texts(vec![("r.yml".to_owned(), text)]);
        assert!(errors.is_empty(), "{errors:?}");
        let mut worker = rules.matcher().new_worker();
        for line in [
            json!({"user": "ann"}),
            json!({"user": "acme, who is not the tenant"}),
            json!({"metadata": {"tenant_uid": "acme"}}),
            json!({"metadata.tenant_uid": "bolt", "user": "ann"}),
            json!({"metadata": {"tenant_uid": ["acme", "bolt"]}}),
            json!({"metadata": {"tenant_uid": {"a": "acme"}}}),
            json!({"metadata": {"tenant_uid": []}}),
        ] {
            let raw = raw_event(&line.to_string());
            for owner in
                [EventOwner::FromEvent, EventOwner::NoTenant, EventOwner::Tenant("acme"), EventOwner::Tenant("bolt")]
            {
                let event = normalise_for(&raw, owner).unwrap();
                if let EventOwner::Tenant(tenant) = owner {
                    assert_eq!(event.text("metadata.tenant_uid"), Some(tenant));
                }
                rules.matcher().run_raw_for(&mut worker, &raw, owner).unwrap();
                let hits: Vec<usize> = worker.hits().collect();
                assert_eq!(hits, naive_hits(&rules, &event), "{line} of {owner:?} under {fields:?}");
            }
        }
    }
}

const KEYWORD_RULE: &str = "title: t\nlogsource: {}\ndetection: {k: [a], s: {a: b}, condition: k or s}\n";

#[test]
fn matcher_treats_duplicate_json_keys_like_normaliser() {
    let rule = |field: &str| {
        format!("title: {field}\nlogsource: {{}}\ndetection:\n  s: {{{field}: evil}}\n  condition: s\n---\n")
    };
    let text: String = ["f", "n.x", "n"].map(rule).concat();
    let (rules, _) = load_texts(vec![("r.yml".to_owned(), text)]);
    for line in [
        r#"{"f":"evil","f":"good"}"#,
        r#"{"f":"good","f":"evil"}"#,
        r#"{"n":{"x":"evil"},"n":{"x":"good"}}"#,
        r#"{"n":{"x":"evil"},"n":{"y":"good"}}"#,
        r#"{"n.x":"evil","n":{"x":"good"}}"#,
        r#"{"n":{"x":"good"},"n.x":"evil"}"#,
        r#"{"n":["evil"],"n":{"x":"evil"}}"#,
        r#"{"n":{"x":"evil"},"n":"evil"}"#,
        r#"{"n":["good"],"n":["evil"]}"#,
        r#"{"n":["evil",{"x":"evil"}]}"#,
        r#"{"n":[{"x":["good"]},{"x":["evil"]}]}"#,
        r#"{"f":"evil"}"#,
        r#"{"f":"good","f":"evil"}"#,
        r#"{"f":"\ud83d\ude00"}"#,
        r#"{"":{"f":"evil"}}"#,
    ] {
        let raw = raw_event(line);
        let expected = naive_hits(&rules, &normalise(&raw).unwrap());
        let mut worker = rules.matcher().new_worker();
        rules.matcher().run_raw(&mut worker, &raw).unwrap();
        assert_eq!(worker.hits().collect::<Vec<_>>(), expected, "{line}");
    }
}

#[test]
fn matching_raw_and_parsed_events_agrees_on_unexpected_json_types() {
    let rule = |source: &str, field: &str| {
        let rule = json!({"title": format!("{source} {field}"), "logsource": {source: "s"}, "detection": {"s": {format!("{field}|exists"): true}, "condition": "s"}});
        format!("{rule}\n---\n")
    };
    let fields =
        ["f", "class_uid", "category_uid", "type_uid", "activity_id", "severity_id", "time", "device.hostname"];
    let text =
        ["product", "category", "service"].map(|source| fields.map(|field| rule(source, field)).concat()).concat();
    let (rules, errors) = load_texts(vec![("r.yml".to_owned(), text)]);
    assert!(errors.is_empty(), "{errors:?}");
    let mut worker = rules.matcher().new_worker();
    for field in [
        "product",
        "category",
        "service",
        "class_uid",
        "category_uid",
        "type_uid",
        "activity_id",
        "severity_id",
        "time",
        "time_ms",
        "device.hostname",
    ] {
        for value in [
            "[]",
            "[\"s\"]",
            "[\"s\",\"t\"]",
            "[7]",
            "[[]]",
            "[[\"s\"]]",
            "[{}]",
            "{}",
            "{\"x\":1}",
            "[{\"x\":1}]",
            "null",
            "[null]",
        ] {
            for rest in [
                "",
                r#","service":"s""#,
                r#","product":"s","logsource":{"category":"s"}"#,
                r#","logsource":[{"product":"s","service":"s"}]"#,
            ] {
                let nested =
                    format!(r#"{{"logsource":{{"{field}":{value}}},"f":1{}}}"#, rest.replace("logsource", "source"));
                for line in [format!(r#"{{"{field}":{value},"f":1{rest}}}"#), nested] {
                    let raw = raw_event(&line);
                    let expected = normalise(&raw).map(|event| naive_hits(&rules, &event));
                    let actual = rules.matcher().run_raw(&mut worker, &raw).map(|_| worker.hits().collect::<Vec<_>>());
                    assert_eq!(actual, expected, "{line}");
                }
            }
        }
    }
}

#[test]
fn matcher_fast_path_reads_audit_events_like_normaliser() {
    let fields = [
        "api.operation",
        "status",
        "status_id",
        "status_detail",
        "metadata.tenant_uid",
        "actor.user.name",
        "user.name",
        "actor.session.uid",
        "session.uid",
        "src_endpoint.ip",
        "src_endpoint.name",
        "src_endpoint.location.country",
        "resources.name",
        "api.request.uid",
        "cloud.region",
        "cloud.provider",
        "user.uid",
        "src_endpoint.svc_name",
        "actor.app_name",
        "database.type_id",
        "unmapped.node",
        "unmapped.group",
        "unmapped.fields",
        "unmapped.detail_digest",
        "class_uid",
        "category_uid",
        "activity_id",
        "severity_id",
        "type_uid",
        "time",
        "metadata.version",
        "metadata.log_name",
        "metadata.product.name",
    ];
    let values = [
        "ann",
        "eu",
        "e\"u",
        "login",
        "login.failed",
        "user.lock",
        "a/b",
        "b",
        "Failure",
        "7",
        "unknown",
        "Holdfast",
        "6",
        "3002",
        "3001",
        "1.4.0",
        "audit",
        "1",
        "2",
        "",
    ];
    let mut text = String::new();
    for field in fields {
        for value in values {
            let rule = json!({"title": format!("{field} {value}"), "logsource": {"product": "holdfast", "service": "audit"},
                "detection": {"s": {field: value}, "condition": "s"}});
            text += &format!("{rule}\n---\n");
        }
        let rule = json!({"title": format!("{field} exists"), "logsource": {"product": "holdfast"}, "detection": {"s": {format!("{field}|exists"): true}, "condition": "s"}});
        text += &format!("{rule}\n---\n");
    }
    let (rules, errors) = load_texts(vec![("r.yml".to_owned(), text)]);
    assert!(errors.is_empty(), "{errors:?}");
    let mut worker = rules.matcher().new_worker();
    let complete_event = json!({"time_ms": 7, "region": "eu", "node": "eu-1", "group": 7, "action": "login.failed", "outcome": "failure",
        "reason": "7", "tenant": "ann", "user": "ann", "session": "1", "address": "a/b", "resource": "users/ann", "fields": ["a", "b"],
        "request_id": "2", "detail_digest": "1", "country": "ann"});
    let mut events = vec![complete_event.clone()];
    for action in ["login", "logout", "user.lock", "role.grant", "record.put", "denied", "x", ""] {
        for outcome in ["success", "failure", "denied", "perhaps"] {
            let mut event = complete_event.clone();
            event["action"] = json!(action);
            event["outcome"] = json!(outcome);
            events.push(event);
        }
    }
    for key in complete_event.as_object().unwrap().keys() {
        for value in [
            Value::Null,
            json!(""),
            json!("e\"u"),
            json!(7),
            json!(-1),
            json!({}),
            json!([]),
            json!(["ann", "b"]),
            json!([1]),
        ] {
            let mut event = complete_event.clone();
            event[key] = value;
            event["action"] = if key == "action" { event[key].clone() } else { json!("user.lock") };
            events.push(event);
        }
        let mut event = complete_event.clone();
        event.as_object_mut().unwrap().remove(key);
        events.push(event);
    }
    let mut accepted = 0;
    let mut rejected = 0;
    for event in events {
        let raw = RawEvent { source: SourceKind::Audit, ..raw_event(&event.to_string()) };
        match (normalise(&raw), rules.matcher().run_raw(&mut worker, &raw)) {
            (Ok(event), Ok(scanned)) => {
                assert_eq!(worker.hits().collect::<Vec<_>>(), naive_hits(&rules, &event), "{event:?}");
                assert_eq!(scanned.time_ms, event.time_ms);
                accepted += 1;
            }
            (Err(expected), Err(reject)) => {
                assert_eq!(reject, expected);
                rejected += 1;
            }
            (expected, actual) => panic!("{event}: {expected:?}, {actual:?}"),
        }
    }
    let slow_path_count = worker.slow_path_count() - rejected;
    assert!(
        accepted > 50 && rejected > 50 && slow_path_count < 6,
        "{accepted} read, {slow_path_count} of them slowly, {rejected} rejected"
    );
}

#[test]
#[ignore = "needs HOLDFAST_TEST_DATA"]
fn matcher_agrees_with_naive_evaluator_on_sigmahq_rules() {
    let archive = unpack_archive("sigma/sigmahq-rules.tar.gz");
    let (rules, errors) = load_tree(&archive.path().join("rules"), &Pipeline::default());
    assert!(errors.is_empty(), "{errors:?}");
    let lines = decompress("load/otrf_win_20k_mixed.ndjson.gz");
    let mut worker = rules.matcher().new_worker();
    let mut events = 0;
    let mut hits = 0;
    for line in lines.lines().step_by(23) {
        let raw = raw_event(line);
        let event = normalise(&raw).unwrap();
        let expected = naive_hits(&rules, &event);
        rules.matcher().run_raw(&mut worker, &raw).unwrap();
        assert_eq!(worker.hits().collect::<Vec<_>>(), expected, "{line}");
        events += 1;
        hits += expected.len();
    }
    eprintln!(
        "{events} events, {} rules, {hits} matches, {} evaluated, {} read slowly; {:?}",
        rules.rules().len(),
        worker.evaluated_count(),
        worker.slow_path_count(),
        rules.matcher().size()
    );
    assert!(worker.evaluated_count() < events * 40 && worker.slow_path_count() * 20 < events);
}
