//! `holdfast-search` runs one query for a node and exits. The node starts it; see `archive::searcher`. It reads the
//! query from standard input, replies `Ready` if it is valid, then reads the files to search (`SearchRequest`) and the
//! events not yet in files. It writes progress and one result to standard output, each message as a line.
//!
//! With the argument `tables`, it runs a query over a tenant's tables instead; see `model::sql`.

use archive::ArchiveError;
use archive::query::{QueryText, SearchLimits, SearchProgress};
use archive::searcher::{PROGRESS_INTERVAL, ProgressReport, SearchRequest, SearcherMessage, read_line, write_line};
use model::sql::port::CatalogTable;
use model::sql::{self, ExecutorRequest, Query, RowBatch, Scan, TableSchema};
use parking_lot::Mutex;
use rustix::process::{DumpableBehavior, Resource, Rlimit, getppid, set_dumpable_behavior, setrlimit};
use search::tables::TableSource;
use std::io::{self, StdinLock, Stdout};
use std::process::ExitCode;
use std::sync::{Arc, mpsc};
use std::time::Duration;

/// Address space on top of the memory that the engine accounts for: the binary, files being read, and results.
const ADDRESS_SPACE_OVERHEAD_BYTES: u64 = 2 << 30;
/// The writable memory of a query over tables, on top of twice the memory that the engine accounts for.
const DATA_OVERHEAD_BYTES: u64 = 256 << 20;
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

fn main() -> ExitCode {
    let is_for_tables = std::env::args_os().nth(1).is_some_and(|argument| argument == sql::SUBCOMMAND);
    let result = if is_for_tables { serve_tables() } else { serve_events() };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("holdfast-search: {error}; this program is started by a node, which tells it what to search");
            ExitCode::FAILURE
        }
    }
}

fn serve_events() -> io::Result<()> {
    let mut input = io::stdin().lock();
    let unexpected_eof = || io::Error::new(io::ErrorKind::UnexpectedEof, "no query on standard input");
    let (query_text, limits): (QueryText, SearchLimits) = read_line(&mut input)?.ok_or_else(unexpected_eof)?;
    limit_memory(limits);
    let output = Arc::new(Mutex::new(io::stdout()));
    if let Err(error) = check_with_timeout(&query_text) {
        return write_line(&mut *output.lock(), &SearcherMessage::Failed(ProgressReport::default(), error.into()));
    }
    write_line(&mut *output.lock(), &SearcherMessage::Ready)?;
    // The node closes the input if it no longer needs the result.
    let Some(request) = read_line::<SearchRequest>(&mut input)? else { return Ok(()) };
    let progress = Arc::new(SearchProgress::default());
    spawn_progress_reporter(Arc::clone(&output), Arc::clone(&progress));
    let result = run_search(&request, input, &progress);
    let report = ProgressReport::from_progress(&progress);
    let message = match result {
        Ok(result) => SearcherMessage::Answer(report, result),
        Err(error) => SearcherMessage::Failed(report, error.into()),
    };
    // The lock is held until the process exits, so that nothing follows the result.
    let mut output = output.lock();
    write_line(&mut *output, &message)?;
    std::process::exit(0);
}

/// Validates a query, and exits if that takes too long. The node's timeout starts only with the search itself.
#[expect(clippy::disallowed_methods, reason = "this process is not simulated, and needs a watchdog thread")]
fn check_with_timeout(query_text: &QueryText) -> Result<(), ArchiveError> {
    let (_done_sender, done_receiver) = mpsc::channel::<()>();
    std::thread::spawn(move || {
        if done_receiver.recv_timeout(CHECK_TIMEOUT) == Err(mpsc::RecvTimeoutError::Timeout) {
            let error = ArchiveError::InvalidQuery("the query takes too long to plan: split it".into());
            let _ = write_line(&mut io::stdout(), &SearcherMessage::Failed(ProgressReport::default(), error.into()));
            std::process::exit(0);
        }
    });
    search::check(query_text)
}

fn run_search(
    request: &SearchRequest,
    input: StdinLock<'_>,
    progress: &Arc<SearchProgress>,
) -> Result<archive::query::SearchResult, ArchiveError> {
    let to_disk_error =
        |error| ArchiveError::Disk { path: "the events of the last minute".into(), error: io::Error::other(error) };
    let snapshot = request.snapshot(input).map_err(to_disk_error)?;
    search::run(snapshot, &request.query, request.limits, progress)
}

