//! Removes deleted rows from the files. RocksDB keeps them until a compaction happens to reach them, which may be never.
//!
//! Invariant: after a full compaction succeeds, rows deleted before it remain only in the files whose paths it returns
//! (and in keyspaces that the caller excluded).

use super::error::io_error;
use super::generation::{self, CHECKPOINT_PREFIX};
use super::{RocksEngine, disk, env, state_store};
use crate::engine::StateStore as _;
use rocksdb::{BottommostLevelCompaction, CompactOptions, DB, DEFAULT_COLUMN_FAMILY_NAME, LiveFile, WriteOptions};
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

/// The number of tables (SST files) compacted in one step. A shutdown or the install of a checkpoint waits for it.
const TABLES_PER_STEP: usize = 8;

impl RocksEngine {
    /// Compacts all open state stores fully, except for the keyspaces in `except`. Returns the paths of the old tables
    /// and of existing checkpoints: once they are gone, no file contains a row that was deleted before this call.
    ///
    /// # Errors
    /// The compaction is incomplete or was cancelled by `should_continue`. Trying again later is safe.
    pub fn compact_state_stores(
        &self,
        except: &[&str],
        should_continue: &dyn Fn() -> bool,
    ) -> io::Result<Vec<PathBuf>> {
        let stores = self.stores.lock().clone();
        let mut outdated = Vec::new();
        for (name, store) in stores {
            // RocksDB writes a deleted row again as long as a snapshot can see it.
            store.snapshots().wait_until_closed(should_continue)?;
            store.flush()?;
            // A generation is the store's current database; installing a checkpoint changes its number.
            let number = store.generation().number;
            for family in store.keyspaces().iter().filter(|family| !except.contains(family)) {
                let old_tables = live_tables(&store.generation().db, family)?;
                for range in step_boundaries(&old_tables).windows(2) {
                    if !should_continue() {
                        return Err(io::ErrorKind::Interrupted.into());
                    }
                    compact_range(&store.generation().db, family, range[0], range[1]);
                }
                outdated.extend(verify_replaced(&store.generation().db, family, &old_tables)?);
            }
            if store.generation().number != number {
                return Err(io::Error::other(format!("{name} was replaced by a checkpoint meanwhile")));
            }
            roll_manifest(&store.generation().db)?;
            let folder = state_store::store_directory(&self.directory, &name);
            // The files of another node may have rows that were deleted here.
            if disk::list_names(&folder)?.iter().filter(|name| name.starts_with(generation::GENERATION_PREFIX)).count()
                > 1
            {
                return Err(io::Error::other(format!("{name} is receiving a checkpoint")));
            }
            let checkpoints = disk::list_names(&folder)?.into_iter().filter(|name| name.starts_with(CHECKPOINT_PREFIX));
            // A checkpoint that is being created has a temporary extension, so its final name is listed too.
            outdated.extend(checkpoints.flat_map(|name| [folder.join(&name), folder.join(name).with_extension("")]));
        }
        Ok(outdated)
    }

    /// Compacts one large range that was deleted from a state store. Returns whether there was one.
    pub fn reclaim_deleted_range(&self, name: &str) -> bool {
        let Some(store) = self.stores.lock().get(name).cloned() else { return false };
        let generation = std::sync::Arc::clone(&store.generation());
        let Some(((family, from), to)) = generation.deleted_ranges.lock().pop_first() else { return false };
        compact_range(&generation.db, family, Some(&from), Some(&to));
        true
    }

    /// Compacts the log fully, to remove purged entries from its files. Returns the paths of the old tables.
    ///
    /// # Errors
    /// The compaction is incomplete. Trying again later is safe.
    pub fn compact_log(&self) -> io::Result<Vec<PathBuf>> {
        let db = self.log.db();
        let family = DEFAULT_COLUMN_FAMILY_NAME;
        db.flush().map_err(io_error)?;
        let old_tables = live_tables(db, family)?;
        compact_range(db, family, None, None);
        verify_replaced(db, family, &old_tables)
    }
}

/// Rewrites all tables that overlap a range of keys. RocksDB does not report whether it succeeded.
pub(super) fn compact_range(db: &DB, family: &str, from: Option<&[u8]>, to: Option<&[u8]>) {
    let mut options = CompactOptions::default();
    options.set_exclusive_manual_compaction(false);
    // Also the lowest level, which is otherwise left as it is.
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    match db.cf_handle(family) {
        Some(family) => db.compact_range_cf_opt(&family, from, to, &options),
        None => db.compact_range_opt(from, to, &options),
    }
}

pub(super) fn live_tables(db: &DB, family: &str) -> io::Result<Vec<LiveFile>> {
    Ok(db.live_files().map_err(io_error)?.into_iter().filter(|table| table.column_family_name == family).collect())
}

/// Returns the keys that divide a keyspace into ranges of [`TABLES_PER_STEP`] tables, with an open end on both sides.
fn step_boundaries(tables: &[LiveFile]) -> Vec<Option<&[u8]>> {
    let ends: BTreeSet<&[u8]> = tables.iter().filter_map(|table| table.end_key.as_deref()).collect();
    [None].into_iter().chain(ends.into_iter().step_by(TABLES_PER_STEP).skip(1).map(Some)).chain([None]).collect()
}

/// Returns the paths of tables, or an error if one of them is still part of the database.
fn verify_replaced(db: &DB, family: &str, old_tables: &[LiveFile]) -> io::Result<Vec<PathBuf>> {
    let live: BTreeSet<String> = live_tables(db, family)?.into_iter().map(|table| table.name).collect();
    let path = |table: &LiveFile| db.path().join(table.name.trim_start_matches('/'));
    match old_tables.iter().find(|table| live.contains(&table.name)) {
        Some(table) => Err(io::Error::other(format!("{}: table was not rewritten", path(table).display()))),
        None => Ok(old_tables.iter().map(path).collect()),
    }
}

/// Makes RocksDB start a new manifest, by lowering its size limit for one flush. The old one has the first and last key
/// of every table that ever existed, and keys of indexes contain values of records.
fn roll_manifest(db: &DB) -> io::Result<()> {
    let set_limit = |size, growth| {
        env::set_option(db, c"max_manifest_file_size", size)?;
        env::set_option(db, c"max_manifest_space_amp_pct", growth)
    };
    set_limit(c"1", c"0")?;
    // The limit applies at the next flush, which needs a write. The default family has no rows, so this changes no
    // data.
    let mut unlogged = WriteOptions::default();
    unlogged.disable_wal(true);
    let flushed = db.delete_opt(b"", &unlogged).and_then(|()| db.flush()).map_err(io_error);
    // RocksDB's defaults.
    set_limit(c"1073741824", c"500").and(flushed)
}
