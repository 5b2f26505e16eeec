//! The detector from raw bytes to alerts: the rule pack and its tests, Sigma's language, correlation for every order of
//! arrival, and real logs and public rules if they are available.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;

use detection::engine::{Detector, DetectorOptions, Effect, Input};
use detection::rules::{load_dir, load_texts};
use detection::sigma::{EventView, FieldNames, Pipeline, RuleDocument, RuleError, RuleErrorKind, parse, parse_with};
use detection::{Alert, Entity, EntityKind};
use events::event::Fields;
use events::{Event, EventId, LogSource, Position, RawEvent, SourceKind};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use support::{DetectionResult, NOW_MS, audit_event, pack_path, run_detector, test_data_path, unpack_archive};

#[test]
fn built_in_rules_pass_their_test_cases() {
    let (rules, errors) = load_dir(&pack_path());
    assert!(errors.is_empty(), "{errors:?}");
    let mut tested = BTreeSet::new();
    for file in std::fs::read_dir(pack_path().join("tests")).unwrap() {
        let file = file.unwrap().path();
        let cases: Vec<support::PackCase> = serde_yaml_ng::from_str(&std::fs::read_to_string(&file).unwrap()).unwrap();
        for case in cases {
            let result = run_detector(&mut Detector::new(rules.clone(), DetectorOptions::default()), case.events());
            let raised: BTreeSet<&str> = result.alerts.values().map(|alert| alert.rule.id.as_ref()).collect();
            let expected: BTreeSet<&str> = case.expect.iter().map(String::as_str).collect();
            assert_eq!(raised, expected, "{}: {}", file.display(), case.name);
            tested.extend(case.expect);
        }
    }
    let alerting = rules.correlations().iter().filter(|plan| plan.raises_alerts());
    let alerting: BTreeSet<String> = alerting.map(|plan| plan.header.reference.id.to_string()).collect();
    assert!(alerting.is_subset(&tested), "untested: {:?}", alerting.difference(&tested).collect::<Vec<_>>());
}

#[track_caller]
fn assert_match(detection: &str, fields: Value, expected: bool) {
    let text = format!("title: t\nlogsource: {{product: p}}\ndetection:\n{detection}");
    let mut names = FieldNames::default();
    let (documents, errors) = parse(&"t.yml".into(), &text, &mut names);
    assert!(errors.is_empty(), "{errors:?}");
    let RuleDocument::Rule(rule) = &documents[0] else { panic!("not a rule") };
    let event = event_with(fields.as_object().unwrap().clone().into_iter().collect());
    assert_eq!(rule.matches(&EventView::new(&names, &event)), expected, "{detection} on {fields}");
}

fn event_with(fields: Fields) -> Event {
    Event {
        id: EventId::from_bytes([0; 16]),
        position: None,
        time_ms: 0,
        received_ms: 0,
        class_uid: 0,
        activity_id: 0,
        category_uid: 0,
        severity_id: 0,
        logsource: LogSource { product: Some("p".into()), ..LogSource::default() },
        fields,
        containers: None,
        raw: bytes::Bytes::new(),
    }
}

#[test]
fn rule_conditions_follow_sigma_specification() {
    let selections = "  a1: {x: 1}\n  a2: {y: 2}\n  b: {z: 3}\n  _c: {w: 4}\n  condition: ";
    let check =
        |condition: &str, fields: Value, expected| assert_match(&format!("{selections}{condition}"), fields, expected);
    check("a1 and a2", json!({"x": 1, "y": 2}), true);
    check("a1 and a2", json!({"x": 1}), false);
    check("a1 or a2 and b", json!({"x": 1}), true);
    check("(a1 or a2) and b", json!({"x": 1}), false);
    check("not a1 and not (a2 or b)", json!({}), true);
    check("not not a1", json!({"x": "1"}), true);
    check("1 of a*", json!({"y": 2}), true);
    check("all of a*", json!({"y": 2}), false);
    check("any of them", json!({"w": 4}), false);
    check("all of them", json!({"x": 1, "y": 2, "z": 3}), true);
    check("ALL OF a* AND NOT b", json!({"x": 1, "y": 2}), true);
}

