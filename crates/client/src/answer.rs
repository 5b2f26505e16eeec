//! Answers, and the result of one attempt at one node.

use crate::error::{Error, Problem};
use crate::request::{DEFAULT_TIMEOUT, Request};
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use serde::de::DeserializeOwned;
use std::error::Error as Cause;
use std::io;
use std::time::Duration;

/// The answer to a request.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl Answer {
    /// Returns a header, if it is there and plain text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Reads the body.
    ///
    /// # Errors
    /// [`Error::Unreadable`] if it is not JSON of this type.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body).map_err(|error| Error::Unreadable(error.to_string()))
    }

    /// Returns the answer, or the reason of a refusal.
    pub(crate) fn error_for_status(self) -> Result<Self, Error> {
        let is_refused = self.status.is_client_error() || self.status.is_server_error();
        if is_refused { Err(Error::Refused(Box::new(Problem::from_answer(&self)))) } else { Ok(self) }
    }
}

/// The reason why an attempt got no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Failure {
    /// There was no connection, so the request was certainly not carried out.
    #[error("{why}")]
    NotSent {
        /// The cause.
        why: String,
        /// Whether the node's certificate is not to be trusted, which waiting does not change.
        is_untrusted: bool,
    },
    /// The connection gave no answer, so the request may have been carried out.
    #[error("{0}")]
    Lost(String),
}

impl Request {
    /// Sends the request to one node, once. [`crate::Cluster::send`] does it until one answers; this is for programs
    /// that observe each attempt.
    ///
    /// # Errors
    /// The reason why there is no answer. A refusal is an answer.
    pub async fn attempt(&self, http: &reqwest::Client, node: &str) -> Result<Answer, Failure> {
        self.attempt_within(http, node, self.timeout.unwrap_or(DEFAULT_TIMEOUT)).await
    }

    pub(crate) async fn attempt_within(
        &self,
        http: &reqwest::Client,
        node: &str,
        limit: Duration,
    ) -> Result<Answer, Failure> {
        if let Some(reason) = &self.error {
            return Err(Failure::NotSent { why: reason.clone(), is_untrusted: false });
        }
        let url = format!("{node}{}", self.path);
        let start = tokio::time::Instant::now();
        let remaining = || limit.saturating_sub(start.elapsed());
        let send = || {
            let request = http.request(self.method.clone(), &url).headers(self.headers.clone()).timeout(remaining());
            request.body(self.body.clone()).send()
        };
        let mut sent = send().await;
        if let Some(url) = sent.as_ref().err().filter(|error| error.is_connect()).and_then(reqwest::Error::url)
            && crate::names::wait_for_late_lookup(url, remaining()).await
        {
            sent = send().await;
        }
        let answer = sent.map_err(|error| classify_failure(&error))?;
        let status = answer.status();
        let headers = answer.headers().clone();
        let body = answer.bytes().await.map_err(|error| Failure::Lost(root_cause(&error).to_string()))?;
        Ok(Answer { status, headers, body })
    }
}

fn classify_failure(error: &reqwest::Error) -> Failure {
    let cause = root_cause(error);
    if !error.is_connect() && !error.is_builder() {
        return Failure::Lost(if error.is_timeout() { "no response in time".into() } else { cause.to_string() });
    }
    let is_untrusted = matches!(cause.downcast_ref(), Some(rustls::Error::InvalidCertificate(_)));
    Failure::NotSent { why: cause.to_string(), is_untrusted }
}

/// Returns the innermost cause, because the outer ones are always the same.
fn root_cause<'a>(error: &'a (dyn Cause + 'static)) -> &'a (dyn Cause + 'static) {
    let mut cause = error;
    loop {
        // `io::Error::source` skips the error that it wraps, so that one is taken with `get_ref`.
        let wrapped = cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        cause = match wrapped.map(|wrapped| wrapped as &(dyn Cause + 'static)).or_else(|| cause.source()) {
            Some(inner) => inner,
            None => return cause,
        };
    }
}

impl Problem {
    /// Reads a refusal. An answer without a problem document gives one without details.
    pub(crate) fn from_answer(answer: &Answer) -> Self {
        let problem: Self = serde_json::from_slice(&answer.body).unwrap_or_default();
        Self { status: answer.status, ..problem }
    }
}
