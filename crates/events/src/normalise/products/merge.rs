//! Completes events from earlier ones, for products that report one thing in several lines. No line waits for another.

use super::auditd::Actions;
use super::telephony::{FAILED, UNKNOWN_USER};
use crate::event::{Event, HOST_FIELD, PARSER_FIELD, TENANT_FIELD};
use crate::normalise::class;
use crate::normalise::draft::OTHER;
use std::collections::VecDeque;

/// The number of attempts whose second line is awaited.
const AWAITED_MAX: usize = 256;
/// The longest time between the two lines of an attempt.
const APART_MS_MAX: u64 = 2_000;

/// The recent lines that later ones may need.
#[derive(Debug, Default)]
pub struct Merger {
    actions: Actions,
    unknown_users: VecDeque<Attempt>,
}

#[derive(Debug)]
struct Attempt {
    /// The tenant, the host and the address.
    origin: [String; 3],
    user: String,
    time_ms: u64,
}

impl Merger {
    /// Caches an event, or completes it from earlier ones.
    pub fn merge(&mut self, event: &mut Event) {
        match event.text(PARSER_FIELD) {
            Some("auditd") => self.actions.merge(event),
            Some("freeswitch") if event.activity_id == 1 => self.merge_failure(event),
            _ => {}
        }
    }

    /// Counts a failed login once. FreeSWITCH first logs that it cannot find a user, and then the failure, which names
    /// the user only in a registration.
    fn merge_failure(&mut self, event: &mut Event) {
        let text = |field| event.text(field).unwrap_or_default().to_owned();
        let origin = [TENANT_FIELD, HOST_FIELD, "src_endpoint.ip"].map(text);
        let this = Attempt { origin, user: text("user.name"), time_ms: event.time_ms };
        match event.text("status_detail") {
            Some(UNKNOWN_USER) => {
                if self.unknown_users.len() == AWAITED_MAX {
                    self.unknown_users.pop_front();
                }
                self.unknown_users.push_back(this);
            }
            Some(FAILED) => {
                let is_same = |first: &Attempt| {
                    first.origin == this.origin
                        && (this.user.is_empty() || first.user == this.user)
                        && first.time_ms.abs_diff(this.time_ms) <= APART_MS_MAX
                };
                let Some(index) = self.unknown_users.iter().rposition(is_same) else { return };
                self.unknown_users.remove(index);
                event.activity_id = OTHER;
                event.fields.insert("activity_id".into(), OTHER.into());
                event.fields.insert("type_uid".into(), (class::AUTHENTICATION * 100 + OTHER).into());
            }
            _ => {}
        }
    }
}
