//! A run of the reference model's workload. The model judges what clients see; the stored state is checked afterwards.

use super::options::{HEAL_WITHIN, Options, Report};
use super::settle::{await_repair, settle};
use crate::check::evidence::Findings;
use crate::check::{self, recordings, state};
use crate::http::Endpoints;
use crate::nemesis::Nemesis;
use crate::plant::Plant;
use crate::random::Random;
use crate::setup::{self, ANALYST, NODES, PASSWORD, REGIONS};
use crate::world::{Shape, World};
use reference::{AdminCredentials, Feature, SwarmConfig, Workload, WorkloadSettings};
use siem::rules::snapshot::RuleSnapshot;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The size at which a chunk of a snapshot ends. A record with one large value takes two.
const PIECE_BYTES: usize = 2_048;
/// The number of times that a cluster with backups is destroyed and restored.
const RESTORES: u32 = 2;
/// The time that a healthy cluster has for anything that the workload waits for.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);

/// Returns the number of nodes in each region of a seed. Regions of one node take a third of the time, and show the
/// same bugs between regions.
pub fn nodes_of(seed: u64) -> u64 {
    if Random::new(seed, 0x40de).chance(35) && reference::Focus::from_seed(seed).is_none() { NODES } else { 1 }
}

pub(crate) fn shape(swarm: &SwarmConfig) -> Shape {
    let seed = swarm.seed;
    Shape {
        regions: REGIONS.len(),
        is_elastic: false,
        nodes: nodes_of(seed),
        groups: 1 + u16::from(Random::new(seed, 0x57a9e).chance(30)),
        rules: RuleSnapshot::new(detection::rules::RuleSet::default()),
        sizes: machine::ChunkSizes { chunk_bytes: PIECE_BYTES },
        bootstrap: setup::bootstrap(seed, true),
        has_backups: swarm.has(Feature::Backups),
        without_destination: None,
    }
}

/// Creates the tenants and starts their clients, which pause for `pause` on average.
pub(super) async fn start(
    options: Options,
    world: &World,
    skew: Duration,
    pause: Duration,
) -> Result<Workload, String> {
    let totp = setup::bootstrap(options.seed, true).1.totp.map(|secret| secret.to_base32()).unwrap_or_default();
    let first = AdminCredentials { login: ANALYST.into(), password: PASSWORD.into(), totp_secret: totp };
    let settings = WorkloadSettings {
        clock_skew: skew,
        mean_pause: pause,
        large_value_bytes: 3 * PIECE_BYTES / 2,
        timeout: PATIENCE,
    };
    let started = Workload::start(Arc::new(Endpoints::of(world)), &first, options.swarm(), settings).await;
    started.map_err(|why| format!("setup: {why}"))
}

/// Runs the workload under faults; with backups, restores the cluster and repeats that; then checks the stored state.
/// Violations go to the trace. An error is one more violation, which ends the run.
pub(super) async fn play(options: Options, world: &mut World, report: &mut Report) -> Result<(), String> {
    let mut nemesis = options.nemesis();
    let swarm = options.swarm();
    let restores = if swarm.has(Feature::Backups) { RESTORES } else { 0 };
    let erases = swarm.has(Feature::Erasures) || swarm.has(Feature::TenantDeletion);
    let pause = Random::new(options.seed, 0x9ace).millis(40, 120);
    let mut workload = start(options, world, nemesis.skew_max(), pause).await?;
    nemesis.skew(world);
    world.lie(options.plant == Some(Plant::LyingFsync));
    disturb(world, &mut nemesis, &mut workload, options.duration()).await;
    let is_good = |world: &World, workload: &Workload| !workload.has_failed() && world.trace.findings().is_empty();
    // The last round only proves that the backups after the last restore can be restored.
    for round in (0..=restores).filter(|_| restores > 0) {
        if is_good(world, &workload) {
            workload.back_up().await;
        }
        if !is_good(world, &workload) {
            break;
        }
        // Take the first point in time that the backups of all regions cover; `None` is the latest backups.
        let at_ms = workload.restore_points().into_iter().find(|at_ms| world.is_covered(*at_ms)).flatten();
        if round == restores {
            world.rebuild(at_ms)?;
            break;
        }
        world.restore(at_ms).await?;
        if is_good(world, &workload) {
            workload.verify_restore(at_ms).await;
        }
        if is_good(world, &workload) {
            workload.resume();
            disturb(world, &mut nemesis, &mut workload, options.duration() / 3).await;
        }
    }
    let result = workload.report();
    report.operations = result.requests;
    report.acknowledged = result.successes;
    report.routes = result.routes;
    result.violations.into_iter().chain(world.fault()).for_each(|finding| world.trace.finding(finding));
    if !world.trace.findings().is_empty() {
        for node in world.nodes() {
            let vectors: Vec<_> = node.data_groups.values().map(|data| data.machine.vectors()).collect();
            world.trace.detail(|| format!("{} has {vectors:?}", node.local.name));
        }
        return Ok(());
    }
    // Retry until erasures have finished. If the run erases anything, any tenant's audit entry may lack its values.
    let unsettled = || {
        let mut findings = check::stored(world, &|event| erases && event.tenant.is_some());
        state::nothing_is_left(world, &result.erased, &mut findings);
        findings.into_iter().next()
    };
    settle(world, Instant::now() + HEAL_WITHIN, unsettled).await?;
    if swarm.has(Feature::Recordings) { await_repair(world, &result.purged).await } else { Ok(()) }
}

/// Injects faults for a time, repairs everything, and has the workload check the cluster.
async fn disturb(world: &mut World, nemesis: &mut Nemesis, workload: &mut Workload, time: Duration) {
    let end = Instant::now() + time;
    // Go on past `end` until the long faults are over. Stop at the first violation of the model or of a check.
    while (Instant::now() < end || nemesis.has_more()) && !workload.has_failed() && world.trace.findings().is_empty() {
        nemesis.step(world, Some(workload)).await;
        let mut findings = Findings::from_iter(world.fault());
        state::equal_vectors_mean_equal_digests(world, &mut findings);
        findings.into_iter().take(1).for_each(|finding| world.trace.finding(finding));
        recordings::files_stay_in_their_regions(world).into_iter().for_each(|finding| world.trace.finding(finding));
    }
    world.trace.log("all faults are healed".into());
    nemesis.heal(world).await;
    workload.stop_and_verify().await;
}
