//! Compares alerts, incidents and notifications with the events that were sent. Does no I/O.

use super::receiver::ReceivedNotification;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The number of events that raise an alert: the rule's threshold.
pub(super) const ALERT_THRESHOLD: usize = 5;

/// The events sent about a door.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DoorEvents {
    /// The times of the accepted events.
    pub(super) accepted: BTreeSet<u64>,
    /// The times of the events with an unknown outcome.
    pub(super) unknown: BTreeSet<u64>,
}

impl DoorEvents {
    /// Returns the possible numbers of alerts.
    fn expected_alerts(&self) -> std::ops::RangeInclusive<usize> {
        let min = usize::from(self.accepted.len() >= ALERT_THRESHOLD);
        let max = usize::from(self.accepted.len() + self.unknown.len() >= ALERT_THRESHOLD);
        min..=max
    }
}

/// Returns descriptions of everything that is wrong.
pub(super) fn verify_alerts(
    doors: &BTreeMap<String, DoorEvents>,
    alerts: &[Value],
    received: &BTreeMap<String, ReceivedNotification>,
) -> Vec<String> {
    let mut findings = Vec::new();
    let mut alerts_by_door = BTreeMap::<&str, usize>::new();
    let mut alert_by_event = BTreeMap::<String, String>::new();
    let stored_keys: BTreeSet<String> =
        alerts.iter().map(|alert| format!("alert/{}", alert["id"].as_str().unwrap_or_default())).collect();
    for alert in alerts.iter().filter(|alert| alert["rule"] == "doors_forced") {
        let text = |name: &str| alert[name].as_str().unwrap_or_default();
        let id = text("id");
        let door = alert["group"]["door"].as_str().unwrap_or_default();
        *alerts_by_door.entry(door).or_default() += 1;
        if alert["incident"].as_str().is_none() {
            findings.push(format!("alert {id} belongs to no incident"));
        }
        match (received.get(&format!("alert/{id}")), doors.get(door)) {
            (None, _) => findings.push(format!("alert {id} has no notification")),
            (Some(received), Some(door_events)) => {
                findings.extend(verify_evidence(id, door_events, received, &mut alert_by_event))
            }
            (Some(_), None) => findings.push(format!("{door}: alert without events")),
        }
    }
    for (name, door) in doors {
        let count = alerts_by_door.get(name.as_str()).copied().unwrap_or(0);
        if !door.expected_alerts().contains(&count) {
            let accepted = door.accepted.len();
            let unknown = door.unknown.len();
            findings.push(format!("{name}: {count} alerts of {accepted} events and {unknown} unknown"));
        }
    }
    for key in received.keys().filter(|key| !stored_keys.contains(*key)) {
        findings.push(format!("{key} has a notification, but is not stored"));
    }
    findings
}

