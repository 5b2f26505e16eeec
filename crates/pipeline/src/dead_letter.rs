//! Dead letters: events that could not be processed, kept with the reason so that operators can inspect, replay or drop
//! them.
//!
//! Only the node appends letters. Commands that run beside it only add to the last three entries of the folder, so that
//! neither blocks the other:
//! - `NUMBER.ndjson`: letters of one tenant, one per line. At the size limit, the tenant with the most bytes loses its
//!   oldest file. The line of an expired letter becomes `-`, so that the others keep their ids.
//! - `gone`: the ids of dropped and replayed letters, whose lines stay in their files.
//! - `acts/`: a file for each operation that the node has not yet written to the audit log.
//! - `replay/`: copies of letters that the node has not yet processed again.

use crate::record::{Record, StoredRecord};
use crate::transform::DeadLetterReason;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use encryption::{FileCipher, RecordCipher};
use events::{RejectedEvent, SourceKind};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

/// The default limit for the size of all dead letters, in bytes.
pub const BYTES_MAX: u64 = 256 * 1024 * 1024;
/// The number of full files that the size limit has room for.
const FILES_PER_LIMIT: u64 = 16;
/// The maximum length of a stored line, in bytes; encryption adds a third. Longer lines cannot be read back.
const LINE_BYTES_MAX: u64 = 6 * 1024 * 1024;
/// The maximum number of letter ids in an operation's record. The record also has the total count.
const OPERATION_IDS_MAX: usize = 100;
const EXPIRED_LINE: &[u8] = b"-";
const REMOVED_FILE: &str = "gone";
const OPERATIONS_FOLDER: &str = "acts";
const REPLAY_FOLDER: &str = "replay";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DeadLetter {
    /// The time at which processing failed, in milliseconds since 1970.
    pub at_ms: u64,
    /// The component that could not process the event.
    pub component: Arc<str>,
    /// A short stable code for the reason.
    pub code: String,
    pub reason: String,
    pub event: StoredRecord,
    /// Only the beginning of the event was kept, so it cannot be replayed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_sample: bool,
}

impl DeadLetter {
    /// Creates a dead letter from a whole record.
    pub fn new(at_ms: u64, component: &Arc<str>, record: &Record, reason: &DeadLetterReason) -> Self {
        Self {
            at_ms,
            component: Arc::clone(component),
            code: reason.label().to_owned(),
            reason: reason.to_string(),
            event: StoredRecord::from(record),
            is_sample: false,
        }
    }

    /// Creates a dead letter from input that could not be split into events; it holds only a sample.
    pub fn from_reject(at_ms: u64, component: &Arc<str>, reject: RejectedEvent) -> Self {
        let RejectedEvent { source, received_ms, position, reason, sample } = reject;
        let record = Record { source, received_ms, position, tenant: None, raw: sample, fields: None };
        Self { is_sample: true, ..Self::new(at_ms, component, &record, &DeadLetterReason::Rejected(reason)) }
    }

    /// Creates a dead letter for damage in a buffer. The event itself is lost.
    pub fn from_damage(at_ms: u64, component: &Arc<str>, reason: &DeadLetterReason) -> Self {
        let raw = Default::default();
        let record =
            Record { source: SourceKind::Ndjson, received_ms: at_ms, position: None, tenant: None, raw, fields: None };
        Self { is_sample: true, ..Self::new(at_ms, component, &record, reason) }
    }
}

/// The id of a letter: file and line number. `3-17` is the seventeenth line of the third file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LetterId {
    file: u64,
    line: u64,
}

impl std::fmt::Display for LetterId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.file, self.line)
    }
}

/// An operation on dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LetterOperationKind {
    Drop,
    /// The letters are processed again.
    Replay,
    /// The letters were shown on the command line.
    View,
}

impl LetterOperationKind {
    const fn name(self) -> &'static str {
        match self {
            Self::Drop => "drop",
            Self::Replay => "replay",
            Self::View => "view",
        }
    }
}

/// The record of an operation on dead letters; kept until the node has written it to the audit log.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LetterOperation {
    #[serde(rename = "doing")]
    pub kind: LetterOperationKind,
    /// The user: a login name, or the uid of the process that ran the command.
    pub by: String,
    pub count: usize,
    /// The ids of the first letters.
    pub letters: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid dead letter id: expected two numbers, such as 3-17")]
