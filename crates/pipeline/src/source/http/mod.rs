//! Events over HTTP, in three protocols on one port: JSON lines, Splunk's HTTP Event Collector and Elasticsearch's bulk
//! API.
//!
//! Every event becomes one JSON object. Each is checked separately, and a bad one becomes a dead letter. The response
//! is sent when all others are durable. If it is lost and the client repeats the request, its events count once.

mod elastic;
mod hec;
mod intake;
mod lines;
mod object;

pub use elastic::is_bulk;
pub use lines::BAD_LINES_MAX;

use super::handover::Batcher;
use super::net::{Listener, Peer, peer_connections_max, peer_problem};
use super::web::{Versions, body_problem, body_size_bytes_max, connection};
use super::{Batch, Context, Counters, Source};
use crate::resource::{self, Invalid, OpenError, secret};
use crate::tls::ServerTls;
use events::SourceKind;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use intake::Intake;
use model::time::Clock;
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::mpsc::Sender;
use tonic::body::Body;

/// The minimum length of a token, in bytes.
pub const TOKEN_SIZE_BYTES_MIN: usize = 16;

/// The settings of an HTTP listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpConfig {
    pub address: SocketAddr,
    /// The certificate. With `client_ca`, clients also need a certificate of that authority.
    #[serde(default)]
    pub tls: Option<ServerTls>,
    /// The file with the token that clients send in `Authorization`: as it is, or as password or API key.
    #[serde(default)]
    pub token: Option<PathBuf>,
    /// The maximum size of a request after decompression, in bytes.
    #[serde(default = "body_size_bytes_max")]
    pub body_size_bytes_max: usize,
    /// The maximum number of connections of one peer.
    #[serde(default = "peer_connections_max")]
    pub peer_connections_max: usize,
    /// How a retry is distinguished from a new request. Without this key, the content is compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retries: Option<Retries>,
}

/// The evidence that a request repeats an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Retries {
    /// Both have the same `Idempotency-Key` and body.
    ByKey,
    /// Like [`Self::ByKey`], or both come from one address with the same body, which contains a timestamp.
    ByContent,
}

impl HttpConfig {
    /// Makes relative paths absolute, based on `folder`.
    pub(super) fn resolve(&mut self, folder: &Path) {
        self.tls.iter_mut().for_each(|tls| tls.resolve(folder));
        self.token.iter_mut().for_each(|path| resource::resolve(path, folder));
    }

    /// Returns all errors in the settings.
    pub fn problems(&self) -> Vec<Invalid> {
        let mut problems = Vec::new();
        if self.token.is_some() && self.tls.is_none() && !self.address.ip().is_loopback() {
            let advice = "a token must not be sent in the clear: add tls, or listen on this machine only";
            problems.push(Invalid::new("token", advice));
        }
        problems.extend(body_problem(self.body_size_bytes_max));
        problems.extend(peer_problem(self.peer_connections_max));
        problems
    }

    /// Reads the secret and the certificates to check them.
    pub(super) fn check_secrets(&self) -> Result<(), OpenError> {
        self.token()?;
        self.tls.iter().try_for_each(|tls| tls.load(&[]).map(drop))
    }

    pub(super) fn token(&self) -> Result<Option<blake3::Hash>, OpenError> {
        let Some(path) = &self.token else { return Ok(None) };
        let token = secret(path)?;
        if token.len() < TOKEN_SIZE_BYTES_MIN {
            let advice = format!("the file holds {} bytes: write at least {TOKEN_SIZE_BYTES_MIN}", token.len());
            return Err(Invalid::new("token", advice).into());
        }
        Ok(Some(blake3::hash(token.as_bytes())))
    }

    /// Reads the secret and binds the address.
    pub(super) async fn open(&self, name: &str, ctx: &Context) -> Result<Box<dyn Source>, OpenError> {
        let clock = Arc::clone(&ctx.clock);
        let counters = Arc::clone(&ctx.counters);
        let protocols: &[&[u8]] = &[b"h2", b"http/1.1"];
        let token = self.token()?;
        let bound = Listener::bind(self.address, self.tls.as_ref(), protocols, Arc::clone(&clock), counters.clone());
        let mut listener = bound.await?;
        listener.peer_connections_max(self.peer_connections_max);
        let is_by_content = self.retries != Some(Retries::ByKey);
        let name = name.to_owned();
        let limit = self.body_size_bytes_max;
        Ok(Box::new(Http { name, listener, token, limit, is_by_content, clock, counters }))
    }
}

struct Http {
    name: String,
    listener: Listener,
    token: Option<blake3::Hash>,
    limit: usize,
    is_by_content: bool,
    clock: Arc<dyn Clock>,
    counters: Arc<Counters>,
}

impl Source for Http {
    fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.counters)
    }
    fn addresses(&self) -> Vec<SocketAddr> {
        vec![self.listener.address]
    }
    fn run(self: Box<Self>, out: Sender<Batch>) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let Self { name, listener, token, limit, is_by_content, clock, counters } = *self;
            let batcher = Batcher::new(SourceKind::Ndjson, &name, clock, counters, out.clone());
            let intake = Intake::new(batcher, token, limit, is_by_content);
            let serve = move |stream, peer| {
                let intake = intake.clone();
                let service = service_fn(move |request| respond(intake.clone(), peer, request));
                connection(Versions::Both, stream, service)
            };
            listener.run(out.closed(), serve).await;
            Ok(())
        })
    }
}

async fn respond(intake: Intake, peer: Peer, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    if let Some(route) = hec::Route::of(request.uri().path()) {
        return Ok(hec::respond(&intake, peer, route, request).await);
    }
    Ok(match elastic::Route::of(request.method(), request.uri().path()) {
        Some(route) => elastic::respond(&intake, peer, route, request).await,
        None => lines::respond(&intake, peer, request).await,
    })
}
