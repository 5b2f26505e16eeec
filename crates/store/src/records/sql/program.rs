//! The node's side of a running `holdfast-search`; see [`model::sql`]. All methods block the thread.

use super::parallel::ParallelScan;
use super::rows::{self, Source};
use crate::records::slots::Slot;
use crate::records::spare::Spare;
use api::ApiResult;
use api::problem::Problem;
use machine::reads::reader::PartitionReader;
use model::sql::port::CatalogTable;
use model::sql::{self, ExecutorRequest, Query, QueryError, QueryOutput, RowBatch};
use parking_lot::Mutex;
use replica::problems::internal_problem;
use std::io;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout};
use std::sync::Arc;
use std::thread;

/// The rows that are read before the process requests them.
enum Ahead<'scope, 'env> {
    Batch(ApiResult<(RowBatch, Vec<u8>)>),
    Parallel(Box<ParallelScan<'scope, 'env>>),
}

/// A running `holdfast-search`. Dropping it kills the process.
pub(super) struct Program {
    child: Arc<Mutex<Child>>,
    input: ChildStdin,
    output: ChildStdout,
    query: Query,
    _slot: Slot,
}

/// Kills the process when a request is dropped, so that the thread which serves it ends too.
pub(super) struct Stop(Arc<Mutex<Child>>);

impl Drop for Stop {
    fn drop(&mut self) {
        // If the lock is held, another thread is already killing the process.
        if let Some(mut child) = self.0.try_lock() {
            let _ = child.kill();
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.end();
    }
}

impl Program {
    pub(super) fn start(spare: &Spare, path: &Path, query: Query, slot: Slot) -> ApiResult<Self> {
        let mut child =
            spare.get(path).map_err(|error| internal_problem("holdfast-search cannot be started", &error))?;
        let (input, output) = child.stdin.take().zip(child.stdout.take()).expect("stdin and stdout are piped");
        Ok(Self { child: Arc::new(Mutex::new(child)), input, output, query, _slot: slot })
    }

    pub(super) fn stop_on_drop(&self) -> Stop {
        Stop(Arc::clone(&self.child))
    }

    /// Sends the query. Returns the names of its tables, or `None` if the process needs the catalog first.
    pub(super) fn begin(&mut self) -> ApiResult<Option<Vec<String>>> {
        sql::send(&mut self.input, &self.query).map_err(|error| self.lost(&error))?;
        self.tables()
    }

    pub(super) fn send_catalog(&mut self, catalog: &[CatalogTable]) -> ApiResult<Option<Vec<String>>> {
        sql::send(&mut self.input, &catalog).map_err(|error| self.lost(&error))?;
        self.tables()
    }

    fn tables(&mut self) -> ApiResult<Option<Vec<String>>> {
        match self.receive()? {
            ExecutorRequest::Catalog => Ok(None),
            ExecutorRequest::Tables(names) => Ok(Some(names)),
            ExecutorRequest::Done(Err(failure)) => Err(self.problem(failure)),
            ExecutorRequest::Rows(_) | ExecutorRequest::Done(Ok(_)) => Err(unexpected()),
        }
    }

    /// Sends the schemas of these tables, and then rows until the process has the result.
    pub(super) fn serve(&mut self, reader: &PartitionReader, sources: &mut [Source]) -> ApiResult<QueryOutput> {
        let schemas = rows::schemas(reader, sources)?;
        sql::send(&mut self.input, &schemas).map_err(|error| self.lost(&error))?;
        thread::scope(|scope| {
            // The request that is expected next, and what has been read for it.
            let mut ahead = None;
            loop {
                let scan = match self.receive()? {
                    ExecutorRequest::Rows(scan) => scan,
                    ExecutorRequest::Done(Ok(answer)) => return self.with_cells(answer),
                    ExecutorRequest::Done(Err(failure)) => return Err(self.problem(failure)),
                    ExecutorRequest::Catalog | ExecutorRequest::Tables(_) => return Err(unexpected()),
                };
                let source = sources.get_mut(scan.table).ok_or_else(unexpected)?;
                let ((batch, cells), parallel) = match ahead.take().filter(|(expected, _)| *expected == scan) {
                    Some((_, Ahead::Batch(rows))) => (rows?, None),
                    Some((_, Ahead::Parallel(mut parallel))) => (parallel.next_batch()?, Some(parallel)),
                    None => (source.read(reader, &scan)?, None),
                };
                source.note_sent(&scan, &batch);
                let sent = sql::send(&mut self.input, &batch).and_then(|()| sql::write_frame(&mut self.input, &cells));
                sent.map_err(|error| self.lost(&error))?;
                // Reads ahead while the process works on this batch.
                let Some(next) = batch.next_cursor.map(|after| scan.next(after)) else { continue };
                let rows = match parallel {
                    Some(parallel) => Ahead::Parallel(parallel),
                    None if source.is_table_scan(reader, &next)? => {
                        Ahead::Parallel(Box::new(ParallelScan::start(scope, reader, source, &next)?))
                    }
                    None => Ahead::Batch(source.read(reader, &next)),
                };
                ahead = Some((next, rows));
            }
        })
    }

    fn with_cells(&mut self, mut answer: QueryOutput) -> ApiResult<QueryOutput> {
        if let Some(texts) = &mut answer.text_result {
            texts.cells = sql::read_frame(&mut self.output).map_err(|error| self.lost(&error))?;
        }
        Ok(answer)
    }

    fn receive(&mut self) -> ApiResult<ExecutorRequest> {
        sql::receive(&mut self.output).map_err(|error| self.lost(&error))
    }

    /// Kills the process unless it has exited. Returns its exit status, or `None` if a signal has ended it.
    fn end(&self) -> io::Result<Option<i32>> {
        let mut child = self.child.lock();
        let _ = child.kill();
        child.wait().map(|status| status.code())
    }

    /// Explains the failure of a pipe.
    fn lost(&self, error: &io::Error) -> Problem {
        if error.kind() == io::ErrorKind::InvalidData {
            return unexpected();
        }
        match self.end() {
            Ok(Some(sql::TIMEOUT_EXIT_CODE)) => {
                let time_ms = self.query.timeout.as_millis();
                Problem::invalid("sql", format!("the query takes longer than its {time_ms} ms: {ADVICE}"))
            }
            // The process aborts when an allocation fails, and the kernel's OOM killer picks it first.
            Ok(None) => self.problem(QueryError::Memory),
            other => internal_problem("holdfast-search ended without a result", &format!("{other:?}")),
        }
    }

    fn problem(&self, failure: QueryError) -> Problem {
        match failure {
            QueryError::Sql(why) => Problem::invalid("sql", why),
            QueryError::TimeZone => unknown_zone(),
            QueryError::Memory => {
                let size = self.query.memory_bytes >> 20;
                Problem::invalid("sql", format!("the query needs more than its {size} MiB of memory: {ADVICE}"))
            }
        }
    }
}

const ADVICE: &str = "narrow it with conditions on fields that have an index, and join and group fewer rows";

pub(super) fn unknown_zone() -> Problem {
    Problem::invalid("time_zone", "not a time zone such as Europe/Berlin or +01:00")
}

pub(super) fn unexpected() -> Problem {
    internal_problem("protocol mismatch with holdfast-search", &"install the same version as holdfast")
}
