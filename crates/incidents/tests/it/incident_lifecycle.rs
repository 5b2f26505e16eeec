//! The lifecycle of an incident: joining, handling, merging, splitting, closing, reporting and muting.

use crate::incident_support;

use detection::EntityKind::{Address, Node, Region, User};
use detection::{Entity, EntityCounts, EventSummary, Severity};
use incident_support::{HOUR_MS, NOW_MS, alert, engine, entity, run_command, step, tagged_alert};
use incidents::breach::{DeadlineKind, DeadlineState};
use incidents::risk::{self, Criticality, RiskWeights};
use incidents::timeline::{TimelineContent, build_timeline};
use incidents::{
    AlarmCause, Change, ChangeError, ChangeKind, EngineOptions, IncidentCommand, IncidentEffect, IncidentEngine,
    IncidentInput, IncidentRefusal, LifecycleStatus, Priority,
};
use proptest::prelude::*;

fn raise_alert(engine: &mut IncidentEngine, number: u8, severity: Severity, user: &str) -> detection::IncidentId {
    let at_ms = NOW_MS + u64::from(number) * 1_000;
    step(engine, at_ms, IncidentInput::Alert(alert(number, at_ms, severity, &[(User, user)]))).0.id
}

#[test]
fn frequently_seen_entity_no_longer_groups_alerts() {
    let mut engine = IncidentEngine::new(EngineOptions::default());
    let gateway = (Address, "10.0.0.1");
    let mut ids = Vec::new();
    for number in 0..100u8 {
        let at_ms = NOW_MS + u64::from(number) * HOUR_MS / 2;
        let user = format!("user{number}");
        ids.push(
            step(
                &mut engine,
                at_ms,
                IncidentInput::Alert(alert(number, at_ms, Severity::Low, &[gateway, (User, &user)])),
            )
            .0
            .id,
        );
    }
    assert_eq!(ids[0], ids[5], "at first it is rare");
    assert_ne!(ids[98], ids[99], "later it is common");
}

#[test]
fn full_incident_overflows_into_new_incident() {
    let mut engine = IncidentEngine::new(EngineOptions::default());
    for number in 0..600u16 {
        let mut template = alert((number % 250) as u8, NOW_MS, Severity::Low, &[(User, "ann")]);
        template.rule.id = format!("rule{number}").into();
        let template = detection::Alert::new(
            template.tenant,
            template.rule,
            template.severity,
            template.group_key,
            template.events,
        );
        step(&mut engine, NOW_MS, IncidentInput::Alert(template));
    }
    let mut sizes: Vec<usize> = engine.iter().map(|incident| incident.alerts.len()).collect();
    sizes.sort_unstable();
    assert_eq!(sizes, [88, 256, 256]);
}

#[test]
fn placeholder_and_ignored_entities_never_group_alerts() {
    let mut engine =
        IncidentEngine::new(EngineOptions { stop_list: [entity(User, "monitor")].into(), ..EngineOptions::default() });
    for (name, kind) in [("127.0.0.1", Address), ("-", User), ("monitor", User)] {
        let first = step(
            &mut engine,
            NOW_MS,
            IncidentInput::Alert(alert(name.len() as u8, NOW_MS, Severity::Low, &[(kind, name)])),
        );
        let second = step(
            &mut engine,
            NOW_MS,
            IncidentInput::Alert(alert(name.len() as u8 + 50, NOW_MS, Severity::Low, &[(kind, name)])),
        );
        assert_ne!(first.0.id, second.0.id, "{name}");
    }
    let platform = [(Node, "n1"), (Region, "eu")];
    let first = step(&mut engine, NOW_MS, IncidentInput::Alert(alert(101, NOW_MS, Severity::Low, &platform)));
    let second = step(&mut engine, NOW_MS, IncidentInput::Alert(alert(102, NOW_MS, Severity::Low, &platform)));
    assert_eq!(first.0.id, second.0.id, "alerts without specific entities join by node");
}

