//! A run of the reference model's workload in which the topology changes.

use super::fleet::Fleet;
use super::model;
use super::options::{HEAL_TIMEOUT, RunOptions, RunReport};
use super::settle::await_repair;
use crate::check::residency::IN_FLIGHT_MAX;
use crate::check::{self, layout, state};
use crate::nemesis::topology_faults::TopologyNemesis;
use crate::scenario::{Script, TopologyScenario};
use crate::world::{ClusterShape, SimWorld};
use reference::Feature;
use reference::topology::ChangeSequence;
use reference::{FIRST_MIXED_SEED, Workload};
use std::time::Duration;
use tokio::time::Instant;

/// The time for which a tenant may go unserved in a run without faults.
const OUTAGE_MAX: Duration = Duration::from_secs(15);
/// The mean pause of a client. A change takes longer than a run of the model, so its clients are slower.
const CLIENT_PAUSE: Duration = Duration::from_millis(120);

pub(super) fn cluster_shape(options: &RunOptions, scenario: TopologyScenario) -> ClusterShape {
    let (regions, nodes, groups) = scenario.cluster_size(options.seed);
    let mut shape =
        ClusterShape { regions, nodes, groups, changes_topology: true, ..model::cluster_shape(&options.swarm()) };
    if scenario.script == Script::Healing && options.seed % 2 == 1 {
        // The first node that joins.
        shape.without_destination = Some(::model::NodeId::new(nodes + 1));
    }
    // A copy fetches one chunk in each round trip, and these clients insert data faster than the smallest chunks can
    // carry it.
    if options.swarm().has(reference::Feature::Queries) || options.seed >= FIRST_MIXED_SEED {
        shape.sizes.chunk_bytes *= 8;
    }
    shape
}

/// Runs a scenario. After a violation, the report describes the topology and each node.
pub(super) async fn run(
    options: RunOptions,
    scenario: TopologyScenario,
    world: &mut SimWorld,
    report: &mut RunReport,
) -> Result<(), String> {
    let result = change_and_check(options, scenario, world, report).await;
    if result.is_err() || !world.trace.violations().is_empty() {
        let lines = world.trace.lines();
        report.notes.extend(lines.into_iter().rfind(|line| line.contains(" waits for [")));
        report.notes.extend(layout::describe(world));
    }
    result
}

async fn change_and_check(
    options: RunOptions,
    scenario: TopologyScenario,
    world: &mut SimWorld,
    report: &mut RunReport,
) -> Result<(), String> {
    let nemesis = options.nemesis();
    let has_backups = options.swarm().has(Feature::Backups);
    let pause = CLIENT_PAUSE * options.swarm().pause_factor();
    let mut workload = model::start_workload(options, world, nemesis.skew_max(), pause).await?;
    let (mut fleet, machines) = Fleet::new(world, TopologyNemesis::new(nemesis, scenario.fault_target()), true);
    let outage_max = if scenario.has_faults { model::WORKLOAD_TIMEOUT } else { OUTAGE_MAX };
    let work = async {
        workload.change_topology(machines, scenario.change_sequence(options.seed), outage_max).await;
        if scenario.script == Script::Leaver && !workload.has_failed() {
            tokio::time::sleep(IN_FLIGHT_MAX + Duration::from_secs(1)).await;
        }
        workload.stop_and_verify().await;
        if has_backups && !workload.has_failed() {
            workload.back_up().await;
        }
    };
    fleet.drive(world, Box::pin(work)).await;
    if options.seed >= FIRST_MIXED_SEED
        && scenario.script == Script::Drawn
        && !workload.has_failed()
        && world.trace.violations().is_empty()
    {
        fleet = restore_and_continue(options, scenario, world, &mut workload, fleet).await?;
    }
    let summary = workload.report();
    report.operations = summary.requests;
    report.acknowledged = summary.successes;
    report.routes = summary.routes;
    summary
        .violations
        .into_iter()
        .chain(world.fatal_error())
        .for_each(|violation| world.trace.record_violation(violation));
    await_settled(world, &mut fleet, &summary.erased_texts).await?;
    if options.swarm().has(Feature::Recordings) && world.trace.violations().is_empty() {
        await_repair(world, &summary.purged_recording_ids).await?;
    }
    if has_backups && world.trace.violations().is_empty() {
        world.refresh_description();
        world.rebuild(None)?;
    }
    Ok(())
}

/// Destroys and restores the cluster, and in some seeds changes it again.
async fn restore_and_continue(
    options: RunOptions,
    scenario: TopologyScenario,
    world: &mut SimWorld,
    workload: &mut Workload,
    previous: Fleet,
) -> Result<Fleet, String> {
    world.refresh_description();
    let at_ms = workload.restore_points().into_iter().find(|at_ms| world.is_covered(*at_ms)).flatten();
    world.restore(at_ms).await?;
    let (mut fleet, machines) =
        Fleet::new(world, TopologyNemesis::new(options.nemesis(), scenario.fault_target()), true);
    fleet.residency_checker = previous.residency_checker;
    let work = async {
        workload.verify_restore(at_ms).await;
        if let Some(change_sequence) = ChangeSequence::after_restore(options.seed).filter(|_| !workload.has_failed()) {
            workload.resume();
            workload.change_topology(machines, change_sequence, model::WORKLOAD_TIMEOUT).await;
            workload.stop_and_verify().await;
        }
        if !workload.has_failed() {
            workload.back_up().await;
        }
    };
    fleet.drive(world, Box::pin(work)).await;
    Ok(fleet)
}

/// Waits until the nodes are as the topology says, and their stored state passes all checks.
async fn await_settled(world: &mut SimWorld, fleet: &mut Fleet, erased: &[String]) -> Result<(), String> {
    let deadline = Instant::now() + HEAL_TIMEOUT;
    let mut backoff = Duration::from_millis(200);
    while world.trace.violations().is_empty() {
        let unsettled = layout::every_change_ends(world).or_else(|| {
            // A region that a tenant has left may have erased the values in its audit log.
            let mut violations = check::stored_state_violations(world, &|event| event.tenant.is_some());
            state::no_erased_values_remain(world, erased, &mut violations);
            fleet.residency_checker.no_values_remain_in_forbidden_regions(world, &mut violations);
            violations.into_iter().next()
        });
        let Some(violation) = unsettled else { break };
        if Instant::now() >= deadline {
            return Err(violation);
        }
        fleet.drive(world, tokio::time::sleep(backoff)).await;
        backoff = (backoff * 2).min(Duration::from_secs(4));
    }
    Ok(())
}
