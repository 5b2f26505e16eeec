//! A drill whose fault the operator's commands inject and heal.

use super::commands::{self, InterruptGuard, print_progress};
use super::context::{DrillContext, POLL_INTERVAL, REQUEST_TIMEOUT, STATUS_PATH, retry_for};
use super::load::{LoadGenerator, to_micros};
use super::outcome::{DrillOutcome, Measurements, all_clients, has_all_acknowledged};
use anyhow::{Context as _, Result, ensure};
use bia::Disruption;
use bia::recovery::history::Operation;
use bia::recovery::measure::MeasurementWindow;
use futures::future::join_all;
use node::types::ClusterStatus;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use topology::types::ListedNode;

/// The time within which a fault must have a visible effect, unless it is held longer.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The response time above which a node counts as slow.
const SLOW_THRESHOLD: Duration = Duration::from_millis(500);
/// The time after the load within which each region has to have every acknowledged write.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(60);

/// The observations while the fault lasted.
struct FaultObservations {
    /// The time at which the last command of the injection had ended.
    injected_us: u64,
    effect: Option<String>,
    window: MeasurementWindow,
    /// The keys that a surviving region had, if a region was destroyed.
    surviving_keys: Option<BTreeSet<String>>,
}

pub async fn run(context: &DrillContext<'_>, interrupt: &mut InterruptGuard) -> Result<DrillOutcome> {
    let drill = context.drill;
    let timeout = context.drill.limit.0;
    let mut load = interrupt.run_interruptible(LoadGenerator::start(context)).await?;
    let names: Vec<&str> = context.faulted_nodes.iter().map(|node| node.name.as_str()).collect();
    let fault_us = load.mark(format!("fault: {}, striking {}", drill.disruption, names.join(", ")));

    // No early return between here and the healing. The injection is not interruptible, because a command that is still
    // running could take effect after the healing.
    let inject = |node| commands::inject(commands::expand_templates(&drill.inject, node, &context.nodes), timeout);
    let observations = match combine_errors(join_all(context.faulted_nodes.iter().map(inject)).await) {
        Ok(()) => interrupt.run_interruptible(observe_fault(context, &mut load, fault_us)).await,
        Err(error) => Err(error.context("the fault was not injected")),
    };
    load.mark("healing".into());
    let heal = |node| commands::heal(commands::expand_templates(&drill.heal, node, &context.nodes), timeout);
    let healed = combine_errors(join_all(context.faulted_nodes.iter().map(heal)).await);
    if let (Err(error), Err(_)) = (&observations, &healed) {
        print_progress(&format!("holdfast: {error:#}"));
    }
    healed.with_context(|| format!("THE FAULT MAY STILL BE IN PLACE on {}", names.join(", ")))?;

    let observations = observations.context("the commands of the healing have run")?;
    interrupt.run_interruptible(observe_healing(context, load, fault_us, observations)).await
}

