//! Finds the events of a node's local archive that are missing from the region's archive.
//!
//! Each node has split the events into different files, so events are compared by their positions, and not files by
//! their hashes.
//!
//! Invariant: an intact local file is done only once each of its events was read back from a file of the region.

use crate::ArchiveError;
use crate::file::{FileEntry, NewFile};
use crate::read::{Opened, guarded};
use crate::row::schema;
use crate::transfer::Export;
use crate::write::Effort;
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
        blocks.entry(sequence / BLOCK_BITS).or_default()[word(sequence)] |= 1 << (sequence % 64);
    }

    fn contains(&self, (stream, sequence): (&str, u64)) -> bool {
        let block = self.0.get(stream).and_then(|blocks| blocks.get(&(sequence / BLOCK_BITS)));
        block.is_some_and(|block| block[word(sequence)] & 1 << (sequence % 64) != 0)
    }
}

const fn word(sequence: u64) -> usize {
    (sequence % BLOCK_BITS / 64) as usize
}

/// Returns the stream and sequence of each event. An event without them is identified by its time.
fn positions(batch: &RecordBatch) -> impl Iterator<Item = (&str, u64)> {
    let column = |name: &str| batch.column_by_name(name).expect("the file has the columns of the schema");
    let times = column("time").as_primitive::<TimestampMillisecondType>().values();
    let positions = column("stream").as_string::<i32>().iter().zip(column("sequence").as_primitive::<Int64Type>());
    positions.zip(times).map(|((stream, at), time)| (stream.unwrap_or(""), at.unwrap_or(*time).cast_unsigned()))
}

fn position_columns() -> [usize; 3] {
    ["time", "sequence", "stream"].map(|name| schema().index_of(name).expect("a column of the schema"))
}

/// The progress of one node. It is not stored: a restart only repeats the comparison.
pub struct Takeover {
    /// The local files that are not done. Its checkpoint gets a gap for each broken one.
    pub local: Export,
    /// The events in the region's files, and the ids of those files.
    shared: EventSet,
    compared: BTreeSet<String>,
    /// The number of local events that were found in the region's files, and of broken local files.
    pub verified: u64,
    pub broken: u64,
}

impl Takeover {
    pub fn new(local: Export) -> Self {
        Self { local, shared: EventSet::default(), compared: BTreeSet::new(), verified: 0, broken: 0 }
    }

    /// Returns whether a file of the region has yet to be [indexed](Self::index_file).
    pub fn is_new(&self, file: &FileEntry) -> bool {
        !self.compared.contains(&file.name.hash)
    }

    /// Adds the events in a file of the region to the index.
    pub fn note(&mut self, file: &FileEntry) -> Result<(), ArchiveError> {
        for batch in Opened::open(file)?.all(&position_columns())? {
            positions(&batch).for_each(|position| self.shared.insert(position));
        }
        self.compared.insert(file.name.hash.clone());
        Ok(())
    }

    /// Compares some local files with the index, and returns the missing events as new files. The local files that had
    /// missing events are compared again by the next step.
    pub fn step(&mut self) -> Result<Vec<NewFile>, ArchiveError> {
        let mut lacking = Vec::new();
        let mut size_bytes = 0;
        let end = self.local.files.len();
        for index in (end.saturating_sub(STEP_FILES)..end).rev() {
            let file = Arc::clone(&self.local.files[index]);
            match self.lacking(&file) {
                Ok(Some(new)) => lacking.push(new),
                Ok(None) => self.verified += self.local.files.remove(index).name.rows,
                Err(ArchiveError::Broken { path, reason }) => {
                    self.local.report_broken(&file, &path, &reason);
                    self.local.files.remove(index);
                    self.broken += 1;
                }
                Err(error) => return Err(error),
            }
            size_bytes += file.size_bytes;
            if size_bytes >= STEP_BYTES {
                break;
            }
        }
        Ok(lacking)
    }

    fn lacking(&self, file: &FileEntry) -> Result<Option<NewFile>, ArchiveError> {
        let bytes = file.verified()?;
        let partition = file.partition.clone();
        let stray = file.name.stray;
        let opened = Opened::open(&file.loaded(bytes.clone()))?;
        let mask = |batch: &RecordBatch| BooleanArray::from_iter(positions(batch).map(|at| !self.shared.contains(at)));
        let rows = opened.all(&position_columns())?.iter().map(|batch| mask(batch).true_count() as u64).sum();
        if rows == 0 || rows == file.name.rows {
            return Ok((rows > 0).then_some(NewFile { partition, stray, rows, bytes }));
        }
        let all = opened.all(&Vec::from_iter(0..schema().fields().len()))?;
        let kept = all.iter().map(|batch| arrow_select::filter::filter_record_batch(batch, &mask(batch)));
        let kept = guarded(&file.path.display().to_string(), || kept.collect::<Result<Vec<_>, _>>())?;
        NewFile::encode(partition, stray, Effort::Thorough, kept).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::{HOUR_MS, NEAR_MS};
    use crate::merge::Merge;
    use crate::question::Progress;
    use crate::row::tests::entry;
    use crate::{LocalArchive, Snapshot, Span, Tenants};

    /// Returns an archive with a file for each list of sequences.
    fn archive(tenant: &str, files: &[&[u64]]) -> (LocalArchive, tempfile::TempDir) {
        let folder = tempfile::tempdir().unwrap();
        let archive = LocalArchive::open(folder.path()).unwrap();
        for file in files {
            file.iter().for_each(|at| archive.take("events/eu", *at, Some(entry(tenant, *at, 1_000, "{}")), 0));
            archive.roll().unwrap();
        }
        (archive, folder)
    }

    fn take_over(local: &LocalArchive, region: &mut Vec<Arc<FileEntry>>) -> Takeover {
        let mut takeover = Takeover::new(local.export());
        while !takeover.local.files.is_empty() {
            region.iter().for_each(|file| takeover.note(file).unwrap());
            region.extend(takeover.step().unwrap().iter().map(NewFile::in_memory));
        }
        takeover
    }

    #[test]
    fn the_region_gets_each_event_of_any_node_once() {
        let (damaged, _folder) = archive("acme", &[&[0, 1], &[2, 3], &[4, 5_000]]);
        std::fs::write(&damaged.files()[1].path, b"damaged").unwrap();
        // This node has cut its files elsewhere, lacks an event, and did not know the tenant.
        let (other, _other_folder) = archive("platform", &[&[1, 2], &[3], &[4, 5_000, 5_001]]);
        let mut region = Vec::new();
        for (local, expected) in [(&damaged, (4, 1, HOUR_MS + NEAR_MS)), (&other, (6, 0, 0))] {
            let done = take_over(local, &mut region);
            assert_eq!((done.verified, done.broken, done.local.checkpoint.complete_since_ms), expected);
        }
        let audit = Tenants::All.into();
        let progress = Progress::default();
        let found = Merge::new(Snapshot { files: region, open: Vec::new() }, Span::ALL, &audit, &progress);
        assert_eq!(Vec::from_iter(found.map(|event| event.order().2)), [0, 1, 2, 3, 4, 5_000, 5_001]);
    }
}
