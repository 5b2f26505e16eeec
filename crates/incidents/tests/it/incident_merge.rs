//! Regions that change incidents concurrently converge, in whatever order and batches they receive each other's
//! changes.

use crate::incident_support;

use detection::EntityKind::{Address, User};
use detection::{Alert, ChangeId, Entity, EntityCounts, IncidentId, Severity};
use incident_support::{
    NOW_MS, alert, all_incidents, assert_invariants, build_index, emitted_changes, engine, run_command, step,
};
use incidents::breach::DeadlineKind;
use incidents::{
    Change, ChangeKind, IncidentCommand, IncidentEffect, IncidentEngine, IncidentIndex, IncidentInput, LifecycleStatus,
};
use proptest::prelude::*;
use proptest::sample::Index;

/// A random action in one region.
#[derive(Clone, Debug)]
enum RegionAction {
    Alert(u8),
    Superseded(u8, u8),
    Extended(u8, u64),
    Command(Index, u8, Index),
    Receive(usize, Index),
}

fn any_actions() -> impl Strategy<Value = Vec<(usize, u64, RegionAction)>> {
    let action = prop_oneof![
        4 => (0..14u8).prop_map(RegionAction::Alert),
        1 => (0..14u8, 0..14u8).prop_map(|(old, by)| RegionAction::Superseded(old, by)),
        1 => (0..14u8, 2..9u64).prop_map(|(alert, count)| RegionAction::Extended(alert, count)),
        6 => (any::<Index>(), 0..18u8, any::<Index>()).prop_map(|(incident, choice, pick)| RegionAction::Command(incident, choice, pick)),
        2 => (0..3usize, any::<Index>()).prop_map(|(from, prefix)| RegionAction::Receive(from, prefix)),
    ];
    prop::collection::vec((0..3usize, 0..3u64, action), 1..40)
}

/// Returns the entities of later events of a burst.
fn later_entities(count: u64) -> EntityCounts {
    let mut counts = EntityCounts::default();
    counts.add(&Entity { kind: User, name: format!("late{}", count % 3).into() }, count);
    counts
}

/// Returns one of several alerts over three users and a few addresses, each with one user and one address.
fn pooled_alert(number: u8) -> Alert {
    let user = format!("u{}", number % 3);
    let address = format!("a{}", number / 5);
    let severity = [Severity::Low, Severity::High, Severity::Critical][usize::from(number) % 3];
    alert(number, NOW_MS + u64::from(number) * 1_000, severity, &[(User, &user), (Address, &address)])
}

fn pick_command(
    engine: &IncidentEngine,
    at_ms: u64,
    incident: IncidentId,
    choice: u8,
    pick: &Index,
) -> IncidentCommand {
    let incident_ids: Vec<IncidentId> = engine.iter().map(|incident| incident.id).collect();
    let undoable: Vec<ChangeId> = engine.get(incident).map_or(Vec::new(), |incident| {
        let is_undoable = |kind: &ChangeKind| {
            matches!(kind, ChangeKind::Merged { .. } | ChangeKind::Split { .. } | ChangeKind::Undone { .. })
        };
        incident.history.iter().filter(|entry| is_undoable(&entry.change.kind)).map(|entry| entry.id).collect()
    });
    let deadline = DeadlineKind::GdprAuthority;
    match choice {
        0 => IncidentCommand::Acknowledge,
        1 => IncidentCommand::Assign { to: "ann".into() },
        2 => IncidentCommand::SetStatus { to: LifecycleStatus::OnHold },
        3 => IncidentCommand::SetStatus { to: LifecycleStatus::InProgress },
        4 => IncidentCommand::SetStatus { to: LifecycleStatus::Resolved },
        5 => IncidentCommand::Close { post_mortem: "done".into() },
        6 | 7 => IncidentCommand::Merge { from: *pick.get(&incident_ids) },
        8 | 9 => {
            let alerts = engine.get(incident).map(|incident| incident.alerts.keys().copied().collect::<Vec<_>>());
            let alerts = alerts.unwrap_or_default();
            let selected = alerts.iter().take(1 + pick.index(alerts.len().max(1)));
            IncidentCommand::Split { alerts: selected.copied().collect() }
        }
        10..=12 if !undoable.is_empty() => IncidentCommand::Undo { change: *pick.get(&undoable) },
        13 => IncidentCommand::StartDeadline { deadline, subject: "dpa".into(), aware_ms: at_ms - 1, limit_ms: None },
        14 => IncidentCommand::MeetDeadline { deadline, subject: "dpa".into(), at_ms, reference: "R-1".into() },
        15 => IncidentCommand::StopDeadline { deadline, subject: "dpa".into() },
        16 => IncidentCommand::Mute { until_ms: at_ms + 1_000 },
        17 => IncidentCommand::SetSeverity { to: Some(Severity::Medium) },
        _ => IncidentCommand::Comment { text: "hm".into() },
    }
}

