//! Runs many seeds, each in a process of its own.

use clap::ValueEnum as _;
use sim::bug_cases::BugCase;
use sim::scenario::TopologyScenario;
use sim::{RunOptions, WorkloadKind};
use std::collections::{BTreeMap, VecDeque};
use std::io::Read as _;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

#[derive(Clone, Copy)]
pub struct RunSpec {
    pub seed: u64,
    pub workload: WorkloadKind,
    pub bug_case: Option<BugCase>,
}

impl RunSpec {
    pub fn options(&self) -> RunOptions {
        RunOptions {
            seed: self.seed,
            workload: self.workload,
            planted_bug: self.bug_case.map(|bug_case| bug_case.bug),
            ..RunOptions::default()
        }
    }

    /// Returns the command-line arguments that start this run.
    pub fn arguments(&self) -> Vec<String> {
        let mut arguments = match self.workload {
            WorkloadKind::Model => Vec::new(),
            WorkloadKind::Logs => vec!["--logs".to_owned()],
            WorkloadKind::Subjects => vec!["--subjects".to_owned()],
            WorkloadKind::KillLeaseholders(kills) => vec![format!("--hunt={kills}")],
            WorkloadKind::Topology(scenario) => scenario_arguments(scenario),
            WorkloadKind::Scale { regions, nodes } => {
                return vec!["scale".to_owned(), format!("--regions={regions}"), format!("--nodes={nodes}")];
            }
        };
        arguments.push(format!("--seed={}", self.seed));
        arguments.extend(self.bug_case.map(|bug_case| format!("--plant={}", bug_case.name)));
        arguments
    }
}

fn scenario_arguments(scenario: TopologyScenario) -> Vec<String> {
    let mut arguments = vec!["topology".to_owned()];
    arguments.extend(scenario.script.to_possible_value().map(|script| format!("--script={}", script.get_name())));
    arguments.extend((!scenario.has_faults).then(|| "--no-faults".to_owned()));
    if scenario.operation_mask != u32::MAX {
        let names: Vec<&str> = scenario.operations().into_iter().map(|(_, name)| name).collect();
        arguments.push(format!("--only={}", names.join(",")));
    }
    arguments
}

/// Limits a batch to the runs that fit into a given real time, but never to fewer than `runs_min`.
pub struct TimeBudget {
    pub runs_min: u64,
    deadline: Option<Instant>,
}

impl TimeBudget {
    #[expect(clippy::disallowed_methods, reason = "a budget of real time")]
    pub fn new(runs_min: u64, seconds: Option<u64>) -> Self {
        Self { runs_min, deadline: seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds)) }
    }

    /// Whether to stop early: the time is over and the minimum is done.
    #[expect(clippy::disallowed_methods, reason = "a budget of real time")]
    pub fn is_spent(&self, done: u64) -> bool {
        done >= self.runs_min && self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }
}

/// The output of a run. `main::run_one` prints it; its last lines are a summary `seed N ok trace HASH events N …`.
pub struct RunOutput {
    pub is_success: bool,
    pub text: String,
}

impl RunOutput {
    /// Returns the rest of the first line that starts with the prefix.
    pub fn line_after(&self, prefix: &str) -> Option<&str> {
        self.text.lines().find_map(|line| line.strip_prefix(prefix))
    }

    /// Returns the value that follows a name in the summary line.
    pub fn summary_value(&self, name: &str) -> Option<&str> {
        self.line_after("seed ")?.split(' ').skip_while(|word| *word != name).nth(1)
    }

    pub fn summary_number(&self, name: &str) -> u64 {
        self.summary_value(name).and_then(|word| word.parse().ok()).unwrap_or(0)
    }
}

/// Starts a process for each run, as many at once as there are processors, and passes their output to `visit` in order.
/// Kills the rest once `visit` returns false.
#[expect(clippy::disallowed_methods, reason = "threads that read the output of processes")]
pub fn run_all(
    specs: impl Iterator<Item = RunSpec>,
    mut visit: impl FnMut(RunSpec, RunOutput) -> bool,
) -> anyhow::Result<()> {
    let mut specs = specs.enumerate();
    let mut idle_slots = std::thread::available_parallelism().map_or(1, usize::from);
    // Runs that have ended wait here for earlier ones, some of which take a hundred times as long.
    let mut started = VecDeque::new();
    let mut finished = BTreeMap::<usize, Vec<u8>>::new();
    let (sender, receiver) = mpsc::channel();
    loop {
        for (index, spec) in specs.by_ref().take(idle_slots) {
            let mut child =
                Command::new(std::env::current_exe()?).args(spec.arguments()).stdout(Stdio::piped()).spawn()?;
            let mut stdout = child.stdout.take().expect("stdout is piped");
            let sender = sender.clone();
            std::thread::spawn(move || {
                let mut text = Vec::new();
                sender.send(stdout.read_to_end(&mut text).map(|_| (index, text)))
            });
            started.push_back((index, spec, child));
            idle_slots -= 1;
        }
        let Some((index, spec, child)) = started.front_mut() else { return Ok(()) };
        let Some(text) = finished.remove(index) else {
            finished.extend([receiver.recv()??]);
            idle_slots += 1;
            continue;
        };
        let output = RunOutput { is_success: child.wait()?.success(), text: String::from_utf8_lossy(&text).into() };
        if !visit(*spec, output) {
            break;
        }
        started.pop_front();
    }
    for (.., mut child) in started {
        child.kill()?;
        child.wait()?;
    }
    Ok(())
}
