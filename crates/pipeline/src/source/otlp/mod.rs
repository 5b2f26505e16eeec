//! OpenTelemetry logs: OTLP 1.x over gRPC, and over HTTP as protobuf or JSON, on separate ports.
//!
//! The success response is sent only when all records are durable. If the response is lost, the client repeats the
//! request, which is recognised by its content. The response has the number of rejected records. Each request reserves
//! memory from its peer's budget: while it is read, and for the decoded form before it is decoded.

mod grpc;
mod http;
mod json;
mod measure;
mod record;

use super::handover::{Framed, Handover, NotDurable};
use super::net::{Listener, peer_connections_max, peer_problem};
use super::web::{Broken, Budget, Share, Versions, body_problem, connection};
use super::{Batch, Counters, Source, Surroundings};
use crate::resource::{Invalid, OpenError, Resource};
use crate::tls::ServerTls;
use bytes::Bytes;
use events::SourceKind;
use futures::future::BoxFuture;
use hyper::service::service_fn;
use model::time::Clock;
use opentelemetry_proto::tonic::collector::logs::v1::{
    ExportLogsPartialSuccess, ExportLogsServiceRequest, ExportLogsServiceResponse,
};
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use parking_lot::Mutex;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::mpsc::Sender;

/// The maximum number of records in a request.
pub const RECORDS_MAX: usize = 64 * 1024;
/// The default limit for the size of a request after decompression, in bytes. The OpenTelemetry Collector has the same.
pub const BODY_SIZE_BYTES: usize = 20 * 1024 * 1024;
/// The memory limit for all requests that are being read or made durable, as a multiple of the maximum body size, but
/// at least [`IN_FLIGHT_BYTES`]. One peer can use a third of it.
const IN_FLIGHT_MAX: usize = 48;
const IN_FLIGHT_BYTES: usize = 384 * 1024 * 1024;
/// The maximum size of a request's records as lines, as a multiple of the maximum body size. The lines can be larger
/// than the request, because each one repeats its resource.
const EXPANSION_MAX: usize = 4;

fn body_size_bytes_max() -> usize {
    BODY_SIZE_BYTES
}

/// The settings of an OTLP listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OtlpConfig {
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
    #[serde(default = "body_size_bytes_max")]
    pub body_size_bytes_max: usize,
    /// The maximum number of connections of one peer on each port.
    #[serde(default = "peer_connections_max")]
    pub peer_connections_max: usize,
}

impl OtlpConfig {
    /// Returns all errors in the settings.
    pub fn problems(&self) -> Vec<Invalid> {
        let mut problems = Vec::new();
        if self.grpc.is_none() && self.http.is_none() {
            problems.push(Invalid::new("grpc", "name an address for `grpc`, for `http`, or for both"));
        }
        problems.extend(body_problem(self.body_size_bytes_max));
        problems.extend(peer_problem(self.peer_connections_max));
        problems
    }

    /// Returns the resources that only this source may use.
    pub fn resources(&self) -> Vec<Resource> {
        self.grpc.iter().chain(&self.http).map(|address| Resource::Tcp(*address)).collect()
    }

    /// Binds the addresses.
    pub(super) async fn open(&self, name: &str, around: &Surroundings) -> Result<Box<dyn Source>, OpenError> {
        let counters = Arc::clone(&around.counters);
        let bind = async |address: Option<SocketAddr>, protocols| match address {
            None => Ok::<_, OpenError>(None),
            Some(address) => {
                let (clock, counters) = (Arc::clone(&around.clock), Arc::clone(&counters));
                let mut listener = Listener::bind(address, self.tls.as_ref(), protocols, clock, counters).await?;
                listener.peer_connections_max(self.peer_connections_max);
                Ok(Some(listener))
            }
        };
        Ok(Box::new(Otlp {
            name: name.to_owned(),
            grpc: bind(self.grpc, &[b"h2"]).await?,
            http: bind(self.http, &[b"h2", b"http/1.1"]).await?,
            body_size_bytes_max: self.body_size_bytes_max,
            clock: Arc::clone(&around.clock),
            counters,
        }))
    }
}

/// An OTLP source with one or two listeners.
struct Otlp {
    name: String,
    grpc: Option<Listener>,
    http: Option<Listener>,
    body_size_bytes_max: usize,
    clock: Arc<dyn Clock>,
    counters: Arc<Counters>,
}

impl Source for Otlp {
    fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.counters)
    }
    fn addresses(&self) -> Vec<SocketAddr> {
        self.grpc.iter().chain(&self.http).map(|listener| listener.address).collect()
    }
    fn run(self: Box<Self>, out: Sender<Batch>) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async move {
            let Self { name, grpc: grpc_listener, http: http_listener, body_size_bytes_max, clock, counters } = *self;
            let handover = Handover::new(SourceKind::Otlp, &name, clock, counters, out.clone());
            let budget = Budget::new((IN_FLIGHT_MAX * body_size_bytes_max).max(IN_FLIGHT_BYTES));
            let intake = Intake { handover, body_size_bytes_max, budget };
            let (grpc, http) = (intake.clone(), intake);
            let until = || async { out.closed().await };
            let grpc = async {
                let Some(listener) = grpc_listener else { return };
                let serve = move |stream, peer| {
                    let intake = grpc.clone();
                    let service = service_fn(move |request| grpc::answer(intake.clone(), peer, request));
                    connection(Versions::Http2, stream, service)
                };
                listener.run(until(), serve).await;
            };
            let http = async {
                let Some(listener) = http_listener else { return };
                let serve = move |stream, peer| {
                    let intake = http.clone();
                    let service = service_fn(move |request| http::answer(intake.clone(), peer, request));
                    connection(Versions::Both, stream, service)
                };
                listener.run(until(), serve).await;
            };
            tokio::join!(grpc, http);
            Ok(())
        })
    }
}

