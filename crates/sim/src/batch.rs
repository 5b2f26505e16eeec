//! Runs many seeds, each in a process of its own.

use clap::ValueEnum as _;
use sim::scenario::Scenario;
use sim::trial::Trial;
use sim::{Load, Options};
use std::collections::{BTreeMap, VecDeque};
use std::io::Read as _;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

#[derive(Clone, Copy)]
pub struct Job {
    pub seed: u64,
    pub load: Load,
    pub trial: Option<Trial>,
}

impl Job {
    pub fn options(&self) -> Options {
        Options { seed: self.seed, load: self.load, plant: self.trial.map(|trial| trial.plant), ..Options::default() }
    }

    /// Returns the command-line arguments that start this run.
    pub fn arguments(&self) -> Vec<String> {
        let mut arguments = match self.load {
            Load::Model => Vec::new(),
            Load::Logs => vec!["--logs".to_owned()],
            Load::Subjects => vec!["--subjects".to_owned()],
            Load::Hunt(kills) => vec![format!("--hunt={kills}")],
            Load::Topology(scenario) => scenario_arguments(scenario),
            Load::Scale { regions, nodes } => {
                return vec!["scale".to_owned(), format!("--regions={regions}"), format!("--nodes={nodes}")];
            }
        };
        arguments.push(format!("--seed={}", self.seed));
        arguments.extend(self.trial.map(|trial| format!("--plant={}", trial.name)));
        arguments
    }
}

fn scenario_arguments(scenario: Scenario) -> Vec<String> {
    let mut arguments = vec!["topology".to_owned()];
    arguments.extend(scenario.script.to_possible_value().map(|script| format!("--script={}", script.get_name())));
    arguments.extend((!scenario.has_faults).then(|| "--no-faults".to_owned()));
    if scenario.only != u32::MAX {
        let names: Vec<&str> = scenario.operations().into_iter().map(|(_, name)| name).collect();
        arguments.push(format!("--only={}", names.join(",")));
    }
    arguments
}

/// Limits a batch to the runs that fit into a given real time, but never to fewer than `runs_min`.
pub struct Budget {
    pub least: u64,
    until: Option<Instant>,
}

impl Budget {
    #[expect(clippy::disallowed_methods, reason = "a budget of real time")]
    pub fn new(least: u64, seconds: Option<u64>) -> Self {
        Self { least, until: seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds)) }
    }

    /// Whether to stop early: the time is over and the minimum is done.
    #[expect(clippy::disallowed_methods, reason = "a budget of real time")]
    pub fn is_spent(&self, done: u64) -> bool {
        done >= self.least && self.until.is_some_and(|until| Instant::now() >= until)
    }
}

/// The output of a run. `main::run_one` prints it; its last lines are a summary `seed N ok trace HASH events N …`.
pub struct Output {
    pub is_good: bool,
    pub text: String,
}

impl Output {
    /// Returns the rest of the first line that starts with the prefix.
    pub fn line(&self, start: &str) -> Option<&str> {
        self.text.lines().find_map(|line| line.strip_prefix(start))
    }

    /// Returns the value that follows a name in the summary line.
    pub fn word(&self, name: &str) -> Option<&str> {
        self.line("seed ")?.split(' ').skip_while(|word| *word != name).nth(1)
    }

    pub fn number(&self, name: &str) -> u64 {
        self.word(name).and_then(|word| word.parse().ok()).unwrap_or(0)
    }
}

/// Starts a process for each run, as many at once as there are processors, and passes their output to `visit` in order.
/// Kills the rest once `visit` returns false.
#[expect(clippy::disallowed_methods, reason = "threads that read the output of processes")]
pub fn run_all(jobs: impl Iterator<Item = Job>, mut visit: impl FnMut(Job, Output) -> bool) -> anyhow::Result<()> {
    let mut jobs = jobs.enumerate();
    let mut idle = std::thread::available_parallelism().map_or(1, usize::from);
    // Runs that have ended wait here for earlier ones, some of which take a hundred times as long.
    let mut started = VecDeque::new();
    let mut texts = BTreeMap::<usize, Vec<u8>>::new();
    let (sender, ended) = mpsc::channel();
    loop {
        for (number, job) in jobs.by_ref().take(idle) {
            let mut child =
                Command::new(std::env::current_exe()?).args(job.arguments()).stdout(Stdio::piped()).spawn()?;
            let mut stdout = child.stdout.take().expect("stdout is piped");
            let sender = sender.clone();
            std::thread::spawn(move || {
                let mut text = Vec::new();
                sender.send(stdout.read_to_end(&mut text).map(|_| (number, text)))
            });
            started.push_back((number, job, child));
            idle -= 1;
        }
        let Some((number, job, child)) = started.front_mut() else { return Ok(()) };
        let Some(text) = texts.remove(number) else {
            texts.extend([ended.recv()??]);
            idle += 1;
            continue;
        };
        let output = Output { is_good: child.wait()?.success(), text: String::from_utf8_lossy(&text).into() };
        if !visit(*job, output) {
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
