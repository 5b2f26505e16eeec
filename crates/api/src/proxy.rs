//! Trusted proxies: their configuration, and the client that they report.
//!
//! Each proxy is trusted for one mechanism only. It passes the others on as the client sent them.

pub(crate) mod header;
pub(crate) mod protocol;

use header::{Hop, ProxyHeader};
use http::HeaderMap;
use model::network::Network;
use serde::Deserialize;
use std::net::IpAddr;

/// The length of the shortest prefix of a trusted network: that of `10.0.0.0/8` and `fd00::/8`.
const PREFIX_BITS_MIN: u8 = 8;

/// The networks of the proxies that may report a client's address: the section `[api.proxies]`. None by default.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "ProxiesConfig")]
pub struct TrustedProxies(Vec<(Network, ProxyMechanism)>);

/// The way in which a proxy reports its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProxyMechanism {
    /// The PROXY protocol, once for each connection.
    ProxyProtocol,
    /// A header of each request.
    Header(ProxyHeader),
}

/// The reason why a request from a trusted proxy has no client address. It names no proxy, because clients read it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientAddressError {
    /// The connection has no PROXY protocol header, or one without an address.
    #[error(
        "the proxy reported no client address: make it send the PROXY protocol, or correct `api.proxies` in the \
         node's configuration"
    )]
    NoSource,
    /// The request lacks the header.
    #[error(
        "the proxy reported no client address: make it send {0}, or correct `api.proxies` in the node's configuration"
    )]
    MissingHeader(ProxyHeader),
    /// The header has `unknown` or an obfuscated identifier in the client's place.
    #[error("the proxy hides the client's address: make it send an IP address in {0}")]
    Hidden(ProxyHeader),
    /// The header has this malformed element in a place that a trusted proxy wrote.
    #[error("the proxy sent a malformed {0} ('{1}'): make it send the client's IP address")]
    Malformed(ProxyHeader, String),
    /// The header leads to a proxy that does not write it.
    #[error("{0} names a proxy that `api.proxies` lists with another mechanism: use one header along the whole chain")]
    MixedMechanisms(ProxyHeader),
}

impl TrustedProxies {
    /// Returns whether a trusted network is wider than /16 (IPv6: /48), and so probably includes clients, which could
    /// then claim any address.
    pub fn has_wide_network(&self) -> bool {
        self.0
            .iter()
            .map(|(network, _)| network.parts())
            .any(|(address, prefix)| prefix < if address.is_ipv4() { 16 } else { 48 })
    }

    /// Returns whether a connection from this address must begin with the PROXY protocol.
    pub fn uses_proxy_protocol(&self, address: IpAddr) -> bool {
        self.mechanism(address.to_canonical()) == Some(ProxyMechanism::ProxyProtocol)
    }

    /// Returns the mechanism of the proxy at a canonical address; `None` if there is no trusted proxy.
    pub(crate) fn mechanism(&self, address: IpAddr) -> Option<ProxyMechanism> {
        self.0.iter().find(|(network, _)| network.contains(address)).map(|(_, mechanism)| *mechanism)
    }

    /// Returns the client of a request from a proxy that is trusted to write `header`: the last hop that is no such
    /// proxy, or the first hop if all are. Anything before that hop comes from the client, and is not even parsed.
    pub fn client_address(&self, header: ProxyHeader, headers: &HeaderMap) -> Result<IpAddr, ClientAddressError> {
        let mut client = Err(ClientAddressError::MissingHeader(header));
        for hop in header.hops(headers) {
            let address = match hop {
                Hop::Address(address) => address,
                Hop::Hidden => return Err(ClientAddressError::Hidden(header)),
                Hop::Malformed(element) => return Err(ClientAddressError::Malformed(header, element)),
            };
            match self.mechanism(address) {
                None => return Ok(address),
                Some(mechanism) if mechanism == ProxyMechanism::Header(header) => client = Ok(address),
                Some(_) => return Err(ClientAddressError::MixedMechanisms(header)),
            }
        }
        client
    }
}

