//! Tests of a link's self-test with untrusted certificates.

use crate::mesh::Mesh;

#[tokio::test]
async fn tls_self_test_does_not_affect_connection_counters() {
    let mesh = Mesh::new();
    let link = mesh.server(1, &[]);
    assert_eq!(link.test_untrusted_peers(mesh.authority.certificate_pem(), mesh.clock.clone()).await, Ok(Vec::new()));
    assert_eq!((link.status().accepted, link.status().refused), (0, 0));
}

#[tokio::test]
async fn tls_self_test_with_wrong_roots_is_inconclusive() {
    let mesh = Mesh::new();
    let other = Mesh::new();
    let link = mesh.server(1, &[]);
    assert!(link.test_untrusted_peers(other.authority.certificate_pem(), mesh.clock.clone()).await.is_err());
}
