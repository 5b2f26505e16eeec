//! Correlations across regions raise the same alerts as one region with all events, in whatever region events happen
//! and in whatever order match records arrive. Only match records leave a region.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::support;

use detection::engine::{Detector, DetectorOptions, Effect, Input};
use detection::rules::{RuleSet, load_texts};
use events::normalise::normalise;
use events::{Event, EventId, MatchRecord, Position, RawEvent, SourceKind};
use proptest::prelude::*;
use serde_json::json;
use std::collections::BTreeSet;
use support::{NOW_MS, audit_event, run_detector};

const RULES: &str = "
title: Failed
name: failed
logsource: {product: holdfast}
detection: {s: {api.operation: login.failed}, condition: s}
---
title: In
name: in
logsource: {product: holdfast}
detection: {s: {api.operation: login}, condition: s}
---
title: Either
name: either
logsource: {product: holdfast}
detection: {s: {api.operation: [login, login.failed]}, condition: s}
---
title: Failures anywhere
name: failures
across_regions: true
correlation: {type: event_count, rules: [failed, in, either], group-by: [user.name], timespan: 5m, condition: {gte: 4}}
---
title: From many places
name: places
across_regions: true
correlation:
  type: value_count
  rules: [failed]
  group-by: [user.name]
  timespan: 5m
  condition: {field: src_endpoint.ip, gte: 3}
---
title: At last
name: at_last
across_regions: true
alerts: true
correlation: {type: temporal_ordered, rules: [failed, in], group-by: [user.name], timespan: 5m}
---
title: At last and again
name: again
across_regions: true
correlation: {type: event_count, rules: [at_last], group-by: [user.name], timespan: 20m, condition: {gte: 2}}
---
title: Failures here
name: here
correlation: {type: event_count, rules: [failed], group-by: [user.name], timespan: 5m, condition: {gte: 3}}
";

fn rules() -> RuleSet {
    crate::support::load_rules(RULES)
}

fn event(sequence: u64, after_ms: u64, user: u64, is_failed: bool) -> Event {
    let action = if is_failed { "login.failed" } else { "login" };
    let user = format!("u{user}");
    let address = format!("10.0.0.{}", sequence % 5);
    let body =
        json!({"action": action, "outcome": "success", "user": user, "address": address, "detail": "secret words"});
    audit_event(sequence, after_ms, body)
}

/// Returns the match records that a region's detector sends, and the alerts that it raises itself.
fn run_region(rules: RuleSet, events: &[Event]) -> (Vec<MatchRecord>, BTreeSet<String>) {
    let mut detector = Detector::new(rules, DetectorOptions::default());
    let mut effects = Vec::new();
    for event in events {
        detector.step(NOW_MS, Input::Event(event.clone()), &mut effects);
    }
    let alert = |effect: &Effect| match effect {
        Effect::Alert(alert) => Some(alert.rule.id.to_string()),
        _ => None,
    };
    (detector.take_match_records(), effects.iter().filter_map(alert).collect())
}

/// Returns a match record as read by the detector for correlations across regions.
fn match_record_event(region: usize, sequence: usize, record: &MatchRecord) -> Event {
    let position = Some(Position { stream: format!("tuples/{region}").into(), sequence: sequence as u64 });
    let bytes = serde_json::to_vec(record).unwrap().into();
    normalise(&RawEvent { source: SourceKind::MatchRecord, received_ms: NOW_MS, position, bytes }).unwrap()
}

fn cross_region_alerts(rules: RuleSet, events: impl IntoIterator<Item = Event>) -> BTreeSet<(String, Vec<EventId>)> {
    let options = DetectorOptions { allowed_lateness_ms: 100_000_000, ..DetectorOptions::default() };
    let result = run_detector(&mut Detector::new(rules, options), events);
    let alert = |alert: std::sync::Arc<detection::Alert>| {
        (alert.rule.id.to_string(), alert.events.iter().map(|event| event.id).collect())
    };
    result.alerts.into_values().map(alert).filter(|(rule, _)| rule != "here").collect()
}

