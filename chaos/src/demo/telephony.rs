//! Toll fraud as Asterisk logs it: guessed passwords, a registration and forwarded calls, which must be one incident.

use super::log;
use super::tour::Tour;
use crate::report::date;
use anyhow::Result;
use serde_json::Value;
use std::time::SystemTime;

const EXTENSION: &str = "2001";
const ATTACKER: &str = "198.51.100.23";
const GUESSES: u64 = 40;
/// The destinations without `+`: two satellite networks, Cuba and Somalia.
const DESTINATIONS: [&str; 4] = ["8821300000001", "8816000000002", "5370000003", "252610000004"];
const CALL_S: u64 = 120;
const RING_S: u64 = 4;
/// The rules that the incident must have alerts of.
const RULES: [&str; 3] = ["sip_guessing", "sip_guessing_succeeded", "toll_fraud_costly_calls"];

/// Sends the security log and the call records.
pub(super) async fn replay(tour: &mut Tour) -> Result<()> {
    let now_s = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let lines = log::send(tour, made(now_s.saturating_sub(GUESSES + 2 * CALL_S)).as_bytes()).await?;
    tour.say(format!("replayed {lines} lines of Asterisk's security log and Master.csv"));
    Ok(())
}

/// Returns whether an incident, in full, names the extension.
pub(super) fn is_about(incident: &Value) -> bool {
    named(incident, "user").contains(&EXTENSION)
}

/// Returns whether the summary of an incident has a telephone number.
pub(super) fn names_a_number(summary: &Value) -> bool {
    summary["about"].as_array().into_iter().flatten().any(|about| about["kind"] == "number")
}

/// Prints the incident about the extension, and checks that it is one and tells the whole attack.
pub(super) fn judge(tour: &mut Tour, incidents: &[&Value]) {
    let [incident] = incidents else {
        return tour.fall_short(format!("the toll fraud became {} incidents instead of one", incidents.len()));
    };
    let text = |value: &Value| value.as_str().unwrap_or("?").to_owned();
    let (addresses, numbers) = (named(incident, "address"), named(incident, "number"));
    tour.say(format!("{:<8} {}", text(&incident["severity"]), text(&incident["title"])));
    tour.say(format!(
        "           extension {EXTENSION}, taken from {}, forwards to {}",
        addresses.join(", "),
        numbers.join(", ")
    ));
    let rules = incident["rules"].as_array().map(Vec::as_slice).unwrap_or_default();
    for rule in rules {
        tour.say(format!("           {}", text(&rule["title"])));
    }
    if addresses != [ATTACKER] || numbers.len() != DESTINATIONS.len() {
        tour.fall_short("the incident about the toll fraud does not name the address and all destinations");
    }
    for name in RULES.into_iter().filter(|name| rules.iter().all(|rule| rule["rule"] != *name)) {
        tour.fall_short(format!("the incident about the toll fraud has no alert of {name}"));
    }
}

/// Returns the names of an incident's entities of one kind.
fn named<'a>(incident: &'a Value, kind: &str) -> Vec<&'a str> {
    let entities = incident["concerned"].as_array().into_iter().flatten();
    entities.filter_map(|one| one["entity"].as_str()?.strip_prefix(kind)?.strip_prefix(':')).collect()
}

/// Generates the lines as rsyslog forwards them.
fn made(begin_s: u64) -> String {
    let guesses = (0..GUESSES).map(|guess| security(begin_s + guess, "ChallengeResponseFailed", "Error"));
    let registered_s = begin_s + GUESSES;
    let calls = (1..).zip(DESTINATIONS).map(|(call, number): (u64, &str)| record(registered_s + call, call, number));
    guesses.chain([security(registered_s, "SuccessfulAuth", "Informational")]).chain(calls).collect()
}

fn security(at_s: u64, event: &str, severity: &str) -> String {
    let time = stamp(at_s, 'T');
    format!(
        "<37>1 {time}Z pbx asterisk 812 - - SECURITY[845]: res_security_log.c:114 in security_event_stasis_cb: \
         SecurityEvent=\"{event}\",EventTV=\"{time}.000+0000\",Severity=\"{severity}\",Service=\"PJSIP\",\
         EventVersion=\"1\",AccountID=\"{EXTENSION}\",SessionID=\"{at_s}\",\
         LocalAddress=\"IPV4/UDP/192.0.2.5/5060\",RemoteAddress=\"IPV4/UDP/{ATTACKER}/5071\"\n"
    )
}

/// Returns the record of a call from outside that the extension forwards.
fn record(start_s: u64, call: u64, number: &str) -> String {
    let duration_s = RING_S + CALL_S;
    let [start, answer, end] = [0, RING_S, duration_s].map(|after_s| stamp(start_s + after_s, ' '));
    format!(
        "<134>1 {}Z pbx cdr - - - \"\",\"anonymous\",\"{EXTENSION}\",\"from-pstn\",\"\",\
         \"PJSIP/voipco-{call:08x}\",\"PJSIP/voipco-{:08x}\",\"Dial\",\"PJSIP/00{number}@voipco\",\
         \"{start}\",\"{answer}\",\"{end}\",{duration_s},{CALL_S},\"ANSWERED\",\"DOCUMENTATION\",\
         \"{start_s}.{call}\",\"\"\n",
        stamp(start_s + duration_s, 'T'),
        call + 16,
    )
}

fn stamp(at_s: u64, separator: char) -> String {
    format!("{}{separator}{:02}:{:02}:{:02}", date(at_s), at_s / 3_600 % 24, at_s / 60 % 60, at_s % 60)
}
