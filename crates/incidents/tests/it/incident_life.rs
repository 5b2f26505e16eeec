//! The lifecycle of an incident: joining, handling, merging, splitting, closing, reporting and muting.

use crate::incident_support;

use detection::EntityKind::{Address, Node, Region, User};
use detection::{Entity, EntityCounts, EventSummary, Severity};
use incident_support::{HOUR_MS, NOW_MS, alert, command, engine, entity, step, tagged};
use incidents::breach::{ClockKind, ClockState};
use incidents::risk::{self, Criticality, Weights};
use incidents::timeline::{What, timeline};
use incidents::{
    Cause, Change, ChangeError, ChangeKind, Effect, IncidentCommand, IncidentEngine, Input, Options, Priority, Refusal,
    Status,
};
use proptest::prelude::*;

fn raised(engine: &mut IncidentEngine, number: u8, severity: Severity, user: &str) -> detection::IncidentId {
    let at_ms = NOW_MS + u64::from(number) * 1_000;
    step(engine, at_ms, Input::Alert(alert(number, at_ms, severity, &[(User, user)]))).0.id
}

#[test]
fn what_is_in_alerts_hour_after_hour_joins_nothing() {
    let mut engine = IncidentEngine::new(Options::default());
    let gateway = (Address, "10.0.0.1");
    let mut ids = Vec::new();
    for number in 0..100u8 {
        let at_ms = NOW_MS + u64::from(number) * HOUR_MS / 2;
        let user = format!("user{number}");
        ids.push(
            step(&mut engine, at_ms, Input::Alert(alert(number, at_ms, Severity::Low, &[gateway, (User, &user)]))).0.id,
        );
    }
    assert_eq!(ids[0], ids[5], "at first it is rare");
    assert_ne!(ids[98], ids[99], "later it is common");
}

#[test]
fn an_incident_never_swallows_all() {
    let mut engine = IncidentEngine::new(Options::default());
    for number in 0..600u16 {
        let mut one = alert((number % 250) as u8, NOW_MS, Severity::Low, &[(User, "ann")]);
        one.rule.id = format!("rule{number}").into();
        let one = detection::Alert::new(one.tenant, one.rule, one.severity, one.group_key, one.events);
        step(&mut engine, NOW_MS, Input::Alert(one));
    }
    let mut sizes: Vec<usize> = engine.iter().map(|incident| incident.alerts.len()).collect();
    sizes.sort_unstable();
    assert_eq!(sizes, [88, 256, 256]);
}

#[test]
fn a_host_of_everyone_and_names_of_nobody_join_nothing() {
    let mut engine = IncidentEngine::new(Options { stop_list: [entity(User, "monitor")].into(), ..Options::default() });
    for (name, kind) in [("127.0.0.1", Address), ("-", User), ("monitor", User)] {
        let first =
            step(&mut engine, NOW_MS, Input::Alert(alert(name.len() as u8, NOW_MS, Severity::Low, &[(kind, name)])));
        let other = step(
            &mut engine,
            NOW_MS,
            Input::Alert(alert(name.len() as u8 + 50, NOW_MS, Severity::Low, &[(kind, name)])),
        );
        assert_ne!(first.0.id, other.0.id, "{name}");
    }
    let platform = [(Node, "n1"), (Region, "eu")];
    let first = step(&mut engine, NOW_MS, Input::Alert(alert(101, NOW_MS, Severity::Low, &platform)));
    let other = step(&mut engine, NOW_MS, Input::Alert(alert(102, NOW_MS, Severity::Low, &platform)));
    assert_eq!(first.0.id, other.0.id, "alerts without specific entities join by node");
}

