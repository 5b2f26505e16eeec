//! Tests of the RocksDB engine. They are compiled twice: as `tests` without encryption, and as `encrypted` with it.

use super::*;
use crate::suite::{self, Fixture};
use std::fs;
use tempfile::TempDir;

fn cipher() -> FileCipher {
    if module_path!().ends_with("encrypted") { encryption::testing::file_cipher(1) } else { FileCipher::plain() }
}

fn options() -> RocksOptions {
    RocksOptions { cipher: cipher(), ..RocksOptions::default() }
}

struct RocksFixture {
    engine: Option<RocksEngine>,
    directory: TempDir,
}

impl RocksFixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), options()).unwrap();
        Self { engine: Some(engine), directory }
    }
}

impl Fixture for RocksFixture {
    type Engine = RocksEngine;
    fn engine(&self) -> &RocksEngine {
        self.engine.as_ref().unwrap()
    }
    fn sync(&self) {}
    fn restart(&mut self) {
        self.engine = None;
        self.engine = Some(RocksEngine::open(self.directory.path(), options()).unwrap());
    }
}

#[test]
fn rocks_engine_passes_conformance_suite() {
    suite::check_all(RocksFixture::new);
}

use crate::suite::{append, commit};
use crate::{Batch, Keyspace, LogWrite};
use model::GroupId;
use std::sync::mpsc;

const GROUP: GroupId = GroupId::new(1);
const DATA: Keyspace = Keyspace(0);

fn open(directory: &Path) -> Result<RocksEngine, OpenError> {
    RocksEngine::open(directory, options())
}

fn put_rows(store: &dyn StateStore, rows: u32) {
    let mut batch = Batch::default();
    for row in 0..rows {
        batch.put(DATA, row.to_be_bytes(), format!("value {row}"));
    }
    store.write(batch).unwrap();
}

/// Returns the last file in name order with this extension.
fn last_file(directory: &Path, extension: &str) -> PathBuf {
    let names = disk::list_names(directory).unwrap();
    directory.join(names.iter().rfind(|name| name.ends_with(extension)).expect("there is such a file"))
}

/// Flips a bit in a file's content, after its key page.
fn flip_bit(path: &Path, offset: impl FnOnce(usize) -> usize) {
    let mut bytes = fs::read(path).unwrap();
    let start = stream_file::decrypt_file(&bytes, &cipher()).unwrap().1;
    let offset = start + offset(bytes.len() - start);
    bytes[offset] ^= 0x10;
    fs::write(path, bytes).unwrap();
}

/// Returns a closed data directory whose log has the entries 1 to 100, each from its own batch.
fn closed_log() -> RocksFixture {
    let mut fixture = RocksFixture::new();
    for index in 1..=100 {
        commit(&fixture, vec![append(GROUP, index..=index)]).unwrap();
    }
    fixture.engine = None;
    fixture
}

fn bounds(engine: &RocksEngine) -> Option<(u64, u64)> {
    engine.log().bounds(GROUP).unwrap()
}

#[test]
fn torn_wal_write_is_truncated_and_log_stays_writable() {
    let mut fixture = closed_log();
    for (cut, last) in [(3, 99), (1, 98)] {
        let wal = last_file(&fixture.directory.path().join("log"), ".log");
        let file = File::options().write(true).open(&wal).unwrap();
        file.set_len(file.metadata().unwrap().len() - cut).unwrap();
        fixture.restart();
        assert_eq!(bounds(fixture.engine()), Some((1, last)));
        // The next write goes to a new file; the next round tears that one.
        commit(&fixture, vec![append(GROUP, last + 1..=last + 1)]).unwrap();
        commit(&fixture, vec![LogWrite::TruncateAfter { group: GROUP, after: Some(last - 1) }]).unwrap();
        commit(&fixture, vec![append(GROUP, last..=last)]).unwrap();
        fixture.engine = None;
    }
}

