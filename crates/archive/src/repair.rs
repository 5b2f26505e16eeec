//! Finds damaged files, and replaces them with the same events from another node's archive.
//!
//! Each node writes its own files, so a repair replaces a whole partition. It takes only events that this archive has
//! written too, and only if it gets as many as the partition had.

use crate::archive::{Archive, NewFile};
use crate::layout::{HOUR_MS, Partition};
use crate::read::guarded;
use crate::write::{self, Effort};
use crate::{ArchiveError, check, transfer};
use arrow_array::cast::AsArray as _;
use arrow_array::types::Int64Type;
use arrow_array::{BooleanArray, RecordBatch};
use arrow_schema::ArrowError;
use bytes::Bytes;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;

/// The time after which a file is read again.
const SCRUB_EVERY_MS: u64 = 7 * 24 * HOUR_MS;

impl Archive {
    /// Remembers a broken file, which is skipped and listed until it is replaced or removed.
    pub fn report_broken(&self, path: &str, reason: &str) {
        self.damages.report(Path::new(path), reason);
    }

    /// Returns the broken files, with their defects.
    pub fn broken(&self) -> BTreeMap<PathBuf, String> {
        if self.damages.0.lock().is_empty() {
            return BTreeMap::new();
        }
        let (files, mut all) = (self.files(), self.damages.0.lock());
        *all = files.iter().filter_map(|file| all.remove_entry(&file.path)).collect();
        all.iter().map(|(path, damage)| (path.clone(), damage.reason.clone())).collect()
    }

    /// Returns whether no repair has been tried for a broken file.
    pub fn awaits_repair(&self) -> bool {
        self.damages.0.lock().values().any(|damage| !damage.is_lost)
    }

    /// Returns the broken files of each partition that has some.
    pub fn damaged_partitions(&self) -> BTreeMap<Partition, Vec<PathBuf>> {
        let (broken, mut partitions) = (self.broken(), BTreeMap::<_, Vec<_>>::new());
        for file in self.files().iter().filter(|file| broken.contains_key(&file.path)) {
            partitions.entry(file.partition.clone()).or_default().push(file.path.clone());
        }
        partitions
    }

    /// Notes that no other node has sent the events of these files. Exports then leave them out.
    pub fn note_lost(&self, paths: &[PathBuf]) {
        let mut all = self.damages.0.lock();
        all.iter_mut().filter(|(path, _)| paths.contains(path)).for_each(|(_, damage)| damage.is_lost = true);
    }

    /// Checks the hashes of the files that are new, or were not read for a week, while it `has_time`.
    pub fn scrub(&self, now_ms: u64, has_time: impl Fn() -> bool) {
        let is_due = |scrubbed_ms: u64| scrubbed_ms == 0 || now_ms.abs_diff(scrubbed_ms) >= SCRUB_EVERY_MS;
        for file in self.files().iter().filter(|file| is_due(file.scrubbed_ms.load(Relaxed))).take_while(|_| has_time())
        {
            match check::verify_hash(file) {
                // The process may only lack descriptors, which says nothing about the file.
                Err(ArchiveError::Disk { error, .. }) if !is_bad_sector(&error) => continue,
                Err(ArchiveError::Broken { path, reason }) => self.report_broken(&path, &reason),
                Err(error) => self.report_broken(&file.path.display().to_string(), &error.to_string()),
                Ok(()) => {}
            }
            file.scrubbed_ms.store(now_ms, Relaxed);
        }
    }

    /// Replaces a partition with another archive's export of it. Returns `false` if that has other events.
    pub fn repair(&self, partition: &Partition, chunks: &[Bytes]) -> Result<bool, ArchiveError> {
        let (next, old) = {
            let commit = self.commit.lock();
            (commit.next.clone(), self.state.read().files.get(partition).cloned().unwrap_or_default())
        };
        let (name, mut new_files) = (format!("the copy of hour {}", partition.hour), Vec::new());
        for (stray, bytes) in guarded(&name, || transfer::files_in(chunks))? {
            let batches = guarded(&name, || events_before(bytes, &next))?;
            let rows = batches.iter().map(|batch| batch.num_rows() as u64).sum();
            if rows > 0 {
                let bytes = write::file(&partition.tenant, Effort::Thorough, batches)?;
                new_files.push(NewFile { stray, rows, bytes });
            }
        }
        if new_files.iter().map(|file| file.rows).sum::<u64>() != old.iter().map(|file| file.name.rows).sum::<u64>() {
            return Ok(false);
        }
        Ok(self.replace(&old, new_files)?.files > 0)
    }
}

