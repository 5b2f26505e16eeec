//! Runs searches in a separate program, `holdfast-search`, which contains the query engine.
//!
//! No query can stop the node: the program has limited memory, is the first process that the system kills when
//! memory runs out, and is killed when a search is cancelled or out of time.
//!
//! Both sides exchange lines of JSON. The node sends the query, and the program replies whether it is valid. Then the
//! node sends the scope of the search ([`SearchRequest`]) and, as an Arrow stream, the events that are not in a file yet. The
//! program reports its progress and the result ([`SearcherMessage`]), and asks for the parts of blobs that are not on this disk.

use crate::ArchiveError;
use crate::archive::{Archive, Snapshot};
use crate::blob::{Blob, BlobSource};
use crate::disk::{disk_error, open_error};
use crate::file::{FileEntry, FileSource};
use crate::layout::{FileName, Partition};
use crate::query::{QueryText, SearchLimits, SearchProgress, SearchQuery, SearchResult};
use crate::row::schema;
use arrow_array::RecordBatch;
use arrow_ipc::reader::StreamReader;
use arrow_ipc::writer::StreamWriter;
use arrow_schema::ArrowError;
use bytes::Bytes;
use keyring::Secret;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const BINARY_NAME: &str = "holdfast-search";
/// The interval of the program's progress reports. A cancelled search may go on for this long.
pub const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The scope of a search, as the node sends it to the program.
#[derive(Debug, Serialize, Deserialize)]
pub struct SearchRequest {
    #[serde(rename = "question")]
    pub query: SearchQuery,
    pub limits: SearchLimits,
    /// The files that the program may read.
    pub files: Vec<FileRef>,
}

/// A file that the program may read.
#[derive(Debug, Serialize, Deserialize)]
pub struct FileRef {
    path: PathBuf,
    tenant: Arc<str>,
    hour: u64,
    name: FileName,
    #[serde(rename = "place")]
    location: FileLocation,
}

#[derive(Debug, Serialize, Deserialize)]
enum FileLocation {
    /// At the path, with the file's own key if it is encrypted.
    Local(Option<Secret>),
    /// In a blob, of which this node may have a copy.
    Blob(Blob, Option<PathBuf>),
}

impl FileRef {
    fn from_entry(file: &FileEntry) -> Result<Self, ArchiveError> {
        let location = match &file.source {
            FileSource::Blob(blob, store) => FileLocation::Blob(blob.clone(), store.path(blob)),
            _ => FileLocation::Local(file.key().map_err(|error| open_error(&file.path, error))?),
        };
        let Partition { tenant, hour } = file.partition.clone();
        Ok(Self { path: file.path.clone(), tenant, hour, name: file.name.clone(), location })
    }

    fn to_entry(&self, index: usize) -> Arc<FileEntry> {
        let source = match &self.location {
            FileLocation::Local(key) => FileSource::FileKey(key.clone()),
            FileLocation::Blob(blob, local_copy) => {
                FileSource::Blob(blob.clone(), Arc::new(NodeBlobSource { index, local_copy: local_copy.clone() }))
            }
        };
        let partition = Partition { tenant: Arc::clone(&self.tenant), hour: self.hour };
        FileEntry::new(self.path.clone(), partition, self.name.clone(), 0, source)
    }
}

/// Lets the search process read the blob of one file of its [`SearchRequest`], by asking the node for ranges.
#[derive(Debug)]
struct NodeBlobSource {
    index: usize,
    local_copy: Option<PathBuf>,
}

impl BlobSource for NodeBlobSource {
    fn path(&self, _: &Blob) -> Option<PathBuf> {
        self.local_copy.clone()
    }

    fn read(&self, _: &Blob, range: Range<u64>) -> io::Result<Option<Bytes>> {
        // The lock keeps each response with its request.
        let mut input = io::stdin().lock();
        write_line(&mut io::stdout(), &SearcherMessage::Read(self.index, range))?;
        let Some(length) = read_line(&mut input)?.ok_or(io::ErrorKind::UnexpectedEof)? else { return Ok(None) };
        let mut bytes = vec![0; length];
        input.read_exact(&mut bytes).map(|()| Some(bytes.into()))
    }
}

/// The progress of a search.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ProgressReport {
    files_done: u64,
    rows_read: u64,
    rows_matched: u64,
    broken: BTreeMap<String, String>,
    unread: BTreeMap<String, String>,
}

/// A line that the program sends.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SearcherMessage {
    /// The query is valid.
    Ready,
    /// The search is still running.
    Progress(ProgressReport),
    /// Asks for a range of the file with this index. The response is a line with the length, and the bytes; or `null`
    /// if the file is lost for good.
    Read(usize, Range<u64>),
    /// The result, on the last line.
    Answer(ProgressReport, SearchResult),
    /// The error, on the last line.
    Failed(ProgressReport, WireError),
}