pub struct ParseLetterIdError;

impl FromStr for LetterId {
    type Err = ParseLetterIdError;
    fn from_str(text: &str) -> Result<Self, ParseLetterIdError> {
        let (file, line) = text.split_once('-').ok_or(ParseLetterIdError)?;
        Ok(Self {
            file: file.parse().map_err(|_| ParseLetterIdError)?,
            line: line.parse().map_err(|_| ParseLetterIdError)?,
        })
    }
}

impl Serialize for LetterId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// A filter for letters. A letter must match all fields that are set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LetterFilter {
    pub ids: Option<BTreeSet<LetterId>>,
    /// The component that could not process the event.
    pub component: Option<String>,
    /// The reason's short code.
    pub code: Option<String>,
}

impl LetterFilter {
    /// Returns whether a letter matches.
    pub fn matches(&self, (id, letter): &(LetterId, DeadLetter)) -> bool {
        self.ids.as_ref().is_none_or(|ids| ids.contains(id))
            && self.component.as_ref().is_none_or(|component| **component == *letter.component)
            && self.code.as_ref().is_none_or(|code| *code == letter.code)
    }
}

/// The folder of dead letters, opened for writing by the node.
#[derive(Debug)]
pub struct DeadLetterStore {
    folder: PathBuf,
    cipher: FileCipher,
    max_bytes: u64,
    /// The files by number. The last one is never deleted, so that no id is given twice.
    files: BTreeMap<u64, LetterFile>,
    evicted_file_count: u64,
}

#[derive(Debug, Default)]
struct LetterFile {
    /// The tenant of the file's first letter. Only files written by earlier releases mix the letters of several
    /// tenants.
    tenant: Option<Arc<str>>,
    size_bytes: u64,
    /// The time of each tenant's oldest letter; `None` until the file is read.
    oldest_ms_by_tenant: Option<BTreeMap<Arc<str>, u64>>,
}

