//! RocksDB settings: bounded memory, durability of the log, and the handling of fatal errors.

use super::env;
use super::range_cache::RangeCache;
use encryption::FileCipher;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, Env, LogLevel, LruCacheOptions,
    WriteBufferManager,
};
use std::fs::File;
use std::io;
use std::sync::{Arc, OnceLock};

/// Callback for a fatal disk error, with the reason. Called at most once.
///
/// It should end the process. If it returns, every later write fails.
pub type FatalErrorHandler = Box<dyn Fn(String) + Send + Sync>;

/// Settings of an engine.
pub struct RocksOptions {
    /// Size of the block cache that the log and all state stores share.
    pub cache_bytes: usize,
    /// Limit on unflushed writes of all state stores together. At the bound the store being written to is flushed.
    pub write_buffers_bytes: usize,
    /// Limit on unflushed writes of one keyspace. At the bound its state store is flushed.
    pub memtable_bytes: usize,
    /// Size of a memtable of the log. There are two: one takes writes while the other is flushed.
    pub log_memtable_bytes: usize,
    /// Maximum number of open files per database.
    pub open_files_max: i32,
    /// The key that encrypts the files, if there is one.
    pub cipher: FileCipher,
    pub on_fatal: FatalErrorHandler,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self {
            cache_bytes: 64 << 20,
            write_buffers_bytes: 48 << 20,
            memtable_bytes: 8 << 20,
            log_memtable_bytes: 16 << 20,
            open_files_max: 256,
            cipher: FileCipher::plain(),
            on_fatal: Box::new(abort),
        }
    }
}

/// The default callback. Aborts, since after a failed `fsync` the kernel's view of a file and the disk may differ.
fn abort(reason: String) {
    eprintln!("holdfast: {}: {reason}", operator_message(&reason));
    std::process::abort();
}

fn operator_message(reason: &str) -> &'static str {
    if reason.contains("No space left") {
        return "the disk is full, this node stops; it has everything it acknowledged: make room and start it again";
    }
    "the disk can no longer be trusted, this node stops"
}

/// State shared by all databases of an engine.
pub(super) struct SharedResources {
    pub(super) options: RocksOptions,
    block_cache: Cache,
    pub(super) range_cache: Arc<RangeCache>,
    write_buffers: WriteBufferManager,
    /// The environment that encrypts files; `None` without a key.
    env: Option<Env>,
    fatal_error: OnceLock<String>,
    /// Holds the lock on the data directory until the last handle is dropped.
    _lock: File,
}

/// Size of a block of rows, the unit of compression.
const BLOCK_BYTES: usize = 16 << 10;
/// The keyspace with records, which are read one by one in any order. Each read decompresses a whole block, which LZ4
/// does several times faster than Zstandard.
pub(super) const RECORDS_KEYSPACE: &str = "data";
/// The keyspace with index entries, which are read at random too. Its name is part of the stored format.
const INDEXES_KEYSPACE: &str = "duty";
/// The keyspace with the positions of a group, which every request reads.
pub(super) const POSITIONS_KEYSPACE: &str = "meta";
/// The keyspaces that have a row cache, each with its number of slots.
pub(super) const CACHED_KEYSPACES: [(&str, usize); 3] =
    [(RECORDS_KEYSPACE, 16 << 10), (INDEXES_KEYSPACE, 1 << 10), (POSITIONS_KEYSPACE, 1 << 10)];