/// An [`ArchiveError`] in the form that is sent between processes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WireError {
    /// The query is invalid.
    Question(String),
    /// The search needs more than this many bytes of memory.
    Memory(usize),
    /// The search took too long.
    Timeout,
    /// The disk failed: the path and the reason.
    Disk(String, String),
}

impl From<ArchiveError> for WireError {
    fn from(error: ArchiveError) -> Self {
        match error {
            ArchiveError::InvalidQuery(message) => Self::Question(message),
            ArchiveError::OutOfMemory(size_bytes) => Self::Memory(size_bytes),
            // Only the node cancels, and then it no longer reads the result.
            ArchiveError::Timeout | ArchiveError::Cancelled => Self::Timeout,
            ArchiveError::Disk { path, error } => Self::Disk(path, error.to_string()),
            ArchiveError::Broken { path, reason } => Self::Disk(path, reason),
            // The node ends a search whose file it cannot reach, so this is a failure of the pipe.
            ArchiveError::Unavailable(reason) => Self::Disk(BINARY_NAME.into(), reason),
        }
    }
}

impl From<WireError> for ArchiveError {
    fn from(failure: WireError) -> Self {
        match failure {
            WireError::Question(message) => Self::InvalidQuery(message),
            WireError::Memory(size_bytes) => Self::OutOfMemory(size_bytes),
            WireError::Timeout => Self::Timeout,
            WireError::Disk(path, message) => Self::Disk { path, error: io::Error::other(message) },
        }
    }
}

impl ProgressReport {
    /// Returns the current progress of a search.
    pub fn from_progress(progress: &SearchProgress) -> Self {
        let (broken, unread) = progress.broken_and_unreadable();
        Self {
            files_done: progress.files_done.load(Ordering::Relaxed),
            rows_read: progress.rows_read.load(Ordering::Relaxed),
            rows_matched: progress.rows_matched.load(Ordering::Relaxed),
            broken,
            unread,
        }
    }

    fn copy_to(self, progress: &SearchProgress) {
        progress.files_done.store(self.files_done, Ordering::Relaxed);
        progress.rows_read.store(self.rows_read, Ordering::Relaxed);
        progress.rows_matched.store(self.rows_matched, Ordering::Relaxed);
        progress.set_skipped(self.broken, self.unread);
    }
}

/// Finds `holdfast-search` beside this executable, or in the folder above, which is where it is for tests.
pub fn find_binary() -> Option<PathBuf> {
    let executable = std::env::current_exe().ok()?;
    let folders = executable.ancestors().skip(1).take(2);
    folders.map(|folder| folder.join(BINARY_NAME)).find(|path| path.is_file())
}

/// A search process that has read a query and waits for the scope. Dropping this kills it.
#[derive(Debug)]
pub struct Searcher {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    memory_bytes: usize,
}

impl Drop for Searcher {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Searcher {
    /// Starts the program and has it check a query. Blocks the thread meanwhile.
    ///
    /// # Errors
    /// [`ArchiveError::InvalidQuery`] if the query is invalid.
    pub fn start(binary: &Path, text: &QueryText, limits: SearchLimits) -> Result<Self, ArchiveError> {
        let mut command = Command::new(binary);
        command.env_clear().stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().map_err(disk_error(binary))?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (input, output) = pipes.expect("stdin and stdout are piped");
        let mut searcher = Self { child, input, output: BufReader::new(output), memory_bytes: limits.memory_bytes };
        searcher.send(&(text, limits)).map_err(disk_error(binary))?;
        match searcher.receive()? {
            SearcherMessage::Ready => Ok(searcher),
            SearcherMessage::Failed(_, failure) => Err(failure.into()),
            SearcherMessage::Progress(_) | SearcherMessage::Read(..) | SearcherMessage::Answer(..) => {
                Err(protocol_error())
            }
        }
    }

    fn send(&mut self, value: &impl Serialize) -> io::Result<()> {
        write_line(&mut self.input, value)
    }

    /// Reads the next line. If the output ends without one, the system killed the program for lack of memory.
    fn receive(&mut self) -> Result<SearcherMessage, ArchiveError> {
        match read_line(&mut self.output) {
            Ok(Some(message)) => Ok(message),
            Ok(None) => Err(ArchiveError::OutOfMemory(self.memory_bytes)),
            Err(_) => Err(protocol_error()),
        }
    }

    fn serve_read(&mut self, file: &FileEntry, range: Range<u64>) -> Result<(), ArchiveError> {
        let FileSource::Blob(blob, store) = &file.source else { return Err(protocol_error()) };
        let bytes = store.read(blob, range).map_err(|error| ArchiveError::Unavailable(error.to_string()))?;
        // If the program has ended, the next line says why.
        let _ =
            self.send(&bytes.as_ref().map(Bytes::len)).and_then(|()| self.input.write_all(&bytes.unwrap_or_default()));
        Ok(())
    }