/// The encoding of a request and its response.
#[derive(Clone, Copy)]
enum Form {
    Protobuf,
    Json,
}

/// The reason why a request was refused.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("only {}", http::PATH)]
    Path,
    #[error("only POST")]
    Method,
    #[error("only application/x-protobuf and application/json")]
    Form,
    #[error("only gzip and identity")]
    Encoding,
    #[error(transparent)]
    Broken(#[from] Broken),
    #[error("not an export request")]
    Malformed,
    #[error("it would take {0} bytes of memory: send fewer records at once")]
    TooMuch(usize),
    #[error("{0} records: send at most {RECORDS_MAX} at once")]
    TooMany(usize),
    #[error(transparent)]
    NotDurable(#[from] NotDurable),
}

impl Refusal {
    /// Returns the gRPC status code.
    const fn code(&self) -> i32 {
        match self {
            Self::Path | Self::Method => 12,
            Self::TooMuch(_) | Self::TooMany(_) | Self::Broken(Broken::TooLarge(_)) => 8,
            Self::Broken(Broken::Slow) => 4,
            Self::Broken(Broken::Busy) | Self::NotDurable(_) => 14,
            _ => 3,
        }
    }
}

/// The shared state of all requests.
#[derive(Clone)]
struct Intake {
    handover: Handover,
    body_size_bytes_max: usize,
    budget: Arc<Budget>,
}

impl Intake {
    /// Sends the records of a body to the pipeline and waits until they are durable. The response has the number of
    /// rejected records.
    async fn take(&self, form: Form, body: Bytes, share: &Mutex<Share>) -> Result<ExportLogsServiceResponse, Refusal> {
        let (lines, handover) = self.lines(form, &body, share)?;
        drop(body);
        let rejected = lines.iter().filter(|line| line.is_err()).count();
        let reason = lines.iter().find_map(|line| line.as_ref().err().map(|spoiled| spoiled.reason.to_string()));
        handover.give_durably(handover.batches(lines)).await?;
        let partial_success = reason.map(|reason| ExportLogsPartialSuccess {
            rejected_log_records: rejected as i64,
            error_message: format!("the first of them: {reason}"),
        });
        Ok(ExportLogsServiceResponse { partial_success })
    }

    /// Converts a body into lines, and returns them with the handover to use. Releases the memory that is no longer
    /// needed.
    fn lines(&self, form: Form, body: &[u8], share: &Mutex<Share>) -> Result<(Vec<Framed>, Handover), Refusal> {
        let weight = match form {
            Form::Protobuf => measure::protobuf(body).ok_or(Refusal::Malformed)?,
            Form::Json => measure::json(body),
        };
        if weight > share.lock().most() / 2 {
            return Err(Refusal::TooMuch(weight));
        }
        share.lock().grow(weight).map_err(Broken::from)?;
        let request = decoded(form, body)?;
        let groups = || request.resource_logs.iter().flat_map(|group| &group.scope_logs);
        let count: usize = groups().map(|group| group.log_records.len()).sum();
        if count > RECORDS_MAX {
            return Err(Refusal::TooMany(count));
        }
        let lines = record::lines(&request, EXPANSION_MAX * self.body_size_bytes_max);
        share.lock().shrink_to(lines.iter().flatten().map(Bytes::len).sum());
        // Without timestamps, equal requests may report separate events, so they are not deduplicated.
        let is_timed = |record: &LogRecord| record.time_unix_nano > 0 || record.observed_time_unix_nano > 0;
        let is_known = groups().flat_map(|group| &group.log_records).any(is_timed);
        Ok((lines, if is_known { self.handover.of_request(&[body]) } else { self.handover.clone() }))
    }
}

fn decoded(form: Form, body: &[u8]) -> Result<ExportLogsServiceRequest, Refusal> {
    match form {
        Form::Protobuf => ExportLogsServiceRequest::decode(body).map_err(|_| Refusal::Malformed),
        Form::Json => json::decode(body).map_err(|_| Refusal::Malformed),
    }
}

#[cfg(fuzzing)]
pub(super) fn fuzz(body: &[u8]) {
    let whole = body.len();
    for (form, weight) in [(Form::Protobuf, measure::protobuf(body)), (Form::Json, Some(measure::json(body)))] {
        // A body that cannot be measured is refused before decoding.
        let (Some(weight), Ok(request)) = (weight, decoded(form, body)) else { continue };
        let groups = request.resource_logs.iter().flat_map(|group| &group.scope_logs);
        let count: usize = groups.map(|group| group.log_records.len()).sum();
        let records_bytes = count * size_of::<LogRecord>();
        assert!(weight >= whole + records_bytes, "{weight} for {count} records");
        assert_eq!(record::lines(&request, EXPANSION_MAX * BODY_SIZE_BYTES).len(), count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let _ = (decoded(Form::Json, &bytes).is_ok(), decoded(Form::Protobuf, &bytes).is_ok());
        }
    }
}
