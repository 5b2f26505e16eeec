//! Passes uploads to a ClamAV daemon before they become versions. An upload in parts is scanned as a whole.

use super::buckets::Bucket;
use crate::Recordings;
use crate::error::{Error, Result};
use api::types::Who;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use machine::draft::AuditDraft;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

/// The longest wait for the daemon to take a chunk, or to give its verdict.
const WAIT: Duration = Duration::from_secs(20);
const VERDICT_BYTES_MAX: u64 = 256;
/// The harmless EICAR file, which every scanner reports. It is reversed, so that none reports this program.
const TEST_FILE: &str = r"*H+H$!ELIF-TSET-SURIVITNA-DRADNATS-RACIE$}7)CC7)^P(45XZP\4[PA@%P!O5X";

impl Recordings {
    /// Refuses content that the scanner reports, or cannot judge. Without a scanner, it is not read.
    pub(super) async fn scan(
        &self,
        who: &Who,
        bucket: &Bucket,
        (id, object): (blobs::Id, &str),
        content: BoxStream<'_, Result<Bytes>>,
    ) -> Result<()> {
        let Some(socket) = self.scanner.get() else { return Ok(()) };
        let Some(name) = find_malware(socket, content).await? else { return Ok(()) };
        let (rows, why) = (self.rows(bucket, identity::Action::RecordWrite)?, format!("the scanner has found {name}"));
        let draft = self.draft(who, audit::Action::RecordingPut, &rows, &id.to_string());
        let values = Some((None, Some(serde_json::json!({"recording": {"name": object}}).to_string())));
        self.node.record(bucket.tenant.id, AuditDraft { refused: Some(why.clone()), values, ..draft }).await?;
        Err(Error::Invalid(why))
    }

    /// Returns the finding of whether this node would notice malware in an upload.
    pub async fn test_scanner(&self) -> Result<String, String> {
        let file = stream::iter([Ok(TEST_FILE.bytes().rev().collect())]).boxed();
        match self.scanner.get() {
            None if self.node.control().has_recordings() => Err("uploads pass no scanner".into()),
            None => Ok("no customer uploads files".into()),
            Some(socket) => match find_malware(socket, file).await {
                Ok(Some(_)) => Ok("uploads pass a scanner, which has found the test file".into()),
                Ok(None) => Err("the scanner has let the test file pass".into()),
                Err(_) => Err("the scanner gives no verdict".into()),
            },
        }
    }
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
    // A daemon that hangs up early has said why.
    let mut verdict = Vec::new();
    let read = in_time(daemon.take(VERDICT_BYTES_MAX).read_to_end(&mut verdict)).await;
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
    let done = tokio::time::timeout(WAIT, work).await.unwrap_or_else(|late| Err(late.into()));
    done.map_err(|error| Error::unavailable(format!("the scanner gives no verdict: {error}")))
}
