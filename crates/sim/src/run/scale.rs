//! Grows a large cluster node by node, rebalances it, and measures its nodes while they are idle.
//!
//! The tasks of a real host do not run, and the memory includes the simulated disks.

use super::fleet::Fleet;
use super::model;
use super::options::{Options, Report};
use crate::check::layout;
use crate::monitor::Traffic;
use crate::nemesis::storm::{Aim, Storm};
use crate::world::{Shape, World};
use ::model::topology::REPLICATION_FACTOR;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use reference::topology::ChangeSequence;
use std::time::Duration;

/// The mean pause of a client while the cluster grows.
const PAUSE: Duration = Duration::from_secs(2);
/// The time in which the last work of the clients ends, and the time that is measured then.
const COOLING: Duration = Duration::from_secs(15);
const MEASURED: Duration = Duration::from_secs(30);
const TENANTS_PER_NODE: usize = 100;

/// Returns the initial cluster, with so many groups that each node will get one besides the home group.
pub(super) fn shape(options: &Options, regions: usize, nodes: usize) -> Shape {
    let groups = u16::try_from(nodes.div_ceil(REPLICATION_FACTOR) + 1).unwrap_or(u16::MAX);
    Shape {
        regions,
        nodes: nodes.min(REPLICATION_FACTOR) as u64,
        groups,
        is_elastic: true,
        ..model::shape(&options.swarm())
    }
}

/// Returns the resident memory of this process without its files, in KiB.
pub(super) fn resident_kib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?.split_whitespace().next()?.parse().ok()
}

/// Adds the figures to the report's notes. `baseline_kib` is the resident memory before the first node started.
pub(super) async fn play(
    options: Options,
    course: ChangeSequence,
    empty_kib: Option<u64>,
    world: &mut World,
    report: &mut Report,
) -> Result<(), String> {
    let nemesis = options.nemesis();
    let mut workload = model::start(options, world, nemesis.skew_max(), PAUSE).await?;
    let (mut fleet, machines) = Fleet::new(world, Storm::new(nemesis, Aim::Nothing), false);
    let work = async {
        workload.change_topology(machines, course, model::PATIENCE).await;
        workload.stop_and_verify().await;
    };
    fleet.during(world, Box::pin(work)).await;
    let failure = workload.report().violations.into_iter().next().or_else(|| layout::every_change_ends(world));
    if let Some(why) = failure {
        report.notes = layout::describe(world);
        return Err(why);
    }
    add_tenants(world).await?;
    tokio::time::sleep(COOLING).await;
    let (monitor, topology) = world.monitor.as_ref().zip(world.topology()).ok_or("setup: no node runs")?;
    monitor.traffic.lock().clear();
    tokio::time::sleep(MEASURED).await;
    let mut nodes: Vec<_> = monitor.traffic.lock().clone().into_iter().collect();
    let regions = topology.cluster.regions.len();
    let count = topology.members.len();
    let groups = topology.group_count();
    report.notes.push(format!(
        "{regions} regions, {count} nodes, {} tenants, {groups} groups, idle for {MEASURED:?}",
        count * TENANTS_PER_NODE
    ));
    let measures: [(&str, fn(&Traffic) -> u64); 2] = [("messages", |one| one.messages), ("bytes", |one| one.bytes)];
    for (unit, measure) in measures {
        nodes.sort_by_key(|(_, traffic)| measure(traffic));
        for (which, found) in [("median", nodes.get(nodes.len() / 2)), ("busiest", nodes.last())] {
            let Some((id, traffic)) = found else { continue };
            let rate = measure(traffic) / MEASURED.as_secs();
            let name = topology.node_name(*id);
            report.notes.push(format!("{which} node ({name}): {rate} {unit} a second, sent and received"));
        }
    }
    let grown = resident_kib().zip(empty_kib).map(|(now, empty)| now.saturating_sub(empty) as f64 / 1_024.0);
    report.notes.extend(grown.map(|mib| format!("memory: {:.1} MiB for each node, with its disk", mib / count as f64)));
    Ok(())
}

/// Creates tenants without records in all regions.
async fn add_tenants(world: &World) -> Result<(), String> {
    let node = world.newest().ok_or("setup: no node runs")?;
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
    for first in (0..world.all().len()).map(|batch| batch * TENANTS_PER_NODE) {
        for outcome in tokio::task::JoinSet::from_iter((first..first + TENANTS_PER_NODE).map(create)).join_all().await {
            if !matches!(outcome, Ok(ControlOutcome::Tenant(_))) {
                return Err(format!("setup: a tenant was not created: {outcome:?}"));
            }
        }
    }
    Ok(())
}
