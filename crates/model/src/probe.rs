//! The addresses from which a node's probes call its own API.
//!
//! They are in the discard prefix `100::/64` (RFC 6666), and the API's server refuses clients that have one. So an
//! audit log entry with such an address is certainly the node's own.

use std::net::{IpAddr, Ipv6Addr};

/// The address to which the probes' sessions are bound.
pub const ADDRESS: IpAddr = IpAddr::V6(Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 0));
/// The address from which probes try sessions that are bound to [`ADDRESS`].
pub const OTHER_ADDRESS: IpAddr = IpAddr::V6(Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 1));

pub fn is_probe(address: IpAddr) -> bool {
    address == ADDRESS || address == OTHER_ADDRESS
}
