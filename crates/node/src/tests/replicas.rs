//! Tests of the comparison of a group's replicas.

use super::fixture::wait_for;
use super::test_cluster::TestCluster;
use crate::start::DiskState;
use machine::keys;
use replica::rollback_check::Divergence;
use std::time::Duration;
use storage::Batch;

fn divergences(cluster: &TestCluster) -> Vec<(u64, Divergence)> {
    cluster.nodes.keys().filter_map(|id| Some((*id, cluster.node(*id).divergence()?))).collect()
}

// Invariant (order): A replica that differs from the majority of its group stops.
#[tokio::test(start_paused = true)]
async fn periodic_check_finds_diverged_replica() {
    let mut cluster = TestCluster::start(&[3]).await;
    let disk = cluster.kill(3).await;
    for key in ["a", "b", "c"] {
        cluster.write(1, "acme", key).await;
    }
    // The bug strikes when several entries are applied at once, as while catching up.
    cluster.defect = machine::defects::EFFECT_LOST.into();
    cluster.start_node(3, disk, DiskState::Intact).await.unwrap();
    let started = tokio::time::Instant::now();
    let diverged =
        wait_for("a divergence", async || Some(divergences(&cluster)).filter(|diverged| !diverged.is_empty())).await;
    assert!(matches!(diverged[..], [(3, Divergence::Replica(_))]), "{diverged:?}");
    assert!(started.elapsed() < Duration::from_secs(300));
    assert!(cluster.node(3).readiness().is_err() && cluster.node(1).readiness().is_ok());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn replica_comparison_finds_no_difference_during_concurrent_writes() {
    let cluster = TestCluster::start(&[3]).await;
    cluster.write(1, "acme", "first").await;
    cluster.wait_replicated(&["first"]).await;
    let writing = async {
        for number in 0..30 {
            cluster.write(1 + number % 3, "acme", &number.to_string()).await;
        }
    };
    let comparing = async {
        for id in (1..=3).cycle().take(12) {
            let compared = cluster.topics(id).overview.compare_replicas().await;
            assert!(compared.different.is_empty() && compared.unchecked.is_empty(), "{compared:?}");
        }
    };
    futures::join!(writing, comparing);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn mismatch_between_two_replicas_is_reported_without_stopping_either() {
    let cluster = TestCluster::start(&[2]).await;
    cluster.write(1, "acme", "a").await;
    cluster.wait_replicated(&["a"]).await;
    let tenant = cluster.tenant_id("acme");
    let mut batch = Batch::default();
    // The convergence hashes stay equal, so only a comparison of the rows finds this.
    batch.delete(keys::DATA, keys::record(tenant, super::test_cluster::TABLE, "a"));
    cluster.node(2).tenant_group(tenant).machine.read_store().write(batch).unwrap();
    let different = cluster.topics(1).overview.compare_replicas().await.different;
    assert!(matches!(&different[..], [difference] if difference.ends_with("n1 against n2")), "{different:?}");
    // The regular comparison keeps the report alive.
    tokio::time::sleep(Duration::from_secs(330)).await;
    for id in [1, 2] {
        let stuck = cluster.topics(id).overview.collect_status().await.unwrap().stuck;
        assert!(stuck.iter().any(|item| item.why.contains("n1 against n2")), "{stuck:?}");
    }
    assert_eq!(divergences(&cluster), []);
    cluster.stop().await;
}