// Invariant (durability): Damaged log data is reported, never read as data or as the end of the log.
#[test]
fn flipped_wal_bit_is_reported_as_damage() {
    let offsets: [fn(usize) -> usize; 5] =
        [|_| 0, |_| 4, |length| length / 2, |length| length - 1, |length| length - 40];
    for offset in offsets {
        let fixture = closed_log();
        flip_bit(&last_file(&fixture.directory.path().join("log"), ".log"), offset);
        for _ in 0..2 {
            let error = open(fixture.directory.path()).err().expect("the damage is noticed");
            assert!(matches!(error, OpenError::Damaged { part: DataPart::Log, .. }), "{error}");
        }
    }
}

#[test]
fn corrupt_last_log_entry_is_reported_as_damage() {
    let mut fixture = RocksFixture::new();
    commit(&fixture, vec![append(GROUP, 1..=3)]).unwrap();
    let wal = last_file(&fixture.directory.path().join("log"), ".log");
    let crashed = fs::read(&wal).unwrap();
    fixture.engine = None;
    let end = fs::read(&wal).unwrap().len();
    assert_eq!(crashed.len() > end, cipher().key().is_some(), "an encrypted log is prefilled until it is closed");
    let mut damaged = crashed.clone();
    damaged[end - 5] ^= 1;
    fs::write(&wal, damaged).unwrap();
    assert!(matches!(open(fixture.directory.path()), Err(OpenError::Damaged { part: DataPart::Log, .. })));
    fs::write(&wal, crashed).unwrap();
    fixture.restart();
    assert_eq!(bounds(fixture.engine()), Some((1, 3)));
}

#[test]
fn corrupt_key_page_is_reported_as_damage() {
    // These tests run with and without encryption, and only an encrypted log has a key.
    if cipher().key().is_none() {
        return;
    }
    let corruptions: [fn(&mut [u8]); 4] =
        [|page| page[0] ^= 1, |page| page[40] ^= 1, |page| page[..512].fill(0x35), |page| page.fill(0)];
    for corrupt in corruptions {
        let fixture = closed_log();
        let path = last_file(&fixture.directory.path().join("log"), ".log");
        let mut bytes = fs::read(&path).unwrap();
        corrupt(&mut bytes[..stream_file::KEY_PAGE_BYTES]);
        fs::write(&path, &bytes).unwrap();
        let error = open(fixture.directory.path()).err().expect("the damage is noticed");
        assert!(matches!(error, OpenError::Damaged { part: DataPart::Log, .. }), "{error}");
        assert_eq!(fs::read(&path).unwrap(), bytes, "nothing is cut off");
    }
}

#[test]
fn flipped_bit_in_log_sst_file_is_reported() {
    let fixture = RocksFixture::new();
    commit(&fixture, vec![append(GROUP, 1..=2000)]).unwrap();
    let directory = fixture.directory.path().to_owned();
    let RocksFixture { engine, directory: _directory } = fixture;
    drop(engine);
    // Opening the log moves the write-ahead log into a table.
    drop(open(&directory).unwrap());
    flip_bit(&last_file(&directory.join("log"), ".sst"), |length| length / 4);
    match open(&directory) {
        Ok(engine) => {
            let error = engine.log().entries(GROUP, 1, 2001, usize::MAX).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
        }
        Err(error) => assert!(matches!(error, OpenError::Damaged { part: DataPart::Log, .. }), "{error}"),
    }
}

#[test]
fn missing_log_database_is_reported_as_damage() {
    let fixture = closed_log();
    let log = fixture.directory.path().join("log");
    fs::rename(log.join("CURRENT"), log.join("gone")).unwrap();
    assert!(matches!(open(fixture.directory.path()), Err(OpenError::Damaged { part: DataPart::Log, .. })));
    fs::remove_dir_all(log).unwrap();
    assert!(matches!(open(fixture.directory.path()), Err(OpenError::Damaged { part: DataPart::Log, .. })));
}

