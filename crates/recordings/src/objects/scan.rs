//! Passes uploads to a ClamAV daemon before they become versions. An upload in parts is scanned as a whole.

use super::buckets::Bucket;
use crate::error::{Error, Result};
use crate::{Recordings, ScannerTest};
use api::types::Requester;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use machine::draft::AuditDraft;
use model::duration::DAY_MS;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

/// The longest wait for the daemon to take a chunk.
const WAIT: Duration = Duration::from_secs(20);
/// The longest wait for a verdict. By default the daemon gives up after two minutes (`MaxScanTime`).
const VERDICT_WAIT: Duration = Duration::from_secs(130);
/// Sizes just above the usual values of `MaxFileSize` and `MaxScanSize`, beyond which the daemon passes a file
/// unscanned.
const TEST_SIZES_MIB: [usize; 3] = [26, 101, 401];
const MIB: usize = 1 << 20;
const TAR_BLOCK: usize = 512;
const NO_VERDICT: &str = "the scanner gives no verdict";
const VERDICT_BYTES_MAX: u64 = 256;
/// The harmless EICAR file, which every scanner reports. It is reversed, so that none reports this program.
const TEST_FILE: &str = r"*H+H$!ELIF-TSET-SURIVITNA-DRADNATS-RACIE$}7)CC7)^P(45XZP\4[PA@%P!O5X";

impl Recordings {
    /// Refuses content that the scanner reports, or cannot judge. Without a scanner, it is not read.
    pub(super) async fn scan(
        &self,
        who: &Requester,
        bucket: &Bucket,
        (id, object): (blobs::Id, &str),
        content: BoxStream<'_, Result<Bytes>>,
    ) -> Result<()> {
        let Some(socket) = self.scanner.get() else { return Ok(()) };
        let Some(name) = find_malware(socket, content).await? else { return Ok(()) };
        let rows = self.rows(bucket, identity::Action::RecordWrite)?;
        let why = format!("the scanner has found {name}");
        let draft = self.draft(who, audit::Action::RecordingPut, &rows, &id.to_string());
        let values = Some((None, Some(serde_json::json!({"recording": {"name": object}}).to_string())));
        self.node.write_audit(bucket.tenant.id, AuditDraft { refused: Some(why.clone()), values, ..draft }).await?;
        Err(Error::Invalid(why))
    }

    /// Returns the finding of whether this node would notice malware in an upload.
    pub async fn test_scanner(&self) -> Result<String, String> {
        let file = stream::iter([Ok(TEST_FILE.bytes().rev().collect())]).boxed();
        match self.scanner.get() {
            None if self.node.control().has_recordings() => Err("uploads pass no scanner".into()),
            None => Ok("no customer uploads files".into()),
            Some(socket) => match find_malware(socket, file).await {
                Ok(Some(_)) => self.test_large_files(socket).await,
                Ok(None) => Err("the scanner has let the test file pass".into()),
                Err(_) => Err(NO_VERDICT.into()),
            },
        }
    }

    /// Hides the test file at the end of large ones. That is costly, and limits change only with a restart, so it is
    /// done once for each socket that the daemon creates, and once a day.
    async fn test_large_files(&self, socket: &Path) -> Result<String, String> {
        let started = socket.metadata().and_then(|socket| socket.modified()).ok();
        let run = (started, self.node.world.clock.wall_ms() / DAY_MS);
        let mut last = self.scanner_test.lock().await;
        if last.as_ref().is_none_or(|last| last.run != run) {
            *last = Some(ScannerTest { run, unread_mib: first_unread_mib(socket).await.map_err(|_| NO_VERDICT)? });
        }
        match last.as_ref().and_then(|last| last.unread_mib) {
            Some(mib) => Err(format!("the scanner lets a file of {mib} MiB pass unread: set AlertExceedsMax")),
            None => Ok("uploads pass a scanner, which has found the test file, and passes no large file unread".into()),
        }
    }
}