/// Size of a block in the keyspaces that are read at random.
const SMALL_BLOCK_BYTES: usize = 4 << 10;
/// The keyspace with the hashes of Merkle trees, which do not compress.
const HASHES_KEYSPACE: &str = "audit_node";
/// Keeps the levels of the Merkle tree, the first byte of each key, in separate files. Otherwise each flush would overlap
/// the ones before it, and old hashes would be written again and again.
const SPLIT_BY_LEVEL: &str = "sst_partitioner_factory={id=SstPartitionerFixedPrefixFactory;length=1}";
/// The keyspaces of audit logs. They grow at their end for years, and are read in order, so they need no bloom filters.
pub(super) const AUDIT_KEYSPACES: [&str; 3] = ["audit_leaf", "audit_detail", HASHES_KEYSPACE];
/// Size of a block of entries or their values. Zstandard builds its tables anew for each block.
const LARGE_BLOCK_BYTES: usize = 64 << 10;
/// The size of level 1, except in [`RECORDS_KEYSPACE`], where an extra level would slow reads down. It is small because a
/// compaction of a few flushes may rewrite all of it: logs grow at the end of each partition.
const FIRST_LEVEL_BYTES: u64 = 32 << 20;
/// The size of the files in level 1, and the factor by which that size grows with each later level, so that there are
/// few files.
pub(super) const FIRST_LEVEL_FILE_BYTES: u64 = 8 << 20;
const FILE_SIZE_MULTIPLIER: i32 = 4;
/// The level of Zstandard. The default of 3 takes half of the time of a compaction.
const ZSTD_LEVEL: i32 = 1;
/// RocksDB's default for a setting that only zlib has.
const WINDOW_BITS: i32 = -14;
/// The size of a memtable's bloom filter, as a share of the memtable.
const MEMTABLE_FILTER_SHARE: f64 = 0.01;
/// The number of the cache's shards, each with its own lock, as a power of two.
const CACHE_SHARD_BITS: i32 = 2;
/// The range cache's capacity is the block cache's divided by this, and comes on top of it.
const RANGE_CACHE_DIVISOR: usize = 4;
/// Small, so that a rarely used keyspace does not allocate a megabyte.
const ARENA_BLOCK_BYTES: usize = 64 << 10;
/// Size of the write-ahead log at which its memtable is flushed and the log file removed.
const WAL_BYTES_MAX: u64 = 64 << 20;
/// The number of flushes of the log between two compactions. Each flush overlaps all groups, so a compaction rewrites
/// the whole log; after this many, most of their entries are purged and are not written again.
const LOG_FLUSHES_PER_COMPACTION: i32 = 32;
/// So large that the log has one level below its flushes, and that their size starts no compaction.
const LOG_LEVEL_BYTES: u64 = 2 << 30;
/// Maximum size of RocksDB's own info log.
const INFO_LOG_BYTES_MAX: usize = 1 << 20;

/// Returns a cache with few shards, so that the unpartitioned bloom filter of an old file fits into one shard.
fn new_block_cache(bytes: usize) -> Cache {
    let mut options = LruCacheOptions::default();
    options.set_capacity(bytes);
    options.set_num_shard_bits(CACHE_SHARD_BITS);
    Cache::new_lru_cache_opts(&options)
}

impl SharedResources {
    pub(super) fn new(options: RocksOptions, lock: File) -> Self {
        super::threads::start();
        Self {
            block_cache: new_block_cache(options.cache_bytes),
            range_cache: Arc::new(RangeCache::new(options.cache_bytes / RANGE_CACHE_DIVISOR)),
            write_buffers: WriteBufferManager::new_write_buffer_manager(options.write_buffers_bytes, false),
            env: options.cipher.key().map(env::encrypted_env),
            options,
            fatal_error: OnceLock::new(),
            _lock: lock,
        }
    }

    /// Stops all writes after a fatal error: calls the callback once and makes every later [`SharedResources::check_healthy`] fail.
    pub(super) fn fail(&self, reason: String) {
        if self.fatal_error.set(reason.clone()).is_ok() {
            tracing::error!(reason, "{}", operator_message(&reason));
            (self.options.on_fatal)(reason);
        }
    }

    /// Returns an error after a fatal disk error, when writes can no longer be made or acknowledged.
    pub(super) fn check_healthy(&self) -> io::Result<()> {
        self.fatal_error.get().map_or(Ok(()), |reason| Err(io::Error::other(format!("the disk failed: {reason}"))))
    }

    fn base_options(&self) -> rocksdb::Options {
        let mut options = rocksdb::Options::default();
        if let Some(env) = &self.env {
            options.set_env(env);
        }
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        options.set_paranoid_checks(true);
        options.set_max_open_files(self.options.open_files_max);
        options.set_max_background_jobs(2);
        // Each database has one writer.
        options.set_allow_concurrent_memtable_write(false);
        options.set_bytes_per_sync(1 << 20);
        options.set_arena_block_size(ARENA_BLOCK_BYTES);
        options.set_keep_log_file_num(2);
        options.set_max_log_file_size(INFO_LOG_BYTES_MAX);
        options.set_log_level(LogLevel::Warn);
        // Without these an idle node would keep writing statistics.
        options.set_stats_dump_period_sec(0);
        options.set_stats_persist_period_sec(0);
        options.set_level_compaction_dynamic_level_bytes(true);
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_block_based_table_factory(&self.bloom_table_options(BLOCK_BYTES));
        options
    }

