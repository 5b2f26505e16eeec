//! Errors of a QUIC link, and the codes with which it closes connections and streams.

use crate::identity::{IdentityError, NodeIdentity};
use quinn::VarInt;
use std::io;
use std::net::SocketAddr;

/// The reason for closing a connection or stream, as sent to the other side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub(super) enum CloseCode {
    Closing = 0,
    Malformed = 1,
    Abandoned = 2,
    Rejected = 3,
    Replaced = 4,
}

impl From<CloseCode> for VarInt {
    fn from(code: CloseCode) -> Self {
        Self::from_u32(code as u32)
    }
}

/// An error in creating a link or replacing its certificate.
#[derive(Debug, thiserror::Error)]
pub enum QuicError {
    /// The certificate of this node is not valid PEM.
    #[error("the node's certificate cannot be read")]
    Certificate,
    /// The key is not valid PEM or belongs to another certificate.
    #[error("the node's private key cannot be read, or is not that of its certificate")]
    Key,
    /// An authority's certificate cannot be read, or there is none.
    #[error("the authority's certificate cannot be read")]
    Roots,
    /// The certificate does not name a node.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The new certificate belongs to another node.
    #[error("the new certificate is of '{0}'")]
    WrongIdentity(Box<NodeIdentity>),
    /// The TLS library returned an error.
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    /// The link cannot listen on the address.
    #[error("cannot listen on {address}: {error}")]
    Bind { address: SocketAddr, error: io::Error },
}
