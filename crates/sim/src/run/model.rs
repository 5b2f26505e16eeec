//! A run of the reference model's workload. The model judges what clients see; the stored state is checked afterwards.

use super::options::{HEAL_TIMEOUT, RunOptions, RunReport};
use super::settle::{await_repair, await_settled};
use crate::check::evidence::Violations;
use crate::check::{self, recordings, state};
use crate::http::ClusterApi;
use crate::nemesis::Nemesis;
use crate::planted_bug::PlantedBug;
use crate::random::Random;
use crate::setup::{self, ANALYST, NODES_PER_REGION, PASSWORD, REGIONS};
use crate::world::{ClusterShape, SimWorld};
use reference::{AdminCredentials, Feature, SwarmConfig, Workload, WorkloadSettings};
use siem::rules::snapshot::RuleSnapshot;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The size at which a chunk of a snapshot ends. A record with one large value takes two.
const SNAPSHOT_CHUNK_BYTES: usize = 2_048;
/// The number of times that a cluster with backups is destroyed and restored.
const RESTORE_COUNT: u32 = 2;
/// The time that a healthy cluster has for anything that the workload waits for.
pub(super) const WORKLOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the number of nodes in each region of a seed. Regions of one node take a third of the time, and show the
/// same bugs between regions.
pub fn nodes_per_region(seed: u64) -> u64 {
    if Random::new(seed, 0x40de).chance(35) && reference::Focus::from_seed(seed).is_none() {
        NODES_PER_REGION
    } else {
        1
    }
}

pub(crate) fn cluster_shape(swarm: &SwarmConfig) -> ClusterShape {
    let seed = swarm.seed;
    ClusterShape {
        regions: REGIONS.len(),
        changes_topology: false,
        nodes: nodes_per_region(seed),
        groups: 1 + u16::from(Random::new(seed, 0x57a9e).chance(30)),
        rules: RuleSnapshot::new(detection::rules::RuleSet::default()),
        sizes: machine::ChunkSizes { chunk_bytes: SNAPSHOT_CHUNK_BYTES },
        bootstrap: setup::bootstrap_identity(seed, true),
        has_backups: swarm.has(Feature::Backups),
        without_destination: None,
    }
}

/// Creates the tenants and starts their clients, which pause for `pause` on average.
pub(super) async fn start_workload(
    options: RunOptions,
    world: &SimWorld,
    skew: Duration,
    pause: Duration,
) -> Result<Workload, String> {
    let totp =
        setup::bootstrap_identity(options.seed, true).1.totp.map(|secret| secret.to_base32()).unwrap_or_default();
    let administrator = AdminCredentials { login: ANALYST.into(), password: PASSWORD.into(), totp_secret: totp };
    let settings = WorkloadSettings {
        clock_skew: skew,
        mean_pause: pause,
        large_value_bytes: 3 * SNAPSHOT_CHUNK_BYTES / 2,
        timeout: WORKLOAD_TIMEOUT,
    };
    let started = Workload::start(Arc::new(ClusterApi::new(world)), &administrator, options.swarm(), settings).await;
    started.map_err(|reason| format!("setup: {reason}"))
}

/// Runs the workload under faults; with backups, restores the cluster and repeats that; then checks the stored state.
/// Violations go to the trace. An error is one more violation, which ends the run.
pub(super) async fn run(options: RunOptions, world: &mut SimWorld, report: &mut RunReport) -> Result<(), String> {
    let mut nemesis = options.nemesis();
    let swarm = options.swarm();
    let restores = if swarm.has(Feature::Backups) { RESTORE_COUNT } else { 0 };
    let erases = swarm.has(Feature::Erasures) || swarm.has(Feature::TenantDeletion);
    let pause = Random::new(options.seed, 0x9ace).millis(40, 120);
    let mut workload = start_workload(options, world, nemesis.skew_max(), pause).await?;
    nemesis.skew_clocks(world);
    world.set_fake_syncs(options.planted_bug == Some(PlantedBug::LyingFsync));
    inject_faults(world, &mut nemesis, &mut workload, options.fault_duration()).await;
    let is_passing =
        |world: &SimWorld, workload: &Workload| !workload.has_failed() && world.trace.violations().is_empty();
    // The last round only proves that the backups after the last restore can be restored.
    for round in (0..=restores).filter(|_| restores > 0) {
        if is_passing(world, &workload) {
            workload.back_up().await;
        }
        if !is_passing(world, &workload) {
            break;
        }
        // Take the first point in time that the backups of all regions cover; `None` is the latest backups.
        let at_ms = workload.restore_points().into_iter().find(|at_ms| world.is_covered(*at_ms)).flatten();
        if round == restores {
            world.rebuild(at_ms)?;
            break;
        }
        world.restore(at_ms).await?;
        if is_passing(world, &workload) {
            workload.verify_restore(at_ms).await;
        }
        if is_passing(world, &workload) {
            workload.resume();
            inject_faults(world, &mut nemesis, &mut workload, options.fault_duration() / 3).await;
        }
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
    if !world.trace.violations().is_empty() {
        for node in world.running_nodes() {
            let vectors: Vec<_> = node.data_groups.values().map(|data| data.machine.vectors()).collect();
            world.trace.log_request(|| format!("{} has {vectors:?}", node.local.name));
        }
        return Ok(());
    }
    // Retry until erasures have finished. If the run erases anything, any tenant's audit entry may lack its values.
    let unsettled = || {
        let mut violations = check::stored_state_violations(world, &|event| erases && event.tenant.is_some());
        state::no_erased_values_remain(world, &summary.erased_texts, &mut violations);
        violations.into_iter().next()
    };
    await_settled(world, Instant::now() + HEAL_TIMEOUT, unsettled).await?;
    if swarm.has(Feature::Recordings) { await_repair(world, &summary.purged_recording_ids).await } else { Ok(()) }
}

/// Injects faults for a time, repairs everything, and has the workload check the cluster.
async fn inject_faults(world: &mut SimWorld, nemesis: &mut Nemesis, workload: &mut Workload, duration: Duration) {
    let deadline = Instant::now() + duration;
    // Go on past `deadline` until the long faults are over. Stop at the first violation of the model or of a check.
    while (Instant::now() < deadline || nemesis.has_pending_faults())
        && !workload.has_failed()
        && world.trace.violations().is_empty()
    {
        nemesis.step(world, Some(workload)).await;
        let mut violations = Violations::from_iter(world.fatal_error());
        state::equal_vectors_mean_equal_digests(world, &mut violations);
        violations.into_iter().take(1).for_each(|violation| world.trace.record_violation(violation));
        recordings::files_stay_in_their_regions(world)
            .into_iter()
            .for_each(|violation| world.trace.record_violation(violation));
    }
    world.trace.log("all faults are healed".into());
    nemesis.heal(world).await;
    workload.stop_and_verify().await;
}