#[test]
fn alert_matching_two_incidents_merges_them() {
    let mut engine = engine(1);
    let pair = |user: &'static str, address: &'static str| [(User, user), (Address, address)];
    let (a, _) =
        step(&mut engine, NOW_MS, IncidentInput::Alert(alert(1, NOW_MS, Severity::Low, &pair("ann", "10.0.0.1"))));
    let (b, _) =
        step(&mut engine, NOW_MS, IncidentInput::Alert(alert(2, NOW_MS, Severity::Low, &pair("bob", "10.0.0.2"))));
    let both = [(User, "ann"), (Address, "10.0.0.1"), (User, "bob"), (Address, "10.0.0.2")];
    let (survivor, merge) = step(&mut engine, NOW_MS + 1, IncidentInput::Alert(alert(3, NOW_MS, Severity::Low, &both)));
    assert!(matches!(merge.change.kind, ChangeKind::Merged { .. }));
    assert_eq!(
        (
            survivor.alerts.len(),
            survivor.absorbed.len(),
            engine.incidents().survivor(a.id),
            engine.incidents().survivor(b.id)
        ),
        (3, 1, engine.get(survivor.id), engine.get(survivor.id))
    );
    run_command(&mut engine, NOW_MS + 2, survivor.id, IncidentCommand::Undo { change: merge.id }).unwrap();
    assert_eq!(engine.iter().filter(|incident| incident.merged_into.is_none()).count(), 2);
    step(&mut engine, NOW_MS + 3, IncidentInput::Alert(alert(4, NOW_MS, Severity::Low, &both)));
    assert_eq!(engine.iter().filter(|incident| incident.merged_into.is_none()).count(), 2, "not merged again");
}

#[test]
fn incidents_with_manual_severity_or_priority_are_not_auto_merged() {
    let severity = IncidentCommand::SetSeverity { to: Some(Severity::Critical) };
    for rating in [severity, IncidentCommand::SetPriority { to: Some(Priority::High) }] {
        let mut engine = engine(1);
        let both = [(User, "ann"), (Address, "10.0.0.1"), (User, "bob"), (Address, "10.0.0.2")];
        for (number, pair) in (1..).zip(both.chunks(2)) {
            let (opened, _) =
                step(&mut engine, NOW_MS, IncidentInput::Alert(alert(number, NOW_MS, Severity::Low, pair)));
            run_command(&mut engine, NOW_MS, opened.id, rating.clone()).unwrap();
        }
        step(&mut engine, NOW_MS + 1, IncidentInput::Alert(alert(3, NOW_MS, Severity::Low, &both)));
        assert_eq!(engine.iter().filter(|incident| incident.merged_into.is_none()).count(), 2, "{rating:?}");
    }
}

#[test]
fn incident_merge_and_split_can_be_undone_and_redone() {
    let mut engine = engine(1);
    let a = raise_alert(&mut engine, 1, Severity::Low, "ann");
    let b = raise_alert(&mut engine, 2, Severity::High, "bob");
    let before = (engine.get(a).unwrap().alerts.clone(), engine.get(b).unwrap().alerts.clone());
    let merge = run_command(&mut engine, NOW_MS, a, IncidentCommand::Merge { from: b }).unwrap();
    assert_eq!(engine.get(a).unwrap().severity, Severity::High);
    assert_eq!(
        run_command(&mut engine, NOW_MS, b, IncidentCommand::Merge { from: a }),
        Err(IncidentRefusal::NoEffect),
        "no merge cycles"
    );
    run_command(&mut engine, NOW_MS, b, IncidentCommand::Assign { to: "eve".into() }).unwrap();
    assert_eq!(
        engine.get(a).unwrap().assignee.as_deref(),
        Some("eve"),
        "commands on a merged incident apply to its survivor"
    );
    let undo = run_command(&mut engine, NOW_MS, a, IncidentCommand::Undo { change: merge.id }).unwrap();
    assert_eq!((engine.get(a).unwrap().alerts.clone(), engine.get(b).unwrap().alerts.clone()), before);
    assert_eq!(engine.get(b).unwrap().assignee.as_deref(), Some("eve"), "the assignment returns after the undo");
    assert_eq!(
        run_command(&mut engine, NOW_MS, a, IncidentCommand::Undo { change: merge.id }),
        Err(IncidentRefusal::NoEffect)
    );
    run_command(&mut engine, NOW_MS, a, IncidentCommand::Undo { change: undo.id }).unwrap();
    assert_eq!(engine.get(b).unwrap().merged_into, Some(a));
    let split_alerts = before.1.keys().copied().collect();
    let split = run_command(&mut engine, NOW_MS, a, IncidentCommand::Split { alerts: split_alerts }).unwrap();
    let ChangeKind::Split { into, .. } = &split.change.kind else { panic!() };
    let split_off = engine.get(*into).unwrap();
    assert_eq!(
        (&split_off.alerts, split_off.severity, engine.get(a).unwrap().severity),
        (&before.1, Severity::High, Severity::Low)
    );
    let all_alerts = engine.get(a).unwrap().alerts.keys().copied().collect();
    assert_eq!(
        run_command(&mut engine, NOW_MS, a, IncidentCommand::Split { alerts: all_alerts }),
        Err(IncidentRefusal::InvalidSplit)
    );
    run_command(&mut engine, NOW_MS, a, IncidentCommand::Undo { change: split.id }).unwrap();
    assert_eq!((engine.get(*into), engine.get(a).unwrap().alerts.len()), (None, 2));
    let comment = run_command(&mut engine, NOW_MS, a, IncidentCommand::Comment { text: "hm".into() }).unwrap();
    assert_eq!(
        run_command(&mut engine, NOW_MS, a, IncidentCommand::Undo { change: comment.id }),
        Err(IncidentRefusal::NotUndoable)
    );
}

