//! The parsers of `Forwarded` (RFC 7239) and `X-Forwarded-For`.
//!
//! Both read from the right. Proxies append to what the client sent, so a parser that began on the left could be made
//! to take the proxy's element for a part of the client's, for example by an open quote.

use http::HeaderMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The number of bytes of a malformed element that an error repeats.
const EXCERPT_BYTES_MAX: usize = 64;

/// A header in which proxies report their clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyHeader {
    /// `Forwarded`, with its parameter `for`.
    Forwarded,
    /// `X-Forwarded-For`.
    XForwardedFor,
}

/// An element of a header: the peer of one proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Hop {
    /// A canonical address.
    Address(IpAddr),
    /// `unknown`, an obfuscated identifier, or an element without `for`.
    Hidden,
    /// The beginning of an element that cannot be parsed.
    Malformed(String),
}

impl ProxyHeader {
    /// Returns the header's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Forwarded => "Forwarded",
            Self::XForwardedFor => "X-Forwarded-For",
        }
    }

    /// Returns the hops in all lines of this header, the last one first.
    pub(super) fn hops(self, headers: &HeaderMap) -> impl Iterator<Item = Hop> {
        let lines = headers.get_all(self.name()).into_iter().rev();
        lines.flat_map(|line| split_from_right(line.as_bytes(), b',')).map(move |element| self.parse_hop(element))
    }

    fn parse_hop(self, element: &[u8]) -> Hop {
        let hop = match self {
            // HTTP lets lists have empty elements. Skipping one that a proxy appended would trust the client's.
            _ if element.is_empty() => None,
            Self::Forwarded => parse_forwarded_element(element),
            Self::XForwardedFor => parse_node(element),
        };
        let excerpt = &element[..element.len().min(EXCERPT_BYTES_MAX)];
        hop.unwrap_or_else(|| Hop::Malformed(String::from_utf8_lossy(excerpt).into_owned()))
    }
}

impl fmt::Display for ProxyHeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Splits at the separators outside quoted strings, and returns the trimmed parts, the last one first.
fn split_from_right(text: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(text);
    std::iter::from_fn(move || {
        let text = rest?;
        let mut is_quoted = false;
        let separator_index = (0..text.len()).rev().find(|&index| {
            // A quote that opens a string follows `=`, and one inside it a backslash.
            let is_escaped = is_quoted && text[..index].ends_with(b"\\");
            is_quoted ^= text[index] == b'"' && !is_escaped;
            text[index] == separator && !is_quoted
        });
        rest = separator_index.map(|index| &text[..index]);
        Some(text[separator_index.map_or(0, |index| index + 1)..].trim_ascii())
    })
}

/// Parses an element such as `for=192.0.2.1;proto=https`.
fn parse_forwarded_element(element: &[u8]) -> Option<Hop> {
    let is_token = |byte: &u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(byte);
    let mut client = None;
    for pair in split_from_right(element, b';').filter(|pair| !pair.is_empty()) {
        let equals = pair.iter().position(|byte| *byte == b'=')?;
        let name = &pair[..equals];
        let value = unquote(&pair[equals + 1..])?;
        if name.is_empty() || !name.iter().all(is_token) {
            return None;
        }
        if name.eq_ignore_ascii_case(b"for") && client.replace(value).is_some() {
            return None;
        }
    }
    client.map_or(Some(Hop::Hidden), parse_node)
}

