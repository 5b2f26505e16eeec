//! Processes the body of an OTLP request, from gRPC or HTTP: estimates its memory, decodes it, and submits its records.

use super::{json, measure, record};
use crate::source::handover::{Batcher, Framed, NotDurable};
use crate::source::web::{BadBody, Budget, Reservation};
use bytes::Bytes;
use opentelemetry_proto::tonic::collector::logs::v1::{
    ExportLogsPartialSuccess, ExportLogsServiceRequest, ExportLogsServiceResponse,
};
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use parking_lot::Mutex;
use prost::Message as _;
use std::sync::Arc;

/// The maximum number of records in a request.
pub const RECORDS_MAX: usize = 64 * 1024;

/// The maximum size of a request's records as lines, as a multiple of the maximum body size. The lines can be larger
/// than the request, because each one repeats its resource.
pub(super) const EXPANSION_MAX: usize = 4;

/// The encoding of a request and its response.
#[derive(Clone, Copy)]
pub(super) enum Format {
    Protobuf,
    Json,
}

/// The reason why a request was refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("unknown path: use {}", PATH)]
    Path,
    #[error("method not allowed: use POST")]
    Method,
    #[error("unsupported content type: use application/x-protobuf or application/json")]
    Format,
    #[error("unsupported content encoding: use gzip or identity")]
    Encoding,
    #[error(transparent)]
    BadBody(#[from] BadBody),
    #[error("not an export request")]
    Malformed,
    #[error("decoding would take {0} bytes of memory: send fewer records at once")]
    TooMuch(usize),
    #[error("{0} records: send at most {RECORDS_MAX} at once")]
    TooMany(usize),
    #[error(transparent)]
    NotDurable(#[from] NotDurable),
}

impl Refusal {
    /// Returns the gRPC status code: 3 is INVALID_ARGUMENT, 4 DEADLINE_EXCEEDED, 8 RESOURCE_EXHAUSTED, 12
    /// UNIMPLEMENTED, 14 UNAVAILABLE.
    pub(super) const fn code(&self) -> i32 {
        match self {
            Self::Path | Self::Method => 12,
            Self::TooMuch(_) | Self::TooMany(_) | Self::BadBody(BadBody::TooLarge(_)) => 8,
            Self::BadBody(BadBody::Slow) => 4,
            Self::BadBody(BadBody::Busy) | Self::NotDurable(_) => 14,
            _ => 3,
        }
    }
}

/// The shared state of all requests.
#[derive(Clone)]
pub(super) struct Intake {
    pub(super) batcher: Batcher,
    pub(super) body_size_bytes_max: usize,
    pub(super) budget: Arc<Budget>,
}

impl Intake {
    /// Sends the records of a body to the pipeline and waits until they are durable. The response has the number of
    /// rejected records.
    pub(super) async fn take(
        &self,
        format: Format,
        body: Bytes,
        reservation: &Mutex<Reservation>,
    ) -> Result<ExportLogsServiceResponse, Refusal> {
        let (lines, batcher) = self.lines(format, &body, reservation)?;
        drop(body);
        let rejected = lines.iter().filter(|line| line.is_err()).count();
        let reason = lines.iter().find_map(|line| line.as_ref().err().map(|bad| bad.reason.to_string()));
        batcher.submit_durably(batcher.batches(lines)).await?;
        let partial_success = reason.map(|reason| ExportLogsPartialSuccess {
            rejected_log_records: rejected as i64,
            error_message: format!("first rejected record: {reason}"),
        });
        Ok(ExportLogsServiceResponse { partial_success })
    }

    /// Converts a body into one JSON line for each log record. Reserves the estimated memory, at most half of a peer's
    /// budget, before decoding, and then keeps only that of the lines. Also returns the batcher to use.
    pub(super) fn lines(
        &self,
        format: Format,
        body: &[u8],
        reservation: &Mutex<Reservation>,
    ) -> Result<(Vec<Framed>, Batcher), Refusal> {
        let memory = match format {
            Format::Protobuf => measure::protobuf(body).ok_or(Refusal::Malformed)?,
            Format::Json => measure::json(body),
        };
        if memory > reservation.lock().peer_bytes_max() / 2 {
            return Err(Refusal::TooMuch(memory));
        }
        reservation.lock().grow(memory).map_err(BadBody::from)?;
        let request = decode_request(format, body)?;
        let groups = || request.resource_logs.iter().flat_map(|group| &group.scope_logs);
        let count: usize = groups().map(|group| group.log_records.len()).sum();
        if count > RECORDS_MAX {
            return Err(Refusal::TooMany(count));
        }
        let lines = record::lines(&request, EXPANSION_MAX * self.body_size_bytes_max);
        reservation.lock().shrink_to(lines.iter().flatten().map(Bytes::len).sum());
        // `for_request` derives event ids from the body, so that a repeated request counts once. Without timestamps,
        // equal requests may report separate events.
        let is_timed = |record: &LogRecord| record.time_unix_nano > 0 || record.observed_time_unix_nano > 0;
        let is_deduplicated = groups().flat_map(|group| &group.log_records).any(is_timed);
        Ok((lines, if is_deduplicated { self.batcher.for_request(&[body]) } else { self.batcher.clone() }))
    }
}

pub(super) fn decode_request(format: Format, body: &[u8]) -> Result<ExportLogsServiceRequest, Refusal> {
    match format {
        Format::Protobuf => ExportLogsServiceRequest::decode(body).map_err(|_| Refusal::Malformed),
        Format::Json => json::decode(body).map_err(|_| Refusal::Malformed),
    }
}

/// The only path of OTLP over HTTP.
pub(super) const PATH: &str = "/v1/logs";
