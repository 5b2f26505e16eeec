//! The node's side of a running `holdfast-search`; see [`model::sql`]. All methods block the thread.

use super::parallel::ParallelScan;
use super::rows::{self, TableScanner};
use crate::records::slots::QueryPermit;
use crate::records::spare::SpareProcess;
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
enum ReadAhead<'scope, 'env> {
    Batch(ApiResult<(RowBatch, Vec<u8>)>),
    Parallel(Box<ParallelScan<'scope, 'env>>),
}

/// A running `holdfast-search`. Dropping it kills the process.
pub(super) struct SearchProcess {
    child: Arc<Mutex<Child>>,
    input: ChildStdin,
    output: ChildStdout,
    query: Query,
    _permit: QueryPermit,
}

/// Kills the process when a request is dropped, so that the thread which serves it ends too.
pub(super) struct KillGuard(Arc<Mutex<Child>>);

impl Drop for KillGuard {
    fn drop(&mut self) {
        // If the lock is held, another thread is already killing the process.
        if let Some(mut child) = self.0.try_lock() {
            let _ = child.kill();
        }
    }
}

impl Drop for SearchProcess {
    fn drop(&mut self) {
        let _ = self.kill_and_wait();
    }
}

impl SearchProcess {
    pub(super) fn start(spare: &SpareProcess, path: &Path, query: Query, permit: QueryPermit) -> ApiResult<Self> {
        let mut child =
            spare.take_or_spawn(path).map_err(|error| internal_problem("holdfast-search cannot be started", &error))?;
        let (input, output) = child.stdin.take().zip(child.stdout.take()).expect("stdin and stdout are piped");
        Ok(Self { child: Arc::new(Mutex::new(child)), input, output, query, _permit: permit })
    }

    pub(super) fn kill_on_drop(&self) -> KillGuard {
        KillGuard(Arc::clone(&self.child))
    }

    /// Sends the query. Returns the names of its tables, or `None` if the process needs the catalog first.
    pub(super) fn send_query(&mut self) -> ApiResult<Option<Vec<String>>> {
        sql::send(&mut self.input, &self.query).map_err(|error| self.pipe_error(&error))?;
        self.receive_table_names()
    }

    pub(super) fn send_catalog(&mut self, catalog: &[CatalogTable]) -> ApiResult<Option<Vec<String>>> {
        sql::send(&mut self.input, &catalog).map_err(|error| self.pipe_error(&error))?;
        self.receive_table_names()
    }

    fn receive_table_names(&mut self) -> ApiResult<Option<Vec<String>>> {
        match self.receive()? {
            ExecutorRequest::Catalog => Ok(None),
            ExecutorRequest::Tables(names) => Ok(Some(names)),
            ExecutorRequest::Done(Err(failure)) => Err(self.to_problem(failure)),
            ExecutorRequest::Rows(_) | ExecutorRequest::Done(Ok(_)) => Err(protocol_error()),
        }
    }

    /// Sends the schemas of these tables, and then rows until the process has the result.
    pub(super) fn serve(&mut self, reader: &PartitionReader, sources: &mut [TableScanner]) -> ApiResult<QueryOutput> {
        let schemas = rows::schemas(reader, sources)?;
        sql::send(&mut self.input, &schemas).map_err(|error| self.pipe_error(&error))?;
        thread::scope(|scope| {
            // The request that is expected next, and what has been read for it.
            let mut read_ahead = None;
            loop {
                let scan = match self.receive()? {
                    ExecutorRequest::Rows(scan) => scan,
                    ExecutorRequest::Done(Ok(output)) => return self.receive_cells(output),
                    ExecutorRequest::Done(Err(failure)) => return Err(self.to_problem(failure)),
                    ExecutorRequest::Catalog | ExecutorRequest::Tables(_) => return Err(protocol_error()),
                };
                let source = sources.get_mut(scan.table).ok_or_else(protocol_error)?;
                let ((batch, cells), parallel) = match read_ahead.take().filter(|(expected, _)| *expected == scan) {
                    Some((_, ReadAhead::Batch(rows))) => (rows?, None),
                    Some((_, ReadAhead::Parallel(mut parallel))) => (parallel.next_batch()?, Some(parallel)),
                    None => (source.read_batch(reader, &scan)?, None),
                };
                source.record_sent(&scan, &batch);
                let sent = sql::send(&mut self.input, &batch).and_then(|()| sql::write_frame(&mut self.input, &cells));
                sent.map_err(|error| self.pipe_error(&error))?;
                // Reads ahead while the process works on this batch.
                let Some(next) = batch.next_cursor.map(|after| scan.next(after)) else { continue };
                let rows = match parallel {
                    Some(parallel) => ReadAhead::Parallel(parallel),
                    None if source.is_table_scan(reader, &next)? => {
                        ReadAhead::Parallel(Box::new(ParallelScan::start(scope, reader, source, &next)?))
                    }
                    None => ReadAhead::Batch(source.read_batch(reader, &next)),
                };
                read_ahead = Some((next, rows));
            }
        })
    }

    fn receive_cells(&mut self, mut output: QueryOutput) -> ApiResult<QueryOutput> {
        if let Some(texts) = &mut output.text_result {
            texts.cells = sql::read_frame(&mut self.output).map_err(|error| self.pipe_error(&error))?;
        }
        Ok(output)
    }

    fn receive(&mut self) -> ApiResult<ExecutorRequest> {
        sql::receive(&mut self.output).map_err(|error| self.pipe_error(&error))
    }

    /// Kills the process unless it has exited. Returns its exit status, or `None` if a signal has ended it.
    fn kill_and_wait(&self) -> io::Result<Option<i32>> {
        let mut child = self.child.lock();
        let _ = child.kill();
        child.wait().map(|status| status.code())
    }

    /// Explains the failure of a pipe.
    fn pipe_error(&self, error: &io::Error) -> Problem {
        if error.kind() == io::ErrorKind::InvalidData {
            return protocol_error();
        }
        match self.kill_and_wait() {
            Ok(Some(sql::TIMEOUT_EXIT_CODE)) => {
                let timeout_ms = self.query.timeout.as_millis();
                Problem::invalid("sql", format!("the query takes longer than its {timeout_ms} ms: {ADVICE}"))
            }
            // The process aborts when an allocation fails, and the kernel's OOM killer picks it first.
            Ok(None) => self.to_problem(QueryError::Memory),
            other => internal_problem("holdfast-search ended without a result", &format!("{other:?}")),
        }
    }

    fn to_problem(&self, failure: QueryError) -> Problem {
        match failure {
            QueryError::Sql(reason) => Problem::invalid("sql", reason),
            QueryError::TimeZone => unknown_zone_error(),
            QueryError::Memory => {
                let size_mib = self.query.memory_bytes >> 20;
                Problem::invalid("sql", format!("the query needs more than its {size_mib} MiB of memory: {ADVICE}"))
            }
        }
    }
}

const ADVICE: &str = "narrow it with conditions on fields that have an index, and join and group fewer rows";

pub(super) fn unknown_zone_error() -> Problem {
    Problem::invalid("time_zone", "not a time zone such as Europe/Berlin or +01:00")
}

pub(super) fn protocol_error() -> Problem {
    internal_problem("protocol mismatch with holdfast-search", &"install the same version as holdfast")
}
