//! Tests of pinned keys, revocation, the replacement of authorities, and tokens.

use crate::conformance::{EchoHandler, TIMEOUT, body};
use crate::mesh::{Mesh, NOW_MS, RandomEntropy, YEAR_MS, address, eventually, identity};
use model::NodeId;
use model::address::Host;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use transport::certificate::{CertificateInfo, is_issued_by};
use transport::join::{JoinCredentials, generate_key, signing_request};
use transport::{AdmissionPolicy, CertificateAuthority, IssuedCertificate, Link, QuicLink, Service, SubjectKey};

const NODE_1: NodeId = NodeId::new(1);
const NODE_2: NodeId = NodeId::new(2);

fn new_online_authority() -> CertificateAuthority {
    CertificateAuthority::create_online("mesh", NOW_MS, &RandomEntropy).expect("creates")
}

fn key_fingerprint(issued: &IssuedCertificate) -> [u8; 32] {
    CertificateInfo::from_pem(&issued.certificate_pem).expect("a certificate").key
}

/// Returns a new key of node 2, certified as in a join.
fn join_certificate(authority: &CertificateAuthority) -> IssuedCertificate {
    let key_pem = generate_key().expect("generates");
    let key = SubjectKey::from_request(&signing_request(&key_pem).expect("signs")).expect("a request");
    let certificate_pem = authority.certify_node(&identity(2), &key, NOW_MS, &RandomEntropy).expect("issues");
    assert_eq!(CertificateInfo::from_pem(&certificate_pem).expect("a certificate").key, key.fingerprint());
    IssuedCertificate { certificate_pem, key_pem }
}

fn reissue(authority: &CertificateAuthority, issued: &IssuedCertificate, now_ms: u64) -> IssuedCertificate {
    let certificate =
        authority.reissue_short_lived(&issued.certificate_pem, &Host::Name("api".into()), now_ms, &RandomEntropy);
    IssuedCertificate { certificate_pem: certificate.expect("issues"), key_pem: issued.key_pem.clone() }
}

fn pinning_policy(mesh: &Mesh, online: &CertificateAuthority, pinned: &IssuedCertificate) -> AdmissionPolicy {
    AdmissionPolicy {
        offline_roots_pem: mesh.authority.certificate_pem().into(),
        online_roots_pem: online.certificate_pem().into(),
        pinned_keys: [(NODE_2, key_fingerprint(pinned))].into(),
        ..AdmissionPolicy::default()
    }
}

/// Starts node 2, and has it call node 1. Returns its link, or the reason of the refusal.
async fn connect(mesh: &Mesh, node_1: &QuicLink, issued: &IssuedCertificate) -> Result<QuicLink, String> {
    let node_2 = QuicLink::bind(mesh.options(issued.clone(), &[(1, address(node_1))])).expect("binds");
    match node_2.call(NODE_1, Service::Raft, body(1), TIMEOUT).await {
        Ok(_) => Ok(node_2),
        Err(_) => Err(node_2.status().peers[&NODE_1].error.clone().expect("has a reason")),
    }
}

#[tokio::test]
async fn only_certificates_from_online_authority_need_pinned_key() {
    let mesh = Mesh::new();
    let online = new_online_authority();
    let node_1 = mesh.server(1, &[]);
    let pinned = join_certificate(&online);
    let other = join_certificate(&online);
    assert!(connect(&mesh, &node_1, &pinned).await.is_err(), "the authority is not trusted yet");
    let admission = pinning_policy(&mesh, &online, &pinned);
    node_1.set_admission(admission.clone()).expect("has roots");
    assert!(connect(&mesh, &node_1, &pinned).await.is_ok());
    assert!(connect(&mesh, &node_1, &other).await.err().expect("refused").contains("not the key"));
    assert!(connect(&mesh, &node_1, &mesh.issue(2)).await.is_ok(), "renewed by files");

    for (issued, is_accepted) in [(other, false), (pinned, true)] {
        let node_2 = QuicLink::bind(mesh.options(issued, &[])).expect("binds");
        node_2.serve(Arc::new(EchoHandler::default()));
        let dialler = mesh.node(3, &[(2, address(&node_2))]);
        dialler.set_admission(admission.clone()).expect("has roots");
        assert_eq!(dialler.call(NODE_2, Service::Raft, body(1), TIMEOUT).await.is_ok(), is_accepted, "when dialled");
    }
}

#[tokio::test]
async fn cross_signed_chain_is_rejected() {
    let mesh = Mesh::new();
    let online = new_online_authority();
    let cross = mesh.authority.cross_sign(online.certificate_pem(), NOW_MS, &RandomEntropy).expect("signs");
    let pinned = join_certificate(&online);
    let mut other = join_certificate(&online);
    other.certificate_pem.push_str(&cross);
    let node_2 = QuicLink::bind(mesh.options(other.clone(), &[])).expect("binds");
    node_2.serve(Arc::new(EchoHandler::default()));
    // A node has no rules yet after a restore, or with a new disk.
    for admission in [None, Some(pinning_policy(&mesh, &online, &pinned))] {
        let node_1 = mesh.server(1, &[]);
        let dialler = mesh.node(3, &[(2, address(&node_2))]);
        for link in [&node_1, &dialler] {
            admission.iter().for_each(|rules| link.set_admission(rules.clone()).expect("has roots"));
        }
        assert!(connect(&mesh, &node_1, &other).await.is_err());
        assert!(dialler.call(NODE_2, Service::Raft, body(1), TIMEOUT).await.is_err());
        assert!(dialler.status().peers[&NODE_2].error.as_ref().expect("has a reason").contains("cross-certificate"));
    }
}

