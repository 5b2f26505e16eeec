//! OTLP over gRPC. It has a single method, whose message is measured before it is decoded.

use super::super::counters::add;
use super::super::net::Peer;
use super::super::web::{BodyError, MeteredBody, Reservation};
use super::intake::{OtlpEncoding, OtlpIntake, OtlpIntakeError};
use bytes::{Buf as _, Bytes};
use futures::future::BoxFuture;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::{Request, Response};
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceResponse;
use parking_lot::Mutex;
use prost::Message as _;
use std::convert::Infallible;
use std::sync::Arc;
use tonic::body::Body;
use tonic::codec::{Codec, CompressionEncoding, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::{Grpc, UnaryService};
use tonic::{Code, Status};

/// The only method.
const PATH: &str = "/opentelemetry.proto.collector.logs.v1.LogsService/Export";
/// The allowance for a message's frame and for compression that enlarges the message, in bytes.
const FRAME_OVERHEAD_BYTES_MAX: usize = 64 * 1024;

impl From<OtlpIntakeError> for Status {
    fn from(error: OtlpIntakeError) -> Self {
        Self::new(Code::from_i32(error.grpc_code()), error.to_string())
    }
}

pub(super) async fn respond(
    intake: OtlpIntake,
    peer: Peer,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let counters = Arc::clone(&intake.batcher.counters);
    let response = match request.uri().path() {
        PATH => match reserve(&intake, peer, &request) {
            Ok(reservation) => export(intake, reservation, request).await,
            Err(error) => Status::from(error).into_http(),
        },
        _ => Status::unimplemented(format!("unknown method: use {PATH}")).into_http(),
    };
    // Only refusals have their status in the header.
    if response.headers().get("grpc-status").is_some_and(|status| status != "0") {
        add(&counters.refused_requests, 1);
    }
    Ok(response)
}

/// Reserves memory for a request. A compressed message reserves the maximum size before it is read, because its real
/// size is known only after decompression.
fn reserve(intake: &OtlpIntake, peer: Peer, request: &Request<Incoming>) -> Result<Reservation, OtlpIntakeError> {
    let busy = |_| OtlpIntakeError::Body(BodyError::Busy);
    let mut reservation = intake.budget.reserve(peer).map_err(busy)?;
    if request.headers().get("grpc-encoding").is_some_and(|encoding| encoding != "identity") {
        reservation.grow(intake.body_size_bytes_max).map_err(busy)?;
    }
    Ok(reservation)
}

async fn export(intake: OtlpIntake, reservation: Reservation, request: Request<Incoming>) -> Response<Body> {
    let limit = intake.body_size_bytes_max;
    let reservation = Arc::new(Mutex::new(reservation));
    let request = request.map(|body| {
        let metered = MeteredBody::new(body, limit + FRAME_OVERHEAD_BYTES_MAX, &reservation);
        metered.map_err(|error| Status::from(OtlpIntakeError::Body(error)))
    });
    let mut grpc = Grpc::new(RawCodec).max_decoding_message_size(limit).accept_compressed(CompressionEncoding::Gzip);
    grpc.unary(ExportService { intake, reservation }, request).await
}

struct ExportService {
    intake: OtlpIntake,
    reservation: Arc<Mutex<Reservation>>,
}

impl UnaryService<Bytes> for ExportService {
    type Response = ExportLogsServiceResponse;
    type Future = BoxFuture<'static, Result<tonic::Response<ExportLogsServiceResponse>, Status>>;

    fn call(&mut self, request: tonic::Request<Bytes>) -> Self::Future {
        let intake = self.intake.clone();
        let reservation = Arc::clone(&self.reservation);
        Box::pin(async move {
            let response = intake.submit(OtlpEncoding::Protobuf, request.into_inner(), &reservation).await?;
            Ok(tonic::Response::new(response))
        })
    }
}

/// A codec that leaves requests undecoded.
struct RawCodec;

impl Codec for RawCodec {
    type Encode = ExportLogsServiceResponse;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;
    fn encoder(&mut self) -> Self {
        Self
    }
    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = ExportLogsServiceResponse;
    type Error = Status;
    fn encode(&mut self, response: ExportLogsServiceResponse, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        response.encode(buffer).map_err(|error| Status::internal(error.to_string()))
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;
    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
