//! Finds the events of a node's local archive that are missing from the region's archive.
//!
//! Each node has split the events into different files, so events are compared by their positions, and not files by
//! their hashes.
//!
//! Invariant: an intact local file is done only once each of its events was read back from a file of the region.

use crate::ArchiveError;
use crate::file::{FileEntry, NewFile};
use crate::read::{FileReader, guard_decoder};
use crate::row::schema;
use crate::transfer::ArchiveExport;
use crate::write::CompressionLevel;
use arrow_array::cast::AsArray as _;
use arrow_array::types::{Int64Type, TimestampMillisecondType};
use arrow_array::{BooleanArray, RecordBatch};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The number of words in a block of a stream's bitmap.
const BLOCK_WORDS: usize = 16;
const BLOCK_BITS: u64 = 64 * BLOCK_WORDS as u64;
/// The number of local files that one step reads, and their size at which it ends.
const STEP_FILES: usize = 256;
const STEP_BYTES: u64 = 32 << 20;

/// A set of events, with about a bit for each.
#[derive(Default)]
struct EventSet(BTreeMap<String, BTreeMap<u64, [u64; BLOCK_WORDS]>>);

impl EventSet {
    fn insert(&mut self, (stream, sequence): (&str, u64)) {
        let blocks = match self.0.get_mut(stream) {
            Some(blocks) => blocks,
            None => self.0.entry(stream.to_owned()).or_default(),
        };
        blocks.entry(sequence / BLOCK_BITS).or_default()[word_index(sequence)] |= 1 << (sequence % 64);
    }

    fn contains(&self, (stream, sequence): (&str, u64)) -> bool {
        let block = self.0.get(stream).and_then(|blocks| blocks.get(&(sequence / BLOCK_BITS)));
        block.is_some_and(|block| block[word_index(sequence)] & 1 << (sequence % 64) != 0)
    }
}

const fn word_index(sequence: u64) -> usize {
    (sequence % BLOCK_BITS / 64) as usize
}

/// Returns the stream and sequence of each event. An event without them is identified by its time.
fn positions(batch: &RecordBatch) -> impl Iterator<Item = (&str, u64)> {
    let column = |name: &str| batch.column_by_name(name).expect("the file has the columns of the schema");
    let times = column("time").as_primitive::<TimestampMillisecondType>().values();
    let positions = column("stream").as_string::<i32>().iter().zip(column("sequence").as_primitive::<Int64Type>());
    positions
        .zip(times)
        .map(|((stream, sequence), time)| (stream.unwrap_or(""), sequence.unwrap_or(*time).cast_unsigned()))
}

fn position_columns() -> [usize; 3] {
    ["time", "sequence", "stream"].map(|name| schema().index_of(name).expect("a column of the schema"))
}

/// The progress of one node. It is not stored: a restart only repeats the comparison.
pub struct Takeover {
    /// The local files that are not done. Its checkpoint gets a gap for each broken one.
    pub local: ArchiveExport,
    /// The events in the region's files, and the ids of those files.
    region_events: EventSet,
    indexed_files: BTreeSet<String>,
    /// The number of local events that were found in the region's files, and of broken local files.
    pub verified_events: u64,
    pub broken_files: u64,
}

impl Takeover {
    pub fn new(local: ArchiveExport) -> Self {
        Self {
            local,
            region_events: EventSet::default(),
            indexed_files: BTreeSet::new(),
            verified_events: 0,
            broken_files: 0,
        }
    }

    /// Returns whether a file of the region has yet to be [indexed](Self::index_file).
    pub fn needs_indexing(&self, file: &FileEntry) -> bool {
        !self.indexed_files.contains(&file.name.hash)
    }

    /// Adds the events in a file of the region to the index.
    pub fn index_file(&mut self, file: &FileEntry) -> Result<(), ArchiveError> {
        for batch in FileReader::open(file)?.read_all(&position_columns())? {
            positions(&batch).for_each(|position| self.region_events.insert(position));
        }
        self.indexed_files.insert(file.name.hash.clone());
        Ok(())
    }

