//! Tests of a detection shard on a node: robustness, status reports and rule changes.

use super::fixture::{FixtureOptions, NodeFixture, START_MS, parse_rules};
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

fn knock_rules(threshold: u32) -> String {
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
async fn very_old_event_does_not_block_detection() {
    let fixture = NodeFixture::start(&knock_rules(2), RolloutLimits::default()).await;
    fixture.ingest([knock("a", START_MS), knock("old", 631_152_000_000), knock("old", 631_152_000_001)]).await;
    fixture.wait_until(|fixture| fixture.alert_count(COVERAGE_DEGRADED) > 0).await;
    let now_ms = fixture.now_ms();
    fixture.ingest([knock("a", now_ms), knock("a", now_ms + 1)]).await;
    fixture.wait_until(|fixture| fixture.alert_count("knocks") >= 1).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn late_event_is_still_correlated_after_newer_events_arrive() {
    let fixture = NodeFixture::start(&knock_rules(3), RolloutLimits::default()).await;
    let start_ms = fixture.now_ms();
    // Two events of a group come in time. A later event elsewhere advances the stream, and then the third one comes.
    fixture.ingest([knock("a", start_ms), knock("a", start_ms + 1)]).await;
    fixture.ingest([knock("b", start_ms + 30_000)]).await;
    tokio::time::sleep(Duration::from_secs(700)).await;
    let now_ms = fixture.now_ms();
    fixture.ingest([knock("c", now_ms), knock("a", start_ms + 2)]).await;
    fixture
        .wait_until(|fixture| fixture.alerts().iter().any(|alert| alert.late && alert.group_key["door"] == "a"))
        .await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn late_event_is_still_correlated_after_large_delayed_backlog() {
    let fixture = NodeFixture::start(&knock_rules(3), RolloutLimits::default()).await;
    let start_ms = fixture.now_ms();
    fixture.ingest([knock("a", start_ms), knock("a", start_ms + 1)]).await;
    tokio::time::sleep(Duration::from_secs(700)).await;
    let now_ms = fixture.now_ms();
    let unrelated_event = |time_ms: u64| knock("-", time_ms).replace("doors", "other");
    for _ in 0..66 {
        fixture
            .ingest_at(start_ms - 3_600_000, (0..BATCH_EVENTS_MAX).map(|_| unrelated_event(start_ms - 3_600_000)))
            .await;
    }
    fixture.ingest((0..BATCH_EVENTS_MAX as u64).map(|_| unrelated_event(now_ms))).await;
    fixture.ingest([knock("c", now_ms), knock("a", start_ms + 2)]).await;
    fixture
        .wait_until(|fixture| fixture.alerts().iter().any(|alert| alert.late && alert.group_key["door"] == "a"))
        .await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn detection_shard_takeover_restores_state_or_reports_damage() {
    for is_damaged in [false, true] {
        let fixture = NodeFixture::start(&knock_rules(50), RolloutLimits::default()).await;
        let task = task_name(0);
        let now_ms = fixture.now_ms();
        fixture.ingest((0..49).map(|n| knock("a", now_ms + n))).await;
        let segment = |fixture: &NodeFixture| {
            fixture.node.home_group().machine.task_rows(&task, SEGMENT_PREFIX).unwrap().into_iter().next()
        };
        fixture.wait_until(|fixture| segment(fixture).is_some()).await;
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
            (fixture.alert_count("knocks") == 1, fixture.alert_count(COVERAGE_DEGRADED) > 0),
            (!is_damaged, is_damaged)
        );
        fixture.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn alert_with_oversized_group_key_is_stored() {
    let fixture = NodeFixture::start(&knock_rules(2), RolloutLimits::default()).await;
    let door = "x".repeat(100_000);
    let now_ms = fixture.now_ms();
    fixture.ingest([knock(&door, now_ms), knock(&door, now_ms + 1)]).await;
    fixture.wait_until(|fixture| fixture.alert_count("knocks") == 1).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn rules_can_be_changed_again_soon_after_rollout() {
    let fixture =
        NodeFixture::start(&knock_rules(5), RolloutLimits { shadow_ms: 10_000, ..RolloutLimits::default() }).await;
    for threshold in [4, 3] {
        tokio::time::sleep(Duration::from_secs(10)).await;
        fixture.change_rules(&knock_rules(threshold));
        tokio::time::sleep(Duration::from_secs(20)).await;
    }
    let now_ms = fixture.now_ms();
    fixture.ingest((0..3).map(|n| knock("a", now_ms + n))).await;
    fixture.wait_until(|fixture| fixture.alert_count("knocks") == 1).await;
    assert_eq!(fixture.alert_count(COVERAGE_DEGRADED), 0);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn rule_metadata_change_applies_immediately_and_keeps_correlation_counts() {
    let fixture = NodeFixture::start(&knock_rules(3), RolloutLimits::default()).await;
    let now_ms = fixture.now_ms();
    fixture.ingest((0..2).map(|n| knock("a", now_ms + n))).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    fixture.change_rules(&knock_rules(3).replace("name: knocks", "name: knocks\nlevel: critical"));
    tokio::time::sleep(Duration::from_secs(5)).await;
    fixture.ingest([knock("a", now_ms + 2)]).await;
    fixture.wait_until(|fixture| fixture.alert_count("knocks") == 1).await;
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

fn shard_report(fixture: &NodeFixture) -> Option<ShardReport> {
    fixture.topics.detection.status_without_streams().unwrap().shards.remove(0).report
}

#[tokio::test(start_paused = true)]
async fn detection_shard_status_shows_rule_rollout_and_lag() {
    let fixture = NodeFixture::start(
        &knock_rules(3),
        RolloutLimits { shadow_ms: 60_000, alerts_free: 1, ..RolloutLimits::default() },
    )
    .await;
    fixture
        .wait_until(|fixture| {
            shard_report(fixture).is_some_and(|report| report.has_same_rules && report.phase == "steady")
        })
        .await;
    let now_ms = fixture.now_ms();
    fixture.ingest((0..2).map(|n| knock("a", now_ms + n))).await;
    fixture
        .wait_until(|fixture| {
            shard_report(fixture).is_some_and(|report| report.counts["matches"] == 2 && report.keys == 1)
        })
        .await;
    // New rules without a forecast.
    fixture.rules.send_modify(|snapshot| (snapshot.rules, snapshot.forecast) = (parse_rules(&knock_rules(1)), None));
    let current_rollout = |fixture: &NodeFixture| shard_report(fixture).and_then(|report| report.trial);
    fixture.wait_until(|fixture| current_rollout(fixture).is_some_and(|rollout| rollout.new == 1)).await;
    fixture.ingest((0..3).map(|n| knock(&format!("b{n}"), now_ms + 2 + n))).await;
    fixture
        .wait_until(|fixture| {
            current_rollout(fixture).is_some_and(|rollout| rollout.events > 0 && rollout.rules[0].alerts > 1)
        })
        .await;
    fixture.wait_until(|fixture| !load_examples(&fixture.node, 0).unwrap().is_empty()).await;
    let examples = load_examples(&fixture.node, 0).unwrap();
    assert!(examples.len() == 1 && examples["knocks"][0].events == 1, "{examples:?}");
    let rollout = current_rollout(&fixture).unwrap();
    let status = fixture.topics.detection.full_status().await.unwrap();
    assert_eq!(
        (rollout.is_foretold, rollout.rules[0].rule.as_str(), rollout.rules[0].allowed),
        (false, "knocks", None)
    );
    let shard = &status.shards[0];
    assert_eq!((shard.node.as_deref(), shard.report.as_ref().unwrap().phase.as_str()), (Some("eu-1"), "shadow"));
    let events = shard.streams.iter().find(|stream| stream.stream == "events/eu").unwrap();
    assert_eq!((events.head, events.behind, events.behind_ms), (5, 0, None));
    // The rules raise more alerts than expected.
    fixture.change_rules(&knock_rules(1));
    fixture.wait_until(|fixture| shard_report(fixture).is_some_and(|report| report.rejected.is_some())).await;
    let rejected = shard_report(&fixture).unwrap().rejected.unwrap();
    assert!(rejected.why.contains("knocks") && rejected.rules == ["knocks"], "{rejected:?}");
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn rule_list_shows_rollout_phase() {
    let fixture =
        NodeFixture::start(&knock_rules(3), RolloutLimits { shadow_ms: 60_000, ..RolloutLimits::default() }).await;
    let phases = |fixture: &NodeFixture| {
        let filter = RuleFilter { page: api::types::PageBounds { limit: 10, after: None } };
        let list = fixture.topics.detection.rule_list(None, &filter).unwrap();
        list.rules.into_iter().map(|rule| (rule.id, rule.kind, rule.status)).collect::<Vec<_>>()
    };
    let expected = |status: [&str; 2]| {
        let [knock, knocks] = status.map(str::to_owned);
        vec![("knock".to_owned(), "rule".to_owned(), knock), ("knocks".into(), "event_count".into(), knocks)]
    };
    assert_eq!(phases(&fixture), expected(["not known to all shards yet"; 2]));
    fixture.wait_until(|fixture| phases(fixture) == expected(["in charge"; 2])).await;
    fixture.change_rules(&knock_rules(4));
    fixture.wait_until(|fixture| phases(fixture) == expected(["in charge", "on trial in shadow"])).await;
    fixture.wait_until(|fixture| phases(fixture) == expected(["in charge", "in charge, and watched"])).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn rule_rollout_proceeds_without_event_archive() {
    let fixture =
        NodeFixture::start(&knock_rules(5), RolloutLimits { shadow_ms: 10_000, ..RolloutLimits::default() }).await;
    fixture.wait_until(|fixture| shard_report(fixture).is_some()).await;
    let sender = fixture.rules.clone();
    let receiver = fixture.rules.subscribe();
    let forecasting =
        tokio::spawn(siem::detection::reload::run_forecasts(sender, receiver, Arc::clone(&fixture.topics.search)));
    fixture.rules.send_modify(|snapshot| (snapshot.rules, snapshot.forecast) = (parse_rules(&knock_rules(2)), None));
    fixture.wait_until(|fixture| shard_report(fixture).is_some_and(|report| report.phase == "watched")).await;
    forecasting.abort();
    fixture.stop().await;
}

/// Returns a rule that raises an alert about an operation in the platform's own audit log.
fn audit_rule(rule: &str, operation: &str) -> String {
    format!(
        "---\ntitle: Own\nname: {rule}\nlogsource: {{product: holdfast}}\n\
         detection: {{s: {{api.operation: {operation}}}, condition: s}}\n"
    )
}

/// Returns the entries of the region's audit log that contain the given text.
fn audit_entries(fixture: &NodeFixture, text: &str) -> Vec<(u64, Vec<u8>)> {
    let state_store = fixture.node.home_group().machine.read_store();
    let leaves = state_store.scan(keys::AUDIT_LEAF, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
    let leaves = leaves.into_iter().map(|(key, leaf)| (u64::from_be_bytes(key.try_into().unwrap()), leaf));
    leaves.filter(|(_, leaf)| String::from_utf8_lossy(leaf).contains(text)).collect()
}

#[tokio::test(start_paused = true)]
async fn audit_log_gap_is_reported_once() {
    let fixture = NodeFixture::start(&knock_rules(2), RolloutLimits::default()).await;
    fixture.ingest([knock("a", fixture.now_ms())]).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(audit_entries(&fixture, "audit.gap"), []);
    // Simulates that the entries in between were removed.
    let (last, leaf) = audit_entries(&fixture, "").pop().unwrap();
    let mut batch = Batch::default();
    batch.put(keys::AUDIT_LEAF, keys::number(last + 1_000), leaf);
    fixture.node.home_group().machine.read_store().write(batch).unwrap();
    fixture.wait_until(|fixture| !audit_entries(fixture, "audit.gap").is_empty()).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(audit_entries(&fixture, "audit.gap").len(), 1);
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn disabling_detection_rule_is_audited() {
    let extra_rule = audit_rule("disabled", "rule.disable");
    let limits = RolloutLimits { shadow_ms: 1_000, ..RolloutLimits::default() };
    let fixture = NodeFixture::start(&(knock_rules(2) + &extra_rule), limits).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    fixture.change_rules(&(knock_rules(3) + &extra_rule));
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(fixture.alert_count("disabled"), 0, "a rule that changes is still there");
    fixture.change_rules(&(knock_rules(3).replace("name: knocks", "name: knocks\nshadow: true") + &extra_rule));
    fixture.wait_until(|fixture| fixture.alert_count("disabled") == 1).await;
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn impossible_travel_and_badge_location_rules_raise_alerts() {
    let list = tempfile::NamedTempFile::with_suffix(".csv").unwrap();
    std::fs::write(&list, "network,country\n198.51.100.0/24,DE\n203.0.113.0/24,\"F\"\"R\"\n").unwrap();
    let options = FixtureOptions {
        rules: parse_rules(include_str!("../../../../cluster/rules/presence.yml")),
        country_lookup: Some(Arc::new(CountryLookup::open(list.path()).unwrap())),
        ..FixtureOptions::default()
    };
    let fixture = NodeFixture::with_options(options).await;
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
    fixture.wait_until(|fixture| fixture.alert_count("own_impossible_presence") > 0).await;
    let alerted_users = |rule: &str| {
        let alerts = fixture.alerts().into_iter().filter(|alert| &*alert.rule.id == rule);
        alerts.map(|alert| alert.group_key["user.name"].clone()).collect::<BTreeSet<_>>()
    };
    assert_eq!(alerted_users("impossible_travel"), BTreeSet::from(["ann".to_owned()]));
    assert_eq!(alerted_users("own_impossible_presence"), BTreeSet::from(["ann".to_owned()]));
    assert_eq!(alerted_users("impossible_presence"), BTreeSet::new());
    fixture.stop().await;
}
