//! Regions that change incidents concurrently converge, in whatever order and batches they receive each other's
//! changes.

use crate::incident_support;

use detection::EntityKind::{Address, User};
use detection::{Alert, ChangeId, Entity, EntityCounts, IncidentId, Severity};
use incident_support::{NOW_MS, alert, all, changes, check_whole, command, engine, incidents, step};
use incidents::breach::ClockKind;
use incidents::{Change, ChangeKind, Effect, IncidentCommand, IncidentEngine, IncidentIndex, Input, Status};
use proptest::prelude::*;
use proptest::sample::Index;

/// A random action in one region.
#[derive(Clone, Debug)]
enum Move {
    Alert(u8),
    Superseded(u8, u8),
    Extended(u8, u64),
    Act(Index, u8, Index),
    Hear(usize, Index),
}

fn moves() -> impl Strategy<Value = Vec<(usize, u64, Move)>> {
    let one = prop_oneof![
        4 => (0..14u8).prop_map(Move::Alert),
        1 => (0..14u8, 0..14u8).prop_map(|(old, by)| Move::Superseded(old, by)),
        1 => (0..14u8, 2..9u64).prop_map(|(alert, count)| Move::Extended(alert, count)),
        6 => (any::<Index>(), 0..18u8, any::<Index>()).prop_map(|(at, what, other)| Move::Act(at, what, other)),
        2 => (0..3usize, any::<Index>()).prop_map(|(from, much)| Move::Hear(from, much)),
    ];
    prop::collection::vec((0..3usize, 0..3u64, one), 1..40)
}

/// Returns the entities of later events of a burst.
fn late(count: u64) -> EntityCounts {
    let mut whom = EntityCounts::default();
    whom.add(&Entity { kind: User, name: format!("late{}", count % 3).into() }, count);
    whom
}

/// Returns one of several alerts over three users and a few addresses, each with one user and one address.
fn pool(number: u8) -> Alert {
    let user = format!("u{}", number % 3);
    let address = format!("a{}", number / 5);
    let severity = [Severity::Low, Severity::High, Severity::Critical][usize::from(number) % 3];
    alert(number, NOW_MS + u64::from(number) * 1_000, severity, &[(User, &user), (Address, &address)])
}

fn asked(engine: &IncidentEngine, at_ms: u64, incident: IncidentId, what: u8, other: &Index) -> IncidentCommand {
    let all: Vec<IncidentId> = engine.iter().map(|incident| incident.id).collect();
    let history: Vec<ChangeId> = engine.get(incident).map_or(Vec::new(), |incident| {
        let is_undoable = |kind: &ChangeKind| {
            matches!(kind, ChangeKind::Merged { .. } | ChangeKind::Split { .. } | ChangeKind::Undone { .. })
        };
        incident.history.iter().filter(|entry| is_undoable(&entry.change.kind)).map(|entry| entry.id).collect()
    });
    let clock = ClockKind::GdprAuthority;
    match what {
        0 => IncidentCommand::Acknowledge,
        1 => IncidentCommand::Assign { to: "ann".into() },
        2 => IncidentCommand::SetStatus { to: Status::OnHold },
        3 => IncidentCommand::SetStatus { to: Status::InProgress },
        4 => IncidentCommand::SetStatus { to: Status::Resolved },
        5 => IncidentCommand::Close { post_mortem: "done".into() },
        6 | 7 => IncidentCommand::Merge { from: *other.get(&all) },
        8 | 9 => {
            let alerts = engine.get(incident).map(|incident| incident.alerts.keys().copied().collect::<Vec<_>>());
            let alerts = alerts.unwrap_or_default();
            let some = alerts.iter().take(1 + other.index(alerts.len().max(1)));
            IncidentCommand::Split { alerts: some.copied().collect() }
        }
        10..=12 if !history.is_empty() => IncidentCommand::Undo { change: *other.get(&history) },
        13 => IncidentCommand::StartClock { clock, subject: "dpa".into(), aware_ms: at_ms - 1, limit_ms: None },
        14 => IncidentCommand::MeetClock { clock, subject: "dpa".into(), at_ms, reference: "R-1".into() },
        15 => IncidentCommand::StopClock { clock, subject: "dpa".into() },
        16 => IncidentCommand::Suppress { until_ms: at_ms + 1_000 },
        17 => IncidentCommand::SetSeverity { to: Some(Severity::Medium) },
        _ => IncidentCommand::Comment { text: "hm".into() },
    }
}

