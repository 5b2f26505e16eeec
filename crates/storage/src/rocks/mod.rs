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
mod space;
mod stream_file;
mod threads;
mod wal;

pub use checkpoint::READ_BYTES_MAX;
pub use error::{OpenError, Part};
pub use log::{BATCH_BYTES_MAX, QUEUE_BYTES_MAX, QUEUE_LENGTH_MAX};
pub use options::{OnFatal, Options};
pub use rewrite::PlainTable;
pub use space::{KEYSPACES_MAX, directory_of};

use crate::engine::{Engine, Log, StateStore};
use encryption::FileCipher;
use log::RocksLog;
use options::Shared;
use parking_lot::Mutex;
use space::RocksSpace;
use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The format file's content for unencrypted data. The number changes whenever older releases cannot read the format.
const PLAIN_FORMAT: &str = "holdfast-storage 1\n";
/// The start of the format file for encrypted data; the fingerprint of the store key follows.
const ENCRYPTED: &str = "holdfast-storage 2 ";

/// The storage of one node.
pub struct RocksEngine {
    directory: PathBuf,
    shared: Arc<Shared>,
    log: Arc<RocksLog>,
    spaces: Mutex<BTreeMap<String, RocksSpace>>,
}

impl RocksEngine {
    /// Opens or creates a data directory and its log. Cuts off an interrupted last write; other damage is an error.
    pub fn open(directory: impl Into<PathBuf>, options: Options) -> Result<Self, OpenError> {
        let directory = directory.into();
        disk::create_directory(&directory)?;
        let lock = lock(&directory)?;
        let found = inspect(&directory, &options.files)?;
        let log_directory = directory.join("log");
        disk::create_directory(&log_directory)?;
        disk::create_directory(&directory.join("spaces"))?;
        let format = format(&options.files);
        if found == Contents::Plain && format != PLAIN_FORMAT {
            // Versions that know no encryption must refuse the data before the first file is encrypted.
            disk::replace_file(&directory.join("FORMAT"), &format)?;
        }
        let shared = Arc::new(Shared::new(options, lock));
        let log = Arc::new(RocksLog::open(&log_directory, shared.clone())?);
        // Written last: a directory with a format file but without a complete log counts as damaged.
        if found == Contents::Nothing {
            disk::replace_file(&directory.join("FORMAT"), &format)?;
        }
        Ok(Self { directory, shared, log, spaces: Mutex::default() })
    }

    /// Returns the directories that contain databases.
    pub fn folders(&self) -> [PathBuf; 2] {
        ["log", "spaces"].map(|name| self.directory.join(name))
    }

    /// Returns the size of the tables of each keyspace in all open state stores, in bytes.
    pub fn keyspace_bytes(&self) -> BTreeMap<&'static str, u64> {
        let spaces = self.spaces.lock().clone();
        let mut sizes = BTreeMap::new();
        for space in spaces.values() {
            let generation = space.generation();
            for name in space.keyspaces() {
                let size = generation.db.property_int_value_cf(&generation.family(name), "rocksdb.live-sst-files-size");
                *sizes.entry(*name).or_default() += size.ok().flatten().unwrap_or(0);
            }
        }
        sizes
    }

    /// Like [`Engine::space`], but the error names the damaged part.
    pub fn open_space(&self, name: &str, keyspaces: &[&'static str]) -> Result<Arc<dyn StateStore>, OpenError> {
        crate::name::check(name)?;
        let mut spaces = self.spaces.lock();
        if let Some(open) = spaces.get(name) {
            if open.keyspaces() != keyspaces {
                let message = "state store is open with other keyspaces";
                return Err(io::Error::new(io::ErrorKind::InvalidInput, message).into());
            }
            return Ok(Arc::new(open.clone()));
        }
        let directory = space::directory_of(&self.directory, name);
        let space = RocksSpace::open(directory, name, keyspaces, self.shared.clone())?;
        spaces.insert(name.to_owned(), space.clone());
        Ok(Arc::new(space))
    }
}

impl Engine for RocksEngine {
    fn log(&self) -> Arc<dyn Log> {
        self.log.clone()
    }

    fn space(&self, name: &str, keyspaces: &[&'static str]) -> io::Result<Arc<dyn StateStore>> {
        Ok(self.open_space(name, keyspaces)?)
    }
}

fn lock(directory: &Path) -> Result<File, OpenError> {
    let file = File::options().create(true).truncate(false).write(true).open(directory.join("LOCK"))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(OpenError::InUse),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

/// Checks the lock, format and key of a data directory as [`RocksEngine::open`] would, without changing anything.
pub fn look(directory: &Path, files: &FileCipher) -> Result<(), OpenError> {
    if directory.join("LOCK").exists() {
        drop(lock(directory)?);
    }
    inspect(directory, files).map(drop)
}

/// Returns whether the directory has encrypted data, which opens with its store key only.
pub fn is_encrypted(directory: &Path) -> io::Result<bool> {
    Ok(disk::read_small(&directory.join("FORMAT"))?.is_some_and(|found| found.starts_with(ENCRYPTED)))
}

/// The data in a directory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contents {
    Nothing,
    /// Data without encryption.
    Plain,
    /// Data whose new files are encrypted. Old ones may not be.
    Encrypted,
}

fn format(files: &FileCipher) -> String {
    files.key().map_or_else(|| PLAIN_FORMAT.to_owned(), |key| format!("{ENCRYPTED}{}\n", key.id()))
}

/// Classifies the directory. Fails if its key is not given, if another version wrote it, or if its log is missing.
fn inspect(directory: &Path, files: &FileCipher) -> Result<Contents, OpenError> {
    let Some(format) = disk::read_small(&directory.join("FORMAT"))? else { return Ok(Contents::Nothing) };
    let found = match (format.strip_prefix(ENCRYPTED), files.key()) {
        (Some(_), None) => return Err(OpenError::Locked),
        (Some(wanted), Some(key)) if wanted.trim_end() != key.id() => {
            return Err(OpenError::OtherKey { wanted: wanted.trim_end().to_owned(), given: key.id() });
        }
        (Some(_), Some(_)) => Contents::Encrypted,
        (None, _) if format == PLAIN_FORMAT => Contents::Plain,
        (None, _) => return Err(OpenError::Format { found: format, expected: PLAIN_FORMAT }),
    };
    let log = directory.join("log");
    if !log.join("CURRENT").exists() {
        let detail = format!("{} is missing or incomplete", log.display());
        return Err(OpenError::Damaged { part: Part::Log, detail });
    }
    Ok(found)
}

#[cfg(test)]
#[path = "tests.rs"]
#[expect(clippy::duplicate_mod, reason = "the same tests for encrypted data")]
mod encrypted;
#[cfg(test)]
mod tests;
