//! Tests of notifications of alerts and incidents as OCSF findings.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use crate::ocsf_schema as ocsf;

use detection::{Alert, Entity, EntityKind, EventSummary, RuleReference, SemanticHash, Severity};
use events::EventId;
use events::normalise::OCSF_VERSION;
use incidents::{EngineOptions, IncidentCommand, IncidentEffect, IncidentEngine, IncidentInput};
use pipeline::sink::{Notification, Topic};
use serde_json::Value;
use std::collections::BTreeMap;

const NOW_MS: u64 = 1_795_467_600_000;

fn alert() -> Alert {
    let rule = RuleReference {
        id: "r-1".into(),
        title: "Brute force".into(),
        semantic_hash: SemanticHash::from_bytes([7; 32]),
        tags: vec!["attack.t1110".into()],
    };
    let address = Entity { kind: EntityKind::Address, name: "203.0.113.9".into() };
    let event = |number: u8| EventSummary {
        id: EventId::from_bytes([number; 16]),
        time_ms: NOW_MS + u64::from(number),
        class_uid: 3002,
        activity_id: 1,
        text: "login failed".into(),
        entities: [address.clone()].into(),
    };
    let key = BTreeMap::from([("src_endpoint.ip".to_owned(), "203.0.113.9".to_owned())]);
    Alert::new("acme".into(), rule, Severity::High, key, (0..60).map(event))
}

/// Checks a finding against OCSF's schema and the properties that all findings share.
fn check_finding(notification: &Notification, class_uid: u64, activity_id: u64) -> Value {
    let body: Value = serde_json::from_str(&notification.body).unwrap();
    assert_eq!(body["class_uid"], class_uid);
    assert_eq!(body["category_uid"], 2);
    assert_eq!(body["activity_id"], activity_id);
    assert_eq!(body["type_uid"], class_uid * 100 + activity_id);
    assert_eq!(body["severity_id"], 4);
    assert_eq!(body["metadata"]["version"], OCSF_VERSION);
    assert_eq!(ocsf::schema_errors(&body), Vec::<String>::new(), "{body:#}");
    assert!(body["time"].is_u64() && body["metadata"]["product"]["vendor_name"].is_string());
    assert_eq!(body["observables"][0]["value"], "203.0.113.9");
    assert_eq!(
        (notification.tenant.as_str(), notification.severity, notification.subject.as_str()),
        ("acme", Severity::High, "Brute force")
    );
    body
}

#[test]
fn alert_converts_to_ocsf_detection_finding() {
    let notification = Notification::from_alert(&alert());
    let body = check_finding(&notification, 2004, 1);
    assert_eq!((notification.topic, notification.clone()), (Topic::Alert, Notification::from_alert(&alert())));
    assert_eq!(body["finding_info"]["analytic"]["uid"], "r-1");
    assert_eq!((body["count"].as_u64(), body["evidences"].as_array().unwrap().len()), (Some(60), 50));
}

#[test]
fn incident_changes_convert_to_ocsf_findings_with_unique_keys() {
    let mut engine = IncidentEngine::new(EngineOptions::default());
    let mut notifications = Vec::new();
    let mut step = |input: IncidentInput| {
        let mut effects = Vec::new();
        engine.step(NOW_MS, input, &mut effects);
        for effect in effects {
            if let IncidentEffect::Changed { incident, change } = effect {
                assert_eq!(
                    Notification::from_incident(&incident, &change),
                    Notification::from_incident(&incident, &change)
                );
                notifications.push((incident.id, Notification::from_incident(&incident, &change)));
            }
        }
        notifications.last().unwrap().0
    };
    let incident = step(IncidentInput::Alert(alert()));
    let command =
        |command| IncidentInput::Command { incident, by: "ann".into(), reason: None, command, expected_versions: None };
    step(command(IncidentCommand::Acknowledge));
    step(command(IncidentCommand::Close { post_mortem: "a script; its address is blocked".into() }));
    let bodies: Vec<Value> = (0..)
        .zip([1, 2, 3])
        .map(|(index, activity): (usize, u64)| check_finding(&notifications[index].1, 2005, activity))
        .collect();
    assert_eq!(bodies.iter().map(|body| body["status_id"].as_u64().unwrap()).collect::<Vec<_>>(), [1, 2, 5]);
    assert_eq!(bodies[0]["finding_info_list"][0]["title"], "Brute force");
    assert_eq!(bodies[2]["unmapped"]["revision"], 3);
    let mut keys: Vec<&str> = notifications.iter().map(|(_, notification)| notification.key.as_str()).collect();
    keys.dedup();
    assert_eq!(keys.len(), 3);
    assert!(keys.iter().all(|key| key.bytes().all(|byte| byte.is_ascii_graphic())), "a key is a header: {keys:?}");
}

#[test]
fn added_alert_is_flagged_in_notification_only_if_incident_severity_rises() {
    let mut engine = IncidentEngine::new(EngineOptions::default());
    let mut step = |input: IncidentInput| {
        let mut effects = Vec::new();
        engine.step(NOW_MS, input, &mut effects);
        let Some(IncidentEffect::Changed { incident, change }) = effects.pop() else { panic!("nothing has changed") };
        let body: Value = serde_json::from_str(&Notification::from_incident(&incident, &change).body).unwrap();
        (incident.id, body["unmapped"]["news"].clone())
    };
    let further_alert = |number: u8, severity: Severity| {
        IncidentInput::Alert(Alert { id: detection::AlertId::from_bytes([number; 32]), severity, ..alert() })
    };
    let (incident, notable) = step(IncidentInput::Alert(alert()));
    assert_eq!(notable, "opened");
    assert_eq!(step(further_alert(1, Severity::High)).1, Value::Null);
    assert_eq!(step(further_alert(2, Severity::Critical)).1, "severity raised");
    assert_eq!(step(further_alert(3, Severity::Critical)).1, Value::Null);
    let command =
        |command| IncidentInput::Command { incident, by: "ann".into(), reason: None, command, expected_versions: None };
    assert_eq!(step(command(IncidentCommand::Acknowledge)).1, "acknowledged");
}
