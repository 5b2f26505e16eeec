//! Retro-hunts find the same alerts as live detection.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod common;

use archive::forecast::ForecastLimits;
use archive::hunt::{ALERTS_MAX, Hunt, HuntResult, run};
use archive::query::{SearchLimits, SearchProgress};
use archive::{Archive, ArchiveEntry, ArchiveError, LocalArchive, Span, Tenants};
use common::{NOW_MS, audit_entry};
use detection::AlertId;
use detection::engine::{Detector, DetectorOptions, Effect, Input};
use detection::rules::{RuleSet, load_texts};
use events::normalise::normalise_for;
use events::{Event, EventOwner, Position, RawEvent, SourceKind};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

const RULES: &str = "
title: failed login
name: failed
logsource: {product: app}
detection: {selection: {action: login, outcome: failure}, condition: selection}
level: low
---
title: successful login
name: succeeded
logsource: {product: app}
detection: {selection: {action: login, outcome: success}, condition: selection}
level: low
---
title: export
name: export
logsource: {product: app}
detection: {selection: {action: export}, condition: selection}
level: high
---
title: many failures
name: many
correlation: {type: event_count, rules: [failed], group-by: [user.name], timespan: 1m, condition: {gte: 3}}
level: medium
---
title: one address, many users
name: spray
correlation: {type: value_count, rules: [failed], group-by: [src_endpoint.ip], timespan: 2m, condition: {gte: 3, field: user.name}}
level: high
---
title: guessed
name: guessed
correlation: {type: temporal_ordered, rules: [failed, succeeded], group-by: [user.name], timespan: 1m}
level: high
---
title: two failures and no more
name: two
correlation: {type: event_count, rules: [failed], group-by: [user.name], timespan: 1m, condition: {eq: 2}}
level: low
---
title: export of a tenant
name: owned
logsource: {product: app}
detection: {selection: {action: export, metadata.tenant_uid: acme}, condition: selection}
level: low
";

fn rules() -> RuleSet {
    let (rules, errors) = load_texts(vec![("rules.yml".into(), RULES.into())]);
    assert!(errors.is_empty(), "{errors:?}");
    rules
}

/// An action: seconds after the previous one, user, address, kind of action, and seconds until it arrives.
type UserAction = (u64, u8, u8, u8, u64);

fn raw_events(actions: &[UserAction]) -> Vec<(u64, RawEvent)> {
    let mut time_ms = NOW_MS;
    let mut lines: Vec<(u64, String)> = actions
        .iter()
        .map(|(wait, user, address, action, delay)| {
            time_ms += wait * 1000;
            let (action, outcome) = [("login", "failure"), ("login", "success"), ("export", "")][usize::from(*action)];
            let line = serde_json::json!({"time": time_ms, "product": "app", "action": action, "outcome": outcome,
                "user": {"name": format!("u{user}")}, "src_endpoint": {"ip": format!("10.0.0.{address}")}});
            (time_ms + delay * 1000, line.to_string())
        })
        .collect();
    lines.sort_by_key(|(received_ms, _)| *received_ms);
    let numbered = lines.into_iter().zip(0..).map(|((received_ms, line), sequence)| {
        let position = Some(Position { stream: format!("events/{}", sequence % 2).into(), sequence: sequence / 2 });
        (received_ms, RawEvent { source: SourceKind::Ndjson, received_ms, position, bytes: line.into() })
    });
    numbered.collect()
}

/// The tenant that owns the events and the rules.
const OWNER: &str = "acme";

fn normalise_for_owner(raw: &RawEvent) -> Event {
    normalise_for(raw, EventOwner::Tenant(OWNER)).unwrap()
}

fn options() -> DetectorOptions {
    DetectorOptions { tenant: OWNER.into(), ..DetectorOptions::default() }
}

/// Returns the alerts of live detection that were not superseded, with the times of their last events.
fn live_alerts(arrivals: &[(u64, RawEvent)]) -> BTreeMap<AlertId, u64> {
    let mut detector = Detector::new(rules(), options());
    let mut effects = Vec::new();
    let mut current = BTreeMap::new();
    let mut step = |now_ms, input, current: &mut BTreeMap<AlertId, u64>| {
        detector.step(now_ms, input, &mut effects);
        for effect in effects.drain(..) {
            match effect {
                Effect::Alert(alert) => drop(current.insert(alert.id, alert.last_ms)),
                Effect::Superseded { old, .. } => drop(current.remove(&old)),
                Effect::Extended { .. } => {}
            }
        }
    };
    let mut end_ms = 0;
    for (received_ms, raw) in arrivals {
        end_ms = *received_ms;
        step(end_ms, Input::Event(normalise_for_owner(raw)), &mut current);
        step(end_ms, Input::Tick, &mut current);
    }
    step(end_ms + 3_600_000, Input::Tick, &mut current);
    current
}

