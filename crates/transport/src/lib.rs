//! Authenticated links between nodes: QUIC, mutual TLS, identities, framing, flow control.
//!
//! Read the trait [`Link`] first: it makes calls and opens streams, which a [`LinkHandler`] at the other end serves.
//! [`QuicLink`] implements it for production, [`MemoryLink`] for the simulator. [`CertificateAuthority`] is the CA of a cluster.
//!
//! A peer's node, region and zone are taken from its certificate, never from its messages.

pub mod authority;
pub mod certificate;
mod expiry;
mod frame;
pub mod identity;
pub mod join;
pub mod link;
pub mod memory;
pub mod quic;

/// Entry points for fuzzing code that otherwise only a connection reaches.
#[cfg(fuzzing)]
pub mod fuzz {
    pub use crate::frame::fuzz as frames;
}

pub use authority::{AuthorityError, CertificateAuthority, IssuedCertificate, SubjectKey};
pub use expiry::earliest_expiry_ms;
pub use identity::{IdentityError, NodeIdentity, is_cluster_member};
pub use link::{FRAME_BYTES_MAX, FrameSink, FrameSource, FrameStream, Link, LinkError, LinkHandler, Peer, Service};
pub use memory::{MemoryLink, MemoryNetwork, NetworkConditions, PathQuality};
pub use quic::{AdmissionPolicy, PeerStatus, QuicError, QuicLink, QuicOptions, QuicStatus};