/// Runs the actions in three regions that sometimes exchange changes. Returns all changes.
fn run_actions(actions: Vec<(usize, u64, RegionAction)>) -> Vec<Change> {
    let mut engines = [engine(1), engine(2), engine(3)];
    let mut produced: [Vec<Change>; 3] = Default::default();
    let mut now_ms = NOW_MS + 100_000;
    for (region, after_ms, action) in actions {
        now_ms += after_ms;
        let input = match action {
            RegionAction::Alert(number) => IncidentInput::Alert(pooled_alert(number)),
            RegionAction::Superseded(old, by) => {
                IncidentInput::Superseded { old: pooled_alert(old).id, by: pooled_alert(by).id }
            }
            RegionAction::Extended(number, count) => IncidentInput::Extended {
                alert: pooled_alert(number).id,
                count,
                last_ms: now_ms + count,
                entities: later_entities(count),
            },
            RegionAction::Command(index, choice, pick) => {
                let incident_ids: Vec<IncidentId> = engines[region].iter().map(|incident| incident.id).collect();
                if incident_ids.is_empty() {
                    continue;
                }
                let incident = *index.get(&incident_ids);
                let command = pick_command(&engines[region], now_ms, incident, choice, &pick);
                IncidentInput::Command {
                    incident,
                    by: format!("p{region}"),
                    reason: Some("so".into()),
                    expected_versions: None,
                    command,
                }
            }
            RegionAction::Receive(from, prefix) => {
                let received = produced[from].iter().take(prefix.index(produced[from].len() + 1)).cloned().collect();
                IncidentInput::Changes(received)
            }
        };
        let mut effects: Vec<IncidentEffect> = Vec::new();
        engines[region].step(now_ms, input, &mut effects);
        produced[region].extend(emitted_changes(&effects));
    }
    produced.concat()
}

fn apply_in_batches(changes: &[Change], sizes: &[usize]) -> IncidentIndex {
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
    fn incidents_converge_across_regions_for_any_order_and_batching(
        (produced, shuffled) in any_actions().prop_map(run_actions).prop_flat_map(|produced| (Just(produced.clone()), Just(produced).prop_shuffle())),
        sizes in prop::collection::vec(1..7usize, 1..5),
    ) {
        let expected = build_index(produced.iter().cloned());
        assert_invariants(&expected, &produced);
        let batched = apply_in_batches(&shuffled, &sizes);
        prop_assert_eq!(all_incidents(&batched), all_incidents(&expected));
        assert_invariants(&batched, &produced);
        let duplicated = build_index(shuffled.iter().chain(&produced).cloned());
        prop_assert_eq!(all_incidents(&duplicated), all_incidents(&expected));
    }

    #[test]
    fn replaying_incident_changes_rebuilds_identical_incidents(actions in any_actions()) {
        let single_region: Vec<_> = actions.into_iter().map(|(_, after_ms, action)| (0, after_ms, action)).collect();
        let produced = run_actions(single_region);
        let mut restored = engine(1);
        restored.restore(produced.iter().cloned());
        // In a single region, no accepted change becomes void later, unless an earlier one was undone.
        if !produced.iter().any(|change| matches!(change.kind, ChangeKind::Undone { .. })) {
            let mut entries = restored.iter().flat_map(|incident| &incident.history);
            prop_assert_eq!(entries.find(|entry| entry.void.is_some()), None);
        }
        prop_assert_eq!(all_incidents(restored.incidents()), all_incidents(&build_index(produced)));
    }
}

