//! The endpoint for scrapers and load balancers: `/metrics`, and the health checks. It responds before the node is
//! ready, and reports that it is not.
//!
//! The port speaks both HTTP and HTTPS, so that a token for `/metrics` changes nothing for probes.

use super::pipeline_metrics::PipelineMetrics;
use super::scrapers::{ScrapeAccess, UNAUTHORIZED, UNAVAILABLE};
use super::tasks;
use crate::cluster::ClusterOverview;
use parking_lot::Mutex;
use rustls::ServerConfig;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use transport::QuicLink;

/// The maximum number of concurrent requests. More wait.
const SCRAPES_MAX: usize = 8;
/// The maximum size of a request's line and headers in bytes.
const REQUEST_BYTES_MAX: usize = 8 * 1024;
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(5);
/// The first byte that a TLS client sends: the record type `handshake` (RFC 8446, 5.1).
const TLS_HANDSHAKE: u8 = 22;

/// Whether the node should get requests and events.
const READY_PATH: &[u8] = b"/readyz";
/// Whether the node can serve requests, even if it is drained. Kubernetes updates or evicts a pod only while the other
/// pods pass this check.
const SERVING_PATH: &[u8] = b"/serving";

/// The state behind the endpoint.
pub(crate) struct MetricsServer {
    link: Arc<QuicLink>,
    data_dir: PathBuf,
    tls: TlsAcceptor,
    scrapers: ScrapeAccess,
    /// The response of `/readyz` until the node is ready.
    starting_message: Mutex<String>,
    node: OnceLock<(Arc<ClusterOverview>, PipelineMetrics)>,
}

impl MetricsServer {
    /// Creates an endpoint for a node that is still starting.
    pub(crate) fn new(
        link: Arc<QuicLink>,
        data_dir: PathBuf,
        tls: Arc<ServerConfig>,
        scrapers: ScrapeAccess,
        starting_message: &str,
    ) -> Self {
        let starting_message = Mutex::new(starting_message.to_owned());
        Self { link, data_dir, tls: TlsAcceptor::from(tls), scrapers, starting_message, node: OnceLock::new() }
    }

    /// Replaces the reason why the node is not ready yet.
    pub(crate) fn set_starting_message(&self, starting_message: String) {
        *self.starting_message.lock() = starting_message;
    }

    fn starting_message(&self) -> String {
        self.starting_message.lock().clone()
    }

    /// Registers the node once it is ready and its pipeline runs.
    pub(crate) fn attach_node(&self, node: Arc<ClusterOverview>, pipeline: PipelineMetrics) {
        assert!(self.node.set((node, pipeline)).is_ok(), "a node is already attached to the metrics server");
    }

    /// Serves requests until `until` completes.
    pub(crate) async fn serve(self: Arc<Self>, listener: TcpListener, until: impl Future<Output = ()>) {
        let permits = Arc::new(Semaphore::new(SCRAPES_MAX));
        let mut scrapes = JoinSet::new();
        tokio::pin!(until);
        loop {
            let accepted = tokio::select! {
                biased;
                () = &mut until => return,
                accepted = listener.accept() => accepted,
            };
            while scrapes.try_join_next().is_some() {}
            let (Ok((stream, _)), Ok(permit)) = (accepted, Arc::clone(&permits).acquire_owned().await) else {
                continue;
            };
            let server = Arc::clone(&self);
            scrapes.spawn(async move {
                let _ = tokio::time::timeout(SCRAPE_TIMEOUT, server.accept(stream)).await;
                drop(permit);
            });
        }
    }

    async fn accept(&self, stream: TcpStream) -> std::io::Result<()> {
        let mut first_byte = [0];
        stream.peek(&mut first_byte).await?;
        if first_byte == [TLS_HANDSHAKE] {
            return self.respond(self.tls.accept(stream).await?, true).await;
        }
        self.respond(stream, false).await
    }