#[test]
fn field_modifiers_follow_sigma_specification() {
    let check = |selection: &str, fields: Value, expected| {
        assert_match(&format!("  s:\n    {selection}\n  condition: s"), fields, expected);
    };
    check("x: AbC", json!({"x": "aBc"}), true);
    check("x|cased: AbC", json!({"x": "aBc"}), false);
    check("x|contains: b", json!({"x": "aBc"}), true);
    check("x|startswith: A", json!({"x": "abc"}), true);
    check("x|endswith: [z, C]", json!({"x": "abc"}), true);
    check("x|contains|all: [a, c]", json!({"x": "abc"}), true);
    check("x|contains|all: [a, z]", json!({"x": "abc"}), false);
    check("x|contains: [p, q, r, s, b]", json!({"x": "ABC"}), true);
    check("x|contains: ['p*q', q, r, s, t, u]", json!({"x": "..p..q"}), true);
    check("x|re: '^a.c$'", json!({"x": "abc"}), true);
    check("x|re: '^A.c$'", json!({"x": "abc"}), false);
    check("x|re|i: '^A.c$'", json!({"x": "abc"}), true);
    check("x|re|m: '^b$'", json!({"x": "a\nb"}), true);
    check("x|re|s: 'a.b'", json!({"x": "a\nb"}), true);
    check("x|cidr: 10.0.0.0/8", json!({"x": "10.1.2.3"}), true);
    check("x|cidr: 10.0.0.0/8", json!({"x": "11.1.2.3"}), false);
    check("x|cidr: '2001:db8::/32'", json!({"x": "2001:db8::1"}), true);
    check("x|cidr: 0.0.0.0/0", json!({"x": "11.1.2.3"}), true);
    check("x|gt: 3", json!({"x": 3}), false);
    check("x|gte: 3", json!({"x": "3"}), true);
    check("x|lt: 3.5", json!({"x": 3}), true);
    check("x|lte: 3", json!({"x": 4}), false);
    check("x|exists: true", json!({"x": null}), true);
    check("x|exists: false", json!({"y": 1}), true);
    check("x: null", json!({"y": 1}), true);
    check("x: null", json!({"x": ""}), false);
    check("x: ''", json!({"x": ""}), true);
    check("x: ''", json!({"y": ""}), false);
    check("x|neq: a", json!({"x": "b"}), true);
    check("x|fieldref: y", json!({"x": "A", "y": "a"}), true);
    check("x|fieldref|endswith: y", json!({"x": "ba", "y": "a"}), true);
    check("x|base64: foobar", json!({"x": "Zm9vYmFy"}), true);
    check("x|base64offset|contains: foobar", json!({"x": "..mb29iYX.."}), true);
    check("x|wide|base64offset|contains: ab", json!({"x": "YQBiA"}), true);
    check("x|windash|contains: ' -enc '", json!({"x": "a /ENC b"}), true);
    check("x|windash|contains|all: [' -a', ' -b']", json!({"x": "c /a \u{2013}b"}), true);
    check("x: [a, b]", json!({"x": ["q", "B"]}), true);
    check("x: true", json!({"x": true}), true);
    check("x|re: ['(?i)A', b]", json!({"x": "a"}), true);
    check("'|contains': needle", json!({"x": "hay needle hay"}), true);
}

#[test]
fn sigma_keywords_match_any_event_field() {
    assert_match("  k: [foo, 'b*r']\n  condition: k", json!({"x": "a FOO b"}), true);
    assert_match("  k: [foo, 'b*r']\n  condition: k", json!({"x": "a baar c"}), true);
    assert_match("  k: [foo]\n  condition: k", json!({"x": "fo"}), false);
    assert_match("  k:\n    '|all': [foo, bar]\n  condition: k", json!({"x": "bar", "y": "foo"}), true);
    assert_match("  s:\n    - {x: 1}\n    - {y: 2, z: 3}\n  condition: s", json!({"y": 2, "z": 3}), true);
}