/// Applies a few contradicting changes in every order.
#[test]
fn conflicting_incident_changes_converge_in_every_order() {
    let mut region_1 = engine(1);
    let mut region_2 = engine(2);
    let mut region_3 = engine(3);
    let (a, first) =
        step(&mut region_1, NOW_MS, IncidentInput::Alert(alert(1, NOW_MS, Severity::Low, &[(User, "ann")])));
    let (b, second) =
        step(&mut region_1, NOW_MS, IncidentInput::Alert(alert(2, NOW_MS, Severity::High, &[(User, "bob")])));
    let initial: Vec<Change> = [&first, &second].map(|entry| (*entry.change).clone()).to_vec();
    region_2.restore(initial.clone());
    region_3.restore(initial.clone());
    let mut produced = initial;
    let mut record = |entry: incidents::HistoryEntry| produced.push((*entry.change).clone());
    record(run_command(&mut region_1, NOW_MS + 1, a.id, IncidentCommand::Merge { from: b.id }).unwrap());
    record(run_command(&mut region_2, NOW_MS + 1, b.id, IncidentCommand::Merge { from: a.id }).unwrap());
    let late = alert(3, NOW_MS + 5, Severity::Critical, &[(User, "bob")]);
    record(step(&mut region_3, NOW_MS + 1, IncidentInput::Alert(late.clone())).1);
    record(
        run_command(&mut region_3, NOW_MS + 2, a.id, IncidentCommand::Close { post_mortem: "nothing".into() }).unwrap(),
    );
    let expected = build_index(produced.clone());
    assert_invariants(&expected, &produced);
    let survivor = expected.survivor(b.id).unwrap();
    assert_eq!(survivor.id, a.id, "the first merge wins, and the opposite one is void");
    assert_eq!((survivor.alerts.len(), survivor.severity), (3, Severity::Critical));
    assert_eq!(all_incidents(&expected).iter().filter(|incident| incident.merged_into.is_none()).count(), 1);
    let mut permutation_count = 0;
    permute(&mut produced.clone(), 0, &mut |order| {
        permutation_count += 1;
        let mut incidents = IncidentIndex::new();
        for change in order {
            incidents.extend([change.clone()]);
        }
        assert_eq!(all_incidents(&incidents), all_incidents(&expected));
    });
    assert_eq!(permutation_count, 720);
}

fn permute(changes: &mut Vec<Change>, from: usize, visit: &mut impl FnMut(&[Change])) {
    if from == changes.len() {
        return visit(changes);
    }
    for index in from..changes.len() {
        changes.swap(from, index);
        permute(changes, from + 1, visit);
        changes.swap(from, index);
    }
}

#[test]
fn alert_grouped_in_two_regions_ends_up_in_one_incident() {
    let mut region_1 = engine(1);
    let mut region_2 = engine(2);
    let (ann, first) =
        step(&mut region_1, NOW_MS, IncidentInput::Alert(alert(1, NOW_MS, Severity::Low, &[(User, "ann")])));
    let shared = alert(2, NOW_MS + 1, Severity::High, &[(User, "ann"), (Address, "10.0.0.1")]);
    let (joined, joining) = step(&mut region_1, NOW_MS + 10, IncidentInput::Alert(shared.clone()));
    assert_eq!(joined.id, ann.id);
    // The other region has not received the first alert, so it opens its own incident and works on it.
    let (separate, opening) = step(&mut region_2, NOW_MS + 20, IncidentInput::Alert(shared));
    let acknowledgement = run_command(&mut region_2, NOW_MS + 30, separate.id, IncidentCommand::Acknowledge).unwrap();
    let produced: Vec<Change> =
        [first, joining, opening, acknowledgement].iter().map(|entry| (*entry.change).clone()).collect();
    let incidents = build_index(produced.clone());
    assert_invariants(&incidents, &produced);
    assert_eq!(incidents.survivor(separate.id).unwrap().id, ann.id);
    let acknowledged = incidents.get(ann.id).unwrap().alarm.acknowledged.clone();
    assert_eq!(
        acknowledged.map(|acknowledgement| acknowledgement.by),
        Some("soc".into()),
        "the acknowledgement carries over"
    );
}

