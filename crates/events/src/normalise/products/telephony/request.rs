//! SIP requests and the results of their authentication.

use super::text::set_address;
use crate::normalise::draft::{Draft, LOGON, OTHER};
use crate::normalise::ocsf::class;

// The values of `status_detail`.
pub const WRONG_PASSWORD: &str = "wrong password";
pub const UNKNOWN_USER: &str = "unknown user";
pub const FORBIDDEN: &str = "forbidden";
pub const FAILED: &str = "failed";

/// The meaning of a line about a request.
#[derive(Clone, Copy)]
pub enum Verdict {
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
pub struct Request<'a> {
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

impl Request<'_> {
    pub fn write(&self, product: &str, verdict: Verdict, draft: &mut Draft) {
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
            draft.text(field, Some(value));
        }
        let (activity_id, has_succeeded, detail) = match verdict {
            Verdict::Signalling => return draft.label(Some(product), category, &[]),
            Verdict::Success => (LOGON, Some(true), None),
            Verdict::Failure(detail) => (LOGON, Some(false), Some(detail)),
            Verdict::Duplicate(detail) => (OTHER, Some(false), Some(detail)),
            Verdict::Routine => (OTHER, None, None),
        };
        draft.label(Some(product), category, &["auth"]);
        draft.classify(class::AUTHENTICATION, activity_id);
        draft.user(Some(user));
        draft.text("service.name", Some(if self.service.is_empty() { "SIP" } else { self.service }));
        draft.text("status_detail", detail);
        if let Some(has_succeeded) = has_succeeded {
            draft.outcome(has_succeeded);
        }
    }
}