fn build_archive(folder: &std::path::Path, arrivals: &[(u64, RawEvent)], flush_every: usize) -> LocalArchive {
    let archive = LocalArchive::open(folder).unwrap();
    for (count, (now_ms, raw)) in arrivals.iter().enumerate() {
        let position = raw.position.clone().unwrap();
        let entry = ArchiveEntry { tenant: OWNER.into(), source: raw.source, event: normalise_for_owner(raw) };
        archive.append(&position.stream, position.sequence, Some(entry), *now_ms);
        if count % flush_every == flush_every - 1 {
            archive.flush_to_disk().unwrap();
        }
    }
    archive
}

fn new_hunt(span: Span, rule_ids: &[&str]) -> Hunt {
    let rule_ids = rule_ids.iter().map(|name| (*name).to_owned()).collect();
    let tenants = Tenants::one(OWNER);
    Hunt {
        tenants,
        audit: Tenants::All.into(),
        span,
        rules: rules(),
        rule_ids,
        options: options(),
        complete_until_ms: u64::MAX / 2,
    }
}

fn run_hunt(archive: &Archive, hunt: Hunt) -> HuntResult {
    run(archive, hunt, SearchLimits::default(), &SearchProgress::default()).unwrap()
}

fn hunt_alerts(archive: &Archive, span: Span, rule_ids: &[&str]) -> Vec<(AlertId, String)> {
    let result = run_hunt(archive, new_hunt(span, rule_ids));
    result.alerts.into_iter().map(|alert| (alert.id, alert.rule.id.to_string())).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]
    // Invariant (detection): A hunt finds the alerts of live detection.
    #[test]
    fn retro_hunt_raises_same_alerts_as_live_detection(
        actions in proptest::collection::vec((0..40_u64, 0..3_u8, 0..2_u8, 0..3_u8, 0..20_u64), 1..120),
        flush_every in 1..40_usize,
        end_s in 0..2_000_u64,
    ) {
        let folder = tempfile::tempdir().unwrap();
        let arrivals = raw_events(&actions);
        let archive = build_archive(folder.path(), &arrivals, flush_every);
        let hunt_ids: BTreeSet<AlertId> = hunt_alerts(&archive, Span::ALL, &[]).into_iter().map(|(id, _)| id).collect();
        let live = live_alerts(&arrivals);
        prop_assert_eq!(&hunt_ids, &live.keys().copied().collect());
        // A hunt until an earlier time finds the alerts up to then. Later events only complete windows that began
        // before.
        let until = Span { to_ms: NOW_MS + end_s * 1_000, ..Span::ALL };
        let before = live.into_iter().filter(|(_, last_ms)| until.contains(*last_ms)).map(|(id, _)| id).collect();
        let hunt_ids_before: BTreeSet<AlertId> = hunt_alerts(&archive, until, &[]).into_iter().map(|(id, _)| id).collect();
        prop_assert_eq!(hunt_ids_before, before);
        // Compaction and a restart change nothing.
        archive.flush_to_disk().unwrap();
        archive.compact(NOW_MS * 2, || true).unwrap();
        drop(archive);
        let archive = LocalArchive::open(folder.path()).unwrap();
        let after_restart: BTreeSet<AlertId> = hunt_alerts(&archive, Span::ALL, &[]).into_iter().map(|(id, _)| id).collect();
        prop_assert_eq!(hunt_ids, after_restart);
    }
}

#[test]
fn retro_hunt_reports_only_alerts_in_requested_time_range() {
    let folder = tempfile::tempdir().unwrap();
    // Three failures, ten seconds apart, then an export.
    let actions = [(0, 1, 1, 0, 0), (10, 1, 1, 0, 0), (10, 1, 1, 0, 0), (10, 1, 1, 2, 0)];
    let archive = build_archive(folder.path(), &raw_events(&actions), 2);
    let names = |span, rule_ids: &[&str]| -> Vec<String> {
        hunt_alerts(&archive, span, rule_ids).into_iter().map(|(_, name)| name).collect()
    };
    assert_eq!(names(Span::ALL, &["many", "export"]), ["many", "export"]);
    assert_eq!(names(Span::ALL, &["many"]), ["many"]);
    assert_eq!(names(Span { from_ms: NOW_MS + 15_000, to_ms: NOW_MS + 25_000 }, &[]), ["many"]);
    let before = Span { from_ms: NOW_MS, to_ms: NOW_MS + 15_000 };
    assert_eq!(names(before, &[]), [] as [&str; 0]);
}

#[test]
fn filtered_out_alerts_do_not_count_towards_retro_hunt_limit() {
    let folder = tempfile::tempdir().unwrap();
    // More exports than a hunt keeps, then three failures.
    let mut actions = vec![(0, 1, 1, 2, 0); ALERTS_MAX + 1];
    actions.extend([(10, 2, 1, 0, 0); 3]);
    let archive = build_archive(folder.path(), &raw_events(&actions), usize::MAX);
    let many = run_hunt(&archive, new_hunt(Span::ALL, &["many"]));
    assert_eq!((many.alerts.len(), many.truncated), (1, false));
    let late = Span { from_ms: NOW_MS + 1, to_ms: u64::MAX / 2 };
    let late = run_hunt(&archive, new_hunt(late, &[]));
    assert_eq!((late.alerts.len(), late.truncated), (1, false), "alerts before the span do not count either");
    let exports = run_hunt(&archive, new_hunt(Span::ALL, &["export"]));
    assert_eq!((exports.alerts.len(), exports.truncated), (ALERTS_MAX, true));
}

