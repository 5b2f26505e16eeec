//! The address from which a request came.

use crate::problem::Problem;
use std::net::IpAddr;

/// The client's address, set by the server: the connection's peer address, or the address that a trusted proxy reports.
#[derive(Clone, Copy, Debug)]
pub struct ClientAddress(pub IpAddr);

/// The extension that the server sets instead of [`ClientAddress`] if a trusted proxy's request is not served as a client's.
#[derive(Clone)]
pub(crate) enum NoClientAddress {
    /// The proxy names no client, as in its health checks. Only routes that need a caller fail with the problem.
    NotReported(Problem),
    /// Every route fails with the problem.
    Rejected(Problem),
}
