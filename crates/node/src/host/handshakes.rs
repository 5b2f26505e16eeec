//! Tests this node's own API port with plain text, old versions of TLS and weak ciphers, all of which it must refuse.
//!
//! The messages are written here, because the TLS library offers nothing weak.

use api::TrustedProxies;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// The types of TLS records (RFC 5246, 6.2.1).
const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;
const TLS_1_1: u16 = 0x0302;
const TLS_1_2: u16 = 0x0303;
/// `TLS_ECDHE_{ECDSA,RSA}_WITH_AES_128_GCM_SHA256`.
const STRONG_SUITES: [u16; 2] = [0xc02b, 0xc02f];
/// `TLS_ECDHE_{ECDSA,RSA}_WITH_AES_128_CBC_SHA`, and `TLS_RSA_WITH_` AES-GCM, AES-CBC, 3DES and RC4.
const WEAK_SUITES: [u16; 6] = [0xc009, 0xc013, 0x009c, 0x002f, 0x000a, 0x0005];
const SUPPORTED_GROUPS: u16 = 10;
/// X25519, P-256 and P-384.
const GROUPS: [u16; 3] = [0x001d, 0x0017, 0x0018];
const SIGNATURE_ALGORITHMS: u16 = 13;
/// ECDSA on three curves, Ed25519, RSA-PSS and RSA-PKCS1.
const SIGNATURES: [u16; 6] = [0x0403, 0x0503, 0x0603, 0x0807, 0x0804, 0x0401];

/// Returns the weak offers that the API at this address accepts. The list should be empty.
///
/// Fails if the API does not respond, or if it also refuses a strong offer, because its refusals then prove nothing.
pub(super) async fn accepted_weak_offers(api: SocketAddr, proxies: &TrustedProxies) -> io::Result<Vec<&'static str>> {
    let offers = [
        ("plain text", b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n".to_vec()),
        ("TLS 1.1", client_hello(TLS_1_1, &[STRONG_SUITES.as_slice(), WEAK_SUITES.as_slice()].concat())),
        ("ciphers without forward secrecy or AEAD", client_hello(TLS_1_2, &WEAK_SUITES)),
    ];
    let mut accepted = Vec::new();
    for (name, offer) in offers {
        if first_response_byte(api, proxies, &offer).await?.is_some_and(|byte| byte != ALERT) {
            accepted.push(name);
        }
    }
    if accepted.is_empty()
        && first_response_byte(api, proxies, &client_hello(TLS_1_2, &STRONG_SUITES)).await? != Some(HANDSHAKE)
    {
        return Err(io::Error::other("the API refuses a strong handshake too"));
    }
    Ok(accepted)
}

/// Sends a message on a new connection. Returns the first byte of the response; `None` if it is closed without one.
async fn first_response_byte(api: SocketAddr, proxies: &TrustedProxies, message: &[u8]) -> io::Result<Option<u8>> {
    let exchange = async {
        let mut stream = TcpStream::connect(api).await?;
        if proxies.uses_proxy_protocol(stream.local_addr()?.ip()) {
            stream.write_all(b"PROXY UNKNOWN\r\n").await?;
        }
        stream.write_all(message).await?;
        Ok::<_, io::Error>(stream.read_u8().await.ok())
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, exchange).await?
}

/// Returns a record with a `ClientHello` (RFC 5246, 7.4.1.2). No handshake is finished, so it needs no randomness.
fn client_hello(version: u16, suites: &[u16]) -> Vec<u8> {
    let with_length = |bytes: Vec<u8>| [(bytes.len() as u16).to_be_bytes().to_vec(), bytes].concat();
    let list = |numbers: &[u16]| with_length(numbers.iter().flat_map(|number| number.to_be_bytes()).collect());
    let extension = |kind: u16, numbers: &[u16]| [kind.to_be_bytes().to_vec(), with_length(list(numbers))].concat();
    let extensions = [extension(SUPPORTED_GROUPS, &GROUPS), extension(SIGNATURE_ALGORITHMS, &SIGNATURES)].concat();
    let random = vec![0; 32];
    let no_session = vec![0];
    let no_compression = vec![1, 0];
    let body =
        [version.to_be_bytes().to_vec(), random, no_session, list(suites), no_compression, with_length(extensions)];
    // The type `client_hello`, and the first of the three bytes of its length.
    let message = [vec![1, 0], with_length(body.concat())].concat();
    [vec![HANDSHAKE, 3, 1], with_length(message)].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use replica::world::SystemEntropy;
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    use std::sync::Arc;
    use tokio::net::TcpListener;

    /// Sends the offers to a test server, which handles each connection with `serve`.
    async fn probe_test_server(serve: impl AsyncFn(TcpStream)) -> io::Result<Vec<&'static str>> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxies = TrustedProxies::default();
        let address = listener.local_addr().unwrap();
        let serving = async {
            while let Ok((stream, _)) = listener.accept().await {
                serve(stream).await;
            }
        };
        tokio::select! {
            biased;
            accepted = accepted_weak_offers(address, &proxies) => accepted,
            () = serving => panic!("the listener has failed"),
        }
    }

    #[tokio::test]
    async fn weak_tls_probe_finds_nothing_on_modern_server() {
        let authority =
            transport::CertificateAuthority::create_offline("mesh", 1_800_000_000_000, &SystemEntropy).unwrap();
        let issued = authority.issue_api_server(&[], &[], 1_800_000_000_000, &SystemEntropy).unwrap();
        let certificate = CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).unwrap();
        let key = PrivateKeyDer::from_pem_slice(issued.key_pem.as_bytes()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = builder.unwrap().with_no_client_auth().with_single_cert(vec![certificate], key).unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));
        assert_eq!(
            probe_test_server(async |stream: TcpStream| drop(acceptor.accept(stream).await)).await.unwrap(),
            [""; 0]
        );
    }

    #[tokio::test]
    async fn tls_probe_flags_server_that_accepts_weak_handshakes() {
        let always_respond = async |mut stream: TcpStream| {
            let _ = stream.write_all(&[HANDSHAKE]).await;
            let _ = stream.read_to_end(&mut Vec::new()).await;
        };
        let expected = ["plain text", "TLS 1.1", "ciphers without forward secrecy or AEAD"];
        assert_eq!(probe_test_server(always_respond).await.unwrap(), expected);
        assert!(probe_test_server(async |mut stream: TcpStream| drop(stream.read_u8().await)).await.is_err());
    }
}
