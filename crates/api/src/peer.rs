//! The address from which a request came.

use std::net::IpAddr;

/// The client's address, set by the server: that of the connection's peer, or the one that a trusted proxy reports.
#[derive(Clone, Copy, Debug)]
pub struct Peer(pub IpAddr);