#[test]
fn rule_load_errors_include_file_line_and_reason() {
    let text = "title: good\nlogsource: {}\ndetection:\n  s: {x: 1}\n  condition: s\n---\ntitle: bad\nlogsource: {}\n\
                detection:\n  s:\n    x|nonsense: 1\n  condition: s\n---\ntitle: [\n---\ntitle: c\ncorrelation:\n  type: event_count\n  \
                rules: nobody\n  timespan: 5m\n  condition: {gte: 2}\n---\ntitle: d\nlogsource: {}\ndetection:\n  s: {x: 1}\n  condition: s and t\n";
    let (rules, errors) = load_texts(vec![("r.yml".into(), text.into())]);
    assert_eq!(rules.rules().len(), 1);
    let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    assert_eq!(messages[0], "r.yml:11: unknown modifier nonsense");
    assert!(
        messages[1].starts_with("r.yml:14: invalid YAML") || messages[1].starts_with("r.yml:15: invalid YAML"),
        "{messages:?}"
    );
    assert_eq!(messages[2], "r.yml:27: unknown selection 't'");
    assert_eq!(messages[3], "r.yml:16: unknown rule 'nobody'");
    let cycle = "title: a\nname: a\ncorrelation: {type: temporal, rules: [b], timespan: 1m}\n---\ntitle: b\nname: b\n\
                  correlation: {type: temporal, rules: [a], timespan: 1m}\n";
    let (_, errors) = load_texts(vec![("c.yml".into(), cycle.into())]);
    assert!(errors.len() == 2 && errors.iter().all(|error| error.reason == RuleErrorKind::Circular), "{errors:?}");
}

#[test]
#[ignore = "needs HOLDFAST_TEST_DATA"]
fn detector_passes_third_party_correlation_test_cases() {
    let path = test_data_path("correlation/cases.json");
    let cases: Vec<Value> = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    assert_eq!(cases.len(), 27);
    for case in &cases {
        let mut text = String::new();
        for rule in case["sigma"]["rules"].as_array().unwrap() {
            let rule = rule.as_str().unwrap();
            text += &format!(
                "title: {rule}\nname: {rule}\nlogsource: {{product: p}}\ndetection:\n  s: {{rid: {rule}}}\n  condition: s\n---\n"
            );
        }
        text += &json!({"title": "case", "name": "case", "correlation": case["sigma"]}).to_string();
        let (rules, errors) = load_texts(vec![("case.yml".into(), text)]);
        assert!(errors.is_empty(), "{errors:?}");
        let events = case["events"].as_array().unwrap();
        let first = events.iter().map(|event| event[0].as_f64().unwrap()).fold(f64::INFINITY, f64::min);
        let events: Vec<Event> = events
            .iter()
            .enumerate()
            .map(|(sequence, pair)| {
                let fields = pair[1].as_object().unwrap().clone().into_iter().collect();
                let time_ms = NOW_MS - 100_000_000_000 + ((pair[0].as_f64().unwrap() - first) * 60_000.0) as u64;
                let id = EventId::from_bytes((sequence as u128).to_be_bytes());
                let position = Some(Position { stream: "s".into(), sequence: sequence as u64 });
                Event { id, position, time_ms, received_ms: NOW_MS, ..event_with(fields) }
            })
            .collect();
        for reversed in [false, true] {
            let options = DetectorOptions { allowed_lateness_ms: 100_000_000, ..DetectorOptions::default() };
            let mut events = events.clone();
            if reversed {
                events.reverse();
            }
            let result = run_detector(&mut Detector::new(rules.clone(), options), events);
            let fired = result.alerts.values().any(|alert| &*alert.rule.id == "case");
            assert_eq!(fired, case["expected"].as_bool().unwrap(), "{} / {}", case["rule"], case["test"]);
        }
    }
}

/// The placeholders of the public rules, which each user must fill.
const PLACEHOLDERS: [&str; 25] = [
    "Administrators",
    "Admins_Workstations",
    "ApprovedUserUpn",
    "Approved_Inviters",
    "DC-MACHINE-NAME",
    "DomainControllers",
    "HomeTenantID",
    "Important_AppIds",
    "KNOWN_LOCATION",
    "Known_Location",
    "Legitimate_Countries",
    "Legitimate_IP_Ranges",
    "ServerSystems",
    "UnApprovedDevice",
    "UnApprovedIp",
    "UnLegitCountries",
    "Workstations",
    "dc_ip_addresses",
    "dc_machine_accounts",
    "domain_controller_hostnames",
    "internal_domains",
    "known_cdcs",
    "legit_ips",
    "legtimate_identifiers",
    "userdomain",
];

