//! One database directory of a state store. Installing a checkpoint creates a new generation beside the current one and
//! then updates the pointer file.
//!
//! Invariant: the pointer file only ever names a complete database, and is replaced atomically. After a crash a store
//! has either its old or its new content.

use super::disk::{self, DirectoryGuard};
use super::error::{DataPart, OpenError, io_error};
use super::options::{CACHED_KEYSPACES, SharedResources};
use super::range_cache::{DatabaseId, RangeCache};
use super::row_cache::RowCache;
use super::stream_file::StreamFile;
use crate::engine::FileMeta;
use encryption::FileCipher;
use parking_lot::Mutex;
use rocksdb::{BoundColumnFamily, ColumnFamilyDescriptor, DB, Range};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The file in a state store's directory that names the current generation. Each generation also has RocksDB's own
/// `CURRENT`, which exists once its database is complete.
const POINTER_FILE: &str = "CURRENT";
pub(super) const GENERATION_PREFIX: &str = "generation-";
/// Prefix of checkpoint directories. They are removed on drop, or at the next start after a crash.
pub(super) const CHECKPOINT_PREFIX: &str = "checkpoint-";
/// Buffer size for hashing a file.
const HASH_BUFFER_BYTES: usize = 256 << 10;
/// The number of levels of a database.
const LEVELS: u8 = 7;

static NEXT_DATABASE_ID: AtomicU64 = AtomicU64::new(0);

