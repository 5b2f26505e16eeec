//! A request to a web server, under OCSF's names and under those of public rules.

use crate::normalise::draft::{EventDraft, LOGON, OTHER_ACTIVITY};
use crate::normalise::ocsf::class;

/// OCSF's class HTTP Activity, and the methods in the order of its activities.
const HTTP_ACTIVITY: u32 = 4002;
const METHODS: [&str; 8] = ["CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "POST", "PUT", "TRACE"];
const UNAUTHORIZED: u64 = 401;

/// The parts of a request. A missing text is empty or `-`.
pub(super) struct WebRequest<'a> {
    pub(super) address: &'a str,
    pub(super) host: &'a str,
    pub(super) user: &'a str,
    pub(super) method: &'a str,
    /// The path with its query.
    pub(super) target: &'a str,
    pub(super) status: u64,
    pub(super) size_bytes: Option<u64>,
    pub(super) referrer: &'a str,
    pub(super) agent: &'a str,
}

/// Splits `GET /a b HTTP/1.1`. A line that is no request is returned as the target, so that rules still search it.
pub(super) fn method_and_target(line: &str) -> (&str, &str) {
    let is_method = |word: &str| word.bytes().all(|byte| byte.is_ascii_alphabetic() || b"-_".contains(&byte));
    match line.split_once(' ').filter(|(method, _)| is_method(method)) {
        Some((method, rest)) => {
            let versioned = rest.rsplit_once(" HTTP/").filter(|(_, version)| version.len() <= "1.1".len());
            (method, versioned.map_or(rest, |(target, _)| target))
        }
        None => ("", line),
    }
}

fn non_empty(text: &str) -> Option<&str> {
    Some(text).filter(|text| !matches!(*text, "" | "-"))
}

impl WebRequest<'_> {
    pub(super) fn write(&self, draft: &mut EventDraft) {
        draft.add_log_source(None, Some("webserver"), &[]);
        draft.set_origin(Some(self.address));
        self.classify(draft);
        let address = draft.get_text("src_endpoint.name").map(str::to_owned);
        draft.add_text("c-ip", address.as_deref());
        let (path, query) = self.target.split_once('?').unwrap_or((self.target, ""));
        let with_port = self.host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
        for (ocsf_field, sigma_field, value) in [
            ("http_request.http_method", "cs-method", self.method),
            ("http_request.url.path", "cs-uri-stem", path),
            ("http_request.url.url_string", "cs-uri", self.target),
            ("http_request.url.hostname", "cs-host", with_port.map_or(self.host, |(host, _)| host)),
            ("http_request.referrer", "cs-referer", self.referrer),
            ("http_request.user_agent", "cs-user-agent", self.agent),
            ("actor.user.name", "cs-username", self.user),
        ] {
            draft.add_text(ocsf_field, non_empty(value));
            draft.add_text(sigma_field, non_empty(value));
        }
        draft.add_text("http_request.url.query_string", non_empty(query));
        // Most public rules seek the path in this field, and some the query from its beginning.
        match non_empty(query) {
            Some(query) => draft.set("cs-uri-query", vec![self.target, query]),
            None => draft.add_text("cs-uri-query", non_empty(self.target)),
        }
        draft.set("http_response.code", self.status);
        draft.set("sc-status", self.status);
        if let Some(size_bytes) = self.size_bytes {
            draft.set("http_response.length", size_bytes);
            draft.set("sc-bytes", size_bytes);
        }
    }

    /// A refusal of a request without a name is the routine challenge, and no failed login.
    fn classify(&self, draft: &mut EventDraft) {
        if self.status == UNAUTHORIZED && non_empty(self.user).is_some() {
            draft.classify(class::AUTHENTICATION, LOGON);
            draft.add_text("service.name", Some("http"));
            draft.set_user(Some(self.user));
            draft.set_outcome(false);
        } else {
            let activity = (1..).zip(METHODS).find(|(_, method)| *method == self.method);
            draft.classify(HTTP_ACTIVITY, activity.map_or(OTHER_ACTIVITY, |(activity_id, _)| activity_id));
        }
    }
}
