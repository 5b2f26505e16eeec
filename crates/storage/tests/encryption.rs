//! Encrypted data directories: nothing in them can be read without the key, plaintext data is migrated, and checkpoints
//! transfer between nodes with different keys.

use encryption::key_file::KeyFile;
use encryption::testing::{CountingEntropy, file_cipher};
use encryption::{FileCipher, RootKey};
use model::GroupId;
use model::entropy::Entropy;
use std::ops::Bound::Unbounded;
use std::path::Path;
use std::sync::{Arc, mpsc};
use storage::rocks::{OpenError, Options};
use storage::suite::ship;
use storage::{Batch, Engine, Keyspace, LogWrite, RocksEngine, StateStore};

const GROUP: GroupId = GroupId::new(1);
const ROWS: Keyspace = Keyspace(0);
const MARK: &str = "MARKED-4711";

fn open(directory: &Path, files: FileCipher) -> Result<RocksEngine, OpenError> {
    RocksEngine::open(directory, Options { files, ..Options::default() })
}

fn submit(engine: &RocksEngine, write: LogWrite) {
    let (tell, told) = mpsc::channel();
    engine.log().submit(vec![write], true, Box::new(move |result| tell.send(result.is_ok()).expect("the test waits")));
    assert!(told.recv().expect("it calls back"));
}

/// Writes the marker to the log, and as key and value to a state store.
fn write(engine: &RocksEngine, index: u64) -> Arc<dyn StateStore> {
    submit(engine, LogWrite::Append { group: GROUP, entries: vec![(index, MARK.into())] });
    let space = engine.space("g0", &["rows"]).expect("it opens");
    let mut batch = Batch::default();
    batch.put(ROWS, format!("{MARK} {index}"), MARK);
    space.write(batch).expect("writable");
    space
}

fn rows(space: &dyn StateStore) -> usize {
    space.scan(ROWS, Unbounded, Unbounded, false, usize::MAX).expect("readable").len()
}

/// Returns the files below a folder that contain the marker.
fn marked(folder: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).expect("readable") {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            found.extend(marked(&path));
        } else if std::fs::read(&path).expect("readable").windows(MARK.len()).any(|part| part == MARK.as_bytes()) {
            found.push(path.display().to_string());
        }
    }
    found
}

#[test]
fn a_disk_shows_nothing_without_the_key() {
    for (files, is_hidden) in [(FileCipher::plain(), false), (file_cipher(1), true)] {
        let directory = tempfile::tempdir().expect("a directory");
        let engine = open(directory.path(), files.clone()).expect("it opens");
        let space = write(&engine, 1);
        let checkpoint = space.checkpoint().expect("a checkpoint");
        write(&engine, 2);
        let found = marked(directory.path());
        assert_eq!(found.is_empty(), is_hidden, "{found:?}");
        assert!(is_hidden || found.iter().any(|path| path.contains("/log/")) && found.len() > 2, "{found:?}");
        drop((checkpoint, space, engine));
        let engine = open(directory.path(), files).expect("it opens again");
        assert_eq!(engine.log().entries(GROUP, 0, 9, usize::MAX).expect("readable").len(), 2);
        assert_eq!(marked(directory.path()).is_empty(), is_hidden);
    }
}

#[test]
fn data_opens_with_its_own_key_only_and_stays_as_it_is() {
    let directory = tempfile::tempdir().expect("a directory");
    drop(write(&open(directory.path(), file_cipher(1)).expect("it opens"), 1));
    assert!(matches!(open(directory.path(), FileCipher::plain()), Err(OpenError::Locked)));
    assert!(matches!(open(directory.path(), file_cipher(2)), Err(OpenError::OtherKey { .. })));
    let engine = open(directory.path(), file_cipher(1)).expect("it opens");
    assert_eq!(engine.log().bounds(GROUP).expect("readable"), Some((1, 1)));
}

#[test]
fn data_from_before_is_read_and_becomes_encrypted() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = open(directory.path(), FileCipher::plain()).expect("it opens");
    let space = write(&engine, 1);
    space.flush().expect("a flush");
    drop((space, engine));
    let engine = open(directory.path(), file_cipher(1)).expect("it opens");
    let space = write(&engine, 2);
    assert_eq!((rows(&*space), engine.log().bounds(GROUP).expect("readable")), (2, Some((1, 2))));
    assert!(!marked(directory.path()).is_empty(), "old tables are still plaintext");
    for table in engine.plain_tables().expect("readable") {
        engine.encrypt(&table).expect("it is rewritten");
    }
    assert_eq!(engine.plain_tables().expect("readable").len(), 0);
    assert_eq!(marked(directory.path()), [""; 0]);
    assert_eq!(rows(&*space), 2);
    drop((space, engine));
    let engine = open(directory.path(), file_cipher(1)).expect("it opens again");
    assert_eq!(engine.log().bounds(GROUP).expect("readable"), Some((1, 2)));
}

