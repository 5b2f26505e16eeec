//! Toll fraud as Asterisk logs it: guessed passwords, a registration and costly calls, which must be one incident.

use super::log;
use super::state::Demo;
use anyhow::Result;
use company::scenarios::{self, COSTLY_NUMBERS, FRAUDSTER_ADDRESS, STOLEN_EXTENSION};
use serde_json::Value;

const PASSWORD_GUESSES: u64 = 40;
/// The rules that the incident must have alerts of.
const EXPECTED_RULES: [&str; 3] = ["sip_guessing", "sip_guessing_succeeded", "toll_fraud_costly_calls"];

/// Sends the security log and the call records.
pub(super) async fn replay(demo: &mut Demo) -> Result<()> {
    let lines =
        log::send(demo, log::to_log_text(&scenarios::toll_fraud(log::now_s(), PASSWORD_GUESSES)).as_bytes()).await?;
    demo.print(format!("replayed {lines} lines of Asterisk's security log and Master.csv"));
    Ok(())
}

/// Returns whether the details of an incident name the stolen extension.
pub(super) fn is_fraud_incident(incident: &Value) -> bool {
    entity_names(incident, "user").contains(&STOLEN_EXTENSION.to_string().as_str())
}

/// Returns whether the summary of an incident has a telephone number.
pub(super) fn has_phone_number(summary: &Value) -> bool {
    summary["about"].as_array().into_iter().flatten().any(|entity| entity["kind"] == "number")
}

/// Checks that the toll fraud became exactly one incident that covers the whole attack, and prints it.
pub(super) fn check_incident(demo: &mut Demo, incidents: &[&Value]) {
    let [incident] = incidents else {
        return demo.report_failure(format!("the toll fraud became {} incidents instead of one", incidents.len()));
    };
    let text = |value: &Value| value.as_str().unwrap_or("?").to_owned();
    let addresses = entity_names(incident, "address");
    let numbers = entity_names(incident, "number");
    demo.print(format!("{:<8} {}", text(&incident["severity"]), text(&incident["title"])));
    demo.print(format!(
        "           extension {STOLEN_EXTENSION}, taken from {}, calls {}",
        addresses.join(", "),
        numbers.join(", ")
    ));
    let rules = incident["rules"].as_array().map(Vec::as_slice).unwrap_or_default();
    for rule in rules {
        demo.print(format!("           {}", text(&rule["title"])));
    }
    if addresses != [FRAUDSTER_ADDRESS] || numbers.len() != COSTLY_NUMBERS.len() {
        demo.report_failure("the incident about the toll fraud does not name the address and all destinations");
    }
    for name in EXPECTED_RULES.into_iter().filter(|name| rules.iter().all(|rule| rule["rule"] != *name)) {
        demo.report_failure(format!("the incident about the toll fraud has no alert of {name}"));
    }
}

/// Returns the names of an incident's entities of one kind.
fn entity_names<'a>(incident: &'a Value, kind: &str) -> Vec<&'a str> {
    let entities = incident["concerned"].as_array().into_iter().flatten();
    entities.filter_map(|item| item["entity"].as_str()?.strip_prefix(kind)?.strip_prefix(':')).collect()
}