    /// Compares some local files with the index, and returns the missing events as new files. The local files that had
    /// missing events are compared again by the next step.
    pub fn step(&mut self) -> Result<Vec<NewFile>, ArchiveError> {
        let mut missing = Vec::new();
        let mut size_bytes = 0;
        let end = self.local.files.len();
        for index in (end.saturating_sub(STEP_FILES)..end).rev() {
            let file = Arc::clone(&self.local.files[index]);
            match self.missing_events(&file) {
                Ok(Some(new)) => missing.push(new),
                Ok(None) => self.verified_events += self.local.files.remove(index).name.rows,
                Err(ArchiveError::Broken { path, reason }) => {
                    self.local.report_broken(&file, &path, &reason);
                    self.local.files.remove(index);
                    self.broken_files += 1;
                }
                Err(error) => return Err(error),
            }
            size_bytes += file.size_bytes;
            if size_bytes >= STEP_BYTES {
                break;
            }
        }
        Ok(missing)
    }

    fn missing_events(&self, file: &FileEntry) -> Result<Option<NewFile>, ArchiveError> {
        let bytes = file.read_verified()?;
        let partition = file.partition.clone();
        let stray = file.name.stray;
        let reader = FileReader::open(&file.with_bytes(bytes.clone()))?;
        let mask = |batch: &RecordBatch| {
            BooleanArray::from_iter(positions(batch).map(|position| !self.region_events.contains(position)))
        };
        let rows = reader.read_all(&position_columns())?.iter().map(|batch| mask(batch).true_count() as u64).sum();
        if rows == 0 || rows == file.name.rows {
            return Ok((rows > 0).then_some(NewFile { partition, stray, rows, bytes }));
        }
        let batches = reader.read_all(&Vec::from_iter(0..schema().fields().len()))?;
        let filtered = batches.iter().map(|batch| arrow_select::filter::filter_record_batch(batch, &mask(batch)));
        let filtered = guard_decoder(&file.path.display().to_string(), || filtered.collect::<Result<Vec<_>, _>>())?;
        NewFile::encode(partition, stray, CompressionLevel::Compact, filtered).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::{HOUR_MS, STRAY_DELAY_MS};
    use crate::merge::EventMerger;
    use crate::query::SearchProgress;
    use crate::row::tests::entry;
    use crate::{LocalArchive, Snapshot, Span, Tenants};

    /// Returns an archive with a file for each list of sequences.
    fn local_archive(tenant: &str, files: &[&[u64]]) -> (LocalArchive, tempfile::TempDir) {
        let folder = tempfile::tempdir().unwrap();
        let archive = LocalArchive::open(folder.path()).unwrap();
        for file in files {
            file.iter().for_each(|sequence| {
                archive.append("events/eu", *sequence, Some(entry(tenant, *sequence, 1_000, "{}")), 0)
            });
            archive.flush_to_disk().unwrap();
        }
        (archive, folder)
    }

    fn take_over(local: &LocalArchive, region: &mut Vec<Arc<FileEntry>>) -> Takeover {
        let mut takeover = Takeover::new(local.export());
        while !takeover.local.files.is_empty() {
            region.iter().for_each(|file| takeover.index_file(file).unwrap());
            region.extend(takeover.step().unwrap().iter().map(NewFile::to_memory_entry));
        }
        takeover
    }

    #[test]
    fn merging_overlapping_node_archives_stores_each_event_once() {
        let (damaged, _folder) = local_archive("acme", &[&[0, 1], &[2, 3], &[4, 5_000]]);
        std::fs::write(&damaged.files()[1].path, b"damaged").unwrap();
        // This node has cut its files elsewhere, lacks an event, and did not know the tenant.
        let (other, _other_folder) = local_archive("platform", &[&[1, 2], &[3], &[4, 5_000, 5_001]]);
        let mut region = Vec::new();
        for (local, expected) in [(&damaged, (4, 1, HOUR_MS + STRAY_DELAY_MS)), (&other, (6, 0, 0))] {
            let takeover = take_over(local, &mut region);
            assert_eq!(
                (takeover.verified_events, takeover.broken_files, takeover.local.checkpoint.complete_since_ms),
                expected
            );
        }
        let audit = Tenants::All.into();
        let progress = SearchProgress::default();
        let events = EventMerger::new(Snapshot { files: region, buffered: Vec::new() }, Span::ALL, &audit, &progress);
        assert_eq!(Vec::from_iter(events.map(|event| event.sort_key().2)), [0, 1, 2, 3, 4, 5_000, 5_001]);
    }
}
