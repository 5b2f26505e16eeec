//! Mutes, the detection of concurrent edits, and the entity graph.

use crate::incident_support;

use detection::EntityKind::{Address, User};
use detection::{EntityCounts, Severity};
use incident_support::{HOUR_MS, NOW_MS, alert, engine, entity, run_command, step};
use incidents::graph::entity_graph;
use incidents::mute::{Mute, MuteError, MuteSubject, VERSION, muted_until_ms};
use incidents::risk::{self, RiskWeights};
use incidents::{IncidentCommand, IncidentEffect, IncidentInput, IncidentRefusal};

fn new_mute(subject: MuteSubject, until_ms: u64) -> Mute {
    Mute {
        version: VERSION,
        subject,
        tenant: None,
        until_ms,
        by: "soc".into(),
        reason: "a drill".into(),
        seen: Default::default(),
    }
}

#[test]
fn muted_entity_accrues_risk_without_paging() {
    let mut engine = engine(1);
    let until_ms = NOW_MS + HOUR_MS;
    let ann = entity(User, "ann");
    let mutes = [new_mute(MuteSubject::Entity(ann.clone()), until_ms)];
    let mut scores = Vec::new();
    for number in 1..4u8 {
        let at_ms = NOW_MS + u64::from(number);
        let (incident, _) =
            step(&mut engine, at_ms, IncidentInput::Alert(alert(number, at_ms, Severity::Medium, &[(User, "ann")])));
        assert_eq!(muted_until_ms(&incident, &mutes, NOW_MS + 9), Some(until_ms));
        assert_eq!(muted_until_ms(&incident, &mutes, until_ms), None, "the mute expires");
        scores.push(risk::entity_risk(engine.iter(), &ann, &RiskWeights::default(), NOW_MS + 9).score);
    }
    assert!(scores.is_sorted_by(|left, right| left < right), "{scores:?}");
}

#[test]
fn incident_is_muted_only_if_all_its_alerts_are() {
    let mut engine = engine(1);
    step(&mut engine, NOW_MS, IncidentInput::Alert(alert(1, NOW_MS, Severity::Medium, &[(User, "ann")])));
    let (incident, _) =
        step(&mut engine, NOW_MS, IncidentInput::Alert(alert(2, NOW_MS, Severity::Medium, &[(User, "ann")])));
    let until_ms = NOW_MS + HOUR_MS;
    let rule_mute = |name: &str, until_ms| new_mute(MuteSubject::Rule(name.into()), until_ms);
    assert_eq!(muted_until_ms(&incident, &[rule_mute("rule1", until_ms)], NOW_MS), None);
    assert_eq!(
        muted_until_ms(&incident, &[rule_mute("rule1", until_ms), rule_mute("rule2", until_ms - 5)], NOW_MS),
        Some(until_ms - 5)
    );
    let other_tenant =
        Mute { tenant: Some("acme".into()), ..new_mute(MuteSubject::Entity(entity(User, "ann")), until_ms) };
    assert_eq!(muted_until_ms(&incident, std::slice::from_ref(&other_tenant), NOW_MS), None);
    assert_ne!(other_tenant.id(), Mute { tenant: None, ..other_tenant.clone() }.id());
}

#[test]
fn mute_requires_end_time_and_reason() {
    let valid = new_mute(MuteSubject::Rule("r".into()), NOW_MS + 1);
    assert_eq!(valid.validate(NOW_MS), Ok(()));
    assert_eq!(valid.validate(NOW_MS + 1), Err(MuteError::TimeOutOfRange));
    assert_eq!(valid.validate(NOW_MS - 8 * 24 * HOUR_MS), Err(MuteError::TimeOutOfRange));
    assert_eq!(Mute { reason: " ".into(), ..valid.clone() }.validate(NOW_MS), Err(MuteError::ReasonRequired));
    assert_eq!(Mute { subject: MuteSubject::Rule("".into()), ..valid }.validate(NOW_MS), Err(MuteError::RuleRequired));
}

#[test]
fn incident_command_with_stale_version_is_refused() {
    let mut engine = engine(1);
    let (a, _) = step(&mut engine, NOW_MS, IncidentInput::Alert(alert(1, NOW_MS, Severity::Low, &[(User, "ann")])));
    let (b, _) = step(&mut engine, NOW_MS, IncidentInput::Alert(alert(2, NOW_MS, Severity::Low, &[(User, "bob")])));
    let version = engine.incidents().version(a.id).unwrap();
    let assign_if_version = |engine: &mut incidents::IncidentEngine, version| {
        let mut effects = Vec::new();
        let command = IncidentCommand::Assign { to: format!("p{}", engine.get(a.id).unwrap().history.len()) };
        let input = IncidentInput::Command {
            incident: a.id,
            by: "soc".into(),
            reason: None,
            expected_versions: Some([version].into()),
            command,
        };
        engine.step(NOW_MS + 1, input, &mut effects);
        match effects.pop() {
            Some(IncidentEffect::Refused { reason, .. }) => Err(reason),
            _ => Ok(()),
        }
    };
    let extended = IncidentInput::Extended {
        alert: *a.alerts.keys().next().unwrap(),
        count: 9,
        last_ms: NOW_MS + 1,
        entities: EntityCounts::default(),
    };
    step(&mut engine, NOW_MS + 1, extended);
    assert_eq!(assign_if_version(&mut engine, version), Ok(()), "a continued burst keeps the version");
    assert_eq!(assign_if_version(&mut engine, version), Err(IncidentRefusal::Changed));
    run_command(&mut engine, NOW_MS + 2, b.id, IncidentCommand::Merge { from: a.id }).unwrap();
    let merged_version = engine.incidents().version(a.id).unwrap();
    run_command(&mut engine, NOW_MS + 3, b.id, IncidentCommand::Acknowledge).unwrap();
    assert_eq!(
        assign_if_version(&mut engine, merged_version),
        Err(IncidentRefusal::Changed),
        "a change of the survivor changes the version"
    );
}

#[test]
fn entity_graph_connects_entities_of_same_alert() {
    let mut engine = engine(1);
    let pair = [(User, "ann"), (Address, "10.0.0.1")];
    step(&mut engine, NOW_MS, IncidentInput::Alert(alert(1, NOW_MS, Severity::Low, &pair)));
    let (incident, _) = step(&mut engine, NOW_MS, IncidentInput::Alert(alert(2, NOW_MS, Severity::Low, &pair[..1])));
    let graph = entity_graph(&incident);
    assert_eq!(graph.entities, [(entity(User, "ann"), 2), (entity(Address, "10.0.0.1"), 1)]);
    assert_eq!(graph.edges, [(entity(User, "ann"), entity(Address, "10.0.0.1"), 1)]);
}