#[test]
#[ignore = "needs HOLDFAST_TEST_DATA"]
fn all_supported_sigmahq_rules_parse() {
    let folder = unpack_archive("sigma/sigmahq-rules.tar.gz");
    let mut files = Vec::new();
    let mut folders = vec![folder.path().to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "yml") {
                files.push(path);
            }
        }
    }
    files.sort();
    // Rules whose placeholders have no values are refused.
    let fill = |pipeline: Pipeline, name: &&str| pipeline.with_values(name, vec!["value".to_owned()]);
    let filled = Arc::new(PLACEHOLDERS.iter().fold(Pipeline::default(), fill));
    let mut parsed = 0;
    let mut unfilled = 0;
    for file in &files {
        let relative_path = file.strip_prefix(folder.path()).unwrap().display().to_string();
        if relative_path.contains("unsupported/") || relative_path.contains("deprecated/") {
            continue;
        }
        let name = Arc::from(relative_path.as_str());
        let text = std::fs::read_to_string(file).unwrap();
        let (documents, errors) = parse_with(&name, &text, &mut FieldNames::default(), &filled);
        assert!(errors.is_empty() && documents.len() == 1, "{relative_path}: {errors:?}");
        parsed += documents.len();
        let (_, errors) = parse(&name, &text, &mut FieldNames::default());
        unfilled += errors.len();
        let is_placeholder = |error: &RuleError| matches!(&error.reason, RuleErrorKind::UnfilledPlaceholder { .. });
        assert!(errors.iter().all(is_placeholder), "{errors:?}");
    }
    assert_eq!((parsed, unfilled), (3_780, 25));
}

#[test]
#[ignore = "needs HOLDFAST_TEST_DATA"]
fn real_linux_log_raises_ssh_brute_force_alerts() {
    let path = test_data_path("loghub/Linux_2k.log");
    let (rules, _) = load_dir(&pack_path());
    let text = std::fs::read_to_string(path).unwrap();
    let raw_events: Vec<RawEvent> = text
        .lines()
        .enumerate()
        .map(|(sequence, line)| RawEvent {
            source: SourceKind::Syslog,
            received_ms: NOW_MS,
            position: Some(Position { stream: "log".into(), sequence: sequence as u64 }),
            bytes: line.to_owned().into(),
        })
        .collect();
    let events: Vec<Event> = raw_events.iter().map(|raw| events::normalise::normalise(raw).unwrap()).collect();
    let logins = events.iter().filter(|event| event.class_uid == 3002).count();
    let result = run_detector(&mut Detector::new(rules, DetectorOptions::default()), events.clone());
    let brute_force: Vec<_> = result.alerts.values().filter(|alert| &*alert.rule.id == "ssh_brute_force").collect();
    eprintln!(
        "{} lines, {logins} on logins, {} alerts, {} effects",
        events.len(),
        brute_force.len(),
        result.effect_count
    );
    assert_eq!(events.len(), 2_000);
    // An independent count over the same lines: bursts of five within five minutes by address.
    assert_eq!(brute_force.len(), support::count_bursts(&events));
    assert!(brute_force.len() > 10 && brute_force.iter().all(|alert| alert.events.len() == 5));
}

