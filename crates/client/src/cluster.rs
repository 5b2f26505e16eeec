//! Sends requests to a cluster: to one node after the other until one responds, and never twice if that could do harm.

use crate::answer::{Answer, Failure};
use crate::connect::{build_http_client, parse_addresses};
use crate::discover::Connections;
use crate::error::{Error, Kind, Problem};
use crate::kinds::KindsCache;
use crate::nodes::NodePool;
use crate::position::advance;
use crate::request::{DEFAULT_TIMEOUT, Request};
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The shortest time limit of an attempt.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// The time that a node may need to refuse a write, because it first looks for the region that can carry it out.
const WRITE_REFUSAL_TIME_MAX: Duration = Duration::from_secs(3);
/// The time limit of the check whether another region has a write.
const REPLAY_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// The backoff after all nodes were tried. It doubles with each round, up to the limit.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_millis(800);

/// Access to a cluster.
///
/// Clones share what the client has seen: every answer is at least as new, in every region. Tasks may share it.
#[derive(Clone, Debug)]
pub struct Cluster {
    connections: Arc<Connections>,
    nodes: Arc<NodePool>,
    is_discovering: bool,
    token: Option<Arc<str>>,
    timeout: Duration,
    retries_until_timeout: bool,
    position: Arc<Mutex<Option<String>>>,
    pub(crate) is_typed: bool,
    pub(crate) dialect: Option<Arc<str>>,
    pub(crate) kinds_cache: Arc<KindsCache>,
}

/// The outcome of a request's attempts so far.
#[derive(Default)]
struct RetryState {
    /// The region that may have carried the request out. No other one may know of it yet.
    pinned_region: Option<usize>,
    last_refusal: Option<Answer>,
    /// The refusal of a region that does not have the tenant. It is the result only if no other node has answered.
    wrong_region_refusal: Option<Answer>,
    last_error: String,
}

/// The next step after an attempt.
enum NextStep {
    Done(Answer),
    Retry,
}

impl Cluster {
    /// Creates access to the nodes at these addresses: with commas inside a region, and spaces between regions, the
    /// nearest region first. `ca` is the file with the cluster's authority; without one, those of the system count.
    ///
    /// # Errors
    /// [`Error::Settings`] if an address or the file cannot be used.
    pub fn new(nodes: &str, ca: Option<&Path>) -> Result<Self, Error> {
        Self::from_connections(Connections::new(build_http_client(ca, &[])?, Some(ca.map(Path::to_owned))), nodes)
    }

    /// Creates access over connections with settings of your own, such as a proxy.
    ///
    /// # Errors
    /// [`Error::Settings`] if an address cannot be used.
    pub fn over(http: reqwest::Client, nodes: &str) -> Result<Self, Error> {
        Self::from_connections(Connections::new(http, None), nodes)
    }

    fn from_connections(connections: Connections, nodes: &str) -> Result<Self, Error> {
        let connections = Arc::new(connections);
        let nodes = Arc::new(NodePool::new(parse_addresses(nodes)?));
        Ok(Self {
            connections,
            nodes,
            is_discovering: true,
            token: None,
            timeout: DEFAULT_TIMEOUT,
            retries_until_timeout: true,
            position: Arc::default(),
            is_typed: false,
            dialect: None,
            kinds_cache: Arc::default(),
        })
    }

    /// Returns access with the same session to other nodes.
    ///
    /// # Errors
    /// [`Error::Settings`] if an address cannot be used.
    pub fn at(&self, nodes: &str) -> Result<Self, Error> {
        Ok(Self { nodes: Arc::new(NodePool::new(parse_addresses(nodes)?)), ..self.copy() })
    }

    /// Returns access with a position of its own.
    #[must_use]
    pub fn copy(&self) -> Self {
        Self { position: Arc::new(Mutex::new(self.seen())), ..self.clone() }
    }

