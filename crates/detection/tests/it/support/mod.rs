//! Test helpers: events, the rule pack's test files, and the final alerts after a series of effects.
#![allow(dead_code, reason = "each test program uses some of it")]

use detection::engine::{Detector, Effect, Input};
use detection::rules::{RuleSet, load_texts};
use detection::{Alert, AlertId};
use events::normalise::normalise;
use events::{Event, Position, RawEvent, SourceKind};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

/// 2026-11-23 21:00:00 UTC.
pub const NOW_MS: u64 = 1_795_467_600_000;

/// Returns the path of third-party test data, in the folder that `HOLDFAST_TEST_DATA` names.
pub fn test_data_path(path: &str) -> PathBuf {
    let folder = PathBuf::from(std::env::var_os("HOLDFAST_TEST_DATA").expect("HOLDFAST_TEST_DATA is set"));
    assert!(folder.is_absolute(), "HOLDFAST_TEST_DATA must be an absolute path, and is {}", folder.display());
    let path = folder.join(path);
    assert!(path.exists(), "HOLDFAST_TEST_DATA lacks {}", path.display());
    path
}

/// Unpacks an archive of third-party test data.
pub fn unpack_archive(path: &str) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    run_command(Command::new("tar").arg("xzf").arg(test_data_path(path)).arg("-C").arg(folder.path()));
    folder
}

/// Returns the text of a compressed file of third-party test data.
pub fn decompress(path: &str) -> String {
    run_command(Command::new("gzip").arg("-dc").arg(test_data_path(path)))
}

fn run_command(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

pub fn pack_path() -> PathBuf {
    PathBuf::from("../../cluster/rules")
}

/// The alerts that are still valid after all effects, and the number of effects.
#[derive(Debug, Default)]
pub struct DetectionResult {
    pub alerts: BTreeMap<AlertId, Arc<Alert>>,
    pub effect_count: usize,
}

pub fn run_detector(detector: &mut Detector, events: impl IntoIterator<Item = Event>) -> DetectionResult {
    let mut result = DetectionResult::default();
    let mut effects = Vec::new();
    for event in events {
        detector.step(NOW_MS, Input::Event(event), &mut effects);
    }
    detector.finish(NOW_MS, &mut effects);
    result.effect_count = effects.len();
    for effect in effects {
        match effect {
            Effect::Alert(alert) => {
                result.alerts.insert(alert.id, alert);
            }
            Effect::Superseded { old, by: replacement } => {
                assert!(result.alerts.contains_key(&replacement), "superseded by an alert never raised");
                result.alerts.remove(&old);
            }
            Effect::Extended { .. } => {}
        }
    }
    result
}

/// Returns an audit event, `after_ms` after a fixed time well before [`NOW_MS`].
pub fn audit_event(sequence: u64, after_ms: u64, mut body: Value) -> Event {
    let defaults = json!({"time_ms": NOW_MS - 10_000_000 + after_ms, "region": "eu", "node": "eu-1", "group": 0});
    for (key, value) in defaults.as_object().unwrap() {
        if body.get(key).is_none() {
            body[key] = value.clone();
        }
    }
    parse_event(SourceKind::Audit, sequence, body.to_string())
}

/// Returns an event with the given fields only.
pub fn plain_event(sequence: u64, time_ms: u64, fields: Value) -> Event {
    let mut event = audit_event(sequence, 0, json!({"action": "x", "outcome": "success"}));
    event.time_ms = time_ms;
    event.fields = fields.as_object().unwrap().clone().into_iter().collect();
    event
}

fn parse_event(source: SourceKind, sequence: u64, text: String) -> Event {
    let position = Some(Position { stream: "test".into(), sequence });
    normalise(&RawEvent { source, received_ms: NOW_MS, position, bytes: text.into() }).unwrap()
}

/// A case of a rule's test file.
#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PackCase {
    pub name: String,
    pub expect: Vec<String>,
    #[serde(default)]
    pub near: Vec<String>,
    events: Vec<PackCaseStep>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct PackCaseStep {
    #[serde(default)]
    after_s: u64,
    #[serde(default)]
    every_s: Option<u64>,
    #[serde(default)]
    count: Option<u64>,
    audit: Option<Value>,
    syslog: Option<String>,
    json: Option<Value>,
}

impl PackCase {
    pub fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        let mut offset_ms = 0;
        // A long case starts earlier, because timestamps in the future are clamped.
        let length_s =
            self.events.iter().map(|step| step.after_s + step.count.unwrap_or(1) * step.every_s.unwrap_or(1));
        let start_ms = NOW_MS - (length_s.sum::<u64>() * 1_000).max(10_000_000);
        for step in &self.events {
            offset_ms += step.after_s * 1_000;
            for n in 0..step.count.unwrap_or(1) {
                let sequence = events.len() as u64;
                let fill = |text: String| text.replace("{n}", &n.to_string());
                events.push(match (&step.audit, &step.syslog, &step.json) {
                    (Some(body), None, None) => {
                        let mut body: Value = serde_json::from_str(&fill(body.to_string())).unwrap();
                        body.as_object_mut().unwrap().entry("time_ms").or_insert(json!(start_ms + offset_ms));
                        audit_event(sequence, offset_ms, body)
                    }
                    (None, Some(line), None) => {
                        let second = offset_ms / 1_000;
                        let time = format!("2026-11-23T10:{:02}:{:02}Z", second / 60, second % 60);
                        parse_event(SourceKind::Syslog, sequence, fill(line.replace("{time}", &time)))
                    }
                    (None, None, Some(body)) => {
                        let mut body: Value = serde_json::from_str(&fill(body.to_string())).unwrap();
                        body["time"] = json!(start_ms + offset_ms);
                        parse_event(SourceKind::Ndjson, sequence, body.to_string())
                    }
                    _ => panic!("{}: each event needs exactly one of audit, syslog and json", self.name),
                });
                offset_ms += step.every_s.unwrap_or(1) * 1_000;
            }
        }
        events
    }
}