/// Runs the actions in three regions that sometimes exchange changes. Returns all changes.
fn play(moves: Vec<(usize, u64, Move)>) -> Vec<Change> {
    let mut desks = [engine(1), engine(2), engine(3)];
    let mut made: [Vec<Change>; 3] = Default::default();
    let mut now_ms = NOW_MS + 100_000;
    for (at, after_ms, next) in moves {
        now_ms += after_ms;
        let input = match next {
            Move::Alert(number) => Input::Alert(pool(number)),
            Move::Superseded(old, by) => Input::Superseded { old: pool(old).id, by: pool(by).id },
            Move::Extended(number, count) => {
                Input::Extended { alert: pool(number).id, count, last_ms: now_ms + count, whom: late(count) }
            }
            Move::Act(index, what, other) => {
                let all: Vec<IncidentId> = desks[at].iter().map(|incident| incident.id).collect();
                if all.is_empty() {
                    continue;
                }
                let incident = *index.get(&all);
                let command = asked(&desks[at], now_ms, incident, what, &other);
                Input::Command { incident, by: format!("p{at}"), why: Some("so".into()), seen: None, command }
            }
            Move::Hear(from, much) => {
                let heard = made[from].iter().take(much.index(made[from].len() + 1)).cloned().collect();
                Input::Changes(heard)
            }
        };
        let mut effects: Vec<Effect> = Vec::new();
        desks[at].step(now_ms, input, &mut effects);
        made[at].extend(changes(&effects));
    }
    made.concat()
}

fn in_batches(changes: &[Change], sizes: &[usize]) -> IncidentIndex {
    let mut incidents = IncidentIndex::new();
    let mut rest = changes;
    let mut sizes = sizes.iter().cycle();
    while !rest.is_empty() {
        let size = (*sizes.next().unwrap_or(&1)).clamp(1, rest.len());
        incidents.extend(rest[..size].to_vec());
        rest = &rest[size..];
    }
    incidents
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    // Invariant (incidents): No alert of an incident is lost by merging and splitting in several regions.
    #[test]
    fn three_regions_converge_whatever_the_order_and_the_batches(
        (made, shuffled) in moves().prop_map(play).prop_flat_map(|made| (Just(made.clone()), Just(made).prop_shuffle())),
        sizes in prop::collection::vec(1..7usize, 1..5),
    ) {
        let expect = incidents(made.iter().cloned());
        check_whole(&expect, &made);
        let other = in_batches(&shuffled, &sizes);
        prop_assert_eq!(all(&other), all(&expect));
        check_whole(&other, &made);
        let twice = incidents(shuffled.iter().chain(&made).cloned());
        prop_assert_eq!(all(&twice), all(&expect));
    }

    #[test]
    fn a_desk_restored_from_changes_stands_where_it_stood(moves in moves()) {
        let alone: Vec<_> = moves.into_iter().map(|(_, after_ms, next)| (0, after_ms, next)).collect();
        let made = play(alone);
        let mut restored = engine(1);
        restored.restore(made.iter().cloned());
        // In a single region, no accepted change becomes void later, unless an earlier one was undone.
        if !made.iter().any(|change| matches!(change.kind, ChangeKind::Undone { .. })) {
            let mut entries = restored.iter().flat_map(|incident| &incident.history);
            prop_assert_eq!(entries.find(|entry| entry.void.is_some()), None);
        }
        prop_assert_eq!(all(restored.incidents()), all(&incidents(made)));
    }
}