proptest! {
    // Invariant (detection): A pattern spread over regions is detected as in one region, and only match records are
    // sent.
    #[test]
    fn cross_region_alerts_equal_single_region_alerts(
        events in prop::collection::vec((0..1_500_000_u64, 0..3_u64, any::<bool>(), 0..3_usize), 0..60),
        order in any::<u64>(),
    ) {
        let regional_events: Vec<(usize, Event)> = (0..).zip(&events)
            .map(|(sequence, (after_ms, user, is_failed, region))| (*region, event(sequence, *after_ms, *user, *is_failed)))
            .collect();
        let mut received = Vec::new();
        for region in 0..3 {
            let local_events: Vec<Event> = regional_events.iter().filter(|(event_region, _)| *event_region == region).map(|(_, event)| event.clone()).collect();
            let (records, _) = run_region(rules().across_regions(), &local_events);
            received.extend(records.iter().enumerate().map(|(index, record)| match_record_event(region, index, record)));
            // Some events are seen by several regions, each of which sends a match record.
            let repeated = records.iter().enumerate().step_by(3);
            received.extend(repeated.map(|(index, record)| match_record_event((region + 1) % 3, 1_000 + index, record)));
        }
        // Shuffle the match records and repeat some.
        let hash = |n: usize| blake3::hash(&[order.to_le_bytes(), (n as u64).to_le_bytes()].concat());
        let mut shuffled: Vec<(_, Event)> = received.iter().cloned().enumerate().map(|(n, event)| (hash(n), event)).collect();
        shuffled.extend(received.iter().step_by(3).cloned().enumerate().map(|(n, event)| (hash(1_000 + n), event)));
        shuffled.sort_by_key(|(hash, _)| *hash.as_bytes());
        let distributed = cross_region_alerts(rules().across_regions(), shuffled.into_iter().map(|(_, event)| event));
        let single_region = cross_region_alerts(rules(), regional_events.into_iter().map(|(_, event)| event));
        prop_assert_eq!(distributed, single_region);
    }
}

#[test]
fn cross_region_correlation_does_not_export_full_events() {
    let events: Vec<Event> = (0..3).map(|n| event(n, n * 1_000, 1, true)).collect();
    let (records, raised) = run_region(rules().across_regions(), &events);
    assert_eq!(raised, BTreeSet::from(["here".to_owned()]), "local correlations still raise alerts");
    assert_eq!(records.len(), 6, "one record for each match, however many correlations use the rule");
    let text = serde_json::to_string(&records).unwrap();
    assert!(text.contains("u1") && text.contains("10.0.0."), "{text}");
    assert!(!text.contains("secret words"), "{text}");
    let (records, _) = run_region(rules(), &events);
    assert!(records.is_empty(), "a single region sends no records");
    let mut fork =
        Detector::new(rules().across_regions(), DetectorOptions::default()).fork(rules().across_regions(), None);
    events.into_iter().for_each(|event| fork.step(NOW_MS, Input::Event(event), &mut Vec::new()));
    assert_eq!(fork.take_match_records(), [], "a fork sends no records");
}

#[test]
fn auditing_cross_region_export_does_not_cause_export_loop() {
    let text = "title: Any\nname: any\nlogsource: {product: holdfast}\ndetection: {s: {api.operation: '*'}, condition: s}\n\
               ---\ntitle: Many\nname: many\nacross_regions: true\n\
               correlation: {type: event_count, rules: [any], timespan: 1m, condition: {gte: 2}}\n";
    let (rules, errors) = load_texts(vec![("a.yml".to_owned(), text.to_owned())]);
    assert!(errors.is_empty(), "{errors:?}");
    let body = json!({"action": events::match_record::SENT_ACTION, "outcome": "success", "user": "detector"});
    assert_eq!(run_region(rules.across_regions(), &[audit_event(1, 0, body)]).0, []);
}

#[test]
fn only_platform_correlation_rules_may_span_regions() {
    let rule =
        "title: A\nname: a\nacross_regions: true\nlogsource: {product: p}\ndetection: {s: {x: 1}, condition: s}\n";
    let (_, errors) = load_texts(vec![("a.yml".to_owned(), rule.to_owned())]);
    assert!(errors[0].to_string().contains("across_regions"), "{errors:?}");
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    write("packs.toml", "[[pack]]\nname = \"p\"\nfolders = [\".\"]\ntenants = [\"*\"]\n");
    write("a.yml", RULES);
    let (rules, errors) = detection::packs::load(folder.path()).unwrap();
    assert_eq!(errors.len(), 4, "{errors:?}");
    assert!(errors[0].to_string().contains("across_regions in rules for tenants"), "{errors:?}");
    assert_eq!(rules.clone().across_regions().rules().len(), rules.rules().len(), "tenants' rules get no twins");
}
