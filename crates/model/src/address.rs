//! Network addresses as written in a cluster's description: an IP address or a name, and a port.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

/// Maximum length of a DNS name in bytes.
const NAME_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// An IP address, or a DNS name that is resolved for each connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Host {
    Ip(IpAddr),
    /// A DNS name, in lower case.
    Name(String),
}

/// A host and a port: `10.1.0.11:7400`, `[2001:db8::11]:7400` or `eu-1.example.com:7400`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Address {
    pub host: Host,
    pub port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The host is neither an IP address nor a DNS name.
    #[error("'{0}' is neither an IP address nor a host name")]
    Host(String),
    /// The port is missing or not a number.
    #[error("'{0}' is not an address: a host and a port are needed, such as 10.1.0.11:7400")]
    Port(String),
}

impl FromStr for Host {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let unbracketed = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
        if let Ok(ip) = unbracketed.parse() {
            return Ok(Self::Ip(ip));
        }
        let is_label = |label: &str| {
            !label.is_empty()
                && label.len() <= LABEL_BYTES_MAX
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
                && !label.starts_with('-')
                && !label.ends_with('-')
        };
        // Rejects mistyped IPv4 addresses, which could not be resolved as a name.
        let has_letter = text.bytes().any(|byte| byte.is_ascii_alphabetic());
        if has_letter && text.len() <= NAME_BYTES_MAX && text.split('.').all(is_label) {
            Ok(Self::Name(text.to_ascii_lowercase()))
        } else {
            Err(AddressError::Host(text.to_owned()))
        }
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(address.into());
        }
        let (host, port) = text.rsplit_once(':').ok_or_else(|| AddressError::Port(text.to_owned()))?;
        let port = port.parse().map_err(|_| AddressError::Port(text.to_owned()))?;
        Ok(Self { host: host.parse()?, port })
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self { host: Host::Ip(address.ip()), port: address.port() }
    }
}

impl Address {
    /// Returns the socket address, or `None` if the host name must be resolved first.
    pub fn socket_address(&self) -> Option<SocketAddr> {
        match self.host {
            Host::Ip(ip) => Some(SocketAddr::new(ip, self.port)),
            Host::Name(_) => None,
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(ip) => ip.fmt(f),
            Self::Name(name) => f.write_str(name),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.socket_address() {
            Some(address) => address.fmt(f),
            None => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

impl TryFrom<String> for Host {
    type Error = AddressError;
    fn try_from(text: String) -> Result<Self, AddressError> {
        text.parse()
    }
}
impl TryFrom<String> for Address {
    type Error = AddressError;
    fn try_from(text: String) -> Result<Self, AddressError> {
        text.parse()
    }
}
impl From<Host> for String {
    fn from(host: Host) -> Self {
        host.to_string()
    }
}
impl From<Address> for String {
    fn from(address: Address) -> Self {
        address.to_string()
    }
}

/// Returns the address at which a socket bound to `bound` is reached locally: `0.0.0.0` and `::` become loopback.
pub fn loopback_if_unspecified(bound: SocketAddr) -> SocketAddr {
    match bound.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => (std::net::Ipv4Addr::LOCALHOST, bound.port()).into(),
        IpAddr::V6(ip) if ip.is_unspecified() => (std::net::Ipv6Addr::LOCALHOST, bound.port()).into(),
        _ => bound,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_address_round_trips_through_text() {
        for text in ["10.1.0.11:7400", "[2001:db8::11]:7400", "eu-1.example.com:7400", "node_1:1"] {
            assert_eq!(text.parse::<Address>().unwrap().to_string(), text);
        }
        assert_eq!("EU-1.Example.com:7400".parse::<Address>().unwrap().to_string(), "eu-1.example.com:7400");
        assert_eq!("[::1]".parse::<Host>().unwrap(), "::1".parse().unwrap());
    }

    #[test]
    fn malformed_addresses_are_rejected() {
        for text in
            ["", "10.1.0.11", "10.1.0.300:7400", "eu 1:7400", "eu-1:port", "eu-1:70000", ":7400", "a..b:1", "-a:1"]
        {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
        for text in ["", "10.1.0.300", "https://eu-1", "eu-1/", "2001:db8::zz"] {
            assert!(text.parse::<Host>().is_err(), "{text}");
        }
    }
}
