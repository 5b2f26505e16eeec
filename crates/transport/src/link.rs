//! The network interface of a node, independent of the underlying protocol.

use async_trait::async_trait;
use bytes::Bytes;
use model::{NodeId, RegionId};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Maximum size in bytes of a frame and of a call's body, in either direction.
pub const FRAME_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The service that a call or stream is for. Its number is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u8)]
pub enum Service {
    /// Raft messages of a group (calls).
    Raft = 1,
    /// Raft snapshots, file by file (streams).
    Snapshot = 2,
    /// Commands forwarded to a group's leader (calls).
    Propose = 3,
    /// Commands of other regions, for tables that are written here (calls).
    Home = 4,
    /// Changes of another region (streams), and snapshots of its partitions (calls).
    Pull = 5,
    /// The archive of events (streams).
    Archive = 6,
    /// Requests of topics, each named by its type (calls).
    Call = 7,
    /// Requests of clients, for a node that has their tenant (calls). They may wait long, so they have their own limit.
    Forward = 8,
    /// The bytes of recordings (streams). Over QUIC they have a connection of their own.
    Blob = 9,
}

/// The node at the other end, taken from its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub node: NodeId,
    pub region: RegionId,
    /// The node's security zone.
    pub zone: String,
}

/// An error in a call or a stream. After `Unreachable` the request was not executed. The same is true after `Refused`
/// if the service refuses before it does anything. After the other errors it may have been executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// There is no connection, and nothing was sent.
    #[error("node {0} is unreachable")]
    Unreachable(NodeId),
    /// The response did not arrive in time.
    #[error("node {0} did not respond in time")]
    Timeout(NodeId),
    /// The connection broke, or the other side closed the stream.
    #[error("the connection to node {0} was lost")]
    Closed(NodeId),
    /// The other side refuses this service to this peer.
    #[error("node {0} refused the request")]
    Refused(NodeId),
    /// A frame is longer than [`FRAME_BYTES_MAX`].
    #[error("a frame of {size_bytes} bytes is too large")]
    TooLarge {
        /// The announced size.
        size_bytes: usize,
    },
}

/// The network of a node.
#[async_trait]
pub trait Link: Send + Sync + 'static {
    /// Sends a request and waits for the response. `idle_timeout` limits the time without progress, so the time in
    /// which the bytes of a large request or response keep arriving does not count.
    async fn call(
        &self,
        to: NodeId,
        service: Service,
        request: Bytes,
        idle_timeout: Duration,
    ) -> Result<Bytes, LinkError>;

    /// Opens a stream of frames in both directions.
    async fn open_stream(&self, to: NodeId, service: Service) -> Result<Box<dyn FrameStream>, LinkError>;

    /// Connects to all peers, and returns a reason for each one whose feature version is incompatible.
    async fn find_version_mismatches(&self) -> Vec<String> {
        Vec::new()
    }

    /// Sets the handler for incoming calls and streams. Called once, before anything can arrive.
    fn serve(&self, handler: Arc<dyn LinkHandler>);

    /// Closes every connection and notifies the other side.
    async fn close(&self);
}

/// A stream of frames, in order, with flow control. Dropping it closes both directions.
#[async_trait]
pub trait FrameStream: Send {
    /// Sends a frame. Waits while the receiver is behind.
    async fn send(&mut self, frame: Bytes) -> Result<(), LinkError>;
    /// Returns the next frame, or `None` when the other side has finished. Cancel-safe.
    async fn receive(&mut self) -> Result<Option<Bytes>, LinkError>;
    /// Splits the stream into halves that can wait independently.
    fn split(self: Box<Self>) -> (Box<dyn FrameSink>, Box<dyn FrameSource>);
}

/// The sending half of a stream.
#[async_trait]
pub trait FrameSink: Send {
    /// Sends a frame. Waits while the receiver is behind.
    async fn send(&mut self, frame: Bytes) -> Result<(), LinkError>;
}

/// The receiving half of a stream.
#[async_trait]
pub trait FrameSource: Send {
    /// Returns the next frame, or `None` when the other side has finished. Cancel-safe.
    async fn receive(&mut self) -> Result<Option<Bytes>, LinkError>;
}

/// Handles incoming calls and streams.
#[async_trait]
pub trait LinkHandler: Send + Sync + 'static {
    /// Returns the response to a call, or `None` to refuse it.
    async fn handle_call(&self, peer: &Peer, service: Service, request: Bytes) -> Option<Bytes>;
    /// Serves a stream until it ends.
    async fn handle_stream(&self, peer: &Peer, service: Service, stream: Box<dyn FrameStream>);
    /// Called when a connection is refused because the peer has a certificate from the cluster's authority, but the
    /// cluster's description does not have it in that region and zone.
    async fn on_unknown_peer(&self, _peer: &Peer, _address: IpAddr) {}
}
