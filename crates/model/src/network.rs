//! IP networks in CIDR notation.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// A network, such as `10.1.0.0/16`, or a single address. The fields are a stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    address: IpAddr,
    prefix: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be an IP address such as 10.1.2.3, or a network such as 10.1.0.0/16")]
pub struct ParseNetworkError;

impl Network {
    /// Parses a network whose prefix length is required.
    pub fn parse_cidr(text: &str) -> Option<Self> {
        text.parse().ok().filter(|_| text.contains('/'))
    }

    /// Returns the address as it was written, and the length of the prefix in bits.
    pub const fn parts(self) -> (IpAddr, u8) {
        (self.address, self.prefix)
    }

    /// Returns whether an address is in the network. An IPv4 network contains no IPv6 address, not even a mapped one.
    pub fn contains(self, address: IpAddr) -> bool {
        IpNet::new(self.address, self.prefix).is_ok_and(|network| network.contains(&address))
    }
}

impl FromStr for Network {
    type Err = ParseNetworkError;
    fn from_str(text: &str) -> Result<Self, ParseNetworkError> {
        // The parser of `ipnet` differs from that of addresses: it accepts `010.0.0.0/8` and refuses `10.0.0.0/008`.
        let network = match text.split_once('/') {
            Some((address, prefix)) => {
                address.parse().ok().zip(prefix.parse().ok()).and_then(|(ip, prefix)| IpNet::new(ip, prefix).ok())
            }
            None => text.parse::<IpAddr>().ok().map(IpNet::from),
        };
        network.map(|network| Self { address: network.addr(), prefix: network.prefix_len() }).ok_or(ParseNetworkError)
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix)
    }
}
