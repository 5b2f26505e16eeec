//! Tests of refused nodes, whichever side dials, and of the reasons reported on both sides.

use crate::conformance::{EchoHandler, TIMEOUT, body};
use crate::mesh::{Mesh, NOW_MS, RandomEntropy, YEAR_MS, address, eventually, identity};
use model::cluster::Environment;
use model::{NodeId, RegionId};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType};
use std::sync::Arc;
use transport::{CertificateAuthority, IssuedCertificate, Link, LinkError, NodeIdentity, QuicError, QuicLink, Service};

const NODE_1: NodeId = NodeId::new(1);
const NODE_2: NodeId = NodeId::new(2);

/// Checks that a node is refused, whichever side dials. `good_reason` is what the refusing node reports, `bad_reason`
/// what the refused one does.
async fn assert_refused_both_ways(mesh: &Mesh, stranger: IssuedCertificate, good_reason: &str, bad_reason: &str) {
    let good = mesh.server(1, &[]);
    let options = mesh.options(stranger.clone(), &[(1, address(&good))]);
    let bad = QuicLink::bind(options).expect("binds");
    bad.serve(Arc::new(EchoHandler::default()));
    assert_eq!(bad.call(NODE_1, Service::Raft, body(1), TIMEOUT).await, Err(LinkError::Unreachable(NODE_1)));
    let received = bad.status().peers[&NODE_1].error.clone().expect("has a reason");
    assert!(received.contains(bad_reason), "refused dialler: {received}");
    let (_, reported) = eventually(|| good.status().refusals.first().cloned()).await;
    assert!(reported.contains(good_reason), "refusing listener: {reported}");
    assert_eq!(good.status().refused, 1);
    assert_eq!(good.status().accepted, 0);

    let bad = QuicLink::bind(mesh.options(stranger, &[])).expect("binds");
    bad.serve(Arc::new(EchoHandler::default()));
    let node = bad.identity().node;
    good.set_peer(node, address(&bad));
    assert_eq!(good.call(node, Service::Raft, body(1), TIMEOUT).await, Err(LinkError::Unreachable(node)));
    let reported = good.status().peers[&node].error.clone().expect("has a reason");
    assert!(reported.contains(good_reason), "refusing dialler: {reported}");
    let (_, received) = eventually(|| bad.status().refusals.first().cloned()).await;
    assert!(received.contains(bad_reason), "refused listener: {received}");
}

fn issue_modified(mesh: &Mesh, change: impl FnOnce(&mut NodeIdentity)) -> IssuedCertificate {
    let mut identity = identity(2);
    change(&mut identity);
    mesh.authority.issue_node(&identity, NOW_MS, &RandomEntropy).expect("issues")
}

/// Creates a certificate that the authority would not issue. With `None` it is signed with its own key.
fn forge_certificate(authority: Option<&CertificateAuthority>, name: &str) -> IssuedCertificate {
    let key = KeyPair::generate().expect("generates");
    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::URI(name.try_into().expect("ASCII"))];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let certificate = match authority {
        Some(authority) => {
            let authority_key = KeyPair::from_pem(&authority.key_pem()).expect("PEM");
            let issuer = Issuer::from_ca_cert_pem(authority.certificate_pem(), authority_key).expect("PEM");
            params.signed_by(&key, &issuer)
        }
        None => params.self_signed(&key),
    };
    IssuedCertificate { certificate_pem: certificate.expect("signs").pem(), key_pem: key.serialize_pem() }
}

#[tokio::test]
async fn peer_certificate_with_wrong_region_is_refused() {
    let mesh = Mesh::new();
    let stranger = issue_modified(&mesh, |identity| identity.region = RegionId::new(1));
    let reason = "no such node in this cluster: n2 in r1, zone 'protected'";
    assert_refused_both_ways(&mesh, stranger, reason, &format!("refused by the other side: {reason}")).await;
}