/// Applies a few contradicting changes in every order.
#[test]
fn every_order_of_contradicting_changes_gives_the_same_incidents() {
    let mut one = engine(1);
    let mut two = engine(2);
    let mut three = engine(3);
    let (a, first) = step(&mut one, NOW_MS, Input::Alert(alert(1, NOW_MS, Severity::Low, &[(User, "ann")])));
    let (b, second) = step(&mut one, NOW_MS, Input::Alert(alert(2, NOW_MS, Severity::High, &[(User, "bob")])));
    let known: Vec<Change> = [&first, &second].map(|entry| (*entry.change).clone()).to_vec();
    two.restore(known.clone());
    three.restore(known.clone());
    let mut made = known;
    let mut note = |entry: incidents::Entry| made.push((*entry.change).clone());
    note(command(&mut one, NOW_MS + 1, a.id, IncidentCommand::Merge { from: b.id }).unwrap());
    note(command(&mut two, NOW_MS + 1, b.id, IncidentCommand::Merge { from: a.id }).unwrap());
    let late = alert(3, NOW_MS + 5, Severity::Critical, &[(User, "bob")]);
    note(step(&mut three, NOW_MS + 1, Input::Alert(late.clone())).1);
    note(command(&mut three, NOW_MS + 2, a.id, IncidentCommand::Close { post_mortem: "nothing".into() }).unwrap());
    let expect = incidents(made.clone());
    check_whole(&expect, &made);
    let survivor = expect.survivor(b.id).unwrap();
    assert_eq!(survivor.id, a.id, "the first merge wins, and the opposite one is void");
    assert_eq!((survivor.alerts.len(), survivor.severity), (3, Severity::Critical));
    assert_eq!(all(&expect).iter().filter(|incident| incident.merged_into.is_none()).count(), 1);
    let mut orders = 0;
    permute(&mut made.clone(), 0, &mut |order| {
        orders += 1;
        let mut incidents = IncidentIndex::new();
        for change in order {
            incidents.extend([change.clone()]);
        }
        assert_eq!(all(&incidents), all(&expect));
    });
    assert_eq!(orders, 720);
}

fn permute(changes: &mut Vec<Change>, from: usize, visit: &mut impl FnMut(&[Change])) {
    if from == changes.len() {
        return visit(changes);
    }
    for at in from..changes.len() {
        changes.swap(from, at);
        permute(changes, from + 1, visit);
        changes.swap(from, at);
    }
}

#[test]
fn an_alert_that_two_regions_file_differently_is_in_one_incident() {
    let mut one = engine(1);
    let mut two = engine(2);
    let (ann, first) = step(&mut one, NOW_MS, Input::Alert(alert(1, NOW_MS, Severity::Low, &[(User, "ann")])));
    let shared = alert(2, NOW_MS + 1, Severity::High, &[(User, "ann"), (Address, "10.0.0.1")]);
    let (joined, joining) = step(&mut one, NOW_MS + 10, Input::Alert(shared.clone()));
    assert_eq!(joined.id, ann.id);
    // The other region has not received the first alert, so it opens its own incident and works on it.
    let (own, opening) = step(&mut two, NOW_MS + 20, Input::Alert(shared));
    let seen = command(&mut two, NOW_MS + 30, own.id, IncidentCommand::Acknowledge).unwrap();
    let made: Vec<Change> = [first, joining, opening, seen].iter().map(|entry| (*entry.change).clone()).collect();
    let incidents = incidents(made.clone());
    check_whole(&incidents, &made);
    assert_eq!(incidents.survivor(own.id).unwrap().id, ann.id);
    let acknowledged = incidents.get(ann.id).unwrap().alarm.acknowledged.clone();
    assert_eq!(acknowledged.map(|seen| seen.by), Some("soc".into()), "the acknowledgement carries over");
}

