//! A run of the reference model's workload. The model judges what clients see; the stored state is checked afterwards.

use super::{HEAL_WITHIN, Options, Report, settle};
use crate::check::{self, Findings, state};
use crate::http::Endpoints;
use crate::plant::Plant;
use crate::random::Random;
use crate::setup::{self, ANALYST, NODES, PASSWORD};
use crate::world::{Shape, World};
use node::driver::detection::rule_snapshot::RuleSnapshot;
use reference::{Administrator, Feature, Settings, Swarm, Workload};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The size at which a piece of a snapshot ends. A record with one large value takes two.
const PIECE_BYTES: usize = 2_048;
/// The time that a healthy cluster has for anything that the workload waits for.
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns the number of nodes in each region of a seed. Regions of one node take a third of the time, and show the same
/// between regions.
pub fn nodes_of(seed: u64) -> u64 {
    if Random::new(seed, 0x40de).percent(35) { NODES } else { 1 }
}

pub(super) fn shape(seed: u64) -> Shape {
    Shape {
        nodes: nodes_of(seed),
        groups: 1 + u16::from(Random::new(seed, 0x57a9e).percent(30)),
        rules: RuleSnapshot::of(detection::rules::RuleSet::default()),
        sizes: machine::Sizes { piece_bytes: PIECE_BYTES },
        bootstrap: setup::bootstrap(seed, true),
    }
}

pub(super) async fn play(options: Options, world: &mut World, report: &mut Report) -> Result<(), String> {
    let (mut nemesis, swarm) = (options.nemesis(), Swarm::new(options.seed));
    let erases = swarm.has(Feature::Erasures) || swarm.has(Feature::Leavers);
    let totp = setup::bootstrap(options.seed, true).1.totp.map(|secret| secret.base32()).unwrap_or_default();
    let first = Administrator { login: ANALYST.into(), password: PASSWORD.into(), totp };
    let pause = Random::new(options.seed, 0x9ace).millis(40, 120);
    let settings = Settings { skew: nemesis.skew_max(), pause, large_bytes: 3 * PIECE_BYTES / 2, patience: PATIENCE };
    let started = Workload::start(Arc::new(Endpoints::of(world)), &first, swarm, settings).await;
    let workload = started.map_err(|why| format!("setup: {why}"))?;
    nemesis.skew(world);
    world.lie(options.plant == Some(Plant::LyingFsync));
    let end = Instant::now() + options.duration();
    while (Instant::now() < end || nemesis.is_severing()) && !workload.has_failed() && world.trace.findings().is_empty()
    {
        nemesis.step(world, &|region| workload.lose(region)).await;
        let mut findings = Findings::from_iter(world.fault());
        state::equal_vectors_mean_equal_digests(world, &mut findings);
        findings.into_iter().take(1).for_each(|finding| world.trace.finding(finding));
    }
    world.trace.tell("everything is mended".into());
    nemesis.heal(world).await;
    let result = workload.finish().await;
    (report.operations, report.acknowledged, report.routes) = (result.requests, result.successes, result.routes);
    result.violations.into_iter().chain(world.fault()).for_each(|finding| world.trace.finding(finding));
    if !world.trace.findings().is_empty() {
        for node in world.nodes() {
            let vectors: Vec<_> = node.data.values().map(|data| data.machine.vectors()).collect();
            world.trace.detail(|| format!("{} has {vectors:?}", node.place.name));
        }
        return Ok(());
    }
    let unsettled = || {
        let mut findings = check::stored(world, &|event| erases && event.tenant.is_some());
        state::nothing_is_left(world, &result.erased, &mut findings);
        findings.into_iter().next()
    };
    settle(world, Instant::now() + HEAL_WITHIN, unsettled).await
}