#[test]
fn an_alert_that_shares_much_with_two_incidents_makes_them_one_unless_somebody_parted_them() {
    let mut engine = engine(1);
    let pair = |user: &'static str, address: &'static str| [(User, user), (Address, address)];
    let (a, _) = step(&mut engine, NOW_MS, Input::Alert(alert(1, NOW_MS, Severity::Low, &pair("ann", "10.0.0.1"))));
    let (b, _) = step(&mut engine, NOW_MS, Input::Alert(alert(2, NOW_MS, Severity::Low, &pair("bob", "10.0.0.2"))));
    let both = [(User, "ann"), (Address, "10.0.0.1"), (User, "bob"), (Address, "10.0.0.2")];
    let (kept, merge) = step(&mut engine, NOW_MS + 1, Input::Alert(alert(3, NOW_MS, Severity::Low, &both)));
    assert!(matches!(merge.change.kind, ChangeKind::Merged { .. }));
    assert_eq!(
        (kept.alerts.len(), kept.absorbed.len(), engine.incidents().survivor(a.id), engine.incidents().survivor(b.id)),
        (3, 1, engine.get(kept.id), engine.get(kept.id))
    );
    command(&mut engine, NOW_MS + 2, kept.id, IncidentCommand::Undo { change: merge.id }).unwrap();
    assert_eq!(engine.iter().filter(|incident| incident.merged_into.is_none()).count(), 2);
    step(&mut engine, NOW_MS + 3, Input::Alert(alert(4, NOW_MS, Severity::Low, &both)));
    assert_eq!(engine.iter().filter(|incident| incident.merged_into.is_none()).count(), 2, "not merged again");
}

#[test]
fn incidents_rated_by_hand_are_not_merged_automatically() {
    let severity = IncidentCommand::SetSeverity { to: Some(Severity::Critical) };
    for rating in [severity, IncidentCommand::SetPriority { to: Some(Priority::High) }] {
        let mut engine = engine(1);
        let both = [(User, "ann"), (Address, "10.0.0.1"), (User, "bob"), (Address, "10.0.0.2")];
        for (number, pair) in (1..).zip(both.chunks(2)) {
            let (opened, _) = step(&mut engine, NOW_MS, Input::Alert(alert(number, NOW_MS, Severity::Low, pair)));
            command(&mut engine, NOW_MS, opened.id, rating.clone()).unwrap();
        }
        step(&mut engine, NOW_MS + 1, Input::Alert(alert(3, NOW_MS, Severity::Low, &both)));
        assert_eq!(engine.iter().filter(|incident| incident.merged_into.is_none()).count(), 2, "{rating:?}");
    }
}

#[test]
fn a_merge_and_a_split_can_be_undone_and_done_again() {
    let mut engine = engine(1);
    let a = raised(&mut engine, 1, Severity::Low, "ann");
    let b = raised(&mut engine, 2, Severity::High, "bob");
    let before = (engine.get(a).unwrap().alerts.clone(), engine.get(b).unwrap().alerts.clone());
    let merge = command(&mut engine, NOW_MS, a, IncidentCommand::Merge { from: b }).unwrap();
    assert_eq!(engine.get(a).unwrap().severity, Severity::High);
    assert_eq!(
        command(&mut engine, NOW_MS, b, IncidentCommand::Merge { from: a }),
        Err(Refusal::NoEffect),
        "no merge cycles"
    );
    command(&mut engine, NOW_MS, b, IncidentCommand::Assign { to: "eve".into() }).unwrap();
    assert_eq!(
        engine.get(a).unwrap().assignee.as_deref(),
        Some("eve"),
        "commands on a merged incident apply to its survivor"
    );
    let undo = command(&mut engine, NOW_MS, a, IncidentCommand::Undo { change: merge.id }).unwrap();
    assert_eq!((engine.get(a).unwrap().alerts.clone(), engine.get(b).unwrap().alerts.clone()), before);
    assert_eq!(engine.get(b).unwrap().assignee.as_deref(), Some("eve"), "the assignment returns after the undo");
    assert_eq!(command(&mut engine, NOW_MS, a, IncidentCommand::Undo { change: merge.id }), Err(Refusal::NoEffect));
    command(&mut engine, NOW_MS, a, IncidentCommand::Undo { change: undo.id }).unwrap();
    assert_eq!(engine.get(b).unwrap().merged_into, Some(a));
    let part = before.1.keys().copied().collect();
    let split = command(&mut engine, NOW_MS, a, IncidentCommand::Split { alerts: part }).unwrap();
    let ChangeKind::Split { into, .. } = &split.change.kind else { panic!() };
    let parted = engine.get(*into).unwrap();
    assert_eq!(
        (&parted.alerts, parted.severity, engine.get(a).unwrap().severity),
        (&before.1, Severity::High, Severity::Low)
    );
    let whole = engine.get(a).unwrap().alerts.keys().copied().collect();
    assert_eq!(command(&mut engine, NOW_MS, a, IncidentCommand::Split { alerts: whole }), Err(Refusal::NotAPart));
    command(&mut engine, NOW_MS, a, IncidentCommand::Undo { change: split.id }).unwrap();
    assert_eq!((engine.get(*into), engine.get(a).unwrap().alerts.len()), (None, 2));
    let comment = command(&mut engine, NOW_MS, a, IncidentCommand::Comment { text: "hm".into() }).unwrap();
    assert_eq!(
        command(&mut engine, NOW_MS, a, IncidentCommand::Undo { change: comment.id }),
        Err(Refusal::NotUndoable)
    );
}

