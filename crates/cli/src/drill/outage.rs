//! A drill whose fault the operator's commands inject and heal.

use super::commands::{self, Interrupt, say};
use super::load::{Load, micros};
use super::outcome::{Measured, Outcome, clients, has_all};
use super::stage::{LOOK, PAUSE, STATUS, Stage, within};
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
const BITE_WITHIN: Duration = Duration::from_secs(10);
/// The time of a response from which a node counts as slow.
const SLOW: Duration = Duration::from_millis(500);
/// The time after the load within which each region has to have every acknowledged write.
const CONVERGE_WITHIN: Duration = Duration::from_secs(60);

/// The observations while the fault lasted.
struct Struck {
    /// The time at which the last command of the injection had ended.
    struck_us: u64,
    bite: Option<String>,
    window: MeasurementWindow,
    /// The keys that a surviving region had, if a region was destroyed.
    survived: Option<BTreeSet<String>>,
}

pub async fn run(stage: &Stage<'_>, interrupt: &mut Interrupt) -> Result<Outcome> {
    let drill = stage.drill;
    let limit = stage.drill.limit.0;
    let mut load = interrupt.unless(Load::start(stage)).await?;
    let names: Vec<&str> = stage.struck.iter().map(|node| node.name.as_str()).collect();
    let fault_us = load.mark(format!("fault: {}, striking {}", drill.disruption, names.join(", ")));

    // No early return between here and the healing. The injection is not interruptible, because a command that is still
    // running could take effect after the healing.
    let inject = |node| commands::inject(commands::fill(&drill.inject, node, &stage.nodes), limit);
    let struck = match together(join_all(stage.struck.iter().map(inject)).await) {
        Ok(()) => interrupt.unless(endure(stage, &mut load, fault_us)).await,
        Err(error) => Err(error.context("the fault was not injected")),
    };
    load.mark("healing".into());
    let heal = |node| commands::heal(commands::fill(&drill.heal, node, &stage.nodes), limit);
    let healed = together(join_all(stage.struck.iter().map(heal)).await);
    if let (Err(error), Err(_)) = (&struck, &healed) {
        say(&format!("holdfast: {error:#}"));
    }
    healed.with_context(|| format!("THE FAULT MAY STILL BE IN PLACE on {}", names.join(", ")))?;

    let struck = struck.context("the commands of the healing have run")?;
    interrupt.unless(settle(stage, load, fault_us, struck)).await
}