async fn first_unread_mib(socket: &Path) -> Result<Option<usize>> {
    for mib in TEST_SIZES_MIB {
        match find_malware(socket, infected_archive(mib)).await {
            Ok(None) => return Ok(Some(mib)),
            // Larger files are refused too.
            Err(Error::Invalid(_)) => break,
            Ok(Some(name)) if name.contains("Limits.Exceeded") => break,
            found => drop(found?),
        }
    }
    Ok(None)
}

/// Returns a tar archive of silence, and then the test file. Signatures match that only as a whole file.
fn infected_archive(mib: usize) -> BoxStream<'static, Result<Bytes>> {
    let silence = Bytes::from(vec![0; MIB]);
    let padding = (0..mib).flat_map(move |number| [tar_header(&format!("{number}.wav"), MIB), silence.clone()]);
    let mut last: Vec<u8> = TEST_FILE.bytes().rev().collect();
    // Two empty blocks end an archive.
    last.resize(3 * TAR_BLOCK, 0);
    stream::iter(padding.chain([tar_header("test.com", TEST_FILE.len()), last.into()]).map(Ok)).boxed()
}

/// Returns the header of a regular file in the format ustar (POSIX, `pax`).
fn tar_header(name: &str, size: usize) -> Bytes {
    let numbers = format!("0000644\0{0:07o}\0{0:07o}\0{size:011o}\0{0:011o}\0        0", 0);
    let mut header = vec![0; TAR_BLOCK];
    for (at, text) in [(0, name), (100, &numbers), (257, "ustar\x0000")] {
        header[at..at + text.len()].copy_from_slice(text.as_bytes());
    }
    let checksum: usize = header.iter().copied().map(usize::from).sum();
    header[148..155].copy_from_slice(format!("{checksum:06o}\0").as_bytes());
    header.into()
}

/// Sends the command `INSTREAM` of clamd(8), and returns the name of the signature that matches.
async fn find_malware(socket: &Path, mut content: BoxStream<'_, Result<Bytes>>) -> Result<Option<String>> {
    let mut daemon = in_time(UnixStream::connect(socket)).await?;
    let mut sent = in_time(daemon.write_all(b"zINSTREAM\0")).await;
    while sent.is_ok()
        && let Some(chunk) = content.try_next().await?
    {
        // An empty chunk ends the stream.
        if !chunk.is_empty() {
            sent = in_time(daemon.write_all(&[&(chunk.len() as u32).to_be_bytes(), &*chunk].concat())).await;
        }
    }
    if sent.is_ok() {
        sent = in_time(daemon.write_all(&[0; 4])).await;
    }
    // A daemon that closes the connection early has sent its reason first, so read even after a failed send.
    let mut verdict = Vec::new();
    let read = within(VERDICT_WAIT, daemon.take(VERDICT_BYTES_MAX).read_to_end(&mut verdict)).await;
    match String::from_utf8_lossy(&verdict).trim_end_matches('\0').trim_start_matches("stream: ") {
        "OK" => sent.map(|()| None),
        found if found.ends_with(" FOUND") => Ok(found.strip_suffix(" FOUND").map(str::to_owned)),
        other if other.contains("size limit") => {
            Err(Error::Invalid("the recording exceeds the scanner's StreamMaxLength".into()))
        }
        other => read.and(Err(Error::unavailable(format!("the scanner gives no verdict: {other}")))),
    }
}

async fn in_time<T>(work: impl Future<Output = io::Result<T>>) -> Result<T> {
    within(WAIT, work).await
}

async fn within<T>(limit: Duration, work: impl Future<Output = io::Result<T>>) -> Result<T> {
    let done = tokio::time::timeout(limit, work).await.unwrap_or_else(|late| Err(late.into()));
    done.map_err(|error| Error::unavailable(format!("the scanner gives no verdict: {error}")))
}