#[test]
fn an_incident_goes_only_where_its_life_leads() {
    let mut engine = engine(1);
    let id = raised(&mut engine, 1, Severity::Low, "ann");
    let set =
        |engine: &mut IncidentEngine, to| command(engine, NOW_MS, id, IncidentCommand::SetStatus { to }).map(|_| ());
    assert_eq!(engine.get(id).unwrap().status.ocsf_id(), 1);
    assert_eq!(set(&mut engine, Status::Closed), Err(Refusal::Transition));
    assert_eq!(set(&mut engine, Status::OnHold), Ok(()));
    assert!(engine.get(id).unwrap().alarm.acknowledged.is_some(), "setting the status acknowledges");
    assert_eq!(set(&mut engine, Status::New), Err(Refusal::Transition));
    assert_eq!(set(&mut engine, Status::Resolved), Ok(()));
    assert_eq!(set(&mut engine, Status::OnHold), Err(Refusal::Transition));
    assert_eq!(
        command(&mut engine, NOW_MS, id, IncidentCommand::Close { post_mortem: String::new() }),
        Err(Refusal::TextRequired)
    );
    command(&mut engine, NOW_MS, id, IncidentCommand::PostMortem { text: "a script ran wild".into() }).unwrap();
    command(&mut engine, NOW_MS, id, IncidentCommand::Close { post_mortem: String::new() }).unwrap();
    assert_eq!(engine.get(id).unwrap().post_mortem.as_deref(), Some("a script ran wild"));
    assert_eq!(set(&mut engine, Status::Resolved), Err(Refusal::Closed));
    let mut effects = Vec::new();
    let again = IncidentCommand::SetStatus { to: Status::InProgress };
    engine.step(
        NOW_MS,
        Input::Command { incident: id, by: "soc".into(), why: None, seen: None, command: again },
        &mut effects,
    );
    assert!(matches!(effects[..], [Effect::Refused { reason: Refusal::ReasonRequired, .. }]));
    assert_eq!(set(&mut engine, Status::InProgress), Ok(()));
    assert_eq!(engine.get(id).unwrap().closed_ms, None);
}

