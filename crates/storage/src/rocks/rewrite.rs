//! Encrypts tables that were written without encryption: compaction writes their rows to new files.

use super::RocksEngine;
use super::compact::compact_range;
use super::error::{DataPart, io_error};
use encryption::header::{MARKER, is_encrypted};
use rocksdb::DB;
use std::fs::File;
use std::io::{self, Read as _};

/// A table that is not encrypted.
#[derive(Clone, Debug)]
pub struct UnencryptedTable {
    part: DataPart,
    family: String,
    /// The name in its directory, with a leading slash.
    name: String,
    from: Vec<u8>,
    to: Vec<u8>,
    pub size_bytes: u64,
}

impl RocksEngine {
    /// Returns the unencrypted tables (SST files) of the log and all open state stores; none without a key.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn unencrypted_tables(&self) -> io::Result<Vec<UnencryptedTable>> {
        if self.shared.options.cipher.key().is_none() {
            return Ok(Vec::new());
        }
        let mut tables = unencrypted_tables_in(&DataPart::Log, self.log.db())?;
        for (name, store) in &*self.stores.lock() {
            tables.extend(unencrypted_tables_in(&DataPart::StateStore(name.clone()), &store.generation().db)?);
        }
        Ok(tables)
    }

    /// Rewrites a table, if it still exists. Writes continue meanwhile.
    ///
    /// # Errors
    /// The table is still there. Trying again later is safe.
    pub fn encrypt_table(&self, table: &UnencryptedTable) -> io::Result<()> {
        match &table.part {
            DataPart::Log => rewrite(self.log.db(), table),
            DataPart::StateStore(name) => {
                let Some(store) = self.stores.lock().get(name).cloned() else { return Ok(()) };
                rewrite(&store.generation().db, table)
            }
        }
    }
}

fn unencrypted_tables_in(part: &DataPart, db: &DB) -> io::Result<Vec<UnencryptedTable>> {
    let mut tables = Vec::new();
    for table in db.live_files().map_err(io_error)? {
        if !is_unencrypted(db, &table.name)? {
            continue;
        }
        tables.push(UnencryptedTable {
            part: part.clone(),
            family: table.column_family_name,
            name: table.name,
            from: table.start_key.unwrap_or_default(),
            to: table.end_key.unwrap_or_default(),
            size_bytes: table.size as u64,
        });
    }
    Ok(tables)
}

/// Returns whether a table exists and is not encrypted.
fn is_unencrypted(db: &DB, name: &str) -> io::Result<bool> {
    let mut prefix = [0; MARKER.len()];
    match File::open(db.path().join(name.trim_start_matches('/'))) {
        Ok(mut file) => file.read_exact(&mut prefix).map(|()| !is_encrypted(&prefix)),
        // Compaction removed it.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

fn rewrite(db: &DB, table: &UnencryptedTable) -> io::Result<()> {
    if !is_unencrypted(db, &table.name)? {
        return Ok(());
    }
    compact_range(db, &table.family, Some(&table.from), Some(&table.to));
    // RocksDB does not report here whether it succeeded. An old table that a reader still uses is gone from the list.
    let is_live = db.live_files().map_err(io_error)?.iter().any(|live| live.name == table.name);
    if is_live { Err(io::Error::other(format!("{}: a table could not be rewritten", table.part))) } else { Ok(()) }
}
