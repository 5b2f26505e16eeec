//! Tests of a link's self-test with untrusted certificates.

use crate::mesh::Mesh;

#[tokio::test]
async fn a_link_refuses_all_strangers_of_its_trials_and_counts_none_as_an_intruder() {
    let mesh = Mesh::new();
    let link = mesh.server(1, &[]);
    assert_eq!(link.try_strangers(mesh.authority.certificate_pem(), mesh.wall.clone()).await, Ok(Vec::new()));
    assert_eq!((link.status().accepted, link.status().refused), (0, 0));
}

#[tokio::test]
async fn a_trial_that_does_not_reach_the_check_of_clients_has_no_result() {
    let mesh = Mesh::new();
    let other = Mesh::new();
    let link = mesh.server(1, &[]);
    assert!(link.try_strangers(other.authority.certificate_pem(), mesh.wall.clone()).await.is_err());
}