#[test]
fn corruption_of_one_raft_groups_state_does_not_affect_other_groups() {
    type Corruption = fn(&Path);
    let corruptions: [Corruption; 4] = [
        |store| fs::remove_file(store.join("CURRENT")).unwrap(),
        |store| fs::write(store.join("CURRENT"), "7\n").unwrap(),
        |store| fs::remove_file(last_file(&store.join("generation-00000001"), ".sst")).unwrap(),
        |store| fs::write(store.join("generation-00000001/CURRENT"), "MANIFEST-999999\n").unwrap(),
    ];
    for (number, corrupt) in corruptions.into_iter().enumerate() {
        let mut fixture = RocksFixture::new();
        for name in ["g0", "g1"] {
            let store = fixture.engine().state_store(name, &["data"]).unwrap();
            put_rows(&*store, 100);
            store.flush().unwrap();
        }
        fixture.engine = None;
        corrupt(&state_store::store_directory(fixture.directory.path(), "g0"));
        fixture.restart();
        let error = fixture.engine().open_state_store("g0", &["data"]).err().expect("the damage is noticed");
        let OpenError::Damaged { part, .. } = &error else { panic!("corruption {number}: {error}") };
        assert_eq!(*part, DataPart::StateStore("g0".into()));
        let store = fixture.engine().state_store("g1", &["data"]).unwrap();
        assert_eq!(suite::all_rows(&*store, DATA).len(), 100);
    }
}

#[test]
fn flipped_bit_in_state_store_is_reported() {
    let mut fixture = RocksFixture::new();
    let store = fixture.engine().state_store("g0", &["data"]).unwrap();
    put_rows(&*store, 5000);
    store.flush().unwrap();
    drop(store);
    fixture.engine = None;
    let generation = state_store::store_directory(fixture.directory.path(), "g0").join("generation-00000001");
    flip_bit(&last_file(&generation, ".sst"), |length| length / 4);
    fixture.restart();
    let store = fixture.engine().state_store("g0", &["data"]).unwrap();
    let rows = store.scan(DATA, std::ops::Bound::Unbounded, std::ops::Bound::Unbounded, false, usize::MAX);
    assert_eq!(rows.unwrap_err().kind(), io::ErrorKind::InvalidData);
}

#[test]
fn only_zstd_keyspaces_set_compression_level() {
    for (keyspace, expected) in [("data", false), ("change", true)] {
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(directory.path(), RocksOptions::default()).unwrap();
        put_rows(&*engine.state_store("s", &[keyspace]).unwrap(), 1_000);
        engine.compact_state_stores(&[], &|| true).unwrap();
        let generation = state_store::store_directory(directory.path(), "s").join("generation-00000001");
        // A table's properties have the options with which it was compressed, as text.
        let tables = disk::list_names(&generation).unwrap().into_iter().filter(|name| name.ends_with(".sst"));
        let stored: Vec<u8> = tables.flat_map(|name| std::fs::read(generation.join(name)).unwrap()).collect();
        assert_eq!(String::from_utf8_lossy(&stored).contains("level=1;"), expected, "{keyspace}");
    }
}

#[test]
fn second_engine_cannot_open_directory_in_use() {
    let fixture = RocksFixture::new();
    assert!(matches!(open(fixture.directory.path()), Err(OpenError::InUse)));
    assert!(matches!(check_directory(fixture.directory.path(), &cipher()), Err(OpenError::InUse)));
    let store = fixture.engine().state_store("g0", &["data"]).unwrap();
    put_rows(&*store, 1);
    let same = fixture.engine().state_store("g0", &["data"]).unwrap();
    assert_eq!(suite::all_rows(&*same, DATA).len(), 1);
    assert!(fixture.engine().state_store("g0", &["data", "more"]).is_err());
}

#[test]
fn data_directory_with_unknown_format_is_rejected() {
    let mut fixture = RocksFixture::new();
    fixture.engine = None;
    fs::write(fixture.directory.path().join("FORMAT"), "holdfast-storage 9\n").unwrap();
    assert!(matches!(open(fixture.directory.path()), Err(OpenError::UnsupportedFormat { .. })));
}

