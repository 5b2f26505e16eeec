//! Merges the small tables of audit logs.
//!
//! RocksDB merges tables (SST files) whose keys overlap, and those of an append-only log never do. So it would keep a
//! table for every few flushes, until a state store has more files than a checkpoint may have.

use super::RocksEngine;
use super::compact::{compact_range, live_tables};
use super::options::{AUDIT_KEYSPACES, FIRST_LEVEL_FILE_BYTES};
use rocksdb::LiveFile;
use std::io;

/// Keyspaces with fewer tables are not merged: that would compress all their rows a second time.
const TABLES_MIN: usize = 128;
/// The number of adjacent small tables that are merged at once.
const RUN_TABLES: usize = 32;
/// A run also ends at this size in bytes, since a merge delays all other compactions and would soon stall writes.
const RUN_BYTES: usize = 32 << 20;

impl RocksEngine {
    /// Merges one run of small tables in the audit log of an open state store. Returns whether there was one.
    ///
    /// # Errors
    /// The tables cannot be listed. Trying again later is safe.
    pub fn merge_tables(&self) -> io::Result<bool> {
        self.merge_with_threshold(TABLES_MIN)
    }

    fn merge_with_threshold(&self, tables_min: usize) -> io::Result<bool> {
        let stores = self.stores.lock().clone();
        for store in stores.values() {
            for family in store.keyspaces().iter().filter(|family| AUDIT_KEYSPACES.contains(family)) {
                let mut tables = live_tables(&store.generation().db, family)?;
                tables.sort_by(|a, b| a.start_key.cmp(&b.start_key));
                if let Some([first, last]) = first_run(&tables).filter(|_| tables.len() >= tables_min) {
                    // Not up to the last table's end: one with deletions may span the whole log.
                    let from = first.start_key.as_deref();
                    let to = last.start_key.as_deref();
                    compact_range(&store.generation().db, family, from, to);
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

/// Returns the ends of the first run of adjacent small tables that reaches [`RUN_TABLES`] or [`RUN_BYTES`].
fn first_run(sorted: &[LiveFile]) -> Option<[&LiveFile; 2]> {
    sorted.split(|table| table.size as u64 >= FIRST_LEVEL_FILE_BYTES).find_map(|small| {
        let mut size_bytes = 0;
        let (last, _) = small.iter().zip(1..).find(|(table, count)| {
            size_bytes += table.size;
            *count == RUN_TABLES || size_bytes >= RUN_BYTES
        })?;
        Some([&small[0], last])
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rocks::RocksOptions;
    use crate::{Batch, Engine as _, Keyspace, suite};

    #[test]
    fn merging_small_audit_sst_files_loses_no_rows() {
        let folder = tempfile::tempdir().unwrap();
        let log = Keyspace(0);
        let engine = RocksEngine::open(folder.path(), RocksOptions::default()).unwrap();
        let store = engine.state_store("s", &["audit_leaf"]).unwrap();
        let count = || live_tables(&engine.stores.lock()["s"].generation().db, "audit_leaf").unwrap().len();
        let mut rows = Vec::new();
        while count() < 2 * RUN_TABLES {
            assert!(rows.len() < 64 * RUN_TABLES, "RocksDB merges these tables itself");
            let mut batch = Batch::default();
            let key = rows.len().to_be_bytes();
            batch.put(log, key, [7]);
            store.write(batch).unwrap();
            store.flush().unwrap();
            rows.push((key.to_vec(), vec![7]));
        }
        assert!(!engine.merge_tables().unwrap(), "the keyspace is small");
        // RocksDB may still merge the newest tables, so no count is exact.
        let merges = (0..5).take_while(|_| engine.merge_with_threshold(0).unwrap()).count();
        assert!((1..=2).contains(&merges) && count() < RUN_TABLES, "{} tables after {merges} merges", count());
        assert_eq!(suite::all_rows(&*store, log), rows);
    }

    #[test]
    fn sst_merge_picks_first_run_of_adjacent_small_files() {
        let run = |megabytes: &[usize]| {
            let table = |(index, megabytes): (usize, &usize)| LiveFile {
                column_family_name: String::new(),
                name: index.to_string(),
                size: megabytes << 20,
                level: 0,
                start_key: None,
                end_key: None,
                num_entries: 0,
                num_deletions: 0,
            };
            let tables: Vec<_> = megabytes.iter().enumerate().map(table).collect();
            first_run(&tables).map(|[first, last]| format!("{} to {}", first.name, last.name))
        };
        assert_eq!(run(&[0; 31]), None);
        assert_eq!(run(&[0; 99]).unwrap(), "0 to 31");
        assert_eq!(run(&[7, 7, 7, 7, 8, 7, 7, 7, 7]), None);
        assert_eq!(run(&[7, 8, 7, 7, 7, 7, 7, 7]).unwrap(), "2 to 6");
    }
}