#[test]
fn alert_added_concurrently_with_closing_reopens_incident() {
    let mut region_1 = engine(1);
    let mut region_2 = engine(2);
    let (incident, opening) =
        step(&mut region_1, NOW_MS, IncidentInput::Alert(alert(1, NOW_MS, Severity::Low, &[(User, "ann")])));
    region_2.restore([(*opening.change).clone()]);
    run_command(&mut region_1, NOW_MS + 10, incident.id, IncidentCommand::Close { post_mortem: "a test".into() })
        .unwrap();
    let closing = region_1.get(incident.id).unwrap().history.last().unwrap().change.clone();
    let (_, joining) =
        step(&mut region_2, NOW_MS + 20, IncidentInput::Alert(alert(2, NOW_MS + 20, Severity::Low, &[(User, "ann")])));
    region_1.step(NOW_MS + 30, IncidentInput::Changes(vec![(*joining.change).clone()]), &mut Vec::new());
    region_2.restore([(*closing).clone()]);
    let in_region_1 = region_1.get(incident.id).unwrap();
    let in_region_2 = region_2.get(incident.id).unwrap();
    assert_eq!(in_region_1, in_region_2);
    assert_eq!((in_region_1.status, in_region_1.alarm.acknowledged.is_none()), (LifecycleStatus::New, true));
}

#[test]
fn concurrent_incident_close_undoes_split_without_losing_alerts() {
    let mut region_1 = engine(1);
    let mut region_2 = engine(2);
    let (ann, first) =
        step(&mut region_1, NOW_MS, IncidentInput::Alert(alert(1, NOW_MS, Severity::Low, &[(User, "ann")])));
    let second = alert(2, NOW_MS, Severity::Low, &[(User, "ann"), (User, "bob")]);
    let (_, joining) = step(&mut region_1, NOW_MS + 1, IncidentInput::Alert(second.clone()));
    let mut produced: Vec<Change> = [&first, &joining].map(|entry| (*entry.change).clone()).to_vec();
    region_2.restore(produced.clone());
    let closing =
        run_command(&mut region_2, NOW_MS + 2, ann.id, IncidentCommand::Close { post_mortem: "nothing".into() })
            .unwrap();
    // The first region has not received the closing, splits the incident, and continues with the new part.
    let splitting =
        run_command(&mut region_1, NOW_MS + 3, ann.id, IncidentCommand::Split { alerts: [second.id].into() }).unwrap();
    let late = alert(3, NOW_MS + 4, Severity::High, &[(User, "bob")]);
    let (split_off, joined) = step(&mut region_1, NOW_MS + 4, IncidentInput::Alert(late.clone()));
    assert_ne!(split_off.id, ann.id);
    produced.extend([&closing, &splitting, &joined].map(|entry| (*entry.change).clone()));
    let incidents = build_index(produced.clone());
    assert_invariants(&incidents, &produced);
    assert_eq!(incidents.incident_of_alert(late.id), Some(ann.id));
    assert_eq!(incidents.survivor(split_off.id).map(|incident| incident.id), Some(ann.id));
}

#[test]
fn superseded_alert_stays_with_its_replacement_after_incident_split() {
    let mut engine = engine(1);
    let (ann, first) =
        step(&mut engine, NOW_MS, IncidentInput::Alert(alert(1, NOW_MS, Severity::Low, &[(User, "ann")])));
    let second = alert(2, NOW_MS, Severity::Low, &[(User, "ann"), (User, "bob")]);
    let (_, joining) = step(&mut engine, NOW_MS + 1, IncidentInput::Alert(second.clone()));
    let third = alert(3, NOW_MS, Severity::Low, &[(User, "ann"), (User, "eve")]);
    let (_, another) = step(&mut engine, NOW_MS + 2, IncidentInput::Alert(third.clone()));
    let (_, superseding) = step(&mut engine, NOW_MS + 3, IncidentInput::Superseded { old: second.id, by: third.id });
    let alerts = [second.id, third.id].into();
    let splitting = run_command(&mut engine, NOW_MS + 4, ann.id, IncidentCommand::Split { alerts });
    let (other, opening) =
        step(&mut engine, NOW_MS + 5, IncidentInput::Alert(alert(4, NOW_MS, Severity::Low, &[(User, "zoe")])));
    let merging = run_command(&mut engine, NOW_MS + 6, other.id, IncidentCommand::Merge { from: ann.id }).unwrap();
    let entries = [&first, &joining, &another, &superseding, splitting.as_ref().unwrap(), &opening, &merging];
    let produced: Vec<Change> = entries.map(|entry| (*entry.change).clone()).to_vec();
    let incidents = build_index(produced.clone());
    assert_invariants(&incidents, &produced);
    assert_eq!(incidents.incident_of_alert(second.id), incidents.incident_of_alert(third.id));
    assert_ne!(incidents.incident_of_alert(second.id), Some(other.id));
}
