//! Merges the small tables of audit logs.
//!
//! RocksDB merges tables whose keys overlap, and those of a log never do. So it would keep a table for every few flushes,
//! until a state store has more files than a checkpoint may have.

use super::RocksEngine;
use super::compact::{compact_range, tables};
use super::options::{FIRST_FILE_BYTES, LOGS};
use std::io;

/// The number of small neighbours that are merged at once. A node that stops or gets a checkpoint waits for them.
const RUN_TABLES: usize = 32;
/// The number of tables from which on a keyspace is merged. In a smaller one, that would compress all rows a second time.
const TABLES_MIN: usize = 128;

impl RocksEngine {
    /// Merges runs of small tables in the audit logs of all open state stores, while `goes_on`.
    ///
    /// # Errors
    /// The tables cannot be listed. Trying again later is safe.
    pub fn merge_tables(&self, goes_on: &dyn Fn() -> bool) -> io::Result<()> {
        self.merge_from(TABLES_MIN, goes_on)
    }

    fn merge_from(&self, tables_min: usize, goes_on: &dyn Fn() -> bool) -> io::Result<()> {
        let spaces = self.spaces.lock().clone();
        for space in spaces.values() {
            for family in space.keyspaces().iter().filter(|family| LOGS.contains(family)) {
                let mut tables = tables(&space.generation().db, family)?;
                if tables.len() < tables_min {
                    continue;
                }
                tables.sort_by(|one, other| one.start_key.cmp(&other.start_key));
                let small = tables.split(|table| table.size as u64 >= FIRST_FILE_BYTES);
                for run in small.flat_map(|small| small.chunks_exact(RUN_TABLES)).take_while(|_| goes_on()) {
                    // Not up to the last table's end: one with deletions may span the whole log.
                    let [from, to] = [&run[0], &run[RUN_TABLES - 1]].map(|table| table.start_key.as_deref());
                    compact_range(&space.generation().db, family, from, to);
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rocks::Options;
    use crate::{Batch, Engine as _, Keyspace, suite};

    #[test]
    fn small_tables_of_a_log_are_merged_and_keep_their_rows() {
        let (folder, log) = (tempfile::tempdir().unwrap(), Keyspace(0));
        let engine = RocksEngine::open(folder.path(), Options::default()).unwrap();
        let space = engine.space("s", &["audit_leaf"]).unwrap();
        let count = || tables(&engine.spaces.lock()["s"].generation().db, "audit_leaf").unwrap().len();
        let mut rows = Vec::new();
        while count() < 2 * RUN_TABLES {
            assert!(rows.len() < 64 * RUN_TABLES, "RocksDB merges these tables itself");
            let (mut batch, key) = (Batch::default(), rows.len().to_be_bytes());
            batch.put(log, key, [7]);
            space.write(batch).unwrap();
            space.flush().unwrap();
            rows.push((key.to_vec(), vec![7]));
        }
        // RocksDB may still merge the newest tables, so no count is exact.
        let is_merged = || count() < RUN_TABLES + 2;
        engine.merge_tables(&|| true).unwrap();
        engine.merge_from(0, &|| false).unwrap();
        assert!(!is_merged(), "{} tables", count());
        engine.merge_from(0, &|| true).unwrap();
        assert!(is_merged(), "{} tables", count());
        assert_eq!(suite::all(&*space, log), rows);
    }
}
