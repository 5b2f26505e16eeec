//! Compares a detector that reads raw bytes with one that reads parsed events. Effects, counts and dead letters must be
//! the same.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::random;
use crate::support;

use detection::engine::{Detector, DetectorOptions, Input};
use detection::rules::{RuleSet, load_dir, load_texts, load_tree};
use detection::sigma::Pipeline;
use events::event::RAW_SIZE_BYTES_MAX;
use events::normalise::normalise;
use events::{Position, RawEvent, SourceKind};
use proptest::prelude::*;
use serde_json::{Value, json};
use support::{NOW_MS, decompress, pack_path, unpack_archive};

/// One detector for each input form.
struct DetectorPair {
    raw: Detector,
    parsed: Detector,
    rejected: usize,
    effect_count: usize,
}

impl DetectorPair {
    fn new(rules: RuleSet) -> Self {
        let options = DetectorOptions { dedup_ids_max: 20, ..DetectorOptions::default() };
        let [raw, parsed] = [(); 2].map(|()| Detector::new(rules.clone(), options.clone()));
        Self { raw, parsed, rejected: 0, effect_count: 0 }
    }

    #[track_caller]
    fn process(&mut self, now_ms: u64, raw: &RawEvent) {
        let mut raw_effects = Vec::new();
        let mut parsed_effects = Vec::new();
        let result = self.raw.process_raw(now_ms, raw, &mut raw_effects);
        let expected = normalise(raw).map(|event| self.parsed.step(now_ms, Input::Event(event), &mut parsed_effects));
        let text = String::from_utf8_lossy(&raw.bytes[..raw.bytes.len().min(2_000)]);
        assert_eq!(result, expected, "{text}");
        assert_eq!(raw_effects, parsed_effects, "{text}");
        assert_eq!(self.raw.counts(), self.parsed.counts(), "{text}");
        self.rejected += usize::from(result.is_err());
        self.effect_count += raw_effects.len();
    }

    fn tick(&mut self, now_ms: u64) {
        let mut raw_effects = Vec::new();
        let mut parsed_effects = Vec::new();
        self.raw.step(now_ms, Input::Tick, &mut raw_effects);
        self.parsed.step(now_ms, Input::Tick, &mut parsed_effects);
        assert_eq!(raw_effects, parsed_effects);
    }
}

fn rules_with_bursts(rules: &[Value]) -> RuleSet {
    let mut text = String::new();
    for (number, rule) in rules.iter().enumerate() {
        let mut rule = rule.clone();
        rule["title"] = json!(format!("rule {number}"));
        rule["name"] = json!(format!("r{number}"));
        rule["generate"] = json!(number % 2 == 0);
        let burst = json!({"title": format!("burst {number}"), "correlation": {"type": "event_count", "timespan": "5m",
            "rules": [format!("r{number}")], "group-by": ["g"], "condition": {"gte": 2}}});
        text += &format!("{rule}\n---\n{burst}\n---\n");
    }
    // Leave out invalid rules and those that refer to them; other tests check the errors.
    load_texts(vec![("random.yml".to_owned(), text)]).0
}

/// Returns random events with the fields that the detector always reads.
fn ndjson_bytes() -> impl Strategy<Value = Vec<u8>> {
    let host = prop_oneof![
        3 => Just(Value::Null),
        3 => proptest::sample::select(&["h1", "h2", "h\"3", "\u{e9}"][..]).prop_map(Value::from),
        1 => Just(json!(7)),
        1 => Just(json!(["h1", "h2"])),
        1 => Just(json!(["h1"])),
    ];
    let uid = proptest::option::of(proptest::sample::select(&["u1", "u2"][..]));
    let time = prop_oneof![
        8 => (0_u64..400_000).prop_map(|ago_ms| json!(NOW_MS + 100_000 - ago_ms)),
        1 => Just(json!("2026-11-23T20:59:01Z")),
        1 => Just(json!("yesterday")),
        1 => Just(json!(true)),
    ];
    (random::event(), host, uid, time, any::<bool>(), any::<bool>()).prop_map(
        |(text, host, uid, time, nested, pretty)| {
            let mut event: Value = serde_json::from_str(&text).unwrap();
            event["time"] = time;
            if nested {
                event["device"] = json!({"hostname": host});
            } else if !host.is_null() {
                event["device.hostname"] = host;
            }
            if let Some(uid) = uid {
                event["metadata"] = json!({"uid": uid});
            }
            if pretty { serde_json::to_vec_pretty(&event).unwrap() } else { serde_json::to_vec(&event).unwrap() }
        },
    )
}

