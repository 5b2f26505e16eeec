//! The refusals in the logs of exchanges, servers and firewalls.

use crate::normalise::syslog;
use crate::source::time::ANY_MS;

/// A row is `MESSAGE => ACTIVITY STATUS USER ADDRESS`, or `# HEADER` for the messages that follow.
#[test]
fn each_refusal_has_its_outcome_user_and_address() {
    let mut header = "";
    let mut wrong = Vec::new();
    for row in include_str!("refusals.txt").lines() {
        let Some((message, expected)) = row.split_once(" => ") else {
            header = row.strip_prefix("# ").unwrap();
            continue;
        };
        let draft = syslog::draft(format!("{header} {message}").as_bytes(), ANY_MS).unwrap();
        let text = |name: &str| draft.fields.get(name).map_or("-".into(), |value| value.to_string().replace('"', ""));
        let found =
            format!("{} {}", draft.activity_id, ["status_id", "user.name", "src_endpoint.ip"].map(text).join(" "));
        if !draft.is_understood() || found != expected {
            wrong.push(format!("{row}, found {found}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