    /// Returns access with the session of this token.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        Self { token: Some(token.into()), position: Arc::default(), kinds_cache: Arc::default(), ..self.clone() }
    }

    /// Returns access with another time limit for requests. The default is 10 seconds.
    #[must_use]
    pub fn within(&self, limit: Duration) -> Self {
        Self { timeout: limit, ..self.clone() }
    }

    /// Returns access that retries until the time limit if `is_patient` is true, which is the default. Otherwise it
    /// asks each node at most once.
    #[must_use]
    pub fn patient(&self, is_patient: bool) -> Self {
        Self { retries_until_timeout: is_patient, ..self.clone() }
    }

    /// Returns access that also uses the nodes that the cluster reports if `discovers` is true, which is the default.
    /// Otherwise it uses only the given nodes. Turn discovery off behind a load balancer.
    #[must_use]
    pub fn discovering(&self, discovers: bool) -> Self {
        Self { is_discovering: discovers, ..self.clone() }
    }

    /// Returns access whose records and rows suit the usual types: a time is a text in RFC 3339, as `jiff` and `chrono`
    /// read it, and bytes are a list, as a `Vec<u8>` is. Otherwise they are milliseconds and base64.
    #[must_use]
    pub fn typed(&self) -> Self {
        Self { is_typed: true, ..self.clone() }
    }

    /// Returns access whose SQL has this dialect, `postgresql` or `legacy`, in place of the cluster's.
    #[must_use]
    pub fn in_dialect(&self, dialect: &str) -> Self {
        Self { dialect: Some(dialect.into()), ..self.clone() }
    }

    /// Begins a session, and returns the access that it gives. `code` is the one-time code, if the user has a second
    /// factor.
    ///
    /// # Errors
    /// [`Error::Refused`], for example with [`Kind::CredentialsRefused`] or [`Kind::MfaRequired`].
    pub async fn login(&self, login: &str, password: &str, code: Option<&str>) -> Result<Self, Error> {
        #[derive(Deserialize)]
        struct Session {
            token: String,
        }
        let body = json!({"login": login, "password": password, "totp": code});
        let request = Request::new(Method::POST, "/v1/sessions").json(&body);
        let session: Session = Self { token: None, ..self.clone() }.send(request).await?.json()?;
        Ok(self.with_token(&session.token))
    }

    /// Returns the token of the session.
    pub fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Returns the position of this client in the changes of its tenant: it has seen everything before.
    pub fn seen(&self) -> Option<String> {
        self.position.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Forgets what this client has seen. A lost region may have taken changes with it that no other region has: requests
    /// are then refused with [`Kind::Behind`] until it is back, or until the client goes on without them.
    pub fn forget(&self) {
        *self.position.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Sends a request to any path of the API.
    ///
    /// # Errors
    /// [`Error::Refused`] if it is refused, and the reason if nobody answers.
    pub async fn send(&self, request: Request) -> Result<Answer, Error> {
        self.send_to(&mut None, request).await
    }

    /// Like [`Cluster::send`], but asks `node` first, and sets `node` to the node that has answered.
    pub(crate) async fn send_to(&self, node: &mut Option<String>, request: Request) -> Result<Answer, Error> {
        let mut request = request.with_idempotency_key();
        if let Some(token) = &self.token {
            request = request.bearer(token);
        }
        let seen = self.seen().filter(|_| !request.headers.contains_key("holdfast-session"));
        if let Some(seen) = seen {
            request = request.header("holdfast-session", &seen);
        }
        if let Some(reason) = request.error {
            return Err(Error::Settings(reason));
        }
        let answer = self.send_with_retries(node, &request).await?;
        if let Some(token) = answer.header("holdfast-session") {
            let mut seen = self.position.lock().unwrap_or_else(PoisonError::into_inner);
            *seen = Some(advance(seen.as_deref().unwrap_or_default(), token));
        }
        if answer.status == StatusCode::ACCEPTED {
            warn_if_unconfirmed(&answer.json().unwrap_or_default());
        }
        answer.error_for_status()
    }

    /// Tries one node after the other, until one answers or the time is over.
    async fn send_with_retries(&self, preferred: &mut Option<String>, request: &Request) -> Result<Answer, Error> {
        let deadline = Instant::now() + request.timeout.unwrap_or(self.timeout);
        let mut state = RetryState::default();
        let mut backoff = BACKOFF_MIN;
        let mut behind_since: Option<Instant> = None;
        loop {
            let mut are_all_untrusted = true;
            let mut tried = Vec::new();
            let mut preferred_node = preferred.clone().and_then(|node| Some((self.nodes.region_of(&node)?, node)));
            // The order is read anew each time, because an answer may lead to other nodes.
            while let Some((region, node)) = preferred_node.take().or_else(|| self.nodes.next_untried(&tried)) {
                tried.push((region, node.clone()));
                if Instant::now() >= deadline {
                    continue;
                }
                if state.pinned_region.is_some_and(|pinned| pinned != region) {
                    if !self.has_write(&node, request).await {
                        continue;
                    }
                    state.pinned_region = Some(region);
                }
                // The write is known to have changed nothing. An attempt that is cut off by the deadline would make its
                // outcome unknown.
                if !request.is_read() && state.is_refused() && Instant::now() + WRITE_REFUSAL_TIME_MAX > deadline {
                    return state.into_result();
                }
                let http = self.connections.http();
                let result = request.attempt_within(&http, &node, self.attempt_timeout(request, deadline)).await;
                are_all_untrusted &= matches!(result, Err(Failure::NotSent { is_untrusted: true, .. }));
                if let (Ok(answer), Some(token), true) = (&result, &self.token, self.is_discovering)
                    && self.connections.refresh_nodes(&self.nodes, (region, node.as_str()), token, answer).await
                {
                    state.wrong_region_refusal = Some(answer.clone());
                    continue;
                }
                if let NextStep::Done(answer) = state.record_attempt(request, region, &node, result)? {
                    let leader = answer.header("holdfast-leader").filter(|_| self.is_discovering);
                    self.nodes.record_success(region, &node, leader, &tried);
                    *preferred = Some(node);
                    return Ok(answer);
                }
            }
            // A consumer of changes waits long for a node, but not for changes that are lost with their region.
            let is_behind = state.last_refusal.as_ref().is_some_and(|refusal| refusal.status.as_u16() == 425);
            behind_since = is_behind.then(|| behind_since.unwrap_or_else(Instant::now));
            let is_over = Instant::now() + backoff.max(state.retry_after()) >= deadline
                || behind_since.is_some_and(|since| since.elapsed() >= self.timeout);
            if is_over || are_all_untrusted || !self.retries_until_timeout {
                return state.into_result();
            }
            tokio::time::sleep(backoff).await;
            backoff = (2 * backoff).min(BACKOFF_MAX);
        }
    }

    /// Returns whether a write has replicated to the region of this node, which then does not repeat it.
    async fn has_write(&self, node: &str, write: &Request) -> bool {
        let Some(check) = write.replay_check() else { return false };
        let http = self.connections.http();
        let result = check.attempt_within(&http, node, REPLAY_CHECK_TIMEOUT).await;
        result.is_ok_and(|answer| answer.header("idempotency-replayed").is_some())
    }

    /// Returns the time limit of an attempt: half of the time that is left, if another node could answer in the rest.
    fn attempt_timeout(&self, request: &Request, deadline: Instant) -> Duration {
        let remaining = deadline - Instant::now();
        let may_repeat = request.is_read() || request.has_idempotency_key();
        match request.attempt_timeout {
            Some(attempt) => attempt.min(remaining),
            None if may_repeat && self.nodes.count() > 1 => {
                let timeout_min = if request.is_read() {
                    ATTEMPT_TIMEOUT_MIN
                } else {
                    WRITE_REFUSAL_TIME_MAX.min(remaining).max(ATTEMPT_TIMEOUT_MIN)
                };
                (remaining / 2).max(timeout_min)
            }
            None => remaining,
        }
    }
}

impl RetryState {
    /// Records the result of an attempt, and decides whether to retry.
    fn record_attempt(
        &mut self,
        request: &Request,
        region: usize,
        node: &str,
        result: Result<Answer, Failure>,
    ) -> Result<NextStep, Error> {
        let is_uncertain = match result {
            Ok(answer) if !is_retryable(answer.status) => return Ok(NextStep::Done(answer)),
            Ok(answer) => {
                let problem = Problem::from_answer(&answer);
                self.last_error = format!("{node}: {problem}");
                self.last_refusal = Some(answer);
                may_have_taken_effect(&problem)
            }
            Err(Failure::NotSent { why, .. }) => {
                self.last_error = format!("{node} cannot be reached: {why}");
                false
            }
            Err(Failure::Lost(why)) => {
                self.last_error = format!("{node} does not respond: {why}");
                true
            }
        };
        if is_uncertain && !request.is_read() {
            if !request.has_idempotency_key() {
                return Err(Error::OutcomeUnknown(std::mem::take(&mut self.last_error)));
            }
            self.pinned_region = Some(region);
        }
        Ok(NextStep::Retry)
    }

    /// Whether the write was refused, and no node can have carried it out.
    fn is_refused(&self) -> bool {
        self.last_refusal.is_some() && self.pinned_region.is_none()
    }

    /// Returns the time that the cluster asks to wait before it can answer.
    fn retry_after(&self) -> Duration {
        let header = self.last_refusal.as_ref().and_then(|answer| answer.header("retry-after")?.parse().ok());
        Duration::from_secs(header.unwrap_or_default())
    }

    /// Returns the result after the last attempt.
    fn into_result(self) -> Result<Answer, Error> {
        match (self.pinned_region, self.last_refusal.or(self.wrong_region_refusal)) {
            (Some(_), _) => Err(Error::OutcomeUnknown(self.last_error)),
            (None, Some(refusal)) => Ok(refusal),
            (None, None) => Err(Error::Unavailable(self.last_error)),
        }
    }
}

/// Logs a warning for a change that other regions have not confirmed. The change has taken effect, so it is not
/// reported as an error, after which a program would repeat it.
fn warn_if_unconfirmed(body: &Value) {
    if body["durable"] == "locally" {
        tracing::warn!("no other region has confirmed a write: it would be lost with its region");
    }
    if let (Some(regions), true) = (body.get("pending_regions"), body["fields"].is_array()) {
        tracing::warn!("the change of the table {} does not hold yet in {regions}", body["name"]);
    }
}

/// Returns whether a retry may succeed, at another node or later at the same one.
fn is_retryable(status: StatusCode) -> bool {
    matches!(status.as_u16(), 425 | 429 | 500 | 502 | 503 | 504)
}

/// Returns whether a write with this answer may have been carried out.
fn may_have_taken_effect(problem: &Problem) -> bool {
    match problem.kind {
        Kind::Timeout | Kind::Internal => true,
        // Something between this client and the cluster lost the answer.
        Kind::Other => matches!(problem.status.as_u16(), 500 | 502 | 504),
        _ => false,
    }
}

/// Connects as the environment says.
///
/// `HOLDFAST_API` has the addresses of nodes, with commas inside a region and spaces between regions, the nearest region
/// first; `HOLDFAST_CA` and `HOLDFAST_TOKEN` are as for the command line.
/// `HOLDFAST_DISCOVER=no` turns [`Cluster::discovering`] off.
///
/// # Errors
/// [`Error::Settings`] if `HOLDFAST_API` is not set, or something cannot be used.
#[allow(clippy::disallowed_methods, reason = "it exists to read the environment")]
pub fn connect() -> Result<Cluster, Error> {
    let nodes = std::env::var("HOLDFAST_API").map_err(|_| Error::Settings("HOLDFAST_API is not set".into()))?;
    let cluster = Cluster::new(&nodes, std::env::var_os("HOLDFAST_CA").as_deref().map(Path::new))?;
    let cluster = cluster.discovering(std::env::var_os("HOLDFAST_DISCOVER").is_none_or(|value| value != "no"));
    Ok(match std::env::var("HOLDFAST_TOKEN") {
        Ok(token) => cluster.with_token(&token),
        Err(_) => cluster,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use http::HeaderMap;

    fn problem_response(status: u16, kind: &str) -> Result<Answer, Failure> {
        let body = Bytes::from(json!({"type": format!("https://holdfast.dev/problems/{kind}")}).to_string());
        Ok(Answer { status: StatusCode::from_u16(status).unwrap(), headers: HeaderMap::new(), body })
    }

    fn connection_refused() -> Result<Answer, Failure> {
        Err(Failure::NotSent { why: "refused".into(), is_untrusted: false })
    }

    /// Returns the region to which a request is pinned after an attempt in region 1; an error ends it.
    fn pinned_region_after(request: &Request, result: Result<Answer, Failure>) -> Result<Option<usize>, Error> {
        let mut state = RetryState::default();
        state.record_attempt(request, 1, "node", result)?;
        Ok(state.pinned_region)
    }

    #[test]
    fn write_with_unknown_outcome_is_retried_only_if_idempotent() {
        let record = Request::new(Method::PATCH, "/v1/tenants/a/tables/t/records/k").with_idempotency_key();
        let comment = Request::new(Method::POST, "/v1/incidents/7/comments").with_idempotency_key();
        let lost = || Err(Failure::Lost("reset".into()));
        for uncertain in
            [lost(), problem_response(503, "timeout"), problem_response(500, "internal"), problem_response(504, "")]
        {
            assert_eq!(pinned_region_after(&record, uncertain.clone()).unwrap(), Some(1), "{uncertain:?}");
            assert!(
                matches!(pinned_region_after(&comment, uncertain.clone()), Err(Error::OutcomeUnknown(_))),
                "{uncertain:?}"
            );
            assert_eq!(pinned_region_after(&Request::get("/v1/me"), uncertain).unwrap(), None);
        }
        for harmless in [
            connection_refused(),
            problem_response(503, "no-quorum"),
            problem_response(429, "too-many-requests"),
            problem_response(425, "behind"),
        ] {
            assert_eq!(pinned_region_after(&record, harmless.clone()).unwrap(), None, "{harmless:?}");
            assert_eq!(pinned_region_after(&comment, harmless.clone()).unwrap(), None, "{harmless:?}");
        }
    }

    #[test]
    fn client_does_not_retry_approval_required_error() {
        let request = Request::new(Method::POST, "/v1/programs").with_idempotency_key();
        let next =
            RetryState::default().record_attempt(&request, 0, "node", problem_response(403, "approval-required"));
        let Ok(NextStep::Done(refusal)) = next else { panic!("the request was retried") };
        assert_eq!(refusal.error_for_status().unwrap_err().kind(), Some(Kind::ApprovalRequired));
    }

    #[test]
    fn exhausted_retries_distinguish_unknown_outcome_from_definite_failure() {
        let record = Request::new(Method::PUT, "/v1/tenants/a/tables/t/records/k").with_idempotency_key();
        let final_result = |results: Vec<Result<Answer, Failure>>| {
            let mut state = RetryState::default();
            for result in results {
                state.record_attempt(&record, 0, "node", result).unwrap();
            }
            state.into_result().and_then(Answer::error_for_status)
        };
        assert!(matches!(final_result(vec![connection_refused()]), Err(Error::Unavailable(_))));
        assert_eq!(
            final_result(vec![problem_response(503, "no-quorum"), connection_refused()]).unwrap_err().kind(),
            Some(Kind::NoQuorum)
        );
        assert!(matches!(
            final_result(vec![problem_response(503, "timeout"), connection_refused()]),
            Err(Error::OutcomeUnknown(_))
        ));
    }
}