#[test]
fn an_alert_that_joins_while_another_region_closes_opens_the_incident_again() {
    let mut one = engine(1);
    let mut two = engine(2);
    let (incident, opening) = step(&mut one, NOW_MS, Input::Alert(alert(1, NOW_MS, Severity::Low, &[(User, "ann")])));
    two.restore([(*opening.change).clone()]);
    command(&mut one, NOW_MS + 10, incident.id, IncidentCommand::Close { post_mortem: "a test".into() }).unwrap();
    let closing = one.get(incident.id).unwrap().history.last().unwrap().change.clone();
    let (_, joining) =
        step(&mut two, NOW_MS + 20, Input::Alert(alert(2, NOW_MS + 20, Severity::Low, &[(User, "ann")])));
    one.step(NOW_MS + 30, Input::Changes(vec![(*joining.change).clone()]), &mut Vec::new());
    two.restore([(*closing).clone()]);
    let here = one.get(incident.id).unwrap();
    let there = two.get(incident.id).unwrap();
    assert_eq!(here, there);
    assert_eq!((here.status, here.alarm.acknowledged.is_none()), (Status::New, true));
}

#[test]
fn an_alert_that_joins_a_part_which_another_region_prevented_is_in_the_whole() {
    let mut one = engine(1);
    let mut two = engine(2);
    let (ann, first) = step(&mut one, NOW_MS, Input::Alert(alert(1, NOW_MS, Severity::Low, &[(User, "ann")])));
    let second = alert(2, NOW_MS, Severity::Low, &[(User, "ann"), (User, "bob")]);
    let (_, joining) = step(&mut one, NOW_MS + 1, Input::Alert(second.clone()));
    let mut made: Vec<Change> = [&first, &joining].map(|entry| (*entry.change).clone()).to_vec();
    two.restore(made.clone());
    let closing =
        command(&mut two, NOW_MS + 2, ann.id, IncidentCommand::Close { post_mortem: "nothing".into() }).unwrap();
    // The first region has not received the closing, splits the incident, and continues with the new part.
    let splitting =
        command(&mut one, NOW_MS + 3, ann.id, IncidentCommand::Split { alerts: [second.id].into() }).unwrap();
    let late = alert(3, NOW_MS + 4, Severity::High, &[(User, "bob")]);
    let (part, joined) = step(&mut one, NOW_MS + 4, Input::Alert(late.clone()));
    assert_ne!(part.id, ann.id);
    made.extend([&closing, &splitting, &joined].map(|entry| (*entry.change).clone()));
    let incidents = incidents(made.clone());
    check_whole(&incidents, &made);
    assert_eq!(incidents.home(late.id), Some(ann.id));
    assert_eq!(incidents.survivor(part.id).map(|incident| incident.id), Some(ann.id));
}

#[test]
fn a_superseded_alert_stays_with_its_part_when_the_rest_is_merged() {
    let mut engine = engine(1);
    let (ann, first) = step(&mut engine, NOW_MS, Input::Alert(alert(1, NOW_MS, Severity::Low, &[(User, "ann")])));
    let second = alert(2, NOW_MS, Severity::Low, &[(User, "ann"), (User, "bob")]);
    let (_, joining) = step(&mut engine, NOW_MS + 1, Input::Alert(second.clone()));
    let third = alert(3, NOW_MS, Severity::Low, &[(User, "ann"), (User, "eve")]);
    let (_, another) = step(&mut engine, NOW_MS + 2, Input::Alert(third.clone()));
    let (_, superseding) = step(&mut engine, NOW_MS + 3, Input::Superseded { old: second.id, by: third.id });
    let alerts = [second.id, third.id].into();
    let splitting = command(&mut engine, NOW_MS + 4, ann.id, IncidentCommand::Split { alerts });
    let (other, opening) =
        step(&mut engine, NOW_MS + 5, Input::Alert(alert(4, NOW_MS, Severity::Low, &[(User, "zoe")])));
    let merging = command(&mut engine, NOW_MS + 6, other.id, IncidentCommand::Merge { from: ann.id }).unwrap();
    let entries = [&first, &joining, &another, &superseding, splitting.as_ref().unwrap(), &opening, &merging];
    let made: Vec<Change> = entries.map(|entry| (*entry.change).clone()).to_vec();
    let incidents = incidents(made.clone());
    check_whole(&incidents, &made);
    assert_eq!(incidents.home(second.id), incidents.home(third.id));
    assert_ne!(incidents.home(second.id), Some(other.id));
}
