//! A run of the reference model's workload in which the topology changes.

use super::fleet::Fleet;
use super::model;
use super::options::{HEAL_WITHIN, Options, Report};
use super::settle::await_repair;
use crate::check::residency::IN_FLIGHT_MAX;
use crate::check::{self, layout, state};
use crate::nemesis::storm::Storm;
use crate::scenario::{Scenario, Script};
use crate::world::{Shape, World};
use reference::Feature;
use reference::topology::ChangeSequence;
use reference::{FIRST_MIXED_SEED, Workload};
use std::time::Duration;
use tokio::time::Instant;

/// The time for which a tenant may go unserved in a run without faults.
const OUTAGE_MAX: Duration = Duration::from_secs(15);
/// The mean pause of a client. A change takes longer than a run of the model, so its clients are slower.
const PAUSE: Duration = Duration::from_millis(120);

pub(super) fn shape(options: &Options, scenario: Scenario) -> Shape {
    let (regions, nodes, groups) = scenario.size(options.seed);
    let mut shape = Shape { regions, nodes, groups, is_elastic: true, ..model::shape(&options.swarm()) };
    if scenario.script == Script::Healing && options.seed % 2 == 1 {
        // The first node that joins.
        shape.without_destination = Some(::model::NodeId::new(nodes + 1));
    }
    // A copy fetches one piece in each round trip, and these clients insert faster than the smallest pieces carry.
    if options.swarm().has(reference::Feature::Queries) || options.seed >= FIRST_MIXED_SEED {
        shape.sizes.chunk_bytes *= 8;
    }
    shape
}

/// Runs a scenario. After a violation, the report describes the topology and each node.
pub(super) async fn play(
    options: Options,
    scenario: Scenario,
    world: &mut World,
    report: &mut Report,
) -> Result<(), String> {
    let played = change_and_check(options, scenario, world, report).await;
    if played.is_err() || !world.trace.findings().is_empty() {
        let lines = world.trace.lines();
        report.notes.extend(lines.into_iter().rfind(|line| line.contains(" waits for [")));
        report.notes.extend(layout::describe(world));
    }
    played
}

async fn change_and_check(
    options: Options,
    scenario: Scenario,
    world: &mut World,
    report: &mut Report,
) -> Result<(), String> {
    let nemesis = options.nemesis();
    let has_backups = options.swarm().has(Feature::Backups);
    let pause = PAUSE * options.swarm().pause_factor();
    let mut workload = model::start(options, world, nemesis.skew_max(), pause).await?;
    let (mut fleet, machines) = Fleet::new(world, Storm::new(nemesis, scenario.aim()), true);
    let outage_max = if scenario.has_faults { model::PATIENCE } else { OUTAGE_MAX };
    let work = async {
        workload.change_topology(machines, scenario.course(options.seed), outage_max).await;
        if scenario.script == Script::Leaver && !workload.has_failed() {
            tokio::time::sleep(IN_FLIGHT_MAX + Duration::from_secs(1)).await;
        }
        workload.stop_and_verify().await;
        if has_backups && !workload.has_failed() {
            workload.back_up().await;
        }
    };
    fleet.during(world, Box::pin(work)).await;
    if options.seed >= FIRST_MIXED_SEED
        && scenario.script == Script::Drawn
        && !workload.has_failed()
        && world.trace.findings().is_empty()
    {
        fleet = restore_and_go_on(options, scenario, world, &mut workload, fleet).await?;
    }
    let result = workload.report();
    report.operations = result.requests;
    report.acknowledged = result.successes;
    report.routes = result.routes;
    result.violations.into_iter().chain(world.fault()).for_each(|finding| world.trace.finding(finding));
    settle(world, &mut fleet, &result.erased).await?;
    if options.swarm().has(Feature::Recordings) && world.trace.findings().is_empty() {
        await_repair(world, &result.purged).await?;
    }
    if has_backups && world.trace.findings().is_empty() {
        world.describe_anew();
        world.rebuild(None)?;
    }
    Ok(())
}

/// Destroys and restores the cluster, and in some seeds changes it again.
async fn restore_and_go_on(
    options: Options,
    scenario: Scenario,
    world: &mut World,
    workload: &mut Workload,
    before: Fleet,
) -> Result<Fleet, String> {
    world.describe_anew();
    let at_ms = workload.restore_points().into_iter().find(|at_ms| world.is_covered(*at_ms)).flatten();
    world.restore(at_ms).await?;
    let (mut fleet, machines) = Fleet::new(world, Storm::new(options.nemesis(), scenario.aim()), true);
    fleet.residency = before.residency;
    let work = async {
        workload.verify_restore(at_ms).await;
        if let Some(course) = ChangeSequence::after_restore(options.seed).filter(|_| !workload.has_failed()) {
            workload.resume();
            workload.change_topology(machines, course, model::PATIENCE).await;
            workload.stop_and_verify().await;
        }
        if !workload.has_failed() {
            workload.back_up().await;
        }
    };
    fleet.during(world, Box::pin(work)).await;
    Ok(fleet)
}

/// Waits until the nodes are as the topology says, and their stored state passes all checks.
async fn settle(world: &mut World, fleet: &mut Fleet, erased: &[String]) -> Result<(), String> {
    let until = Instant::now() + HEAL_WITHIN;
    let mut pause = Duration::from_millis(200);
    while world.trace.findings().is_empty() {
        let unsettled = layout::every_change_ends(world).or_else(|| {
            // A region that a tenant has left may have erased the values in its audit log.
            let mut findings = check::stored(world, &|event| event.tenant.is_some());
            state::nothing_is_left(world, erased, &mut findings);
            fleet.residency.nothing_stays_behind(world, &mut findings);
            findings.into_iter().next()
        });
        let Some(why) = unsettled else { break };
        if Instant::now() >= until {
            return Err(why);
        }
        fleet.during(world, tokio::time::sleep(pause)).await;
        pause = (pause * 2).min(Duration::from_secs(4));
    }
    Ok(())
}
