//! The production engine: RocksDB in a data directory.
//!
//! The directory holds `FORMAT`, `LOCK`, the shared log in `log/` and each state store in `spaces/NAME/`. If
//! acknowledged data is missing, opening fails and the caller decides how to recover.
//!
//! Start at [`RocksEngine::open`], then read `log` and `state_store`, which implement the traits.

mod checkpoint;
mod compact;
mod core;
mod disk;
mod env;
mod error;
mod generation;
mod install;
mod log;
mod merge;
mod options;
mod range_cache;
mod rewrite;
mod row_cache;
mod snapshot;
mod state_store;
mod stream_file;
mod threads;
mod wal;

pub use checkpoint::READ_BYTES_MAX;
pub use error::{DataPart, OpenError};
pub use log::{BATCH_BYTES_MAX, QUEUE_BYTES_MAX, QUEUE_LENGTH_MAX};
pub use options::{FatalErrorHandler, RocksOptions};
pub use rewrite::UnencryptedTable;
pub use state_store::{KEYSPACES_MAX, store_directory};

use crate::engine::{Engine, Log, StateStore};
use encryption::FileCipher;
use log::RocksLog;
use options::SharedResources;
use parking_lot::Mutex;
use state_store::RocksStateStore;
use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The format file's content for unencrypted data. The number changes whenever older releases cannot read the format.
const PLAIN_FORMAT: &str = "holdfast-storage 1\n";
/// The start of the format file for encrypted data; the fingerprint of the store key follows.
const ENCRYPTED_FORMAT_PREFIX: &str = "holdfast-storage 2 ";

/// The storage of one node.
pub struct RocksEngine {
    directory: PathBuf,
    shared: Arc<SharedResources>,
    log: Arc<RocksLog>,
    stores: Mutex<BTreeMap<String, RocksStateStore>>,
}

impl RocksEngine {
    /// Opens or creates a data directory and its log. Cuts off an interrupted last write; other damage is an error.
    pub fn open(directory: impl Into<PathBuf>, options: RocksOptions) -> Result<Self, OpenError> {
        let directory = directory.into();
        disk::create_directory(&directory)?;
        let lock = lock_directory(&directory)?;
        let contents = inspect(&directory, &options.cipher)?;
        let log_directory = directory.join("log");
        disk::create_directory(&log_directory)?;
        disk::create_directory(&directory.join("spaces"))?;
        let format = format_marker(&options.cipher);
        if contents == DirectoryContents::Plain && format != PLAIN_FORMAT {
            // Versions that know no encryption must refuse the data before the first file is encrypted.
            disk::replace_file(&directory.join("FORMAT"), &format)?;
        }
        let shared = Arc::new(SharedResources::new(options, lock));
        let log = Arc::new(RocksLog::open(&log_directory, shared.clone())?);
        // Written last: a directory with a format file but without a complete log counts as damaged.
        if contents == DirectoryContents::Empty {
            disk::replace_file(&directory.join("FORMAT"), &format)?;
        }
        Ok(Self { directory, shared, log, stores: Mutex::default() })
    }

    /// Returns the directories that contain databases.
    pub fn database_directories(&self) -> [PathBuf; 2] {
        ["log", "spaces"].map(|name| self.directory.join(name))
    }

    /// Returns the size of the tables of each keyspace in all open state stores, in bytes.
    pub fn keyspace_bytes(&self) -> BTreeMap<&'static str, u64> {
        let stores = self.stores.lock().clone();
        let mut sizes = BTreeMap::new();
        for store in stores.values() {
            let generation = store.generation();
            for name in store.keyspaces() {
                let size = generation.db.property_int_value_cf(&generation.family(name), "rocksdb.live-sst-files-size");
                *sizes.entry(*name).or_default() += size.ok().flatten().unwrap_or(0);
            }
        }
        sizes
    }

    /// Like [`Engine::state_store`], but the error names the damaged part.
    pub fn open_state_store(&self, name: &str, keyspaces: &[&'static str]) -> Result<Arc<dyn StateStore>, OpenError> {
        crate::name::validate(name)?;
        let mut stores = self.stores.lock();
        if let Some(existing) = stores.get(name) {
            if existing.keyspaces() != keyspaces {
                let message = "state store is open with other keyspaces";
                return Err(io::Error::new(io::ErrorKind::InvalidInput, message).into());
            }
            return Ok(Arc::new(existing.clone()));
        }
        let directory = state_store::store_directory(&self.directory, name);
        let store = RocksStateStore::open(directory, name, keyspaces, self.shared.clone())?;
        stores.insert(name.to_owned(), store.clone());
        Ok(Arc::new(store))
    }
}

impl Engine for RocksEngine {
    fn log(&self) -> Arc<dyn Log> {
        self.log.clone()
    }

    fn state_store(&self, name: &str, keyspaces: &[&'static str]) -> io::Result<Arc<dyn StateStore>> {
        Ok(self.open_state_store(name, keyspaces)?)
    }
}

fn lock_directory(directory: &Path) -> Result<File, OpenError> {
    let file = File::options().create(true).truncate(false).write(true).open(directory.join("LOCK"))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(OpenError::InUse),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

/// Checks the lock, format and key of a data directory as [`RocksEngine::open`] would, without changing anything.
pub fn check_directory(directory: &Path, cipher: &FileCipher) -> Result<(), OpenError> {
    if directory.join("LOCK").exists() {
        drop(lock_directory(directory)?);
    }
    inspect(directory, cipher).map(drop)
}

/// Returns whether the directory has encrypted data, which opens with its store key only.
pub fn is_encrypted(directory: &Path) -> io::Result<bool> {
    Ok(disk::read_small_file(&directory.join("FORMAT"))?
        .is_some_and(|marker| marker.starts_with(ENCRYPTED_FORMAT_PREFIX)))
}

/// The data in a directory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DirectoryContents {
    Empty,
    /// Data without encryption.
    Plain,
    /// Data whose new files are encrypted. Old ones may not be.
    Encrypted,
}

fn format_marker(cipher: &FileCipher) -> String {
    cipher.key().map_or_else(|| PLAIN_FORMAT.to_owned(), |key| format!("{ENCRYPTED_FORMAT_PREFIX}{}\n", key.id()))
}

/// Classifies the directory. Fails if its key is not given, if another version wrote it, or if its log is missing.
fn inspect(directory: &Path, cipher: &FileCipher) -> Result<DirectoryContents, OpenError> {
    let Some(format) = disk::read_small_file(&directory.join("FORMAT"))? else { return Ok(DirectoryContents::Empty) };
    let contents = match (format.strip_prefix(ENCRYPTED_FORMAT_PREFIX), cipher.key()) {
        (Some(_), None) => return Err(OpenError::MissingKey),
        (Some(expected_id), Some(key)) if expected_id.trim_end() != key.id() => {
            return Err(OpenError::WrongKey { wanted: expected_id.trim_end().to_owned(), given: key.id() });
        }
        (Some(_), Some(_)) => DirectoryContents::Encrypted,
        (None, _) if format == PLAIN_FORMAT => DirectoryContents::Plain,
        (None, _) => return Err(OpenError::UnsupportedFormat { found: format, expected: PLAIN_FORMAT }),
    };
    let log = directory.join("log");
    if !log.join("CURRENT").exists() {
        let detail = format!("{} is missing or incomplete", log.display());
        return Err(OpenError::Damaged { part: DataPart::Log, detail });
    }
    Ok(contents)
}

#[cfg(test)]
#[path = "tests.rs"]
#[expect(clippy::duplicate_mod, reason = "the same tests for encrypted data")]
mod encrypted;
#[cfg(test)]
mod tests;
