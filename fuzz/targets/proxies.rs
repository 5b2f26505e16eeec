//! Client addresses from proxies: a PROXY protocol header ends where it says, and no header that a client sends changes
//! its address.
#![no_main]

use api::{Preamble, ProxyHeader, TrustedProxies, parse_preamble};
use axum::http::{HeaderMap, HeaderValue};
use libfuzzer_sys::fuzz_target;
use std::net::IpAddr;

const SIGNATURES: [&[u8]; 3] = [b"", b"PROXY ", b"\r\n\r\n\0\r\nQUIT\n"];

fn check_preamble(bytes: &[u8]) {
    let parsed = parse_preamble(bytes);
    if let Ok(Preamble::Complete { size_bytes: size @ 1.., .. }) = parsed {
        assert_eq!(parse_preamble(&bytes[..size]), parsed);
        assert_eq!(parse_preamble(&bytes[..size - 1]), Ok(Preamble::Partial));
    }
}

fn client_address(proxies: &TrustedProxies, header: ProxyHeader, line: &[u8]) -> Option<Result<IpAddr, String>> {
    let mut headers = HeaderMap::new();
    headers.append(header.name(), HeaderValue::from_bytes(line).ok()?);
    Some(proxies.client_address(header, &headers).map_err(|error| error.to_string()))
}

fuzz_target!(|bytes: &[u8]| {
    for signature in SIGNATURES {
        check_preamble(&[signature, bytes].concat());
    }
    let proxies: TrustedProxies =
        toml::from_str("forwarded = ['1.0.0.0/8']\nx_forwarded_for = ['2.0.0.0/8']").expect("the config is valid");
    for (header, appended) in
        [(ProxyHeader::Forwarded, ", for=\"192.0.2.1:80\""), (ProxyHeader::XForwardedFor, ", 192.0.2.1")]
    {
        let _ = client_address(&proxies, header, bytes);
        if let Some(address) = client_address(&proxies, header, &[bytes, appended.as_bytes()].concat()) {
            assert_eq!(address, Ok(IpAddr::from([192, 0, 2, 1])));
        }
    }
});