#[test]
fn retro_hunt_reads_earlier_events_within_correlation_window() {
    let folder = tempfile::tempdir().unwrap();
    // Three failures of a user, five hours apart.
    let actions = [(0, 1, 1, 0, 0), (18_000, 1, 1, 0, 0), (18_000, 1, 1, 0, 0)];
    let archive = build_archive(folder.path(), &raw_events(&actions), 2);
    let last = Span { from_ms: NOW_MS + 35_000_000, to_ms: NOW_MS + 37_000_000 };
    let hunt = |timespan: &str| {
        let (rules, errors) = load_texts(vec![("rules.yml".into(), RULES.replace("timespan: 1m", timespan))]);
        assert!(errors.is_empty(), "{errors:?}");
        run_hunt(&archive, Hunt { rules, ..new_hunt(last, &["many"]) }).alerts.len()
    };
    assert_eq!((hunt("timespan: 12h"), hunt("timespan: 9h")), (1, 0));
}

#[test]
fn retro_hunt_reads_only_permitted_audit_entries() {
    let folder = tempfile::tempdir().unwrap();
    let archive = LocalArchive::open(folder.path()).unwrap();
    archive.append("audit/eu-0", 0, Some(audit_entry("acme", 0)), NOW_MS);
    archive.append("audit/eu-0", 1, Some(audit_entry("globex", 1)), NOW_MS);
    let rule = "title: v\nname: v\nlogsource: {product: holdfast}\ndetection: {s: {api.operation: record.view}, condition: s}\n";
    for _ in ["open", "in files"] {
        let alerts = |audit: Tenants| {
            let (rules, _) = load_texts(vec![("rules.yml".into(), rule.into())]);
            let hunt = Hunt { tenants: Tenants::All, audit: audit.into(), rules, ..new_hunt(Span::ALL, &[]) };
            run_hunt(&archive, hunt).alerts.len()
        };
        assert_eq!(alerts(Tenants::Only([].into())), 0);
        assert_eq!(alerts(Tenants::one("globex")), 1);
        assert_eq!(alerts(Tenants::All), 2);
        archive.flush_to_disk().unwrap();
    }
}

#[test]
fn retro_hunt_fails_when_time_limit_is_exceeded() {
    let folder = tempfile::tempdir().unwrap();
    let archive = build_archive(folder.path(), &raw_events(&[(0, 1, 1, 2, 0)]), 1);
    let short = SearchLimits { time: std::time::Duration::ZERO, ..SearchLimits::default() };
    let result = run(&archive, new_hunt(Span::ALL, &[]), short, &SearchProgress::default());
    assert!(matches!(result, Err(ArchiveError::Timeout)), "{result:?}");
}

#[test]
fn daily_alert_rate_is_estimated_from_archived_events() {
    let folder = tempfile::tempdir().unwrap();
    // An export an hour, for a day.
    let actions = vec![(3_600, 1, 1, 2, 0); 24];
    let archive = build_archive(folder.path(), &raw_events(&actions), 7);
    let forecast = |events_max: usize, seconds: u64| {
        let limits = ForecastLimits { events_max, timeout: std::time::Duration::from_secs(seconds) };
        let report = archive::forecast::run(&archive, &rules(), Span::ALL, limits);
        report.forecast().get("export").map(|forecast| (forecast.alerts, forecast.per_day.round() as u64))
    };
    assert_eq!(forecast(usize::MAX, 60), Some((24, 25)));
    assert_eq!(forecast(12, 60), Some((12, 26)), "half a day suffices for an estimate");
    assert_eq!(forecast(usize::MAX, 0), None);
}

#[test]
fn alert_rate_estimate_is_not_skewed_by_future_timestamps() {
    let folder = tempfile::tempdir().unwrap();
    let mut arrivals = raw_events(&vec![(3_600, 1, 1, 2, 0); 24]);
    // One more event, which claims to have happened in 2099.
    let (received_ms, mut ahead) = arrivals[23].clone();
    ahead.bytes = String::from_utf8_lossy(&ahead.bytes).replace(&received_ms.to_string(), "4070908800000").into();
    ahead.position = Some(Position { stream: "events/0".into(), sequence: 12 });
    arrivals.push((received_ms, ahead));
    let archive = build_archive(folder.path(), &arrivals, 7);
    let report = archive::forecast::run(&archive, &rules(), Span::ALL, ForecastLimits::default());
    let per_day = report.forecast().get("owned").map(|forecast| forecast.per_day.round() as u64);
    assert_eq!(per_day, Some(26));
}
