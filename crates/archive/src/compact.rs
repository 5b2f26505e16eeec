//! Compaction: merges small files of an hour into one.
//!
//! Files that are broken or too large to merge stay as they are, and do not stop the compaction of later hours.

use crate::ArchiveError;
use crate::archive::{Archive, FileEntry, NewFile, Written};
use crate::layout::Partition;
use crate::read::Opened;
use crate::row::schema;
use crate::write::{self, Effort};
use arrow_array::cast::AsArray as _;
use arrow_array::types::{Int64Type, TimestampMillisecondType};
use arrow_array::{Array as _, RecordBatch, UInt64Array};
use arrow_select::concat::concat_batches;
use arrow_select::take::take_record_batch;
use std::sync::Arc;

/// The time after the end of an hour in which more events may come, so that its files are not merged yet.
const SETTLED_MS: u64 = 30 * 60_000;

/// The limits of a merged file. The smallest files are merged first.
#[derive(Clone, Copy, Debug)]
struct Size {
    /// The number of events. A file with at least half as many is not merged.
    rows_max: u64,
    /// The size in memory, in bytes.
    bytes_max: u64,
}

const SIZE: Size = Size { rows_max: 200_000, bytes_max: 256 << 20 };

impl Archive {
    /// Merges small files of settled partitions until nothing is left to do or `goes_on` returns false. Broken files
    /// are reported and left out.
    pub fn compact(&self, now_ms: u64, goes_on: impl FnMut() -> bool) -> Result<Written, ArchiveError> {
        self.compact_to(SIZE, now_ms, goes_on)
    }

    fn compact_to(&self, size: Size, now_ms: u64, mut goes_on: impl FnMut() -> bool) -> Result<Written, ArchiveError> {
        let mut written = Written::default();
        for (partition, stray) in self.settled(size, now_ms) {
            while goes_on() {
                let Some(more) = self.merge(size, &partition, stray)? else { break };
                written.add(more);
            }
        }
        Ok(written)
    }

    /// Returns the partitions (tenant and hour) with several small files, from [`SETTLED_MS`] after their end. The flag
    /// selects the files of strays, events received over a day late, which are merged only with each other.
    fn settled(&self, size: Size, now_ms: u64) -> Vec<(Partition, bool)> {
        let state = self.state.read();
        let settled = state.files.iter().filter(|(partition, _)| partition.span().to_ms + SETTLED_MS <= now_ms);
        let both = settled.flat_map(|(partition, files)| [(partition, files, false), (partition, files, true)]);
        let several = both.filter(|(_, files, stray)| small(size, files, *stray).nth(1).is_some());
        several.map(|(partition, _, stray)| (partition.clone(), stray)).collect()
    }

    /// Merges as many small files of a partition as fit, the smallest first. Returns `None` if fewer than two fit.
    fn merge(&self, size: Size, partition: &Partition, stray: bool) -> Result<Option<Written>, ArchiveError> {
        let mut files = Vec::new();
        for file in self.small(size, partition, stray) {
            if let Some(bytes) = self.skip_broken(&file, decoded_bytes(&file))? {
                files.push((bytes, file));
            }
        }
        files.sort_by_key(|(bytes, file)| (*bytes, file.name.epoch));
        // The sums only grow, so this keeps the longest prefix that fits.
        let (mut rows, mut bytes) = (0_u64, 0_u64);
        files.retain(|(more, file)| {
            rows = rows.saturating_add(file.name.rows);
            bytes = bytes.saturating_add(*more);
            rows <= size.rows_max && bytes <= size.bytes_max
        });
        let (mut batches, mut inputs) = (Vec::new(), Vec::new());
        // A single file needs no merging, so it is not read.
        for (_, file) in if files.len() > 1 { files } else { Vec::new() } {
            if let Some(read) = self.skip_broken(&file, read_all(&file))? {
                batches.extend(read);
                inputs.push(file);
            }
        }
        if inputs.len() < 2 {
            return Ok(None);
        }
        let sorted = sort(&batches).map_err(|error| ArchiveError::Broken {
            path: inputs[0].path.display().to_string(),
            reason: format!("it cannot be sorted with its neighbours: {error}"),
        })?;
        let bytes = write::file(&partition.tenant, Effort::Thorough, [sorted])?;
        let rows = inputs.iter().map(|file| file.name.rows).sum();
        self.replace(&inputs, vec![NewFile { stray, rows, bytes }]).map(Some)
    }

    fn small(&self, size: Size, partition: &Partition, stray: bool) -> Vec<Arc<FileEntry>> {
        let broken = self.broken();
        let state = self.state.read();
        let files = state.files.get(partition).into_iter().flat_map(|files| small(size, files, stray));
        files.filter(|file| !broken.contains_key(&file.path)).cloned().collect()
    }

