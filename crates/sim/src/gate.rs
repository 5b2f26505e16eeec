//! Commands that evaluate many runs: seeds must pass and be reproducible, and each planted bug must be caught by its
//! check.

use crate::batch::{RunOutput, RunSpec, TimeBudget, run_all};
use reference::{FIRST_MIXED_SEED, FIRST_PROTECTIONS_SEED, FIRST_QUERIES_SEED, FIRST_RECORDINGS_SEED, Route};
use sim::WorkloadKind;
use sim::bug_cases::{BUG_CASES, BugCase};
use sim::nemesis::FIRST_ADDRESS_FAULTS_SEED;
use sim::scenario::{Script, TopologyScenario};
use std::collections::BTreeSet;

/// The number of seeds within which a planted bug must be caught.
pub const SEEDS_PER_BUG: usize = 100;
/// The number of seeds that run in a second process, to compare the traces.
const REPEATED_SEEDS: usize = 3;
/// The number of seeds among which a request must succeed on every route of the workload.
const ROUTE_COVERAGE_SEEDS: usize = 30;
/// Like [`ROUTE_COVERAGE_SEEDS`], for the routes of recordings and of queries. Nearly every seed with those features
/// uses all their routes.
const FEATURE_ROUTE_COVERAGE_SEEDS: usize = 3;
/// The number of nodes that crash in one run that kills leaseholders.
const KILLS_PER_RUN: u64 = 50;
/// The seeds that change the topology in the short gate. They end soon; most others cost 20 s of CPU, the walk 60 s.
const SHORT_TOPOLOGY_SEEDS: [u64; 2] = [2, 7];

fn run_specs(workload: WorkloadKind, first_seed: u64, count: u64) -> impl Iterator<Item = RunSpec> {
    (first_seed..first_seed + count).map(move |seed| RunSpec { seed, workload, bug_case: None })
}

/// Runs seeds, and returns their trace hashes if all pass.
pub fn run_seeds(
    workload: WorkloadKind,
    first_seed: u64,
    count: u64,
    budget: &TimeBudget,
) -> anyhow::Result<Option<Vec<String>>> {
    let mut traces = Vec::new();
    let mut failed = Vec::new();
    let mut virtual_ms = 0;
    let mut operations = 0;
    let tests_topology = workload == WorkloadKind::Topology(TopologyScenario::new(Script::Drawn));
    let tests_recordings =
        workload == WorkloadKind::Model && (FIRST_RECORDINGS_SEED..FIRST_QUERIES_SEED).contains(&first_seed);
    let tests_queries = workload == WorkloadKind::Model && first_seed >= FIRST_QUERIES_SEED;
    let tests_protections =
        workload == WorkloadKind::Model && (FIRST_PROTECTIONS_SEED..FIRST_RECORDINGS_SEED).contains(&first_seed);
    let family = |route: Route| (route.needs_topology_changes(), route.needs_recordings(), route.needs_queries());
    // Only real processes run SQL, and have files.
    let routes = Route::ALL.iter().copied().filter(|route| ![Route::Sql, Route::NodeFiles].contains(route));
    let routes = routes.filter(|route| *route < Route::CheckFiles || first_seed >= FIRST_MIXED_SEED);
    let routes = routes.filter(|route| family(*route) == (tests_topology, tests_recordings, tests_queries));
    let routes = routes.filter(|route| route.needs_protections() == tests_protections);
    // Seeds with an object store run the same clients as the first seeds with recordings, whose route coverage is
    // already checked.
    let routes = routes.filter(|_| !(tests_recordings && reference::uses_object_store(first_seed)));
    let mut unused: BTreeSet<String> = routes.map(|route| format!("{route:?}")).collect();
    run_all(run_specs(workload, first_seed, count), |spec, output| {
        if output.is_success {
            println!("seed {}", output.line_after("seed ").unwrap_or_default());
        } else {
            print!("{}", output.text);
            failed.push(spec.seed);
        }
        virtual_ms += output.summary_number("virtual_ms");
        operations += output.summary_number("operations");
        unused.retain(|route| output.line_after("routes ").unwrap_or_default().split(' ').all(|used| used != route));
        traces.push(output.summary_value("trace").unwrap_or_default().to_owned());
        !budget.is_spent(traces.len() as u64)
    })?;
    let hours = virtual_ms as f64 / 3_600_000.0;
    println!(
        "{} of {count} seeds, {operations} operations, {hours:.2} virtual hours, failed: {failed:?}",
        traces.len()
    );
    let has_enough_runs = traces.len()
        >= if tests_recordings || tests_queries { FEATURE_ROUTE_COVERAGE_SEEDS } else { ROUTE_COVERAGE_SEEDS };
    let has_unused_routes =
        (workload == WorkloadKind::Model || tests_topology) && has_enough_runs && !unused.is_empty();
    if has_unused_routes {
        println!("no request succeeded on these routes: {unused:?}");
    }
    Ok((failed.is_empty() && !has_unused_routes).then_some(traces))
}