/// The keys of `[api.proxies]`.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a section: [api.proxies]")]
struct ProxiesConfig {
    /// The proxies that send the PROXY protocol, version 1 or 2.
    proxy_protocol: Vec<String>,
    /// The proxies that set the header `Forwarded`.
    forwarded: Vec<String>,
    /// The proxies that set the header `X-Forwarded-For`.
    x_forwarded_for: Vec<String>,
}

impl TryFrom<ProxiesConfig> for TrustedProxies {
    type Error = String;

    fn try_from(lists: ProxiesConfig) -> Result<Self, String> {
        let lists = [
            ("proxy_protocol", ProxyMechanism::ProxyProtocol, lists.proxy_protocol),
            ("forwarded", ProxyMechanism::Header(ProxyHeader::Forwarded), lists.forwarded),
            ("x_forwarded_for", ProxyMechanism::Header(ProxyHeader::XForwardedFor), lists.x_forwarded_for),
        ];
        let mut proxies: Vec<(Network, ProxyMechanism)> = Vec::new();
        for (key, mechanism, texts) in lists {
            for text in texts {
                let invalid = |reason: String| format!("api.proxies.{key}: '{text}' {reason}");
                let network = parse_trusted_network(&text).map_err(invalid)?;
                let overlapping = proxies.iter().find(|(other, other_mechanism)| {
                    *other_mechanism != mechanism && networks_overlap(network, *other)
                });
                if let Some((other, _)) = overlapping {
                    return Err(invalid(format!("overlaps {other} of another key: list a proxy under one key only")));
                }
                proxies.push((network, mechanism));
            }
        }
        Ok(Self(proxies))
    }
}

/// Parses a network, and refuses one that would trust more or less than its author probably means.
fn parse_trusted_network(text: &str) -> Result<Network, String> {
    let network = text.parse::<Network>().map_err(|error| error.to_string())?;
    let (address, prefix) = network.parts();
    let (bits, trailing_zeros) = match address {
        IpAddr::V4(address) => (32, address.to_bits().trailing_zeros()),
        IpAddr::V6(address) => (128, address.to_bits().trailing_zeros()),
    };
    if prefix < PREFIX_BITS_MIN || address.is_unspecified() {
        return Err(format!(
            "is not a proxy's network: list only the proxies (/{PREFIX_BITS_MIN} or narrower), because every machine \
             in the list can claim any client address"
        ));
    }
    if address.to_canonical() != address {
        return Err(format!("is a mapped IPv4 address: write it as {}", address.to_canonical()));
    }
    if trailing_zeros + u32::from(prefix) < bits {
        return Err(format!("has bits set after its prefix: write {address} for one proxy, or the network's address"));
    }
    Ok(network)
}

