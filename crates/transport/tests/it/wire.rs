//! Tests of the protocol at byte level: a malicious peer with a valid certificate, and one without a certificate.

use crate::conformance::body;
use crate::mesh::{Mesh, RandomEntropy, address, eventually};
use model::NodeId;
use model::entropy::Entropy;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{Connection, Endpoint};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, SignatureScheme};
use std::sync::Arc;
use std::time::Duration;
use transport::{FRAME_BYTES_MAX, IssuedCertificate, Link, Service};

/// Accepts any server certificate, because these tests are about the server.
#[derive(Debug)]
struct AcceptAnyVerifier;
impl ServerCertVerifier for AcceptAnyVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }
    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }
    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        default_provider().signature_verification_algorithms.supported_schemes()
    }
}

async fn connect(
    to: std::net::SocketAddr,
    issued: Option<IssuedCertificate>,
    alpn: &str,
) -> Result<Connection, quinn::ConnectionError> {
    let builder = rustls::ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAnyVerifier));
    let mut tls = match issued {
        None => builder.with_no_client_auth(),
        Some(issued) => {
            let certificate = CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).expect("PEM");
            let key = PrivateKeyDer::from_pem_slice(issued.key_pem.as_bytes()).expect("PEM");
            builder.with_client_auth_cert(vec![certificate], key).expect("fits")
        }
    };
    tls.alpn_protocols = vec![alpn.into()];
    let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).expect("fits QUIC")));
    let endpoint = Endpoint::client("127.0.0.1:0".parse().expect("an address")).expect("binds");
    endpoint.connect_with(config, to, "anything").expect("connects").await
}

