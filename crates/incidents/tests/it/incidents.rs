//! Incidents and their notifications.

use crate::incident_support;

use detection::{EntityKind, Severity};
use incident_support::{NOW_MS, alert, step, tagged_alert};
use incidents::{
    ChangeKind, EngineOptions, IncidentCommand, IncidentEffect, IncidentEngine, IncidentInput, IncidentRefusal,
    LifecycleStatus,
};

#[test]
fn alerts_with_shared_address_are_grouped_into_one_incident() {
    let mut engine = IncidentEngine::new(EngineOptions::default());
    let region = (EntityKind::Region, "eu");
    let (first, _) = step(
        &mut engine,
        NOW_MS,
        IncidentInput::Alert(alert(1, 1_000, Severity::Medium, &[(EntityKind::Address, "a"), region])),
    );
    let (second, change) = step(
        &mut engine,
        NOW_MS,
        IncidentInput::Alert(alert(2, 2_000, Severity::High, &[(EntityKind::Address, "a"), region])),
    );
    assert_eq!((first.id, second.severity, second.alerts.len()), (second.id, Severity::High, 2));
    assert!(matches!(change.change.kind, ChangeKind::AlertJoined { .. }));
    let (third, _) = step(
        &mut engine,
        NOW_MS,
        IncidentInput::Alert(alert(3, 3_000, Severity::Low, &[(EntityKind::Address, "b"), region])),
    );
    assert_ne!(third.id, first.id, "a region does not join alerts that have specific entities");
    let late_ms = 3_000 + 2 * 60 * 60 * 1_000;
    let (fourth, _) = step(
        &mut engine,
        NOW_MS,
        IncidentInput::Alert(alert(4, late_ms, Severity::Low, &[(EntityKind::Address, "a")])),
    );
    assert_ne!(fourth.id, first.id, "outside the join window");
    let mut effects = Vec::new();
    engine.step(
        9,
        IncidentInput::Alert(alert(1, 1_000, Severity::Medium, &[(EntityKind::Address, "a"), region])),
        &mut effects,
    );
    assert!(effects.is_empty(), "an alert raised again changes nothing");
}

#[test]
fn incident_keeps_history_from_open_to_close() {
    let mut engine = IncidentEngine::new(EngineOptions::default());
    let (incident, _) =
        step(&mut engine, NOW_MS, IncidentInput::Alert(alert(1, 1_000, Severity::High, &[(EntityKind::User, "ann")])));
    let command = |command: IncidentCommand| IncidentInput::Command {
        incident: incident.id,
        by: "soc".into(),
        reason: None,
        expected_versions: None,
        command,
    };
    let expect_refusal = |engine: &mut IncidentEngine, input| {
        let mut effects = Vec::new();
        engine.step(8, input, &mut effects);
        match effects.as_slice() {
            [IncidentEffect::Refused { reason, .. }] => *reason,
            other => panic!("{other:?}"),
        }
    };
    let (acknowledged, _) = step(&mut engine, NOW_MS, command(IncidentCommand::Acknowledge));
    assert_eq!(acknowledged.status, LifecycleStatus::InProgress);
    assert_eq!(
        expect_refusal(&mut engine, command(IncidentCommand::Acknowledge)),
        IncidentRefusal::AlreadyAcknowledged
    );
    step(&mut engine, NOW_MS, command(IncidentCommand::Assign { to: "bob".into() }));
    step(&mut engine, NOW_MS, command(IncidentCommand::Comment { text: "seen before".into() }));
    assert_eq!(
        expect_refusal(&mut engine, command(IncidentCommand::Close { post_mortem: "  ".into() })),
        IncidentRefusal::TextRequired
    );
    let (closed, _) = step(
        &mut engine,
        NOW_MS,
        command(IncidentCommand::Close { post_mortem: "a script; its address is blocked".into() }),
    );
    assert_eq!(closed.status, LifecycleStatus::Closed);
    assert_eq!(
        expect_refusal(&mut engine, command(IncidentCommand::Assign { to: "eve".into() })),
        IncidentRefusal::Closed
    );
    let revisions: Vec<u64> = closed.history.iter().map(|entry| entry.revision).collect();
    assert_eq!(revisions, [1, 2, 3, 4, 5]);
    let (next, _) =
        step(&mut engine, NOW_MS, IncidentInput::Alert(alert(2, 1_500, Severity::High, &[(EntityKind::User, "ann")])));
    assert_ne!(next.id, closed.id, "a closed incident takes no alerts");
    let mut restored = IncidentEngine::new(EngineOptions::default());
    restored.restore(closed.history.iter().chain(&next.history).map(|entry| (*entry.change).clone()));
    assert_eq!(restored.get(closed.id), Some(&closed));
    let (joined, _) = step(
        &mut restored,
        NOW_MS,
        IncidentInput::Alert(alert(3, 1_600, Severity::High, &[(EntityKind::User, "ann")])),
    );
    assert_eq!(joined.id, next.id);
}

#[test]
fn alert_with_long_texts_opens_incident() {
    let mut engine = IncidentEngine::new(EngineOptions::default());
    let long = "\u{1}".repeat(10_000);
    let names: Vec<String> = (0..64).map(|number| format!("{number}{}", "\u{10ffff}".repeat(300))).collect();
    let entities: Vec<(EntityKind, &str)> = names.iter().map(|name| (EntityKind::Session, name.as_str())).collect();
    let mut alert = tagged_alert(1, 1_000, Severity::High, &entities, &[long.as_str(); 64]);
    alert.rule.id = long.as_str().into();
    alert.rule.title = long.as_str().into();
    let (incident, entry) = step(&mut engine, NOW_MS, IncidentInput::Alert(alert.clone()));
    assert!(entry.change.encode().is_ok() && incident.alerts.contains_key(&alert.id));
}