impl DeadLetterStore {
    /// Opens or creates the folder. Truncates an incomplete last line, and encrypts plaintext letters.
    pub fn open(folder: &Path, cipher: &FileCipher, max_bytes: u64) -> io::Result<Self> {
        std::fs::create_dir_all(folder.join(REPLAY_FOLDER))?;
        std::fs::create_dir_all(folder.join(OPERATIONS_FOLDER))?;
        let mut files = BTreeMap::new();
        for number in list_files(folder)? {
            let path = file_path(folder, number);
            let codec = LineCodec::new(cipher, number);
            let mut bytes = std::fs::read(&path)?;
            if let Some(encrypted) = codec.encrypt(&bytes) {
                replace_file(&path, &encrypted)?;
                bytes = encrypted;
            }
            let size_bytes = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |newline| newline + 1) as u64;
            if size_bytes < bytes.len() as u64 {
                OpenOptions::new().write(true).open(&path)?.set_len(size_bytes)?;
            }
            let first = bytes.split(|byte| *byte == b'\n').find_map(|line| codec.read(line).ok()?);
            files.insert(
                number,
                LetterFile {
                    tenant: first.and_then(|letter| letter.event.tenant),
                    size_bytes,
                    oldest_ms_by_tenant: None,
                },
            );
        }
        let mut store =
            Self { folder: folder.to_owned(), cipher: cipher.clone(), max_bytes, files, evicted_file_count: 0 };
        store.prune()?;
        store.compact_removed_ids()?;
        Ok(store)
    }

    /// Appends letters. They are synced to disk when this returns.
    pub fn append(&mut self, letters: &[DeadLetter]) -> io::Result<()> {
        let mut by_tenant = BTreeMap::<_, Vec<_>>::new();
        let mut touched = Vec::new();
        letters.iter().for_each(|letter| by_tenant.entry(&letter.event.tenant).or_default().push(letter));
        let written = by_tenant.into_iter().try_for_each(|(tenant, letters)| {
            let (number, lines) = self.choose_file(tenant, &letters)?;
            let mut out = OpenOptions::new().create(true).append(true).open(file_path(&self.folder, number))?;
            let file = self.files.entry(number).or_default();
            touched.push((number, file.size_bytes));
            file.tenant.clone_from(tenant);
            file.size_bytes += lines.len() as u64;
            // Invalidates the cached times if this is the tenant's first letter in the file, so that expiry reads it
            // again.
            file.oldest_ms_by_tenant.take_if(|oldest_by_tenant| {
                tenant.as_ref().is_some_and(|tenant| !oldest_by_tenant.contains_key(tenant))
            });
            out.write_all(&lines).and_then(|()| out.sync_data())
        });
        // After an error the caller retries all letters, so the partial writes are rolled back.
        for (number, size_bytes) in touched.into_iter().filter(|_| written.is_err()) {
            self.files.entry(number).or_default().size_bytes = size_bytes;
            OpenOptions::new().write(true).open(file_path(&self.folder, number))?.set_len(size_bytes)?;
        }
        written.and_then(|()| self.prune())
    }

    /// Chooses the file for letters of one tenant. Returns its number, and their lines.
    fn choose_file(&mut self, tenant: &Option<Arc<str>>, letters: &[&DeadLetter]) -> io::Result<(u64, Vec<u8>)> {
        if let Some((number, file)) = self.files.iter().rfind(|(_, file)| file.tenant == *tenant) {
            let lines = self.encode_lines(*number, letters)?;
            if file.size_bytes + lines.len() as u64 <= self.max_bytes / FILES_PER_LIMIT {
                return Ok((*number, lines));
            }
        }
        let number = self.create_empty_file()?;
        Ok((number, self.encode_lines(number, letters)?))
    }

    /// Makes sure that the last file is an empty one, and returns its number.
    fn create_empty_file(&mut self) -> io::Result<u64> {
        let number = self.files.last_key_value().map_or(1, |(last, file)| last + u64::from(file.size_bytes > 0));
        File::create(file_path(&self.folder, number))?;
        File::open(&self.folder)?.sync_all()?;
        self.files.insert(number, LetterFile::default());
        Ok(number)
    }

    /// Encodes letters as lines of the file `number`, which determines the key.
    fn encode_lines(&self, number: u64, letters: &[&DeadLetter]) -> io::Result<Vec<u8>> {
        let codec = LineCodec::new(&self.cipher, number);
        let mut lines = Vec::new();
        letters.iter().try_for_each(|letter| codec.write(&mut lines, letter))?;
        Ok(lines)
    }

    /// Erases each letter that is older than the `cutoff_ms` of its tenant, including letters that were dropped.
    pub fn expire(&mut self, cutoff_ms: impl Fn(&str) -> u64) -> io::Result<()> {
        for (number, file) in &mut self.files {
            if file
                .oldest_ms_by_tenant
                .as_ref()
                .is_some_and(|oldest_by_tenant| oldest_by_tenant.iter().all(|(tenant, ms)| *ms >= cutoff_ms(tenant)))
            {
                continue;
            }
            let path = file_path(&self.folder, *number);
            let codec = LineCodec::new(&self.cipher, *number);
            let mut retained = Vec::new();
            let mut expired = Vec::new();
            let mut oldest_ms = BTreeMap::new();
            for (line, text) in (1..).zip(std::fs::read(&path)?.split_inclusive(|byte| *byte == b'\n')) {
                let letter = codec.read(text.trim_ascii_end())?;
                match letter.and_then(|letter| Some((letter.event.tenant?, letter.at_ms))) {
                    Some((tenant, at_ms)) if at_ms < cutoff_ms(&tenant) => {
                        expired.push(LetterId { file: *number, line });
                        retained.extend(EXPIRED_LINE.iter().chain(b"\n"));
                        continue;
                    }
                    Some((tenant, at_ms)) => {
                        let oldest = oldest_ms.entry(tenant).or_insert(at_ms);
                        *oldest = at_ms.min(*oldest);
                    }
                    None => {}
                }
                retained.extend(text);
            }
            if !expired.is_empty() {
                drop_letters(&self.folder, &self.cipher, &expired, "holdfast:retention")?;
                replace_file(&path, &retained)?;
                file.size_bytes = retained.len() as u64;
            }
            file.oldest_ms_by_tenant = Some(oldest_ms);
        }
        Ok(())
    }

    /// Returns the number of files deleted at the size limit since the folder was opened.
    pub fn evicted_file_count(&self) -> u64 {
        self.evicted_file_count
    }

    /// Returns the size on disk, in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.files.values().map(|file| file.size_bytes).sum()
    }

    /// Rewrites the file `gone` without the ids of letters whose files were deleted.
    fn compact_removed_ids(&self) -> io::Result<()> {
        let removed = read_removed_ids(&self.folder)?;
        let retained: String =
            removed.iter().filter(|id| self.files.contains_key(&id.file)).map(|id| format!("{id}\n")).collect();
        if removed.iter().any(|id| !self.files.contains_key(&id.file)) {
            let temporary = self.folder.join("gone.new");
            std::fs::write(&temporary, retained)?;
            std::fs::rename(temporary, self.folder.join(REMOVED_FILE))?;
        }
        Ok(())
    }

    /// Deletes files until the size limit is met or only one is left.
    fn prune(&mut self) -> io::Result<()> {
        while self.size_bytes() > self.max_bytes && self.files.values().filter(|file| file.size_bytes > 0).count() > 1 {
            // The bytes of each tenant, and its oldest file.
            let mut usage_by_tenant = BTreeMap::new();
            for (number, file) in self.files.iter().filter(|(_, file)| file.size_bytes > 0) {
                usage_by_tenant.entry(&file.tenant).or_insert((0, *number)).0 += file.size_bytes;
            }
            let (_, number) = usage_by_tenant.into_values().max().expect("a file has letters");
            if self.files.keys().next_back() == Some(&number) {
                self.create_empty_file()?;
            }
            self.files.remove(&number);
            std::fs::remove_file(file_path(&self.folder, number))?;
            self.evicted_file_count += 1;
        }
        Ok(())
    }
}