fn audit_bytes() -> impl Strategy<Value = Vec<u8>> {
    let action = proptest::sample::select(
        &["login", "login.failed", "denied", "record.view", "session.refused", "role.grant", "audit.verify", "x"][..],
    );
    let unusual_value = prop_oneof![8 => Just(None), 1 => Just(Some(json!(7))), 1 => Just(Some(json!("a\"b")))];
    (action, 0_u64..3, 0_u64..400_000, unusual_value, proptest::sample::select(&["user", "fields", "time_ms", "action"][..]))
        .prop_map(|(action, user, ago_ms, unusual_value, key)| {
            let mut event = json!({"time_ms": NOW_MS + 100_000 - ago_ms, "region": "eu", "node": "eu-1", "group": 1,
                "action": action, "outcome": match action { "login" => "success", "denied" => "denied", _ => "failure" },
                "user": format!("u{user}"), "address": format!("203.0.113.{user}"), "session": format!("s{user}")});
            if let Some(unusual_value) = unusual_value {
                event[key] = unusual_value;
            }
            event.to_string().into_bytes()
        })
}

fn raw_event() -> impl Strategy<Value = RawEvent> {
    let syslog = (0_u32..60, proptest::sample::select(&["h1", "h2"][..])).prop_map(|(second, host)| {
        format!("<38>1 2026-11-23T20:59:{second:02}Z {host} sshd 1 - - Failed password for root from 203.0.113.9 port 4 ssh2")
    });
    let body = prop_oneof![
        6 => ndjson_bytes().prop_map(|bytes| (SourceKind::Ndjson, bytes)),
        4 => audit_bytes().prop_map(|bytes| (SourceKind::Audit, bytes)),
        2 => syslog.prop_map(|line| (SourceKind::Syslog, line.into_bytes())),
        1 => (any::<Vec<u8>>(), any::<bool>()).prop_map(|(bytes, is_audit)| {
            (if is_audit { SourceKind::Audit } else { SourceKind::Ndjson }, bytes)
        }),
    ];
    let position = proptest::option::of((proptest::sample::select(&["a", "b"][..]), 0_u64..50));
    (body, position, 0_u64..100_000).prop_map(|((source, bytes), position, ago_ms)| RawEvent {
        source,
        received_ms: NOW_MS - ago_ms,
        position: position.map(|(stream, sequence)| Position { stream: stream.into(), sequence }),
        bytes: bytes.into(),
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn detector_gives_same_output_for_raw_and_parsed_events(
        rules in proptest::collection::vec(random::rule(), 1..6),
        events in proptest::collection::vec(raw_event(), 1..40),
    ) {
        let mut pair = DetectorPair::new(rules_with_bursts(&rules));
        for (number, raw) in (0_u64..).zip(&events) {
            pair.process(NOW_MS + number * 500, raw);
        }
        pair.tick(NOW_MS + 60_000);
    }

    #[test]
    fn built_in_rules_treat_raw_and_parsed_events_alike(events in proptest::collection::vec(raw_event(), 1..120)) {
        let mut pair = DetectorPair::new(load_dir(&pack_path()).0);
        for raw in &events {
            pair.process(NOW_MS, raw);
        }
    }
}

#[test]
fn oversized_event_is_rejected_by_detector_and_normaliser() {
    let mut pair = DetectorPair::new(load_dir(&pack_path()).0);
    for source in [SourceKind::Audit, SourceKind::Ndjson, SourceKind::Syslog] {
        let bytes = vec![b' '; RAW_SIZE_BYTES_MAX + 1].into();
        pair.process(NOW_MS, &RawEvent { source, received_ms: NOW_MS, position: None, bytes });
    }
    assert_eq!(pair.rejected, 3);
}

#[test]
#[ignore = "needs HOLDFAST_TEST_DATA"]
fn real_windows_events_give_same_detections_raw_and_parsed() {
    let archive = unpack_archive("sigma/sigmahq-rules.tar.gz");
    let (rules, _) = load_tree(&archive.path().join("rules"), &Pipeline::default());
    let lines = decompress("load/otrf_win_20k_mixed.ndjson.gz");
    let mut pair = DetectorPair::new(rules);
    for (sequence, line) in (0_u64..).zip(lines.lines().step_by(17)) {
        let position = (sequence % 3 > 0).then(|| Position { stream: "lane".into(), sequence });
        let bytes = line.to_owned().into();
        pair.process(NOW_MS, &RawEvent { source: SourceKind::Ndjson, received_ms: NOW_MS, position, bytes });
    }
    eprintln!("{} effects, {} rejected", pair.effect_count, pair.rejected);
    assert!(pair.effect_count > 5);
}