    fn table_options(&self, block_bytes: usize) -> BlockBasedOptions {
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(&self.block_cache);
        table.set_block_size(block_bytes);
        table.set_cache_index_and_filter_blocks(true);
        table.set_pin_l0_filter_and_index_blocks_in_cache(true);
        table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        table.set_metadata_block_size(block_bytes.min(BLOCK_BYTES));
        table.set_pin_top_level_index_and_filter(true);
        table
    }

    fn bloom_table_options(&self, block_bytes: usize) -> BlockBasedOptions {
        let mut table = self.table_options(block_bytes);
        table.set_bloom_filter(10.0, false);
        // The filter of a large file would be larger than a shard of the cache, and be read again for each row.
        table.set_partition_filters(true);
        table
    }

    /// Returns the options of the shared log: acknowledged writes are on disk, and damage is never repaired silently.
    pub(super) fn log_options(&self) -> rocksdb::Options {
        let mut options = self.base_options();
        options.set_write_buffer_size(self.options.log_memtable_bytes);
        options.set_max_write_buffer_number(2);
        options.set_max_total_wal_size(WAL_BYTES_MAX);
        options.set_level_zero_file_num_compaction_trigger(LOG_FLUSHES_PER_COMPACTION);
        options.set_level_zero_slowdown_writes_trigger(LOG_FLUSHES_PER_COMPACTION + 16);
        options.set_level_zero_stop_writes_trigger(LOG_FLUSHES_PER_COMPACTION + 32);
        options.set_max_bytes_for_level_base(LOG_LEVEL_BYTES);
        options.set_wal_recovery_mode(DBRecoveryMode::AbsoluteConsistency);
        options.set_track_and_verify_wals_in_manifest(true);
        options
    }

    /// Returns the options of a state store: writes become durable with a flush, which covers all keyspaces or none.
    ///
    /// The log does not count towards the shared limit on write buffers. Otherwise a busy state store would cause
    /// constant flushes of the log's small memtable.
    pub(super) fn store_options(&self) -> rocksdb::Options {
        let mut options = self.base_options();
        options.set_write_buffer_size(self.options.memtable_bytes);
        options.set_max_write_buffer_number(3);
        options.set_write_buffer_manager(&self.write_buffers);
        options.set_atomic_flush(true);
        options
    }

    /// Returns the options of a keyspace in a state store with these options.
    pub(super) fn keyspace_options(&self, store_options: &rocksdb::Options, name: &str) -> rocksdb::Options {
        let mut options = store_options.clone();
        let is_read_at_random = [RECORDS_KEYSPACE, INDEXES_KEYSPACE].contains(&name);
        if is_read_at_random {
            options.set_block_based_table_factory(&self.bloom_table_options(SMALL_BLOCK_BYTES));
        }
        if name == RECORDS_KEYSPACE {
            // Creating a record first looks up a key that does not exist; the filter makes that miss cheap.
            options.set_memtable_whole_key_filtering(true);
            options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_SHARE);
        } else {
            options.set_max_bytes_for_level_base(FIRST_LEVEL_BYTES);
            options.set_target_file_size_base(FIRST_LEVEL_FILE_BYTES);
            options.set_target_file_size_multiplier(FILE_SIZE_MULTIPLIER);
        }
        if AUDIT_KEYSPACES.contains(&name) {
            let block_bytes = if name == HASHES_KEYSPACE { BLOCK_BYTES } else { LARGE_BLOCK_BYTES };
            options.set_block_based_table_factory(&self.table_options(block_bytes));
        }
        if name == HASHES_KEYSPACE {
            options.set_compression_type(DBCompressionType::None);
            options = options.get_options_from_string(SPLIT_BY_LEVEL).expect("RocksDB has this option");
        } else if !is_read_at_random {
            options.set_bottommost_compression_type(DBCompressionType::Zstd);
            // Not for keyspaces with LZ4, for which a level means its slow variant, LZ4HC.
            options.set_bottommost_compression_options(WINDOW_BITS, ZSTD_LEVEL, 0, 0, true);
        }
        options
    }
}
