//! Runs searches in a separate program, `holdfast-search`, which contains the query engine.
//!
//! No query can stop the node: the program has limited memory, is the first process that the system kills when
//! memory runs out, and is killed when a search is cancelled or out of time.
//!
//! Both sides exchange lines of JSON. The node sends the query, and the program replies whether it is valid. Then the
//! node sends the scope of the search ([`Work`]) and, as an Arrow stream, the events that are not in a file yet. The
//! program reports its progress and the result ([`Message`]), and asks for the parts of blobs that are not on this disk.

use crate::ArchiveError;
use crate::archive::{Archive, Snapshot};
use crate::blob::{Blob, Store};
use crate::disk::{failed, unopened};
use crate::file::{Access, FileEntry};
use crate::layout::{FileName, Partition};
use crate::question::{Answer, Ask, Limits, Progress, Question};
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

const PROGRAM: &str = "holdfast-search";
/// The interval of the program's progress reports. A cancelled search may go on for this long.
pub const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The scope of a search, as the node sends it to the program.
#[derive(Debug, Serialize, Deserialize)]
pub struct Work {
    pub question: Question,
    pub limits: Limits,
    /// The files that the program may read.
    pub files: Vec<Readable>,
}

/// A file that the program may read.
#[derive(Debug, Serialize, Deserialize)]
pub struct Readable {
    path: PathBuf,
    tenant: Arc<str>,
    hour: u64,
    name: FileName,
    place: Place,
}

#[derive(Debug, Serialize, Deserialize)]
enum Place {
    /// At the path, with the file's own key if it is encrypted.
    Local(Option<Secret>),
    /// In a blob, of which this node may have a copy.
    Blob(Blob, Option<PathBuf>),
}

impl Readable {
    fn of(file: &FileEntry) -> Result<Self, ArchiveError> {
        let place = match &file.access {
            Access::Blob(blob, store) => Place::Blob(blob.clone(), store.path(blob)),
            _ => Place::Local(file.key().map_err(|error| unopened(&file.path, error))?),
        };
        let Partition { tenant, hour } = file.partition.clone();
        Ok(Self { path: file.path.clone(), tenant, hour, name: file.name.clone(), place })
    }

    fn entry(&self, index: usize) -> Arc<FileEntry> {
        let access = match &self.place {
            Place::Local(key) => Access::File(key.clone()),
            Place::Blob(blob, copy) => Access::Blob(blob.clone(), Arc::new(ThroughNode { index, copy: copy.clone() })),
        };
        let partition = Partition { tenant: Arc::clone(&self.tenant), hour: self.hour };
        FileEntry::new(self.path.clone(), partition, self.name.clone(), 0, access)
    }
}

/// Lets the search process read the blob of one file of its [`SearchRequest`], by asking the node for ranges.
#[derive(Debug)]
struct ThroughNode {
    index: usize,
    copy: Option<PathBuf>,
}

impl Store for ThroughNode {
    fn path(&self, _: &Blob) -> Option<PathBuf> {
        self.copy.clone()
    }

    fn read(&self, _: &Blob, range: Range<u64>) -> io::Result<Option<Bytes>> {
        // The lock keeps each response with its request.
        let mut input = io::stdin().lock();
        write_line(&mut io::stdout(), &Message::Read(self.index, range))?;
        let Some(length) = read_line(&mut input)?.ok_or(io::ErrorKind::UnexpectedEof)? else { return Ok(None) };
        let mut bytes = vec![0; length];
        input.read_exact(&mut bytes).map(|()| Some(bytes.into()))
    }
}

/// The progress of a search.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    files_done: u64,
    rows_read: u64,
    rows_matched: u64,
    broken: BTreeMap<String, String>,
    unread: BTreeMap<String, String>,
}

/// A line that the program sends.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    /// The query is valid.
    Ready,
    /// The search is still running.
    Progress(Counts),
    /// Asks for a range of the file with this index. The response is a line with the length, and the bytes; or `null`
    /// if the file is lost for good.
    Read(usize, Range<u64>),
    /// The result, on the last line.
    Answer(Counts, Answer),
    /// The error, on the last line.
    Failed(Counts, Failure),
}

