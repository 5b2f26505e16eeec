//! Marks the audit log entries of service accounts about records and recordings, which rules treat unlike people's.
//!
//! The mark is added when an entry is read. The stored entry, and so its hash, stays as it is.

use machine::control::ControlState;

/// Adds `user_type` to the JSON of an entry, if a service account acted on a record or a recording.
pub(super) fn add_user_type(control: &ControlState, mut entry: Vec<u8>) -> Vec<u8> {
    let account = record_action_user(&entry).and_then(|login| control.user(login));
    let is_service = account.is_some_and(|account| control.profile(account.id).service_account.is_some());
    if is_service && entry.pop_if(|last| *last == b'}').is_some() {
        entry.extend_from_slice(br#","user_type":"Service"}"#);
    }
    entry
}

/// Returns the user of an entry about a record, without parsing it. No text can imitate a member: JSON escapes quotes.
fn record_action_user(entry: &[u8]) -> Option<&str> {
    // Without its dot, the prefix also matches `recording.`.
    let (_, rest) = str::from_utf8(entry).ok()?.split_once(r#","action":"record"#)?;
    rest.split_once(r#","user":""#)?.1.split('"').next()
}

#[cfg(test)]
mod tests {
    use super::*;
    use audit::{Action, AuditEvent, Outcome};

    #[test]
    fn user_type_lookup_applies_only_to_data_access_audit_entries() {
        for (action, expected) in [
            (Action::RecordQuery, Some("billing")),
            (Action::RecordingListen, Some("billing")),
            (Action::LoginFailed, None),
        ] {
            let event = AuditEvent {
                reason: Some(r#"","action":"record.view","user":"ann"#.into()),
                user: Some("billing".into()),
                ..AuditEvent::new(1, "eu", "eu-1", 0, action, Outcome::Success)
            };
            assert_eq!(record_action_user(&event.encode()), expected);
        }
    }
}
