//! Compaction: merges small files of an hour into one.
//!
//! Files that are broken or too large to merge stay as they are, and do not stop the compaction of later hours.

use crate::ArchiveError;
use crate::archive::Archive;
use crate::file::{FileEntry, NewFile};
use crate::read::FileReader;
use crate::row::schema;
use crate::write::CompressionLevel;
use arrow_array::cast::AsArray as _;
use arrow_array::types::{Int64Type, TimestampMillisecondType};
use arrow_array::{Array as _, RecordBatch, UInt64Array};
use arrow_select::concat::concat_batches;
use arrow_select::take::take_record_batch;
use std::sync::Arc;

/// The delay between the end of an hour and the merging of its files, since late events may still arrive.
pub const SETTLE_MS: u64 = 30 * 60_000;

/// The limits of a merged file.
#[derive(Clone, Copy, Debug)]
pub struct MergeLimits {
    /// The number of events. A file with at least half as many is not merged.
    pub rows_max: u64,
    /// The size in memory, in bytes.
    pub bytes_max: u64,
}

pub const MERGE_LIMITS: MergeLimits = MergeLimits { rows_max: 200_000, bytes_max: 256 << 20 };

impl Archive {
    /// Returns groups of small files that can be merged, for the partitions that ended by `ended_ms`. Files of strays,
    /// events received over a day late, form groups of their own. The latest hours come first, so that old unreadable
    /// files do not delay new ones.
    pub fn merge_candidates(&self, limits: MergeLimits, ended_ms: u64) -> Vec<Vec<Arc<FileEntry>>> {
        let broken = self.broken_files();
        let mut groups = Vec::new();
        let is_small = |file: &FileEntry| file.name.rows < limits.rows_max / 2 && !broken.contains_key(&file.path);
        for (partition, files) in &self.state.read().files {
            if files.len() > 1 && partition.span().to_ms <= ended_ms {
                let small = files.iter().filter(|file| is_small(file)).cloned();
                groups.extend(<[Vec<_>; 2]>::from(small.partition(|file| file.name.stray)));
            }
        }
        groups.retain(|files| files.len() > 1);
        groups.sort_by_key(|files| std::cmp::Reverse(files[0].partition.hour));
        groups
    }
}

/// Takes as many files out of `files` as fit into one, the smallest first. Returns `None` if fewer than two fit. A file
/// whose size in memory is unknown is never picked.
pub fn pick_files(files: &mut Vec<Arc<FileEntry>>, limits: MergeLimits) -> Option<Vec<Arc<FileEntry>>> {
    let decoded_bytes = |file: &FileEntry| file.decoded_bytes.get().copied().unwrap_or(u64::MAX);
    files.sort_by_key(|file| (decoded_bytes(file), file.name.epoch));
    let mut rows = 0_u64;
    let mut bytes = 0_u64;
    let fitting = files.iter().take_while(|file| {
        rows = rows.saturating_add(file.name.rows);
        bytes = bytes.saturating_add(decoded_bytes(file));
        rows <= limits.rows_max && bytes <= limits.bytes_max
    });
    let count = fitting.count();
    (count > 1).then(|| files.drain(..count).collect())
}

/// Returns one file with all events of these, which are of one partition. There must be at least one.
pub fn merge(files: &[Arc<FileEntry>]) -> Result<NewFile, ArchiveError> {
    let columns = Vec::from_iter(0..schema().fields().len());
    let mut batches = Vec::new();
    for file in files {
        batches.extend(FileReader::open(file)?.read_all(&columns)?);
    }
    let sorted = sort(&batches).map_err(|error| ArchiveError::Broken {
        path: files[0].path.display().to_string(),
        reason: format!("cannot sort rows for compaction: {error}"),
    })?;
    NewFile::encode(files[0].partition.clone(), files[0].name.stray, CompressionLevel::Compact, [sorted])
}

fn sort(batches: &[RecordBatch]) -> Result<RecordBatch, arrow_schema::ArrowError> {
    let combined = concat_batches(&schema(), batches)?;
    let column = |name: &str| combined.column_by_name(name).expect("every file has the columns of the schema");
    let times = column("time").as_primitive::<TimestampMillisecondType>();
    let streams = column("stream").as_string::<i32>();
    let sequences = column("sequence").as_primitive::<Int64Type>();
    let key = |row: usize| {
        let stream = streams.is_valid(row).then(|| streams.value(row));
        (times.value(row), stream, sequences.is_valid(row).then(|| sequences.value(row)))
    };
    let mut rows: Vec<u64> = (0..combined.num_rows() as u64).collect();
    // The cast is lossless: rows of a batch are indexed by `usize`.
    rows.sort_by_key(|row| key(*row as usize));
    take_record_batch(&combined, &UInt64Array::from(rows))
}