/// An [`ArchiveError`] in the form that is sent between processes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Failure {
    /// The query is invalid.
    Question(String),
    /// The search needs more than this many bytes of memory.
    Memory(usize),
    /// The search took too long.
    Timeout,
    /// The disk failed: the path and the reason.
    Disk(String, String),
}

impl From<ArchiveError> for Failure {
    fn from(error: ArchiveError) -> Self {
        match error {
            ArchiveError::Question(why) => Self::Question(why),
            ArchiveError::Memory(size_bytes) => Self::Memory(size_bytes),
            // Only the node cancels, and then it no longer reads the result.
            ArchiveError::Timeout | ArchiveError::Cancelled => Self::Timeout,
            ArchiveError::Disk { path, error } => Self::Disk(path, error.to_string()),
            ArchiveError::Broken { path, reason } => Self::Disk(path, reason),
            // The node ends a search whose file it cannot reach, so this is a failure of the pipe.
            ArchiveError::Unavailable(reason) => Self::Disk(PROGRAM.into(), reason),
        }
    }
}

impl From<Failure> for ArchiveError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Question(why) => Self::Question(why),
            Failure::Memory(size_bytes) => Self::Memory(size_bytes),
            Failure::Timeout => Self::Timeout,
            Failure::Disk(path, why) => Self::Disk { path, error: io::Error::other(why) },
        }
    }
}

impl Counts {
    /// Returns the current progress of a search.
    pub fn of(progress: &Progress) -> Self {
        let (broken, unread) = progress.skipped_apart();
        Self {
            files_done: progress.files_done.load(Ordering::Relaxed),
            rows_read: progress.rows_read.load(Ordering::Relaxed),
            rows_matched: progress.rows_matched.load(Ordering::Relaxed),
            broken,
            unread,
        }
    }

    fn copy_to(self, progress: &Progress) {
        progress.files_done.store(self.files_done, Ordering::Relaxed);
        progress.rows_read.store(self.rows_read, Ordering::Relaxed);
        progress.rows_matched.store(self.rows_matched, Ordering::Relaxed);
        progress.set_skipped(self.broken, self.unread);
    }
}