#[test]
fn a_burst_that_goes_on_after_the_end_opens_the_incident_again() {
    let mut engine = engine(1);
    let id = raised(&mut engine, 1, Severity::Low, "ann");
    let alert = *engine.get(id).unwrap().alerts.keys().next().unwrap();
    command(&mut engine, NOW_MS + 5_000, id, IncidentCommand::Close { post_mortem: "over".into() }).unwrap();
    let (still, _) = step(
        &mut engine,
        NOW_MS + 6_000,
        Input::Extended { alert, count: 2, last_ms: NOW_MS + 4_000, whom: EntityCounts::default() },
    );
    assert_eq!(still.status, Status::Closed, "events from before the closing do not reopen");
    let (again, _) = step(
        &mut engine,
        NOW_MS + 9_000,
        Input::Extended { alert, count: 4, last_ms: NOW_MS + 8_000, whom: EntityCounts::default() },
    );
    assert_eq!(again.status, Status::New);
    assert!(matches!(again.alarm.cause, Cause::Reopened { .. }));
}

#[test]
fn nothing_is_closed_while_a_duty_to_report_is_open() {
    let mut engine = engine(1);
    let id = raised(&mut engine, 1, Severity::Low, "ann");
    let clock = ClockKind::GdprAuthority;
    let subject = String::from("authority");
    let aware_ms = NOW_MS - HOUR_MS;
    let start = |aware_ms| IncidentCommand::StartClock { clock, subject: "authority".into(), aware_ms, limit_ms: None };
    assert_eq!(command(&mut engine, NOW_MS, id, start(NOW_MS + 1)), Err(Refusal::TimeOutOfRange));
    command(&mut engine, NOW_MS, id, start(aware_ms)).unwrap();
    let incident = engine.get(id).unwrap();
    assert_eq!(incident.clocks[0].state(NOW_MS), ClockState::Running { left_ms: 71 * HOUR_MS });
    let risk = risk::of_incident(incident, &Weights::default(), NOW_MS);
    assert_eq!(risk::priority(incident, &risk), Priority::High);
    let close = || IncidentCommand::Close { post_mortem: "done".into() };
    assert_eq!(command(&mut engine, NOW_MS, id, close()), Err(Refusal::ClockRunning));
    let met = IncidentCommand::MeetClock { clock, subject, at_ms: NOW_MS, reference: "EDPB-1".into() };
    command(&mut engine, NOW_MS, id, met.clone()).unwrap();
    assert_eq!(command(&mut engine, NOW_MS, id, met), Err(Refusal::Unknown), "reported once");
    command(&mut engine, NOW_MS, id, close()).unwrap();
    assert_eq!(engine.get(id).unwrap().clocks[0].state(NOW_MS + 99 * HOUR_MS), ClockState::Met);
}

#[test]
fn suppression_rests_notifications_and_never_risk() {
    let mut engine = engine(1);
    let id = raised(&mut engine, 1, Severity::Medium, "ann");
    let weights = Weights::default();
    let too_long = IncidentCommand::Suppress { until_ms: NOW_MS + 30 * 24 * HOUR_MS };
    assert_eq!(command(&mut engine, NOW_MS, id, too_long), Err(Refusal::TimeOutOfRange));
    let until_ms = NOW_MS + 2 * HOUR_MS;
    command(&mut engine, NOW_MS + 2_000, id, IncidentCommand::Suppress { until_ms }).unwrap();
    let before = risk::of_incident(engine.get(id).unwrap(), &weights, NOW_MS).score;
    assert_eq!(engine.get(id).unwrap().quiet_until_ms(NOW_MS + 9_000), Some(until_ms));
    raised(&mut engine, 3, Severity::Medium, "ann");
    let suppressed = engine.get(id).unwrap();
    assert!(risk::of_incident(suppressed, &weights, NOW_MS).score > before);
    let ann = entity(User, "ann");
    assert!(risk::of_entity(engine.iter(), &ann, &weights, NOW_MS).score > before);
    assert_eq!(suppressed.quiet_until_ms(until_ms), None, "the mute expires");
    raised(&mut engine, 4, Severity::Critical, "ann");
    assert_eq!(engine.get(id).unwrap().quiet_until_ms(NOW_MS + 9_000), None, "a higher severity ends the mute");
}

