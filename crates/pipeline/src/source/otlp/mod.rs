//! OpenTelemetry logs: OTLP 1.x over gRPC, and over HTTP as protobuf or JSON, on separate ports.
//!
//! `grpc` and `http` pass each body to `intake`. The success response is sent only when all records are durable. If the
//! response is lost, the client repeats the request, which is recognised by its content. The response has the number of
//! rejected records. Each request reserves memory from its peer's budget: while it is read, and for the decoded form
//! before it is decoded.

mod estimate;
mod grpc;
mod http;
mod intake;
mod json;
mod record;

pub use intake::RECORDS_MAX;

use super::batcher::Batcher;
use super::net::{Listener, default_peer_connections_max, validate_peer_connections};
use super::web::{HttpVersions, RequestMemoryBudget, serve_connection, validate_body_size};
use super::{Source, SourceBatch, SourceContext, SourceCounters};
use crate::resource::{OpenError, Resource, SettingError};
use crate::tls::ServerTls;
use events::SourceKind;
use futures::future::BoxFuture;
use hyper::service::service_fn;
use intake::OtlpIntake;
use model::time::Clock;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::mpsc::Sender;

/// The default limit for the size of a request after decompression, in bytes. The OpenTelemetry Collector has the same.
pub const BODY_SIZE_BYTES_DEFAULT: usize = 20 * 1024 * 1024;
/// The memory limit for all requests that are being read or made durable, as a multiple of the maximum body size, but
/// at least [`IN_FLIGHT_BYTES_MIN`]. One peer can use a third of it.
const IN_FLIGHT_FACTOR_MAX: usize = 48;
const IN_FLIGHT_BYTES_MIN: usize = 384 * 1024 * 1024;

fn default_body_size_bytes_max() -> usize {
    BODY_SIZE_BYTES_DEFAULT
}

/// The settings of an OTLP listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OtlpSourceConfig {
    /// The address for gRPC; usually port 4317.
    #[serde(default)]
    pub grpc: Option<SocketAddr>,
    /// The address for HTTP with the path `/v1/logs`; usually port 4318.
    #[serde(default)]
    pub http: Option<SocketAddr>,
    /// The certificate for both ports; without it they are unencrypted.
    #[serde(default)]
    pub tls: Option<ServerTls>,
    /// The maximum size of a request after decompression, in bytes.
    #[serde(default = "default_body_size_bytes_max")]
    pub body_size_bytes_max: usize,
    /// The maximum number of connections of one peer on each port.
    #[serde(default = "default_peer_connections_max")]
    pub peer_connections_max: usize,
}

impl OtlpSourceConfig {
    /// Returns all errors in the settings.
    pub fn validate(&self) -> Vec<SettingError> {
        let mut errors = Vec::new();
        if self.grpc.is_none() && self.http.is_none() {
            errors.push(SettingError::new("grpc", "name an address for `grpc`, for `http`, or for both"));
        }
        errors.extend(validate_body_size(self.body_size_bytes_max));
        errors.extend(validate_peer_connections(self.peer_connections_max));
        errors
    }

    /// Returns the resources that only this source may use.
    pub fn resources(&self) -> Vec<Resource> {
        self.grpc.iter().chain(&self.http).map(|address| Resource::Tcp(*address)).collect()
    }

    /// Binds the addresses.
    pub(super) async fn open(&self, name: &str, ctx: &SourceContext) -> Result<Box<dyn Source>, OpenError> {
        let counters = Arc::clone(&ctx.counters);
        let bind = async |address: Option<SocketAddr>, protocols| match address {
            None => Ok::<_, OpenError>(None),
            Some(address) => {
                let clock = Arc::clone(&ctx.clock);
                let counters = Arc::clone(&counters);
                let mut listener = Listener::bind(address, self.tls.as_ref(), protocols, clock, counters).await?;
                listener.set_peer_connections_max(self.peer_connections_max);
                Ok(Some(listener))
            }
        };
        Ok(Box::new(OtlpSource {
            name: name.to_owned(),
            grpc: bind(self.grpc, &[b"h2"]).await?,
            http: bind(self.http, &[b"h2", b"http/1.1"]).await?,
            body_size_bytes_max: self.body_size_bytes_max,
            clock: Arc::clone(&ctx.clock),
            counters,
        }))
    }
}