/// Returns the letters that were not dropped, oldest first, and the number of lines that cannot be decoded.
///
/// # Errors
/// An I/O error, or they are encrypted and there is no key.
pub fn list(folder: &Path, cipher: &FileCipher) -> io::Result<(Vec<(LetterId, DeadLetter)>, u64)> {
    let removed = read_removed_ids(folder)?;
    let mut letters = Vec::new();
    let mut unreadable = 0;
    for number in list_files(folder)? {
        let mut reader = BufReader::new(File::open(file_path(folder, number))?);
        let codec = LineCodec::new(cipher, number);
        for line in 1.. {
            let Some(text) = next_line(&mut reader)? else { break };
            let id = LetterId { file: number, line };
            match codec.read(&text)? {
                Some(letter) if !removed.contains(&id) => letters.push((id, letter)),
                Some(_) => {}
                None => unreadable += u64::from(text != EXPIRED_LINE),
            }
        }
    }
    letters.sort_by_key(|(_, letter)| letter.at_ms);
    Ok((letters, unreadable))
}

/// Returns the number of letters that were not dropped, also unreadable ones. Much faster than [`list`].
pub fn count(folder: &Path) -> io::Result<u64> {
    let removed = read_removed_ids(folder)?;
    let mut count = 0;
    for file in list_files(folder)? {
        let mut reader = BufReader::new(File::open(file_path(folder, file))?);
        let mut line = 0;
        while reader.skip_until(b'\n')? > 0 {
            line += 1;
            count += u64::from(!removed.contains(&LetterId { file, line }));
        }
    }
    Ok(count)
}

/// Returns the next line without its newline; empty if it is too long. Returns `None` at an incomplete line, which is
/// still being written or was torn by a crash.
fn next_line(reader: &mut impl io::BufRead) -> io::Result<Option<Vec<u8>>> {
    let mut text = Vec::new();
    io::Read::take(&mut *reader, LINE_BYTES_MAX).read_until(b'\n', &mut text)?;
    if text.pop_if(|last| *last == b'\n').is_some() {
        return Ok(Some(text));
    }
    // No newline: the file has ended or, at the limit, the line is too long and its rest is skipped.
    if (text.len() as u64) < LINE_BYTES_MAX {
        return Ok(None);
    }
    Ok((reader.skip_until(b'\n')? > 0).then(Vec::new))
}

