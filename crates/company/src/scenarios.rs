//! Scenarios that can be added to the company's ordinary activity. Each happens within the half hour before `end_s`,
//! and its events are returned oldest first.

use crate::event::{CallQueue, CompanyAction, CompanyEvent, PhoneCall};
use crate::logs::EventLog;
use crate::people::{Agent, CUSTOMERS, Caller, PROVIDER};
use crate::systems::{Actor, SystemLogs};
use serde_json::json;

pub const FRAUDSTER_ADDRESS: &str = "198.51.100.23";
pub const STOLEN_EXTENSION: u64 = 2_001;
/// Two satellite networks, Cuba and Somalia, without `+`.
pub const COSTLY_NUMBERS: [&str; 4] = ["8821300000001", "8816000000002", "5370000003", "252610000004"];
pub const INTRUDER_ADDRESS: &str = "203.0.113.66";

/// Somebody registers as a phone of the first customer, after `guesses` wrong passwords, and calls costly numbers.
pub fn toll_fraud(end_s: u64, guesses: u64) -> Vec<CompanyEvent> {
    const CALL_S: u64 = 300;
    let mut log = EventLog::new(CUSTOMERS[0]);
    let registered_s = end_s - 5 * CALL_S;
    for at_s in registered_s - guesses..registered_s {
        log.add_security_event(at_s, "ChallengeResponseFailed", STOLEN_EXTENSION, FRAUDSTER_ADDRESS);
    }
    log.add_security_event(registered_s, "SuccessfulAuth", STOLEN_EXTENSION, FRAUDSTER_ADDRESS);
    for (start_s, number) in (registered_s + 30..).step_by(CALL_S as usize).zip(COSTLY_NUMBERS) {
        log.add_call_record(start_s, &STOLEN_EXTENSION.to_string(), &format!("00{number}"), CALL_S - 20);
    }
    log.events
}

/// Somebody guesses a password on the provider's bastion until one works.
pub fn break_in(end_s: u64) -> Vec<CompanyEvent> {
    const GUESSES: u64 = 12;
    let mut log = EventLog::new(PROVIDER);
    for guess in 0..=GUESSES {
        let outcome = if guess < GUESSES { "Failed password" } else { "Accepted password" };
        log.add_ssh(end_s - 2 * (GUESSES - guess), outcome, "supervisor", INTRUDER_ADDRESS, 40_000 + 4 * guess);
    }
    log.events
}

/// Eight strangers attack the provider's systems, each in another way and under another name.
pub fn intrusions(end_s: u64) -> Vec<CompanyEvent> {
    let mut systems = SystemLogs::new();
    let start_s = end_s - 120;
    let stranger = |name, address| Actor { name, address };
    let push_victim = stranger("ora", "203.0.113.71");
    let guess_victim = stranger("pia", "203.0.113.72");
    for at_s in (0..12).map(|attempt| start_s + attempt * 2) {
        systems.add_okta(at_s, push_victim, "user.mfa.okta_verify.deny_push", "User rejected Okta push verify");
        systems.add_keycloak(at_s, guess_victim, false);
    }
    systems.add_okta(start_s + 30, push_victim, "user.session.start", "");
    systems.add_keycloak(start_s + 30, guess_victim, true);
    for number in 0..=40 {
        let address = format!("203.0.113.{}", 100 + number);
        let code = if number < 40 { 50_126 } else { 0 };
        systems.add_entra_sign_in(start_s + number, Actor { name: "rio", address: &address }, code);
    }
    systems.add_entra_audit(end_s, stranger("sam", "203.0.113.73"), "Set domain authentication");
    systems.add_aws(end_s, stranger("tom", "203.0.113.74"), "cloudtrail", "StopLogging", json!({"name": "main"}));
    let binding = json!({"roleRef": {"name": "edit"}, "subjects": [{"name": "system:anonymous"}]});
    systems.add_kubernetes(
        end_s,
        stranger("uma", "203.0.113.75"),
        "create",
        json!({"resource": "clusterrolebindings"}),
        binding,
    );
    systems.add_process(end_s, "app2", "/usr/bin/nc.traditional", &["-e", "/bin/sh", "203.0.113.76", "4444"]);
    systems.add_windows(end_s, "dc2", 1_102, json!({"SubjectUserName": "vic"}));
    systems.0.events.sort_by_key(|event| event.at_s);
    systems.0.events
}

/// A new caller of the first customer calls twice, and then asks to be forgotten.
pub fn erasure(end_s: u64) -> Vec<CompanyEvent> {
    let mut log = EventLog::new(CUSTOMERS[0]);
    let caller = Caller::new(998, "Ruth Okafor".into());
    let Agent { name, extension } = Agent::at_seat(0, end_s / crate::day::DAY_S);
    log.add(end_s - 1_500, CompanyAction::Import { callers: vec![caller.clone()] });
    for (start_s, queue) in [(end_s - 1_200, CallQueue::Sales), (end_s - 600, CallQueue::Billing)] {
        log.add_incoming_call(
            PhoneCall { start_s, caller: caller.clone(), queue, agent: Some(name.clone()), seconds: 180 },
            extension,
        );
    }
    log.add(end_s, CompanyAction::Erasure { caller });
    log.events
}