#[test]
fn invalid_incident_status_transitions_are_refused() {
    let mut engine = engine(1);
    let id = raise_alert(&mut engine, 1, Severity::Low, "ann");
    let set_status = |engine: &mut IncidentEngine, to| {
        run_command(engine, NOW_MS, id, IncidentCommand::SetStatus { to }).map(|_| ())
    };
    assert_eq!(engine.get(id).unwrap().status.ocsf_id(), 1);
    assert_eq!(set_status(&mut engine, LifecycleStatus::Closed), Err(IncidentRefusal::InvalidTransition));
    assert_eq!(set_status(&mut engine, LifecycleStatus::OnHold), Ok(()));
    assert!(engine.get(id).unwrap().alarm.acknowledged.is_some(), "setting the status acknowledges");
    assert_eq!(set_status(&mut engine, LifecycleStatus::New), Err(IncidentRefusal::InvalidTransition));
    assert_eq!(set_status(&mut engine, LifecycleStatus::Resolved), Ok(()));
    assert_eq!(set_status(&mut engine, LifecycleStatus::OnHold), Err(IncidentRefusal::InvalidTransition));
    assert_eq!(
        run_command(&mut engine, NOW_MS, id, IncidentCommand::Close { post_mortem: String::new() }),
        Err(IncidentRefusal::TextRequired)
    );
    run_command(&mut engine, NOW_MS, id, IncidentCommand::PostMortem { text: "a script ran wild".into() }).unwrap();
    run_command(&mut engine, NOW_MS, id, IncidentCommand::Close { post_mortem: String::new() }).unwrap();
    assert_eq!(engine.get(id).unwrap().post_mortem.as_deref(), Some("a script ran wild"));
    assert_eq!(set_status(&mut engine, LifecycleStatus::Resolved), Err(IncidentRefusal::Closed));
    let mut effects = Vec::new();
    let reopen = IncidentCommand::SetStatus { to: LifecycleStatus::InProgress };
    engine.step(
        NOW_MS,
        IncidentInput::Command {
            incident: id,
            by: "soc".into(),
            reason: None,
            expected_versions: None,
            command: reopen,
        },
        &mut effects,
    );
    assert!(matches!(effects[..], [IncidentEffect::Refused { reason: IncidentRefusal::ReasonRequired, .. }]));
    assert_eq!(set_status(&mut engine, LifecycleStatus::InProgress), Ok(()));
    assert_eq!(engine.get(id).unwrap().closed_ms, None);
}

#[test]
fn closed_incident_reopens_when_its_alert_gets_new_events() {
    let mut engine = engine(1);
    let id = raise_alert(&mut engine, 1, Severity::Low, "ann");
    let alert = *engine.get(id).unwrap().alerts.keys().next().unwrap();
    run_command(&mut engine, NOW_MS + 5_000, id, IncidentCommand::Close { post_mortem: "over".into() }).unwrap();
    let (unchanged, _) = step(
        &mut engine,
        NOW_MS + 6_000,
        IncidentInput::Extended { alert, count: 2, last_ms: NOW_MS + 4_000, entities: EntityCounts::default() },
    );
    assert_eq!(unchanged.status, LifecycleStatus::Closed, "events from before the closing do not reopen");
    let (reopened, _) = step(
        &mut engine,
        NOW_MS + 9_000,
        IncidentInput::Extended { alert, count: 4, last_ms: NOW_MS + 8_000, entities: EntityCounts::default() },
    );
    assert_eq!(reopened.status, LifecycleStatus::New);
    assert!(matches!(reopened.alarm.cause, AlarmCause::Reopened { .. }));
}

