//! An acknowledgement or a mute covers only what people have seen.

use crate::incident_support::{HOUR_MS, NOW_MS, alert, command, engine, entity, step};
use detection::EntityKind::{Address, Host, Tenant, User};
use detection::Severity::{Critical, High, Medium};
use detection::{Alert, EntityCounts, Severity};
use incidents::mute::{Mute, Subject, VERSION, quiet_until_ms, seen_with};
use incidents::{Incident, IncidentCommand, IncidentEngine, Input, Status};

fn login(number: u8, severity: Severity, address: &str, host: &str) -> Alert {
    alert(number, NOW_MS, severity, &[(User, "admin"), (Address, address), (Host, host)])
}

/// Returns an engine with a critical incident whose paging somebody has stopped.
fn quiet(by: IncidentCommand) -> (IncidentEngine, Incident) {
    let mut engine = engine(1);
    let (first, _) = step(&mut engine, NOW_MS, Input::Alert(login(1, Critical, "203.0.113.1", "test")));
    command(&mut engine, NOW_MS, first.id, by).unwrap();
    (engine, first)
}

fn pages(incident: &Incident) -> bool {
    incident.status == Status::New && incident.alarm.acknowledged.is_none() && incident.quiet_until_ms(NOW_MS).is_none()
}

#[test]
fn a_common_name_alone_joins_nothing() {
    let (mut engine, first) = quiet(IncidentCommand::Acknowledge);
    let (second, _) = step(&mut engine, NOW_MS, Input::Alert(login(2, Critical, "203.0.113.2", "billing")));
    assert!(second.id != first.id && pages(&second));
}

#[test]
fn a_serious_alert_with_a_new_attacker_or_target_pages_again() {
    for (address, host) in [("203.0.113.1", "billing"), ("203.0.113.2", "test")] {
        for by in [IncidentCommand::Acknowledge, IncidentCommand::Suppress { until_ms: NOW_MS + HOUR_MS }] {
            let (mut engine, first) = quiet(by);
            for seen in [login(2, High, "203.0.113.1", "test"), login(3, Medium, address, host)] {
                assert!(!pages(&step(&mut engine, NOW_MS, Input::Alert(seen)).0));
            }
            let (after, change) = step(&mut engine, NOW_MS, Input::Alert(login(4, Critical, address, host)));
            assert!(after.id == first.id && pages(&after) && change.reopens);
        }
    }
}

#[test]
fn a_critical_burst_that_reaches_another_host_pages_again() {
    let (mut engine, first) = quiet(IncidentCommand::Acknowledge);
    let alert = *first.alerts.keys().next().unwrap();
    for (count, host, expected) in [(2, "test", false), (3, "billing", true)] {
        let whom = EntityCounts::from_counts([(entity(Host, host), count)], 0);
        let (after, _) = step(&mut engine, NOW_MS, Input::Extended { alert, count, last_ms: NOW_MS, whom });
        assert_eq!(pages(&after), expected, "{host}");
    }
}

#[test]
fn a_high_burst_pages_again_for_another_host_but_not_for_another_name() {
    let (mut engine, _) = quiet(IncidentCommand::Acknowledge);
    let burst = login(2, High, "203.0.113.1", "test");
    let alert = burst.id;
    step(&mut engine, NOW_MS, Input::Alert(burst));
    for (count, new, expected) in [(2, entity(User, "guest"), false), (3, entity(Host, "billing"), true)] {
        let whom = EntityCounts::from_counts([(new, count)], 0);
        let (after, _) = step(&mut engine, NOW_MS, Input::Extended { alert, count, last_ms: NOW_MS, whom });
        assert_eq!(pages(&after), expected, "{count}");
    }
}

#[test]
fn the_mute_of_one_user_does_not_cover_a_serious_alert_about_two() {
    let subject = Subject::Entity(entity(User, "ann"));
    let until_ms = NOW_MS + HOUR_MS;
    let mutes = [mute(subject)];
    for (severity, expected) in [(Medium, Some(until_ms)), (High, None)] {
        let both = alert(1, NOW_MS, severity, &[(User, "ann"), (User, "bob")]);
        assert_eq!(quiet_until_ms(&step(&mut engine(1), NOW_MS, Input::Alert(both)).0, &mutes, NOW_MS), expected);
    }
}

fn mute(subject: Subject) -> Mute {
    let until_ms = NOW_MS + HOUR_MS;
    let seen = Default::default();
    Mute { version: VERSION, subject, tenant: None, until_ms, by: "soc".into(), why: "a test".into(), seen }
}

fn is_muted(mute: &Mute, alert: Alert) -> bool {
    let (incident, _) = step(&mut engine(1), NOW_MS, Input::Alert(alert));
    quiet_until_ms(&incident, std::slice::from_ref(mute), NOW_MS).is_some()
}

#[test]
fn the_mute_of_a_user_covers_the_places_of_their_open_incidents() {
    let (engine, _) = quiet(IncidentCommand::Acknowledge);
    let subject = Subject::Entity(entity(User, "admin"));
    let mute = Mute { seen: seen_with(&subject, engine.iter()), ..mute(subject) };
    assert!(is_muted(&mute, login(2, Critical, "203.0.113.1", "test")));
    assert!(is_muted(&mute, login(3, Medium, "203.0.113.2", "billing")));
    assert!(!is_muted(&mute, login(4, Critical, "203.0.113.2", "billing")));
}

#[test]
fn a_mute_takes_a_network_and_the_tenant_of_the_events() {
    let mute = Mute { tenant: Some("acme".into()), ..mute(Subject::Entity(entity(Address, "203.0.113.0/24"))) };
    for (address, tenant, expected) in
        [("203.0.113.5", "acme", true), ("203.0.114.5", "acme", false), ("203.0.113.5", "birch", false)]
    {
        assert_eq!(is_muted(&mute, alert(1, NOW_MS, Critical, &[(Address, address), (Tenant, tenant)])), expected);
    }
}

#[test]
fn an_incident_widens_only_with_a_new_entity() {
    let mut engine = engine(1);
    let mut widened_after = |number: u8, host: &str| {
        let input = Input::Alert(login(number, Critical, "203.0.113.1", host));
        step(&mut engine, NOW_MS + u64::from(number), input).0.widened_ms() - NOW_MS
    };
    assert_eq!([widened_after(1, "test"), widened_after(2, "test"), widened_after(3, "vault")], [1, 1, 3]);
}
