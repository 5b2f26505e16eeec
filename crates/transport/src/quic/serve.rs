//! Accepts connections and handles their calls and streams, each in its own task.
//!
//! A stream that violates the protocol is closed and counted; other streams are not affected.

use super::compat;
use super::error::CloseCode;
use super::hello::{self, describe_close, refuse};
use super::liveness;
use super::shared::{BULK_CONNECTION_ID_BYTES, LinkState, ServiceLimits, log_panic};
use super::slot::{PeerConnection, PeerSlot};
use super::stream::{self, COPY_BYTES_MAX, QuicStream, ReadError, SendHalf};
use crate::frame::{
    CallResponse, Decoder, FrameError, Hello, LENGTH_BYTES, StreamHeader, encode_length, encode_welcome,
};
use crate::identity::{IdentityError, NodeIdentity};
use crate::link::{FRAME_BYTES_MAX, LinkHandler, Peer, Service};
use bytes::{Bytes, BytesMut};
use quinn::{Connection, Incoming, RecvStream, SendStream};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// Maximum number of connections with an unfinished handshake or hello. Further ones are refused.
pub(super) const HANDSHAKES_MAX: usize = 64;
/// Number of unfinished handshakes above which a new peer must first prove that it owns its address.
const HANDSHAKES_UNPROVEN_MAX: usize = HANDSHAKES_MAX / 2;
/// Maximum number of open connections.
const CONNECTIONS_MAX: usize = 1024;
/// Timeout of an incoming handshake, including the hello.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time without progress after which receiving a request, or sending its response, is given up.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Accepts connections until the link is closed.
pub(super) async fn accept_connections(shared: Arc<LinkState>) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let mut tasks = JoinSet::new();
    loop {
        let incoming = tokio::select! {
            biased;
            Some(result) = tasks.join_next(), if !tasks.is_empty() => {
                log_panic(result);
                continue;
            }
            incoming = shared.endpoint.accept() => incoming,
        };
        let Some(incoming) = incoming else {
            break;
        };
        // At either limit a connection is refused. Under load, an unproven address must first answer a QUIC retry.
        let permit = handshakes.clone().try_acquire_owned();
        let unproven = !incoming.remote_address_validated() && incoming.may_retry();
        match permit {
            Ok(_) if shared.endpoint.open_connections() >= CONNECTIONS_MAX => incoming.refuse(),
            Ok(_) if unproven && handshakes.available_permits() < HANDSHAKES_UNPROVEN_MAX => {
                let _ = incoming.retry();
            }
            Ok(permit) => {
                let runtime = shared.runtime(incoming.orig_dst_cid().len() == BULK_CONNECTION_ID_BYTES);
                let shared = shared.clone();
                let serving = async move {
                    let handshake = timeout(HANDSHAKE_TIMEOUT, accept_handshake(&shared, incoming)).await;
                    drop(permit);
                    if let Ok(Some((slot, identity, established))) = handshake
                        && hello::register_if_compatible(&shared, &slot, &identity.node_name, established.clone())
                            .await
                            .is_ok()
                    {
                        shared.accepted.fetch_add(1, Ordering::Relaxed);
                        serve_connection(shared, slot, identity.peer(), established.connection).await;
                    }
                };
                tasks.spawn_on(serving, &runtime);
            }
            Err(_) => incoming.refuse(),
        }
    }
    while let Some(result) = tasks.join_next().await {
        log_panic(result);
    }
}