    /// Turns the error of a broken file into `None` and reports the file. Other errors are passed on.
    fn skip_broken<T>(&self, file: &FileEntry, read: Result<T, ArchiveError>) -> Result<Option<T>, ArchiveError> {
        match read {
            Ok(read) => Ok(Some(read)),
            Err(ArchiveError::Broken { reason, .. }) => {
                self.report_broken(&file.path.display().to_string(), &reason);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

fn small(size: Size, files: &[Arc<FileEntry>], stray: bool) -> impl Iterator<Item = &Arc<FileEntry>> {
    files.iter().filter(move |file| file.name.stray == stray && file.name.rows < size.rows_max / 2)
}

/// Returns the size of all rows in memory. The file is read only the first time.
fn decoded_bytes(file: &FileEntry) -> Result<u64, ArchiveError> {
    if let Some(known) = file.decoded_bytes.get() {
        return Ok(*known);
    }
    let bytes = Opened::open(file)?.size_bytes();
    Ok(*file.decoded_bytes.get_or_init(|| bytes))
}

fn read_all(file: &FileEntry) -> Result<Vec<RecordBatch>, ArchiveError> {
    // Without encryption, a flipped bit would otherwise pass into a new file with a valid hash.
    crate::check::verify_hash(file)?;
    let columns: Vec<usize> = (0..schema().fields().len()).collect();
    let opened = Opened::open(file)?;
    let mut batches = Vec::new();
    for group in opened.groups(None)? {
        for batch in opened.stored(group, &columns, None)? {
            batches.push(batch?);
        }
    }
    Ok(batches)
}

fn sort(batches: &[RecordBatch]) -> Result<RecordBatch, arrow_schema::ArrowError> {
    let all = concat_batches(&schema(), batches)?;
    let column = |name: &str| all.column_by_name(name).expect("every file has the columns of the schema");
    let times = column("time").as_primitive::<TimestampMillisecondType>();
    let (streams, sequences) = (column("stream").as_string::<i32>(), column("sequence").as_primitive::<Int64Type>());
    let key = |row: usize| {
        let stream = streams.is_valid(row).then(|| streams.value(row));
        (times.value(row), stream, sequences.is_valid(row).then(|| sequences.value(row)))
    };
    let mut rows: Vec<u64> = (0..all.num_rows() as u64).collect();
    // The cast is lossless: rows of a batch are indexed by `usize`.
    rows.sort_by_key(|row| key(*row as usize));
    take_record_batch(&all, &UInt64Array::from(rows))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::HOUR_MS;
    use crate::row::tests::entry;
    use std::path::Path;

    const NOW_MS: u64 = 1_795_467_600_000;
    const LATER_MS: u64 = NOW_MS + 1_000 * HOUR_MS;

    /// Creates an archive with some files in each hour. Each number is the number of events of a file.
    fn hours(root: &Path, hours: &[&[u64]]) -> Archive {
        let archive = Archive::open(root).unwrap();
        let line = format!(r#"{{"message":"{}"}}"#, "x".repeat(2_000));
        let mut sequence = 0;
        for (hour, files) in (0..).zip(hours) {
            for rows in *files {
                for _ in 0..*rows {
                    let event = entry("acme", sequence, NOW_MS + hour * HOUR_MS + sequence, &line);
                    archive.take("events/eu", sequence, Some(event), NOW_MS);
                    sequence += 1;
                }
                archive.roll(NOW_MS).unwrap();
            }
        }
        archive
    }

    /// Returns the numbers of events in each hour's files, the smallest first.
    fn rows(archive: &Archive) -> Vec<Vec<u64>> {
        let rows = |files: &Vec<Arc<FileEntry>>| {
            let mut rows: Vec<u64> = files.iter().map(|file| file.name.rows).collect();
            rows.sort_unstable();
            rows
        };
        archive.state.read().files.values().map(rows).collect()
    }

    fn damage(path: &Path) {
        let mut bytes = std::fs::read(path).unwrap();
        bytes[4..200].fill(0xff);
        std::fs::write(path, bytes).unwrap();
    }

    #[test]
    fn what_does_not_fit_together_holds_up_no_later_hour() {
        let folder = tempfile::tempdir().unwrap();
        let archive = hours(folder.path(), &[&[40, 40], &[10, 10, 10], &[30, 5, 45, 5]]);
        let ten = archive.files().iter().find(|file| file.name.rows == 10).cloned().unwrap();
        // There is room for fifty events, so two files of forty never fit. Neither do the remaining files of the last
        // hour.
        let size = Size { rows_max: 1_000, bytes_max: decoded_bytes(&ten).unwrap() * 5 };
        let written = archive.compact_to(size, LATER_MS, || true).unwrap();
        assert_eq!(rows(&archive), [vec![40, 40], vec![30], vec![40, 45]]);
        assert_eq!((written.files, written.rows), (2, 70));
        assert_eq!(archive.compact_to(size, LATER_MS, || true).unwrap(), Written::default());
        // Nothing is merged when there is no time for it, or while more events may come.
        let archive = hours(&folder.path().join("other"), &[&[1, 1]]);
        assert_eq!(archive.compact(LATER_MS, || false).unwrap(), Written::default());
        assert_eq!(archive.compact(NOW_MS + HOUR_MS, || true).unwrap(), Written::default());
        assert_eq!(archive.compact(LATER_MS, || true).unwrap().rows, 2);
    }

    #[test]
    fn a_damaged_page_is_reported_and_the_others_are_put_together() {
        let folder = tempfile::tempdir().unwrap();
        let archive = hours(folder.path(), &[&[10, 11, 12], &[10, 10]]);
        let damaged = archive.files().iter().find(|file| file.name.rows == 11).unwrap().path.clone();
        damage(&damaged);
        archive.compact(LATER_MS, || true).unwrap();
        assert_eq!(rows(&archive), [vec![11, 22], vec![20]]);
        assert_eq!(archive.broken().into_keys().collect::<Vec<_>>(), [damaged]);
    }
}
