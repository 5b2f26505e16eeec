//! Repair of the end of RocksDB's write-ahead log after a crash.
//!
//! RocksDB can either drop everything after a bad record or refuse to open. Both are wrong after a crash in the middle
//! of a write. Until that write is synced, any of its pages may be missing on disk while later ones are there.
//!
//! Invariant: only a write that was never acknowledged is cut off. The log writer syncs every write before it starts
//! the next, so only the last write can be incomplete; all other damage is reported.
//!
//! An encrypted log is prefilled with zeros beyond its end (`env.cc`). Its records look random, so a few zeros are
//! enough to tell where nothing was written.
//!
//! Format: `db/log_format.h` of RocksDB 11. Blocks of 32 KiB hold physical records, each with a header of checksum,
//! length and kind. A write is one `FULL` record, or is fragmented into `FIRST`, any number of `MIDDLE`, and `LAST`.

use super::{disk, stream_file};
use encryption::FileCipher;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::Path;

const BLOCK_BYTES: usize = 32 << 10;
const HEADER_BYTES: usize = 7;
/// The unit that the kernel writes to disk atomically.
const PAGE_BYTES: usize = 4 << 10;
/// The unit that a disk overwrites atomically.
const SECTOR_BYTES: usize = 512;
/// Minimum run of zeros at the edge of a page that counts as unwritten; a shorter run may be data, and counts
/// only at the ends of a record.
const ZEROS_MIN: usize = 16;
/// The same minimum at the start of a record, where fewer zeros may be the beginning of a header.
const HEADER_ZEROS_MIN: usize = 4;

const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;
/// Kinds of records with metadata of the file: compression, time stamp sizes, the previous file.
const METADATA_KINDS: [u8; 3] = [9, 10, 130];

/// The state of one file of the write-ahead log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tail {
    /// Only complete records.
    Whole,
    /// Complete records in the first `valid_bytes`, then prefilled zeros.
    Prefilled { keep: usize },
    /// Complete records in the first `valid_bytes`, then an unfinished write.
    Torn { keep: usize },
    /// Damage at this byte offset that an interrupted write cannot explain.
    Damaged { at: usize },
}

/// Cuts off an unfinished write at the end of the log in `dir`. Returns `InvalidData` for any other damage.
pub(super) fn repair(dir: &Path, keys: &FileCipher) -> io::Result<()> {
    let mut files: Vec<String> = disk::names(dir)?;
    files.retain(|name| name.ends_with(".log"));
    let mut contents = Vec::new();
    for name in files {
        let path = dir.join(name);
        // The size is bounded: RocksDB starts a new file at its limit, plus at most one batch.
        let stored = fs::read(&path)?;
        if !stored.is_empty() {
            let (bytes, start) = stream_file::content(&stored, keys)
                .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
            // `start` is the size of the page with the file's key, or 0 if the file has none.
            let is_damaged = keys.key().is_some() && start == 0 && has_lost_its_key(&stored);
            let tail = if is_damaged { Tail::Damaged { at: 0 } } else { examine(&bytes, &stored[start..], start > 0) };
            contents.push((path, tail, start, bytes.len()));
        }
    }
    let last = contents.len().saturating_sub(1);
    for (number, (path, tail, start, length)) in contents.iter().enumerate() {
        let keep = match tail {
            Tail::Whole => continue,
            // Zeros in place of an earlier file's records are noticed by RocksDB, whose manifest has that file's size.
            Tail::Prefilled { keep } => keep,
            // Only the newest file can end in an unfinished write.
            Tail::Torn { keep } if number == last => {
                tracing::warn!(path = %path.display(), cut_bytes = length - keep, "truncated an unfinished write");
                keep
            }
            Tail::Torn { keep: at } | Tail::Damaged { at } => {
                let detail = format!("{} is damaged at byte {at} of {length}", path.display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, detail));
            }
        };
        let file = File::options().write(true).open(path)?;
        file.set_len((start + keep) as u64)?;
        file.sync_all()?;
    }
    Ok(())
}

/// Returns whether a file without a key must have had one. Its first page was synced before the first record, so a crash
/// cannot explain that it is gone. A file from before the encryption begins with a record.
fn has_lost_its_key(stored: &[u8]) -> bool {
    stored.len() > stream_file::PAGE_BYTES && Record::at(stored, 0).is_none()
}

/// Classifies a whole file of the log. `bytes` is its decrypted content; `stored` is the same range as it is on disk,
/// where a page that was never written has only zeros.
pub(super) fn examine(bytes: &[u8], stored: &[u8], is_encrypted: bool) -> Tail {
    let mut at = 0;
    // The end of the last complete write; `in_fragments` is set between a `FIRST` record and its `LAST`.
    let mut keep = 0;
    let mut in_fragments = false;
    while at < bytes.len() {
        let room = BLOCK_BYTES - at % BLOCK_BYTES;
        if room < HEADER_BYTES {
            // The rest of a block that is too short for a header.
            if at + room > bytes.len() {
                return Tail::Torn { keep };
            }
            at += room;
            continue;
        }
        let Some(record) = Record::at(bytes, at) else {
            if !is_encrypted {
                return torn_or_damaged(bytes, stored, PAGE_BYTES, at, keep);
            }
            // Finds the last written byte before the prefilled zeros. There may be none after the complete writes.
            let Some(last) = stored[keep..].iter().rposition(|byte| *byte != 0) else {
                return Tail::Prefilled { keep };
            };
            // The written bytes end before the header at `offset` does.
            if keep + last + 1 < at + HEADER_BYTES {
                return Tail::Torn { keep };
            }
            // A few zeros may be the end of a record.
            let end = (keep + last + HEADER_ZEROS_MIN).min(stored.len());
            return torn_or_damaged(&bytes[..end], &stored[..end], SECTOR_BYTES, at, keep);
        };
        match (record.kind, in_fragments) {
            (FULL, false) | (LAST, true) => {
                in_fragments = false;
                keep = record.end;
            }
            (FIRST, false) => in_fragments = true,
            (MIDDLE, true) => {}
            (kind, false) if METADATA_KINDS.contains(&kind) => keep = record.end,
            _ => return Tail::Damaged { at },
        }
        at = record.end;
    }
    if in_fragments { Tail::Torn { keep } } else { Tail::Whole }
}

