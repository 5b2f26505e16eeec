//! Tests of pinned keys, revocation, the replacement of authorities, and tokens.

use crate::conformance::{DEADLINE, Echo, body};
use crate::mesh::{Mesh, NOW_MS, Random, YEAR_MS, address, eventually, identity};
use model::NodeId;
use model::address::Host;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use transport::certificate::{Summary, is_issued_by};
use transport::join::{Token, generate_key, signing_request};
use transport::{Admission, Authority, Issued, Link, PublicKey, QuicLink, Service};

const ONE: NodeId = NodeId::new(1);
const TWO: NodeId = NodeId::new(2);

fn online() -> Authority {
    Authority::create_online("mesh", NOW_MS, &Random).expect("creates")
}

fn key_of(issued: &Issued) -> [u8; 32] {
    Summary::of(&issued.certificate_pem).expect("a certificate").key
}

/// Returns a new key of node 2, certified as in a join.
fn joined(authority: &Authority) -> Issued {
    let key_pem = generate_key().expect("generates");
    let key = PublicKey::of_request(&signing_request(&key_pem).expect("signs")).expect("a request");
    let certificate_pem = authority.certify_node(&identity(2), &key, NOW_MS, &Random).expect("issues");
    assert_eq!(Summary::of(&certificate_pem).expect("a certificate").key, key.fingerprint());
    Issued { certificate_pem, key_pem }
}

fn extended(authority: &Authority, issued: &Issued, now_ms: u64) -> Issued {
    let certificate = authority.extend(&issued.certificate_pem, &Host::Name("api".into()), now_ms, &Random);
    Issued { certificate_pem: certificate.expect("issues"), key_pem: issued.key_pem.clone() }
}

fn pinning(mesh: &Mesh, online: &Authority, two: &Issued) -> Admission {
    Admission {
        offline_roots_pem: mesh.authority.certificate_pem().into(),
        online_roots_pem: online.certificate_pem().into(),
        keys: [(TWO, key_of(two))].into(),
        ..Admission::default()
    }
}

/// Starts node 2, and has it call node 1. Returns its link, or the reason of the refusal.
async fn connect(mesh: &Mesh, one: &QuicLink, issued: &Issued) -> Result<QuicLink, String> {
    let two = QuicLink::bind(mesh.options(issued.clone(), &[(1, address(one))])).expect("binds");
    match two.call(ONE, Service::Raft, body(1), DEADLINE).await {
        Ok(_) => Ok(two),
        Err(_) => Err(two.status().peers[&ONE].error.clone().expect("has a reason")),
    }
}

#[tokio::test]
async fn the_online_authority_admits_only_the_pinned_key_and_the_offline_one_any() {
    let mesh = Mesh::new();
    let online = online();
    let one = mesh.server(1, &[]);
    let pinned = joined(&online);
    let other = joined(&online);
    assert!(connect(&mesh, &one, &pinned).await.is_err(), "the authority is not trusted yet");
    let admission = pinning(&mesh, &online, &pinned);
    one.admit(admission.clone()).expect("has roots");
    assert!(connect(&mesh, &one, &pinned).await.is_ok());
    assert!(connect(&mesh, &one, &other).await.err().expect("refused").contains("not the key"));
    assert!(connect(&mesh, &one, &mesh.issue(2)).await.is_ok(), "renewed by files");

    for (issued, is_accepted) in [(other, false), (pinned, true)] {
        let two = QuicLink::bind(mesh.options(issued, &[])).expect("binds");
        two.serve(Arc::new(Echo::default()));
        let dialler = mesh.node(3, &[(2, address(&two))]);
        dialler.admit(admission.clone()).expect("has roots");
        assert_eq!(dialler.call(TWO, Service::Raft, body(1), DEADLINE).await.is_ok(), is_accepted, "when dialled");
    }
}

#[tokio::test]
async fn a_cross_certificate_admits_nobody() {
    let mesh = Mesh::new();
    let online = online();
    let cross = mesh.authority.cross_sign(online.certificate_pem(), NOW_MS, &Random).expect("signs");
    let pinned = joined(&online);
    let mut other = joined(&online);
    other.certificate_pem.push_str(&cross);
    let two = QuicLink::bind(mesh.options(other.clone(), &[])).expect("binds");
    two.serve(Arc::new(Echo::default()));
    // A node has no rules yet after a restore, or with a new disk.
    for admission in [None, Some(pinning(&mesh, &online, &pinned))] {
        let one = mesh.server(1, &[]);
        let dialler = mesh.node(3, &[(2, address(&two))]);
        for link in [&one, &dialler] {
            admission.iter().for_each(|rules| link.admit(rules.clone()).expect("has roots"));
        }
        assert!(connect(&mesh, &one, &other).await.is_err());
        assert!(dialler.call(TWO, Service::Raft, body(1), DEADLINE).await.is_err());
        assert!(dialler.status().peers[&TWO].error.as_ref().expect("has a reason").contains("cross-certificate"));
    }
}