#[test]
fn open_reporting_deadline_prevents_closing_incident() {
    let mut engine = engine(1);
    let id = raise_alert(&mut engine, 1, Severity::Low, "ann");
    let deadline = DeadlineKind::GdprAuthority;
    let subject = String::from("authority");
    let aware_ms = NOW_MS - HOUR_MS;
    let start =
        |aware_ms| IncidentCommand::StartDeadline { deadline, subject: "authority".into(), aware_ms, limit_ms: None };
    assert_eq!(run_command(&mut engine, NOW_MS, id, start(NOW_MS + 1)), Err(IncidentRefusal::TimeOutOfRange));
    run_command(&mut engine, NOW_MS, id, start(aware_ms)).unwrap();
    let incident = engine.get(id).unwrap();
    assert_eq!(incident.deadlines[0].state(NOW_MS), DeadlineState::Running { remaining_ms: 71 * HOUR_MS });
    let risk = risk::incident_risk(incident, &RiskWeights::default(), NOW_MS);
    assert_eq!(risk::priority(incident, &risk), Priority::High);
    let close = || IncidentCommand::Close { post_mortem: "done".into() };
    assert_eq!(run_command(&mut engine, NOW_MS, id, close()), Err(IncidentRefusal::DeadlineRunning));
    let met = IncidentCommand::MeetDeadline { deadline, subject, at_ms: NOW_MS, reference: "EDPB-1".into() };
    run_command(&mut engine, NOW_MS, id, met.clone()).unwrap();
    assert_eq!(run_command(&mut engine, NOW_MS, id, met), Err(IncidentRefusal::Unknown), "reported once");
    run_command(&mut engine, NOW_MS, id, close()).unwrap();
    assert_eq!(engine.get(id).unwrap().deadlines[0].state(NOW_MS + 99 * HOUR_MS), DeadlineState::Met);
}

#[test]
fn incident_mute_stops_paging_but_risk_still_accumulates() {
    let mut engine = engine(1);
    let id = raise_alert(&mut engine, 1, Severity::Medium, "ann");
    let weights = RiskWeights::default();
    let too_long = IncidentCommand::Mute { until_ms: NOW_MS + 30 * 24 * HOUR_MS };
    assert_eq!(run_command(&mut engine, NOW_MS, id, too_long), Err(IncidentRefusal::TimeOutOfRange));
    let until_ms = NOW_MS + 2 * HOUR_MS;
    run_command(&mut engine, NOW_MS + 2_000, id, IncidentCommand::Mute { until_ms }).unwrap();
    let before = risk::incident_risk(engine.get(id).unwrap(), &weights, NOW_MS).score;
    assert_eq!(engine.get(id).unwrap().muted_until_ms(NOW_MS + 9_000), Some(until_ms));
    raise_alert(&mut engine, 3, Severity::Medium, "ann");
    let muted = engine.get(id).unwrap();
    assert!(risk::incident_risk(muted, &weights, NOW_MS).score > before);
    let ann = entity(User, "ann");
    assert!(risk::entity_risk(engine.iter(), &ann, &weights, NOW_MS).score > before);
    assert_eq!(muted.muted_until_ms(until_ms), None, "the mute expires");
    raise_alert(&mut engine, 4, Severity::Critical, "ann");
    assert_eq!(engine.get(id).unwrap().muted_until_ms(NOW_MS + 9_000), None, "a higher severity ends the mute");
}

