//! Typed requests between nodes. A topic defines a [`Call`], and registers its handler in [`CallRegistry`].

use bytes::Bytes;
use futures::future::BoxFuture;
use model::codec::{decode, encode};
use model::{NodeId, RegionId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use transport::{Link, LinkError, Peer, Service};

/// A request to another node.
pub trait Call: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The unique name, which is part of the wire format.
    const NAME: &'static str;
    const TIMEOUT: Duration = Duration::from_secs(5);
    /// Whether nodes of other regions may send it. Its handler then has to enforce residency itself.
    const CROSSES_REGIONS: bool = false;
    const SERVICE: Service = Service::Call;
    type Response: Serialize + DeserializeOwned + Send;
}

type CallHandler = Box<dyn Fn(Peer, &[u8]) -> Option<BoxFuture<'static, Option<Bytes>>> + Send + Sync>;

/// The handlers of a node.
pub struct CallRegistry {
    region: RegionId,
    handlers: BTreeMap<&'static str, CallHandler>,
}

impl CallRegistry {
    pub const fn new(region: RegionId) -> Self {
        Self { region, handlers: BTreeMap::new() }
    }

    /// Registers the handler of a request. It returns `None` to refuse it, and must then have done nothing.
    pub fn register<T, C, F>(&mut self, topic: &Arc<T>, handle: fn(Arc<T>, Peer, C) -> F)
    where
        T: Send + Sync + 'static,
        C: Call,
        F: Future<Output = Option<C::Response>> + Send + 'static,
    {
        let topic = Arc::clone(topic);
        let region = self.region;
        let handler: CallHandler = Box::new(move |peer, request| {
            let request = decode(request).ok().filter(|_| C::CROSSES_REGIONS || peer.region == region)?;
            let future = handle(Arc::clone(&topic), peer, request);
            Some(Box::pin(async move { future.await.map(|response| encode(&response).into()) }))
        });
        assert!(self.handlers.insert(C::NAME, handler).is_none(), "duplicate call name '{}'", C::NAME);
    }

    /// Serves a request: its name, a zero byte, and its encoding.
    pub async fn dispatch(&self, peer: &Peer, request: &[u8]) -> Option<Bytes> {
        let (name, rest) = request.split_at(request.iter().position(|byte| *byte == 0)?);
        self.handlers.get(str::from_utf8(name).ok()?)?(peer.clone(), &rest[1..])?.await
    }
}

pub(crate) fn encode_frame<C: Call>(request: &C) -> Bytes {
    [C::NAME.as_bytes(), &[0], &encode(request)].concat().into()
}

/// Sends a request to another node. It works before this node has started.
pub async fn send<C: Call>(link: &dyn Link, to: NodeId, request: &C) -> Result<C::Response, LinkError> {
    decode(&link.call(to, C::SERVICE, encode_frame(request), C::TIMEOUT).await?).map_err(|_| LinkError::Closed(to))
}

/// Returns whether it is certain that a failed request has done nothing.
pub const fn is_not_executed(error: &LinkError) -> bool {
    matches!(error, LinkError::Unreachable(_) | LinkError::Refused(_))
}