fn frame(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

fn hello(expected: u64) -> Vec<u8> {
    [legacy_hello(expected), vec![5]].concat()
}

/// The hello of the first four releases.
fn legacy_hello(expected: u64) -> Vec<u8> {
    frame(&[b"holdfast".as_slice(), &[1], &77_u64.to_be_bytes(), &expected.to_be_bytes()].concat())
}

/// Sends bytes on a new stream. Returns the response, or `None` if the stream is reset.
async fn send_raw(connection: &Connection, bytes: &[u8]) -> Option<Vec<u8>> {
    let (mut send, mut receive) = connection.open_bi().await.expect("opens");
    let _ = send.write_all(bytes).await;
    let _ = send.finish();
    receive.read_to_end(1 << 20).await.ok()
}

#[tokio::test]
async fn malformed_quic_stream_is_closed_and_counted() {
    let mesh = Mesh::new();
    let server = mesh.server(1, &[]);
    let connection = connect(address(&server), Some(mesh.issue(2)), "holdfast/1").await.expect("connects");
    let welcome = send_raw(&connection, &hello(1)).await.expect("is let in");
    assert_eq!(welcome.len(), 4 + 8 + 1 + 8 + 1);
    let mut open_stream = connection.open_bi().await.expect("opens");
    open_stream.0.write_all(&[1, Service::Raft as u8, 0, 0]).await.expect("writes");

    let raft = Service::Raft as u8;
    let call = |body: &[u8]| [&[1, raft], frame(body).as_slice()].concat();
    assert_eq!(send_raw(&connection, &call(b"body")).await, Some([&[0], frame(b"body").as_slice()].concat()));
    assert_eq!(send_raw(&connection, &[1, Service::Archive as u8, 0, 0, 0, 0]).await, Some(vec![1]));
    let too_large = ((FRAME_BYTES_MAX + 1) as u32).to_be_bytes();
    let refused = send_raw(&connection, &[&[1, raft], too_large.as_slice()].concat()).await;
    assert_eq!(refused, Some([&[2], too_large.as_slice()].concat()));
    let malformed: [&[u8]; 9] = [
        &[],
        &[1],
        &[3, raft, 0, 0, 0, 0],
        &[1, 99, 0, 0, 0, 0],
        &[1, raft],
        &[1, raft, 0, 0],
        &[1, raft, 0, 0, 0, 9, b'x'],
        &[2, 0, 0, 0, 0, 0],
        &[0],
    ];
    for bytes in malformed {
        assert_eq!(send_raw(&connection, bytes).await, None, "{bytes:?}");
    }
    let malformed_count = || server.status().peers[&NodeId::new(2)].malformed;
    // The frame that was too large is counted too.
    assert_eq!(malformed_count(), malformed.len() as u64 + 1);
    let pull = Service::Pull as u8;
    for bytes in [&[2, pull, 0xff, 0, 0, 0], [2, pull, 0, 0, 0, 9].as_slice()] {
        let before = malformed_count();
        assert_eq!(send_raw(&connection, bytes).await, Some(Vec::new()), "the handler has ended its side");
        assert_eq!(malformed_count(), before + 1);
    }
    for header in [[1, raft], [2, pull], [3, raft], [1, 0]].into_iter().cycle().take(200) {
        let mut noise = [0; 48];
        RandomEntropy.fill(&mut noise);
        let _ = send_raw(&connection, &[header.as_slice(), &noise].concat()).await;
    }
    open_stream.0.write_all(&[0, 1, b'x']).await.expect("writes");
    let response = open_stream.1.read_to_end(100).await.expect("malformed streams do not affect this one");
    assert_eq!(response, [0, 0, 0, 0, 1, b'x']);
}

#[tokio::test]
async fn connection_with_invalid_hello_message_is_refused() {
    let mesh = Mesh::new();
    let server = mesh.server(1, &[]);
    let future_version = frame(&[b"holdfast".as_slice(), &[2], &[0; 16]].concat());
    let large = [&(FRAME_BYTES_MAX as u32).to_be_bytes(), [0; 100].as_slice()].concat();
    let cases: [(&[u8], &str); 5] = [
        (&hello(3), "expected n3, found n1"),
        (&future_version, "malformed hello"),
        (&large, "malformed hello"),
        (&hello(1)[..9], "malformed hello"),
        (b"GET / HTTP/1.1\r\n\r\n", "malformed hello"),
    ];
    for (bytes, reason) in cases {
        let connection = connect(address(&server), Some(mesh.issue(2)), "holdfast/1").await.expect("connects");
        let _ = send_raw(&connection, bytes).await;
        let closed = connection.closed().await.to_string();
        assert!(closed.contains(reason), "{closed}");
    }
    assert_eq!(server.status().accepted, 0);
    assert_eq!(server.status().refused, 5);
}

#[tokio::test]
async fn connection_without_certificate_or_with_wrong_alpn_is_refused() {
    let mesh = Mesh::new();
    let server = mesh.server(1, &[]);
    // A TLS 1.3 client considers itself connected until its first stream fails.
    let closed = match connect(address(&server), None, "holdfast/1").await {
        Ok(connection) => {
            assert_eq!(send_raw(&connection, &hello(1)).await, None);
            connection.closed().await
        }
        Err(error) => error,
    };
    assert!(closed.to_string().contains("certificate"), "{closed}");
    let (_, reason) = eventually(|| server.status().refusals.first().cloned()).await;
    assert!(reason.contains("no certificates"), "{reason}");
    assert!(connect(address(&server), Some(mesh.issue(2)), "h3").await.is_err());
    let client = mesh.authority.issue_api_server(&[], &[], crate::mesh::NOW_MS, &RandomEntropy).expect("issues");
    if let Ok(connection) = connect(address(&server), Some(client), "holdfast/1").await {
        assert_eq!(send_raw(&connection, &hello(1)).await, None);
    }
    assert_eq!(server.status().accepted, 0);
}

#[tokio::test]
async fn reconnect_with_same_certificate_replaces_connection() {
    let mesh = Mesh::new();
    let server = mesh.server(1, &[]);
    let issued = mesh.issue(2);
    let first = connect(address(&server), Some(issued.clone()), "holdfast/1").await.expect("connects");
    send_raw(&first, &hello(1)).await.expect("is let in");
    let second = connect(address(&server), Some(issued), "holdfast/1").await.expect("connects");
    send_raw(&second, &hello(1)).await.expect("is let in");
    assert!(first.closed().await.to_string().contains("replaced"));
    assert_eq!(server.status().peers[&NodeId::new(2)].connects, 2);
    let result = server.call(NodeId::new(2), Service::Raft, body(1), Duration::from_millis(50)).await;
    assert!(result.is_err(), "this peer never responds");
}

/// Connects as a node of an earlier release, which responds to each clock poll with these bytes.
async fn connect_legacy(mesh: &Mesh, server: &transport::QuicLink, clock_response: Vec<u8>) -> Connection {
    let connection = connect(address(server), Some(mesh.issue(2)), "holdfast/1").await.expect("connects");
    assert_eq!(send_raw(&connection, &legacy_hello(1)).await.expect("is welcomed").len(), 4 + 8 + 1 + 8);
    let polled = connection.clone();
    tokio::spawn(async move {
        while let Ok((mut send, _request)) = polled.accept_bi().await {
            let _ = send.write_all(&clock_response).await;
        }
    });
    connection
}

fn success_response(response: &[u8]) -> Vec<u8> {
    [&[0], frame(response).as_slice()].concat()
}

#[tokio::test]
async fn legacy_handshake_is_refused_if_peer_version_is_too_old() {
    let mesh = Mesh::new();
    let raft = [&[1, Service::Raft as u8], frame(b"vote").as_slice()].concat();
    let too_old =
        [(vec![1], "node2 names no feature version"), (success_response(&[1, 0, 0, 2]), "node2 has feature version 3")];
    for (clock_response, reason) in too_old {
        let server = mesh.server(1, &[]);
        let connection = connect_legacy(&mesh, &server, clock_response).await;
        assert_eq!(send_raw(&connection, &raft).await, None);
        let closed = connection.closed().await.to_string();
        assert!(closed.contains(reason) && closed.contains("upgrade all older nodes at once"), "{closed}");
        assert!(server.version_mismatches()[0].starts_with(reason));
    }
    let server = mesh.server(1, &[]);
    let connection = connect_legacy(&mesh, &server, success_response(&[1, 0, 0, 3])).await;
    assert_eq!(send_raw(&connection, &raft).await, Some(success_response(b"vote")));

    // The server echoes the typed form of an old request, and the peer's health is translated.
    let old = [&[1, Service::Archive as u8], frame(b"\x01\x0bcountersign\x07").as_slice()].concat();
    assert!(send_raw(&connection, &old).await.expect("responds").ends_with(b"audit.countersign\0\x01\x07"));
    let health = server.call(NodeId::new(2), Service::Call, "health\0\x01".into(), Duration::from_secs(20)).await;
    assert_eq!(*health.expect("responds"), [1, 0, 3]);
}

#[tokio::test]
async fn only_nodes_with_adjacent_feature_versions_connect() {
    let mesh = Mesh::new();
    for (feature_version, reason) in [
        (3, Some("node2 has feature version 3, too old for the 5 of node1")),
        (4, None),
        (6, None),
        (7, Some("node1 has feature version 5, too old for the 7 of node2")),
    ] {
        let server = mesh.server(1, &[]);
        let options =
            transport::QuicOptions { feature_version, ..mesh.options(mesh.issue(2), &[(1, address(&server))]) };
        let client = transport::QuicLink::bind(options).expect("binds");
        let mismatches = client.find_version_mismatches().await;
        assert_eq!(mismatches.first().and_then(|text| text.split(':').next()), reason);
        let response = client.call(NodeId::new(1), Service::Raft, body(1), Duration::from_secs(20)).await;
        assert_eq!(response.is_ok(), reason.is_none());
        eventually(|| (server.version_mismatches() == mismatches).then_some(())).await;
    }
}
