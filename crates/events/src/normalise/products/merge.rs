//! Completes events from earlier ones, for products that report one thing in several lines. No line waits for another.

use super::auditd::AuditdMerger;
use super::telephony::{FAILED, UNKNOWN_USER};
use crate::event::{Event, HOST_FIELD, PARSER_FIELD, TENANT_FIELD};
use crate::normalise::class;
use crate::normalise::draft::OTHER_ACTIVITY;
use std::collections::VecDeque;

/// The number of attempts whose second line is awaited.
const PENDING_ATTEMPTS_MAX: usize = 256;
/// The longest time between the two lines of an attempt.
const LINE_GAP_MS_MAX: u64 = 2_000;

/// The recent lines that later ones may need.
#[derive(Debug, Default)]
pub struct MultiLineMerger {
    auditd: AuditdMerger,
    unknown_user_attempts: VecDeque<LoginAttempt>,
}

#[derive(Debug)]
struct LoginAttempt {
    /// The tenant, the host and the address.
    origin: [String; 3],
    user: String,
    time_ms: u64,
}

impl MultiLineMerger {
    /// Caches an event, or completes it from earlier ones.
    pub fn merge(&mut self, event: &mut Event) {
        match event.text(PARSER_FIELD) {
            Some("auditd") => self.auditd.merge(event),
            Some("freeswitch") if event.activity_id == 1 => self.merge_failure(event),
            _ => {}
        }
    }

    /// Counts a failed login once. FreeSWITCH first logs that it cannot find a user, and then the failure, which names
    /// the user only in a registration.
    fn merge_failure(&mut self, event: &mut Event) {
        let text = |field| event.text(field).unwrap_or_default().to_owned();
        let origin = [TENANT_FIELD, HOST_FIELD, "src_endpoint.ip"].map(text);
        let attempt = LoginAttempt { origin, user: text("user.name"), time_ms: event.time_ms };
        match event.text("status_detail") {
            Some(UNKNOWN_USER) => {
                if self.unknown_user_attempts.len() == PENDING_ATTEMPTS_MAX {
                    self.unknown_user_attempts.pop_front();
                }
                self.unknown_user_attempts.push_back(attempt);
            }
            Some(FAILED) => {
                let is_same = |earlier: &LoginAttempt| {
                    earlier.origin == attempt.origin
                        && (attempt.user.is_empty() || earlier.user == attempt.user)
                        && earlier.time_ms.abs_diff(attempt.time_ms) <= LINE_GAP_MS_MAX
                };
                let Some(index) = self.unknown_user_attempts.iter().rposition(is_same) else { return };
                self.unknown_user_attempts.remove(index);
                event.activity_id = OTHER_ACTIVITY;
                event.fields.insert("activity_id".into(), OTHER_ACTIVITY.into());
                event.fields.insert("type_uid".into(), (class::AUTHENTICATION * 100 + OTHER_ACTIVITY).into());
            }
            _ => {}
        }
    }
}
