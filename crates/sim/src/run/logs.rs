//! A run that counts entries: each write in the change logs, each request in the audit logs, each event and alert.

use super::options::{HEAL_TIMEOUT, RunOptions, RunReport, WorkloadKind};
use super::settle::await_settled;
use crate::check::evidence::{RunEvidence, Violations};
use crate::check::{events, indexes, state};
use crate::client::ClientPool;
use crate::history::{OpHistory, OpOutcome};
use crate::nemesis::Nemesis;
use crate::planted_bug::PlantedBug;
use crate::random::Random;
use crate::setup::{self, NODES_PER_REGION, REGIONS};
use crate::workload::LogWorkload;
use crate::world::{ClusterShape, SimWorld, raft_groups};
use siem::rules::snapshot::RuleSnapshot;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The interval between checks during a run.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The duration of a run that kills leaseholders, per requested kill.
const TIME_PER_KILL: Duration = Duration::from_secs(5);
/// The time after the last event in which every window closes: allowed lateness, idle time of sources, the longest
/// timespan and a margin.
const WINDOWS_CLOSE_DELAY: Duration = Duration::from_secs(60 + 30 + 60 + 10);

pub(super) fn cluster_shape(seed: u64) -> ClusterShape {
    ClusterShape {
        regions: REGIONS.len(),
        changes_topology: false,
        nodes: NODES_PER_REGION,
        groups: 1 + u16::from(Random::new(seed, 0x57a9e).chance(50)),
        rules: RuleSnapshot::new(setup::rules()),
        sizes: machine::ChunkSizes::default(),
        has_backups: false,
        without_destination: None,
        bootstrap: setup::bootstrap_identity(seed, false),
    }
}

/// Runs clients under faults, repairs everything, waits until replication and detection have caught up, and checks the
/// logs against the clients' history. An error is a violation.
pub(super) async fn run(options: RunOptions, world: &mut SimWorld, report: &mut RunReport) -> Result<(), String> {
    let seed = options.seed;
    let kills_leaseholders = options.workload != WorkloadKind::Logs;
    let history = OpHistory::default();
    let pool = set_up(world, seed, kills_leaseholders).await.map_err(|error| format!("setup: {error}"))?;
    let workload = LogWorkload::new(Arc::new(pool), Arc::clone(&history), kills_leaseholders);
    let mut nemesis = options.nemesis();
    nemesis.skew_clocks(world);
    world.set_fake_syncs(options.planted_bug == Some(PlantedBug::LyingFsync));
    let (stop, stopped) = watch::channel(false);
    let mut clients = JoinSet::new();
    for region in 0..REGIONS.len() {
        clients.spawn(Arc::clone(&workload).run(region, Random::new(seed, 0xc11e + region as u64), stopped.clone()));
    }
    inject_faults(options, &mut nemesis, world).await?;
    world.trace.log("all faults are healed".into());
    nemesis.heal(world).await;
    stop.send_replace(true);
    if kills_leaseholders {
        // Clients still send late events after the repair, and windows close only when no more can come.
        while clients.join_next().await.is_some() {}
        tokio::time::sleep(WINDOWS_CLOSE_DELAY).await;
    }
    let healed_at = Instant::now();
    while clients.join_next().await.is_some() {}
    let remaining = HEAL_TIMEOUT.saturating_sub(healed_at.elapsed());
    workload
        .await_writable(Random::new(seed, 0x9e41), remaining)
        .await
        .map_err(|reason| format!("recovery: {reason}"))?;
    let unsettled = || {
        find_replication_lag(world).map(|reason| format!("recovery: {reason}")).or_else(|| find_detection_lag(world))
    };
    await_settled(world, healed_at + HEAL_TIMEOUT, unsettled).await?;
    world.trace.log(format!("settled {} ms after healing", healed_at.elapsed().as_millis()));
    let history = history.lock().clone();
    report.operations = history.len() as u64;
    report.acknowledged = history.iter().filter(|op| op.outcome == OpOutcome::Ok).count() as u64;
    let evidence = RunEvidence::gather(world, history).ok_or("recovery: a region has no node")?;
    evidence.check(world).into_iter().for_each(|violation| world.trace.record_violation(violation));
    Ok(())
}