#[test]
fn dropped_checkpoints_and_replaced_databases_are_removed_from_disk() {
    let fixture = RocksFixture::new();
    let store = fixture.engine().state_store("g0", &["data"]).unwrap();
    put_rows(&*store, 100);
    let checkpoint = store.checkpoint().unwrap();
    drop(store.start_install().unwrap());
    suite::transfer_checkpoint(&*checkpoint, store.start_install().unwrap()).unwrap();
    drop(checkpoint);
    let remaining = disk::list_names(&state_store::store_directory(fixture.directory.path(), "g0")).unwrap();
    assert_eq!(remaining, ["CURRENT", "generation-00000004"]);
    assert_eq!(suite::all_rows(&*store, DATA).len(), 100);
}

#[test]
fn opening_store_removes_leftovers_of_interrupted_snapshot_install() {
    let mut fixture = RocksFixture::new();
    let store = fixture.engine().state_store("g0", &["data"]).unwrap();
    put_rows(&*store, 10);
    store.flush().unwrap();
    drop(store);
    fixture.engine = None;
    let directory = state_store::store_directory(fixture.directory.path(), "g0");
    for leftover in ["generation-00000009", "checkpoint-00000003"] {
        fs::create_dir(directory.join(leftover)).unwrap();
        fs::write(directory.join(leftover).join("000007.sst"), "half a file").unwrap();
    }
    fixture.restart();
    let store = fixture.engine().state_store("g0", &["data"]).unwrap();
    assert_eq!(suite::all_rows(&*store, DATA).len(), 10);
    assert_eq!(disk::list_names(&directory).unwrap(), ["CURRENT", "generation-00000001"]);
}

// Invariant (durability): Nothing is acknowledged after the disk has failed.
#[test]
fn fatal_disk_error_fails_all_later_writes() {
    let directory = tempfile::tempdir().unwrap();
    let (sender, fatal_errors) = mpsc::channel();
    let on_fatal: FatalErrorHandler = Box::new(move |reason| {
        let _ = sender.send(reason);
    });
    let engine = RocksEngine::open(directory.path(), RocksOptions { on_fatal, ..options() }).unwrap();
    let store = engine.state_store("g0", &["data"]).unwrap();
    let fixture = RocksFixture { engine: Some(engine), directory };
    commit(&fixture, vec![append(GROUP, 1..=1)]).unwrap();
    fixture.engine().shared.fail("a test".into());
    assert!(commit(&fixture, vec![append(GROUP, 2..=2)]).is_err());
    assert!(store.flush().is_err() && store.write(Batch::default()).is_err() && store.checkpoint().is_err());
    assert_eq!(fatal_errors.try_iter().count(), 1, "the handler is called once");
    assert_eq!(bounds(fixture.engine()), Some((1, 1)));
}

#[test]
fn queued_log_writes_are_synced_together() {
    let fixture = RocksFixture::new();
    let (sender, receiver) = mpsc::channel();
    for index in 1..=2000 {
        let sender = sender.clone();
        let done = move |result: io::Result<()>| {
            let _ = sender.send(result.is_ok());
        };
        fixture.engine().log().submit(vec![append(GROUP, index..=index)], true, Box::new(done));
    }
    assert!((0..2000).all(|_| receiver.recv().unwrap()));
    let counters = fixture.engine().log().counters();
    assert!(counters.entries == 2000 && counters.syncs < 1000, "{counters:?}");
}

#[test]
fn purging_log_frees_disk_space() {
    const BATCH: u64 = 100;
    let directory = tempfile::tempdir().unwrap();
    // Small enough that nearly all entries leave the first level of tables.
    let options = RocksOptions { log_memtable_bytes: 256 << 10, ..options() };
    let engine = RocksEngine::open(directory.path(), options).unwrap();
    let fixture = RocksFixture { engine: Some(engine), directory };
    let log = fixture.directory.path().join("log");
    let size = || -> u64 {
        let files = disk::list_names(&log).unwrap();
        files.iter().filter_map(|name| fs::metadata(log.join(name)).ok()).map(|metadata| metadata.len()).sum()
    };
    let content = |index: u64| -> Vec<u8> { blake3::hash(&index.to_be_bytes()).as_bytes().repeat(64) };
    let mut last = 0;
    while last < 20_000 {
        let entries: Vec<_> = (last + 1..=last + BATCH).map(|index| (index, content(index))).collect();
        last += BATCH;
        commit(&fixture, vec![LogWrite::Append { group: GROUP, entries }]).unwrap();
    }
    let before = size();
    // A table that is being compacted right now stays until the next purge.
    let is_freed = (0..20_000).any(|_| {
        commit(&fixture, vec![LogWrite::PurgeUpTo { group: GROUP, upto: last - 10 }]).unwrap();
        size() < before / 2
    });
    assert!(is_freed, "{} of {before} bytes are still there", size());
    assert_eq!(bounds(fixture.engine()), Some((last - 9, last)));
}