fn login_attempts() -> impl Strategy<Value = Vec<(u64, u8, bool)>> {
    proptest::collection::vec((0_u64..900, 0_u8..3, any::<bool>()), 1..80)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn shuffled_and_repeated_events_give_same_alerts(
        attempts in login_attempts(),
        order in proptest::collection::vec(any::<u32>(), 80),
        is_repeated in proptest::collection::vec(any::<bool>(), 80),
    ) {
        let (rules, _) = load_dir(&pack_path());
        let events: Vec<Event> = attempts
            .iter()
            .enumerate()
            .map(|(sequence, (second, address, failed))| {
                let action = if *failed { "login.failed" } else { "login" };
                let outcome = if *failed { "failure" } else { "success" };
                let body = json!({"action": action, "outcome": outcome, "user": format!("u{}", second % 11),
                    "address": format!("203.0.113.{address}")});
                audit_event(sequence as u64, second * 1_000, body)
            })
            .collect();
        let options = DetectorOptions { allowed_lateness_ms: 1_000_000, ..DetectorOptions::default() };
        let mut in_order = events.clone();
        in_order.sort_by_key(|event| (event.time_ms, event.position.as_ref().unwrap().sequence));
        let baseline: DetectionResult = run_detector(&mut Detector::new(rules.clone(), options.clone()), in_order);
        let mut shuffled: Vec<(u32, Event)> = Vec::new();
        for (index, event) in events.into_iter().enumerate() {
            if is_repeated[index] {
                shuffled.push((order[index].rotate_left(7), event.clone()));
            }
            shuffled.push((order[index], event));
        }
        shuffled.sort_by_key(|(order, _)| *order);
        let result = run_detector(&mut Detector::new(rules, options), shuffled.into_iter().map(|(_, event)| event));
        prop_assert_eq!(
            baseline.alerts.keys().collect::<Vec<_>>(),
            result.alerts.keys().collect::<Vec<_>>()
        );
    }

    #[test]
    fn allowed_lateness_does_not_change_alerts_for_ordered_events(attempts in login_attempts()) {
        let (rules, _) = load_dir(&pack_path());
        let mut events: Vec<Event> = attempts
            .iter()
            .enumerate()
            .map(|(sequence, (second, address, _))| {
                let body = json!({"action": "login.failed", "outcome": "failure", "user": "u", "address": format!("203.0.113.{address}")});
                audit_event(sequence as u64, second * 1_000, body)
            })
            .collect();
        events.sort_by_key(|event| (event.time_ms, event.position.as_ref().unwrap().sequence));
        let alerts = |lateness| {
            let options = DetectorOptions { allowed_lateness_ms: lateness, ..DetectorOptions::default() };
            run_detector(&mut Detector::new(rules.clone(), options), events.clone()).alerts.into_keys().collect::<Vec<_>>()
        };
        prop_assert_eq!(alerts(0), alerts(10_000_000));
    }

    #[test]
    fn rule_loader_never_panics_on_arbitrary_files(text in "\\PC*", condition in "[()a-c *|1of_and not them]{0,40}", key in "[a-z|]{0,30}", value in "\\PC{0,20}") {
        let _ = load_texts(vec![("a".into(), text)]);
        let rule = format!("title: t\nlogsource: {{}}\ndetection:\n  a:\n    {key:?}: {value:?}\n  condition: {condition:?}\n");
        let _ = load_texts(vec![("b".into(), rule)]);
    }
}

/// Returns the effects of failed logins from one address, one per second, spread over several users, with ticks in
/// between.
fn failed_login_effects(logins: u64, user_count: u64) -> Vec<Effect> {
    let (rules, _) = load_dir(&pack_path());
    let mut detector = Detector::new(rules, DetectorOptions::default());
    let mut effects = Vec::new();
    let mut now_ms = NOW_MS;
    for number in 0..logins {
        let user = format!("user{}", number % user_count);
        let body = json!({"action": "login.failed", "outcome": "failure", "user": user, "address": "203.0.113.1"});
        let mut event = audit_event(number, number * 1_000, body);
        now_ms = event.time_ms;
        event.received_ms = now_ms;
        detector.step(now_ms, Input::Event(event), &mut effects);
        detector.step(now_ms, Input::Tick, &mut effects);
    }
    detector.finish(now_ms, &mut effects);
    effects
}

#[test]
fn login_failure_burst_raises_one_alert_with_exact_counts() {
    for (logins, user_count) in [(23, 12), (1_000, 23), (1_000, 1)] {
        let effects = failed_login_effects(logins, user_count);
        let alerts = effects.iter().filter_map(|effect| match effect {
            Effect::Alert(alert) if &*alert.rule.id == "api_brute_force" => Some(alert),
            _ => None,
        });
        let alerts: Vec<&Arc<Alert>> = alerts.collect();
        assert_eq!(alerts.len(), 1);
        let mut entities = alerts[0].entity_counts();
        let mut last_count = 0;
        let mut updates = 0;
        for effect in &effects {
            match effect {
                Effect::Extended { alert, count, entities: update, .. } if *alert == alerts[0].id => {
                    entities.merge_max(update);
                    last_count = *count;
                    updates += 1;
                }
                _ => {}
            }
        }
        assert_eq!((last_count, entities.overflow()), (logins, 0));
        assert!(updates <= 25, "{updates}");
        let expected = |entity: &Entity| match entity.kind {
            EntityKind::User => {
                let number: u64 = entity.name.strip_prefix("user").unwrap().parse().unwrap();
                logins / user_count + u64::from(number < logins % user_count)
            }
            _ => logins,
        };
        assert!(entities.iter().all(|(entity, events)| events == expected(entity)), "{entities:?}");
        assert_eq!(entities.iter().filter(|(entity, _)| entity.kind == EntityKind::User).count() as u64, user_count);
    }
}