#[test]
fn risk_saturates_per_rule_fades_and_grows_with_criticality_and_tactics() {
    let score = |alerts: &[detection::Alert], weights: &Weights, now_ms: u64| {
        let mut engine = engine(1);
        let last = alerts.iter().map(|alert| step(&mut engine, NOW_MS, Input::Alert(alert.clone())).0).last().unwrap();
        risk::of_incident(&last, weights, now_ms).score
    };
    let plain = Weights::default();
    let same_rule = |number: u8| {
        let mut one = alert(number, NOW_MS, Severity::Medium, &[(User, "ann")]);
        one.rule.id = "same".into();
        detection::Alert::new(one.tenant, one.rule, one.severity, one.group_key, one.events)
    };
    let noisy: Vec<detection::Alert> = (0..100).map(same_rule).collect();
    assert_eq!(score(&noisy[..1], &plain, NOW_MS), 30);
    assert!(score(&noisy, &plain, NOW_MS) <= 60, "a rule never counts more than twice");
    let two =
        [alert(1, NOW_MS, Severity::Medium, &[(User, "ann")]), alert(2, NOW_MS, Severity::Medium, &[(User, "ann")])];
    assert_eq!(score(&two, &plain, NOW_MS), 60);
    assert_eq!(score(&two, &plain, NOW_MS + plain.half_life_ms), 30);
    let vital = Weights { assets: [(entity(User, "ann"), Criticality::Vital)].into(), ..Weights::default() };
    assert_eq!(score(&two, &vital, NOW_MS), 120);
    let row = |tags: [&str; 2]| {
        [0, 1].map(|n| tagged(n, NOW_MS + u64::from(n), Severity::Medium, &[(User, "ann")], &[tags[usize::from(n)]]))
    };
    assert_eq!(score(&row(["attack.initial-access", "attack.exfiltration"]), &plain, NOW_MS), 75);
    assert_eq!(score(&row(["attack.exfiltration", "attack.initial-access"]), &plain, NOW_MS), 60, "not in that order");
}

#[test]
fn severity_and_priority_are_two_things() {
    let mut engine = engine(1);
    let id = raised(&mut engine, 1, Severity::Critical, "ann");
    let incident = engine.get(id).unwrap();
    let old = risk::of_incident(incident, &Weights::default(), NOW_MS + 30 * 24 * HOUR_MS);
    assert_eq!((incident.severity, risk::priority(incident, &old)), (Severity::Critical, Priority::Low));
    command(&mut engine, NOW_MS, id, IncidentCommand::SetSeverity { to: Some(Severity::Low) }).unwrap();
    command(&mut engine, NOW_MS, id, IncidentCommand::SetPriority { to: Some(Priority::Critical) }).unwrap();
    let incident = engine.get(id).unwrap();
    assert_eq!((incident.severity, incident.gravest()), (Severity::Low, Severity::Critical));
    assert_eq!(risk::priority(incident, &old), Priority::Critical);
    command(&mut engine, NOW_MS, id, IncidentCommand::SetSeverity { to: None }).unwrap();
    assert_eq!(engine.get(id).unwrap().severity, Severity::Critical);
}

#[test]
fn people_are_called_again_only_when_it_becomes_graver() {
    let mut engine = engine(1);
    let id = raised(&mut engine, 1, Severity::Medium, "ann");
    command(&mut engine, NOW_MS + 1_500, id, IncidentCommand::Acknowledge).unwrap();
    assert_eq!(
        command(&mut engine, NOW_MS + 1_600, id, IncidentCommand::Acknowledge),
        Err(Refusal::AlreadyAcknowledged)
    );
    raised(&mut engine, 2, Severity::Medium, "ann");
    assert_eq!(engine.get(id).unwrap().alarm.cause, Cause::Opened);
    raised(&mut engine, 3, Severity::Critical, "ann");
    let alarm = &engine.get(id).unwrap().alarm;
    assert_eq!((alarm.cause, alarm.acknowledged.is_none()), (Cause::Graver { severity: Severity::Critical }, true));
    command(&mut engine, NOW_MS + 4_000, id, IncidentCommand::Acknowledge).unwrap();
}