fn networks_overlap(left: Network, right: Network) -> bool {
    left.contains(right.parts().0) || right.contains(left.parts().0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;
    use proptest::prelude::*;
    use serde_json::{Value, json};

    fn parse(section: Value) -> Result<TrustedProxies, String> {
        serde_json::from_value(section).map_err(|error| error.to_string())
    }

    fn resolve_client(header: ProxyHeader, lines: &[&[u8]]) -> Result<IpAddr, ClientAddressError> {
        let section = json!({
            "proxy_protocol": ["10.0.0.1"], "forwarded": ["10.1.0.0/16"], "x_forwarded_for": ["10.2.0.0/16", "fd00::/8"]
        });
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(header.name(), HeaderValue::from_bytes(line).unwrap());
        }
        parse(section).unwrap().client_address(header, &headers)
    }

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn forwarded_client_address_is_rightmost_untrusted_hop() {
        let client = |lines: &[&[u8]]| resolve_client(ProxyHeader::XForwardedFor, lines);
        let expected = Ok(address("192.0.2.1"));
        assert_eq!(client(&[b"192.0.2.1"]), expected);
        assert_eq!(client(&[b"198.51.100.7, 10.2.0.9, 192.0.2.1, fd00::1, ::ffff:10.2.0.1"]), expected);
        assert_eq!(client(&[b"198.51.100.7", b"192.0.2.1, 10.2.0.1", b"10.2.0.2"]), expected);
        assert_eq!(client(&[b"10.2.0.1, 10.2.0.2"]), Ok(address("10.2.0.1")), "a client on a proxy's machine");
        assert_eq!(
            resolve_client(ProxyHeader::Forwarded, &[b"for=198.51.100.7, for=192.0.2.1", b"for=10.1.0.1"]),
            expected
        );
    }

    #[test]
    fn proxy_header_without_client_address_gives_specific_error() {
        let header = ProxyHeader::XForwardedFor;
        let client = |line: &str| resolve_client(header, &[line.as_bytes()]);
        assert_eq!(resolve_client(header, &[]), Err(ClientAddressError::MissingHeader(header)));
        assert_eq!(client("192.0.2.1, unknown, 10.2.0.1"), Err(ClientAddressError::Hidden(header)));
        assert_eq!(client("192.0.2.1, host, 10.2.0.1"), Err(ClientAddressError::Malformed(header, "host".into())));
        assert_eq!(client("192.0.2.1, "), Err(ClientAddressError::Malformed(header, String::new())));
        assert_eq!(client("192.0.2.1, 10.1.0.1"), Err(ClientAddressError::MixedMechanisms(header)));
        assert_eq!(client("192.0.2.1, 10.0.0.1"), Err(ClientAddressError::MixedMechanisms(header)));
    }

    #[test]
    fn overly_wide_or_ambiguous_proxy_config_is_rejected() {
        for (network, cause) in [
            ("0.0.0.0/0", "list only the proxies"),
            ("::/0", "list only the proxies"),
            ("128.0.0.0/1", "list only the proxies"),
            ("2000::/3", "list only the proxies"),
            ("0.0.0.0", "list only the proxies"),
            ("::ffff:10.0.0.1", "write it as 10.0.0.1"),
            ("10.1.0.5/16", "write 10.1.0.5 for one proxy"),
            ("fd00::1/64", "write fd00::1 for one proxy"),
            ("proxy.example.com", "must be an IP address"),
            ("10.1.0.5:443", "must be an IP address"),
        ] {
            let error = parse(json!({"forwarded": [network]})).unwrap_err();
            assert!(error.contains(&format!("api.proxies.forwarded: '{network}'")) && error.contains(cause), "{error}");
        }
        for (first, second) in [("10.0.0.0/8", "10.1.0.5"), ("10.1.0.5", "10.0.0.0/8")] {
            let error = parse(json!({"proxy_protocol": [first], "x_forwarded_for": [second]})).unwrap_err();
            assert!(error.contains("under one key only"), "{error}");
            assert!(parse(json!({"forwarded": [first, second]})).is_ok());
        }
        assert!(parse(json!({"x_real_ip": ["10.1.0.5"]})).unwrap_err().contains("x_forwarded_for"));
    }

    proptest! {
        #[test]
        fn client_cannot_spoof_its_address_in_proxy_headers(sent in r#"(for=|[",;\\= é]|10\.[12]\.0\.1|[ -~]){0,20}"#) {
            let appended = [
                (ProxyHeader::XForwardedFor, "192.0.2.1, 10.2.0.1"),
                (ProxyHeader::Forwarded, r#"for="192.0.2.1:80";host="a,\"b", for=10.1.0.1"#),
            ];
            for (header, proxy_suffix) in appended {
                let joined = format!("{sent}, {proxy_suffix}");
                prop_assert_eq!(resolve_client(header, &[joined.as_bytes()]), Ok(address("192.0.2.1")));
                prop_assert_eq!(resolve_client(header, &[sent.as_bytes(), proxy_suffix.as_bytes()]), Ok(address("192.0.2.1")));
            }
        }
    }
}
