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
/// The minimum run of zeros that counts as unwritten at the start of a record, where fewer zeros may be the beginning
/// of a header.
const HEADER_ZEROS_MIN: usize = 4;

const FULL: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;
/// Kinds of records with metadata of the file: compression, time stamp sizes, the previous file.
const METADATA_KINDS: [u8; 3] = [9, 10, 130];

/// The state of one file of the write-ahead log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WalTail {
    /// Only complete records.
    Complete,
    /// Complete records in the first `valid_bytes`, then prefilled zeros.
    Prefilled { valid_bytes: usize },
    /// Complete records in the first `valid_bytes`, then an unfinished write.
    Torn { valid_bytes: usize },
    /// Damage at this byte offset that an interrupted write cannot explain.
    Damaged { offset: usize },
}

/// Cuts off an unfinished write at the end of the log in `directory`. Returns `InvalidData` for any other damage.
pub(super) fn repair(directory: &Path, cipher: &FileCipher) -> io::Result<()> {
    let mut files: Vec<String> = disk::list_names(directory)?;
    files.retain(|name| name.ends_with(".log"));
    let mut contents = Vec::new();
    for name in files {
        let path = directory.join(name);
        // The size is bounded: RocksDB starts a new file at its limit, plus at most one batch.
        let stored = fs::read(&path)?;
        if !stored.is_empty() {
            let (bytes, start) = stream_file::decrypt_file(&stored, cipher)
                .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
            // `start` is the size of the page with the file's key, or 0 if the file has none.
            let is_damaged = cipher.key().is_some() && start == 0 && is_key_page_missing(&stored);
            let tail = if is_damaged {
                WalTail::Damaged { offset: 0 }
            } else {
                classify_tail(&bytes, &stored[start..], start > 0)
            };
            contents.push((path, tail, start, bytes.len()));
        }
    }
    let last = contents.len().saturating_sub(1);
    for (number, (path, tail, start, length)) in contents.iter().enumerate() {
        let valid_bytes = match tail {
            WalTail::Complete => continue,
            // Zeros in place of an earlier file's records are noticed by RocksDB, whose manifest has that file's size.
            WalTail::Prefilled { valid_bytes } => valid_bytes,
            // Only the newest file can end in an unfinished write.
            WalTail::Torn { valid_bytes } if number == last => {
                tracing::warn!(path = %path.display(), cut_bytes = length - valid_bytes, "truncated an unfinished write");
                valid_bytes
            }
            WalTail::Torn { valid_bytes: offset } | WalTail::Damaged { offset } => {
                let detail = format!("{} is damaged at byte {offset} of {length}", path.display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, detail));
            }
        };
        let file = File::options().write(true).open(path)?;
        file.set_len((start + valid_bytes) as u64)?;
        file.sync_all()?;
    }
    Ok(())
}

/// Returns whether a file has lost its key page. That page was synced before the first record, so a crash cannot
/// explain its loss. A file that was written before encryption was enabled begins with a record instead.
fn is_key_page_missing(stored: &[u8]) -> bool {
    stored.len() > stream_file::KEY_PAGE_BYTES && WalRecord::parse_at(stored, 0).is_none()
}

/// Classifies a whole file of the log. `bytes` is its decrypted content; `stored` is the same range as it is on disk,
/// where a page that was never written has only zeros.
pub(super) fn classify_tail(bytes: &[u8], stored: &[u8], is_encrypted: bool) -> WalTail {
    let mut offset = 0;
    // The end of the last complete write; `in_fragments` is set between a `FIRST` record and its `LAST`.
    let mut valid_bytes = 0;
    let mut in_fragments = false;
    while offset < bytes.len() {
        let block_remaining = BLOCK_BYTES - offset % BLOCK_BYTES;
        if block_remaining < HEADER_BYTES {
            // The rest of a block that is too short for a header.
            if offset + block_remaining > bytes.len() {
                return WalTail::Torn { valid_bytes };
            }
            offset += block_remaining;
            continue;
        }
        let Some(record) = WalRecord::parse_at(bytes, offset) else {
            if !is_encrypted {
                return classify_invalid_record(bytes, stored, PAGE_BYTES, offset, valid_bytes);
            }
            // Finds the last written byte before the prefilled zeros. There may be none after the complete writes.
            let Some(last) = stored[valid_bytes..].iter().rposition(|byte| *byte != 0) else {
                return WalTail::Prefilled { valid_bytes };
            };
            // The written bytes end before the header at `offset` does.
            if valid_bytes + last + 1 < offset + HEADER_BYTES {
                return WalTail::Torn { valid_bytes };
            }
            // A few zeros may be the end of a record.
            let end = (valid_bytes + last + HEADER_ZEROS_MIN).min(stored.len());
            return classify_invalid_record(&bytes[..end], &stored[..end], SECTOR_BYTES, offset, valid_bytes);
        };
        match (record.kind, in_fragments) {
            (FULL, false) | (LAST, true) => {
                in_fragments = false;
                valid_bytes = record.end;
            }
            (FIRST, false) => in_fragments = true,
            (MIDDLE, true) => {}
            (kind, false) if METADATA_KINDS.contains(&kind) => valid_bytes = record.end,
            _ => return WalTail::Damaged { offset },
        }
        offset = record.end;
    }
    if in_fragments { WalTail::Torn { valid_bytes } } else { WalTail::Complete }
}