async fn set_up(world: &SimWorld, seed: u64, kills_leaseholders: bool) -> anyhow::Result<ClientPool> {
    crate::populate::create_tenants(world, seed, kills_leaseholders).await?;
    let handles = Arc::clone(&world.handles);
    let trace = Arc::clone(&world.trace);
    let mut pool = ClientPool { handles, trace, tokens: Default::default(), next_request: Default::default() };
    pool.log_in_all().await?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok(pool)
}

/// Injects faults until the time is over, enough nodes are killed or a check fails. Meanwhile it runs the checks that
/// must pass at any time.
async fn inject_faults(options: RunOptions, nemesis: &mut Nemesis, world: &mut SimWorld) -> Result<(), String> {
    let (duration, kills) = match options.workload {
        WorkloadKind::KillLeaseholders(kills) => (TIME_PER_KILL * u32::try_from(kills).unwrap_or(u32::MAX), kills),
        _ => (options.fault_duration(), u64::MAX),
    };
    let deadline = Instant::now() + duration;
    let mut check_at = Instant::now();
    while Instant::now() < deadline && (world.crashes.len() as u64) < kills && world.trace.violations().is_empty() {
        nemesis.step(world, None).await;
        if Instant::now() >= check_at {
            check_at = Instant::now() + CHECK_INTERVAL;
            let mut violations = Violations::from_iter(world.fatal_error());
            state::equal_vectors_mean_equal_digests(world, &mut violations);
            // This bug loses different rows in each replica, which would end the run before its alerts are compared.
            if options.planted_bug != Some(PlantedBug::CursorNotAtomic) {
                state::replicas_are_equal(world, &mut violations);
            }
            violations.into_iter().next().map_or(Ok(()), Err)?;
        }
    }
    Ok(())
}

/// Describes the first state that has not converged yet.
fn find_replication_lag(world: &SimWorld) -> Option<String> {
    let nodes: Vec<_> = world.running_nodes().collect();
    let first = nodes.first()?;
    for node in &nodes {
        let name = &node.local.name;
        if let Some(group) = raft_groups(node).into_iter().find(|group| group.leader().is_none()) {
            return Some(format!("{name} knows no leader of {}: {:?}", group.id(), group.status()));
        }
        if node.control.group.applied_index() != first.control.group.applied_index() {
            return Some(format!("{name} is behind in the control plane"));
        }
        if let Some(table) = indexes::find_unready_table(node) {
            return Some(format!("{name} has not indexed {table}"));
        }
        let neighbour = nodes.iter().find(|other| other.region.id == node.region.id)?;
        // Version vectors must agree across all regions, Raft's applied index only within one.
        for (group, data) in node.data_groups.iter() {
            let actual = data.machine.vectors();
            let expected = first.data_groups[group].machine.vectors();
            if actual != expected {
                return Some(format!("{name} has {actual:?} of {group}, {} has {expected:?}", first.local.name));
            }
            if data.group.applied_index() != neighbour.data_groups[group].group.applied_index() {
                return Some(format!("{name} is behind in {group}"));
            }
        }
    }
    None
}

/// Describes the first alert that detection has not raised, filed or sent yet.
fn find_detection_lag(world: &SimWorld) -> Option<String> {
    let regions: Vec<_> = (0..REGIONS.len()).filter_map(|region| world.node_in(region)).collect();
    let first = regions.first()?;
    events::alert_difference(&events::expected_alert_ids(&regions), first)
        .or_else(|| events::grouping_violations(first).into_iter().next())
        .or_else(|| events::find_delivery_violation(first, &world.sink))
}
