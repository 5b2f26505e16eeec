//! Tests of a detection shard on a node: robustness, status reports and rule changes.

use super::fixture::{BEGIN_MS, Fixture, FixtureOptions, rules_of};
use detection::engine::COVERAGE_DEGRADED;
use detection::rollout::RolloutLimits;
use machine::command::Command;
use machine::draft::AuditDraft;
use machine::keys;
use model::TenantId;
use pipeline::transform::enrich::CountryLookup;
use siem::detection::segments::SEGMENT_PREFIX;
use siem::detection::shard::{load_examples, task_name};
use siem::ingest::streams::BATCH_EVENTS_MAX;
use siem::types::{RuleFilter, ShardReport};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;
use storage::Batch;

fn rules(threshold: u32) -> String {
    format!(
        "title: Knock\nname: knock\nlogsource: {{product: doors}}\ndetection: {{s: {{door: '*'}}, condition: s}}\n\
         level: low\n---\ntitle: Knocks\nname: knocks\ncorrelation: {{type: event_count, rules: [knock], \
         group-by: [door], timespan: 5m, condition: {{gte: {threshold}}}}}\n"
    )
}

fn knock(door: &str, time_ms: u64) -> String {
    format!("{{\"product\":\"doors\",\"door\":\"{door}\",\"time\":{time_ms},\"device\":{{\"hostname\":\"h\"}}}}")
}

