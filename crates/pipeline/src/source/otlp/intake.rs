//! Processes the body of an OTLP request, from gRPC or HTTP: estimates its memory, decodes it, and submits its records.

use super::{estimate, json, record};
use crate::source::batcher::{Batcher, FrameResult, NotDurableError};
use crate::source::web::{BodyError, RequestMemoryBudget, Reservation};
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
pub(super) const EXPANSION_FACTOR_MAX: usize = 4;

/// The encoding of a request and its response.
#[derive(Clone, Copy)]
pub(super) enum OtlpEncoding {
    Protobuf,
    Json,
}

/// The reason why a request was refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum OtlpIntakeError {
    #[error("unknown path: use {}", PATH)]
    UnknownPath,
    #[error("method not allowed: use POST")]
    WrongMethod,
    #[error("unsupported content type: use application/x-protobuf or application/json")]
    UnsupportedFormat,
    #[error("unsupported content encoding: use gzip or identity")]
    UnsupportedEncoding,
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error("not an export request")]
    Malformed,
    #[error("decoding would take {0} bytes of memory: send fewer records at once")]
    TooMuchMemory(usize),
    #[error("{0} records: send at most {RECORDS_MAX} at once")]
    TooManyRecords(usize),
    #[error(transparent)]
    NotDurable(#[from] NotDurableError),
}

impl OtlpIntakeError {
    /// Returns the gRPC status code: 3 is INVALID_ARGUMENT, 4 DEADLINE_EXCEEDED, 8 RESOURCE_EXHAUSTED, 12
    /// UNIMPLEMENTED, 14 UNAVAILABLE.
    pub(super) const fn grpc_code(&self) -> i32 {
        match self {
            Self::UnknownPath | Self::WrongMethod => 12,
            Self::TooMuchMemory(_) | Self::TooManyRecords(_) | Self::Body(BodyError::TooLarge(_)) => 8,
            Self::Body(BodyError::TimedOut) => 4,
            Self::Body(BodyError::Busy) | Self::NotDurable(_) => 14,
            _ => 3,
        }
    }
}

/// The shared state of all requests.
#[derive(Clone)]
pub(super) struct OtlpIntake {
    pub(super) batcher: Batcher,
    pub(super) body_size_bytes_max: usize,
    pub(super) budget: Arc<RequestMemoryBudget>,
}

impl OtlpIntake {
    /// Sends the records of a body to the pipeline and waits until they are durable. The response has the number of
    /// rejected records.
    pub(super) async fn submit(
        &self,
        format: OtlpEncoding,
        body: Bytes,
        reservation: &Mutex<Reservation>,
    ) -> Result<ExportLogsServiceResponse, OtlpIntakeError> {
        let (lines, batcher) = self.decode_lines(format, &body, reservation)?;
        drop(body);
        let rejected = lines.iter().filter(|line| line.is_err()).count();
        let reason = lines.iter().find_map(|line| line.as_ref().err().map(|frame| frame.reason.to_string()));
        batcher.submit_durably(batcher.to_batches(lines)).await?;
        let partial_success = reason.map(|reason| ExportLogsPartialSuccess {
            rejected_log_records: rejected as i64,
            error_message: format!("first rejected record: {reason}"),
        });
        Ok(ExportLogsServiceResponse { partial_success })
    }

    /// Converts a body into one JSON line for each log record. Before decoding, reserves the estimated memory, which
    /// may be at most half of a peer's budget. Afterwards, shrinks the reservation to the size of the lines. Also
    /// returns the batcher to use.
    pub(super) fn decode_lines(
        &self,
        format: OtlpEncoding,
        body: &[u8],
        reservation: &Mutex<Reservation>,
    ) -> Result<(Vec<FrameResult>, Batcher), OtlpIntakeError> {
        let memory = match format {
            OtlpEncoding::Protobuf => estimate::protobuf_memory(body).ok_or(OtlpIntakeError::Malformed)?,
            OtlpEncoding::Json => estimate::json_memory(body),
        };
        if memory > reservation.lock().peer_bytes_max() / 2 {
            return Err(OtlpIntakeError::TooMuchMemory(memory));
        }
        reservation.lock().grow(memory).map_err(BodyError::from)?;
        let request = decode_request(format, body)?;
        let groups = || request.resource_logs.iter().flat_map(|group| &group.scope_logs);
        let count: usize = groups().map(|group| group.log_records.len()).sum();
        if count > RECORDS_MAX {
            return Err(OtlpIntakeError::TooManyRecords(count));
        }
        let lines = record::to_lines(&request, EXPANSION_FACTOR_MAX * self.body_size_bytes_max);
        reservation.lock().shrink_to(lines.iter().flatten().map(Bytes::len).sum());
        // `for_request` derives event ids from the body, so that a repeated request counts once. Without timestamps,
        // equal requests may report separate events.
        let has_timestamp = |record: &LogRecord| record.time_unix_nano > 0 || record.observed_time_unix_nano > 0;
        let is_deduplicated = groups().flat_map(|group| &group.log_records).any(has_timestamp);
        Ok((lines, if is_deduplicated { self.batcher.for_request(&[body]) } else { self.batcher.clone() }))
    }
}

pub(super) fn decode_request(format: OtlpEncoding, body: &[u8]) -> Result<ExportLogsServiceRequest, OtlpIntakeError> {
    match format {
        OtlpEncoding::Protobuf => ExportLogsServiceRequest::decode(body).map_err(|_| OtlpIntakeError::Malformed),
        OtlpEncoding::Json => json::decode(body).map_err(|_| OtlpIntakeError::Malformed),
    }
}

/// The only path of OTLP over HTTP.
pub(super) const PATH: &str = "/v1/logs";
