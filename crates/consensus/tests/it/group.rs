//! Tests with groups of several nodes on in-memory disks and an in-memory network.

use crate::support::{GROUP, SlowNetwork, TestCluster, machine::Journal, node, nodes, peer};
use bytes::Bytes;
use consensus::{GroupOptions, MembershipStep, ProposeError, RaftGroup, RaftRole, StartError, Timing};
use futures::future::join_all;
use std::time::Duration;
use storage::{Batch, Engine, Keyspace, MemoryEngine};
use tokio::time::Instant;
use transport::{Link, LinkError, MemoryNetwork, NetworkConditions, PathQuality, Service};

// Invariant (order): Every node applies the same commands in the same order.
#[tokio::test(start_paused = true)]
async fn nodes_apply_same_commands_in_same_order() {
    let cluster = TestCluster::with_three_nodes(1).await;
    let leader = &cluster.running[&cluster.leader().await].group;
    let applied = join_all((0..500).map(|number| leader.propose(format!("command {number}").into()))).await;
    let mut counts: Vec<u64> = applied
        .into_iter()
        .map(|applied| u64::from_be_bytes(applied.unwrap().result.as_ref().try_into().unwrap()))
        .collect();
    counts.sort_unstable();
    assert_eq!(counts, (1..=500).collect::<Vec<_>>());
    assert_eq!(cluster.assert_converged().await.len(), 500);
}

#[tokio::test(start_paused = true)]
async fn proposal_fails_on_follower_or_with_oversized_command() {
    let cluster = TestCluster::with_three_nodes(2).await;
    let leader = cluster.leader().await;
    for (number, member) in &cluster.running {
        let expected = ProposeError::NotLeader { leader: Some(node(leader)) };
        if *number != leader {
            assert_eq!(member.group.propose(Bytes::from_static(b"x")).await, Err(expected));
        }
    }
    let too_large = vec![0; consensus::COMMAND_BYTES_MAX + 1];
    let refused = cluster.running[&leader].group.propose(too_large.into()).await;
    assert!(matches!(refused, Err(ProposeError::TooLarge { .. })));
}