/// Completes the TLS handshake, checks the peer's identity, and responds to its hello.
async fn accept_handshake(
    shared: &LinkState,
    incoming: Incoming,
) -> Option<(Arc<PeerSlot>, NodeIdentity, PeerConnection)> {
    let address = incoming.remote_address();
    let connection = match incoming.accept() {
        Ok(connecting) => connecting.await,
        Err(error) => Err(error),
    };
    let connection = connection.map_err(|error| shared.record_refusal(address, describe_close(&error))).ok()?;
    let reject = |reason: String| {
        refuse(&connection, &reason);
        shared.record_refusal(address, reason);
    };
    let identity = match shared.authenticate(&connection) {
        Ok(identity) => identity,
        Err(error) => {
            reject(error.to_string());
            if let (IdentityError::UnknownNode { node, region, zone }, Some(handler)) = (error, shared.handler.get()) {
                handler.on_unknown_peer(&Peer { node, region, zone }, address.ip()).await;
            }
            return None;
        }
    };
    let received = match connection.accept_bi().await {
        Ok((send, receive)) => hello::read(receive, Hello::decode).await.map(|hello| (send, hello)),
        Err(_) => None,
    };
    let Some((send, (hello, feature_version))) = received else {
        match connection.close_reason() {
            // The other side has refused this node.
            Some(error) => shared.record_refusal(address, describe_close(&error)),
            None => reject("malformed hello".to_owned()),
        }
        return None;
    };
    let found = shared.identity.node;
    if hello.expected != found {
        reject(IdentityError::WrongNode { expected: hello.expected, found }.to_string());
        return None;
    }
    if liveness::has_other_live_process(shared.get_or_create_slot(identity.node), hello.boot_id, address).await {
        reject(IdentityError::AlreadyRunning(identity.node).to_string());
        return None;
    }
    // A node that sends no feature version would reject a welcome that has one.
    hello::write(send, encode_welcome(shared.boot_id), feature_version.and(Some(shared.feature_version))).await?;
    let slot = shared.get_or_create_slot(identity.node).select(hello.is_bulk);
    let dialler = identity.node;
    Some((slot, identity, PeerConnection { connection, boot_id: hello.boot_id, dialler, feature_version }))
}

/// Handles the streams of a connection until it ends, then waits for the running handlers.
pub(super) async fn serve_connection(shared: Arc<LinkState>, slot: Arc<PeerSlot>, peer: Peer, connection: Connection) {
    let peer = Arc::new(peer);
    let mut tasks = JoinSet::new();
    let mut admission = shared.admission.subscribe();
    // The admission policy may have changed since the handshake.
    admission.mark_changed();
    let error = loop {
        let stream = tokio::select! {
            biased;
            Ok(()) = admission.changed() => {
                if let Err(error) = shared.authenticate(&connection) {
                    refuse(&connection, &error.to_string());
                }
                continue;
            }
            Some(result) = tasks.join_next(), if !tasks.is_empty() => {
                log_panic(result);
                continue;
            }
            stream = connection.accept_bi() => stream,
        };
        match stream {
            Ok((send, receive)) => {
                let shared = shared.clone();
                let slot = slot.clone();
                let peer = peer.clone();
                tasks.spawn(async move { serve_stream(&shared, slot, &peer, send, receive).await });
            }
            Err(error) => break error,
        }
    };
    slot.on_connection_lost(&connection, describe_close(&error));
    // A handler always runs to its end, even if its caller is gone.
    while let Some(result) = tasks.join_next().await {
        log_panic(result);
    }
}

/// Reads the stream's header (call or stream, and the service) and runs the handler, unless the service is at its
/// limit.
async fn serve_stream(shared: &LinkState, slot: Arc<PeerSlot>, peer: &Peer, send: SendStream, mut receive: RecvStream) {
    let mut decoder = Decoder::default();
    let send = SendHalf::new(send);
    let header = timeout(REQUEST_TIMEOUT, stream::read(&mut decoder, &mut receive, Decoder::next_header)).await;
    let header = match header {
        Ok(Ok(Some(header))) => header,
        Ok(Ok(None) | Err(ReadError::Frame(_))) => return reject_malformed(&slot, send, receive),
        Ok(Err(ReadError::Stream(_))) | Err(_) => return send.reset(CloseCode::Abandoned),
    };
    let limits = &shared.service_limits[&header.service()];
    let Ok(_permit) = limits.calls.try_acquire() else {
        shared.overloaded.fetch_add(1, Ordering::Relaxed);
        return refuse_stream(header, send, receive).await;
    };
    let Some(handler) = shared.handler.get() else {
        return refuse_stream(header, send, receive).await;
    };
    match header {
        StreamHeader::Stream(service) => {
            let stream = QuicStream::new(slot, send.into_inner(), receive, decoder);
            handler.handle_stream(peer, service, Box::new(stream)).await;
        }
        StreamHeader::Call(service) => {
            let handled = handle_call(limits, &**handler, &slot, peer, service, decoder, &mut receive).await;
            match handled {
                Ok(response) => {
                    if let CallResponse::Success(response) = &response {
                        slot.count_sent(response.len());
                        stream::consume_end(&mut receive);
                    }
                    send_response(send, response).await;
                }
                Err(ReadError::Frame(_)) => reject_malformed(&slot, send, receive),
                Err(ReadError::Stream(_)) => send.reset(CloseCode::Abandoned),
            }
        }
    }
}