/// An open database. Its directory is removed on drop once a newer generation has replaced it.
pub(super) struct Generation {
    // Field order matters: the database must close before its directory is removed.
    pub(super) db: DB,
    pub(super) directory: DirectoryGuard,
    pub(super) number: u64,
    pub(super) row_caches: [RowCache; CACHED_KEYSPACES.len()],
    /// The node's projection cache, which covers only the first of the cached keyspaces.
    pub(super) range_cache: Arc<RangeCache>,
    pub(super) database_id: DatabaseId,
    /// Held during a write, because the range cache relies on writes finishing in the order in which they start.
    pub(super) write_lock: Mutex<()>,
    /// The large ranges that were deleted and not compacted yet: the end of each, by keyspace and first key.
    pub(super) deleted_ranges: Mutex<BTreeMap<(&'static str, Vec<u8>), Vec<u8>>>,
    /// Cached digests of immutable files, by name and size.
    digests: Mutex<BTreeMap<(String, u64), [u8; 32]>>,
}

impl Drop for Generation {
    fn drop(&mut self) {
        self.range_cache.clear(self.database_id);
    }
}

impl Generation {
    /// Opens a directory. It is removed on drop unless the caller keeps it.
    pub(super) fn open(
        directory: DirectoryGuard,
        number: u64,
        keyspaces: &[&'static str],
        part: &DataPart,
        shared: &SharedResources,
    ) -> Result<Self, OpenError> {
        Self::open_with_mode(false, directory, number, keyspaces, part, shared)
    }

    pub(super) fn open_frozen(
        directory: DirectoryGuard,
        keyspaces: &[&'static str],
        part: &DataPart,
        shared: &SharedResources,
    ) -> Result<Self, OpenError> {
        Self::open_with_mode(true, directory, 0, keyspaces, part, shared)
    }

    fn open_with_mode(
        is_frozen: bool,
        directory: DirectoryGuard,
        number: u64,
        keyspaces: &[&'static str],
        part: &DataPart,
        shared: &SharedResources,
    ) -> Result<Self, OpenError> {
        let options = shared.store_options();
        let mut names: Vec<String> = vec!["default".to_owned()];
        if directory.path().join("CURRENT").exists() {
            names = DB::list_cf(&options, directory.path())
                .map_err(|error| OpenError::from_rocksdb(part.clone(), error))?;
        }
        // RocksDB must open every column family on disk, also those that are not in `keyspaces`.
        let unknown = names.iter().filter(|name| !keyspaces.contains(&name.as_str()));
        let family_names = keyspaces.iter().copied().chain(unknown.map(String::as_str));
        let families =
            family_names.map(|name| ColumnFamilyDescriptor::new(name, shared.keyspace_options(&options, name)));
        let opened = if is_frozen {
            DB::open_cf_descriptors_read_only(&options, directory.path(), families, false)
        } else {
            DB::open_cf_descriptors(&options, directory.path(), families)
        };
        let db = opened.map_err(|error| OpenError::from_rocksdb(part.clone(), error))?;
        Ok(Self {
            db,
            directory,
            number,
            row_caches: CACHED_KEYSPACES.map(|(_, slots)| RowCache::new(slots)),
            range_cache: Arc::clone(&shared.range_cache),
            database_id: NEXT_DATABASE_ID.fetch_add(1, Relaxed),
            write_lock: Mutex::default(),
            digests: Mutex::default(),
            deleted_ranges: Mutex::default(),
        })
    }

    pub(super) fn family(&self, name: &str) -> Arc<BoundColumnFamily<'_>> {
        self.db.cf_handle(name).expect("every keyspace was opened")
    }

    pub(super) fn get(&self, keyspace: &str, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let pinned = self.db.get_pinned_cf(&self.family(keyspace), key).map_err(io_error)?;
        Ok(pinned.map(|value| value.to_vec()))
    }

    /// Returns the digest of a file of this generation, or of a hard link to one.
    pub(super) fn digest(&self, path: &Path, name: &str, size_bytes: u64, cipher: &FileCipher) -> io::Result<[u8; 32]> {
        if !is_immutable(name) {
            return digest_file(path, cipher);
        }
        let key = (name.to_owned(), size_bytes);
        if let Some(cached) = self.digests.lock().get(&key) {
            return Ok(*cached);
        }
        let digest = digest_file(path, cipher)?;
        self.digests.lock().insert(key, digest);
        Ok(digest)
    }

    /// Caches the digests of files that were hashed while they were received.
    pub(super) fn cache_digests(&self, files: &[FileMeta]) {
        let immutable = files.iter().filter(|file| is_immutable(&file.name));
        self.digests.lock().extend(immutable.map(|file| ((file.name.clone(), file.size_bytes), file.digest)));
    }

    /// Removes cached digests of files that no longer exist.
    pub(super) fn retain_digests(&self, names: &[String]) {
        self.digests.lock().retain(|(name, _), _| names.contains(name));
    }
}

/// Returns whether a file never changes: table files are written once, and a directory never reuses their numbers.
pub(super) fn is_immutable(name: &str) -> bool {
    name.ends_with(".sst")
}

/// Returns the digest of a file's content, which is the same on every node.
pub(super) fn digest_file(path: &Path, cipher: &FileCipher) -> io::Result<[u8; 32]> {
    let file = StreamFile::open(path, cipher)?;
    let mut offset = 0;
    let mut hasher = blake3::Hasher::new();
    let mut bytes = vec![0; HASH_BUFFER_BYTES];
    loop {
        let length = file.read_at(&mut bytes, offset)?;
        if length == 0 {
            return Ok(*hasher.finalize().as_bytes());
        }
        hasher.update(&bytes[..length]);
        offset += length as u64;
    }
}

pub(super) fn directory_path(store_directory: &Path, number: u64) -> PathBuf {
    store_directory.join(format!("{GENERATION_PREFIX}{number:08}"))
}

/// Makes a generation the current one.
pub(super) fn set_current(store_directory: &Path, number: u64) -> io::Result<()> {
    disk::replace_file(&store_directory.join(POINTER_FILE), &format!("{number}\n"))
}

/// Returns the current generation, or `None` for a new state store. Removes other directories left by a crash.
pub(super) fn recover_current(store_directory: &Path, part: &DataPart) -> Result<Option<u64>, OpenError> {
    let damaged = |detail: String| OpenError::Damaged { part: part.clone(), detail };
    let number = match disk::read_small_file(&store_directory.join(POINTER_FILE))? {
        None => None,
        Some(text) => {
            let number = text.strip_suffix('\n').and_then(|number| number.parse::<u64>().ok());
            Some(number.ok_or_else(|| damaged(format!("{POINTER_FILE} contains {text:?}")))?)
        }
    };
    let current_path = number.map(|number| directory_path(store_directory, number));
    if let Some(current_path) = &current_path
        && !current_path.join("CURRENT").exists()
    {
        return Err(damaged(format!("{} is missing or incomplete", current_path.display())));
    }
    for name in disk::list_names(store_directory)? {
        let path = store_directory.join(&name);
        let is_managed = name.starts_with(GENERATION_PREFIX) || name.starts_with(CHECKPOINT_PREFIX);
        if !is_managed || Some(&path) == current_path.as_ref() {
            continue;
        }
        let has_rows = || disk::list_names(&path).map(|files| files.iter().any(|file| is_immutable(file)));
        // Without a pointer, only an empty generation can be left by a crash; one with tables has lost its pointer.
        if current_path.is_none() && name.starts_with(GENERATION_PREFIX) && has_rows()? {
            return Err(damaged(format!("{name} has data, but {POINTER_FILE} is missing")));
        }
        drop(DirectoryGuard::new(path));
    }
    Ok(number)
}

/// Estimates the uncompressed size of a range in the tables, from their indexes.
pub(super) fn estimate_range_bytes(generation: &Generation, name: &str, from: &[u8], to: &[u8]) -> u64 {
    let family = generation.family(name);
    let stored: u64 = generation.db.get_approximate_sizes_cf(&family, &[Range::new(from, to)]).into_iter().sum();
    let ratio = |level: u8| {
        let property = format!("rocksdb.compression-ratio-at-level{level}");
        generation.db.property_value_cf(&family, property.as_str()).ok()??.parse::<f64>().ok()
    };
    (stored as f64 * (0..LEVELS).filter_map(ratio).fold(1.0, f64::max)) as u64
}