#[tokio::test(start_paused = true)]
async fn replicas_have_all_acknowledged_writes_after_read_barrier() {
    let cluster = TestCluster::with_three_nodes(3).await;
    for number in 0..20 {
        let applied = cluster.write(format!("{number}")).await;
        let leader = cluster.leader().await;
        let index = cluster.running[&leader].group.wait_log_applied().await.unwrap();
        assert!(index >= applied.index);
        for member in cluster.running.values() {
            member.group.wait_applied(index).await.unwrap();
            assert!(member.journal.commands().len() > number);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn raft_leader_failover_is_fast_and_loses_no_writes() {
    for seed in 10..15 {
        let mut cluster = TestCluster::with_three_nodes(seed).await;
        for number in 0..50 {
            cluster.write(format!("before {number}")).await;
        }
        let leader = cluster.leader().await;
        cluster.crash(leader).await;
        let killed_at = Instant::now();
        cluster.write("after").await;
        assert!(killed_at.elapsed() < Duration::from_millis(1_500), "{:?}", killed_at.elapsed());
        cluster.start(leader).await.unwrap();
        let commands = cluster.assert_converged().await;
        for number in 0..50 {
            let command = format!("before {number}");
            assert!(commands.iter().any(|(_, bytes)| bytes == command.as_bytes()), "{command} is lost");
        }
    }
}

// Invariant (durability): An acknowledged write survives a power cut of all nodes of a group.
#[tokio::test(start_paused = true)]
async fn full_power_cut_loses_no_acknowledged_write() {
    let mut cluster = TestCluster::with_three_nodes(4).await;
    let mut acknowledged = Vec::new();
    for round in 0..5 {
        for number in 0..20 {
            let command = format!("{round}.{number}");
            cluster.write(command.clone()).await;
            acknowledged.push(command);
        }
        // Some proposals are still in flight at the power loss.
        let leader = cluster.running[&cluster.leader().await].group.clone();
        for number in 0..20 {
            let leader = leader.clone();
            tokio::spawn(async move { leader.propose(format!("lost {round}.{number}").into()).await });
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        for number in [1, 2, 3] {
            cluster.crash(number).await;
        }
        for number in [1, 2, 3] {
            cluster.start(number).await.unwrap();
        }
        let commands = cluster.assert_converged().await;
        for command in &acknowledged {
            assert!(commands.iter().any(|(_, bytes)| bytes == command.as_bytes()), "{command} is lost");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn new_node_joins_by_snapshot_and_replaces_voter() {
    let mut cluster = TestCluster::new(5);
    cluster.options =
        |node| GroupOptions { checkpoint_entries: 50, retained_log_bytes: 0, ..GroupOptions::new(GROUP, node) };
    cluster.bootstrap(&[1, 2, 3]).await;
    for number in 0..300 {
        cluster.write(format!("{number}")).await;
    }
    let leader = cluster.leader().await;
    let removed = (1..=3).find(|number| *number != leader).unwrap();
    cluster.crash(removed).await;
    cluster.start(4).await.unwrap();
    let status = cluster.running[&leader].group.status();
    assert!(status.purged.is_some_and(|purged| purged > 100), "the log was never purged: {status:?}");
    let group = cluster.running[&leader].group.clone();
    group.add_voter(node(4)).await.unwrap();
    let remaining: Vec<u64> = (1..=4).filter(|number| *number != removed).collect();
    group.remove_member(node(removed)).await.unwrap();
    assert_eq!(group.status().voters, nodes(&remaining));
    cluster.write("after").await;
    assert_eq!(cluster.assert_converged().await.len(), 301);
    assert!(cluster.running[&4].group.status().snapshot.is_some(), "node 4 came by the log, not by a snapshot");
    // The new node has a vote: it forms a quorum with one of the old nodes.
    cluster.crash(leader).await;
    cluster.write("with the new node").await;
    assert_eq!(cluster.assert_converged().await.len(), 302);
    // The entries that it received survive its own restart.
    cluster.crash(4).await;
    cluster.start(4).await.unwrap();
    cluster.write("and again").await;
    assert_eq!(cluster.assert_converged().await.len(), 303);
}

#[tokio::test(start_paused = true)]
async fn lagging_follower_catches_up_by_snapshot() {
    let mut cluster = TestCluster::new(6);
    cluster.options =
        |node| GroupOptions { checkpoint_entries: 50, retained_log_bytes: 0, ..GroupOptions::new(GROUP, node) };
    cluster.bootstrap(&[1, 2, 3]).await;
    let absent = if cluster.leader().await == 3 { 2 } else { 3 };
    cluster.crash(absent).await;
    for number in 0..400 {
        cluster.write(format!("{number}")).await;
    }
    cluster.start(absent).await.unwrap();
    assert_eq!(cluster.assert_converged().await.len(), 400);
}

#[tokio::test(start_paused = true)]
async fn interrupted_snapshot_is_resent() {
    let mut cluster = TestCluster::new(15);
    cluster.options =
        |node| GroupOptions { checkpoint_entries: 20, retained_log_bytes: 0, ..GroupOptions::new(GROUP, node) };
    cluster.bootstrap(&[1, 2, 3]).await;
    for number in 0..60 {
        cluster.write(format!("{number} {}", "x".repeat(200_000))).await;
    }
    let leader = cluster.running[&cluster.leader().await].group.clone();
    cluster.start(4).await.unwrap();
    let adding = tokio::spawn(async move { leader.add_learner(node(4)).await });
    // Every chunk takes 20 ms, so that sending 12 MB takes a quarter of a second.
    cluster.network.set_conditions(SlowNetwork);
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(cluster.running[&4].group.applied_index(), None, "the snapshot was faster than the crash");
    cluster.crash(4).await;
    cluster.start(4).await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    let others: Vec<_> = (1..=3).map(node).collect();
    cluster.network.partition(&[node(4)], &others);
    tokio::time::sleep(Duration::from_secs(30)).await;
    cluster.network.heal_all();
    adding.await.unwrap().unwrap();
    assert_eq!(cluster.assert_converged().await.len(), 60);
}

#[tokio::test(start_paused = true)]
async fn leader_reports_progress_of_snapshot_transfer_to_learner() {
    let mut cluster = TestCluster::new(15);
    cluster.bootstrap(&[1, 2, 3]).await;
    for number in 0..60 {
        cluster.write(format!("{number} {}", "x".repeat(200_000))).await;
    }
    let leader = cluster.running[&cluster.leader().await].group.clone();
    let written = leader.applied_index();
    leader.prepare_snapshot().await.unwrap();
    cluster.start(4).await.unwrap();
    cluster.network.set_conditions(SlowNetwork);
    let progress = async {
        while leader.snapshot_progress_bytes() < Some(8 << 20) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let (added, reported) =
        tokio::join!(leader.add_learner(node(4)), tokio::time::timeout(Duration::from_secs(10), progress));
    assert!(added.is_ok() && reported.is_ok(), "{added:?} {reported:?}");
    assert_eq!(cluster.assert_converged().await.len(), 60);
    assert!(cluster.running[&4].group.status().snapshot >= written);
    assert_eq!(leader.snapshot_progress_bytes(), None);
}

/// Returns a group whose leader has been sending a snapshot to node 4 for eight seconds, and that leader.
async fn start_slow_snapshot() -> (TestCluster, u64) {
    let mut cluster = TestCluster::with_three_nodes(15).await;
    for number in 0..200 {
        cluster.write(format!("{number} {}", "x".repeat(200_000))).await;
    }
    cluster.wait_all_applied().await;
    for member in cluster.running.values() {
        member.group.prepare_snapshot().await.unwrap();
    }
    cluster.frame_delay = Duration::from_millis(500);
    let first = cluster.leader().await;
    cluster.start(4).await.unwrap();
    let leader = cluster.running[&first].group.clone();
    leader.change_members(&leader.members(), MembershipStep::AddLearner(node(4))).await.unwrap();
    tokio::time::sleep(Duration::from_secs(8)).await;
    assert!(leader.snapshot_progress_bytes() > Some(0));
    (cluster, first)
}

async fn leader_after_snapshot(cluster: &TestCluster) -> u64 {
    let copied = cluster.running[&4].group.wait_applied(200);
    tokio::time::timeout(Duration::from_secs(120), copied).await.unwrap().unwrap();
    cluster.leader().await
}

#[tokio::test(start_paused = true)]
async fn leader_deposed_during_snapshot_transfer_regains_leadership() {
    let (cluster, first) = start_slow_snapshot().await;
    let others: Vec<u64> = (1..=3).filter(|number| *number != first).collect();
    cluster.network.partition(&[node(first)], &[node(others[0]), node(others[1])]);
    cluster.leader_among(&others).await;
    cluster.network.heal_all();
    assert_eq!(leader_after_snapshot(&cluster).await, first);
}

#[tokio::test(start_paused = true)]
async fn snapshot_completes_after_sender_crash_or_leadership_transfer() {
    let (mut cluster, first) = start_slow_snapshot().await;
    cluster.crash(first).await;
    let second = cluster.leader().await;
    let term = cluster.running[&second].group.status().term;
    assert_eq!((leader_after_snapshot(&cluster).await, cluster.running[&second].group.status().term), (second, term));

    let (cluster, first) = start_slow_snapshot().await;
    cluster.running[&first].group.transfer_leader(node(first % 3 + 1)).await.unwrap();
    assert_eq!(leader_after_snapshot(&cluster).await, first % 3 + 1);
}

#[tokio::test(start_paused = true)]
async fn leader_that_cannot_receive_messages_is_replaced() {
    for seed in 30..35 {
        let cluster = TestCluster::with_three_nodes(seed).await;
        cluster.write("before").await;
        let deaf = cluster.leader().await;
        let others: Vec<u64> = (1..=3).filter(|number| *number != deaf).collect();
        for other in &others {
            cluster.network.cut(node(*other), node(deaf));
        }
        // A client keeps writing to the deaf leader: retried appends must not suppress elections either.
        let group = cluster.running[&deaf].group.clone();
        let writing = tokio::spawn(async move {
            loop {
                let _ =
                    tokio::time::timeout(Duration::from_millis(50), group.propose(Bytes::from_static(b"deaf"))).await;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
        let cut_at = Instant::now();
        cluster.write_among(&others, "after".to_owned()).await;
        assert!(cut_at.elapsed() < Duration::from_secs(3), "{:?}", cut_at.elapsed());
        writing.abort();
        cluster.network.heal_all();
        cluster.assert_converged().await;
    }
}

#[tokio::test(start_paused = true)]
async fn idle_group_keeps_its_leader() {
    let cluster = TestCluster::with_three_nodes(7).await;
    let leader = cluster.leader().await;
    let term = cluster.running[&leader].group.status().term;
    for _ in 0..2_000 {
        tokio::time::sleep(Duration::from_millis(10)).await;
        let status = cluster.running[&leader].group.status();
        assert!(!status.is_silent && status.role == RaftRole::Leader && status.term == term, "{status:?}");
        assert!(status.last_quorum_acked_ms.is_some_and(|age_ms| age_ms < 400), "{status:?}");
        assert!(status.ack_age_ms.len() == 2 && status.ack_age_ms.values().all(|age_ms| *age_ms < 400), "{status:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn reconnected_node_does_not_trigger_election() {
    let cluster = TestCluster::with_three_nodes(8).await;
    let leader = cluster.leader().await;
    let term = cluster.running[&leader].group.status().term;
    let absent = if leader == 3 { 2 } else { 3 };
    let others: Vec<_> = (1..=3).filter(|number| *number != absent).map(node).collect();
    cluster.network.partition(&[node(absent)], &others);
    tokio::time::sleep(Duration::from_secs(20)).await;
    cluster.network.heal_all();
    tokio::time::sleep(Duration::from_secs(5)).await;
    let status = cluster.running[&leader].group.status();
    assert_eq!((status.role, status.term), (RaftRole::Leader, term));
}

// Invariant (topology): Without a majority no node reports a leader.
#[tokio::test(start_paused = true)]
async fn no_node_reports_live_leader_without_majority() {
    let cluster = TestCluster::with_three_nodes(12).await;
    cluster.write("before").await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(cluster.running.values().all(|member| member.group.has_live_leader()));
    for (from, to) in [(1, 2), (2, 1), (1, 3), (3, 1), (2, 3), (3, 2)] {
        cluster.network.cut(node(from), node(to));
    }
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert!(
        cluster.running.values().all(|member| !member.group.has_live_leader()),
        "a dead leader still counts as live"
    );
    cluster.network.heal_all();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(cluster.running.values().all(|member| member.group.has_live_leader()));
}

#[tokio::test(start_paused = true)]
async fn leadership_transfer_is_immediate() {
    let cluster = TestCluster::with_three_nodes(9).await;
    for to in [1, 2, 3, 1] {
        let leader = cluster.leader().await;
        if leader == to {
            continue;
        }
        cluster.write(format!("for {to}")).await;
        let started = Instant::now();
        cluster.running[&leader].group.transfer_leader(node(to)).await.unwrap();
        let mut changes = cluster.running[&to].group.watch_leadership();
        changes.wait_for(|leadership| leadership.role == RaftRole::Leader).await.unwrap();
        assert!(started.elapsed() < Duration::from_millis(200), "{:?}", started.elapsed());
        cluster.write(format!("by {to}")).await;
    }
    cluster.assert_converged().await;
}

/// A network that reorders calls and loses some.
struct LossyNetwork;
impl NetworkConditions for LossyNetwork {
    fn quality(&self, _: model::NodeId, _: model::NodeId) -> PathQuality {
        PathQuality { delay: Duration::from_millis(1), jitter: Duration::from_millis(6), loss_ppm: 5_000 }
    }
}

#[tokio::test(start_paused = true)]
async fn appends_reordered_by_network_are_applied_in_order() {
    for seed in 40..44 {
        let cluster = TestCluster::with_three_nodes(seed).await;
        cluster.network.set_conditions(LossyNetwork);
        let leader = cluster.running[&cluster.leader().await].group.clone();
        let started = Instant::now();
        for round in 0..20 {
            let writes = (0..20).map(|number| {
                let group = leader.clone();
                async move {
                    tokio::time::sleep(Duration::from_millis(number)).await;
                    group.propose(format!("{round}.{number}").into()).await
                }
            });
            join_all(writes).await.into_iter().for_each(|applied| assert!(applied.is_ok(), "{applied:?}"));
        }
        assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
        assert_eq!(cluster.assert_converged().await.len(), 400);
    }
}

#[tokio::test(start_paused = true)]
async fn damaged_log_prevents_raft_group_from_starting() {
    let mut cluster = TestCluster::with_three_nodes(11).await;
    for number in 0..20 {
        cluster.write(format!("{number}")).await;
    }
    cluster.wait_all_applied().await;
    cluster.crash(2).await;
    assert!(cluster.disks[&2].flip_log_bit(GROUP, 10, 3));
    let refused = cluster.start(2).await;
    assert!(matches!(refused, Err(StartError::Damaged { index: 10, .. } | StartError::Disk { .. })), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn full_disk_stops_group_with_error() {
    let engine = MemoryEngine::auto_sync();
    let link = MemoryNetwork::new(0).join(peer(1));
    let options = GroupOptions::new(GROUP, node(1));
    let group = RaftGroup::start(options, engine.log(), link, Journal::open(&engine)).await.unwrap();
    group.initialize(&nodes(&[1])).await.unwrap();
    group.watch_leadership().wait_for(|leadership| leadership.role == RaftRole::Leader).await.unwrap();
    assert!(!group.watch_leadership().has_changed().unwrap(), "a new receiver sees only later changes");
    group.propose(Bytes::from_static(b"fits")).await.unwrap();
    engine.set_disk_full(true);
    assert_eq!(group.propose(Bytes::from_static(b"does not")).await, Err(ProposeError::OutcomeUnknown));
    group.watch_leadership().wait_for(|leadership| leadership.role == RaftRole::Stopped).await.unwrap();
    assert!(group.status().fatal_error.is_some());
    assert_eq!(group.propose(Bytes::from_static(b"late")).await, Err(ProposeError::Stopped));
}

#[tokio::test(start_paused = true)]
async fn vote_request_in_name_of_other_node_is_refused() {
    let cluster = TestCluster::with_three_nodes(12).await;
    let leader = cluster.leader().await;
    let follower = if leader == 1 { 2 } else { 1 };
    // A fourth node with a valid certificate replays another node's message.
    let group = cluster.running[&follower].group.clone();
    let non_member = cluster.network.join(peer(4));
    let before = group.status().term;
    let vote = |name: u64| {
        // Version, group, request 1 (vote): vote {term 99, voted for `name`, not committed}, no log, forced.
        let mut bytes = vec![1, 3, 1, 99, 1];
        bytes.extend([name as u8, 0, 0, 1]);
        Bytes::from(bytes)
    };
    let timeout = Duration::from_millis(100);
    let refused = non_member.call(node(follower), Service::Raft, vote(leader), timeout).await;
    assert_eq!(refused, Err(LinkError::Refused(node(follower))));
    assert_eq!(group.status().term, before);
    // The same message in its own name is accepted: only the name was wrong.
    assert!(non_member.call(node(follower), Service::Raft, vote(4), timeout).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn initializing_existing_raft_group_has_no_effect() {
    let mut cluster = TestCluster::with_three_nodes(13).await;
    cluster.write("one").await;
    cluster.crash(1).await;
    cluster.start(1).await.unwrap();
    cluster.running[&1].group.initialize(&nodes(&[1, 2, 3])).await.unwrap();
    cluster.running[&1].group.initialize(&nodes(&[1])).await.unwrap();
    cluster.write("two").await;
    assert_eq!(cluster.assert_converged().await.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raft_replicas_converge_when_using_multi_thread_runtime() {
    let mut cluster = TestCluster::new(14);
    // Real time on a busy machine: a leader that gets no CPU for a second must remain the leader.
    cluster.options = |node| GroupOptions {
        checkpoint_entries: 100,
        retained_log_bytes: 0,
        timing: Timing { heartbeat_ms: 500, election_min_ms: 2_000, election_max_ms: 4_000, ..Timing::default() },
        ..GroupOptions::new(GROUP, node)
    };
    cluster.bootstrap(&[1, 2, 3]).await;
    for round in 0..10 {
        let leader = cluster.running[&cluster.leader().await].group.clone();
        let writes = (0..100).map(|number| {
            let leader = leader.clone();
            tokio::spawn(async move { leader.propose(format!("{round}.{number}").into()).await })
        });
        join_all(writes).await.into_iter().for_each(|applied| assert!(applied.unwrap().is_ok()));
    }
    let leader = cluster.running[&cluster.leader().await].group.clone();
    cluster.start(4).await.unwrap();
    leader.add_learner(node(4)).await.unwrap();
    assert_eq!(cluster.assert_converged().await.len(), 1_000);
    assert!(cluster.running[&4].group.status().snapshot.is_some());
}

/// Returns the events of a run with their times.
async fn record_trace(seed: u64) -> Vec<String> {
    let mut cluster = TestCluster::with_three_nodes(seed).await;
    let mut trace = Vec::new();
    let started = Instant::now();
    for round in 0..4 {
        for number in 0..10 {
            let applied = cluster.write(format!("{round}.{number}")).await;
            trace.push(format!("{:?} {}", started.elapsed(), applied.index));
        }
        let leader = cluster.leader().await;
        cluster.crash(leader).await;
        cluster.write(format!("without {leader}")).await;
        trace.push(format!("{:?} {:?}", started.elapsed(), cluster.statuses()));
        cluster.start(leader).await.unwrap();
        cluster.wait_all_applied().await;
        trace.push(format!("{:?} {:?} {:?}", started.elapsed(), cluster.statuses(), cluster.network.traffic()));
    }
    trace
}

#[tokio::test(start_paused = true)]
async fn raft_simulation_is_deterministic_for_same_seed() {
    let first = record_trace(77).await;
    assert_eq!(record_trace(77).await, first);
    assert_ne!(record_trace(78).await, first);
}

#[tokio::test(start_paused = true)]
async fn restored_state_replicates_to_new_nodes() {
    let mut cluster = TestCluster::new(6);
    let disk = MemoryEngine::auto_sync();
    let position = consensus::init_restored_log(GROUP, node(1), &*disk.log()).unwrap();
    assert!(
        consensus::init_restored_log(GROUP, node(1), &*disk.log()).is_ok(),
        "a restore that was cut off is repeated"
    );
    let mut state = Batch::default();
    state.put(Keyspace(0), "position", position);
    state.put(Keyspace(1), 0_u64.to_be_bytes(), "restored");
    disk.state_store("journal", &["meta", "data"]).unwrap().write(state).unwrap();
    cluster.disks.insert(1, disk);
    cluster.start(1).await.unwrap();
    cluster.write("after").await;
    for number in [2, 3] {
        cluster.start(number).await.unwrap();
        let group = cluster.running[&1].group.clone();
        group.add_voter(node(number)).await.unwrap();
    }
    cluster.crash(1).await;
    cluster.write("without the first").await;
    cluster.start(1).await.unwrap();
    let commands = cluster.assert_converged().await;
    let texts: Vec<&[u8]> = commands.iter().map(|(_, bytes)| &bytes[..]).collect();
    assert_eq!(texts, [&b"restored"[..], b"after", b"without the first"]);
    cluster.crash(1).await;
    let log = cluster.disks[&1].log();
    assert!(consensus::init_restored_log(GROUP, node(1), &*log).is_err(), "a log that is in use is never replaced");
}
