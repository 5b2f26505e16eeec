//! Tests of the self-test with which a node checks its zones.

use super::test_cluster::TestCluster;
use crate::peers::PeerRouter;
use crate::rejoin::gates::RaftGates;
use crate::zones::{SELF_TEST_ZONE, ZoneGuard};
use model::cluster::Cluster;
use std::sync::Arc;
use transport::Peer;

#[tokio::test(start_paused = true)]
async fn network_zone_self_test_fails_if_peer_from_other_zone_is_accepted() {
    let cluster = TestCluster::start(&[1]).await;
    let node = cluster.node(1);
    let router = |zone: &str| {
        let mut description = Cluster::clone(&cluster.description);
        zone.clone_into(&mut description.regions[0].nodes[0].zone);
        PeerRouter::new(
            node.region.id,
            Arc::new(RaftGates::new(node.region.id, node.known_topology.clone())),
            ZoneGuard::new(&description),
        )
    };
    let guarded = router("data");
    let open = router(SELF_TEST_ZONE);
    assert_eq!(
        guarded.zones.self_test(node, &*guarded).await.unwrap(),
        "a peer of another zone was refused by all 8 services"
    );
    assert_eq!(
        open.zones.self_test(node, &*open).await.unwrap_err(),
        "a peer of another zone reached the service Raft"
    );

    // Released clusters may have given their nodes any zone.
    let is_admitted =
        |zone: &str| guarded.zones.admit(&Peer { node: node.local.id, region: node.region.id, zone: zone.into() });
    assert_eq!(["data", "protected", "edge"].map(is_admitted), [true, true, false]);
    cluster.stop().await;
}
