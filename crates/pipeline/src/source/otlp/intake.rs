//! Takes the body of an OTLP request, over either protocol, and hands its records over.

use super::{json, measure, record};
use crate::source::handover::{Framed, Handover, NotDurable};
use crate::source::web::{Broken, Budget, Share};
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
pub(super) enum Form {
    Protobuf,
    Json,
}

/// The reason why a request was refused.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("only {}", PATH)]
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
    pub(super) const fn code(&self) -> i32 {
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
pub(super) struct Intake {
    pub(super) handover: Handover,
    pub(super) body_size_bytes_max: usize,
    pub(super) budget: Arc<Budget>,
}

impl Intake {
    /// Sends the records of a body to the pipeline and waits until they are durable. The response has the number of
    /// rejected records.
    pub(super) async fn take(
        &self,
        form: Form,
        body: Bytes,
        share: &Mutex<Share>,
    ) -> Result<ExportLogsServiceResponse, Refusal> {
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
    pub(super) fn lines(
        &self,
        form: Form,
        body: &[u8],
        share: &Mutex<Share>,
    ) -> Result<(Vec<Framed>, Handover), Refusal> {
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

pub(super) fn decoded(form: Form, body: &[u8]) -> Result<ExportLogsServiceRequest, Refusal> {
    match form {
        Form::Protobuf => ExportLogsServiceRequest::decode(body).map_err(|_| Refusal::Malformed),
        Form::Json => json::decode(body).map_err(|_| Refusal::Malformed),
    }
}

/// The only path of OTLP over HTTP.
pub(super) const PATH: &str = "/v1/logs";
