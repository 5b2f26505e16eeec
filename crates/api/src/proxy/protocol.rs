//! The parser of the PROXY protocol, versions 1 and 2, as HAProxy's `proxy-protocol.txt` specifies them.

use std::net::IpAddr;

/// The size limit of a header with its TLVs. A connection with a larger one is closed.
pub(crate) const PROXY_HEADER_BYTES_MAX: usize = 4 * 1024;
const TEXT_SIGNATURE: &[u8] = b"PROXY ";
/// The size limit of a line of version 1, with its CRLF.
const TEXT_BYTES_MAX: usize = 107;
const BINARY_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The size of the signature, command, family and length of version 2.
const BINARY_FIXED_BYTES: usize = 16;
/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// The meaning of the first bytes of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preamble {
    /// All bytes belong to a header that is not complete yet.
    Partial,
    /// TLS begins after `size_bytes`, which is 0 if there is no header.
    Complete {
        /// The client's canonical address; `None` if the proxy names none, as in its health checks.
        source: Option<IpAddr>,
        /// The size of the header.
        size_bytes: usize,
    },
}

/// Parses the bytes that a connection has received so far. The error says what is wrong with them.
pub fn parse_preamble(bytes: &[u8]) -> Result<Preamble, &'static str> {
    let could_start_with = |signature: &[u8]| bytes.starts_with(signature) || signature.starts_with(bytes);
    if bytes.first() == Some(&TLS_HANDSHAKE) {
        // TLS without a header has no source. The server never falls back to the proxy's own address, so accepting it
        // is safe.
        Ok(complete_preamble(None, 0))
    } else if could_start_with(TEXT_SIGNATURE) {
        parse_v1(bytes)
    } else if could_start_with(BINARY_SIGNATURE) {
        parse_v2(bytes)
    } else {
        Err("it begins with neither a PROXY protocol header nor TLS")
    }
}

fn complete_preamble(source: Option<IpAddr>, size_bytes: usize) -> Preamble {
    let source = source.map(|source| source.to_canonical()).filter(|source| !source.is_unspecified());
    Preamble::Complete { source, size_bytes }
}

fn parse_v1(bytes: &[u8]) -> Result<Preamble, &'static str> {
    let head = &bytes[..bytes.len().min(TEXT_BYTES_MAX)];
    let Some(end) = head.windows(2).position(|pair| pair == b"\r\n") else {
        return if head.len() < TEXT_BYTES_MAX { Ok(Preamble::Partial) } else { Err("its PROXY line has no end") };
    };
    let line = String::from_utf8_lossy(&head[..end]);
    let fields: Vec<&str> = line.split(' ').collect();
    let source = match fields[..] {
        [_, "UNKNOWN", ..] => None,
        [_, family @ ("TCP4" | "TCP6"), source, destination, source_port, destination_port] => {
            let is_port = |port: &str| port.parse::<u16>().is_ok();
            if destination.parse::<IpAddr>().is_err() || !is_port(source_port) || !is_port(destination_port) {
                return Err("its PROXY line has a malformed destination or port");
            }
            let source = source.parse::<IpAddr>().ok().filter(|source| source.is_ipv4() == (family == "TCP4"));
            Some(source.ok_or("the source in its PROXY line is not an address of the line's family")?)
        }
        _ => return Err("its PROXY line is neither UNKNOWN, nor TCP4 or TCP6 with two addresses and two ports"),
    };
    Ok(complete_preamble(source, end + 2))
}

fn parse_v2(bytes: &[u8]) -> Result<Preamble, &'static str> {
    let Some(&[.., command, family, high, low]) = bytes.first_chunk::<BINARY_FIXED_BYTES>() else {
        return Ok(Preamble::Partial);
    };
    let is_local = match command {
        0x20 => true,
        0x21 => false,
        _ => return Err("its PROXY protocol header has an unknown version or command"),
    };
    let size_bytes = BINARY_FIXED_BYTES + usize::from(u16::from_be_bytes([high, low]));
    if size_bytes > PROXY_HEADER_BYTES_MAX {
        return Err("its PROXY protocol header is too large: make the proxy send fewer TLVs");
    }
    // The block has both addresses, both ports, and then TLVs, which are skipped.
    let Some(block) = bytes.get(BINARY_FIXED_BYTES..size_bytes) else { return Ok(Preamble::Partial) };
    // The address family and the transport protocol.
    let source = match (family >> 4, family & 0xf) {
        _ if is_local => None,
        (1, 1) => Some(IpAddr::from(first_address::<4>(block)?)),
        (2, 1) => Some(IpAddr::from(first_address::<16>(block)?)),
        // Unspecified, UDP or a Unix socket.
        (0..=3, 0..=2) => None,
        _ => return Err("its PROXY protocol header has an unknown address family or transport protocol"),
    };
    Ok(complete_preamble(source, size_bytes))
}

