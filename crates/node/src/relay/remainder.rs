//! Relays a response that is too large for one frame: its node stores the remainder, and the other fetches it in
//! chunks.

use api::relay::{RelayError, RelayedResponse};
use bytes::Bytes;
use model::NodeId;
use model::codec::{decode, encode};
use parking_lot::Mutex;
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use transport::{FRAME_BYTES_MAX, Peer, Service};

/// Leaves room for the headers. The previous release reads no remainder, and gets nothing that needs one.
const UNSPLIT_BYTES_MAX: usize = FRAME_BYTES_MAX - (64 << 10);
/// Small enough not to hold up the other calls of a link.
const CHUNK_BYTES: usize = 4 << 20;
/// The header with the node that has the remainder, and the remainder's size.
const REMAINDER_HEADER: &str = "holdfast-remainder";

#[derive(Serialize, Deserialize)]
struct FetchChunk {
    request_id: u128,
}

impl Call for FetchChunk {
    const NAME: &'static str = "request-remainder";
    const TIMEOUT: Duration = api::limit::REQUEST_TIME_MAX;
    const SERVICE: Service = Service::Forward;
    type Response = Bytes;
}

/// The stored remainders, by request id. One that is not fetched is dropped when its request has timed out.
#[derive(Default)]
pub(super) struct Remainders(Mutex<BTreeMap<u128, Bytes>>);

impl Remainders {
    pub(super) fn split(
        self: &Arc<Self>,
        node: &Node,
        request_id: u128,
        mut response: RelayedResponse,
    ) -> RelayedResponse {
        if response.body_mut().len() > UNSPLIT_BYTES_MAX {
            let remainder = response.body_mut().split_off(CHUNK_BYTES);
            response.headers_mut().push((REMAINDER_HEADER.into(), encode(&(node.local.id, remainder.len()))));
            self.0.lock().insert(request_id, remainder);
            let remainders = Arc::clone(self);
            node.world.background.spawn(async move {
                tokio::time::sleep(FetchChunk::TIMEOUT).await;
                remainders.0.lock().remove(&request_id);
            });
        }
        response
    }

    fn take_chunk(&self, request_id: u128) -> Option<Bytes> {
        let mut remainders = self.0.lock();
        let mut remainder = remainders.remove(&request_id)?;
        let chunk = remainder.split_to(remainder.len().min(CHUNK_BYTES));
        remainders.extend((!remainder.is_empty()).then_some((request_id, remainder)));
        Some(chunk)
    }
}

pub(super) fn register(calls: &mut CallRegistry, remainders: &Arc<Remainders>) {
    calls.register(remainders, |store, _: Peer, fetch: FetchChunk| async move { store.take_chunk(fetch.request_id) });
}

/// Fetches the remainder of a response, if it has one.
pub(super) async fn fetch_remainder(
    node: &Node,
    request_id: u128,
    mut response: RelayedResponse,
) -> Result<RelayedResponse, RelayError> {
    let Some((_, header)) = response.headers_mut().pop_if(|(name, _)| name == REMAINDER_HEADER) else {
        return Ok(response);
    };
    let (holder, size_bytes): (NodeId, usize) = decode(&header).map_err(|_| RelayError::OutcomeUnknown)?;
    let mut body = Vec::from(std::mem::take(response.body_mut()));
    let end = body.len() + size_bytes;
    body.reserve_exact(size_bytes);
    while body.len() < end {
        body.extend_from_slice(
            &node.call(holder, &FetchChunk { request_id }).await.map_err(|_| RelayError::OutcomeUnknown)?,
        );
    }
    *response.body_mut() = body.into();
    Ok(response)
}