#[test]
fn incident_risk_score_follows_weighting_rules() {
    let score = |alerts: &[detection::Alert], weights: &RiskWeights, now_ms: u64| {
        let mut engine = engine(1);
        let last =
            alerts.iter().map(|alert| step(&mut engine, NOW_MS, IncidentInput::Alert(alert.clone())).0).last().unwrap();
        risk::incident_risk(&last, weights, now_ms).score
    };
    let defaults = RiskWeights::default();
    let same_rule = |number: u8| {
        let mut template = alert(number, NOW_MS, Severity::Medium, &[(User, "ann")]);
        template.rule.id = "same".into();
        detection::Alert::new(template.tenant, template.rule, template.severity, template.group_key, template.events)
    };
    let noisy: Vec<detection::Alert> = (0..100).map(same_rule).collect();
    assert_eq!(score(&noisy[..1], &defaults, NOW_MS), 30);
    assert!(score(&noisy, &defaults, NOW_MS) <= 60, "a rule never counts more than twice");
    let two_rules =
        [alert(1, NOW_MS, Severity::Medium, &[(User, "ann")]), alert(2, NOW_MS, Severity::Medium, &[(User, "ann")])];
    assert_eq!(score(&two_rules, &defaults, NOW_MS), 60);
    assert_eq!(score(&two_rules, &defaults, NOW_MS + defaults.half_life_ms), 30);
    let vital = RiskWeights { assets: [(entity(User, "ann"), Criticality::Vital)].into(), ..RiskWeights::default() };
    assert_eq!(score(&two_rules, &vital, NOW_MS), 120);
    let tactic_pair = |tags: [&str; 2]| {
        [0, 1].map(|n| {
            tagged_alert(n, NOW_MS + u64::from(n), Severity::Medium, &[(User, "ann")], &[tags[usize::from(n)]])
        })
    };
    assert_eq!(score(&tactic_pair(["attack.initial-access", "attack.exfiltration"]), &defaults, NOW_MS), 75);
    assert_eq!(
        score(&tactic_pair(["attack.exfiltration", "attack.initial-access"]), &defaults, NOW_MS),
        60,
        "not in that order"
    );
}

#[test]
fn incident_severity_and_priority_are_independent() {
    let mut engine = engine(1);
    let id = raise_alert(&mut engine, 1, Severity::Critical, "ann");
    let incident = engine.get(id).unwrap();
    let decayed_risk = risk::incident_risk(incident, &RiskWeights::default(), NOW_MS + 30 * 24 * HOUR_MS);
    assert_eq!((incident.severity, risk::priority(incident, &decayed_risk)), (Severity::Critical, Priority::Low));
    run_command(&mut engine, NOW_MS, id, IncidentCommand::SetSeverity { to: Some(Severity::Low) }).unwrap();
    run_command(&mut engine, NOW_MS, id, IncidentCommand::SetPriority { to: Some(Priority::Critical) }).unwrap();
    let incident = engine.get(id).unwrap();
    assert_eq!((incident.severity, incident.max_alert_severity()), (Severity::Low, Severity::Critical));
    assert_eq!(risk::priority(incident, &decayed_risk), Priority::Critical);
    run_command(&mut engine, NOW_MS, id, IncidentCommand::SetSeverity { to: None }).unwrap();
    assert_eq!(engine.get(id).unwrap().severity, Severity::Critical);
}

#[test]
fn acknowledged_incident_escalates_again_only_when_severity_rises() {
    let mut engine = engine(1);
    let id = raise_alert(&mut engine, 1, Severity::Medium, "ann");
    run_command(&mut engine, NOW_MS + 1_500, id, IncidentCommand::Acknowledge).unwrap();
    assert_eq!(
        run_command(&mut engine, NOW_MS + 1_600, id, IncidentCommand::Acknowledge),
        Err(IncidentRefusal::AlreadyAcknowledged)
    );
    raise_alert(&mut engine, 2, Severity::Medium, "ann");
    assert_eq!(engine.get(id).unwrap().alarm.cause, AlarmCause::Opened);
    raise_alert(&mut engine, 3, Severity::Critical, "ann");
    let alarm = &engine.get(id).unwrap().alarm;
    assert_eq!(
        (alarm.cause, alarm.acknowledged.is_none()),
        (AlarmCause::SeverityRaised { severity: Severity::Critical }, true)
    );
    run_command(&mut engine, NOW_MS + 4_000, id, IncidentCommand::Acknowledge).unwrap();
}

