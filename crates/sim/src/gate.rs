//! The verdicts on many runs: seeds pass and repeat, and each planted bug is caught by its check.

use crate::batch::{Budget, Job, each};
use reference::Route;
use sim::Load;
use sim::plant::{TRIALS, Trial};
use std::collections::BTreeSet;

/// The number of seeds within which a planted bug must be caught.
pub const TRIAL_SEEDS: usize = 100;
/// The number of seeds that run in a second process, to compare the traces.
const TWICE: usize = 3;
/// The number of seeds among which a request must succeed on every route of the workload.
const ALL_ROUTES_WITHIN: usize = 30;
/// The number of nodes that crash in one run that kills leaseholders.
const KILLS_PER_RUN: u64 = 50;

fn jobs(load: Load, from: u64, count: u64) -> impl Iterator<Item = Job> {
    (from..from + count).map(move |seed| Job { seed, load, trial: None })
}

/// Runs seeds and returns their traces if all are good.
pub fn seeds(load: Load, from: u64, count: u64, budget: &Budget) -> anyhow::Result<Option<Vec<String>>> {
    let (mut traces, mut failed, mut virtual_ms, mut operations) = (Vec::new(), Vec::new(), 0, 0);
    let mut unused: BTreeSet<String> = Route::ALL.iter().map(|route| format!("{route:?}")).collect();
    each(jobs(load, from, count), |job, said| {
        if said.is_good {
            println!("seed {}", said.line("seed ").unwrap_or_default());
        } else {
            print!("{}", said.text);
            failed.push(job.seed);
        }
        virtual_ms += said.number("virtual_ms");
        operations += said.number("operations");
        unused.retain(|route| said.line("routes ").unwrap_or_default().split(' ').all(|used| used != route));
        traces.push(said.word("trace").unwrap_or_default().to_owned());
        !budget.is_spent(traces.len() as u64)
    })?;
    let hours = virtual_ms as f64 / 3_600_000.0;
    println!(
        "{} of {count} seeds, {operations} operations, {hours:.2} virtual hours, failed: {failed:?}",
        traces.len()
    );
    let lacks_routes = load == Load::Model && traces.len() >= ALL_ROUTES_WITHIN && !unused.is_empty();
    if lacks_routes {
        println!("no request succeeded on these routes: {unused:?}");
    }
    Ok((failed.is_empty() && !lacks_routes).then_some(traces))
}

/// Kills leaseholders until `kills` nodes have crashed.
pub fn takeovers(from: u64, kills: u64, budget: &Budget) -> anyhow::Result<bool> {
    let (mut fallen, mut alerts, mut failed, mut rules) = (0, 0, Vec::new(), BTreeSet::new());
    each(jobs(Load::Hunt(KILLS_PER_RUN), from, kills.div_ceil(KILLS_PER_RUN) * 2), |job, said| {
        fallen += said.number("kills");
        alerts += said.number("alerts");
        rules.extend(said.word("rules").unwrap_or_default().split(',').map(str::to_owned));
        if !said.is_good {
            print!("{}", said.text);
            failed.push(job.seed);
        }
        fallen < kills && !budget.is_spent(fallen)
    })?;
    let silent: Vec<&str> = sim::plot::ALERTING.into_iter().filter(|rule| !rules.contains(*rule)).collect();
    println!(
        "{fallen} nodes fell at their duties (of {kills}), {alerts} alerts, failed: {failed:?}, rules that never alerted: {silent:?}"
    );
    // A few kills do not trigger every rule.
    Ok(failed.is_empty() && fallen >= kills.min(budget.least) && (silent.is_empty() || fallen < kills))
}

/// Tries the planted bug of this name, or `all`.
pub fn plants(name: &str, seeds: usize) -> anyhow::Result<bool> {
    let trials = if name == "all" { TRIALS.to_vec() } else { vec![Trial::named(name).map_err(anyhow::Error::msg)?] };
    trials.into_iter().try_fold(true, |is_good, trial| Ok(plant(trial, seeds)? && is_good))
}

fn plant(trial: Trial, seeds: usize) -> anyhow::Result<bool> {
    let Trial { name, check, .. } = trial;
    let Some(load) = trial.load else {
        println!("planted {name}: one thread cannot show it; ./dev chaos model --plant {name}:{check} does");
        return Ok(true);
    };
    let jobs =
        (trial.from..).map(|seed| Job { seed, load, trial: Some(trial) }).filter(|job| trial.suits(&job.options()));
    let (mut tried, mut caught, mut others) = (0, None, Vec::new());
    each(jobs.take(seeds), |job, said| {
        tried += 1;
        caught = said.line(&format!("VIOLATION {check}: ")).map(|what| format!("seed {}: {what:.200}", job.seed));
        others.extend(said.line("VIOLATION ").map(|what| format!("seed {}: {what:.100}", job.seed)));
        caught.is_none()
    })?;
    match &caught {
        Some(what) => println!("planted {name}: caught by '{check}' in run {tried}, {what}"),
        None => println!("planted {name}: NOT caught by '{check}' in {tried} runs; other findings: {others:?}"),
    }
    Ok(caught.is_some())
}

/// Runs seeds, some of them twice, and all planted bugs.
pub fn all(count: u64, budget: &Budget) -> anyhow::Result<bool> {
    let mut is_good = true;
    for (load, count, budget) in [(Load::Model, count, budget), (Load::Logs, count.div_ceil(10), &Budget::new(0, None))]
    {
        let Some(traces) = seeds(load, 1, count, budget)? else { return Ok(false) };
        let mut traces = traces.iter().take(TWICE);
        each(jobs(load, 1, traces.len() as u64), |job, said| {
            let is_same = said.word("trace") == traces.next().map(String::as_str);
            println!(
                "seed {} in two processes: {}",
                job.seed,
                if is_same { "the same trace" } else { "DIFFERENT TRACES" }
            );
            is_good &= is_same;
            true
        })?;
    }
    Ok(plants("all", TRIAL_SEEDS)? && is_good)
}