fn together(results: Vec<Result<()>>) -> Result<()> {
    let failures: Vec<String> = results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

/// Watches the fault until the recovery from it can be judged.
async fn endure(stage: &Stage<'_>, load: &mut Load, fault_us: u64) -> Result<Struck> {
    let struck_us = load.mark("the commands of the injection have ended".into());
    let witness = stage.nodes.iter().find(|node| !stage.struck.contains(node));
    let witness = witness.context("no node outside the fault is left to observe it")?;
    let hold = stage.drill.hold.0.max(stage.pace.clean.0);
    let bite = within(hold.max(BITE_WITHIN), async || bite(stage, witness).await).await;
    load.mark(bite.as_ref().map_or_else(|error| format!("no effect {error:#}"), String::clone));
    let planned = MeasurementWindow::after_event(fault_us, struck_us + micros(hold), micros(stage.pace.clean.0));
    let window = outlast(stage, load, fault_us, |_, _| planned.clone()).await;
    let survived = match stage.drill.disruption {
        Disruption::RegionDestroyed => Some(stage.intact(witness, load.prefix()).await?.keys),
        _ => None,
    };
    Ok(Struck { struck_us, bite: bite.ok(), window, survived })
}

/// Returns evidence that the fault has an effect. A command's exit status does not count as evidence.
async fn bite(stage: &Stage<'_>, witness: &ListedNode) -> Result<String> {
    if let (Disruption::Gray, [node]) = (stage.drill.disruption, stage.struck.as_slice()) {
        let client = stage.writer(node)?.within(2 * SLOW);
        let began = Instant::now();
        if client.get("/v1/me").await.is_err() || began.elapsed() > SLOW {
            return Ok(format!("{} does not serve a request within {SLOW:?}", node.name));
        }
    }
    let status: ClusterStatus = stage.admin.at(&witness.url)?.within(LOOK).read(STATUS).await?;
    for node in &stage.struck {
        let is_silent = status.nodes.iter().any(|one| one.node == node.name && !one.answers);
        ensure!(is_silent, "{} still answers {}", node.name, witness.name);
    }
    Ok(format!("{} reaches none of the struck nodes", witness.name))
}

/// Waits until the recovery in a window can be judged. `planned` gets the writes so far, and the time.
async fn outlast(
    stage: &Stage<'_>,
    load: &Load,
    fault_us: u64,
    planned: impl Fn(&[Operation], u64) -> MeasurementWindow,
) -> MeasurementWindow {
    loop {
        let now_us = load.now_us();
        let closed = load
            .look(|history| clients(fault_us).final_window(history, &planned(history, now_us), stage.target, now_us));
        match closed {
            Some(window) => return window,
            None => tokio::time::sleep(PAUSE).await,
        }
    }
}

/// Watches the return of the nodes, ends the load, and compares what was acknowledged with what each region has.
async fn settle(stage: &Stage<'_>, mut load: Load, fault_us: u64, struck: Struck) -> Result<Outcome> {
    let Struck { struck_us, bite, window, survived } = struck;
    stage.ready().await.context("THE CLUSTER HAS NOT RECOVERED from the drill")?;
    let ready_us = load.mark("all nodes ready".into());
    let clean_us = micros(stage.pace.clean.0);
    let slow_us = load.look(|history| clients(fault_us).measure(history, &window).0.slow_threshold_us());
    let from_us = window.invoked_us.end;
    let after = outlast(stage, &load, fault_us, |history, now_us| {
        // A node may copy data for minutes before it disturbs anybody, so this outage counts from its first sign.
        let is_late = |one: &&Operation| one.completed_us.min(now_us).saturating_sub(one.invoked_us) > slow_us;
        let first = history.iter().filter(|one| one.invoked_us >= from_us).find(is_late);
        let event_us = first.map_or(ready_us, |one| one.invoked_us);
        MeasurementWindow { event_us, invoked_us: from_us..ready_us + clean_us, stable_us: clean_us }
    })
    .await;
    let prefix = load.prefix().to_owned();
    let (history, timeline) = load.stop().await;

    let (baseline, recovery) = clients(fault_us).measure(&history, &window);
    let (_, healing) = clients(fault_us).measure(&history, &after);
    let mut measured = Measured { bite, baseline, recovery, healing, ..Measured::default() };
    let kept = converge(stage, &prefix, &history).await?;
    measured.loss = measured.lose(&history, |one| kept.iter().all(|keys| keys.contains(one.act.key())), struck_us);
    if let Some(keys) = survived {
        let is_kept = |one: &Operation| one.completed_us > struck_us || keys.contains(one.act.key());
        measured.loss_during = Some(measured.lose(&history, is_kept, struck_us));
    }
    Ok(measured.judge(stage.target, &history, timeline, fault_us))
}

/// Returns the keys that each region has, once it has all or the timeout expires.
async fn converge(stage: &Stage<'_>, prefix: &str, history: &[Operation]) -> Result<Vec<BTreeSet<String>>> {
    let until = Instant::now() + CONVERGE_WITHIN;
    let mut kept = Vec::new();
    for region in stage.nodes.chunk_by(|one, next| one.region == next.region) {
        loop {
            let keys = stage.intact(&region[0], prefix).await?.keys;
            if has_all(history, &keys) || Instant::now() >= until {
                kept.push(keys);
                break;
            }
            tokio::time::sleep(5 * PAUSE).await;
        }
    }
    Ok(kept)
}
