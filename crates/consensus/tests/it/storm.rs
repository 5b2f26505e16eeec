//! Random faults under load: every acknowledged command must stay at the index that was acknowledged.

use crate::support::{GROUP, SharedGroups, TestCluster, node};
use consensus::{GroupOptions, Timing};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Acknowledged commands by index.
type AcknowledgedCommands = Arc<parking_lot::Mutex<BTreeMap<u64, String>>>;

/// Proposes without pauses to the leader or any other node, so that no fault goes unnoticed.
async fn run_client(number: u64, groups: SharedGroups, acknowledged: AcknowledgedCommands) {
    for round in 0u64.. {
        let command = format!("{number}.{round}");
        let target = {
            let groups = groups.lock();
            groups.values().find(|group| group.is_leader()).or(groups.values().next()).cloned()
        };
        if let Some(group) = target {
            let proposing = group.propose(command.clone().into());
            if let Ok(Ok(applied)) = tokio::time::timeout(Duration::from_millis(400), proposing).await {
                let earlier = acknowledged.lock().insert(applied.index, command);
                assert_eq!(earlier, None, "two commands were acknowledged at one index");
            }
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn random_below(state: &mut u64, bound: u64) -> u64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    (*state >> 33) % bound
}

async fn inject_fault(cluster: &mut TestCluster, random: &mut u64) {
    match random_below(random, 8) {
        // The leader crashes and restarts before the others notice.
        0 | 1 => {
            let leader =
                cluster.running.iter().find(|(_, member)| member.group.is_leader()).map_or(1, |(number, _)| *number);
            cluster.crash(leader).await;
            cluster.start(leader).await.unwrap();
        }
        // All nodes lose power.
        2 => {
            for number in [1, 2, 3] {
                cluster.crash(number).await;
            }
            for number in [1, 2, 3] {
                cluster.start(number).await.unwrap();
            }
        }
        // One node is down for a while.
        3 => {
            let number = 1 + random_below(random, 3);
            cluster.crash(number).await;
            tokio::time::sleep(Duration::from_millis(random_below(random, 1_500))).await;
            cluster.start(number).await.unwrap();
        }
        4 | 5 => {
            let from = 1 + random_below(random, 3);
            let to = 1 + random_below(random, 3);
            cluster.network.cut(node(from), node(to));
        }
        6 => cluster.network.heal_all(),
        _ => {
            let number = 1 + random_below(random, 3);
            let _ = cluster.running[&number].group.checkpoint().await;
        }
    }
}

/// Runs one storm. The error names the lost command.
async fn run_storm(seed: u64, options: fn(model::NodeId) -> GroupOptions) -> Result<usize, String> {
    let mut cluster = TestCluster::new(seed);
    cluster.options = options;
    cluster.bootstrap(&[1, 2, 3]).await;
    let acknowledged = AcknowledgedCommands::default();
    let mut clients = tokio::task::JoinSet::new();
    for number in 0..4 {
        clients.spawn(run_client(number, cluster.groups.clone(), acknowledged.clone()));
    }
    let mut random = seed;
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_millis(random_below(&mut random, 600))).await;
        inject_fault(&mut cluster, &mut random).await;
        if let Some(fault) = cluster.statuses().into_iter().find_map(|status| status.fatal_error) {
            return Err(fault);
        }
    }
    cluster.network.heal_all();
    cluster.write("healed").await;
    clients.shutdown().await;
    cluster.wait_all_applied().await;
    let states: Vec<_> = cluster.running.values().map(|member| member.journal.commands()).collect();
    if states.iter().any(|state| *state != states[0]) {
        return Err("the nodes hold different commands".to_owned());
    }
    let commands: BTreeMap<u64, Vec<u8>> = states.into_iter().next().unwrap_or_default().into_iter().collect();
    for (index, command) in &*acknowledged.lock() {
        if commands.get(index).map(Vec::as_slice) != Some(command.as_bytes()) {
            return Err(format!("{command} was acknowledged at {index} and is lost"));
        }
    }
    let count = acknowledged.lock().len();
    Ok(count)
}

fn fast_options(node: model::NodeId) -> GroupOptions {
    let timing = Timing { heartbeat_ms: 50, election_min_ms: 150, election_max_ms: 250, ..Timing::default() };
    GroupOptions { timing, checkpoint_entries: 200, retained_log_bytes: 1_000, ..GroupOptions::new(GROUP, node) }
}

// Invariant (durability): An acknowledged write survives storms of crashes and cuts.
#[tokio::test(start_paused = true)]
async fn acknowledged_writes_survive_random_faults() {
    for seed in 100..104 {
        let acknowledged = run_storm(seed, fast_options).await.unwrap_or_else(|loss| panic!("seed {seed}: {loss}"));
        assert!(acknowledged > 100, "seed {seed}: only {acknowledged} writes came through");
    }
}

/// An artificial bug, which is openraft's default, shows that the storm can detect lost writes.
#[tokio::test(start_paused = true)]
async fn fault_injection_detects_leader_resuming_without_election() {
    for seed in 100..120 {
        let planted = |node| GroupOptions { defect: consensus::defects::LEADER_RESTORED.into(), ..fast_options(node) };
        if run_storm(seed, planted).await.is_err() {
            return;
        }
    }
    panic!("twenty storms did not show the planted bug");
}