#[test]
fn timeline_sorts_events_alerts_and_changes() {
    let mut engine = engine(1);
    let first = alert(1, NOW_MS, Severity::Low, &[(User, "ann")]);
    let second = alert(2, NOW_MS + 1_000, Severity::Low, &[(User, "bob")]);
    let (a, _) = step(&mut engine, NOW_MS + 10, IncidentInput::Alert(first.clone()));
    let (b, _) = step(&mut engine, NOW_MS + 1_010, IncidentInput::Alert(second.clone()));
    run_command(&mut engine, NOW_MS + 1_020, b.id, IncidentCommand::Comment { text: "the same?".into() }).unwrap();
    run_command(&mut engine, NOW_MS + 1_030, a.id, IncidentCommand::Merge { from: b.id }).unwrap();
    let incident_timeline = build_timeline(engine.incidents(), engine.get(a.id).unwrap(), [&first, &second]);
    let kinds: Vec<&str> = incident_timeline
        .items
        .iter()
        .map(|item| match &item.content {
            TimelineContent::Event { .. } => "event",
            TimelineContent::Alert { .. } => "alert",
            TimelineContent::Change { entry } => match &entry.change.kind {
                ChangeKind::Opened { .. } => "opened",
                ChangeKind::Commented { .. } => "commented",
                _ => "merged",
            },
        })
        .collect();
    assert_eq!(kinds, ["event", "alert", "opened", "event", "alert", "opened", "commented", "merged"]);
    assert!(incident_timeline.items.is_sorted_by_key(|item| item.time_ms) && incident_timeline.left_out == 0);
}

#[test]
fn eviction_drops_closed_incidents_and_keeps_open_ones() {
    let mut engine = IncidentEngine::new(EngineOptions { closed_max: 20, ..EngineOptions::default() });
    let open = raise_alert(&mut engine, 0, Severity::Low, "open");
    for number in 1..=200 {
        let id = raise_alert(&mut engine, number, Severity::Low, &format!("user{number}"));
        run_command(&mut engine, NOW_MS + 1_000_000, id, IncidentCommand::Close { post_mortem: "done".into() })
            .unwrap();
    }
    assert!(engine.iter().count() <= 22);
    assert!(engine.get(open).is_some());
}

#[test]
fn incident_changes_stay_within_size_limit() {
    let mut engine = engine(1);
    let long = "\u{1f}\"ö".repeat(100);
    let entities = (0..60).map(|n| Entity { kind: User, name: format!("{n}{long}").into() }).collect();
    let summary = |n: u8| EventSummary {
        id: events::EventId::from_bytes([n; 16]),
        time_ms: NOW_MS,
        class_uid: 0,
        activity_id: 0,
        text: long.clone(),
        entities: std::collections::BTreeSet::clone(&entities),
    };
    let small = alert(1, NOW_MS, Severity::Low, &[(User, "ann")]);
    let large = detection::Alert::new(small.tenant, small.rule, small.severity, small.group_key, (0..9).map(summary));
    // The count includes events that the stored alert left out.
    let large = detection::Alert { events_left_out: 991, ..large };
    let (incident, entry) = step(&mut engine, NOW_MS, IncidentInput::Alert(large));
    assert!(entry.change.encode().is_ok());
    assert_eq!(incident.alerts.values().map(|alert_summary| alert_summary.count).collect::<Vec<_>>(), [1_000]);
    let comment = |bytes: usize, filler: &str| IncidentCommand::Comment { text: filler.repeat(bytes) };
    assert_eq!(
        run_command(&mut engine, NOW_MS, incident.id, comment(16 * 1024 + 1, "x")),
        Err(IncidentRefusal::TextTooLong)
    );
    assert_eq!(
        run_command(&mut engine, NOW_MS, incident.id, comment(16 * 1024, "\u{1}")),
        Err(IncidentRefusal::TextTooLong)
    );
    assert!(run_command(&mut engine, NOW_MS, incident.id, comment(16 * 1024, "x")).is_ok());
}

/// Stored by version 1: this form must stay readable.
const GOLDEN_CHANGE_JSON: &str = r#"{"version":1,"incident":"01010101010101010101010101010101","hlc":117667764633600007,"region":2,"by":"ann","why":"same burst","deed":{"kind":"merged","from":"02020202020202020202020202020202"}}"#;