#[test]
fn the_timeline_has_events_alerts_and_acts_in_the_order_of_time() {
    let mut engine = engine(1);
    let one = alert(1, NOW_MS, Severity::Low, &[(User, "ann")]);
    let other = alert(2, NOW_MS + 1_000, Severity::Low, &[(User, "bob")]);
    let (a, _) = step(&mut engine, NOW_MS + 10, Input::Alert(one.clone()));
    let (b, _) = step(&mut engine, NOW_MS + 1_010, Input::Alert(other.clone()));
    command(&mut engine, NOW_MS + 1_020, b.id, IncidentCommand::Comment { text: "the same?".into() }).unwrap();
    command(&mut engine, NOW_MS + 1_030, a.id, IncidentCommand::Merge { from: b.id }).unwrap();
    let line = timeline(engine.incidents(), engine.get(a.id).unwrap(), [&one, &other]);
    let kinds: Vec<&str> = line
        .items
        .iter()
        .map(|item| match &item.what {
            What::Event { .. } => "event",
            What::Alert { .. } => "alert",
            What::Act { entry } => match &entry.change.kind {
                ChangeKind::Opened { .. } => "opened",
                ChangeKind::Commented { .. } => "commented",
                _ => "merged",
            },
        })
        .collect();
    assert_eq!(kinds, ["event", "alert", "opened", "event", "alert", "opened", "commented", "merged"]);
    assert!(line.items.is_sorted_by_key(|item| item.time_ms) && line.left_out == 0);
}

#[test]
fn memory_of_settled_incidents_is_bounded_and_open_ones_stay() {
    let mut engine = IncidentEngine::new(Options { closed_max: 20, ..Options::default() });
    let open = raised(&mut engine, 0, Severity::Low, "open");
    for number in 1..=200 {
        let id = raised(&mut engine, number, Severity::Low, &format!("user{number}"));
        command(&mut engine, NOW_MS + 1_000_000, id, IncidentCommand::Close { post_mortem: "done".into() }).unwrap();
    }
    assert!(engine.iter().count() <= 22);
    assert!(engine.get(open).is_some());
}

#[test]
fn the_largest_alert_and_the_longest_texts_are_stored_or_refused() {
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
    let (incident, entry) = step(&mut engine, NOW_MS, Input::Alert(large));
    assert!(entry.change.encode().is_ok());
    assert_eq!(incident.alerts.values().map(|line| line.count).collect::<Vec<_>>(), [1_000]);
    let comment = |bytes: usize, with: &str| IncidentCommand::Comment { text: with.repeat(bytes) };
    assert_eq!(command(&mut engine, NOW_MS, incident.id, comment(16 * 1024 + 1, "x")), Err(Refusal::TextTooLong));
    assert_eq!(command(&mut engine, NOW_MS, incident.id, comment(16 * 1024, "\u{1}")), Err(Refusal::TextTooLong));
    assert!(command(&mut engine, NOW_MS, incident.id, comment(16 * 1024, "x")).is_ok());
}

/// Stored by version 1: this form must stay readable.
const GOLDEN: &str = r#"{"version":1,"incident":"01010101010101010101010101010101","hlc":117667764633600007,"region":2,"by":"ann","why":"same burst","deed":{"kind":"merged","from":"02020202020202020202020202020202"}}"#;

#[test]
fn the_stored_form_stays_as_it_is() {
    let change = Change::decode(GOLDEN.as_bytes()).unwrap();
    assert_eq!(change.encode().unwrap(), GOLDEN);
    assert_eq!(change.id().to_string(), "42b248b66a44bb1bd4ff0720901a29cb");
    assert!(change.key().starts_with("01010101010101010101010101010101/01"));
    let newer = GOLDEN.replace("\"version\":1", "\"version\":2");
    assert_eq!(Change::decode(newer.as_bytes()), Err(ChangeError::Version { found: 2 }));
    assert_eq!(Change::decode(&vec![b' '; 70_000]), Err(ChangeError::TooLarge));
}

