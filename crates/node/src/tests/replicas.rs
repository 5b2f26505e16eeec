//! Tests of the comparison of a group's replicas.

use super::fixture::until;
use super::machines::Machines;
use crate::start::Disk;
use machine::keys;
use replica::rollback_check::Divergence;
use std::time::Duration;
use storage::Batch;

fn divergences(machines: &Machines) -> Vec<(u64, Divergence)> {
    machines.lives.keys().filter_map(|id| Some((*id, machines.node(*id).divergence()?))).collect()
}

// Invariant (order): A replica that differs from the majority of its group stops.
#[tokio::test(start_paused = true)]
async fn the_regular_comparison_finds_a_replica_that_loses_effects() {
    let mut machines = Machines::start(&[3]).await;
    let disk = machines.kill(3).await;
    for key in ["a", "b", "c"] {
        machines.write(1, "acme", key).await;
    }
    // The bug strikes when several entries are applied at once, as while catching up.
    machines.defect = machine::defects::EFFECT_LOST.into();
    machines.begin(3, disk, Disk::Kept).await.unwrap();
    let began = tokio::time::Instant::now();
    let found = until("a divergence", async || Some(divergences(&machines)).filter(|all| !all.is_empty())).await;
    assert!(matches!(found[..], [(3, Divergence::Replica(_))]), "{found:?}");
    assert!(began.elapsed() < Duration::from_secs(300));
    assert!(machines.node(3).readiness().is_err() && machines.node(1).readiness().is_ok());
    machines.stop().await;
}

#[tokio::test(start_paused = true)]
async fn replicas_are_equal_while_clients_write() {
    let machines = Machines::start(&[3]).await;
    machines.write(1, "acme", "first").await;
    machines.everywhere(&["first"]).await;
    let writing = async {
        for number in 0..30 {
            machines.write(1 + number % 3, "acme", &number.to_string()).await;
        }
    };
    let comparing = async {
        for id in (1..=3).cycle().take(12) {
            let compared = machines.topics(id).overview.compare_replicas().await;
            assert!(compared.different.is_empty() && compared.unchecked.is_empty(), "{compared:?}");
        }
    };
    futures::join!(writing, comparing);
    machines.stop().await;
}

#[tokio::test(start_paused = true)]
async fn without_a_majority_a_difference_is_reported_and_stops_nobody() {
    let machines = Machines::start(&[2]).await;
    machines.write(1, "acme", "a").await;
    machines.everywhere(&["a"]).await;
    let tenant = machines.tenant("acme");
    let mut batch = Batch::default();
    // The convergence hashes stay equal, so only a comparison of the rows finds this.
    batch.delete(keys::DATA, keys::record(tenant, super::machines::TABLE, "a"));
    machines.node(2).tenant_group(tenant).machine.read_store().write(batch).unwrap();
    let different = machines.topics(1).overview.compare_replicas().await.different;
    assert!(matches!(&different[..], [one] if one.ends_with("n1 against n2")), "{different:?}");
    // The regular comparison keeps the report alive.
    tokio::time::sleep(Duration::from_secs(330)).await;
    for id in [1, 2] {
        let stuck = machines.topics(id).overview.whole_status().await.unwrap().stuck;
        assert!(stuck.iter().any(|item| item.why.contains("n1 against n2")), "{stuck:?}");
    }
    assert_eq!(divergences(&machines), []);
    machines.stop().await;
}
