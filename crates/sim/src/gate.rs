//! Commands that evaluate many runs: seeds must pass and be reproducible, and each planted bug must be caught by its
//! check.

use crate::batch::{Budget, Job, Output, run_all};
use reference::{FIRST_MIXED_SEED, FIRST_PROTECTIONS_SEED, FIRST_QUERIES_SEED, FIRST_RECORDINGS_SEED, Route};
use sim::Load;
use sim::nemesis::ADDRESSES_FROM;
use sim::scenario::{Scenario, Script};
use sim::trial::{TRIALS, Trial};
use std::collections::BTreeSet;

/// The number of seeds within which a planted bug must be caught.
pub const TRIAL_SEEDS: usize = 100;
/// The number of seeds that run in a second process, to compare the traces.
const REPEATED_SEEDS: usize = 3;
/// The number of seeds among which a request must succeed on every route of the workload.
const ALL_ROUTES_WITHIN: usize = 30;
/// The same for the routes of recordings and of queries, which nearly each of their seeds uses.
const OWN_ROUTES_WITHIN: usize = 3;
/// The number of nodes that crash in one run that kills leaseholders.
const KILLS_PER_RUN: u64 = 50;
/// The seeds that change the topology in the short gate. They end soon; most others cost 20 s of CPU, the walk 60 s.
const SHORT_TOPOLOGY_SEEDS: [u64; 2] = [2, 7];

fn jobs(load: Load, from: u64, count: u64) -> impl Iterator<Item = Job> {
    (from..from + count).map(move |seed| Job { seed, load, trial: None })
}

/// Runs seeds, and returns their trace hashes if all pass.
pub fn seeds(load: Load, from: u64, count: u64, budget: &Budget) -> anyhow::Result<Option<Vec<String>>> {
    let mut traces = Vec::new();
    let mut failed = Vec::new();
    let mut virtual_ms = 0;
    let mut operations = 0;
    let is_of_topology = load == Load::Topology(Scenario::of(Script::Drawn));
    let is_of_recordings = load == Load::Model && (FIRST_RECORDINGS_SEED..FIRST_QUERIES_SEED).contains(&from);
    let is_of_queries = load == Load::Model && from >= FIRST_QUERIES_SEED;
    let is_of_protections = load == Load::Model && (FIRST_PROTECTIONS_SEED..FIRST_RECORDINGS_SEED).contains(&from);
    let family = |route: Route| (route.needs_topology_changes(), route.needs_recordings(), route.needs_queries());
    // Only real processes run SQL, and have files.
    let routes = Route::ALL.iter().copied().filter(|route| ![Route::Sql, Route::NodeFiles].contains(route));
    let routes = routes.filter(|route| *route < Route::CheckFiles || from >= FIRST_MIXED_SEED);
    let routes = routes.filter(|route| family(*route) == (is_of_topology, is_of_recordings, is_of_queries));
    let routes = routes.filter(|route| route.needs_protections() == is_of_protections);
    // These seeds have the clients of the first ones with recordings, which must reach every route.
    let routes = routes.filter(|_| !(is_of_recordings && reference::uses_object_store(from)));
    let mut unused: BTreeSet<String> = routes.map(|route| format!("{route:?}")).collect();
    run_all(jobs(load, from, count), |job, output| {
        if output.is_good {
            println!("seed {}", output.line("seed ").unwrap_or_default());
        } else {
            print!("{}", output.text);
            failed.push(job.seed);
        }
        virtual_ms += output.number("virtual_ms");
        operations += output.number("operations");
        unused.retain(|route| output.line("routes ").unwrap_or_default().split(' ').all(|used| used != route));
        traces.push(output.word("trace").unwrap_or_default().to_owned());
        !budget.is_spent(traces.len() as u64)
    })?;
    let hours = virtual_ms as f64 / 3_600_000.0;
    println!(
        "{} of {count} seeds, {operations} operations, {hours:.2} virtual hours, failed: {failed:?}",
        traces.len()
    );
    let is_enough =
        traces.len() >= if is_of_recordings || is_of_queries { OWN_ROUTES_WITHIN } else { ALL_ROUTES_WITHIN };
    let lacks_routes = (load == Load::Model || is_of_topology) && is_enough && !unused.is_empty();
    if lacks_routes {
        println!("no request succeeded on these routes: {unused:?}");
    }
    Ok((failed.is_empty() && !lacks_routes).then_some(traces))
}

