//! The facts that a line reports about a login, and their fields.

use crate::normalise::draft::{EventDraft, OTHER_ACTIVITY};
use crate::normalise::ocsf::class;
use crate::normalise::products::template;

#[derive(Clone, Copy)]
pub(super) struct Login<'a> {
    pub(super) activity_id: u32,
    pub(super) succeeded: Option<bool>,
    pub(super) user: Option<&'a str>,
    pub(super) actor: Option<&'a str>,
    pub(super) origin: Option<&'a str>,
    pub(super) port: Option<u16>,
    pub(super) method: Option<&'a str>,
    pub(super) detail: Option<&'a str>,
}

impl Login<'_> {
    /// A login without any facts: the base for struct updates, and the result for lines that report nothing.
    pub(super) const EMPTY: Self = Self {
        activity_id: OTHER_ACTIVITY,
        succeeded: None,
        user: None,
        actor: None,
        origin: None,
        port: None,
        method: None,
        detail: None,
    };

    pub(super) fn write(&self, service: &str, draft: &mut EventDraft) {
        draft.classify(class::AUTHENTICATION, self.activity_id);
        // The carrier may not name the program.
        draft.add_log_source(None, None, &[service, "auth"]);
        draft.add_text("service.name", Some(service));
        if let Some(succeeded) = self.succeeded {
            draft.set_outcome(succeeded);
        }
        draft.set_user(self.user);
        draft.set_origin(self.origin);
        if let Some(port) = self.port {
            draft.set("src_endpoint.port", port);
        }
        draft.add_text("actor.user.name", self.actor);
        draft.add_text("auth_protocol", self.method);
        draft.add_text("status_detail", self.detail);
    }
}

/// Parses a refusal that matches one of the templates. It does not count as an attempt.
pub(super) fn match_refusal<'a>(formats: &[&str], message: &'a str) -> Option<Login<'a>> {
    let (user, host) = formats.iter().find_map(|format| template::extract(format, message))?;
    let origin = host.contains(['.', ':']).then_some(host);
    Some(Login { succeeded: Some(false), user: Some(user), origin, ..Login::EMPTY })
}