/// A physical record with a valid checksum.
struct Record {
    kind: u8,
    end: usize,
}

impl Record {
    fn at(bytes: &[u8], at: usize) -> Option<Self> {
        let (header, rest) = bytes.get(at..)?.split_first_chunk::<HEADER_BYTES>()?;
        let (sum, length, kind) = parse(header);
        let is_known = matches!(kind, FULL..=LAST) || METADATA_KINDS.contains(&kind);
        let fits = HEADER_BYTES + length <= BLOCK_BYTES - at % BLOCK_BYTES;
        if !is_known || !fits {
            return None;
        }
        let payload = rest.get(..length)?;
        let is_valid = crc32c::crc32c_append(crc32c::crc32c(&[kind]), payload) == sum;
        is_valid.then_some(Self { kind, end: at + HEADER_BYTES + length })
    }
}

fn parse(header: &[u8; HEADER_BYTES]) -> (u32, usize, u8) {
    let [s0, s1, s2, s3, l0, l1, kind] = *header;
    // RocksDB masks its checksums, because data may itself contain checksums.
    let sum = u32::from_le_bytes([s0, s1, s2, s3]).wrapping_sub(0xa282_ead8).rotate_left(15);
    (sum, usize::from(u16::from_le_bytes([l0, l1])), kind)
}

/// Decides whether the invalid record at `offset` is an unfinished write or damage. Each page of `page_bytes` was
/// either written or not.
fn torn_or_damaged(bytes: &[u8], stored: &[u8], page_bytes: usize, at: usize, keep: usize) -> Tail {
    // The file ends within the header, or within a payload whose length is plausible and not itself damaged.
    let extends_past_end = match bytes[at..].split_first_chunk::<HEADER_BYTES>() {
        None => true,
        Some((header, rest)) => {
            let (sum, length, kind) = parse(header);
            let fits_its_block = HEADER_BYTES + length <= BLOCK_BYTES - at % BLOCK_BYTES;
            fits_its_block && length > rest.len() && !checksum_fits_any_length(sum, kind, rest)
        }
    };
    let was_never_finished = extends_past_end
        || has_unwritten_page(stored, page_bytes, at)
        || has_unwritten_edge(bytes, stored, page_bytes, at);
    // If another write starts after it, this one had been synced. Later MIDDLE and LAST records may be its own.
    let starts_write = |record: Record| matches!(record.kind, FULL | FIRST);
    let is_last = || !(at + 1..bytes.len()).any(|later| Record::at(bytes, later).is_some_and(starts_write));
    if was_never_finished && is_last() { Tail::Torn { keep } } else { Tail::Damaged { at } }
}

/// Returns whether the checksum is valid for another length, which means that only the length field is damaged.
fn checksum_fits_any_length(sum: u32, kind: u8, rest: &[u8]) -> bool {
    let mut running_sum = crc32c::crc32c(&[kind]);
    rest.iter().any(|byte| {
        let is_match = running_sum == sum;
        running_sum = crc32c::crc32c_append(running_sum, &[*byte]);
        is_match
    }) || running_sum == sum
}

/// Returns whether a page from `offset` on holds only zeros: the file had grown, but the content was not written.
fn has_unwritten_page(bytes: &[u8], page_bytes: usize, at: usize) -> bool {
    let mut from = at;
    while from < bytes.len() {
        let to = ((from / page_bytes + 1) * page_bytes).min(bytes.len());
        let zeros_min = if from == at { HEADER_ZEROS_MIN } else { ZEROS_MIN };
        if to - from >= zeros_min && bytes[from..to].iter().all(|byte| *byte == 0) {
            return true;
        }
        from = to;
    }
    false
}

/// Returns whether the record at `offset` has only zeros in its first or last page, however few of its bytes lie there.
fn has_unwritten_edge(bytes: &[u8], stored: &[u8], page_bytes: usize, at: usize) -> bool {
    let Some((header, rest)) = bytes[at..].split_first_chunk::<HEADER_BYTES>() else { return false };
    let (sum, length, kind) = parse(header);
    // Zeros explain nothing if the record passes the end of the file, or its checksum fits some length.
    if rest.get(..length).is_none_or(|payload| checksum_fits_any_length(sum, kind, payload)) {
        return false;
    }
    let end = at + HEADER_BYTES + length;
    let edges =
        [at..(at + 1).next_multiple_of(page_bytes).min(end), ((end - 1) / page_bytes * page_bytes).max(at)..end];
    let is_unwritten = |edge: &Range<usize>| stored[edge.clone()].iter().all(|byte| *byte == 0);
    let unwritten: Vec<usize> = edges.into_iter().filter(is_unwritten).flatten().collect();
    let [only] = unwritten[..] else { return !unwritten.is_empty() };
    // A single zero is often data. It was not written only if another value in its place makes the record valid.
    let mut record = bytes[at..end].to_vec();
    (0..=u8::MAX).any(|value| {
        record[only - at] = value;
        Record::at(&record, 0).is_some()
    })
}

#[cfg(test)]
#[path = "wal_tests.rs"]
mod tests;
