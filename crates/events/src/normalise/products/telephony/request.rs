//! SIP requests and the results of their authentication.

use super::text::set_address;
use crate::normalise::draft::{EventDraft, LOGON, OTHER_ACTIVITY};
use crate::normalise::ocsf::class;

// The values of `status_detail`.
pub const WRONG_PASSWORD: &str = "wrong password";
pub const UNKNOWN_USER: &str = "unknown user";
pub const FORBIDDEN: &str = "forbidden";
pub const FAILED: &str = "failed";

/// The meaning of a line about a request.
#[derive(Clone, Copy)]
pub enum AuthVerdict {
    Success,
    Failure(&'static str),
    /// A failure that another line reports better, so that this one is no attempt of its own.
    Duplicate(&'static str),
    /// A step of authentication that decides nothing, such as a challenge or a stale nonce.
    Routine,
    /// Signalling other than authentication.
    Signalling,
}

#[derive(Default)]
pub struct SipRequest<'a> {
    /// The name of the service, if it is not simply SIP.
    pub service: &'a str,
    /// The product's name for this kind of event.
    pub code: &'a str,
    /// The extension, with or without `@` and a domain.
    pub user: &'a str,
    pub domain: &'a str,
    /// The source of the packet, never an address from a header.
    pub address: &'a str,
    pub method: &'a str,
    pub call_id: &'a str,
    pub agent: &'a str,
    /// The number that was dialled.
    pub to: &'a str,
}

impl SipRequest<'_> {
    pub fn write(&self, product: &str, verdict: AuthVerdict, draft: &mut EventDraft) {
        let (user, domain) = self.user.rsplit_once('@').unwrap_or((self.user, self.domain));
        // The accounts of Asterisk's manager interface are no extensions.
        let category = (self.service != "AMI").then_some("sip");
        set_address(draft, self.address);
        for (field, value) in [
            ("user.name", user),
            ("metadata.event_code", self.code),
            ("sip.domain", domain),
            // Asterisk ignores the domain, so a caller could vary it freely.
            ("user.domain", &if product == "asterisk" { String::new() } else { domain.to_ascii_lowercase() }),
            ("sip.method", self.method),
            ("sip.call_id", self.call_id),
            ("sip.user_agent", self.agent),
            ("call.to", self.to),
        ] {
            draft.add_text(field, Some(value));
        }
        let (activity_id, has_succeeded, detail) = match verdict {
            AuthVerdict::Signalling => return draft.add_log_source(Some(product), category, &[]),
            AuthVerdict::Success => (LOGON, Some(true), None),
            AuthVerdict::Failure(detail) => (LOGON, Some(false), Some(detail)),
            AuthVerdict::Duplicate(detail) => (OTHER_ACTIVITY, Some(false), Some(detail)),
            AuthVerdict::Routine => (OTHER_ACTIVITY, None, None),
        };
        draft.add_log_source(Some(product), category, &["auth"]);
        draft.classify(class::AUTHENTICATION, activity_id);
        draft.set_user(Some(user));
        draft.add_text("service.name", Some(if self.service.is_empty() { "SIP" } else { self.service }));
        draft.add_text("status_detail", detail);
        if let Some(has_succeeded) = has_succeeded {
            draft.set_outcome(has_succeeded);
        }
    }
}