fn reject_malformed(slot: &PeerSlot, send: SendHalf, mut receive: RecvStream) {
    slot.count_malformed();
    send.reset(CloseCode::Malformed);
    let _ = receive.stop(CloseCode::Malformed.into());
}

async fn refuse_stream(header: StreamHeader, send: SendHalf, mut receive: RecvStream) {
    let _ = receive.stop(CloseCode::Abandoned.into());
    match header {
        StreamHeader::Call(_) => send_response(send, CallResponse::Refused).await,
        StreamHeader::Stream(_) => send.reset(CloseCode::Abandoned),
    }
}

/// The outcome of reserving memory for a request of the announced size.
enum BodyReservation<'a> {
    Granted(SemaphorePermit<'a>),
    TooLarge { size_bytes: usize },
}

/// Reads a request once the service has memory for it, and runs the handler. An oversized request is not read.
async fn handle_call(
    limits: &ServiceLimits,
    handler: &dyn LinkHandler,
    slot: &PeerSlot,
    peer: &Peer,
    service: Service,
    mut decoder: Decoder,
    receive: &mut RecvStream,
) -> Result<CallResponse, ReadError> {
    let reserving = async {
        let announced = stream::read(&mut decoder, receive, |decoder| decoder.peek_length()).await;
        let size_bytes = match announced {
            Ok(size_bytes) => size_bytes.ok_or(FrameError::Malformed)?,
            Err(ReadError::Frame(FrameError::TooLarge { size_bytes })) => {
                return Ok(BodyReservation::TooLarge { size_bytes });
            }
            Err(error) => return Err(error),
        };
        let kib = u32::try_from(size_bytes / 1024).unwrap_or(u32::MAX);
        Ok(BodyReservation::Granted(limits.body_kib.acquire_many(kib).await.expect("semaphore is never closed")))
    };
    let reservation = timeout(REQUEST_TIMEOUT, reserving).await.unwrap_or(Err(ReadError::Stream(None)))?;
    let _permits = match reservation {
        BodyReservation::Granted(permits) => permits,
        BodyReservation::TooLarge { size_bytes } => {
            slot.count_malformed();
            let _ = receive.stop(CloseCode::Malformed.into());
            return Ok(CallResponse::TooLarge { size_bytes });
        }
    };
    let timeouts = (Instant::now() + REQUEST_TIMEOUT, REQUEST_TIMEOUT);
    let request = stream::read_with_idle_timeout(&mut decoder, receive, Decoder::next_frame, timeouts).await?;
    let request = request.ok_or(FrameError::Malformed)?;
    slot.count_received(request.len());
    let response = match service {
        Service::Archive => {
            compat::serve_call(request, |request| handler.handle_call(peer, Service::Call, request)).await
        }
        _ => handler.handle_call(peer, service, request).await,
    };
    Ok(match response {
        Some(response) if response.len() > FRAME_BYTES_MAX => CallResponse::TooLarge { size_bytes: response.len() },
        Some(response) => CallResponse::Success(response),
        None => CallResponse::Refused,
    })
}

async fn send_response(mut send: SendHalf, response: CallResponse) {
    let mut header = BytesMut::with_capacity(1 + LENGTH_BYTES + COPY_BYTES_MAX);
    let body = match response {
        CallResponse::Success(body) => {
            header.extend_from_slice(&[0]);
            header.extend_from_slice(&encode_length(&body));
            body
        }
        CallResponse::Refused => {
            header.extend_from_slice(&[1]);
            Bytes::new()
        }
        CallResponse::TooLarge { size_bytes } => {
            header.extend_from_slice(&[2]);
            header.extend_from_slice(&u32::try_from(size_bytes).unwrap_or(u32::MAX).to_be_bytes());
            Bytes::new()
        }
    };
    send.prioritise(body.len());
    if send.write_with_idle_timeout(header, body, REQUEST_TIMEOUT).await {
        send.finish();
    }
}