#[test]
fn a_checkpoint_goes_to_a_node_with_another_key_or_none() {
    let keys = [FileCipher::plain(), file_cipher(1), file_cipher(2)];
    for from in &keys {
        for to in &keys {
            let one = tempfile::tempdir().expect("a directory");
            let other = tempfile::tempdir().expect("a directory");
            let source = open(one.path(), from.clone()).expect("it opens");
            let checkpoint = write(&source, 1).checkpoint().expect("a checkpoint");
            let target = open(other.path(), to.clone()).expect("it opens");
            let space = target.space("g0", &["rows"]).expect("it opens");
            ship(&*checkpoint, space.install().expect("writable")).expect("it arrives whole");
            assert_eq!(rows(&*space), 1);
            assert_eq!(marked(other.path()).is_empty(), to.key().is_some());
        }
    }
}

#[test]
fn deleted_rows_and_purged_entries_are_in_no_file_after_a_compaction() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = open(directory.path(), FileCipher::plain()).expect("it opens");
    let space = write(&engine, 1);
    let checkpoint = space.checkpoint().expect("a checkpoint");
    let mut batch = Batch::default();
    batch.delete(ROWS, format!("{MARK} 1"));
    batch.put(ROWS, "stays", "here");
    space.write(batch).expect("writable");
    submit(&engine, LogWrite::PurgeUpto { group: GROUP, upto: 1 });
    let found = marked(directory.path()).join(" ");
    assert!([".sst", "MANIFEST", "/log/"].iter().all(|place| found.contains(place)), "{found}");
    assert!(engine.compact_spaces(&[], &|| false).is_err());
    let outdated =
        [engine.compact_spaces(&[], &|| true).expect("compacted"), engine.compact_log().expect("compacted")].concat();
    assert!(outdated.iter().any(|path| path.exists()), "the checkpoint has the row");
    drop(checkpoint);
    assert_eq!(outdated.iter().find(|path| path.exists()), None);
    assert_eq!((marked(directory.path()), rows(&*space)), (Vec::new(), 1));
}

#[test]
fn a_compaction_waits_for_snapshots_that_see_deleted_rows() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = open(directory.path(), FileCipher::plain()).expect("it opens");
    let space = write(&engine, 1);
    let older = std::cell::Cell::new(Some(space.snapshot().expect("a snapshot")));
    let mut batch = Batch::default();
    batch.delete(ROWS, format!("{MARK} 1"));
    space.write(batch).expect("writable");
    // The older snapshot is dropped only at the second check; a compaction that did not wait would start after the
    // first.
    let asked = std::cell::Cell::new(0);
    let newer = std::cell::OnceCell::new();
    let goes_on = || {
        newer.get_or_init(|| space.snapshot().expect("a snapshot"));
        if asked.replace(asked.get() + 1) == 1 {
            older.take();
        }
        true
    };
    engine.compact_spaces(&[], &goes_on).expect("compacted");
    assert_eq!(marked(&directory.path().join("spaces")), Vec::<String>::new());
}

#[test]
fn no_file_loses_its_key_in_rotations_beside_writes_and_checkpoints() {
    const WRITES: u64 = 40;
    let directory = tempfile::tempdir().expect("a directory");
    let root = RootKey::new(keyring::Secret::from_bytes([1; 32]));
    let entropy: Arc<dyn Entropy> = Arc::new(CountingEntropy::default());
    let (mut file, key) = KeyFile::create(directory.path(), &root, &entropy).expect("writable");
    let engine = open(directory.path(), FileCipher::encrypted(key.clone())).expect("it opens");
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for index in 1..=WRITES {
                let space = write(&engine, index);
                let checkpoint = space.checkpoint().expect("a checkpoint");
                ship(&*checkpoint, space.install().expect("writable")).expect("it arrives whole");
            }
        });
        while !writer.is_finished() {
            key.rotate(&mut file, &root, &engine.folders()).expect("it rotates");
        }
    });
    drop(engine);
    let key = KeyFile::read(directory.path()).expect("readable").expect("there").open(&root, &entropy);
    let engine = open(directory.path(), FileCipher::encrypted(key.expect("it opens"))).expect("it opens again");
    assert_eq!(rows(&*engine.space("g0", &["rows"]).expect("it opens")) as u64, WRITES);
    assert_eq!(engine.log().bounds(GROUP).expect("readable"), Some((1, WRITES)));
}
