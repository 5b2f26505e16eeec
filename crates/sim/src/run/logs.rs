//! A run that counts entries: each write in the change logs, each request in the audit logs, each event and alert.

use super::options::{HEAL_WITHIN, Load, Options, Report};
use super::settle::settle;
use crate::check::evidence::{Evidence, Findings};
use crate::check::{events, indexes, state};
use crate::client::ClientPool;
use crate::history::{History, Outcome};
use crate::nemesis::Nemesis;
use crate::plant::Plant;
use crate::random::Random;
use crate::setup::{self, NODES, REGIONS};
use crate::workload::Workload;
use crate::world::{Shape, World, groups_of};
use siem::rules::snapshot::RuleSnapshot;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The interval between checks during a run.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// The duration of a run that kills leaseholders, per requested kill.
const HUNT_PER_KILL: Duration = Duration::from_secs(5);
/// The time after the last event in which every window closes: allowed lateness, idle time of sources, the longest
/// timespan and a margin.
const WINDOWS_CLOSE: Duration = Duration::from_secs(60 + 30 + 60 + 10);

pub(super) fn shape(seed: u64) -> Shape {
    Shape {
        regions: REGIONS.len(),
        is_elastic: false,
        nodes: NODES,
        groups: 1 + u16::from(Random::new(seed, 0x57a9e).chance(50)),
        rules: RuleSnapshot::new(setup::rules()),
        sizes: machine::ChunkSizes::default(),
        has_backups: false,
        without_destination: None,
        bootstrap: setup::bootstrap(seed, false),
    }
}

/// Runs clients under faults, repairs everything, waits until replication and detection have caught up, and checks the
/// logs against the clients' history. An error is a violation.
pub(super) async fn play(options: Options, world: &mut World, report: &mut Report) -> Result<(), String> {
    let seed = options.seed;
    let is_hunt = options.load != Load::Logs;
    let history = History::default();
    let pool = set_up(world, seed, is_hunt).await.map_err(|error| format!("setup: {error}"))?;
    let workload = Workload::new(Arc::new(pool), Arc::clone(&history), is_hunt);
    let mut nemesis = options.nemesis();
    nemesis.skew(world);
    world.lie(options.plant == Some(Plant::LyingFsync));
    let (stop, stopped) = watch::channel(false);
    let mut clients = JoinSet::new();
    for region in 0..REGIONS.len() {
        clients.spawn(Arc::clone(&workload).run(region, Random::new(seed, 0xc11e + region as u64), stopped.clone()));
    }
    inject(options, &mut nemesis, world).await?;
    world.trace.log("all faults are healed".into());
    nemesis.heal(world).await;
    stop.send_replace(true);
    if is_hunt {
        // Clients still send late events after the repair, and windows close only when no more can come.
        while clients.join_next().await.is_some() {}
        tokio::time::sleep(WINDOWS_CLOSE).await;
    }
    let healed_at = Instant::now();
    while clients.join_next().await.is_some() {}
    let left = HEAL_WITHIN.saturating_sub(healed_at.elapsed());
    workload.prove_service(Random::new(seed, 0x9e41), left).await.map_err(|why| format!("recovery: {why}"))?;
    let unsettled = || lagging(world).map(|why| format!("recovery: {why}")).or_else(|| undetected(world));
    settle(world, healed_at + HEAL_WITHIN, unsettled).await?;
    world.trace.log(format!("settled {} ms after healing", healed_at.elapsed().as_millis()));
    let history = history.lock().clone();
    report.operations = history.len() as u64;
    report.acknowledged = history.iter().filter(|op| op.outcome == Outcome::Ok).count() as u64;
    let evidence = Evidence::gather(world, history).ok_or("recovery: a region has no node")?;
    evidence.check(world).into_iter().for_each(|finding| world.trace.finding(finding));
    Ok(())
}

async fn set_up(world: &World, seed: u64, is_hunt: bool) -> anyhow::Result<ClientPool> {
    crate::populate::create(world, seed, is_hunt).await?;
    let handles = Arc::clone(&world.handles);
    let trace = Arc::clone(&world.trace);
    let mut pool = ClientPool { handles, trace, tokens: Default::default(), requests: Default::default() };
    pool.log_in_all().await?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    Ok(pool)
}

/// Injects faults until the time is over, enough nodes are killed or a check fails. Meanwhile it runs the checks that
/// must pass at any time.
async fn inject(options: Options, nemesis: &mut Nemesis, world: &mut World) -> Result<(), String> {
    let (time, kills) = match options.load {
        Load::Hunt(kills) => (HUNT_PER_KILL * u32::try_from(kills).unwrap_or(u32::MAX), kills),
        _ => (options.duration(), u64::MAX),
    };
    let end = Instant::now() + time;
    let mut check_at = Instant::now();
    while Instant::now() < end && (world.crashes.len() as u64) < kills && world.trace.findings().is_empty() {
        nemesis.step(world, None).await;
        if Instant::now() >= check_at {
            check_at = Instant::now() + CHECK_EVERY;
            let mut findings = Findings::from_iter(world.fault());
            state::equal_vectors_mean_equal_digests(world, &mut findings);
            // This bug loses different rows in each replica, which would end the run before its alerts are compared.
            if options.plant != Some(Plant::CursorApart) {
                state::replicas_are_equal(world, &mut findings);
            }
            findings.into_iter().next().map_or(Ok(()), Err)?;
        }
    }
    Ok(())
}

/// Describes the first state that has not converged yet.
fn lagging(world: &World) -> Option<String> {
    let nodes: Vec<_> = world.nodes().collect();
    let first = nodes.first()?;
    for node in &nodes {
        let name = &node.local.name;
        if let Some(group) = groups_of(node).into_iter().find(|group| group.leader().is_none()) {
            return Some(format!("{name} knows no leader of {}: {:?}", group.id(), group.status()));
        }
        if node.control.group.applied_index() != first.control.group.applied_index() {
            return Some(format!("{name} is behind in the control plane"));
        }
        if let Some(table) = indexes::unready(node) {
            return Some(format!("{name} has not indexed {table}"));
        }
        let neighbour = nodes.iter().find(|other| other.region.id == node.region.id)?;
        // Version vectors must agree across all regions, Raft's applied index only within one.
        for (group, data) in node.data_groups.iter() {
            let actual = data.machine.vectors();
            let wanted = first.data_groups[group].machine.vectors();
            if actual != wanted {
                return Some(format!("{name} has {actual:?} of {group}, {} has {wanted:?}", first.local.name));
            }
            if data.group.applied_index() != neighbour.data_groups[group].group.applied_index() {
                return Some(format!("{name} is behind in {group}"));
            }
        }
    }
    None
}

/// Describes the first alert that detection has not raised, filed or sent yet.
fn undetected(world: &World) -> Option<String> {
    let regions: Vec<_> = (0..REGIONS.len()).filter_map(|region| world.node_in(region)).collect();
    let first = regions.first()?;
    events::difference(&events::undisturbed(&regions), first)
        .or_else(|| events::misfiled(first).into_iter().next())
        .or_else(|| events::undelivered(first, &world.outside))
}
