//! Replays the logs of the sample company's exchanges, servers and clouds through the built-in rules, and checks the
//! resulting incidents.

use company::{CUSTOMERS, Company, CompanyEvent, scenarios};
use detection::engine::{self, Detector};
use detection::rules::load_dir;
use detection::{Position, RawEvent, Severity, SourceKind, entity};
use incidents::{EngineOptions, Incident, IncidentEngine, IncidentInput};
use std::collections::BTreeSet;
use std::path::Path;

/// Monday, 2026-11-23 00:00:00 UTC.
const MONDAY_S: u64 = 1_795_392_000;
const DAY_S: u64 = 86_400;
const TICK_S: u64 = 600;

/// Returns the incidents of the provider and one customer with 200 agents.
fn replay_week(seed: u64, planted: Vec<CompanyEvent>) -> Vec<Incident> {
    let mut week = [Company { seed, seats: 200, calls: 4 }.activity(MONDAY_S..MONDAY_S + 7 * DAY_S), planted].concat();
    week.retain(|event| event.tenant != CUSTOMERS[1]);
    replay(week)
}

fn replay(mut events: Vec<CompanyEvent>) -> Vec<Incident> {
    let (rules, errors) = load_dir(Path::new("../../cluster/rules"));
    assert!(errors.is_empty(), "{errors:?}");
    let mut detector = Detector::new(rules, engine::DetectorOptions::default());
    let mut grouping = IncidentEngine::new(EngineOptions::default());
    let mut effects = Vec::new();
    let mut last_tick_s = 0;
    events.sort_by_key(|event| event.at_s);
    for (sequence, (at_s, line)) in (0..).zip(events.iter().filter_map(|event| Some((event.at_s, event.log_line()?)))) {
        let now_ms = at_s * 1_000;
        let position = Some(Position { stream: "events/eu".into(), sequence });
        let raw = RawEvent { source: SourceKind::Syslog, received_ms: now_ms, position, bytes: line.to_owned().into() };
        detector.process_raw(now_ms, &raw, &mut effects).unwrap();
        if at_s >= last_tick_s + TICK_S {
            last_tick_s = at_s;
            detector.step(now_ms, engine::Input::Tick, &mut effects);
        }
        effects.drain(..).for_each(|effect| grouping.step(now_ms, to_incident_input(effect), &mut Vec::new()));
    }
    grouping.iter().filter(|incident| incident.merged_into.is_none()).cloned().collect()
}

fn to_incident_input(effect: engine::Effect) -> IncidentInput {
    match effect {
        engine::Effect::Alert(alert) => IncidentInput::Alert(alert.as_ref().clone()),
        engine::Effect::Superseded { old, by } => IncidentInput::Superseded { old, by },
        engine::Effect::Extended { alert, count, last_ms, entities } => {
            IncidentInput::Extended { alert, count, last_ms, entities }
        }
    }
}

fn rule_ids(incident: &Incident) -> impl Iterator<Item = &str> {
    incident.alerts.values().map(|summary| &*summary.rule)
}

#[test]
fn normal_contact_centre_week_raises_only_low_severity_incidents() {
    let incidents = replay_week(1, Vec::new());
    let rules: BTreeSet<&str> = incidents.iter().flat_map(rule_ids).collect();
    assert_eq!(rules, BTreeSet::from(["first_call_to_country", "sip_guessing_slow", "sip_many_phones_refused"]));
    assert!(incidents.iter().all(|incident| incident.severity == Severity::Low));
}

#[test]
fn toll_fraud_alerts_are_grouped_into_one_incident() {
    let incidents = replay_week(2, scenarios::toll_fraud(MONDAY_S + 5 * DAY_S + 7_200, 60));
    let severe: Vec<&Incident> = incidents.iter().filter(|incident| incident.severity > Severity::Low).collect();
    let [incident] = severe[..] else { panic!("{:?}", severe.iter().map(|item| &item.title).collect::<Vec<_>>()) };
    assert_eq!((&*incident.title, incident.severity), ("SIP password guessing succeeded", Severity::Critical));
    for rule in ["sip_guessing", "toll_fraud_costly_calls"] {
        assert!(rule_ids(incident).any(|raised| raised == rule), "{rule}");
    }
    let entities: Vec<String> = incident.entities.iter().map(entity::qualified_name).collect();
    for name in ["user:2001", "address:198.51.100.23", "number:+8821300000001", "number:+5370000003"] {
        assert!(entities.iter().any(|item| item == name), "{name} in {entities:?}");
    }
}

const PROVIDER: Company = Company { seed: 3, seats: 0, calls: 0 };

#[test]
fn normal_year_of_system_logs_raises_only_low_severity_incidents() {
    let year = PROVIDER.system_logs(MONDAY_S..MONDAY_S + 365 * DAY_S);
    // Rules read most events of Windows as they are, without a parser.
    for line in year.iter().take(500).filter_map(CompanyEvent::log_line).filter(|line| !line.contains("EventID")) {
        let bytes = line.to_owned().into();
        let raw = RawEvent { source: SourceKind::Syslog, received_ms: MONDAY_S * 1_000, position: None, bytes };
        assert!(detection::normalise::normalise(&raw).unwrap().is_understood(), "{line}");
    }
    let incidents = replay(year);
    let severe = incidents.iter().filter(|incident| incident.severity > Severity::Low);
    assert_eq!(severe.flat_map(rule_ids).collect::<BTreeSet<_>>(), BTreeSet::new());
}

#[test]
fn each_sample_intrusion_opens_its_own_high_severity_incident() {
    let day = PROVIDER.system_logs(MONDAY_S..MONDAY_S + DAY_S);
    let incidents = replay([day, scenarios::intrusions(MONDAY_S + 10 * 3_600)].concat());
    let serious: Vec<&Incident> = incidents.iter().filter(|incident| incident.severity >= Severity::High).collect();
    for rule in [
        "push_storm_accepted",
        "password_guessing_succeeded",
        "password_guessing_spread_succeeded",
        "entra_federation_changed",
        "aws_logging_stopped",
        "kubernetes_opened_to_all",
        "linux_reverse_shell",
        "windows_log_cleared",
    ] {
        assert!(serious.iter().any(|incident| rule_ids(incident).any(|raised| raised == rule)), "{rule}");
    }
    assert_eq!(serious.len(), 8);
}