#[test]
fn group_key_limit_evicts_keys_and_raises_coverage_alert() {
    let (rules, _) = load_dir(&pack_path());
    let mut detector = Detector::new(rules, DetectorOptions { keys_max: 8, ..DetectorOptions::default() });
    let events = (0..100).map(|n| {
        audit_event(
            n,
            n,
            json!({"action": "login.failed", "outcome": "failure", "user": "ann", "address": format!("203.0.113.{n}")}),
        )
    });
    let result = run_detector(&mut detector, events);
    assert!(detector.counts().keys_evicted > 0 && detector.counts().keys <= 8 * 12);
    assert!(result.alerts.values().any(|alert| &*alert.rule.id == detection::engine::COVERAGE_DEGRADED));
}

#[test]
fn out_of_order_earlier_event_supersedes_burst_alert() {
    let (rules, _) = load_dir(&pack_path());
    let body = json!({"action": "login.failed", "outcome": "failure", "user": "ann", "address": "203.0.113.1"});
    let mut detector = Detector::new(rules, DetectorOptions::default());
    let mut effects = Vec::new();
    for n in [1, 2, 3, 4, 5, 0] {
        detector.step(NOW_MS, Input::Event(audit_event(n, n * 1_000, body.clone())), &mut effects);
    }
    let [Effect::Alert(first), Effect::Alert(second), Effect::Superseded { old, by: replacement }] = effects.as_slice()
    else {
        panic!("{effects:?}")
    };
    assert_eq!((*old, *replacement), (first.id, second.id));
    assert_eq!(second.first_ms + 1_000, first.first_ms);
}

#[test]
fn late_event_still_matches_single_event_rules() {
    let (rules, _) = load_dir(&pack_path());
    let mut detector = Detector::new(rules, DetectorOptions::default());
    let grant = json!({"action": "role.grant", "outcome": "success", "reason": "CHG-1", "user": "root", "resource": "users/ann"});
    let result = run_detector(&mut detector, [audit_event(1, 100_000, grant.clone()), audit_event(0, 0, grant)]);
    assert_eq!(result.alerts.values().filter(|alert| alert.late).count(), 1);
    assert_eq!((result.alerts.len(), detector.counts().late), (2, 1));
}

#[test]
fn external_events_cannot_pose_as_holdfast_audit_events() {
    let body = json!({"product": "holdfast", "service": "audit", "api.operation": "role.grant"}).to_string();
    let raw = RawEvent { source: SourceKind::Ndjson, received_ms: NOW_MS, position: None, bytes: body.into() };
    assert_eq!(events::normalise::normalise(&raw).unwrap_err().reason.label(), "bad_field");
}

#[test]
fn replayed_old_log_raises_alert_despite_newer_live_events() {
    let (rules, _) = load_dir(&pack_path());
    let line = |sequence: u64, time: &str, host: &str| {
        let text = format!("<38>1 {time} {host} sshd 1 - - Failed password for root from 203.0.113.9 port 4 ssh2");
        let position = Some(Position { stream: "events/eu".into(), sequence });
        let raw = RawEvent { source: SourceKind::Syslog, received_ms: NOW_MS, position, bytes: text.into() };
        events::normalise::normalise(&raw).unwrap()
    };
    let live = line(0, "2026-11-23T20:59:00Z", "live");
    let old = (1..6).map(|n| line(n, &format!("2026-06-14T15:16:0{n}Z"), "combo"));
    let result = run_detector(&mut Detector::new(rules, DetectorOptions::default()), std::iter::once(live).chain(old));
    assert_eq!(result.alerts.len(), 1);
}
