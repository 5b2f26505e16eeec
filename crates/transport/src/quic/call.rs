//! The calling side of a request. It times out only without progress: with a fixed timeout for any size, a slow link
//! would retry the start of the same large request forever.

use super::slot::PeerSlot;
use super::stream::{self, COPY_BYTES_MAX, ReadError, SMALL_BYTES_MAX, SendHalf};
use crate::frame::{CallResponse, Decoder, LENGTH_BYTES, STREAM_HEADER_BYTES, StreamHeader, encode_length};
use crate::link::{LinkError, Service};
use bytes::{Bytes, BytesMut};
use quinn::{Connection, RecvStream, SendStream};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// A new stream to another node.
pub(super) struct OpenStream {
    pub(super) slot: Arc<PeerSlot>,
    pub(super) connection: Connection,
    pub(super) send: SendStream,
    pub(super) receive: RecvStream,
}

/// Sends a request and reads its response. Never returns `Unreachable`, because the request may have been sent.
pub(super) async fn exchange(
    OpenStream { slot, connection, send, mut receive }: OpenStream,
    service: Service,
    request: Bytes,
    (mut deadline, idle_timeout): (Instant, Duration),
) -> Result<Bytes, LinkError> {
    let to = slot.node();
    let size_bytes = request.len();
    let mut decoder = Decoder::default();
    let acknowledged = (size_bytes > SMALL_BYTES_MAX).then(|| send.stopped());
    // If this future is dropped midway, the other side sees a reset instead of a truncated request.
    let mut send = SendHalf::new(send);
    send.prioritise(size_bytes);
    let mut header = BytesMut::with_capacity(STREAM_HEADER_BYTES + LENGTH_BYTES + size_bytes.min(COPY_BYTES_MAX));
    header.extend_from_slice(&StreamHeader::Call(service).encode());
    header.extend_from_slice(&encode_length(&request));
    let writing = send.write(header, request);
    let written = match acknowledged {
        Some(_) => await_while_acked(&connection, idle_timeout, writing).await,
        None => timeout_at(deadline, writing).await.ok(),
    };
    written.ok_or(LinkError::Timeout(to))?.map_err(|_| LinkError::Closed(to))?;
    send.finish();
    slot.count_sent(size_bytes);
    if let Some(acknowledged) = acknowledged {
        // The response may begin before the acknowledgement, which QUIC delays.
        let responded = stream::read(&mut decoder, &mut receive, |decoder| Ok((!decoder.is_empty()).then_some(())));
        tokio::select! {
            biased;
            _ = responded => {}
            acked = await_while_acked(&connection, idle_timeout, acknowledged) => drop(acked.ok_or(LinkError::Timeout(to))?),
        }
        deadline = Instant::now() + idle_timeout;
    }
    match stream::read_with_idle_timeout(&mut decoder, &mut receive, Decoder::next_response, (deadline, idle_timeout))
        .await
    {
        Ok(Some(CallResponse::Success(response))) => {
            stream::consume_end(&mut receive);
            slot.count_received(response.len());
            Ok(response)
        }
        Ok(Some(CallResponse::Refused)) => Err(LinkError::Refused(to)),
        Ok(Some(CallResponse::TooLarge { size_bytes })) => Err(LinkError::TooLarge { size_bytes }),
        Err(ReadError::Stream(None)) => Err(LinkError::Timeout(to)),
        Ok(None) | Err(_) => Err(LinkError::Closed(to)),
    }
}

/// Awaits `work`, and gives up once the peer has acknowledged nothing for `idle_timeout`. `quinn` counts
/// acknowledgements only per connection, which is enough: a peer that does not read a request resets its stream after a
/// timeout.
async fn await_while_acked<T>(
    connection: &Connection,
    idle_timeout: Duration,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    loop {
        let before = connection.stats().frame_rx.acks;
        match timeout(idle_timeout, &mut work).await {
            Err(_) if connection.stats().frame_rx.acks > before => {}
            result => return result.ok(),
        }
    }
}