/// Kills leaseholders until `kills` nodes have crashed.
pub fn takeovers(from: u64, kills: u64, budget: &Budget) -> anyhow::Result<bool> {
    let mut killed = 0;
    let mut alerts = 0;
    let mut failed = Vec::new();
    let mut rules = BTreeSet::new();
    run_all(jobs(Load::Hunt(KILLS_PER_RUN), from, kills.div_ceil(KILLS_PER_RUN) * 2), |job, output| {
        killed += output.number("kills");
        alerts += output.number("alerts");
        rules.extend(output.word("rules").unwrap_or_default().split(',').map(str::to_owned));
        if !output.is_good {
            print!("{}", output.text);
            failed.push(job.seed);
        }
        killed < kills && !budget.is_spent(killed)
    })?;
    let silent: Vec<&str> = sim::plot::ALERTING.into_iter().filter(|rule| !rules.contains(*rule)).collect();
    println!(
        "{killed} leaseholders killed (of {kills}), {alerts} alerts, failed: {failed:?}, silent rules: {silent:?}"
    );
    // Every rule must have alerted only if all kills were made: a few kills do not trigger every rule.
    Ok(failed.is_empty() && killed >= kills.min(budget.least) && (silent.is_empty() || killed < kills))
}

/// Tries the planted bug of this name, or `all`; `list` prints their names, as NAME:CHECK for those that
/// `chaos model --plant` takes.
pub fn plants(name: &str, seeds: usize) -> anyhow::Result<bool> {
    if name == "list" {
        for Trial { name, check, load, from, .. } in TRIALS {
            if load.is_some() { println!("{name}") } else { println!("{name}:{check} --from {from}") }
        }
        return Ok(true);
    }
    let trials = if name == "all" { TRIALS.to_vec() } else { vec![Trial::named(name).map_err(anyhow::Error::msg)?] };
    catch(trials, seeds)
}

/// Returns whether each of the planted bugs is caught within a number of seeds.
fn catch(trials: Vec<Trial>, seeds: usize) -> anyhow::Result<bool> {
    // A case without a workload needs real threads, so the simulator only prints its command.
    let (trials, threaded): (Vec<Trial>, Vec<Trial>) = trials.into_iter().partition(|trial| trial.load.is_some());
    for Trial { name, check, from, .. } in threaded {
        println!("planted {name}: it needs real processes: ./dev chaos model --plant {name}:{check} --from {from}");
    }
    // Most bugs are caught by their first seed, so those runs go in parallel.
    let mut missed = Vec::new();
    let mut is_good = true;
    run_all(trials.into_iter().flat_map(|trial| runs(trial).take(1)), |job, output| {
        match judge(job, &output) {
            Verdict::Caught => {}
            Verdict::Missed => missed.extend(job.trial),
            Verdict::FailsAnyway => is_good = false,
        }
        true
    })?;
    for trial in missed {
        let mut verdict = Verdict::Missed;
        let mut others = Vec::new();
        run_all(runs(trial).take(seeds).skip(1), |job, output| {
            if verdict == Verdict::Missed {
                verdict = judge(job, &output);
            }
            others.extend(output.line("VIOLATION ").map(|what| format!("seed {}: {what:.100}", job.seed)));
            verdict == Verdict::Missed
        })?;
        if verdict == Verdict::Missed {
            println!(
                "planted {}: NOT caught by '{}' in {seeds} runs; other violations: {others:?}",
                trial.name, trial.check
            );
        }
        is_good &= verdict == Verdict::Caught;
    }
    Ok(is_good)
}

/// Returns the runs in which a bug can show.
fn runs(trial: Trial) -> impl Iterator<Item = Job> {
    let jobs = (trial.from..).map_while(move |seed| Some(Job { seed, load: trial.load?, trial: Some(trial) }));
    jobs.filter(move |job| trial.suits(&job.options()))
}

#[derive(PartialEq)]
enum Verdict {
    Caught,
    Missed,
    /// The run fails without the bug too, so it has found a real one.
    FailsAnyway,
}

