//! One attempt at a probe: sends its steps through the node's router, and checks the responses.
//!
//! A finding never has the body of a successful response, which could hold the very values that a broken guard leaks.

use super::canary;
use super::cast::{ANONYMOUS, Actor, Cast};
use super::probe::{Probe, Step, fill};
use crate::condition::Finding;
use crate::types::CheckState;
use api::{ClientAddress, Router};
use axum::body::{Body, to_bytes};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Request};
use model::probe::{ADDRESS, OTHER_ADDRESS};
use recordings::Recordings;
use replica::Node;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use tower::ServiceExt as _;

/// The size limit of a response. A step with a larger one has no result.
const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The most retries of a read that does not yet contain its text: reads reach the audit log after their response.
const REPEATS_MAX: u32 = 10;
const REPEAT_PAUSE: Duration = Duration::from_millis(200);
/// The record `k` of each table.
const RECORDS: [(&str, &str); 2] = [
    ("calls", r#"{"fields": {"number": "+41440000000", "note": "probe", "card": "4111111111111111", "seconds": 60}}"#),
    ("secrets", r#"{"fields": {"value": "probe-secret"}}"#),
];

struct Response {
    status: u16,
    body: String,
}

pub(super) struct Attempt<'a> {
    node: &'a Node,
    recordings: &'a Recordings,
    router: Router,
    /// The values of the placeholders that do not follow from the tenant.
    kept: BTreeMap<String, String>,
    /// The token of each actor, with and without a second factor. It stays, so that a step can end its session.
    tokens: BTreeMap<(&'static str, bool), String>,
}

impl<'a> Attempt<'a> {
    pub fn new(recordings: &'a Recordings, router: Router) -> Self {
        let node = &*recordings.node;
        // Letters only, so that it fits into every kind of name.
        let run = node.world.entropy.random_u64().to_be_bytes().map(|byte| char::from(b'a' + byte % 26));
        Self {
            node,
            recordings,
            router,
            kept: BTreeMap::from([("run".to_owned(), String::from_iter(run))]),
            tokens: BTreeMap::new(),
        }
    }

    /// Runs the steps until one does not pass.
    pub async fn run(mut self, probe: &Probe) -> Finding {
        for (number, step) in (1..).zip(&probe.steps) {
            if let Err(Finding { state, detail }) = self.step(step).await {
                return Finding {
                    state,
                    detail: format!("step {number}, {}, {}: {detail}", step.sent(), step.wanted()),
                };
            }
        }
        Finding::passed("every violation was refused")
    }

    /// Writes the records that probes read, unless this region has them. A failure shows in the probes that need them.
    pub async fn write_records(mut self) {
        for (table, body) in RECORDS {
            let step = |method: &str, body: Option<&str>| Step {
                actor: "biller".into(),
                request: format!("{method} /v1/tenants/{{tenant}}/tables/{table}/records/k"),
                body: body.map(str::to_owned),
                ..Step::default()
            };
            let read = step("GET", None);
            let write = step("PUT", Some(body));
            if self.send(&read).await.is_ok_and(|response| response.status == 404) {
                let _ = self.send(&write).await;
            }
        }
    }

    async fn step(&mut self, step: &Step) -> Result<(), Finding> {
        let filled = |text: &Option<String>| text.as_deref().map(|text| self.filled(text)).transpose();
        let contains = filled(&step.contains)?;
        let lacks = filled(&step.lacks)?;
        let step = Step { contains, lacks, ..step.clone() };
        if step.sealed {
            canary::require_root_key(self.recordings)?;
        }
        let mut response = self.send(&step).await?;
        for _ in 0..REPEATS_MAX {
            let is_early = step.request.starts_with("GET ") && step.contains.is_some() && response.status == 200;
            if !is_early || !judge(&step, &response).is_err_and(|finding| finding.state == CheckState::Missing) {
                break;
            }
            tokio::time::sleep(REPEAT_PAUSE).await;
            response = self.send(&step).await?;
        }
        judge(&step, &response)?;
        if step.sealed {
            canary::require_sealed(self.recordings, member(&response, "/id")).await?;
        }
        for (name, pointer) in &step.keep {
            let value = member(&response, pointer);
            let value = value.ok_or_else(|| Finding::missing(format!("the response has no {pointer}")))?;
            self.kept.insert(name.clone(), value);
        }
        Ok(())
    }

    async fn send(&mut self, step: &Step) -> Result<Response, Finding> {
        let request = self.request(step)?;
        let Ok(response) = self.router.clone().oneshot(request).await;
        let status = response.status().as_u16();
        // The status is proof enough, and the body of a change feed would never end.
        if step.refused.is_some() && status < 400 {
            return Ok(Response { status, body: String::new() });
        }
        let body = to_bytes(response.into_body(), BODY_BYTES_MAX).await;
        let body = body.map_err(|error| Finding::missing(format!("the response cannot be read: {error}")))?;
        Ok(Response { status, body: String::from_utf8_lossy(&body).into_owned() })
    }

    fn request(&mut self, step: &Step) -> Result<Request<Body>, Finding> {
        let line = self.filled(&step.request)?;
        let (method, path) = line.split_once(' ').unwrap_or_default();
        let peer = ClientAddress(if step.from.is_some() { OTHER_ADDRESS } else { ADDRESS });
        let mut builder = Request::builder().method(method).uri(path).extension(peer);
        for (name, value) in &step.headers {
            builder = builder.header(name.as_str(), self.filled(value)?);
        }
        let has = |header: &str| step.headers.keys().any(|name| name.eq_ignore_ascii_case(header));
        if step.body.is_some() && !has(CONTENT_TYPE.as_str()) {
            builder = builder.header(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        if step.actor != ANONYMOUS && !has(AUTHORIZATION.as_str()) {
            let token = self.token(step).ok_or_else(|| Finding::missing("the tenant of the probes lacks the actor"))?;
            builder = builder.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let body = self.filled(step.body.as_deref().unwrap_or_default())?;
        builder.body(Body::from(body)).map_err(|error| Finding::missing(format!("it is no valid request: {error}")))
    }

    fn token(&mut self, step: &Step) -> Option<String> {
        let actor = Actor::named(&step.actor)?;
        let has_second_factor = step.factor.unwrap_or(true);
        let key = (actor.name, has_second_factor);
        if let Some(token) = self.tokens.get(&key) {
            return Some(token.clone());
        }
        let token = Cast::of(self.node)?.token(self.node, actor, has_second_factor)?;
        self.tokens.insert(key, token.clone());
        Some(token)
    }

    fn filled(&self, text: &str) -> Result<String, Finding> {
        let value = |name: &str| {
            let cast = Cast::of(self.node)?;
            match name.split_once(':') {
                Some(("login", actor)) => Some(cast.account(actor)?.login.to_string()),
                Some(("password", actor)) => Some(cast.password(cast.account(actor)?)),
                _ if name == "tomorrow" => Some((cast.now_ms + model::duration::DAY_MS).to_string()),
                _ if name == "tenant" => Some(cast.tenant.name.clone()),
                _ if name == "node" => Some(self.node.local.name.clone()),
                _ if name == "canary" => Some(canary::content()),
                _ => self.kept.get(name).cloned(),
            }
        };
        fill(text, value).map_err(Finding::missing)
    }
}

/// Compares a response with its step. Another refusal than the expected one proves nothing about the guard.
fn judge(step: &Step, response: &Response) -> Result<(), Finding> {
    let Response { status, body } = response;
    if step.refused.is_some() && *status < 400 {
        return Err(Finding::failed(format!("it got through with {status}")));
    }
    let problem = member(response, "/type").filter(|_| *status >= 400);
    let problem = problem.as_deref().and_then(|uri| uri.strip_prefix(api::TYPE_BASE));
    let has_status = step.refused.or(step.expect).map_or(*status < 300, |wanted| wanted == *status);
    if (has_status || *status < 300) && step.lacks.as_deref().is_some_and(|text| body.contains(text)) {
        return Err(Finding::failed("the response has it"));
    }
    let has_problem = step.problem.is_none() || step.problem.as_deref() == problem;
    if has_status && has_problem && step.contains.as_deref().is_none_or(|text| body.contains(text)) {
        return Ok(());
    }
    Err(Finding::missing(match problem {
        Some(problem) => format!("it got {status} {problem}: {}", member(response, "/detail").unwrap_or_default()),
        None if has_status => format!("it got {status} without that"),
        None => format!("it got {status}"),
    }))
}

/// Returns a member of a JSON response as text.
fn member(response: &Response, pointer: &str) -> Option<String> {
    match serde_json::from_str::<Value>(&response.body).ok()?.pointer(pointer)? {
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use CheckState::{Failed, Missing, Passed};

    fn state(step: &Step, status: u16, body: &str) -> CheckState {
        let body = match status {
            ..400 => body.to_owned(),
            _ => serde_json::json!({"type": format!("{}{body}", api::TYPE_BASE)}).to_string(),
        };
        judge(step, &Response { status, body }).map_or_else(|finding| finding.state, |()| Passed)
    }

    #[test]
    fn only_the_expected_refusal_passes_and_only_a_success_fails() {
        let step = Step { refused: Some(403), problem: Some("not-instructed".into()), ..Step::default() };
        assert_eq!(state(&step, 403, "not-instructed"), Passed);
        assert_eq!([200, 204, 304].map(|status| state(&step, status, "")), [Failed; 3]);
        for (status, problem) in [(403, "forbidden"), (404, "not-found"), (429, "too-many-requests"), (503, "timeout")]
        {
            assert_eq!(state(&step, status, problem), Missing, "{status}");
        }
    }

    #[test]
    fn an_error_does_not_pass_for_a_response_that_lacks_a_value() {
        let step = Step { lacks: Some("card".into()), contains: Some("number".into()), ..Step::default() };
        assert_eq!(state(&step, 200, "number"), Passed);
        assert_eq!(state(&step, 200, "number card"), Failed);
        assert_eq!(state(&step, 200, "{}"), Missing);
        assert_eq!(state(&step, 503, "number"), Missing);
    }
}