#[test]
fn incident_change_encoding_is_stable() {
    let change = Change::decode(GOLDEN_CHANGE_JSON.as_bytes()).unwrap();
    assert_eq!(change.encode().unwrap(), GOLDEN_CHANGE_JSON);
    assert_eq!(change.id().to_string(), "42b248b66a44bb1bd4ff0720901a29cb");
    assert!(change.key().starts_with("01010101010101010101010101010101/01"));
    let newer = GOLDEN_CHANGE_JSON.replace("\"version\":1", "\"version\":2");
    assert_eq!(Change::decode(newer.as_bytes()), Err(ChangeError::UnsupportedVersion { found: 2 }));
    assert_eq!(Change::decode(&vec![b' '; 70_000]), Err(ChangeError::TooLarge));
}

proptest! {
    #[test]
    fn incident_change_decoding_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..300), offset in 0..180usize, new_byte in any::<u8>()) {
        let _ = Change::decode(&bytes);
        let mut mutated = GOLDEN_CHANGE_JSON.as_bytes().to_vec();
        mutated[offset] = new_byte;
        if let Ok(change) = Change::decode(&mutated) {
            prop_assert_eq!(Change::decode(change.encode().unwrap().as_bytes()), Ok(change));
        }
    }
}

/// Extends the burst of an alert at a given time.
fn extend_burst(engine: &mut IncidentEngine, alert: detection::AlertId, count: u64, last_ms: u64) {
    let mut effects = Vec::new();
    engine.step(
        last_ms,
        IncidentInput::Extended { alert, count, last_ms, entities: EntityCounts::default() },
        &mut effects,
    );
}

#[test]
fn new_events_of_existing_alert_reopen_resolved_incident() {
    let mut engine = engine(1);
    let first = alert(1, NOW_MS, Severity::High, &[(User, "ann")]);
    let id = step(&mut engine, NOW_MS, IncidentInput::Alert(first.clone())).0.id;
    run_command(&mut engine, NOW_MS + 10, id, IncidentCommand::SetStatus { to: LifecycleStatus::Resolved }).unwrap();
    extend_burst(&mut engine, first.id, 5, NOW_MS + 5);
    assert_eq!(engine.get(id).unwrap().status, LifecycleStatus::Resolved, "earlier events do not reopen");
    extend_burst(&mut engine, first.id, 9, NOW_MS + 20);
    let incident = engine.get(id).unwrap();
    assert_eq!((incident.status, incident.alarm.acknowledged.is_none()), (LifecycleStatus::New, true));
    assert!(matches!(incident.alarm.cause, AlarmCause::Reopened { .. }));
}

#[test]
fn raising_severity_manually_restarts_paging() {
    let mut engine = engine(1);
    let id = raise_alert(&mut engine, 1, Severity::Low, "ann");
    run_command(&mut engine, NOW_MS + 2_000, id, IncidentCommand::Acknowledge).unwrap();
    let set_severity = |to| IncidentCommand::SetSeverity { to: Some(to) };
    let change = run_command(&mut engine, NOW_MS + 3_000, id, set_severity(Severity::Critical)).unwrap();
    let alarm = engine.get(id).unwrap().alarm.clone();
    assert_eq!(change.change.previous.as_deref(), Some("low"), "the change says what it replaced");
    assert_eq!(
        (alarm.cause, alarm.severity),
        (AlarmCause::SeverityRaised { severity: Severity::Critical }, Severity::Critical)
    );
    assert!(alarm.acknowledged.is_none());
    run_command(&mut engine, NOW_MS + 4_000, id, set_severity(Severity::Low)).unwrap();
    assert_eq!(engine.get(id).unwrap().alarm, alarm, "lowering the severity pages nobody");
}

#[test]
fn closing_incident_appends_to_existing_post_mortem() {
    let mut engine = engine(1);
    let first = raise_alert(&mut engine, 1, Severity::Low, "ann");
    let second = raise_alert(&mut engine, 2, Severity::Low, "bob");
    let close = |text: &str| IncidentCommand::Close { post_mortem: text.into() };
    assert_eq!(run_command(&mut engine, NOW_MS, first, close("")), Err(IncidentRefusal::TextRequired));
    for id in [first, second] {
        run_command(&mut engine, NOW_MS, id, IncidentCommand::PostMortem { text: "a whole page".into() }).unwrap();
    }
    run_command(&mut engine, NOW_MS, first, close("")).unwrap();
    run_command(&mut engine, NOW_MS, second, close("Cause: c")).unwrap();
    assert_eq!(engine.get(first).unwrap().post_mortem.as_deref(), Some("a whole page"));
    assert_eq!(engine.get(second).unwrap().post_mortem.as_deref(), Some("a whole page\n\nCause: c"));
}

