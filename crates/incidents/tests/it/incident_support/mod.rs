//! Helpers for incident tests: alerts, commands and concurrent regions.
#![allow(dead_code, reason = "each test file uses its own part")]

pub use model::duration::HOUR_MS;

use detection::{Alert, Entity, EntityKind, EventSummary, IncidentId, RuleReference, SemanticHash, Severity};
use events::EventId;
use incidents::{
    Change, ChangeKind, Effect, Entry, Incident, IncidentCommand, IncidentEngine, IncidentIndex, Input, Options,
    Refusal,
};
use model::RegionId;
use std::collections::BTreeMap;

/// 2026-11-23 21:00:00 UTC.
pub const NOW_MS: u64 = 1_795_467_600_000;

pub fn entity(kind: EntityKind, name: &str) -> Entity {
    Entity { kind, name: name.into() }
}

pub fn tagged(number: u8, time_ms: u64, severity: Severity, entities: &[(EntityKind, &str)], tags: &[&str]) -> Alert {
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
    tagged(number, time_ms, severity, entities, &[])
}

pub fn engine(region: u16) -> IncidentEngine {
    IncidentEngine::new(Options { region: RegionId::new(region), ..Options::default() })
}

/// Processes an input that must change something. Returns the incident and its last change.
pub fn step(engine: &mut IncidentEngine, now_ms: u64, input: Input) -> (Incident, Entry) {
    let mut effects = Vec::new();
    engine.step(now_ms, input, &mut effects);
    match effects.pop() {
        Some(Effect::Changed { incident, change }) => (*incident, change),
        other => panic!("{other:?}"),
    }
}

pub fn command(
    engine: &mut IncidentEngine,
    now_ms: u64,
    incident: IncidentId,
    command: IncidentCommand,
) -> Result<Entry, Refusal> {
    let mut effects = Vec::new();
    let why = Some("because".into());
    engine.step(now_ms, Input::Command { incident, by: "soc".into(), why, seen: None, command }, &mut effects);
    match effects.pop() {
        Some(Effect::Changed { change, .. }) => Ok(change),
        Some(Effect::Refused { reason, .. }) => Err(reason),
        None => panic!("command had no effect"),
    }
}

pub fn changes(effects: &[Effect]) -> Vec<Change> {
    let change = |effect: &Effect| match effect {
        Effect::Changed { change, .. } => Some((*change.change).clone()),
        Effect::Refused { .. } => None,
    };
    effects.iter().filter_map(change).collect()
}

pub fn incidents(changes: impl IntoIterator<Item = Change>) -> IncidentIndex {
    let mut incidents = IncidentIndex::new();
    incidents.extend(changes);
    incidents
}

pub fn all(incidents: &IncidentIndex) -> Vec<Incident> {
    incidents.iter().cloned().collect()
}

/// Checks the invariants that hold after any concurrent changes.
pub fn check_whole(incidents: &IncidentIndex, changes: &[Change]) {
    let mut homes = BTreeMap::new();
    for incident in incidents.iter() {
        for alert in incident.alerts.keys() {
            assert_eq!(homes.insert(*alert, incident.id), None, "an alert in two incidents");
            assert_eq!(incidents.home(*alert), Some(incident.id));
        }
        if let Some(into) = incident.merged_into {
            assert!(incident.alerts.is_empty() && incidents.get(into).is_some());
        }
        assert!(incidents.survivor(incident.id).is_some());
    }
    for change in changes {
        if let ChangeKind::Opened { alert, .. } | ChangeKind::AlertJoined { alert, .. } = &change.kind {
            let home = incidents.home(*alert).and_then(|id| incidents.get(id)).expect("no alert is lost");
            assert!(home.alerts.contains_key(alert) || home.superseded.contains_key(alert));
        }
    }
}