#[tokio::test]
async fn revocation_closes_connection_and_rejects_node() {
    let mesh = Mesh::new();
    let online = new_online_authority();
    let node_1 = mesh.server(1, &[]);
    let pinned = join_certificate(&online);
    let admission = pinning_policy(&mesh, &online, &pinned);
    node_1.set_admission(admission.clone()).expect("has roots");
    let node_2 = connect(&mesh, &node_1, &pinned).await.expect("admitted");
    node_1.set_admission(AdmissionPolicy { revoked: [NODE_2].into(), ..admission }).expect("has roots");
    assert!(eventually(|| node_2.status().peers[&NODE_1].error.clone()).await.contains("revoked"));
    for issued in [pinned, mesh.issue(2)] {
        assert!(connect(&mesh, &node_1, &issued).await.err().expect("refused").contains("revoked"));
    }
}

#[tokio::test]
async fn removing_certificate_authority_blocks_only_new_connections() {
    let mesh = Mesh::new();
    let old = new_online_authority();
    let new = new_online_authority();
    let node_1 = mesh.server(1, &[]);
    let original = join_certificate(&old);
    node_1.set_admission(pinning_policy(&mesh, &old, &original)).expect("has roots");
    let node_2 = connect(&mesh, &node_1, &original).await.expect("admitted");
    node_1.set_admission(pinning_policy(&mesh, &new, &original)).expect("has roots");
    assert!(node_2.call(NODE_1, Service::Raft, body(1), TIMEOUT).await.is_ok());
    assert_eq!(node_2.status().peers[&NODE_1].connects, 1);
    drop(node_2);
    assert!(connect(&mesh, &node_1, &original).await.is_err());
    assert!(connect(&mesh, &node_1, &reissue(&new, &original, NOW_MS)).await.is_ok());
}

#[tokio::test]
async fn expired_certificate_is_rejected_until_reissued() {
    let mesh = Mesh::new();
    let online = new_online_authority();
    let later_ms = NOW_MS + YEAR_MS / 12 + 1_000;
    let node_1 = mesh.server(1, &[]);
    let expired = join_certificate(&online);
    node_1.set_admission(pinning_policy(&mesh, &online, &expired)).expect("has roots");
    mesh.clock.0.store(later_ms, Ordering::SeqCst);
    assert!(connect(&mesh, &node_1, &expired).await.is_err());
    assert!(is_issued_by(&expired.certificate_pem, online.certificate_pem()));
    assert!(connect(&mesh, &node_1, &reissue(&online, &expired, later_ms)).await.is_ok());
}

/// Runs a handshake in memory between the holder of a token and a server.
fn handshake(token: &JoinCredentials, server: &IssuedCertificate) -> Result<(), rustls::Error> {
    let chain = vec![CertificateDer::from_pem_slice(server.certificate_pem.as_bytes()).expect("PEM")];
    let key = PrivateKeyDer::from_pem_slice(server.key_pem.as_bytes()).expect("PEM");
    let builder = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let config = builder.with_safe_default_protocol_versions()?.with_no_client_auth().with_single_cert(chain, key)?;
    let name = rustls::pki_types::ServerName::try_from("elsewhere.example").expect("a name");
    let mut from = rustls::Connection::from(rustls::ClientConnection::new(Arc::new(token.client_config()?), name)?);
    let mut to = rustls::Connection::from(rustls::ServerConnection::new(Arc::new(config))?);
    while from.is_handshaking() || to.is_handshaking() {
        let mut bytes = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut bytes).expect("writes");
        }
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            to.read_tls(&mut rest).expect("reads");
            to.process_new_packets()?;
        }
        std::mem::swap(&mut from, &mut to);
    }
    Ok(())
}

#[test]
fn join_token_pins_server_key() {
    let authority = new_online_authority();
    let [server, other] =
        [(); 2].map(|()| authority.issue_api_server(&[], &[], NOW_MS, &RandomEntropy).expect("issues"));
    let token = JoinCredentials {
        secret: [7; 32],
        server_key: key_fingerprint(&server),
        address: "eu-1.example:7401".parse().expect("valid"),
    };
    assert_eq!(handshake(&token, &server), Ok(()));
    assert!(handshake(&token, &other).is_err());
    let text = token.to_string();
    assert!(format!(" {text}\n").parse::<JoinCredentials>() == Ok(token));
    for damaged in [&text[1..], &text[..70], &text.replacen("07", "", 1), &text.replace(":7401", "")] {
        assert!(damaged.parse::<JoinCredentials>().is_err(), "{damaged}");
    }
}

#[tokio::test]
async fn only_removed_node_is_told_that_it_was_removed() {
    let mesh = Mesh::new();
    let mut options = mesh.options(mesh.issue(1), &[]);
    options.is_allowed = Arc::new(|_: &transport::Peer| false);
    let node_1 = QuicLink::bind(options).expect("binds");
    node_1.serve(Arc::new(EchoHandler::default()));
    let offline_roots_pem: String = mesh.authority.certificate_pem().into();
    node_1
        .set_admission(AdmissionPolicy { offline_roots_pem, removed: [NODE_2].into(), ..AdmissionPolicy::default() })
        .expect("has roots");
    for (node, reported_by) in [(2, Some(NODE_1)), (3, None)] {
        let link = mesh.node(node, &[(1, address(&node_1))]);
        link.connect_to_majority().await;
        // A timeout polls its future once before it looks at the time.
        assert_eq!(tokio::time::timeout(std::time::Duration::ZERO, link.wait_removed()).await.ok(), reported_by);
    }
}