#[test]
fn open_log_or_store_handle_keeps_data_directory_locked() {
    let mut fixture = RocksFixture::new();
    let log = fixture.engine().log();
    let store = fixture.engine().state_store("g0", &["data"]).unwrap();
    fixture.engine = None;
    assert!(matches!(open(fixture.directory.path()), Err(OpenError::InUse)));
    drop(log);
    assert!(matches!(open(fixture.directory.path()), Err(OpenError::InUse)));
    drop(store);
    assert!(open(fixture.directory.path()).is_ok());
}

#[test]
fn log_write_callback_can_submit_more_writes_without_deadlock() {
    let fixture = RocksFixture::new();
    let (sender, receiver) = mpsc::channel();
    let log = fixture.engine().log();
    let inner_log = log.clone();
    let done = move |result: io::Result<()>| {
        result.unwrap();
        // Exceeds the limit of the queue: a callback must not block here, because it runs on the writer's thread.
        for index in 2..=QUEUE_LENGTH_MAX as u64 + 100 {
            inner_log.submit(vec![append(GROUP, index..=index)], true, Box::new(|result| result.unwrap()));
        }
        let last = inner_log.clone();
        inner_log.submit(
            Vec::new(),
            true,
            Box::new(move |result| {
                drop(last);
                sender.send(result.is_ok()).unwrap();
            }),
        );
    };
    log.submit(vec![append(GROUP, 1..=1)], true, Box::new(done));
    drop(log);
    let directory = fixture.directory.path().to_owned();
    let RocksFixture { engine, directory: _directory } = fixture;
    drop(engine);
    assert!(receiver.recv().unwrap());
    // The writer releases the directory when it ends. The only way to wait for that is to retry.
    let engine = std::iter::repeat_with(|| open(&directory)).find_map(|engine| {
        std::thread::yield_now();
        engine.ok()
    });
    assert_eq!(bounds(&engine.expect("the iterator is endless")).unwrap().0, 1);
}

#[test]
fn disk_space_of_large_deleted_range_is_reclaimed() {
    let fixture = RocksFixture::new();
    let data = crate::Keyspace(0);
    let store = fixture.engine().state_store("data-1", &["data"]).unwrap();
    let mut rows = crate::Batch::default();
    let mut deletion = crate::Batch::default();
    let mut noise = blake3::Hasher::new().finalize_xof();
    let mut value = vec![0; 100_000];
    for key in 0..200_u8 {
        noise.fill(&mut value);
        rows.put(data, [key], &value);
    }
    store.write(rows).and_then(|()| store.flush()).unwrap();
    deletion.delete_range(data, [1], [200]);
    store.write(deletion).unwrap();
    assert!(store.size_bytes() > 19_000_000);
    assert!(fixture.engine().reclaim_deleted_range("data-1") && !fixture.engine().reclaim_deleted_range("data-1"));
    assert!(store.size_bytes() < 1_000_000 && store.get(data, &[0]).unwrap().is_some());
}

#[test]
fn full_compaction_is_refused_while_snapshot_is_being_installed() {
    let fixture = RocksFixture::new();
    let install = fixture.engine().state_store("data-1", &["data"]).unwrap().start_install().unwrap();
    assert!(fixture.engine().compact_state_stores(&[], &|| true).is_err());
    drop(install);
    fixture.engine().compact_state_stores(&[], &|| true).unwrap();
}