/// Checks that an alert's events are those of its door, each once, and in no other alert.
fn verify_evidence(
    id: &str,
    door: &DoorEvents,
    notification: &ReceivedNotification,
    alert_by_event: &mut BTreeMap<String, String>,
) -> Vec<String> {
    let mut findings = Vec::new();
    if notification.bodies_differ {
        findings.push(format!("alert {id} has notifications with different bodies"));
    }
    let evidences = notification.body["evidences"].as_array().map(Vec::as_slice).unwrap_or_default();
    let times: BTreeSet<u64> = evidences.iter().filter_map(|event| event["data"]["time"].as_u64()).collect();
    let sent: BTreeSet<u64> = door.accepted.union(&door.unknown).copied().collect();
    if evidences.len() != ALERT_THRESHOLD || times.len() != ALERT_THRESHOLD || !times.is_subset(&sent) {
        findings
            .push(format!("alert {id} is about events at {times:?}, {} in all; sent were {sent:?}", evidences.len()));
    }
    for event in evidences {
        let event = event["data"]["uid"].as_str().unwrap_or_default().to_owned();
        if let Some(other) = alert_by_event.insert(event.clone(), id.to_owned()) {
            findings.push(format!("event {event} is in both alert {other} and alert {id}"));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn doors(accepted: u64, unknown: u64) -> BTreeMap<String, DoorEvents> {
        let door = DoorEvents { accepted: (0..accepted).collect(), unknown: (accepted..accepted + unknown).collect() };
        BTreeMap::from([("a".to_owned(), door)])
    }

    fn alert(id: &str) -> Value {
        json!({"rule": "doors_forced", "id": id, "incident": "i", "group": {"door": "a"}})
    }

    fn notification_with_events(events: &[(&str, u64)]) -> ReceivedNotification {
        let evidences: Vec<Value> =
            events.iter().map(|(id, time)| json!({"data": {"uid": id, "time": time}})).collect();
        ReceivedNotification { deliveries: 1, bodies_differ: false, body: json!({"evidences": evidences}) }
    }

    fn valid_notifications() -> BTreeMap<String, ReceivedNotification> {
        BTreeMap::from([(
            "alert/1".into(),
            notification_with_events(&[("p", 0), ("q", 1), ("r", 2), ("s", 3), ("t", 4)]),
        )])
    }

    #[test]
    fn alert_verifier_compares_alert_count_with_sent_events() {
        let none = BTreeMap::new();
        assert_eq!(verify_alerts(&doors(5, 0), &[alert("1")], &valid_notifications()), Vec::<String>::new());
        assert_eq!(verify_alerts(&doors(5, 0), &[], &none).len(), 1);
        assert_eq!(verify_alerts(&doors(4, 0), &[], &none).len(), 0);
        assert_eq!(verify_alerts(&doors(4, 1), &[], &none).len(), 0);
        assert_eq!(verify_alerts(&doors(4, 1), &[alert("1")], &valid_notifications()).len(), 0);
        let mut duplicated = valid_notifications();
        duplicated
            .insert("alert/2".into(), notification_with_events(&[("u", 0), ("v", 1), ("w", 2), ("x", 3), ("y", 4)]));
        assert_eq!(verify_alerts(&doors(5, 0), &[alert("1"), alert("2")], &duplicated).len(), 1);
        assert!(!verify_alerts(&BTreeMap::new(), &[alert("1")], &valid_notifications()).is_empty());
        let without_incident = json!({"rule": "doors_forced", "id": "1", "group": {"door": "a"}});
        assert_eq!(verify_alerts(&doors(5, 0), &[without_incident], &valid_notifications()).len(), 1);
    }

    #[test]
    fn alert_verifier_detects_event_counted_twice() {
        // A door was forced four times, and one of these events is in the log twice.
        let events = [("p", 0), ("q", 1), ("r", 2), ("s", 3), ("again", 3)];
        let findings = verify_alerts(
            &doors(4, 0),
            &[alert("1")],
            &BTreeMap::from([("alert/1".into(), notification_with_events(&events))]),
        );
        assert!(findings.iter().any(|finding| finding.starts_with("a: 1 alerts of 4 events")), "{findings:?}");
        // If the door was forced often enough, the events under the alert reveal the duplicate.
        let findings = verify_alerts(
            &doors(5, 0),
            &[alert("1")],
            &BTreeMap::from([("alert/1".into(), notification_with_events(&events))]),
        );
        assert!(findings.iter().any(|finding| finding.contains("is about events at")), "{findings:?}");
    }

    #[test]
    fn alert_verifier_detects_notifications_that_do_not_match_alerts() {
        assert_eq!(verify_alerts(&doors(5, 0), &[alert("1")], &BTreeMap::new()).len(), 1, "no notification");
        let mut received = valid_notifications();
        received.get_mut("alert/1").unwrap().deliveries = 9;
        assert_eq!(verify_alerts(&doors(5, 0), &[alert("1")], &received).len(), 0);
        received.get_mut("alert/1").unwrap().bodies_differ = true;
        assert_eq!(verify_alerts(&doors(5, 0), &[alert("1")], &received).len(), 1);
        let mut received = valid_notifications();
        received.insert("alert/9".into(), ReceivedNotification::default());
        assert_eq!(verify_alerts(&doors(5, 0), &[alert("1")], &received).len(), 1, "notified, but not stored");
    }
}