/// Kills leaseholders until `kills` nodes have crashed.
pub fn run_takeovers(first_seed: u64, kills: u64, budget: &TimeBudget) -> anyhow::Result<bool> {
    let mut killed = 0;
    let mut alerts = 0;
    let mut failed = Vec::new();
    let mut rules = BTreeSet::new();
    run_all(
        run_specs(WorkloadKind::KillLeaseholders(KILLS_PER_RUN), first_seed, kills.div_ceil(KILLS_PER_RUN) * 2),
        |spec, output| {
            killed += output.summary_number("kills");
            alerts += output.summary_number("alerts");
            rules.extend(output.summary_value("rules").unwrap_or_default().split(',').map(str::to_owned));
            if !output.is_success {
                print!("{}", output.text);
                failed.push(spec.seed);
            }
            killed < kills && !budget.is_spent(killed)
        },
    )?;
    let silent_rules: Vec<&str> =
        sim::door_events::ALERTING_RULES.into_iter().filter(|rule| !rules.contains(*rule)).collect();
    println!(
        "{killed} leaseholders killed (of {kills}), {alerts} alerts, failed: {failed:?}, silent rules: {silent_rules:?}"
    );
    // Every rule must have alerted only if all kills were made: a few kills do not trigger every rule.
    Ok(failed.is_empty() && killed >= kills.min(budget.runs_min) && (silent_rules.is_empty() || killed < kills))
}

/// Tries the planted bug of this name, or every bug for `all`. `list` prints the names, as NAME:CHECK for the bugs that
/// `chaos model --plant` takes.
pub fn run_planted_bugs(name: &str, seeds_max: usize) -> anyhow::Result<bool> {
    if name == "list" {
        for BugCase { name, check, workload, first_seed, .. } in BUG_CASES {
            if workload.is_some() { println!("{name}") } else { println!("{name}:{check} --from {first_seed}") }
        }
        return Ok(true);
    }
    let bug_cases =
        if name == "all" { BUG_CASES.to_vec() } else { vec![BugCase::by_name(name).map_err(anyhow::Error::msg)?] };
    catch_bugs(bug_cases, seeds_max)
}

/// Returns whether each of the planted bugs is caught within a number of seeds.
fn catch_bugs(bug_cases: Vec<BugCase>, seeds_max: usize) -> anyhow::Result<bool> {
    // A case without a workload needs real threads, so the simulator only prints its command.
    let (bug_cases, threaded): (Vec<BugCase>, Vec<BugCase>) =
        bug_cases.into_iter().partition(|bug_case| bug_case.workload.is_some());
    for BugCase { name, check, first_seed, .. } in threaded {
        println!(
            "planted {name}: it needs real processes: ./dev chaos model --plant {name}:{check} --from {first_seed}"
        );
    }
    // Most bugs are caught by their first seed, so those runs go in parallel.
    let mut missed = Vec::new();
    let mut is_success = true;
    run_all(bug_cases.into_iter().flat_map(|bug_case| candidate_runs(bug_case).take(1)), |spec, output| {
        match judge(spec, &output) {
            BugVerdict::Caught => {}
            BugVerdict::Missed => missed.extend(spec.bug_case),
            BugVerdict::FailsWithoutBug => is_success = false,
        }
        true
    })?;
    for bug_case in missed {
        let mut verdict = BugVerdict::Missed;
        let mut other_violations = Vec::new();
        run_all(candidate_runs(bug_case).take(seeds_max).skip(1), |spec, output| {
            if verdict == BugVerdict::Missed {
                verdict = judge(spec, &output);
            }
            other_violations.extend(
                output.line_after("VIOLATION ").map(|violation| format!("seed {}: {violation:.100}", spec.seed)),
            );
            verdict == BugVerdict::Missed
        })?;
        if verdict == BugVerdict::Missed {
            println!(
                "planted {}: NOT caught by '{}' in {seeds_max} runs; other violations: {other_violations:?}",
                bug_case.name, bug_case.check
            );
        }
        is_success &= verdict == BugVerdict::Caught;
    }
    Ok(is_success)
}

/// Returns the runs in which a bug can show.
fn candidate_runs(bug_case: BugCase) -> impl Iterator<Item = RunSpec> {
    let specs = (bug_case.first_seed..)
        .map_while(move |seed| Some(RunSpec { seed, workload: bug_case.workload?, bug_case: Some(bug_case) }));
    specs.filter(move |spec| bug_case.can_show_in(&spec.options()))
}

#[derive(PartialEq)]
enum BugVerdict {
    Caught,
    Missed,
    /// The run fails without the bug too, so it has found a real one.
    FailsWithoutBug,
}