#[tokio::test]
async fn link_handler_is_notified_of_unknown_peer() {
    let mesh = Mesh::new();
    let good = mesh.node(1, &[]);
    let echo = Arc::new(EchoHandler::default());
    good.serve(echo.clone());
    let stranger = issue_modified(&mesh, |identity| identity.zone = "edge".into());
    let bad = QuicLink::bind(mesh.options(stranger, &[(1, address(&good))])).expect("binds");
    bad.serve(Arc::new(EchoHandler::default()));
    assert_eq!(bad.call(NODE_1, Service::Raft, body(1), TIMEOUT).await, Err(LinkError::Unreachable(NODE_1)));
    let (peer, from) = eventually(|| echo.unknown_peer.get().cloned()).await;
    assert_eq!((peer.node, peer.zone.as_str(), from), (NODE_2, "edge", address(&bad).ip()));
}

#[tokio::test]
async fn peer_certificate_with_wrong_zone_is_refused() {
    let mesh = Mesh::new();
    let stranger = issue_modified(&mesh, |identity| identity.zone = "edge".into());
    assert_refused_both_ways(&mesh, stranger, "zone 'edge'", "refused by the other side: no such node").await;
}

#[tokio::test]
async fn peer_certificate_with_wrong_environment_is_refused() {
    let mesh = Mesh::new();
    let stranger = issue_modified(&mesh, |identity| identity.environment = Environment::Production);
    let reason = "certificate of another environment: 'production'";
    // The stranger refuses the other node for the same reason.
    assert_refused_both_ways(&mesh, stranger, reason, "certificate of another environment: 'development'").await;
}

#[tokio::test]
async fn peer_of_other_cluster_is_refused_despite_same_authority() {
    let mesh = Mesh::new();
    let name = identity(2).to_string().replace("mesh", "other");
    let reason = "certificate of another cluster: 'other'";
    assert_refused_both_ways(
        &mesh,
        forge_certificate(Some(&mesh.authority), &name),
        reason,
        "certificate of another cluster: 'mesh'",
    )
    .await;
}

// Invariant (encryption): A certificate of another CA is refused.
#[tokio::test]
async fn peer_certificate_from_unknown_authority_is_refused() {
    let mesh = Mesh::new();
    assert_refused_both_ways(&mesh, Mesh::new().issue(2), "invalid peer certificate", "aborted by peer").await;
}

#[tokio::test]
async fn self_signed_certificate_is_refused() {
    let mesh = Mesh::new();
    assert_refused_both_ways(
        &mesh,
        forge_certificate(None, &identity(2).to_string()),
        "UnknownIssuer",
        "aborted by peer",
    )
    .await;
}

#[tokio::test]
async fn certificate_outside_validity_period_is_refused() {
    let mesh = Mesh::new();
    let issue = |now_ms| mesh.authority.issue_node(&identity(2), now_ms, &RandomEntropy).expect("issues");
    assert_refused_both_ways(&mesh, issue(NOW_MS - YEAR_MS - 1_000), "expired", "aborted by peer").await;
    assert_refused_both_ways(&mesh, issue(NOW_MS + YEAR_MS), "not valid yet", "aborted by peer").await;
}

#[tokio::test]
async fn dialling_refuses_unexpected_node_at_peer_address() {
    let mesh = Mesh::new();
    let node_3 = mesh.server(3, &[]);
    let node_1 = mesh.node(1, &[(2, address(&node_3))]);
    assert_eq!(node_1.call(NODE_2, Service::Raft, body(1), TIMEOUT).await, Err(LinkError::Unreachable(NODE_2)));
    assert_eq!(node_1.status().peers[&NODE_2].error.as_deref(), Some("expected n2, found n3"));
    let (_, received) = eventually(|| node_3.status().refusals.first().cloned()).await;
    assert_eq!(received, "refused by the other side: expected n2, found n3");
}

#[test]
fn quic_link_setup_rejects_unsuitable_certificates() {
    let mesh = Mesh::new();
    let issued = mesh.authority.issue_api_server(&[], &[], NOW_MS, &RandomEntropy).expect("issues");
    assert!(matches!(QuicLink::bind(mesh.options(issued, &[])), Err(QuicError::Identity(_))));
    let mut options = mesh.options(mesh.issue(1), &[]);
    options.roots_pem = "nonsense".into();
    assert!(matches!(QuicLink::bind(options), Err(QuicError::Roots)));
}
