//! Sends requests to a cluster: to one node after the other until one responds, and never twice if that could do harm.

use crate::answer::{Answer, Failure};
use crate::connect::{addresses, connections};
use crate::discover::Connections;
use crate::error::{Error, Kind, Problem};
use crate::kinds::Known;
use crate::nodes::Nodes;
use crate::position::advance;
use crate::request::{Request, WITHIN};
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The shortest time limit of an attempt.
const ATTEMPT_MIN: Duration = Duration::from_millis(500);
/// The time that a node may need to refuse a write, because it first looks for the region that can carry it out.
const REFUSAL: Duration = Duration::from_secs(3);
/// The time limit of the check whether another region has a write.
const INQUIRY_WITHIN: Duration = Duration::from_secs(2);
/// The backoff after all nodes were tried. It doubles with each round, up to the limit.
const PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(800);

/// Access to a cluster.
///
/// Clones share what the client has seen: every answer is at least as new, in every region. Tasks may share it.
#[derive(Clone, Debug)]
pub struct Cluster {
    connections: Arc<Connections>,
    nodes: Arc<Nodes>,
    discovers: bool,
    token: Option<Arc<str>>,
    within: Duration,
    is_patient: bool,
    seen: Arc<Mutex<Option<String>>>,
    pub(crate) is_typed: bool,
    pub(crate) dialect: Option<Arc<str>>,
    pub(crate) kinds: Arc<Known>,
}

/// The outcome of a request's attempts so far.
#[derive(Default)]
struct Course {
    /// The region that may have carried the request out. No other one may know of it yet.
    tied_to: Option<usize>,
    refusal: Option<Answer>,
    /// The refusal of a region that does not have the tenant. It is the result only if no other node has answered.
    elsewhere: Option<Answer>,
    why: String,
}

/// The next step after an attempt.
enum Next {
    Done(Answer),
    Another,
}

impl Cluster {
    /// Creates access to the nodes at these addresses: with commas inside a region, and spaces between regions, the
    /// nearest region first. `ca` is the file with the cluster's authority; without one, those of the system count.
    ///
    /// # Errors
    /// [`Error::Settings`] if an address or the file cannot be used.
    pub fn new(nodes: &str, ca: Option<&Path>) -> Result<Self, Error> {
        Self::with(Connections::new(connections(ca, &[])?, Some(ca.map(Path::to_owned))), nodes)
    }

    /// Creates access over connections with settings of your own, such as a proxy.
    ///
    /// # Errors
    /// [`Error::Settings`] if an address cannot be used.
    pub fn over(http: reqwest::Client, nodes: &str) -> Result<Self, Error> {
        Self::with(Connections::new(http, None), nodes)
    }

    fn with(connections: Connections, nodes: &str) -> Result<Self, Error> {
        let connections = Arc::new(connections);
        let nodes = Arc::new(Nodes::new(addresses(nodes)?));
        Ok(Self {
            connections,
            nodes,
            discovers: true,
            token: None,
            within: WITHIN,
            is_patient: true,
            seen: Arc::default(),
            is_typed: false,
            dialect: None,
            kinds: Arc::default(),
        })
    }

    /// Returns access with the same session to other nodes.
    ///
    /// # Errors
    /// [`Error::Settings`] if an address cannot be used.
    pub fn at(&self, nodes: &str) -> Result<Self, Error> {
        Ok(Self { nodes: Arc::new(Nodes::new(addresses(nodes)?)), ..self.copy() })
    }

    /// Returns access with a position of its own.
    #[must_use]
    pub fn copy(&self) -> Self {
        Self { seen: Arc::new(Mutex::new(self.seen())), ..self.clone() }
    }