/// Evaluates a run with a planted bug, and prints the violation. If it fails, the same run must pass without the bug.
fn judge(spec: RunSpec, output: &RunOutput) -> BugVerdict {
    let Some(BugCase { name, check, .. }) = spec.bug_case.filter(|_| !output.is_success) else {
        return BugVerdict::Missed;
    };
    // Only runs of the model are repeated without the bug: the gate runs the other workloads without it anyway.
    let baseline = matches!(spec.workload, WorkloadKind::Model | WorkloadKind::Topology(_))
        .then_some(RunSpec { bug_case: None, ..spec });
    let mut passes = baseline.is_none();
    let result = run_all(baseline.into_iter(), |_, output| {
        passes = output.is_success;
        true
    });
    if result.is_err() || !passes {
        println!("planted {name}: FAILED, because seed {} fails without it too", spec.seed);
        return BugVerdict::FailsWithoutBug;
    }
    let Some(violation) = output.line_after(&format!("VIOLATION {check}: ")) else { return BugVerdict::Missed };
    println!("planted {name}: caught by '{check}' with seed {}: {violation:.200}", spec.seed);
    BugVerdict::Caught
}

/// Runs seeds, some of them twice, the walk and the planted bugs. With `seconds` it is short: fewer seeds, no walk, and
/// for each check one bug, which shows that the check can fail.
pub fn run_gate(count: u64, seconds: Option<u64>) -> anyhow::Result<bool> {
    let is_short = seconds.is_some();
    let mut is_success = run_slice(0, count, seconds)?;
    if !is_short {
        let walk = TopologyScenario { has_faults: false, ..TopologyScenario::new(Script::Walk) };
        is_success &= run_seeds(WorkloadKind::Topology(walk), 1, 1, &TimeBudget::new(0, None))?.is_some();
    }
    let mut checks = BTreeSet::new();
    let bug_cases =
        BUG_CASES.iter().filter(|bug_case| !is_short || bug_case.workload.is_some() && checks.insert(bug_case.check));
    Ok(catch_bugs(bug_cases.copied().collect(), SEEDS_PER_BUG)? && is_success)
}

/// Runs the seeds of every workload that belong to one slice of `count` seeds of the reference model. Slices count from
/// 0.
pub fn run_slice(slice_index: u64, count: u64, seconds: Option<u64>) -> anyhow::Result<bool> {
    let is_short = seconds.is_some();
    let budget = TimeBudget::new(count.div_ceil(3), seconds);
    let small_count = count.div_ceil(if is_short { 30 } else { 10 });
    let mut is_success = true;
    // The seeds of the special ranges come first, so that the others have only the rest of the budget.
    let feature_count = count.div_ceil(if is_short { 30 } else { 4 });
    let unlimited = TimeBudget::new(0, None);
    let repeated = if is_short { 1 } else { REPEATED_SEEDS };
    for (workload, range_start, count, budget, repeated) in [
        (WorkloadKind::Model, FIRST_RECORDINGS_SEED, feature_count, &unlimited, 1),
        (WorkloadKind::Model, reference::FIRST_OBJECT_STORE_SEED, small_count, &unlimited, 1),
        (WorkloadKind::Model, FIRST_QUERIES_SEED, feature_count, &unlimited, 1),
        (WorkloadKind::Model, FIRST_PROTECTIONS_SEED, small_count, &unlimited, 1),
        (WorkloadKind::Model, FIRST_ADDRESS_FAULTS_SEED, feature_count, &unlimited, 1),
        (WorkloadKind::Subjects, 1, feature_count, &unlimited, 1),
        (WorkloadKind::Model, 1, count, &budget, repeated),
        (WorkloadKind::Logs, 1, small_count, &unlimited, repeated),
    ] {
        let first_seed = range_start + slice_index * count;
        let Some(traces) = run_seeds(workload, first_seed, count, budget)? else {
            is_success = false;
            continue;
        };
        let mut traces = traces.iter().take(repeated);
        run_all(run_specs(workload, first_seed, traces.len() as u64), |spec, output| {
            let is_same = output.summary_value("trace") == traces.next().map(String::as_str);
            println!(
                "seed {} in two processes: {}",
                spec.seed,
                if is_same { "the same trace" } else { "DIFFERENT TRACES" }
            );
            is_success &= is_same;
            true
        })?;
    }
    let topology_ranges: Vec<(u64, u64)> = if is_short {
        SHORT_TOPOLOGY_SEEDS.into_iter().map(|seed| (seed, 1)).collect()
    } else {
        let half_count = small_count.div_ceil(2);
        vec![
            (1, 2 * small_count),
            (FIRST_RECORDINGS_SEED, half_count),
            (FIRST_QUERIES_SEED, half_count),
            (FIRST_MIXED_SEED, feature_count),
        ]
    };
    if !is_short {
        let healing = WorkloadKind::Topology(TopologyScenario::new(Script::Healing));
        for range_start in [1, FIRST_RECORDINGS_SEED] {
            is_success &=
                run_seeds(healing, range_start + slice_index * small_count, small_count, &unlimited)?.is_some();
        }
    }
    let random_changes = WorkloadKind::Topology(TopologyScenario::new(Script::Drawn));
    for (range_start, count) in topology_ranges {
        is_success &= run_seeds(random_changes, range_start + slice_index * count, count, &unlimited)?.is_some();
    }
    Ok(is_success)
}
