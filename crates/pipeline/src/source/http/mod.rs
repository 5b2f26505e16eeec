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

use super::batcher::Batcher;
use super::net::{Listener, Peer, default_peer_connections_max, validate_peer_connections};
use super::web::{HttpVersions, default_body_size_bytes_max, serve_connection, validate_body_size};
use super::{Source, SourceBatch, SourceContext, SourceCounters};
use crate::resource::{self, OpenError, SettingError, read_secret};
use crate::tls::ServerTls;
use events::SourceKind;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use intake::HttpIntake;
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
    #[serde(default = "default_body_size_bytes_max")]
    pub body_size_bytes_max: usize,
    /// The maximum number of connections of one peer.
    #[serde(default = "default_peer_connections_max")]
    pub peer_connections_max: usize,
    /// How a retry is distinguished from a new request. Without this key, the content is compared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retries: Option<RetryDetection>,
}

/// The evidence that a request repeats an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RetryDetection {
    /// Both have the same `Idempotency-Key` and body.
    ByKey,
    /// Like [`Self::ByKey`], or both come from one address with the same body, which contains a timestamp.
    ByContent,
}

impl HttpConfig {
    /// Makes relative paths absolute, based on `folder`.
    pub(super) fn resolve_paths(&mut self, folder: &Path) {
        self.tls.iter_mut().for_each(|tls| tls.resolve_paths(folder));
        self.token.iter_mut().for_each(|path| resource::resolve_path(path, folder));
    }

    /// Returns all errors in the settings.
    pub fn validate(&self) -> Vec<SettingError> {
        let mut errors = Vec::new();
        if self.token.is_some() && self.tls.is_none() && !self.address.ip().is_loopback() {
            let advice = "a token must not be sent in the clear: add tls, or listen on this machine only";
            errors.push(SettingError::new("token", advice));
        }
        errors.extend(validate_body_size(self.body_size_bytes_max));
        errors.extend(validate_peer_connections(self.peer_connections_max));
        errors
    }

    /// Reads the secret and the certificates to check them.
    pub(super) fn check_secrets(&self) -> Result<(), OpenError> {
        self.token_hash()?;
        self.tls.iter().try_for_each(|tls| tls.load(&[]).map(drop))
    }

    pub(super) fn token_hash(&self) -> Result<Option<blake3::Hash>, OpenError> {
        let Some(path) = &self.token else { return Ok(None) };
        let token = read_secret(path)?;
        if token.len() < TOKEN_SIZE_BYTES_MIN {
            let advice = format!("the file holds {} bytes: write at least {TOKEN_SIZE_BYTES_MIN}", token.len());
            return Err(SettingError::new("token", advice).into());
        }
        Ok(Some(blake3::hash(token.as_bytes())))
    }

    /// Reads the secret and binds the address.
    pub(super) async fn open(&self, name: &str, ctx: &SourceContext) -> Result<Box<dyn Source>, OpenError> {
        let clock = Arc::clone(&ctx.clock);
        let counters = Arc::clone(&ctx.counters);
        let protocols: &[&[u8]] = &[b"h2", b"http/1.1"];
        let token_hash = self.token_hash()?;
        let bound = Listener::bind(self.address, self.tls.as_ref(), protocols, Arc::clone(&clock), counters.clone());
        let mut listener = bound.await?;
        listener.set_peer_connections_max(self.peer_connections_max);
        let deduplicates_by_content = self.retries != Some(RetryDetection::ByKey);
        let name = name.to_owned();
        let body_size_bytes_max = self.body_size_bytes_max;
        Ok(Box::new(HttpSource {
            name,
            listener,
            token_hash,
            body_size_bytes_max,
            deduplicates_by_content,
            clock,
            counters,
        }))
    }
}

struct HttpSource {
    name: String,
    listener: Listener,
    token_hash: Option<blake3::Hash>,
    body_size_bytes_max: usize,
    deduplicates_by_content: bool,
    clock: Arc<dyn Clock>,
    counters: Arc<SourceCounters>,
}

impl Source for HttpSource {
    fn counters(&self) -> Arc<SourceCounters> {
        Arc::clone(&self.counters)
    }
    fn addresses(&self) -> Vec<SocketAddr> {
        vec![self.listener.address]
    }
    fn run(self: Box<Self>, out: Sender<SourceBatch>) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let Self { name, listener, token_hash, body_size_bytes_max, deduplicates_by_content, clock, counters } =
                *self;
            let batcher = Batcher::new(SourceKind::Ndjson, &name, clock, counters, out.clone());
            let intake = HttpIntake::new(batcher, token_hash, body_size_bytes_max, deduplicates_by_content);
            let serve = move |stream, peer| {
                let intake = intake.clone();
                let service = service_fn(move |request| respond(intake.clone(), peer, request));
                serve_connection(HttpVersions::Both, stream, service)
            };
            listener.run(out.closed(), serve).await;
            Ok(())
        })
    }
}

async fn respond(intake: HttpIntake, peer: Peer, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    if let Some(route) = hec::HecRoute::parse(request.uri().path()) {
        return Ok(hec::respond(&intake, peer, route, request).await);
    }
    Ok(match elastic::ElasticRoute::parse(request.method(), request.uri().path()) {
        Some(route) => elastic::respond(&intake, peer, route, request).await,
        None => lines::respond(&intake, peer, request).await,
    })
}