fn serve_tables() -> io::Result<()> {
    let query: Query = sql::receive(&mut io::stdin())?;
    limit_memory(SearchLimits { memory_bytes: query.memory_bytes, time: query.timeout });
    // Joins and functions build values that the engine does not account for.
    let limit = Some(DATA_OVERHEAD_BYTES + 2 * query.memory_bytes as u64);
    let _ = setrlimit(Resource::Data, Rlimit { current: limit, maximum: limit });
    // A failed allocation aborts, and a core dump would put records on the disk.
    set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
    exit_after(query.timeout);
    exit_with_parent();
    let node: Arc<dyn TableSource> = Arc::new(StdioNode);
    let mut result = search::tables::run(&query, &node);
    let cells = result
        .as_mut()
        .ok()
        .and_then(|output| output.text_result.as_mut())
        .map(|texts| std::mem::take(&mut texts.cells));
    sql::send(&mut io::stdout(), &ExecutorRequest::Done(result))?;
    cells.map_or(Ok(()), |cells| sql::write_frame(&mut io::stdout(), &cells))
}

/// The node at the other end of standard input and output.
#[derive(Debug)]
struct StdioNode;

impl TableSource for StdioNode {
    fn catalog(&self) -> io::Result<Vec<CatalogTable>> {
        sql::send(&mut io::stdout(), &ExecutorRequest::Catalog)?;
        sql::receive(&mut io::stdin())
    }

    fn schemas(&self, names: Vec<String>) -> io::Result<Vec<TableSchema>> {
        sql::send(&mut io::stdout(), &ExecutorRequest::Tables(names))?;
        sql::receive(&mut io::stdin())
    }

    fn read_rows(&self, scan: &Scan) -> io::Result<(RowBatch, Vec<u8>)> {
        sql::send(&mut io::stdout(), &ExecutorRequest::Rows(scan.clone()))?;
        Ok((sql::receive(&mut io::stdin())?, sql::read_frame(&mut io::stdin())?))
    }
}

/// Exits after the timeout, even in the middle of a join.
#[expect(clippy::disallowed_methods, reason = "this process is not simulated, and the engine cannot be interrupted")]
fn exit_after(timeout: Duration) {
    std::thread::spawn(move || {
        std::thread::sleep(timeout);
        std::process::exit(sql::TIMEOUT_EXIT_CODE);
    });
}

/// Exits once the parent process is gone. Linux's parent-death signal does not fit: it fires when the thread that
/// spawned this process ends.
#[expect(clippy::disallowed_methods, reason = "this process is not simulated, and the engine cannot be interrupted")]
fn exit_with_parent() {
    let parent_pid = getppid();
    std::thread::spawn(move || {
        while getppid() == parent_pid {
            std::thread::sleep(PROGRESS_INTERVAL);
        }
        std::process::exit(1);
    });
}

/// Reports the progress regularly from a second thread, also while the engine is busy.
#[expect(clippy::disallowed_methods, reason = "this process is not simulated, and the engine blocks the main thread")]
fn spawn_progress_reporter(output: Arc<Mutex<Stdout>>, progress: Arc<SearchProgress>) {
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(PROGRESS_INTERVAL);
            let sent =
                write_line(&mut *output.lock(), &SearcherMessage::Progress(ProgressReport::from_progress(&progress)));
            // The node is gone, so nobody waits for the result.
            if sent.is_err() {
                std::process::exit(1);
            }
        }
    });
}

/// Limits this process's memory, and makes the OOM killer choose it before the node. Failures to do so are ignored.
fn limit_memory(limits: SearchLimits) {
    let limit = Some(ADDRESS_SPACE_OVERHEAD_BYTES + 2 * limits.memory_bytes as u64);
    let _ = setrlimit(Resource::As, Rlimit { current: limit, maximum: limit });
    // If a whole container is killed at once, this would make the node the first victim of its machine.
    if !std::fs::read("/sys/fs/cgroup/memory.oom.group").is_ok_and(|setting| setting.starts_with(b"1")) {
        let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    }
}