    /// Returns access with the session of this token.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        Self { token: Some(token.into()), seen: Arc::default(), kinds: Arc::default(), ..self.clone() }
    }

    /// Returns access with another time limit of requests; it is 10 seconds at first.
    #[must_use]
    pub fn within(&self, limit: Duration) -> Self {
        Self { within: limit, ..self.clone() }
    }

    /// Returns access that tries again until the time is over, as at first, or asks each node once at most.
    #[must_use]
    pub fn patient(&self, is_patient: bool) -> Self {
        Self { is_patient, ..self.clone() }
    }

    /// Returns access that also uses the nodes that the cluster names, as at first, or only those that it was given.
    /// Turn it off behind a load balancer.
    #[must_use]
    pub fn discovering(&self, discovers: bool) -> Self {
        Self { discovers, ..self.clone() }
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
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Forgets what this client has seen. A lost region may have taken changes with it that no other region has: requests
    /// are then refused with [`Kind::Behind`] until it is back, or until the client goes on without them.
    pub fn forget(&self) {
        *self.seen.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }

    /// Sends a request to any path of the API.
    ///
    /// # Errors
    /// [`Error::Refused`] if it is refused, and the reason if nobody answers.
    pub async fn send(&self, request: Request) -> Result<Answer, Error> {
        self.send_to(&mut None, request).await
    }

    /// Like [`Cluster::send`], but asks this node first, and replaces it by the one that has answered.
    pub(crate) async fn send_to(&self, node: &mut Option<String>, request: Request) -> Result<Answer, Error> {
        let mut request = request.keyed();
        if let Some(token) = &self.token {
            request = request.bearer(token);
        }
        let seen = self.seen().filter(|_| !request.headers.contains_key("holdfast-session"));
        if let Some(seen) = seen {
            request = request.header("holdfast-session", &seen);
        }
        if let Some(fault) = request.fault {
            return Err(Error::Settings(fault));
        }
        let answer = self.deliver(node, &request).await?;
        if let Some(token) = answer.header("holdfast-session") {
            let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
            *seen = Some(advance(seen.as_deref().unwrap_or_default(), token));
        }
        if answer.status == StatusCode::ACCEPTED {
            warn_if_unconfirmed(&answer.json().unwrap_or_default());
        }
        answer.accepted()
    }

    /// Tries one node after the other, until one answers or the time is over.
    async fn deliver(&self, first: &mut Option<String>, request: &Request) -> Result<Answer, Error> {
        let until = Instant::now() + request.within.unwrap_or(self.within);
        let mut course = Course::default();
        let mut pause = PAUSE;
        let mut behind_since: Option<Instant> = None;
        loop {
            let mut is_distrusted = true;
            let mut asked = Vec::new();
            let mut chosen = first.clone().and_then(|node| Some((self.nodes.region_of(&node)?, node)));
            // The order is read anew each time, because an answer may lead to other nodes.
            while let Some((region, node)) = chosen.take().or_else(|| self.nodes.next(&asked)) {
                asked.push((region, node.clone()));
                if Instant::now() >= until {
                    continue;
                }
                if course.tied_to.is_some_and(|tied| tied != region) {
                    if !self.has_write(&node, request).await {
                        continue;
                    }
                    course.tied_to = Some(region);
                }
                // The write is known to have changed nothing. An attempt that is cut off by the deadline would make its
                // outcome unknown.
                if !request.is_read() && course.is_refused() && Instant::now() + REFUSAL > until {
                    return course.end();
                }
                let http = self.connections.http();
                let result = request.attempt_within(&http, &node, self.share(request, until)).await;
                is_distrusted &= matches!(result, Err(Failure::NotSent { is_untrusted: true, .. }));
                if let (Ok(answer), Some(token), true) = (&result, &self.token, self.discovers)
                    && self.connections.follow(&self.nodes, (region, node.as_str()), token, answer).await
                {
                    course.elsewhere = Some(answer.clone());
                    continue;
                }
                if let Next::Done(answer) = course.judge(request, region, &node, result)? {
                    let leader = answer.header("holdfast-leader").filter(|_| self.discovers);
                    self.nodes.answered(region, &node, leader, &asked);
                    *first = Some(node);
                    return Ok(answer);
                }
            }
            // A consumer of changes waits long for a node, but not for changes that are lost with their region.
            let is_behind = course.refusal.as_ref().is_some_and(|refusal| refusal.status.as_u16() == 425);
            behind_since = is_behind.then(|| behind_since.unwrap_or_else(Instant::now));
            let is_over = Instant::now() + pause.max(course.wait()) >= until
                || behind_since.is_some_and(|since| since.elapsed() >= self.within);
            if is_over || is_distrusted || !self.is_patient {
                return course.end();
            }
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }

    /// Returns whether a write has replicated to the region of this node, which then does not repeat it.
    async fn has_write(&self, node: &str, write: &Request) -> bool {
        let Some(inquiry) = write.inquiry() else { return false };
        let http = self.connections.http();
        let result = inquiry.attempt_within(&http, node, INQUIRY_WITHIN).await;
        result.is_ok_and(|answer| answer.header("idempotency-replayed").is_some())
    }

    /// Returns the time limit of an attempt: half of the time that is left, if another node could answer in the rest.
    fn share(&self, request: &Request, until: Instant) -> Duration {
        let left = until - Instant::now();
        let may_repeat = request.is_read() || request.is_keyed();
        match request.attempt {
            Some(attempt) => attempt.min(left),
            None if may_repeat && self.nodes.count() > 1 => {
                let least = if request.is_read() { ATTEMPT_MIN } else { REFUSAL.min(left).max(ATTEMPT_MIN) };
                (left / 2).max(least)
            }
            None => left,
        }
    }
}

impl Course {
    /// Records the result of an attempt, and decides whether to retry.
    fn judge(
        &mut self,
        request: &Request,
        region: usize,
        node: &str,
        result: Result<Answer, Failure>,
    ) -> Result<Next, Error> {
        let may_be_done = match result {
            Ok(answer) if !is_passing(answer.status) => return Ok(Next::Done(answer)),
            Ok(answer) => {
                let problem = Problem::read(&answer);
                self.why = format!("{node}: {problem}");
                self.refusal = Some(answer);
                may_be_done(&problem)
            }
            Err(Failure::NotSent { why, .. }) => {
                self.why = format!("{node} cannot be reached: {why}");
                false
            }
            Err(Failure::Lost(why)) => {
                self.why = format!("{node} does not respond: {why}");
                true
            }
        };
        if may_be_done && !request.is_read() {
            if !request.is_keyed() {
                return Err(Error::OutcomeUnknown(std::mem::take(&mut self.why)));
            }
            self.tied_to = Some(region);
        }
        Ok(Next::Another)
    }

    /// Whether the write was refused, and no node can have carried it out.
    fn is_refused(&self) -> bool {
        self.refusal.is_some() && self.tied_to.is_none()
    }

    /// Returns the time that the cluster asks to wait before it can answer.
    fn wait(&self) -> Duration {
        let header = self.refusal.as_ref().and_then(|answer| answer.header("retry-after")?.parse().ok());
        Duration::from_secs(header.unwrap_or_default())
    }

    /// Returns the result after the last attempt.
    fn end(self) -> Result<Answer, Error> {
        match (self.tied_to, self.refusal.or(self.elsewhere)) {
            (Some(_), _) => Err(Error::OutcomeUnknown(self.why)),
            (None, Some(refusal)) => Ok(refusal),
            (None, None) => Err(Error::Unavailable(self.why)),
        }
    }
}

/// Warns of a change that other regions have not confirmed. It has happened: after an error, a program would repeat it.
fn warn_if_unconfirmed(body: &Value) {
    if body["durable"] == "locally" {
        tracing::warn!("no other region has confirmed a write: it would be lost with its region");
    }
    if let (Some(regions), true) = (body.get("pending_regions"), body["fields"].is_array()) {
        tracing::warn!("the change of the table {} does not hold yet in {regions}", body["name"]);
    }
}

/// Returns whether a retry may succeed, at another node or later at the same one.
fn is_passing(status: StatusCode) -> bool {
    matches!(status.as_u16(), 425 | 429 | 500 | 502 | 503 | 504)
}

/// Returns whether a write with this answer may have been carried out.
fn may_be_done(problem: &Problem) -> bool {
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
    let named = std::env::var("HOLDFAST_API").map_err(|_| Error::Settings("HOLDFAST_API is not set".into()))?;
    let cluster = Cluster::new(&named, std::env::var_os("HOLDFAST_CA").as_deref().map(Path::new))?;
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

    fn answer(status: u16, kind: &str) -> Result<Answer, Failure> {
        let body = Bytes::from(json!({"type": format!("https://holdfast.dev/problems/{kind}")}).to_string());
        Ok(Answer { status: StatusCode::from_u16(status).unwrap(), headers: HeaderMap::new(), body })
    }

    fn refused() -> Result<Answer, Failure> {
        Err(Failure::NotSent { why: "refused".into(), is_untrusted: false })
    }

    /// Returns the region to which a request is pinned after an attempt in region 1; an error ends it.
    fn tied(request: &Request, result: Result<Answer, Failure>) -> Result<Option<usize>, Error> {
        let mut course = Course::default();
        course.judge(request, 1, "node", result)?;
        Ok(course.tied_to)
    }

    #[test]
    fn a_write_that_may_be_done_is_repeated_in_its_region_only_and_without_a_key_never() {
        let record = Request::new(Method::PATCH, "/v1/tenants/a/tables/t/records/k").keyed();
        let comment = Request::new(Method::POST, "/v1/incidents/7/comments").keyed();
        let lost = || Err(Failure::Lost("reset".into()));
        for done in [lost(), answer(503, "timeout"), answer(500, "internal"), answer(504, "")] {
            assert_eq!(tied(&record, done.clone()).unwrap(), Some(1), "{done:?}");
            assert!(matches!(tied(&comment, done.clone()), Err(Error::OutcomeUnknown(_))), "{done:?}");
            assert_eq!(tied(&Request::get("/v1/me"), done).unwrap(), None);
        }
        for nothing in [refused(), answer(503, "no-quorum"), answer(429, "too-many-requests"), answer(425, "behind")] {
            assert_eq!(tied(&record, nothing.clone()).unwrap(), None, "{nothing:?}");
            assert_eq!(tied(&comment, nothing.clone()).unwrap(), None, "{nothing:?}");
        }
    }

    #[test]
    fn a_request_that_waits_for_approval_is_not_repeated() {
        let request = Request::new(Method::POST, "/v1/programs").keyed();
        let next = Course::default().judge(&request, 0, "node", answer(403, "approval-required"));
        let Ok(Next::Done(refusal)) = next else { panic!("the request was retried") };
        assert_eq!(refusal.accepted().unwrap_err().kind(), Some(Kind::ApprovalRequired));
    }

    #[test]
    fn the_end_says_whether_something_may_have_changed() {
        let record = Request::new(Method::PUT, "/v1/tenants/a/tables/t/records/k").keyed();
        let end = |results: Vec<Result<Answer, Failure>>| {
            let mut course = Course::default();
            for result in results {
                course.judge(&record, 0, "node", result).unwrap();
            }
            course.end().and_then(Answer::accepted)
        };
        assert!(matches!(end(vec![refused()]), Err(Error::Unavailable(_))));
        assert_eq!(end(vec![answer(503, "no-quorum"), refused()]).unwrap_err().kind(), Some(Kind::NoQuorum));
        assert!(matches!(end(vec![answer(503, "timeout"), refused()]), Err(Error::OutcomeUnknown(_))));
    }
}