fn is_bad_sector(error: &std::io::Error) -> bool {
    error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
}

/// Returns the events of a file that are before these positions of their streams.
fn events_before(file: Vec<u8>, next: &BTreeMap<String, u64>) -> Result<Vec<RecordBatch>, ArrowError> {
    let filter = |batch: RecordBatch| {
        let streams = batch.column_by_name("stream").and_then(|column| column.as_string_opt::<i32>());
        let sequences = batch.column_by_name("sequence").and_then(|column| column.as_primitive_opt::<Int64Type>());
        let (streams, sequences) = streams.zip(sequences).ok_or(ArrowError::SchemaError("no positions".into()))?;
        let is_before = |(stream, sequence): (Option<&str>, Option<i64>)| {
            let position = stream.zip(sequence);
            Some(position.is_none_or(|(stream, at)| next.get(stream).is_some_and(|next| at.cast_unsigned() < *next)))
        };
        let kept: BooleanArray = streams.iter().zip(sequences).map(is_before).collect();
        arrow_select::filter::filter_record_batch(&batch, &kept)
    };
    ParquetRecordBatchReaderBuilder::try_new(Bytes::from(file))?.build()?.map(|batch| filter(batch?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::merge::Merge;
    use crate::question::Progress;
    use crate::row::tests::entry;
    use crate::{Span, Tenants};

    /// Returns an archive with a file for each list of sequences.
    fn archive(files: &[&[u64]]) -> (Archive, tempfile::TempDir) {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::open(folder.path()).unwrap();
        for file in files {
            file.iter().for_each(|at| archive.take("events/eu", *at, Some(entry("acme", *at, 1_000, "{}")), 0));
            archive.roll(0).unwrap();
        }
        (archive, folder)
    }

    fn chunks(files: &[&[u64]], partition: &Partition) -> Vec<Bytes> {
        let ((archive, _folder), mut chunks) = (archive(files), Vec::new());
        let keep = |chunk: &[u8]| {
            chunks.push(Bytes::copy_from_slice(chunk));
            Ok(())
        };
        archive.export().only(partition).send(keep).unwrap();
        chunks
    }

    #[test]
    fn a_repair_restores_exactly_the_events_that_the_partition_had() {
        let (own, folder) = archive(&[&[0, 1], &[2], &[3]]);
        std::fs::write(&own.files()[0].path, b"damaged").unwrap();
        std::fs::remove_file(&own.files()[1].path).unwrap();
        own.scrub(1, || false);
        assert!(!own.awaits_repair());
        own.scrub(1, || true);
        assert!(own.awaits_repair() && own.broken().len() == 2);

        let partition = own.damaged_partitions().into_keys().next().unwrap();
        let repair = |files: &[&[u64]]| own.repair(&partition, &chunks(files, &partition)).unwrap();
        assert!(!repair(&[&[0, 1, 2]]), "it lags");
        assert!(!repair(&[&[0, 2, 3, 4]]), "it lacks an event, and has a later one");
        assert!(repair(&[&[0], &[1, 2, 3, 4], &[5]]));
        assert!(own.broken().is_empty() && !own.awaits_repair());

        let snapshot = Archive::open(folder.path()).unwrap().snapshot(&Tenants::All, Span::ALL);
        let (audit, progress) = (Tenants::All.into(), Progress::default());
        let found = Merge::new(snapshot, Span::ALL, &audit, &progress).map(|event| event.order().2);
        assert_eq!(Vec::from_iter(found), [0, 1, 2, 3]);
    }
}