proptest! {
    #[test]
    fn arbitrary_bytes_are_no_change_and_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300), at in 0..180usize, to in any::<u8>()) {
        let _ = Change::decode(&bytes);
        let mut near = GOLDEN.as_bytes().to_vec();
        near[at] = to;
        if let Ok(change) = Change::decode(&near) {
            prop_assert_eq!(Change::decode(change.encode().unwrap().as_bytes()), Ok(change));
        }
    }
}

/// Extends the burst of an alert at a given time.
fn goes_on(engine: &mut IncidentEngine, alert: detection::AlertId, count: u64, last_ms: u64) {
    let mut effects = Vec::new();
    engine.step(last_ms, Input::Extended { alert, count, last_ms, whom: EntityCounts::default() }, &mut effects);
}

#[test]
fn what_goes_on_after_it_was_resolved_opens_again_and_calls_people() {
    let mut engine = engine(1);
    let one = alert(1, NOW_MS, Severity::High, &[(User, "ann")]);
    let id = step(&mut engine, NOW_MS, Input::Alert(one.clone())).0.id;
    command(&mut engine, NOW_MS + 10, id, IncidentCommand::SetStatus { to: Status::Resolved }).unwrap();
    goes_on(&mut engine, one.id, 5, NOW_MS + 5);
    assert_eq!(engine.get(id).unwrap().status, Status::Resolved, "earlier events do not reopen");
    goes_on(&mut engine, one.id, 9, NOW_MS + 20);
    let incident = engine.get(id).unwrap();
    assert_eq!((incident.status, incident.alarm.acknowledged.is_none()), (Status::New, true));
    assert!(matches!(incident.alarm.cause, Cause::Reopened { .. }));
}

#[test]
fn whoever_calls_it_graver_than_people_were_called_for_calls_them_again() {
    let mut engine = engine(1);
    let id = raised(&mut engine, 1, Severity::Low, "ann");
    command(&mut engine, NOW_MS + 2_000, id, IncidentCommand::Acknowledge).unwrap();
    let set = |to| IncidentCommand::SetSeverity { to: Some(to) };
    let change = command(&mut engine, NOW_MS + 3_000, id, set(Severity::Critical)).unwrap();
    let alarm = engine.get(id).unwrap().alarm.clone();
    assert_eq!(change.change.was.as_deref(), Some("low"), "the change says what it replaced");
    assert_eq!((alarm.cause, alarm.severity), (Cause::Graver { severity: Severity::Critical }, Severity::Critical));
    assert!(alarm.acknowledged.is_none());
    command(&mut engine, NOW_MS + 4_000, id, set(Severity::Low)).unwrap();
    assert_eq!(engine.get(id).unwrap().alarm, alarm, "lowering the severity pages nobody");
}

#[test]
fn closing_adds_to_a_post_mortem_and_needs_none_where_one_is_written() {
    let mut engine = engine(1);
    let one = raised(&mut engine, 1, Severity::Low, "ann");
    let other = raised(&mut engine, 2, Severity::Low, "bob");
    let close = |text: &str| IncidentCommand::Close { post_mortem: text.into() };
    assert_eq!(command(&mut engine, NOW_MS, one, close("")), Err(Refusal::TextRequired));
    for id in [one, other] {
        command(&mut engine, NOW_MS, id, IncidentCommand::PostMortem { text: "a whole page".into() }).unwrap();
    }
    command(&mut engine, NOW_MS, one, close("")).unwrap();
    command(&mut engine, NOW_MS, other, close("Cause: c")).unwrap();
    assert_eq!(engine.get(one).unwrap().post_mortem.as_deref(), Some("a whole page"));
    assert_eq!(engine.get(other).unwrap().post_mortem.as_deref(), Some("a whole page\n\nCause: c"));
}