#[tokio::test]
async fn a_revocation_closes_the_connection_and_refuses_every_certificate() {
    let mesh = Mesh::new();
    let online = online();
    let one = mesh.server(1, &[]);
    let pinned = joined(&online);
    let admission = pinning(&mesh, &online, &pinned);
    one.admit(admission.clone()).expect("has roots");
    let two = connect(&mesh, &one, &pinned).await.expect("admitted");
    one.admit(Admission { revoked: [TWO].into(), ..admission }).expect("has roots");
    assert!(eventually(|| two.status().peers[&ONE].error.clone()).await.contains("revoked"));
    for issued in [pinned, mesh.issue(2)] {
        assert!(connect(&mesh, &one, &issued).await.err().expect("refused").contains("revoked"));
    }
}

#[tokio::test]
async fn a_dropped_authority_admits_no_new_connection_and_ends_none_of_a_pinned_key() {
    let mesh = Mesh::new();
    let old = online();
    let new = online();
    let one = mesh.server(1, &[]);
    let before = joined(&old);
    one.admit(pinning(&mesh, &old, &before)).expect("has roots");
    let two = connect(&mesh, &one, &before).await.expect("admitted");
    one.admit(pinning(&mesh, &new, &before)).expect("has roots");
    assert!(two.call(ONE, Service::Raft, body(1), DEADLINE).await.is_ok());
    assert_eq!(two.status().peers[&ONE].connects, 1);
    drop(two);
    assert!(connect(&mesh, &one, &before).await.is_err());
    assert!(connect(&mesh, &one, &extended(&new, &before, NOW_MS)).await.is_ok());
}

#[tokio::test]
async fn an_expired_certificate_is_refused_and_can_be_extended() {
    let mesh = Mesh::new();
    let online = online();
    let later_ms = NOW_MS + YEAR_MS / 12 + 1_000;
    let one = mesh.server(1, &[]);
    let expired = joined(&online);
    one.admit(pinning(&mesh, &online, &expired)).expect("has roots");
    mesh.wall.0.store(later_ms, Ordering::SeqCst);
    assert!(connect(&mesh, &one, &expired).await.is_err());
    assert!(is_issued_by(&expired.certificate_pem, online.certificate_pem()));
    assert!(connect(&mesh, &one, &extended(&online, &expired, later_ms)).await.is_ok());
}

/// Runs a handshake in memory between the holder of a token and a server.
fn handshake(token: &Token, server: &Issued) -> Result<(), rustls::Error> {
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
fn a_token_accepts_only_its_server_and_is_read_only_whole() {
    let authority = online();
    let [own, other] = [(); 2].map(|()| authority.issue_api_server(&[], &[], NOW_MS, &Random).expect("issues"));
    let token = Token { secret: [7; 32], server: key_of(&own), address: "eu-1.example:7401".parse().expect("valid") };
    assert_eq!(handshake(&token, &own), Ok(()));
    assert!(handshake(&token, &other).is_err());
    let text = token.to_string();
    assert!(format!(" {text}\n").parse::<Token>() == Ok(token));
    for damaged in [&text[1..], &text[..70], &text.replacen("07", "", 1), &text.replace(":7401", "")] {
        assert!(damaged.parse::<Token>().is_err(), "{damaged}");
    }
}

#[tokio::test]
async fn a_removed_node_is_told_so_and_an_unknown_one_is_not() {
    let mesh = Mesh::new();
    let mut options = mesh.options(mesh.issue(1), &[]);
    options.allowed = Arc::new(|_: &transport::Peer| false);
    let one = QuicLink::bind(options).expect("binds");
    one.serve(Arc::new(Echo::default()));
    let offline_roots_pem: String = mesh.authority.certificate_pem().into();
    one.admit(Admission { offline_roots_pem, removed: [TWO].into(), ..Admission::default() }).expect("has roots");
    for (node, told_by) in [(2, Some(ONE)), (3, None)] {
        let link = mesh.node(node, &[(1, address(&one))]);
        link.greet().await;
        // A timeout polls its future once before it looks at the time.
        assert_eq!(tokio::time::timeout(std::time::Duration::ZERO, link.removed_by()).await.ok(), told_by);
    }
}