/// A physical record with a valid checksum.
struct WalRecord {
    kind: u8,
    end: usize,
}

impl WalRecord {
    fn parse_at(bytes: &[u8], offset: usize) -> Option<Self> {
        let (header, rest) = bytes.get(offset..)?.split_first_chunk::<HEADER_BYTES>()?;
        let (checksum, length, kind) = parse_header(header);
        let is_known = matches!(kind, FULL..=LAST) || METADATA_KINDS.contains(&kind);
        let fits = HEADER_BYTES + length <= BLOCK_BYTES - offset % BLOCK_BYTES;
        if !is_known || !fits {
            return None;
        }
        let payload = rest.get(..length)?;
        let is_valid = crc32c::crc32c_append(crc32c::crc32c(&[kind]), payload) == checksum;
        is_valid.then_some(Self { kind, end: offset + HEADER_BYTES + length })
    }
}

fn parse_header(header: &[u8; HEADER_BYTES]) -> (u32, usize, u8) {
    let [s0, s1, s2, s3, l0, l1, kind] = *header;
    // RocksDB masks its checksums, because data may itself contain checksums.
    let checksum = u32::from_le_bytes([s0, s1, s2, s3]).wrapping_sub(0xa282_ead8).rotate_left(15);
    (checksum, usize::from(u16::from_le_bytes([l0, l1])), kind)
}

/// Decides whether the invalid record at `offset` is an unfinished write or damage. Each page of `page_bytes` was
/// either written or not.
fn classify_invalid_record(
    bytes: &[u8],
    stored: &[u8],
    page_bytes: usize,
    offset: usize,
    valid_bytes: usize,
) -> WalTail {
    // The file ends within the header, or within a payload whose length is plausible and not itself damaged.
    let extends_past_end = match bytes[offset..].split_first_chunk::<HEADER_BYTES>() {
        None => true,
        Some((header, rest)) => {
            let (checksum, length, kind) = parse_header(header);
            let fits_its_block = HEADER_BYTES + length <= BLOCK_BYTES - offset % BLOCK_BYTES;
            fits_its_block && length > rest.len() && !checksum_fits_any_length(checksum, kind, rest)
        }
    };
    let was_never_finished = extends_past_end
        || has_unwritten_page(stored, page_bytes, offset)
        || has_unwritten_edge(bytes, stored, page_bytes, offset);
    // If another write starts after it, this one had been synced. Later MIDDLE and LAST records may be its own.
    let starts_write = |record: WalRecord| matches!(record.kind, FULL | FIRST);
    let is_last =
        || !(offset + 1..bytes.len()).any(|later| WalRecord::parse_at(bytes, later).is_some_and(starts_write));
    if was_never_finished && is_last() { WalTail::Torn { valid_bytes } } else { WalTail::Damaged { offset } }
}

/// Returns whether the checksum is valid for another length, which means that only the length field is damaged.
fn checksum_fits_any_length(checksum: u32, kind: u8, rest: &[u8]) -> bool {
    let mut running_checksum = crc32c::crc32c(&[kind]);
    rest.iter().any(|byte| {
        let is_match = running_checksum == checksum;
        running_checksum = crc32c::crc32c_append(running_checksum, &[*byte]);
        is_match
    }) || running_checksum == checksum
}

/// Returns whether a page from `offset` on holds only zeros: the file had grown, but the content was not written.
fn has_unwritten_page(bytes: &[u8], page_bytes: usize, offset: usize) -> bool {
    let mut from = offset;
    while from < bytes.len() {
        let to = ((from / page_bytes + 1) * page_bytes).min(bytes.len());
        let zeros_min = if from == offset { HEADER_ZEROS_MIN } else { ZEROS_MIN };
        if to - from >= zeros_min && bytes[from..to].iter().all(|byte| *byte == 0) {
            return true;
        }
        from = to;
    }
    false
}

/// Returns whether the record at `offset` has only zeros in its first or last page, however few of its bytes lie there.
fn has_unwritten_edge(bytes: &[u8], stored: &[u8], page_bytes: usize, offset: usize) -> bool {
    let Some((header, rest)) = bytes[offset..].split_first_chunk::<HEADER_BYTES>() else { return false };
    let (checksum, length, kind) = parse_header(header);
    // Zeros explain nothing if the record passes the end of the file, or its checksum fits some length.
    if rest.get(..length).is_none_or(|payload| checksum_fits_any_length(checksum, kind, payload)) {
        return false;
    }
    let end = offset + HEADER_BYTES + length;
    let edges = [
        offset..(offset + 1).next_multiple_of(page_bytes).min(end),
        ((end - 1) / page_bytes * page_bytes).max(offset)..end,
    ];
    let is_unwritten = |edge: &Range<usize>| stored[edge.clone()].iter().all(|byte| *byte == 0);
    let unwritten: Vec<usize> = edges.into_iter().filter(is_unwritten).flatten().collect();
    let [zero_offset] = unwritten[..] else { return !unwritten.is_empty() };
    // A single zero is often data. It was not written only if another value in its place makes the record valid.
    let mut record = bytes[offset..end].to_vec();
    (0..=u8::MAX).any(|value| {
        record[zero_offset - offset] = value;
        WalRecord::parse_at(&record, 0).is_some()
    })
}

#[cfg(test)]
#[path = "wal_tests.rs"]
mod tests;