/// Returns a value without the quotes around it; `None` if it has any other quote that is not escaped.
fn unquote(value: &[u8]) -> Option<&[u8]> {
    let inner = match value {
        [b'"', inner @ .., b'"'] => inner,
        _ => value,
    };
    let mut is_escaped = false;
    for &byte in inner {
        if byte == b'"' && !is_escaped {
            return None;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    (!is_escaped).then_some(inner)
}

/// Parses a node of RFC 7239, section 6, or an IPv6 address without brackets, as most proxies write it.
fn parse_node(text: &[u8]) -> Option<Hop> {
    let text = std::str::from_utf8(text).ok()?;
    if let Ok(address) = text.parse::<IpAddr>() {
        return Some(hop_from_address(address));
    }
    let name = match text.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() || is_obfuscated(port) => name,
        _ => text,
    };
    if name.eq_ignore_ascii_case("unknown") || is_obfuscated(name) {
        return Some(Hop::Hidden);
    }
    Some(hop_from_address(match name.strip_prefix('[') {
        Some(rest) => IpAddr::V6(rest.strip_suffix(']')?.parse::<Ipv6Addr>().ok()?),
        None => IpAddr::V4(name.parse::<Ipv4Addr>().ok()?),
    }))
}

fn hop_from_address(address: IpAddr) -> Hop {
    let address = address.to_canonical();
    if address.is_unspecified() { Hop::Hidden } else { Hop::Address(address) }
}

fn is_obfuscated(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    text.strip_prefix('_').is_some_and(|rest| !rest.is_empty() && rest.bytes().all(is_allowed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::net::SocketAddr;

    fn parse_hops(header: ProxyHeader, line: &[u8]) -> Vec<Hop> {
        split_from_right(line, b',').map(|element| header.parse_hop(element)).collect()
    }

    fn address_hop(address: &str) -> Hop {
        Hop::Address(address.parse().unwrap())
    }

    #[test]
    fn forwarded_header_parsers_accept_every_address_form() {
        for (text, hop) in [
            ("192.0.2.1", address_hop("192.0.2.1")),
            ("192.0.2.1:4711", address_hop("192.0.2.1")),
            ("192.0.2.1:_port", address_hop("192.0.2.1")),
            ("2001:db8::1", address_hop("2001:db8::1")),
            ("[2001:DB8::1]", address_hop("2001:db8::1")),
            ("[2001:db8::1]:4711", address_hop("2001:db8::1")),
            ("::ffff:192.0.2.1", address_hop("192.0.2.1")),
            ("[::ffff:192.0.2.1]:4711", address_hop("192.0.2.1")),
            ("unknown", Hop::Hidden),
            ("Unknown:4711", Hop::Hidden),
            ("_a.b-c:_d", Hop::Hidden),
            ("0.0.0.0", Hop::Hidden),
        ] {
            let expected = vec![hop];
            assert_eq!(parse_hops(ProxyHeader::XForwardedFor, text.as_bytes()), expected, "{text}");
            assert_eq!(parse_hops(ProxyHeader::Forwarded, format!("for={text}").as_bytes()), expected, "{text}");
            assert_eq!(parse_hops(ProxyHeader::Forwarded, format!("For=\"{text}\"").as_bytes()), expected, "{text}");
        }
    }

    #[test]
    fn forwarded_header_parser_skips_unrelated_parameters() {
        let line = br#"proto=https, for=192.0.2.1;;by=_a,host="a,for=198.51.100.7;\"\\"; for=192.0.2.2"#;
        assert_eq!(
            parse_hops(ProxyHeader::Forwarded, line),
            [address_hop("192.0.2.2"), address_hop("192.0.2.1"), Hop::Hidden]
        );
    }

    #[test]
    fn forwarded_header_parsers_report_malformed_elements() {
        let nodes = ["", "host", "192.0.2", "192.0.2.01", "192.0.2.1:", "192.0.2.1:65536", "[192.0.2.1]", "[::1", "_"];
        let elements = [
            "",
            "192.0.2.1",
            "for=",
            "for =192.0.2.1",
            "for=\"192.0.2.1",
            "for=192.0.2.1;for=192.0.2.2",
            r#"for=198.51.100.7;a=", for=192.0.2.1;host="x"y""#,
        ];
        for (header, texts) in [(ProxyHeader::XForwardedFor, &nodes[..]), (ProxyHeader::Forwarded, &elements[..])] {
            for &text in texts {
                assert_eq!(parse_hops(header, text.as_bytes()), [Hop::Malformed(text.to_owned())]);
            }
        }
        assert_eq!(parse_hops(ProxyHeader::Forwarded, &[b'x'; 1000]), [Hop::Malformed("x".repeat(EXCERPT_BYTES_MAX))]);
    }

    proptest! {
        #[test]
        fn forwarded_header_parsers_extract_address_from_address_with_port(address in any::<IpAddr>(), port in any::<u16>()) {
            let socket = SocketAddr::new(address, port);
            let expected = vec![hop_from_address(address)];
            prop_assert_eq!(parse_hops(ProxyHeader::XForwardedFor, socket.to_string().as_bytes()), expected.clone());
            let element = format!("for=\"{socket}\"");
            prop_assert_eq!(parse_hops(ProxyHeader::Forwarded, element.as_bytes()), expected);
        }

        #[test]
        fn forwarded_header_parsers_never_panic(line in proptest::collection::vec(any::<u8>(), 0..80)) {
            prop_assert!(!parse_hops(ProxyHeader::Forwarded, &line).is_empty() && !parse_hops(ProxyHeader::XForwardedFor, &line).is_empty());
        }
    }
}
