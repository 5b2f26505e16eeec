//! Grows a large cluster node by node, rebalances it, and measures its nodes while they are idle.
//!
//! The tasks of a real host do not run, and the memory includes the simulated disks.

use super::fleet::Fleet;
use super::model;
use super::options::{RunOptions, RunReport};
use crate::check::layout;
use crate::monitor::TrafficCounters;
use crate::nemesis::topology_faults::{FaultTarget, TopologyNemesis};
use crate::world::{ClusterShape, SimWorld};
use ::model::topology::REPLICATION_FACTOR;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use reference::topology::ChangeSequence;
use std::time::Duration;

/// The mean pause of a client while the cluster grows.
const CLIENT_PAUSE: Duration = Duration::from_secs(2);
/// The time in which the last work of the clients ends, and the time that is measured then.
const COOLDOWN: Duration = Duration::from_secs(15);
const MEASUREMENT_TIME: Duration = Duration::from_secs(30);
const TENANTS_PER_NODE: usize = 100;

/// Returns the initial cluster, with so many groups that each node will get one besides the home group.
pub(super) fn cluster_shape(options: &RunOptions, regions: usize, nodes: usize) -> ClusterShape {
    let groups = u16::try_from(nodes.div_ceil(REPLICATION_FACTOR) + 1).unwrap_or(u16::MAX);
    ClusterShape {
        regions,
        nodes: nodes.min(REPLICATION_FACTOR) as u64,
        groups,
        changes_topology: true,
        ..model::cluster_shape(&options.swarm())
    }
}

/// Returns the resident memory of this process without its files, in KiB.
pub(super) fn resident_kib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?.split_whitespace().next()?.parse().ok()
}

/// Adds the figures to the report's notes. `baseline_kib` is the resident memory before the first node started.
pub(super) async fn run(
    options: RunOptions,
    change_sequence: ChangeSequence,
    baseline_kib: Option<u64>,
    world: &mut SimWorld,
    report: &mut RunReport,
) -> Result<(), String> {
    let nemesis = options.nemesis();
    let mut workload = model::start_workload(options, world, nemesis.skew_max(), CLIENT_PAUSE).await?;
    let (mut fleet, machines) = Fleet::new(world, TopologyNemesis::new(nemesis, FaultTarget::Nothing), false);
    let work = async {
        workload.change_topology(machines, change_sequence, model::WORKLOAD_TIMEOUT).await;
        workload.stop_and_verify().await;
    };
    fleet.drive(world, Box::pin(work)).await;
    let failure = workload.report().violations.into_iter().next().or_else(|| layout::every_change_ends(world));
    if let Some(violation) = failure {
        report.notes = layout::describe(world);
        return Err(violation);
    }
    add_tenants(world).await?;
    tokio::time::sleep(COOLDOWN).await;
    let (monitor, topology) = world.monitor.as_ref().zip(world.topology()).ok_or("setup: no node runs")?;
    monitor.traffic.lock().clear();
    tokio::time::sleep(MEASUREMENT_TIME).await;
    let mut nodes: Vec<_> = monitor.traffic.lock().clone().into_iter().collect();
    let regions = topology.cluster.regions.len();
    let node_count = topology.members.len();
    let groups = topology.group_count();
    report.notes.push(format!(
        "{regions} regions, {node_count} nodes, {} tenants, {groups} groups, idle for {MEASUREMENT_TIME:?}",
        node_count * TENANTS_PER_NODE
    ));
    let metrics: [(&str, fn(&TrafficCounters) -> u64); 2] =
        [("messages", |traffic| traffic.messages), ("bytes", |traffic| traffic.bytes)];
    for (unit, metric) in metrics {
        nodes.sort_by_key(|(_, traffic)| metric(traffic));
        for (label, entry) in [("median", nodes.get(nodes.len() / 2)), ("busiest", nodes.last())] {
            let Some((id, traffic)) = entry else { continue };
            let rate = metric(traffic) / MEASUREMENT_TIME.as_secs();
            let name = topology.node_name(*id);
            report.notes.push(format!("{label} node ({name}): {rate} {unit} a second, sent and received"));
        }
    }
    let growth_mib =
        resident_kib().zip(baseline_kib).map(|(current, baseline)| current.saturating_sub(baseline) as f64 / 1_024.0);
    report.notes.extend(
        growth_mib.map(|mib| format!("memory: {:.1} MiB for each node, with its disk", mib / node_count as f64)),
    );
    Ok(())
}

/// Creates tenants without records in all regions.
async fn add_tenants(world: &SimWorld) -> Result<(), String> {
    let node = world.newest_node().ok_or("setup: no node runs")?;
    let create = |number: usize| {
        let node = std::sync::Arc::clone(&node);
        async move {
            let name = format!("idle-{number}");
            let draft = AuditDraft::new(audit::Action::TenantCreate);
            node.propose_control(&ControlCommand::CreateTenant {
                name,
                allowed_regions: node.serving_regions(),
                continuity_class: 3,
                draft,
            })
            .await
        }
    };
    for first in (0..world.node_ids().len()).map(|batch| batch * TENANTS_PER_NODE) {
        for outcome in tokio::task::JoinSet::from_iter((first..first + TENANTS_PER_NODE).map(create)).join_all().await {
            if !matches!(outcome, Ok(ControlOutcome::Tenant(_))) {
                return Err(format!("setup: a tenant was not created: {outcome:?}"));
            }
        }
    }
    Ok(())
}
