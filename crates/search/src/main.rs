//! `holdfast-search` runs one query of a node and exits. The node starts it; see `archive::searcher`.
//! It reads the query from standard input, answers `Ready` if it is valid, then reads the files to search (`Work`) and
//! the events not yet in files. It writes progress and one result to standard output, each message as a line.

use archive::ArchiveError;
use archive::question::{Ask, Limits, Progress};
use archive::searcher::{Counts, Message, PROGRESS_INTERVAL, Work, read_line, write_line};
use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, setrlimit};
use std::io::{self, StdinLock, Stdout};
use std::process::ExitCode;
use std::sync::Arc;

/// Address space on top of the memory that the engine accounts for: the program itself, files being read, and answers.
const OVERHEAD_BYTES: u64 = 2 << 30;

fn main() -> ExitCode {
    match serve() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("holdfast-search: {error}; this program is started by a node, which tells it what to search");
            ExitCode::FAILURE
        }
    }
}

fn serve() -> io::Result<()> {
    let mut input = io::stdin().lock();
    let ended = || io::Error::new(io::ErrorKind::UnexpectedEof, "nothing was asked");
    let (ask, limits): (Ask, Limits) = read_line(&mut input)?.ok_or_else(ended)?;
    limit_memory(limits);
    let output = Arc::new(Mutex::new(io::stdout()));
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    if let Err(error) = runtime.block_on(search::check(&ask)) {
        return write_line(&mut *output.lock(), &Message::Failed(Counts::default(), error.into()));
    }
    write_line(&mut *output.lock(), &Message::Ready)?;
    // The node closes the input if it no longer needs the result.
    let Some(work) = read_line::<Work>(&mut input)? else { return Ok(()) };
    let progress = Arc::new(Progress::default());
    report_progress(Arc::clone(&output), Arc::clone(&progress));
    let answer = run(&work, input, &progress);
    let counts = Counts::of(&progress);
    let message = match answer {
        Ok(answer) => Message::Answer(counts, answer),
        Err(error) => Message::Failed(counts, error.into()),
    };
    // The lock is held until the process exits, so that nothing follows the result.
    let mut output = output.lock();
    write_line(&mut *output, &message)?;
    std::process::exit(0);
}

fn run(work: &Work, input: StdinLock<'_>, progress: &Arc<Progress>) -> Result<archive::question::Answer, ArchiveError> {
    let lost =
        |error| ArchiveError::Disk { path: "the events of the last minute".into(), error: io::Error::other(error) };
    let snapshot = work.snapshot(input).map_err(lost)?;
    search::run(snapshot, &work.question, work.limits, progress)
}

/// Reports the progress regularly from a second thread, also while the engine is busy.
#[expect(clippy::disallowed_methods, reason = "a program of its own, whose one other thread this is")]
fn report_progress(output: Arc<Mutex<Stdout>>, progress: Arc<Progress>) {
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(PROGRESS_INTERVAL);
            let sent = write_line(&mut *output.lock(), &Message::Progress(Counts::of(&progress)));
            // The node is gone, so nobody waits for the result.
            if sent.is_err() {
                std::process::exit(1);
            }
        }
    });
}

/// Limits this program's memory, and has the system kill it before the node. The search goes on if the system refuses.
fn limit_memory(limits: Limits) {
    let limit = Some(OVERHEAD_BYTES + 2 * limits.memory_bytes as u64);
    let _ = setrlimit(Resource::As, Rlimit { current: limit, maximum: limit });
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
}