    async fn respond(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin, has_tls: bool) -> std::io::Result<()> {
        let mut request = Vec::new();
        while !request.windows(4).any(|window| window == b"\r\n\r\n") && request.len() < REQUEST_BYTES_MAX {
            if stream.read_buf(&mut request).await? == 0 {
                return Ok(());
            }
        }
        let path = request.split(|byte| *byte == b' ').nth(1).unwrap_or_default();
        let (status, content_type, body) = match path {
            b"/metrics" => match (self.scrapers.refusal(&request, has_tls), self.node.get()) {
                (Some((status, reason)), _) => (status, "text/plain", format!("{reason}\n")),
                (None, Some((overview, pipeline))) => {
                    self.update_metrics(overview);
                    ("200 OK", "text/plain; version=0.0.4", overview.node.metrics.render() + &pipeline.render())
                }
                (None, None) => (UNAVAILABLE, "text/plain", format!("{}\n", self.starting_message())),
            },
            b"/healthz" => ("200 OK", "text/plain", "ok\n".into()),
            READY_PATH | SERVING_PATH => {
                let mismatches: String =
                    self.link.version_mismatches().into_iter().map(|reason| reason + "\n").collect();
                match self.check_ready(path) {
                    Ok(warnings) => ("200 OK", "text/plain", format!("ready\n{warnings}{mismatches}")),
                    Err(reason) => (UNAVAILABLE, "text/plain", format!("{reason}\n{mismatches}")),
                }
            }
            b"/stoppable" => match self.check_stoppable().await {
                Ok(()) => ("200 OK", "text/plain", "stoppable\n".into()),
                Err(reason) => (UNAVAILABLE, "text/plain", format!("{reason}\n")),
            },
            _ => ("404 Not Found", "text/plain", "try /metrics, /healthz, /readyz, /serving or /stoppable\n".into()),
        };
        let challenge = if status == UNAUTHORIZED { "WWW-Authenticate: Bearer\r\n" } else { "" };
        let response_headers = format!(
            "HTTP/1.1 {status}\r\n{challenge}Content-Type: {content_type}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
            body.len()
        );
        stream.write_all(response_headers.as_bytes()).await?;
        stream.write_all(body.as_bytes()).await?;
        stream.shutdown().await
    }

    /// Returns why the node should get no traffic, or else its warnings, which may be empty.
    fn check_ready(&self, path: &[u8]) -> Result<String, String> {
        let (overview, pipeline) = self.node.get().ok_or_else(|| self.starting_message())?;
        let health = if path == SERVING_PATH { overview.node.serving_readiness() } else { overview.node.readiness() };
        readiness_warnings(path, health.map_err(|problem| problem.to_string())?.clock, &pipeline.failed_components())
    }

    async fn check_stoppable(&self) -> Result<(), String> {
        self.node.get().ok_or_else(|| self.starting_message())?.0.check_stoppable().await
    }

    /// Updates the metrics that are only read on a scrape.
    fn update_metrics(&self, overview: &ClusterOverview) {
        overview.update_group_metrics();
        let node = &overview.node;
        replica::telemetry::zero_series::create_missing(node);
        let metrics = &node.metrics;
        let log = node.world.engine.log().counters();
        for (label, value) in [("syncs", log.syncs), ("entries", log.entries), ("bytes", log.bytes)] {
            metrics.log_writes.with_label_values(&[label]).set(value as f64);
        }
        let control = node.control();
        for (kind, count) in [
            ("accounts", control.users.len()),
            ("accesses", control.access.grants.len()),
            ("proposals", control.proposals.len()),
            ("erasures", control.erasures.len()),
            ("register_entries", control.registers.values().map(|register| register.count()).sum()),
        ] {
            metrics.rows.with_label_values(&[kind]).set(count as i64);
        }
        let status = self.link.status();
        metrics.transport.with_label_values(&["refused"]).set(status.refused as f64);
        metrics.transport.with_label_values(&["peers"]).set(status.peers.len() as f64);
        metrics.resident_bytes.set(crate::cluster::load::resident_bytes().unwrap_or(0.0));
        metrics.clock_ahead_seconds.set(node.clock_ahead_ms() as f64 / 1_000.0);
        tasks::update_disk_metrics(node, &self.data_dir);
    }
}

/// Returns the warning lines of a readiness response. Failed pipeline components are an error for `/readyz`, but only a
/// warning for `/serving`: they may fail on all nodes at once, which must not take every pod out of service.
fn readiness_warnings(path: &[u8], clock: Option<String>, failed_components: &[Arc<str>]) -> Result<String, String> {
    match (!failed_components.is_empty())
        .then(|| format!("not running in the pipeline: {}", failed_components.join(", ")))
    {
        Some(error) if path == READY_PATH => Err(error),
        error => Ok(clock.into_iter().chain(error).map(|line| line + "\n").collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_pipeline_component_fails_readiness_but_node_keeps_serving() {
        let failed_components = ["lake".into()];
        let error = "not running in the pipeline: lake";
        assert_eq!(readiness_warnings(SERVING_PATH, None, &failed_components), Ok(format!("{error}\n")));
        assert_eq!(readiness_warnings(READY_PATH, None, &failed_components), Err(error.into()));
        assert_eq!(readiness_warnings(READY_PATH, None, &[]), Ok(String::new()));
    }
}