fn combine_errors(results: Vec<Result<()>>) -> Result<()> {
    let failures: Vec<String> = results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

/// Watches the fault until the recovery from it can be judged.
async fn observe_fault(
    context: &DrillContext<'_>,
    load: &mut LoadGenerator,
    fault_us: u64,
) -> Result<FaultObservations> {
    let injected_us = load.mark("the commands of the injection have ended".into());
    let witness = context.nodes.iter().find(|node| !context.faulted_nodes.contains(node));
    let witness = witness.context("no node outside the fault is left to observe it")?;
    let hold = context.drill.hold.0.max(context.load.clean.0);
    let effect = retry_for(hold.max(EFFECT_TIMEOUT), async || check_effect(context, witness).await).await;
    load.mark(effect.as_ref().map_or_else(|error| format!("no effect {error:#}"), String::clone));
    let planned =
        MeasurementWindow::after_event(fault_us, injected_us + to_micros(hold), to_micros(context.load.clean.0));
    let window = wait_for_window(context, load, fault_us, |_, _| planned.clone()).await;
    let surviving_keys = match context.drill.disruption {
        Disruption::RegionDestroyed => Some(context.read_intact(witness, load.prefix()).await?.keys),
        _ => None,
    };
    Ok(FaultObservations { injected_us, effect: effect.ok(), window, surviving_keys })
}

/// Returns evidence that the fault has an effect. A command's exit status does not count as evidence.
async fn check_effect(context: &DrillContext<'_>, witness: &ListedNode) -> Result<String> {
    if let (Disruption::Gray, [node]) = (context.drill.disruption, context.faulted_nodes.as_slice()) {
        let client = context.node_client(node)?.with_timeout(2 * SLOW_THRESHOLD);
        let started = Instant::now();
        if client.get("/v1/me").await.is_err() || started.elapsed() > SLOW_THRESHOLD {
            return Ok(format!("{} does not serve a request within {SLOW_THRESHOLD:?}", node.name));
        }
    }
    let status: ClusterStatus =
        context.admin.with_nodes(&witness.url)?.with_timeout(REQUEST_TIMEOUT).read(STATUS_PATH).await?;
    for node in &context.faulted_nodes {
        let is_silent = status.nodes.iter().any(|other| other.node == node.name && !other.answers);
        ensure!(is_silent, "{} still answers {}", node.name, witness.name);
    }
    Ok(format!("{} reaches none of the struck nodes", witness.name))
}

/// Waits until the recovery in a window can be judged. `planned` gets the writes so far, and the time.
async fn wait_for_window(
    context: &DrillContext<'_>,
    load: &LoadGenerator,
    fault_us: u64,
    planned: impl Fn(&[Operation], u64) -> MeasurementWindow,
) -> MeasurementWindow {
    loop {
        let now_us = load.now_us();
        let closed = load.with_history(|history| {
            all_clients(fault_us).final_window(history, &planned(history, now_us), context.target, now_us)
        });
        match closed {
            Some(window) => return window,
            None => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Watches the return of the nodes, ends the load, and compares what was acknowledged with what each region has.
async fn observe_healing(
    context: &DrillContext<'_>,
    mut load: LoadGenerator,
    fault_us: u64,
    observations: FaultObservations,
) -> Result<DrillOutcome> {
    let FaultObservations { injected_us, effect, window, surviving_keys } = observations;
    context.wait_until_ready().await.context("THE CLUSTER HAS NOT RECOVERED from the drill")?;
    let ready_us = load.mark("all nodes ready".into());
    let clean_us = to_micros(context.load.clean.0);
    let slow_us = load.with_history(|history| all_clients(fault_us).measure(history, &window).0.slow_threshold_us());
    let from_us = window.invoked_us.end;
    let healing_window = wait_for_window(context, &load, fault_us, |history, now_us| {
        // A node may copy data for minutes before it disturbs anybody, so this outage counts from its first sign.
        let is_late =
            |operation: &&Operation| operation.completed_us.min(now_us).saturating_sub(operation.invoked_us) > slow_us;
        let first = history.iter().filter(|operation| operation.invoked_us >= from_us).find(is_late);
        let event_us = first.map_or(ready_us, |operation| operation.invoked_us);
        MeasurementWindow { event_us, invoked_us: from_us..ready_us + clean_us, stable_us: clean_us }
    })
    .await;
    let prefix = load.prefix().to_owned();
    let (history, timeline) = load.stop().await;

    let (baseline, recovery) = all_clients(fault_us).measure(&history, &window);
    let (_, healing) = all_clients(fault_us).measure(&history, &healing_window);
    let mut measurements = Measurements { bite: effect, baseline, recovery, healing, ..Measurements::default() };
    let region_keys = wait_for_convergence(context, &prefix, &history).await?;
    measurements.loss = measurements.measure_loss(
        &history,
        |operation| region_keys.iter().all(|keys| keys.contains(operation.act.key())),
        injected_us,
    );
    if let Some(keys) = surviving_keys {
        let is_retained =
            |operation: &Operation| operation.completed_us > injected_us || keys.contains(operation.act.key());
        measurements.loss_during = Some(measurements.measure_loss(&history, is_retained, injected_us));
    }
    Ok(measurements.judge(context.target, &history, timeline, fault_us))
}

/// Returns the keys that each region has, once it has all or the timeout expires.
async fn wait_for_convergence(
    context: &DrillContext<'_>,
    prefix: &str,
    history: &[Operation],
) -> Result<Vec<BTreeSet<String>>> {
    let deadline = Instant::now() + CONVERGE_TIMEOUT;
    let mut region_keys = Vec::new();
    for region in context.nodes.chunk_by(|a, b| a.region == b.region) {
        loop {
            let keys = context.read_intact(&region[0], prefix).await?.keys;
            if has_all_acknowledged(history, &keys) || Instant::now() >= deadline {
                region_keys.push(keys);
                break;
            }
            tokio::time::sleep(5 * POLL_INTERVAL).await;
        }
    }
    Ok(region_keys)
}