/// Writes an operation to `acts/`. Callers do this before they execute it.
fn record_operation(
    folder: &Path,
    cipher: &FileCipher,
    kind: LetterOperationKind,
    user: &str,
    ids: &[LetterId],
) -> io::Result<()> {
    let Some(first) = ids.first() else { return Ok(()) };
    let letters = ids.iter().take(OPERATION_IDS_MAX).map(ToString::to_string).collect();
    let operation = LetterOperation { kind, by: user.to_owned(), count: ids.len(), letters };
    let operations_folder = folder.join(OPERATIONS_FOLDER);
    std::fs::create_dir_all(&operations_folder)?;
    // Letters are dropped or replayed once, but shown to several people, whose records must not replace each other.
    let suffix = if kind == LetterOperationKind::View { format!("-{}", std::process::id()) } else { String::new() };
    let name = format!("{}-{first}{suffix}", kind.name());
    replace_file(&operations_folder.join(format!("{name}.json")), &cipher.seal(serde_json::to_vec(&operation)?))
}

/// Creates or replaces a file atomically.
fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&temporary, path)?;
    // The caller marks the letters as gone next, so the new name must survive a power cut.
    path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
}

/// Returns the operations that are not in the audit log yet, with their files.
pub fn pending_operations(folder: &Path, cipher: &FileCipher) -> io::Result<Vec<(PathBuf, LetterOperation)>> {
    let mut operations = Vec::new();
    for entry in std::fs::read_dir(folder.join(OPERATIONS_FOLDER))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "json")
            && let Ok(operation) = serde_json::from_slice(&cipher.unseal(std::fs::read(&path)?)?)
        {
            operations.push((path, operation));
        }
    }
    Ok(operations)
}

/// Records that letters are shown. The caller must not show them if this fails.
pub fn record_view(
    folder: &Path,
    cipher: &FileCipher,
    letters: &[(LetterId, DeadLetter)],
    user: &str,
) -> io::Result<()> {
    let ids: Vec<LetterId> = letters.iter().map(|(id, _)| *id).collect();
    record_operation(folder, cipher, LetterOperationKind::View, user, &ids)
}

/// Drops letters.
pub fn drop_letters(folder: &Path, cipher: &FileCipher, ids: &[LetterId], user: &str) -> io::Result<()> {
    record_operation(folder, cipher, LetterOperationKind::Drop, user, ids)?;
    mark_removed(folder, ids)
}

/// Appends ids to `gone`, which hides their letters from [`list`].
fn mark_removed(folder: &Path, ids: &[LetterId]) -> io::Result<()> {
    let lines: String = ids.iter().map(|id| format!("{id}\n")).collect();
    let mut file = OpenOptions::new().create(true).append(true).open(folder.join(REMOVED_FILE))?;
    file.write_all(lines.as_bytes())?;
    file.sync_data()
}

/// Hands letters to the node, so that the component that failed processes them again, and drops them here. Samples
/// stay. Returns the number of letters handed over.
pub fn replay(folder: &Path, cipher: &FileCipher, letters: &[(LetterId, DeadLetter)], user: &str) -> io::Result<usize> {
    let replayable: Vec<_> = letters.iter().filter(|(_, letter)| !letter.is_sample).collect();
    let Some((first, _)) = replayable.first() else { return Ok(0) };
    let ids: Vec<LetterId> = replayable.iter().map(|(id, _)| *id).collect();
    record_operation(folder, cipher, LetterOperationKind::Replay, user, &ids)?;
    let mut lines = Vec::new();
    for (_, letter) in &replayable {
        serde_json::to_writer(&mut lines, letter).map_err(io::Error::other)?;
        lines.push(b'\n');
    }
    let replay_folder = folder.join(REPLAY_FOLDER);
    std::fs::create_dir_all(&replay_folder)?;
    replace_file(&replay_folder.join(format!("{first}.ndjson")), &cipher.seal(lines))?;
    // Last, so that a crash in between duplicates letters instead of losing them.
    mark_removed(folder, &ids)?;
    Ok(ids.len())
}