/// An OTLP source with one or two listeners.
struct OtlpSource {
    name: String,
    grpc: Option<Listener>,
    http: Option<Listener>,
    body_size_bytes_max: usize,
    clock: Arc<dyn Clock>,
    counters: Arc<SourceCounters>,
}

impl Source for OtlpSource {
    fn counters(&self) -> Arc<SourceCounters> {
        Arc::clone(&self.counters)
    }
    fn addresses(&self) -> Vec<SocketAddr> {
        self.grpc.iter().chain(&self.http).map(|listener| listener.address).collect()
    }
    fn run(self: Box<Self>, out: Sender<SourceBatch>) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let Self { name, grpc: grpc_listener, http: http_listener, body_size_bytes_max, clock, counters } = *self;
            let batcher = Batcher::new(SourceKind::Otlp, &name, clock, counters, out.clone());
            let budget =
                RequestMemoryBudget::new((IN_FLIGHT_FACTOR_MAX * body_size_bytes_max).max(IN_FLIGHT_BYTES_MIN));
            let intake = OtlpIntake { batcher, body_size_bytes_max, budget };
            let grpc = intake.clone();
            let http = intake;
            let shutdown = || async { out.closed().await };
            let grpc = async {
                let Some(listener) = grpc_listener else { return };
                let serve = move |stream, peer| {
                    let intake = grpc.clone();
                    let service = service_fn(move |request| grpc::respond(intake.clone(), peer, request));
                    serve_connection(HttpVersions::Http2, stream, service)
                };
                listener.run(shutdown(), serve).await;
            };
            let http = async {
                let Some(listener) = http_listener else { return };
                let serve = move |stream, peer| {
                    let intake = http.clone();
                    let service = service_fn(move |request| http::respond(intake.clone(), peer, request));
                    serve_connection(HttpVersions::Both, stream, service)
                };
                listener.run(shutdown(), serve).await;
            };
            tokio::join!(grpc, http);
            Ok(())
        })
    }
}

#[cfg(fuzzing)]
pub(super) fn fuzz(body: &[u8]) {
    use intake::{EXPANSION_FACTOR_MAX, OtlpEncoding, decode_request};
    use opentelemetry_proto::tonic::logs::v1::LogRecord;
    let body_bytes = body.len();
    for (format, memory) in [
        (OtlpEncoding::Protobuf, estimate::protobuf_memory(body)),
        (OtlpEncoding::Json, Some(estimate::json_memory(body))),
    ] {
        // A body that cannot be measured is refused before decoding.
        let (Some(memory), Ok(request)) = (memory, decode_request(format, body)) else { continue };
        let groups = request.resource_logs.iter().flat_map(|group| &group.scope_logs);
        let count: usize = groups.map(|group| group.log_records.len()).sum();
        let records_bytes = count * size_of::<LogRecord>();
        assert!(memory >= body_bytes + records_bytes, "{memory} for {count} records");
        assert_eq!(record::to_lines(&request, EXPANSION_FACTOR_MAX * BODY_SIZE_BYTES_DEFAULT).len(), count);
    }
}

/// Returns the events of a request in OTLP's JSON, as a collector writes it to a file. Records that are too large are
/// left out, as they are for detection.
///
/// # Errors
/// The text is no such request.
pub fn events_from_json(request: &[u8]) -> serde_json::Result<Vec<bytes::Bytes>> {
    Ok(record::to_lines(&json::decode(request)?, usize::MAX).into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::intake::{OtlpEncoding, decode_request};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn otlp_decoding_never_panics_on_arbitrary_bytes(bytes: Vec<u8>) {
            let _ = (decode_request(OtlpEncoding::Json, &bytes).is_ok(), decode_request(OtlpEncoding::Protobuf, &bytes).is_ok());
        }
    }
}