/// Evaluates a run with a planted bug, and prints the violation. If it fails, the same run must pass without the bug.
fn judge(job: Job, output: &Output) -> Verdict {
    let Some(Trial { name, check, .. }) = job.trial.filter(|_| !output.is_good) else { return Verdict::Missed };
    // Only runs of the model are repeated without the bug: the gate runs the other workloads without it anyway.
    let baseline = matches!(job.load, Load::Model | Load::Topology(_)).then_some(Job { trial: None, ..job });
    let mut passes = baseline.is_none();
    let ran = run_all(baseline.into_iter(), |_, output| {
        passes = output.is_good;
        true
    });
    if ran.is_err() || !passes {
        println!("planted {name}: FAILED, because seed {} fails without it too", job.seed);
        return Verdict::FailsAnyway;
    }
    let Some(what) = output.line(&format!("VIOLATION {check}: ")) else { return Verdict::Missed };
    println!("planted {name}: caught by '{check}' with seed {}: {what:.200}", job.seed);
    Verdict::Caught
}

/// Runs seeds, some of them twice, the walk and the planted bugs. With `seconds` it is short: fewer seeds, no walk, and
/// for each check one bug, which shows that the check can fail.
pub fn all(count: u64, seconds: Option<u64>) -> anyhow::Result<bool> {
    let is_short = seconds.is_some();
    let mut is_good = slice(0, count, seconds)?;
    if !is_short {
        let walk = Scenario { has_faults: false, ..Scenario::of(Script::Walk) };
        is_good &= seeds(Load::Topology(walk), 1, 1, &Budget::new(0, None))?.is_some();
    }
    let mut checks = BTreeSet::new();
    let trials = TRIALS.iter().filter(|trial| !is_short || trial.load.is_some() && checks.insert(trial.check));
    Ok(catch(trials.copied().collect(), TRIAL_SEEDS)? && is_good)
}

/// Runs the seeds of every workload that belong to one slice of `count` seeds of the reference model. Slices count from
/// 0.
pub fn slice(number: u64, count: u64, seconds: Option<u64>) -> anyhow::Result<bool> {
    let is_short = seconds.is_some();
    let budget = Budget::new(count.div_ceil(3), seconds);
    let logs = count.div_ceil(if is_short { 30 } else { 10 });
    let mut is_good = true;
    // The seeds of the special ranges come first, so that the others have only the rest of the budget.
    let own = count.div_ceil(if is_short { 30 } else { 4 });
    let unlimited = Budget::new(0, None);
    let repeated = if is_short { 1 } else { REPEATED_SEEDS };
    for (load, first, count, budget, repeated) in [
        (Load::Model, FIRST_RECORDINGS_SEED, own, &unlimited, 1),
        (Load::Model, reference::FIRST_OBJECT_STORE_SEED, logs, &unlimited, 1),
        (Load::Model, FIRST_QUERIES_SEED, own, &unlimited, 1),
        (Load::Model, FIRST_PROTECTIONS_SEED, logs, &unlimited, 1),
        (Load::Model, ADDRESSES_FROM, own, &unlimited, 1),
        (Load::Subjects, 1, own, &unlimited, 1),
        (Load::Model, 1, count, &budget, repeated),
        (Load::Logs, 1, logs, &unlimited, repeated),
    ] {
        let from = first + number * count;
        let Some(traces) = seeds(load, from, count, budget)? else {
            is_good = false;
            continue;
        };
        let mut traces = traces.iter().take(repeated);
        run_all(jobs(load, from, traces.len() as u64), |job, output| {
            let is_same = output.word("trace") == traces.next().map(String::as_str);
            println!(
                "seed {} in two processes: {}",
                job.seed,
                if is_same { "the same trace" } else { "DIFFERENT TRACES" }
            );
            is_good &= is_same;
            true
        })?;
    }
    let changes: Vec<(u64, u64)> = if is_short {
        SHORT_TOPOLOGY_SEEDS.into_iter().map(|seed| (seed, 1)).collect()
    } else {
        let few = logs.div_ceil(2);
        vec![(1, 2 * logs), (FIRST_RECORDINGS_SEED, few), (FIRST_QUERIES_SEED, few), (FIRST_MIXED_SEED, own)]
    };
    if !is_short {
        let healing = Load::Topology(Scenario::of(Script::Healing));
        for first in [1, FIRST_RECORDINGS_SEED] {
            is_good &= seeds(healing, first + number * logs, logs, &unlimited)?.is_some();
        }
    }
    let drawn = Load::Topology(Scenario::of(Script::Drawn));
    for (first, count) in changes {
        is_good &= seeds(drawn, first + number * count, count, &unlimited)?.is_some();
    }
    Ok(is_good)
}