#[test]
fn incident_at_history_size_limit_can_still_be_acknowledged_and_closed() {
    let mut engine = engine(1);
    let first = alert(1, NOW_MS, Severity::High, &[(User, "ann")]);
    let id = step(&mut engine, NOW_MS, IncidentInput::Alert(first.clone())).0.id;
    for count in 0..2_100 {
        extend_burst(&mut engine, first.id, 2 + count, NOW_MS + count);
    }
    run_command(
        &mut engine,
        NOW_MS + 4_000,
        id,
        IncidentCommand::Comment { text: "automatic changes do not count".into() },
    )
    .unwrap();
    let comment = |number: usize| IncidentCommand::Comment { text: number.to_string() };
    let refused = (0..3_000).find_map(|number| run_command(&mut engine, NOW_MS + 5_000, id, comment(number)).err());
    assert_eq!(refused, Some(IncidentRefusal::HistoryFull));
    run_command(&mut engine, NOW_MS + 6_000, id, IncidentCommand::Acknowledge).unwrap();
    run_command(&mut engine, NOW_MS + 7_000, id, IncidentCommand::Close { post_mortem: "done".into() }).unwrap();
}

// Invariant (incidents): A clock that is ahead does not suppress pages.
#[test]
fn clock_skew_does_not_postpone_incident_escalation() {
    let mut skewed = engine(1);
    let year_ms = 365 * 24 * HOUR_MS;
    let (incident, opened) =
        step(&mut skewed, NOW_MS + year_ms, IncidentInput::Alert(alert(1, NOW_MS, Severity::High, &[(User, "ann")])));
    assert!(incident.alarm.started_ms > NOW_MS + HOUR_MS);
    let stored = Change::decode(opened.change.encode().unwrap().as_bytes()).unwrap();
    let stored = stored.with_commit_time(model::Hlc::new(NOW_MS, 0));
    let mut correct = engine(1);
    correct.restore([stored]);
    assert_eq!(correct.get(incident.id).unwrap().alarm.started_ms, NOW_MS);
    assert_eq!(correct.clock().wall_ms(), NOW_MS, "the engine's clock does not jump ahead");
    run_command(&mut correct, NOW_MS + 1_000, incident.id, IncidentCommand::Acknowledge).unwrap();
    assert!(correct.get(incident.id).unwrap().alarm.acknowledged.is_some());
}

#[test]
fn entities_excluded_from_alert_grouping_can_change_at_runtime() {
    let mut engine = engine(1);
    engine.set_join_options([entity(User, "ann")].into(), HOUR_MS);
    assert_ne!(raise_alert(&mut engine, 1, Severity::Low, "ann"), raise_alert(&mut engine, 2, Severity::Low, "ann"));
    engine.set_join_options([].into(), HOUR_MS);
    assert_eq!(raise_alert(&mut engine, 3, Severity::Low, "bob"), raise_alert(&mut engine, 4, Severity::Low, "bob"));
}

#[test]
fn undoing_incident_split_does_not_inherit_closed_status() {
    let mut engine = engine(1);
    let original = raise_alert(&mut engine, 1, Severity::High, "ann");
    let merged = raise_alert(&mut engine, 2, Severity::Low, "bob");
    let alerts = engine.get(merged).unwrap().alerts.keys().copied().collect();
    run_command(&mut engine, NOW_MS, original, IncidentCommand::Merge { from: merged }).unwrap();
    let split = run_command(&mut engine, NOW_MS, original, IncidentCommand::Split { alerts }).unwrap();
    let ChangeKind::Split { into, .. } = &split.change.kind else { panic!() };
    run_command(&mut engine, NOW_MS, *into, IncidentCommand::Close { post_mortem: "harmless".into() }).unwrap();
    run_command(&mut engine, NOW_MS, original, IncidentCommand::Undo { change: split.id }).unwrap();
    let original = engine.get(original).unwrap();
    assert_eq!((original.status, original.alerts.len()), (LifecycleStatus::New, 2));
}
