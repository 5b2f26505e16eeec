//! An acknowledgement or a mute covers only what people have seen.

use crate::incident_support::{HOUR_MS, NOW_MS, alert, engine, entity, run_command, step};
use detection::EntityKind::{Address, Host, Tenant, User};
use detection::Severity::{Critical, High, Medium};
use detection::{Alert, EntityCounts, Severity};
use incidents::mute::{Mute, MuteSubject, VERSION, muted_until_ms, seen_entities};
use incidents::{Incident, IncidentCommand, IncidentEngine, IncidentInput, LifecycleStatus};

fn login_alert(number: u8, severity: Severity, address: &str, host: &str) -> Alert {
    alert(number, NOW_MS, severity, &[(User, "admin"), (Address, address), (Host, host)])
}

/// Returns an engine with a critical incident whose paging somebody has stopped.
fn silenced_incident(silencer: IncidentCommand) -> (IncidentEngine, Incident) {
    let mut engine = engine(1);
    let (first, _) = step(&mut engine, NOW_MS, IncidentInput::Alert(login_alert(1, Critical, "203.0.113.1", "test")));
    run_command(&mut engine, NOW_MS, first.id, silencer).unwrap();
    (engine, first)
}

fn is_paging(incident: &Incident) -> bool {
    incident.status == LifecycleStatus::New
        && incident.alarm.acknowledged.is_none()
        && incident.muted_until_ms(NOW_MS).is_none()
}

#[test]
fn same_login_on_unrelated_hosts_does_not_group_alerts() {
    let (mut engine, first) = silenced_incident(IncidentCommand::Acknowledge);
    let (second, _) =
        step(&mut engine, NOW_MS, IncidentInput::Alert(login_alert(2, Critical, "203.0.113.2", "billing")));
    assert!(second.id != first.id && is_paging(&second));
}

#[test]
fn new_attacker_or_target_resumes_paging_for_muted_incident() {
    for (address, host) in [("203.0.113.1", "billing"), ("203.0.113.2", "test")] {
        for silencer in [IncidentCommand::Acknowledge, IncidentCommand::Mute { until_ms: NOW_MS + HOUR_MS }] {
            let (mut engine, first) = silenced_incident(silencer);
            for known_alert in [login_alert(2, High, "203.0.113.1", "test"), login_alert(3, Medium, address, host)] {
                assert!(!is_paging(&step(&mut engine, NOW_MS, IncidentInput::Alert(known_alert)).0));
            }
            let (after, change) =
                step(&mut engine, NOW_MS, IncidentInput::Alert(login_alert(4, Critical, address, host)));
            assert!(after.id == first.id && is_paging(&after) && change.reopens);
        }
    }
}

#[test]
fn critical_alert_spreading_to_new_host_restarts_paging() {
    let (mut engine, first) = silenced_incident(IncidentCommand::Acknowledge);
    let alert = *first.alerts.keys().next().unwrap();
    for (count, host, expected) in [(2, "test", false), (3, "billing", true)] {
        let entities = EntityCounts::from_counts([(entity(Host, host), count)], 0);
        let (after, _) = step(&mut engine, NOW_MS, IncidentInput::Extended { alert, count, last_ms: NOW_MS, entities });
        assert_eq!(is_paging(&after), expected, "{host}");
    }
}

#[test]
fn high_severity_alert_pages_again_for_new_host_but_not_new_user() {
    let (mut engine, _) = silenced_incident(IncidentCommand::Acknowledge);
    let burst = login_alert(2, High, "203.0.113.1", "test");
    let alert = burst.id;
    step(&mut engine, NOW_MS, IncidentInput::Alert(burst));
    for (count, new_entity, expected) in [(2, entity(User, "guest"), false), (3, entity(Host, "billing"), true)] {
        let entities = EntityCounts::from_counts([(new_entity, count)], 0);
        let (after, _) = step(&mut engine, NOW_MS, IncidentInput::Extended { alert, count, last_ms: NOW_MS, entities });
        assert_eq!(is_paging(&after), expected, "{count}");
    }
}

#[test]
fn muting_user_does_not_mute_serious_alert_about_other_users() {
    let subject = MuteSubject::Entity(entity(User, "ann"));
    let until_ms = NOW_MS + HOUR_MS;
    let mutes = [new_mute(subject)];
    for (severity, expected) in [(Medium, Some(until_ms)), (High, None)] {
        let two_users = alert(1, NOW_MS, severity, &[(User, "ann"), (User, "bob")]);
        assert_eq!(
            muted_until_ms(&step(&mut engine(1), NOW_MS, IncidentInput::Alert(two_users)).0, &mutes, NOW_MS),
            expected
        );
    }
}

fn new_mute(subject: MuteSubject) -> Mute {
    let until_ms = NOW_MS + HOUR_MS;
    let seen = Default::default();
    Mute { version: VERSION, subject, tenant: None, until_ms, by: "soc".into(), reason: "a test".into(), seen }
}

fn is_muted(mute: &Mute, alert: Alert) -> bool {
    let (incident, _) = step(&mut engine(1), NOW_MS, IncidentInput::Alert(alert));
    muted_until_ms(&incident, std::slice::from_ref(mute), NOW_MS).is_some()
}

#[test]
fn muting_user_does_not_mute_critical_alert_on_new_host() {
    let (engine, _) = silenced_incident(IncidentCommand::Acknowledge);
    let subject = MuteSubject::Entity(entity(User, "admin"));
    let mute = Mute { seen: seen_entities(&subject, engine.iter()), ..new_mute(subject) };
    assert!(is_muted(&mute, login_alert(2, Critical, "203.0.113.1", "test")));
    assert!(is_muted(&mute, login_alert(3, Medium, "203.0.113.2", "billing")));
    assert!(!is_muted(&mute, login_alert(4, Critical, "203.0.113.2", "billing")));
}

#[test]
fn address_mute_applies_only_to_its_subnet_and_tenant() {
    let mute = Mute { tenant: Some("acme".into()), ..new_mute(MuteSubject::Entity(entity(Address, "203.0.113.0/24"))) };
    for (address, tenant, expected) in
        [("203.0.113.5", "acme", true), ("203.0.114.5", "acme", false), ("203.0.113.5", "birch", false)]
    {
        assert_eq!(is_muted(&mute, alert(1, NOW_MS, Critical, &[(Address, address), (Tenant, tenant)])), expected);
    }
}

#[test]
fn incident_scope_widens_only_when_alert_adds_new_entity() {
    let mut engine = engine(1);
    let mut widened_after = |number: u8, host: &str| {
        let input = IncidentInput::Alert(login_alert(number, Critical, "203.0.113.1", host));
        step(&mut engine, NOW_MS + u64::from(number), input).0.last_widened_ms() - NOW_MS
    };
    assert_eq!([widened_after(1, "test"), widened_after(2, "test"), widened_after(3, "vault")], [1, 1, 3]);
}
