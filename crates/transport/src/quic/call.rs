//! The calling side of a request. It times out only without progress: with a fixed timeout for any size, a slow link
//! would retry the start of the same large request forever.

use super::slot::Slot;
use super::stream::{self, COPY_BYTES_MAX, ReadError, SMALL_BYTES_MAX, SendHalf};
use crate::frame::{Decoder, LENGTH_BYTES, OPENING_BYTES, Opening, Response, length};
use crate::link::{LinkError, Service};
use bytes::{Bytes, BytesMut};
use quinn::{Connection, RecvStream, SendStream};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// A new stream to another node.
pub(super) struct Opened {
    pub(super) slot: Arc<Slot>,
    pub(super) connection: Connection,
    pub(super) send: SendStream,
    pub(super) receive: RecvStream,
}

/// Sends a request and reads its response. Never returns `Unreachable`, because the request may have been sent.
pub(super) async fn exchange(
    Opened { slot, connection, send, mut receive }: Opened,
    service: Service,
    request: Bytes,
    (mut end, silence): (Instant, Duration),
) -> Result<Bytes, LinkError> {
    let to = slot.node();
    let size_bytes = request.len();
    let mut decoder = Decoder::default();
    let acknowledged = (size_bytes > SMALL_BYTES_MAX).then(|| send.stopped());
    // If this future is dropped midway, the other side sees a reset instead of a truncated request.
    let mut send = SendHalf::new(send);
    send.prioritise(size_bytes);
    let mut head = BytesMut::with_capacity(OPENING_BYTES + LENGTH_BYTES + size_bytes.min(COPY_BYTES_MAX));
    head.extend_from_slice(&Opening::Call(service).encode());
    head.extend_from_slice(&length(&request));
    let writing = send.write(head, request);
    let written = match acknowledged {
        Some(_) => while_heard(&connection, silence, writing).await,
        None => timeout_at(end, writing).await.ok(),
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
            heard = while_heard(&connection, silence, acknowledged) => drop(heard.ok_or(LinkError::Timeout(to))?),
        }
        end = Instant::now() + silence;
    }
    match stream::read_unless_silent(&mut decoder, &mut receive, Decoder::next_response, (end, silence)).await {
        Ok(Some(Response::Done(response))) => {
            stream::read_end(&mut receive);
            slot.count_received(response.len());
            Ok(response)
        }
        Ok(Some(Response::Refused)) => Err(LinkError::Refused(to)),
        Ok(Some(Response::TooLarge { size_bytes })) => Err(LinkError::TooLarge { size_bytes }),
        Err(ReadError::Stream(None)) => Err(LinkError::Timeout(to)),
        Ok(None) | Err(_) => Err(LinkError::Closed(to)),
    }
}

/// Awaits `work`, and gives up once the peer has acknowledged nothing for `idle_timeout`. `quinn` counts
/// acknowledgements only per connection, which is enough: a peer that does not read a request resets its stream after a
/// timeout.
async fn while_heard<T>(connection: &Connection, silence: Duration, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    loop {
        let before = connection.stats().frame_rx.acks;
        match timeout(silence, &mut work).await {
            Err(_) if connection.stats().frame_rx.acks > before => {}
            done => return done.ok(),
        }
    }
}