#[tokio::test(start_paused = true)]
async fn an_event_of_long_ago_stops_nothing_and_is_told() {
    let fixture = Fixture::start(&rules(2), RolloutLimits::default()).await;
    fixture.ingest([knock("a", BEGIN_MS), knock("old", 631_152_000_000), knock("old", 631_152_000_001)]).await;
    fixture.until(|fixture| fixture.alerts_of(COVERAGE_DEGRADED) > 0).await;
    let now_ms = fixture.now_ms();
    fixture.ingest([knock("a", now_ms), knock("a", now_ms + 1)]).await;
    fixture.until(|fixture| fixture.alerts_of("knocks") >= 1).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn what_came_too_late_is_judged_while_new_events_come() {
    let fixture = Fixture::start(&rules(3), RolloutLimits::default()).await;
    let begin_ms = fixture.now_ms();
    // Two events of a group come in time. A later event elsewhere advances the stream, and then the third one comes.
    fixture.ingest([knock("a", begin_ms), knock("a", begin_ms + 1)]).await;
    fixture.ingest([knock("b", begin_ms + 30_000)]).await;
    tokio::time::sleep(Duration::from_secs(700)).await;
    let now_ms = fixture.now_ms();
    fixture.ingest([knock("c", now_ms), knock("a", begin_ms + 2)]).await;
    fixture.until(|fixture| fixture.alerts().iter().any(|alert| alert.late && alert.group_key["door"] == "a")).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn what_was_held_back_for_long_does_not_hide_what_was_stored_before_it() {
    let fixture = Fixture::start(&rules(3), RolloutLimits::default()).await;
    let begin_ms = fixture.now_ms();
    fixture.ingest([knock("a", begin_ms), knock("a", begin_ms + 1)]).await;
    tokio::time::sleep(Duration::from_secs(700)).await;
    let now_ms = fixture.now_ms();
    let other = |time_ms: u64| knock("-", time_ms).replace("doors", "other");
    for _ in 0..66 {
        fixture.ingest_of(begin_ms - 3_600_000, (0..BATCH_EVENTS_MAX).map(|_| other(begin_ms - 3_600_000))).await;
    }
    fixture.ingest((0..BATCH_EVENTS_MAX as u64).map(|_| other(now_ms))).await;
    fixture.ingest([knock("c", now_ms), knock("a", begin_ms + 2)]).await;
    fixture.until(|fixture| fixture.alerts().iter().any(|alert| alert.late && alert.group_key["door"] == "a")).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_next_leaseholder_counts_on_from_segments_or_tells_that_they_are_damaged() {
    for is_damaged in [false, true] {
        let fixture = Fixture::start(&rules(50), RolloutLimits::default()).await;
        let task = task_name(0);
        let now_ms = fixture.now_ms();
        fixture.ingest((0..49).map(|n| knock("a", now_ms + n))).await;
        let segment = |fixture: &Fixture| {
            fixture.node.home_group().machine.task_rows(&task, SEGMENT_PREFIX).unwrap().into_iter().next()
        };
        fixture.until(|fixture| segment(fixture).is_some()).await;
        if is_damaged {
            let mut batch = Batch::default();
            batch.put(keys::AUXILIARY, keys::task_row(&task, &segment(&fixture).unwrap().0), b"damaged");
            fixture.node.home_group().machine.read_store().write(batch).unwrap();
        }
        let assign = Command::AssignLease { task: task.clone(), to: fixture.node.local.id };
        fixture.node.propose_and_apply(fixture.node.home_group_id(), &assign).await.unwrap();
        tokio::time::sleep(Duration::from_secs(5)).await;
        fixture.ingest([knock("a", now_ms + 49)]).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(
            (fixture.alerts_of("knocks") == 1, fixture.alerts_of(COVERAGE_DEGRADED) > 0),
            (!is_damaged, is_damaged)
        );
        fixture.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_alert_about_a_name_that_is_too_long_is_stored() {
    let fixture = Fixture::start(&rules(2), RolloutLimits::default()).await;
    let door = "x".repeat(100_000);
    let now_ms = fixture.now_ms();
    fixture.ingest([knock(&door, now_ms), knock(&door, now_ms + 1)]).await;
    fixture.until(|fixture| fixture.alerts_of("knocks") == 1).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn rules_change_again_while_those_before_are_watched_and_the_shard_goes_on() {
    let fixture = Fixture::start(&rules(5), RolloutLimits { shadow_ms: 10_000, ..RolloutLimits::default() }).await;
    for threshold in [4, 3] {
        tokio::time::sleep(Duration::from_secs(10)).await;
        fixture.change_rules(&rules(threshold));
        tokio::time::sleep(Duration::from_secs(20)).await;
    }
    let now_ms = fixture.now_ms();
    fixture.ingest((0..3).map(|n| knock("a", now_ms + n))).await;
    fixture.until(|fixture| fixture.alerts_of("knocks") == 1).await;
    assert_eq!(fixture.alerts_of(COVERAGE_DEGRADED), 0);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_change_of_words_comes_into_charge_at_once_and_counts_go_on() {
    let fixture = Fixture::start(&rules(3), RolloutLimits::default()).await;
    let now_ms = fixture.now_ms();
    fixture.ingest((0..2).map(|n| knock("a", now_ms + n))).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    fixture.change_rules(&rules(3).replace("name: knocks", "name: knocks\nlevel: critical"));
    tokio::time::sleep(Duration::from_secs(5)).await;
    fixture.ingest([knock("a", now_ms + 2)]).await;
    fixture.until(|fixture| fixture.alerts_of("knocks") == 1).await;
    assert_eq!(fixture.alerts()[0].severity, detection::Severity::Critical);
    tokio::time::sleep(Duration::from_secs(2)).await;
    let events = fixture.node.metrics.detection.with_label_values(&["0", "matches"]);
    assert_eq!(events.get(), 3, "a rule change does not reset the counter");
    let read = fixture.node.metrics.detection.with_label_values(&["0", "events"]);
    assert_eq!(fixture.node.metrics.detection_read.get(), read.get());
    let keys = fixture.node.metrics.detection_state.with_label_values(&["0", "keys"]);
    assert_eq!(keys.get(), 1);
    fixture.stop().await;
}

fn report(fixture: &Fixture) -> Option<ShardReport> {
    fixture.topics.detection.status_without_streams().unwrap().shards.remove(0).report
}

#[tokio::test(start_paused = true)]
async fn how_a_shard_does_is_told_with_its_rules_on_trial_and_what_waits() {
    let fixture =
        Fixture::start(&rules(3), RolloutLimits { shadow_ms: 60_000, alerts_free: 1, ..RolloutLimits::default() })
            .await;
    fixture
        .until(|fixture| report(fixture).is_some_and(|report| report.has_same_rules && report.phase == "steady"))
        .await;
    let now_ms = fixture.now_ms();
    fixture.ingest((0..2).map(|n| knock("a", now_ms + n))).await;
    fixture
        .until(|fixture| report(fixture).is_some_and(|report| report.counts["matches"] == 2 && report.keys == 1))
        .await;
    // New rules without a forecast.
    fixture.rules.send_modify(|now| (now.rules, now.forecast) = (rules_of(&rules(1)), None));
    let on_trial = |fixture: &Fixture| report(fixture).and_then(|report| report.trial);
    fixture.until(|fixture| on_trial(fixture).is_some_and(|trial| trial.new == 1)).await;
    fixture.ingest((0..3).map(|n| knock(&format!("b{n}"), now_ms + 2 + n))).await;
    fixture.until(|fixture| on_trial(fixture).is_some_and(|trial| trial.events > 0 && trial.rules[0].alerts > 1)).await;
    fixture.until(|fixture| !load_examples(&fixture.node, 0).unwrap().is_empty()).await;
    let examples = load_examples(&fixture.node, 0).unwrap();
    assert!(examples.len() == 1 && examples["knocks"][0].events == 1, "{examples:?}");
    let trial = on_trial(&fixture).unwrap();
    let told = fixture.topics.detection.full_status().await.unwrap();
    assert_eq!((trial.is_foretold, trial.rules[0].rule.as_str(), trial.rules[0].allowed), (false, "knocks", None));
    let shard = &told.shards[0];
    assert_eq!((shard.node.as_deref(), shard.report.as_ref().unwrap().phase.as_str()), (Some("eu-1"), "shadow"));
    let events = shard.streams.iter().find(|stream| stream.stream == "events/eu").unwrap();
    assert_eq!((events.head, events.behind, events.behind_ms), (5, 0, None));
    // The rules raise more alerts than expected.
    fixture.change_rules(&rules(1));
    fixture.until(|fixture| report(fixture).is_some_and(|report| report.rejected.is_some())).await;
    let rejected = report(&fixture).unwrap().rejected.unwrap();
    assert!(rejected.why.contains("knocks") && rejected.rules == ["knocks"], "{rejected:?}");
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn rules_are_listed_with_how_each_stands() {
    let fixture = Fixture::start(&rules(3), RolloutLimits { shadow_ms: 60_000, ..RolloutLimits::default() }).await;
    let phases = |fixture: &Fixture| {
        let filter = RuleFilter { page: api::types::PageBounds { limit: 10, after: None } };
        let list = fixture.topics.detection.rule_list(None, &filter).unwrap();
        list.rules.into_iter().map(|rule| (rule.id, rule.kind, rule.status)).collect::<Vec<_>>()
    };
    let are = |status: [&str; 2]| {
        let [knock, knocks] = status.map(str::to_owned);
        vec![("knock".to_owned(), "rule".to_owned(), knock), ("knocks".into(), "event_count".into(), knocks)]
    };
    assert_eq!(phases(&fixture), are(["not known to all shards yet"; 2]));
    fixture.until(|fixture| phases(fixture) == are(["in charge"; 2])).await;
    fixture.change_rules(&rules(4));
    fixture.until(|fixture| phases(fixture) == are(["in charge", "on trial in shadow"])).await;
    fixture.until(|fixture| phases(fixture) == are(["in charge", "in charge, and watched"])).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn where_no_archive_is_kept_nothing_is_expected_and_new_rules_come_into_charge() {
    let fixture = Fixture::start(&rules(5), RolloutLimits { shadow_ms: 10_000, ..RolloutLimits::default() }).await;
    fixture.until(|fixture| report(fixture).is_some()).await;
    let tell = fixture.rules.clone();
    let rules_now = fixture.rules.subscribe();
    let telling =
        tokio::spawn(siem::detection::reload::run_forecasts(tell, rules_now, Arc::clone(&fixture.topics.search)));
    fixture.rules.send_modify(|now| (now.rules, now.forecast) = (rules_of(&rules(2)), None));
    fixture.until(|fixture| report(fixture).is_some_and(|report| report.phase == "watched")).await;
    telling.abort();
    fixture.stop().await;
}

/// Returns a rule that raises an alert about an operation in the platform's own audit log.
fn own(rule: &str, operation: &str) -> String {
    format!(
        "---\ntitle: Own\nname: {rule}\nlogsource: {{product: holdfast}}\n\
         detection: {{s: {{api.operation: {operation}}}, condition: s}}\n"
    )
}

/// Returns the entries of the region's audit log that contain the given text.
fn entries(fixture: &Fixture, what: &str) -> Vec<(u64, Vec<u8>)> {
    let space = fixture.node.home_group().machine.read_store();
    let leaves = space.scan(keys::AUDIT_LEAF, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
    let leaves = leaves.into_iter().map(|(key, leaf)| (u64::from_be_bytes(key.try_into().unwrap()), leaf));
    leaves.filter(|(_, leaf)| String::from_utf8_lossy(leaf).contains(what)).collect()
}

#[tokio::test(start_paused = true)]
async fn entries_of_an_audit_log_that_are_missing_are_told_once() {
    let fixture = Fixture::start(&rules(2), RolloutLimits::default()).await;
    fixture.ingest([knock("a", fixture.now_ms())]).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(entries(&fixture, "audit.gap"), []);
    // Simulates that the entries in between were removed.
    let (last, leaf) = entries(&fixture, "").pop().unwrap();
    let mut batch = Batch::default();
    batch.put(keys::AUDIT_LEAF, keys::number(last + 1_000), leaf);
    fixture.node.home_group().machine.read_store().write(batch).unwrap();
    fixture.until(|fixture| !entries(fixture, "audit.gap").is_empty()).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(entries(&fixture, "audit.gap").len(), 1);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn that_a_rule_detects_no_more_is_told() {
    let own = own("disabled", "rule.disable");
    let limits = RolloutLimits { shadow_ms: 1_000, ..RolloutLimits::default() };
    let fixture = Fixture::start(&(rules(2) + &own), limits).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    fixture.change_rules(&(rules(3) + &own));
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(fixture.alerts_of("disabled"), 0, "a rule that changes is still there");
    fixture.change_rules(&(rules(3).replace("name: knocks", "name: knocks\nshadow: true") + &own));
    fixture.until(|fixture| fixture.alerts_of("disabled") == 1).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn who_logs_in_from_two_countries_or_is_at_a_door_in_another_is_noticed() {
    let list = tempfile::NamedTempFile::with_suffix(".csv").unwrap();
    std::fs::write(&list, "network,country\n198.51.100.0/24,DE\n203.0.113.0/24,\"F\"\"R\"\n").unwrap();
    let furniture = FixtureOptions {
        rules: rules_of(include_str!("../../../../cluster/rules/presence.yml")),
        addresses: Some(Arc::new(CountryLookup::open(list.path()).unwrap())),
        ..FixtureOptions::default()
    };
    let fixture = Fixture::with_options(furniture).await;
    for (user, address) in [
        ("ann", "198.51.100.7"),
        ("bob", "198.51.100.8"),
        ("bob", "198.51.100.9"),
        ("eve", "198.51.100.9"),
        ("eve", "192.0.2.1"),
        ("ann", "203.0.113.1"),
    ] {
        let user = Some(user.to_owned());
        let address = Some(address.to_owned());
        let tenant = Some("platform".to_owned());
        let draft =
            AuditDraft { tenant, user, address, node: fixture.node.local.id, ..AuditDraft::new(audit::Action::Login) };
        fixture.node.write_audit(TenantId::PLATFORM, draft).await.unwrap();
    }
    fixture
        .ingest(["ann", "bob", "eve"].map(|user| {
            let now_ms = fixture.now_ms();
            format!(
                "{{\"product\":\"badge\",\"service\":\"access\",\"time\":{now_ms},\"status_id\":1,\
             \"device\":{{\"location\":{{\"country\":\"DE\"}}}},\"user\":{{\"name\":\"{user}\"}}}}"
            )
        }))
        .await;
    fixture.until(|fixture| fixture.alerts_of("own_impossible_presence") > 0).await;
    let concerned = |rule: &str| {
        let alerts = fixture.alerts().into_iter().filter(|alert| &*alert.rule.id == rule);
        alerts.map(|alert| alert.group_key["user.name"].clone()).collect::<BTreeSet<_>>()
    };
    assert_eq!(concerned("impossible_travel"), BTreeSet::from(["ann".to_owned()]));
    assert_eq!(concerned("own_impossible_presence"), BTreeSet::from(["ann".to_owned()]));
    assert_eq!(concerned("impossible_presence"), BTreeSet::new());
    fixture.stop().await;
}