    /// Runs the query over an archive. Blocks the thread until it is done, cancelled or out of time.
    pub fn run(
        mut self,
        archive: &Archive,
        query: &SearchQuery,
        limits: SearchLimits,
        progress: &SearchProgress,
    ) -> Result<SearchResult, ArchiveError> {
        // The snapshot is held until the end, so that none of its files is removed.
        let snapshot = archive.snapshot(&query.tenants, query.span);
        progress.files_total.store(snapshot.files.len() as u64, Ordering::Relaxed);
        progress.set_timeout(limits.time);
        let to_ref =
            |file: &FileEntry| FileRef::from_entry(file).inspect_err(|error| progress.record_skipped(error)).ok();
        let (entries, files): (Vec<_>, _) =
            snapshot.files.iter().filter_map(|file| Some(file).zip(to_ref(file))).unzip();
        let request = SearchRequest { query: query.clone(), limits, files };
        let sent = self
            .send(&request)
            .map_err(ArrowError::from)
            .and_then(|()| write_batches(&mut self.input, &snapshot.buffered));
        // A program that ended early may still have sent the reason.
        let result = loop {
            progress.check()?;
            match self.receive()? {
                SearcherMessage::Progress(report) => report.copy_to(progress),
                SearcherMessage::Read(index, range) => {
                    self.serve_read(entries.get(index).ok_or_else(protocol_error)?, range)?
                }
                SearcherMessage::Answer(report, result) => {
                    report.copy_to(progress);
                    break sent.map(|()| result).map_err(|_| protocol_error());
                }
                SearcherMessage::Failed(report, failure) => {
                    report.copy_to(progress);
                    break Err(failure.into());
                }
                SearcherMessage::Ready => break Err(protocol_error()),
            }
        };
        progress.report_broken(archive);
        result
    }
}

fn protocol_error() -> ArchiveError {
    let error = io::Error::new(io::ErrorKind::InvalidData, "protocol mismatch: install the same version as the node");
    ArchiveError::Disk { path: BINARY_NAME.into(), error }
}

pub fn write_line(output: &mut impl Write, value: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    output.write_all(&line)?;
    output.flush()
}

/// Reads one line; `None` at the end.
pub fn read_line<T: DeserializeOwned>(input: &mut impl BufRead) -> io::Result<Option<T>> {
    let mut line = Vec::new();
    if input.read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    Ok(Some(serde_json::from_slice(&line)?))
}

fn write_batches(output: &mut impl Write, batches: &[RecordBatch]) -> Result<(), ArrowError> {
    let mut writer = StreamWriter::try_new(output, &schema())?;
    batches.iter().try_for_each(|batch| writer.write(batch))?;
    writer.finish()
}

impl SearchRequest {
    /// Returns the snapshot to search. Reads the events that are not in a file yet from `input`.
    pub fn snapshot(&self, input: impl Read) -> Result<Snapshot, ArrowError> {
        let files = self.files.iter().enumerate().map(|(index, file)| file.to_entry(index)).collect();
        let buffered: Vec<RecordBatch> = StreamReader::try_new(input, None)?.collect::<Result<_, _>>()?;
        Ok(Snapshot { files, buffered })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::entries_to_batch;
    use crate::row::tests::entry;

    #[test]
    fn search_request_and_snapshot_survive_serialisation() {
        let folder = tempfile::tempdir().unwrap();
        let archive = crate::LocalArchive::open(folder.path()).unwrap();
        archive.append("events/eu", 0, Some(entry("acme", 0, 1_795_467_600_000, r#"{"a":1}"#)), 0);
        archive.flush_to_disk().unwrap();
        let buffered = [entry("acme", 1, 1_795_467_600_000, r#"{"a":2}"#)];
        let files = archive.files();
        let batches = vec![entries_to_batch(buffered.iter())];
        let mut bytes = Vec::new();
        write_batches(&mut bytes, &batches).unwrap();
        let query = SearchQuery {
            tenants: crate::Tenants::All,
            audit: crate::Tenants::one("acme").into(),
            span: crate::Span::ALL,
            text: QueryText::Text(String::new()),
            rows_max: 1,
        };
        let request = SearchRequest {
            query,
            limits: SearchLimits::default(),
            files: files.iter().map(|file| FileRef::from_entry(file).unwrap()).collect(),
        };
        let mut line = Vec::new();
        write_line(&mut line, &request).unwrap();
        let received: SearchRequest = read_line(&mut line.as_slice()).unwrap().unwrap();
        assert_eq!((&received.query, received.limits), (&request.query, request.limits));
        let snapshot = received.snapshot(bytes.as_slice()).unwrap();
        assert_eq!(snapshot.buffered, batches);
        assert_eq!((&snapshot.files[0].partition, &snapshot.files[0].name), (&files[0].partition, &files[0].name));
        assert!(read_line::<SearchRequest>(&mut [].as_slice()).unwrap().is_none());
    }
}
