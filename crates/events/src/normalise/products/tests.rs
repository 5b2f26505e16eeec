//! The refusals in the logs of exchanges, servers and firewalls.

use crate::normalise::syslog;
use crate::source::time::ANY_RECEIVED_MS;

/// A row is `MESSAGE => ACTIVITY STATUS USER ADDRESS`, or `# HEADER` for the messages that follow.
#[test]
fn parsers_extract_outcome_user_and_address_from_access_denials() {
    let mut header = "";
    let mut mismatches = Vec::new();
    for row in include_str!("refusals.txt").lines() {
        let Some((message, expected)) = row.split_once(" => ") else {
            header = row.strip_prefix("# ").unwrap();
            continue;
        };
        let draft = syslog::to_draft(format!("{header} {message}").as_bytes(), ANY_RECEIVED_MS).unwrap();
        let text = |name: &str| draft.fields.get(name).map_or("-".into(), |value| value.to_string().replace('"', ""));
        let actual =
            format!("{} {}", draft.activity_id, ["status_id", "user.name", "src_endpoint.ip"].map(text).join(" "));
        if !draft.is_understood() || actual != expected {
            mismatches.push(format!("{row}, found {actual}"));
        }
    }
    assert!(mismatches.is_empty(), "{mismatches:#?}");
}