/// Counts bursts in an sshd log naively: five failures within five minutes from one source.
pub fn count_bursts(events: &[Event]) -> usize {
    let mut by_source: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for event in events {
        let is_sshd = event.logsource.services.iter().any(|service| &**service == "sshd");
        let failed = event.fields.get("status_id") == Some(&json!(2));
        if let (true, true, Some(source)) = (is_sshd, failed, event.text("src_endpoint.name")) {
            by_source.entry(source).or_default().push(event.time_ms);
        }
    }
    let mut bursts = 0;
    for times in by_source.values_mut() {
        times.sort_unstable();
        let mut last_end_ms: Option<u64> = None;
        for window in times.windows(5).filter(|window| window[4] - window[0] <= 300_000) {
            bursts += usize::from(last_end_ms.is_none_or(|last_end_ms| window[4] - last_end_ms > 300_000));
            last_end_ms = Some(window[4]);
        }
    }
    bursts
}

/// Loads the rules of one file, which must have no errors.
#[track_caller]
pub fn load_rules(text: &str) -> RuleSet {
    let (rules, errors) = load_texts(vec![("r.yml".to_owned(), text.to_owned())]);
    assert!(errors.is_empty(), "{errors:?}");
    rules
}

pub fn raw_json(body: &Value) -> RawEvent {
    let position = Some(Position { stream: "s".into(), sequence: 1 });
    RawEvent { source: SourceKind::Ndjson, received_ms: NOW_MS, position, bytes: body.to_string().into() }
}

/// Returns the indexes of the rules that match an event.
pub fn hits(rules: &RuleSet, body: &Value) -> Vec<usize> {
    let mut worker = rules.matcher().new_worker();
    rules.matcher().run_raw(&mut worker, &raw_json(body)).unwrap();
    worker.hits().collect()
}