/// Returns the first of two addresses of `N` bytes, which two ports follow.
fn first_address<const N: usize>(block: &[u8]) -> Result<[u8; N], &'static str> {
    let address = block.first_chunk::<N>().filter(|_| block.len() >= 2 * N + 4);
    address.copied().ok_or("its PROXY protocol header is too short for its addresses")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    const IPV4_BLOCK: &[u8] = &[192, 0, 2, 1, 10, 0, 0, 1, 0xdc, 0x04, 0x01, 0xbb];

    fn v2_header(command: u8, family: u8, block: &[u8]) -> Vec<u8> {
        let mut header = BINARY_SIGNATURE.to_vec();
        header.extend([command, family]);
        header.extend(u16::try_from(block.len()).unwrap().to_be_bytes());
        header.extend(block);
        header
    }

    /// Checks that a header is partial up to its last byte, and that nothing after it counts.
    fn assert_source(header: &[u8], source: Option<IpAddr>) {
        for size in 0..header.len() {
            assert_eq!(parse_preamble(&header[..size]), Ok(Preamble::Partial), "{size} of {header:?}");
        }
        let expected = Ok(Preamble::Complete { source, size_bytes: header.len() });
        assert_eq!(parse_preamble(header), expected);
        let mut with_trailing_bytes = header.to_vec();
        with_trailing_bytes.extend(b"PROXY TCP4 198.51.100.7 10.0.0.1 1 2\r\n");
        assert_eq!(parse_preamble(&with_trailing_bytes), expected);
    }

    #[test]
    fn proxy_protocol_v1_and_v2_yield_source_address() {
        let source = Some(IpAddr::from([192, 0, 2, 1]));
        assert_source(b"PROXY TCP4 192.0.2.1 10.0.0.1 56324 443\r\n", source);
        assert_source(b"PROXY TCP6 ::ffff:192.0.2.1 ::ffff:10.0.0.1 56324 443\r\n", source);
        assert_source(b"PROXY TCP6 2001:db8::1 fd00::1 56324 443\r\n", "2001:db8::1".parse().ok());
        assert_source(&v2_header(0x21, 0x11, IPV4_BLOCK), source);
    }

    #[test]
    fn proxy_protocol_health_check_or_non_tcp_has_no_source_address() {
        let longest = format!("PROXY UNKNOWN {0} {0} 65535 65535\r\n", ["ffff"; 8].join(":"));
        assert_eq!(longest.len(), TEXT_BYTES_MAX);
        assert_source(longest.as_bytes(), None);
        assert_source(b"PROXY UNKNOWN\r\n", None);
        assert_source(&v2_header(0x20, 0x00, &[]), None);
        assert_source(&v2_header(0x20, 0x11, IPV4_BLOCK), None);
        assert_source(&v2_header(0x21, 0x00, &[]), None);
        assert_source(&v2_header(0x21, 0x12, IPV4_BLOCK), None);
        assert_source(&v2_header(0x21, 0x31, &[b'a'; 216]), None);
        assert_eq!(parse_preamble(&[0x16, 0x03]), Ok(Preamble::Complete { source: None, size_bytes: 0 }));
    }

    #[test]
    fn malformed_proxy_protocol_header_gives_specific_error() {
        let line = |text: &str| text.as_bytes().to_vec();
        for (header, cause) in [
            (line("GET / HTTP/1.1\r\n"), "neither a PROXY"),
            (line(&format!("PROXY UNKNOWN {}\r\n", "x".repeat(92))), "no end"),
            (line("PROXY TCP4 192.0.2.1 10.0.0.1 1\r\n"), "two ports"),
            (line("PROXY UDP4 192.0.2.1 10.0.0.1 1 2\r\n"), "two ports"),
            (line("PROXY TCP4 192.0.2.1 10.0.0.1 1 65536\r\n"), "destination or port"),
            (line("PROXY TCP4 192.0.2.01 10.0.0.1 1 2\r\n"), "the source"),
            (line("PROXY TCP6 192.0.2.1 ::1 1 2\r\n"), "the source"),
            (v2_header(0x11, 0x11, IPV4_BLOCK), "version or command"),
            (v2_header(0x22, 0x11, IPV4_BLOCK), "version or command"),
            (v2_header(0x21, 0x41, IPV4_BLOCK), "address family"),
            (v2_header(0x21, 0x11, &IPV4_BLOCK[..11]), "too short"),
            (v2_header(0x21, 0x21, IPV4_BLOCK), "too short"),
            (v2_header(0x21, 0x11, &[1; PROXY_HEADER_BYTES_MAX])[..BINARY_FIXED_BYTES].to_vec(), "too large"),
        ] {
            let parsed = parse_preamble(&header);
            assert!(parsed.is_err_and(|error| error.contains(cause)), "{cause}: {parsed:?}");
        }
    }

    proptest! {
        #[test]
        fn proxy_protocol_parser_skips_tlvs(rest in any::<[u8; 15]>(), tlvs in vec(any::<u8>(), 0..200)) {
            let mut source = [0x20_u8; 16];
            source[1..].copy_from_slice(&rest);
            let block = [source.to_vec(), vec![1_u8; 20], tlvs].concat();
            assert_source(&v2_header(0x21, 0x21, &block), Some(IpAddr::from(source)));
        }

        #[test]
        fn proxy_protocol_parser_never_panics(start in 0..3_usize, rest in vec(any::<u8>(), 0..200)) {
            let mut bytes = [TEXT_SIGNATURE, BINARY_SIGNATURE].get(start).map_or(Vec::new(), |start| start.to_vec());
            bytes.extend(rest);
            if let Ok(Preamble::Complete { size_bytes, .. }) = parse_preamble(&bytes) {
                prop_assert!(size_bytes <= bytes.len());
            }
        }
    }
}