/// A file of letters that wait for replay.
#[derive(Debug, Default)]
pub struct ReplayFile {
    pub letters: Vec<DeadLetter>,
    /// The number of lines that cannot be decoded.
    pub unreadable: usize,
}

/// Returns the files that wait for replay with their letters, sorted by name.
pub fn pending_replays(folder: &Path, cipher: &FileCipher) -> io::Result<Vec<(PathBuf, ReplayFile)>> {
    let mut paths: Vec<PathBuf> = Vec::new();
    for entry in std::fs::read_dir(folder.join(REPLAY_FOLDER))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "ndjson") {
            paths.push(path);
        }
    }
    paths.sort();
    let mut files = Vec::new();
    for path in paths {
        let text = cipher.unseal(std::fs::read(&path)?)?;
        let lines = text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        let mut replay = ReplayFile::default();
        for line in lines {
            match serde_json::from_slice(line) {
                Ok(letter) => replay.letters.push(letter),
                Err(_) => replay.unreadable += 1,
            }
        }
        files.push((path, replay));
    }
    Ok(files)
}

fn read_removed_ids(folder: &Path) -> io::Result<BTreeSet<LetterId>> {
    match std::fs::read_to_string(folder.join(REMOVED_FILE)) {
        Ok(text) => Ok(text.lines().filter_map(|line| line.parse().ok()).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(error),
    }
}

fn list_files(folder: &Path) -> io::Result<Vec<u64>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let path = entry.path();
        let number = path.file_stem().and_then(|name| name.to_str()).and_then(|name| name.parse().ok());
        if let Some(number) = number.filter(|_| path.extension().is_some_and(|extension| extension == "ndjson")) {
            files.push(number);
        }
    }
    files.sort_unstable();
    Ok(files)
}

fn file_path(folder: &Path, number: u64) -> PathBuf {
    folder.join(format!("{number:08}.ndjson"))
}

#[cfg(test)]
mod tests;

/// Encodes and decodes the lines of one file: JSON or, with a key, sealed JSON in base64.
struct LineCodec(Option<RecordCipher>);

impl LineCodec {
    fn new(cipher: &FileCipher, number: u64) -> Self {
        Self(cipher.record_cipher(&format!("dead letters {number}")))
    }

    /// Appends a letter with its newline.
    fn write(&self, out: &mut Vec<u8>, letter: &DeadLetter) -> io::Result<()> {
        let text = serde_json::to_vec(letter)?;
        self.write_text(out, &text);
        Ok(())
    }

    fn write_text(&self, out: &mut Vec<u8>, text: &[u8]) {
        match &self.0 {
            Some(record_cipher) => out.extend_from_slice(STANDARD.encode(record_cipher.seal(0, text)).as_bytes()),
            None => out.extend_from_slice(text),
        }
        out.push(b'\n');
    }

    /// Returns the letter of a line; `None` if it cannot be decoded.
    ///
    /// # Errors
    /// The line is encrypted, and there is no key.
    fn read(&self, line: &[u8]) -> io::Result<Option<DeadLetter>> {
        if let Ok(letter) = serde_json::from_slice(line) {
            return Ok(Some(letter));
        }
        let Some(sealed) = STANDARD.decode(line).ok().filter(|sealed| RecordCipher::looks_sealed(sealed)) else {
            return Ok(None);
        };
        let record_cipher = self.0.as_ref().ok_or_else(missing_key_error)?;
        Ok(record_cipher.open(0, &sealed).ok().and_then(|text| serde_json::from_slice(&text).ok()))
    }

    /// Returns a plaintext file with all lines encrypted; `None` if it is encrypted already or there is no key.
    fn encrypt(&self, file: &[u8]) -> Option<Vec<u8>> {
        self.0.as_ref().filter(|_| file.starts_with(b"{"))?;
        let mut encrypted = Vec::with_capacity(file.len() * 3 / 2);
        for line in file.split_inclusive(|byte| *byte == b'\n') {
            match line.strip_suffix(b"\n") {
                Some(text) if text.starts_with(b"{") => self.write_text(&mut encrypted, text),
                _ => encrypted.extend_from_slice(line),
            }
        }
        Some(encrypted)
    }
}

fn missing_key_error() -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, "they are encrypted, and no root key was given")
}
