//! One attempt at a probe: sends its steps through the node's router, and checks the responses.
//!
//! A finding never has the body of a successful response, which could hold the very values that a broken guard leaks.

use super::accounts::{ANONYMOUS, ProbeAccounts, ProbeActor};
use super::canary;
use super::probe::{Probe, ProbeStep, expand_placeholders};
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
const RETRIES_MAX: u32 = 10;
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The record `k` of each table.
const RECORDS: [(&str, &str); 2] = [
    ("calls", r#"{"fields": {"number": "+41440000000", "note": "probe", "card": "4111111111111111", "seconds": 60}}"#),
    ("secrets", r#"{"fields": {"value": "probe-secret"}}"#),
];

struct StepResponse {
    status: u16,
    body: String,
}

pub(super) struct ProbeAttempt<'a> {
    node: &'a Node,
    recordings: &'a Recordings,
    router: Router,
    /// The values of the placeholders that do not follow from the tenant.
    variables: BTreeMap<String, String>,
    /// The token of each actor, with and without a second factor. It stays, so that a step can end its session.
    tokens: BTreeMap<(&'static str, bool), String>,
}

impl<'a> ProbeAttempt<'a> {
    pub fn new(recordings: &'a Recordings, router: Router) -> Self {
        let node = &*recordings.node;
        // Letters only, so that it fits into every kind of name.
        let run_id = node.world.entropy.random_u64().to_be_bytes().map(|byte| char::from(b'a' + byte % 26));
        Self {
            node,
            recordings,
            router,
            variables: BTreeMap::from([("run".to_owned(), String::from_iter(run_id))]),
            tokens: BTreeMap::new(),
        }
    }

    /// Runs the steps until one does not pass.
    pub async fn run(mut self, probe: &Probe) -> Finding {
        for (number, step) in (1..).zip(&probe.steps) {
            if let Err(Finding { state, detail }) = self.run_step(step).await {
                return Finding {
                    state,
                    detail: format!(
                        "step {number}, {}, {}: {detail}",
                        step.describe_request(),
                        step.describe_expectation()
                    ),
                };
            }
        }
        Finding::passed("every violation was refused")
    }

    /// Writes the records that probes read, unless this region has them. A failure shows in the probes that need them.
    pub async fn write_records(mut self) {
        for (table, body) in RECORDS {
            let step = |method: &str, body: Option<&str>| ProbeStep {
                actor: "biller".into(),
                request: format!("{method} /v1/tenants/{{tenant}}/tables/{table}/records/k"),
                body: body.map(str::to_owned),
                ..ProbeStep::default()
            };
            let read = step("GET", None);
            let write = step("PUT", Some(body));
            if self.send(&read).await.is_ok_and(|response| response.status == 404) {
                let _ = self.send(&write).await;
            }
        }
    }

    async fn run_step(&mut self, step: &ProbeStep) -> Result<(), Finding> {
        let expand = |text: &Option<String>| text.as_deref().map(|text| self.expand(text)).transpose();
        let contains = expand(&step.contains)?;
        let lacks = expand(&step.lacks)?;
        let step = ProbeStep { contains, lacks, ..step.clone() };
        if step.sealed {
            canary::require_root_key(self.recordings)?;
        }
        let mut response = self.send(&step).await?;
        for _ in 0..RETRIES_MAX {
            let may_retry = step.request.starts_with("GET ") && step.contains.is_some() && response.status == 200;
            if !may_retry
                || !check_response(&step, &response).is_err_and(|finding| finding.state == CheckState::Missing)
            {
                break;
            }
            tokio::time::sleep(RETRY_DELAY).await;
            response = self.send(&step).await?;
        }
        check_response(&step, &response)?;
        if step.sealed {
            canary::require_encrypted(self.recordings, json_member(&response, "/id")).await?;
        }
        for (name, pointer) in &step.keep {
            let value = json_member(&response, pointer);
            let value = value.ok_or_else(|| Finding::missing(format!("the response has no {pointer}")))?;
            self.variables.insert(name.clone(), value);
        }
        Ok(())
    }

    async fn send(&mut self, step: &ProbeStep) -> Result<StepResponse, Finding> {
        let request = self.build_request(step)?;
        let Ok(response) = self.router.clone().oneshot(request).await;
        let status = response.status().as_u16();
        // The status is proof enough, and the body of a change feed would never end.
        if step.refused.is_some() && status < 400 {
            return Ok(StepResponse { status, body: String::new() });
        }
        let body = to_bytes(response.into_body(), BODY_BYTES_MAX).await;
        let body = body.map_err(|error| Finding::missing(format!("the response cannot be read: {error}")))?;
        Ok(StepResponse { status, body: String::from_utf8_lossy(&body).into_owned() })
    }

    fn build_request(&mut self, step: &ProbeStep) -> Result<Request<Body>, Finding> {
        let line = self.expand(&step.request)?;
        let (method, path) = line.split_once(' ').unwrap_or_default();
        let peer = ClientAddress(if step.from.is_some() { OTHER_ADDRESS } else { ADDRESS });
        let mut builder = Request::builder().method(method).uri(path).extension(peer);
        for (name, value) in &step.headers {
            builder = builder.header(name.as_str(), self.expand(value)?);
        }
        let has_header = |header: &str| step.headers.keys().any(|name| name.eq_ignore_ascii_case(header));
        if step.body.is_some() && !has_header(CONTENT_TYPE.as_str()) {
            builder = builder.header(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        if step.actor != ANONYMOUS && !has_header(AUTHORIZATION.as_str()) {
            let token = self.token(step).ok_or_else(|| Finding::missing("the tenant of the probes lacks the actor"))?;
            builder = builder.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let body = self.expand(step.body.as_deref().unwrap_or_default())?;
        builder.body(Body::from(body)).map_err(|error| Finding::missing(format!("it is no valid request: {error}")))
    }

    fn token(&mut self, step: &ProbeStep) -> Option<String> {
        let actor = ProbeActor::find(&step.actor)?;
        let has_second_factor = step.factor.unwrap_or(true);
        let key = (actor.name, has_second_factor);
        if let Some(token) = self.tokens.get(&key) {
            return Some(token.clone());
        }
        let token = ProbeAccounts::load(self.node)?.token(self.node, actor, has_second_factor)?;
        self.tokens.insert(key, token.clone());
        Some(token)
    }

    fn expand(&self, text: &str) -> Result<String, Finding> {
        let value = |name: &str| {
            let accounts = ProbeAccounts::load(self.node)?;
            match name.split_once(':') {
                Some(("login", actor)) => Some(accounts.account(actor)?.login.to_string()),
                Some(("password", actor)) => Some(accounts.password(accounts.account(actor)?)),
                _ if name == "tomorrow" => Some((accounts.now_ms + model::duration::DAY_MS).to_string()),
                _ if name == "tenant" => Some(accounts.tenant.name.clone()),
                _ if name == "node" => Some(self.node.local.name.clone()),
                _ if name == "canary" => Some(canary::content()),
                _ => self.variables.get(name).cloned(),
            }
        };
        expand_placeholders(text, value).map_err(Finding::missing)
    }
}

/// Compares a response with its step. Another refusal than the expected one proves nothing about the guard.
fn check_response(step: &ProbeStep, response: &StepResponse) -> Result<(), Finding> {
    let StepResponse { status, body } = response;
    if step.refused.is_some() && *status < 400 {
        return Err(Finding::failed(format!("it got through with {status}")));
    }
    let problem = json_member(response, "/type").filter(|_| *status >= 400);
    let problem = problem.as_deref().and_then(|uri| uri.strip_prefix(api::TYPE_BASE));
    let has_status = step.refused.or(step.expect).map_or(*status < 300, |expected| expected == *status);
    if (has_status || *status < 300) && step.lacks.as_deref().is_some_and(|text| body.contains(text)) {
        return Err(Finding::failed("the response has it"));
    }
    let has_problem = step.problem.is_none() || step.problem.as_deref() == problem;
    if has_status && has_problem && step.contains.as_deref().is_none_or(|text| body.contains(text)) {
        return Ok(());
    }
    Err(Finding::missing(match problem {
        Some(problem) => format!("it got {status} {problem}: {}", json_member(response, "/detail").unwrap_or_default()),
        None if has_status => format!("it got {status} without that"),
        None => format!("it got {status}"),
    }))
}

/// Returns a member of a JSON response as text.
fn json_member(response: &StepResponse, pointer: &str) -> Option<String> {
    match serde_json::from_str::<Value>(&response.body).ok()?.pointer(pointer)? {
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use CheckState::{Failed, Missing, Passed};

    fn check_state(step: &ProbeStep, status: u16, body: &str) -> CheckState {
        let body = match status {
            ..400 => body.to_owned(),
            _ => serde_json::json!({"type": format!("{}{body}", api::TYPE_BASE)}).to_string(),
        };
        check_response(step, &StepResponse { status, body }).map_or_else(|finding| finding.state, |()| Passed)
    }

    #[test]
    fn probe_step_passes_on_expected_refusal_and_fails_on_success() {
        let step = ProbeStep { refused: Some(403), problem: Some("not-instructed".into()), ..ProbeStep::default() };
        assert_eq!(check_state(&step, 403, "not-instructed"), Passed);
        assert_eq!([200, 204, 304].map(|status| check_state(&step, status, "")), [Failed; 3]);
        for (status, problem) in [(403, "forbidden"), (404, "not-found"), (429, "too-many-requests"), (503, "timeout")]
        {
            assert_eq!(check_state(&step, status, problem), Missing, "{status}");
        }
    }

    #[test]
    fn leak_probe_is_inconclusive_on_error_response() {
        let step = ProbeStep { lacks: Some("card".into()), contains: Some("number".into()), ..ProbeStep::default() };
        assert_eq!(check_state(&step, 200, "number"), Passed);
        assert_eq!(check_state(&step, 200, "number card"), Failed);
        assert_eq!(check_state(&step, 200, "{}"), Missing);
        assert_eq!(check_state(&step, 503, "number"), Missing);
    }
}