#[test]
fn however_long_its_history_an_incident_can_be_acknowledged_and_closed() {
    let mut engine = engine(1);
    let one = alert(1, NOW_MS, Severity::High, &[(User, "ann")]);
    let id = step(&mut engine, NOW_MS, Input::Alert(one.clone())).0.id;
    for count in 0..2_100 {
        goes_on(&mut engine, one.id, 2 + count, NOW_MS + count);
    }
    command(
        &mut engine,
        NOW_MS + 4_000,
        id,
        IncidentCommand::Comment { text: "automatic changes do not count".into() },
    )
    .unwrap();
    let comment = |number: usize| IncidentCommand::Comment { text: number.to_string() };
    let refused = (0..3_000).find_map(|number| command(&mut engine, NOW_MS + 5_000, id, comment(number)).err());
    assert_eq!(refused, Some(Refusal::HistoryFull));
    command(&mut engine, NOW_MS + 6_000, id, IncidentCommand::Acknowledge).unwrap();
    command(&mut engine, NOW_MS + 7_000, id, IncidentCommand::Close { post_mortem: "done".into() }).unwrap();
}

// Invariant (incidents): A clock that is ahead does not suppress pages.
#[test]
fn one_node_with_a_clock_that_is_ahead_does_not_put_an_alarm_into_the_future() {
    let mut ahead = engine(1);
    let year_ms = 365 * 24 * HOUR_MS;
    let (incident, opened) =
        step(&mut ahead, NOW_MS + year_ms, Input::Alert(alert(1, NOW_MS, Severity::High, &[(User, "ann")])));
    assert!(incident.alarm.begun_ms > NOW_MS + HOUR_MS);
    let stored = Change::decode(opened.change.encode().unwrap().as_bytes()).unwrap();
    let stored = stored.committed(model::Hlc::new(NOW_MS, 0));
    let mut right = engine(1);
    right.restore([stored]);
    assert_eq!(right.get(incident.id).unwrap().alarm.begun_ms, NOW_MS);
    assert_eq!(right.clock().wall_ms(), NOW_MS, "the engine's clock does not jump ahead");
    command(&mut right, NOW_MS + 1_000, incident.id, IncidentCommand::Acknowledge).unwrap();
    assert!(right.get(incident.id).unwrap().alarm.acknowledged.is_some());
}

#[test]
fn what_joins_is_said_while_it_runs() {
    let mut engine = engine(1);
    engine.join_by([entity(User, "ann")].into(), HOUR_MS);
    assert_ne!(raised(&mut engine, 1, Severity::Low, "ann"), raised(&mut engine, 2, Severity::Low, "ann"));
    engine.join_by([].into(), HOUR_MS);
    assert_eq!(raised(&mut engine, 3, Severity::Low, "bob"), raised(&mut engine, 4, Severity::Low, "bob"));
}

#[test]
fn closing_a_part_leaves_the_whole_open_once_the_split_is_undone() {
    let mut engine = engine(1);
    let whole = raised(&mut engine, 1, Severity::High, "ann");
    let other = raised(&mut engine, 2, Severity::Low, "bob");
    let alerts = engine.get(other).unwrap().alerts.keys().copied().collect();
    command(&mut engine, NOW_MS, whole, IncidentCommand::Merge { from: other }).unwrap();
    let split = command(&mut engine, NOW_MS, whole, IncidentCommand::Split { alerts }).unwrap();
    let ChangeKind::Split { into, .. } = &split.change.kind else { panic!() };
    command(&mut engine, NOW_MS, *into, IncidentCommand::Close { post_mortem: "harmless".into() }).unwrap();
    command(&mut engine, NOW_MS, whole, IncidentCommand::Undo { change: split.id }).unwrap();
    let whole = engine.get(whole).unwrap();
    assert_eq!((whole.status, whole.alerts.len()), (Status::New, 2));
}
