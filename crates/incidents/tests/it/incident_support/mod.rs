//! Helpers for incident tests: alerts, commands and concurrent regions.
#![allow(dead_code, reason = "each test file uses its own part")]

pub use model::duration::HOUR_MS;

use detection::{Alert, Entity, EntityKind, EventSummary, IncidentId, RuleReference, SemanticHash, Severity};
use events::EventId;
use incidents::{
    Change, ChangeKind, EngineOptions, HistoryEntry, Incident, IncidentCommand, IncidentEffect, IncidentEngine,
    IncidentIndex, IncidentInput, IncidentRefusal,
};
use model::RegionId;
use std::collections::BTreeMap;

/// 2026-11-23 21:00:00 UTC.
pub const NOW_MS: u64 = 1_795_467_600_000;

pub fn entity(kind: EntityKind, name: &str) -> Entity {
    Entity { kind, name: name.into() }
}

pub fn tagged_alert(
    number: u8,
    time_ms: u64,
    severity: Severity,
    entities: &[(EntityKind, &str)],
    tags: &[&str],
) -> Alert {
    let entities = entities.iter().map(|(kind, name)| entity(*kind, name)).collect();
    let event = EventSummary {
        id: EventId::from_bytes([number; 16]),
        time_ms,
        class_uid: 3002,
        activity_id: 1,
        text: "login failed".into(),
        entities,
    };
    let rule = RuleReference {
        id: format!("rule{number}").into(),
        title: format!("Rule {number}").into(),
        semantic_hash: SemanticHash::from_bytes([number; 32]),
        tags: tags.iter().map(|tag| (*tag).into()).collect(),
    };
    Alert::new("platform".into(), rule, severity, BTreeMap::new(), vec![event])
}

pub fn alert(number: u8, time_ms: u64, severity: Severity, entities: &[(EntityKind, &str)]) -> Alert {
    tagged_alert(number, time_ms, severity, entities, &[])
}

pub fn engine(region: u16) -> IncidentEngine {
    IncidentEngine::new(EngineOptions { region: RegionId::new(region), ..EngineOptions::default() })
}

/// Processes an input that must change something. Returns the incident and its last change.
pub fn step(engine: &mut IncidentEngine, now_ms: u64, input: IncidentInput) -> (Incident, HistoryEntry) {
    let mut effects = Vec::new();
    engine.step(now_ms, input, &mut effects);
    match effects.pop() {
        Some(IncidentEffect::Changed { incident, change }) => (*incident, change),
        other => panic!("{other:?}"),
    }
}

pub fn run_command(
    engine: &mut IncidentEngine,
    now_ms: u64,
    incident: IncidentId,
    command: IncidentCommand,
) -> Result<HistoryEntry, IncidentRefusal> {
    let mut effects = Vec::new();
    let reason = Some("because".into());
    engine.step(
        now_ms,
        IncidentInput::Command { incident, by: "soc".into(), reason, expected_versions: None, command },
        &mut effects,
    );
    match effects.pop() {
        Some(IncidentEffect::Changed { change, .. }) => Ok(change),
        Some(IncidentEffect::Refused { reason, .. }) => Err(reason),
        None => panic!("command had no effect"),
    }
}

pub fn emitted_changes(effects: &[IncidentEffect]) -> Vec<Change> {
    let to_change = |effect: &IncidentEffect| match effect {
        IncidentEffect::Changed { change: to_change, .. } => Some((*to_change.change).clone()),
        IncidentEffect::Refused { .. } => None,
    };
    effects.iter().filter_map(to_change).collect()
}

pub fn build_index(changes: impl IntoIterator<Item = Change>) -> IncidentIndex {
    let mut incidents = IncidentIndex::new();
    incidents.extend(changes);
    incidents
}

pub fn all_incidents(incidents: &IncidentIndex) -> Vec<Incident> {
    incidents.iter().cloned().collect()
}

/// Checks the invariants that hold after any concurrent changes.
pub fn assert_invariants(incidents: &IncidentIndex, changes: &[Change]) {
    let mut incident_by_alert = BTreeMap::new();
    for incident in incidents.iter() {
        for alert in incident.alerts.keys() {
            assert_eq!(incident_by_alert.insert(*alert, incident.id), None, "an alert in two incidents");
            assert_eq!(incidents.incident_of_alert(*alert), Some(incident.id));
        }
        if let Some(into) = incident.merged_into {
            assert!(incident.alerts.is_empty() && incidents.get(into).is_some());
        }
        assert!(incidents.survivor(incident.id).is_some());
    }
    for change in changes {
        if let ChangeKind::Opened { alert, .. } | ChangeKind::AlertJoined { alert, .. } = &change.kind {
            let owner = incidents.incident_of_alert(*alert).and_then(|id| incidents.get(id)).expect("no alert is lost");
            assert!(owner.alerts.contains_key(alert) || owner.superseded.contains_key(alert));
        }
    }
}
