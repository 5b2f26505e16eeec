//! A running hash of everything that happens: messages sent and received, writes, and responses to clients.
//!
//! Two runs of a seed are the same exactly when their hashes are equal. The trace only observes and never influences a
//! run.

use parking_lot::Mutex;
use std::collections::VecDeque;
use tokio::time::Instant;

/// The number of newest log lines that are kept.
const LINES_MAX: usize = 400;
/// The number of violations that are retained. The first ones matter most.
const VIOLATIONS_MAX: usize = 20;

struct TraceState {
    hasher: blake3::Hasher,
    event_count: u64,
    lines: VecDeque<String>,
    violations: Vec<String>,
}

/// The amount of output during a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verbosity {
    /// Nothing.
    #[default]
    Quiet,
    /// The log of faults and phases.
    Lines,
    /// Also each request with its response.
    Requests,
    /// Also a short line for every event, to find where two runs diverge.
    Events,
}

pub struct Trace {
    start: Instant,
    verbosity: Verbosity,
    state: Mutex<TraceState>,
}

impl Trace {
    /// Creates an empty trace that begins now.
    pub fn new(verbosity: Verbosity) -> Self {
        let state = TraceState {
            hasher: blake3::Hasher::new(),
            event_count: 0,
            lines: VecDeque::new(),
            violations: Vec::new(),
        };
        Self { start: Instant::now(), verbosity, state: Mutex::new(state) }
    }

    /// Returns the virtual time since the run began, in microseconds.
    pub fn now_us(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Adds an event of this kind with its numbers and bytes to the hash.
    pub fn record_event(&self, kind: &str, numbers: &[u64], bytes: &[u8]) {
        let now = self.now_us();
        let mut state = self.state.lock();
        state.event_count += 1;
        state.hasher.update(&now.to_le_bytes());
        state.hasher.update(kind.as_bytes());
        for number in numbers {
            state.hasher.update(&number.to_le_bytes());
        }
        state.hasher.update(&(bytes.len() as u64).to_le_bytes());
        state.hasher.update(bytes);
        if self.verbosity >= Verbosity::Events {
            let hash = blake3::hash(bytes).to_hex();
            println!("{now} {kind} {numbers:?} {} {}", bytes.len(), &hash[..8]);
        }
    }

    /// Adds a line to the log of the run, such as a fault or a phase.
    pub fn log(&self, text: String) {
        self.record_event("tell", &[], text.as_bytes());
        let line = format!("{:>10.3} s  {text}", self.now_us() as f64 / 1e6);
        if self.verbosity >= Verbosity::Lines {
            println!("{line}");
        }
        let mut state = self.state.lock();
        if state.lines.len() >= LINES_MAX {
            state.lines.pop_front();
        }
        state.lines.push_back(line);
    }

    /// Prints a request, if requests are printed.
    pub fn log_request(&self, text: impl FnOnce() -> String) {
        if self.verbosity >= Verbosity::Requests {
            println!("{:>10.3} s    {}", self.now_us() as f64 / 1e6, text());
        }
    }

    /// Records that an invariant does not hold.
    pub fn record_violation(&self, text: String) {
        self.log(format!("VIOLATION: {text}"));
        let mut state = self.state.lock();
        if state.violations.len() < VIOLATIONS_MAX {
            state.violations.push(text);
        }
    }

    /// Returns the violations found so far, at most the first 20.
    pub fn violations(&self) -> Vec<String> {
        self.state.lock().violations.clone()
    }

    pub fn lines(&self) -> Vec<String> {
        self.state.lock().lines.iter().cloned().collect()
    }

    /// Returns the hash so far and the number of events in it.
    pub fn digest(&self) -> (String, u64) {
        let state = self.state.lock();
        (state.hasher.finalize().to_hex()[..32].to_owned(), state.event_count)
    }
}