/// Finds `holdfast-search` beside this executable, or in the folder above, which is where it is for tests.
pub fn program() -> Option<PathBuf> {
    let own = std::env::current_exe().ok()?;
    let folders = own.ancestors().skip(1).take(2);
    folders.map(|folder| folder.join(PROGRAM)).find(|path| path.is_file())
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
    /// [`ArchiveError::Question`] if the query is invalid.
    pub fn start(program: &Path, ask: &Ask, limits: Limits) -> Result<Self, ArchiveError> {
        let mut command = Command::new(program);
        command.env_clear().stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().map_err(failed(program))?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (input, output) = pipes.expect("stdin and stdout are piped");
        let mut searcher = Self { child, input, output: BufReader::new(output), memory_bytes: limits.memory_bytes };
        searcher.send(&(ask, limits)).map_err(failed(program))?;
        match searcher.receive()? {
            Message::Ready => Ok(searcher),
            Message::Failed(_, why) => Err(why.into()),
            Message::Progress(_) | Message::Read(..) | Message::Answer(..) => Err(protocol_error()),
        }
    }

    fn send(&mut self, value: &impl Serialize) -> io::Result<()> {
        write_line(&mut self.input, value)
    }

    /// Reads the next line. If the output ends without one, the system killed the program for lack of memory.
    fn receive(&mut self) -> Result<Message, ArchiveError> {
        match read_line(&mut self.output) {
            Ok(Some(message)) => Ok(message),
            Ok(None) => Err(ArchiveError::Memory(self.memory_bytes)),
            Err(_) => Err(protocol_error()),
        }
    }

    fn serve(&mut self, file: &FileEntry, range: Range<u64>) -> Result<(), ArchiveError> {
        let Access::Blob(blob, store) = &file.access else { return Err(protocol_error()) };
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
        question: &Question,
        limits: Limits,
        progress: &Progress,
    ) -> Result<Answer, ArchiveError> {
        // The snapshot is held until the end, so that none of its files is removed.
        let snapshot = archive.snapshot(&question.tenants, question.span);
        progress.files_total.store(snapshot.files.len() as u64, Ordering::Relaxed);
        progress.limit(limits.time);
        let readable = |file: &FileEntry| Readable::of(file).inspect_err(|error| progress.skip(error)).ok();
        let (entries, files): (Vec<_>, _) =
            snapshot.files.iter().filter_map(|file| Some(file).zip(readable(file))).unzip();
        let work = Work { question: question.clone(), limits, files };
        let sent =
            self.send(&work).map_err(ArrowError::from).and_then(|()| write_batches(&mut self.input, &snapshot.open));
        // A program that ended early may still have sent the reason.
        let answer = loop {
            progress.end()?;
            match self.receive()? {
                Message::Progress(counts) => counts.copy_to(progress),
                Message::Read(index, range) => self.serve(entries.get(index).ok_or_else(protocol_error)?, range)?,
                Message::Answer(counts, answer) => {
                    counts.copy_to(progress);
                    break sent.map(|()| answer).map_err(|_| protocol_error());
                }
                Message::Failed(counts, why) => {
                    counts.copy_to(progress);
                    break Err(why.into());
                }
                Message::Ready => break Err(protocol_error()),
            }
        };
        progress.report(archive);
        answer
    }
}

fn protocol_error() -> ArchiveError {
    let error = io::Error::new(io::ErrorKind::InvalidData, "protocol mismatch: install the same version as the node");
    ArchiveError::Disk { path: PROGRAM.into(), error }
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

impl Work {
    /// Returns the snapshot to search. Reads the events that are not in a file yet from `input`.
    pub fn snapshot(&self, input: impl Read) -> Result<Snapshot, ArrowError> {
        let files = self.files.iter().enumerate().map(|(index, file)| file.entry(index)).collect();
        let open: Vec<RecordBatch> = StreamReader::try_new(input, None)?.collect::<Result<_, _>>()?;
        Ok(Snapshot { files, open })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::batch;
    use crate::row::tests::entry;

    #[test]
    fn a_snapshot_arrives_as_it_was() {
        let folder = tempfile::tempdir().unwrap();
        let archive = crate::LocalArchive::open(folder.path()).unwrap();
        archive.take("events/eu", 0, Some(entry("acme", 0, 1_795_467_600_000, r#"{"a":1}"#)), 0);
        archive.roll().unwrap();
        let open = [entry("acme", 1, 1_795_467_600_000, r#"{"a":2}"#)];
        let files = archive.files();
        let batches = vec![batch(open.iter())];
        let mut bytes = Vec::new();
        write_batches(&mut bytes, &batches).unwrap();
        let question = Question {
            tenants: crate::Tenants::All,
            audit: crate::Tenants::one("acme").into(),
            span: crate::Span::ALL,
            ask: Ask::Text(String::new()),
            rows_max: 1,
        };
        let work = Work {
            question,
            limits: Limits::default(),
            files: files.iter().map(|file| Readable::of(file).unwrap()).collect(),
        };
        let mut line = Vec::new();
        write_line(&mut line, &work).unwrap();
        let received: Work = read_line(&mut line.as_slice()).unwrap().unwrap();
        assert_eq!((&received.question, received.limits), (&work.question, work.limits));
        let snapshot = received.snapshot(bytes.as_slice()).unwrap();
        assert_eq!(snapshot.open, batches);
        assert_eq!((&snapshot.files[0].partition, &snapshot.files[0].name), (&files[0].partition, &files[0].name));
        assert!(read_line::<Work>(&mut [].as_slice()).unwrap().is_none());
    }
}
