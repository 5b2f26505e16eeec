//! Tests of the self-test with which a node checks its zones.

use super::machines::Machines;
use crate::peers::Router;
use crate::rejoin::gates::Gates;
use crate::zones::{TRIAL_ZONE, Zones};
use model::cluster::Cluster;
use std::sync::Arc;
use transport::Peer;

#[tokio::test(start_paused = true)]
async fn the_trial_fails_if_another_zone_gets_through() {
    let machines = Machines::start(&[1]).await;
    let node = machines.node(1);
    let router = |zone: &str| {
        let mut cluster = Cluster::clone(&machines.cluster);
        zone.clone_into(&mut cluster.regions[0].nodes[0].zone);
        Router::new(
            node.region.id,
            Arc::new(Gates::new(node.region.id, node.known_topology.clone())),
            Zones::of(&cluster),
        )
    };
    let guarded = router("data");
    let open = router(TRIAL_ZONE);
    assert_eq!(
        guarded.zones.trial(node, &*guarded).await.unwrap(),
        "a peer of another zone was refused by all 8 services"
    );
    assert_eq!(open.zones.trial(node, &*open).await.unwrap_err(), "a peer of another zone reached the service Raft");

    // Released clusters may have given their nodes any zone.
    let is_admitted =
        |zone: &str| guarded.zones.admit(&Peer { node: node.local.id, region: node.region.id, zone: zone.into() });
    assert_eq!(["data", "protected", "edge"].map(is_admitted), [true, true, false]);
    machines.stop().await;
}
