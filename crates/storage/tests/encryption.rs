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
use storage::rocks::{OpenError, RocksOptions};
use storage::suite::transfer_checkpoint;
use storage::{Batch, Engine, Keyspace, LogWrite, RocksEngine, StateStore};

const GROUP: GroupId = GroupId::new(1);
const ROWS: Keyspace = Keyspace(0);
const MARKER: &str = "MARKED-4711";

fn open(directory: &Path, cipher: FileCipher) -> Result<RocksEngine, OpenError> {
    RocksEngine::open(directory, RocksOptions { cipher, ..RocksOptions::default() })
}

fn submit(engine: &RocksEngine, write: LogWrite) {
    let (sender, receiver) = mpsc::channel();
    engine.log().submit(
        vec![write],
        true,
        Box::new(move |result| sender.send(result.is_ok()).expect("the test waits")),
    );
    assert!(receiver.recv().expect("it calls back"));
}

/// Writes the marker to the log, and as key and value to a state store.
fn write_marker(engine: &RocksEngine, index: u64) -> Arc<dyn StateStore> {
    submit(engine, LogWrite::Append { group: GROUP, entries: vec![(index, MARKER.into())] });
    let store = engine.state_store("g0", &["rows"]).expect("it opens");
    let mut batch = Batch::default();
    batch.put(ROWS, format!("{MARKER} {index}"), MARKER);
    store.write(batch).expect("writable");
    store
}

fn row_count(store: &dyn StateStore) -> usize {
    store.scan(ROWS, Unbounded, Unbounded, false, usize::MAX).expect("readable").len()
}

/// Returns the files below a folder that contain the marker.
fn files_with_marker(folder: &Path) -> Vec<String> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(folder).expect("readable") {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            paths.extend(files_with_marker(&path));
        } else if std::fs::read(&path).expect("readable").windows(MARKER.len()).any(|part| part == MARKER.as_bytes()) {
            paths.push(path.display().to_string());
        }
    }
    paths
}

#[test]
fn encrypted_disk_contains_no_plaintext() {
    for (cipher, is_hidden) in [(FileCipher::plain(), false), (file_cipher(1), true)] {
        let directory = tempfile::tempdir().expect("a directory");
        let engine = open(directory.path(), cipher.clone()).expect("it opens");
        let store = write_marker(&engine, 1);
        let checkpoint = store.checkpoint().expect("a checkpoint");
        write_marker(&engine, 2);
        let paths = files_with_marker(directory.path());
        assert_eq!(paths.is_empty(), is_hidden, "{paths:?}");
        assert!(is_hidden || paths.iter().any(|path| path.contains("/log/")) && paths.len() > 2, "{paths:?}");
        drop((checkpoint, store, engine));
        let engine = open(directory.path(), cipher).expect("it opens again");
        assert_eq!(engine.log().entries(GROUP, 0, 9, usize::MAX).expect("readable").len(), 2);
        assert_eq!(files_with_marker(directory.path()).is_empty(), is_hidden);
    }
}

#[test]
fn encrypted_data_directory_opens_only_with_its_key() {
    let directory = tempfile::tempdir().expect("a directory");
    drop(write_marker(&open(directory.path(), file_cipher(1)).expect("it opens"), 1));
    assert!(matches!(open(directory.path(), FileCipher::plain()), Err(OpenError::MissingKey)));
    assert!(matches!(open(directory.path(), file_cipher(2)), Err(OpenError::WrongKey { .. })));
    let engine = open(directory.path(), file_cipher(1)).expect("it opens");
    assert_eq!(engine.log().bounds(GROUP).expect("readable"), Some((1, 1)));
}

#[test]
fn plaintext_data_directory_is_migrated_to_encryption() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = open(directory.path(), FileCipher::plain()).expect("it opens");
    let store = write_marker(&engine, 1);
    store.flush().expect("a flush");
    drop((store, engine));
    let engine = open(directory.path(), file_cipher(1)).expect("it opens");
    let store = write_marker(&engine, 2);
    assert_eq!((row_count(&*store), engine.log().bounds(GROUP).expect("readable")), (2, Some((1, 2))));
    assert!(!files_with_marker(directory.path()).is_empty(), "old tables are still plaintext");
    for table in engine.unencrypted_tables().expect("readable") {
        engine.encrypt_table(&table).expect("it is rewritten");
    }
    assert_eq!(engine.unencrypted_tables().expect("readable").len(), 0);
    assert_eq!(files_with_marker(directory.path()), [""; 0]);
    assert_eq!(row_count(&*store), 2);
    drop((store, engine));
    let engine = open(directory.path(), file_cipher(1)).expect("it opens again");
    assert_eq!(engine.log().bounds(GROUP).expect("readable"), Some((1, 2)));
}

#[test]
fn checkpoint_is_transferable_between_nodes_with_different_keys() {
    let keys = [FileCipher::plain(), file_cipher(1), file_cipher(2)];
    for from in &keys {
        for to in &keys {
            let source_directory = tempfile::tempdir().expect("a directory");
            let target_directory = tempfile::tempdir().expect("a directory");
            let source = open(source_directory.path(), from.clone()).expect("it opens");
            let checkpoint = write_marker(&source, 1).checkpoint().expect("a checkpoint");
            let target = open(target_directory.path(), to.clone()).expect("it opens");
            let store = target.state_store("g0", &["rows"]).expect("it opens");
            transfer_checkpoint(&*checkpoint, store.start_install().expect("writable")).expect("it arrives whole");
            assert_eq!(row_count(&*store), 1);
            assert_eq!(files_with_marker(target_directory.path()).is_empty(), to.key().is_some());
        }
    }
}

#[test]
fn compaction_removes_deleted_data_from_files() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = open(directory.path(), FileCipher::plain()).expect("it opens");
    let store = write_marker(&engine, 1);
    let checkpoint = store.checkpoint().expect("a checkpoint");
    let mut batch = Batch::default();
    batch.delete(ROWS, format!("{MARKER} 1"));
    batch.put(ROWS, "stays", "here");
    store.write(batch).expect("writable");
    submit(&engine, LogWrite::PurgeUpTo { group: GROUP, upto: 1 });
    let paths = files_with_marker(directory.path()).join(" ");
    assert!([".sst", "MANIFEST", "/log/"].iter().all(|fragment| paths.contains(fragment)), "{paths}");
    assert!(engine.compact_state_stores(&[], &|| false).is_err());
    let outdated =
        [engine.compact_state_stores(&[], &|| true).expect("compacted"), engine.compact_log().expect("compacted")]
            .concat();
    assert!(outdated.iter().any(|path| path.exists()), "the checkpoint has the row");
    drop(checkpoint);
    assert_eq!(outdated.iter().find(|path| path.exists()), None);
    assert_eq!((files_with_marker(directory.path()), row_count(&*store)), (Vec::new(), 1));
}

#[test]
fn compaction_waits_for_older_snapshots() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = open(directory.path(), FileCipher::plain()).expect("it opens");
    let store = write_marker(&engine, 1);
    let older = std::cell::Cell::new(Some(store.snapshot().expect("a snapshot")));
    let mut batch = Batch::default();
    batch.delete(ROWS, format!("{MARKER} 1"));
    store.write(batch).expect("writable");
    // The older snapshot is dropped only at the second check; a compaction that did not wait would start after the
    // first.
    let call_count = std::cell::Cell::new(0);
    let newer = std::cell::OnceCell::new();
    let should_continue = || {
        newer.get_or_init(|| store.snapshot().expect("a snapshot"));
        if call_count.replace(call_count.get() + 1) == 1 {
            older.take();
        }
        true
    };
    engine.compact_state_stores(&[], &should_continue).expect("compacted");
    assert_eq!(files_with_marker(&directory.path().join("spaces")), Vec::<String>::new());
}

#[test]
fn key_rotation_is_safe_during_writes_and_checkpoints() {
    const WRITES: u64 = 40;
    let directory = tempfile::tempdir().expect("a directory");
    let root = RootKey::new(keyring::Secret::from_bytes([1; 32]));
    let entropy: Arc<dyn Entropy> = Arc::new(CountingEntropy::default());
    let (mut file, key) = KeyFile::create(directory.path(), &root, &entropy).expect("writable");
    let engine = open(directory.path(), FileCipher::encrypted(key.clone())).expect("it opens");
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for index in 1..=WRITES {
                let store = write_marker(&engine, index);
                let checkpoint = store.checkpoint().expect("a checkpoint");
                transfer_checkpoint(&*checkpoint, store.start_install().expect("writable")).expect("it arrives whole");
            }
        });
        while !writer.is_finished() {
            key.rotate(&mut file, &root, &engine.database_directories()).expect("it rotates");
        }
    });
    drop(engine);
    let key = KeyFile::read(directory.path()).expect("readable").expect("there").open(&root, &entropy);
    let engine = open(directory.path(), FileCipher::encrypted(key.expect("it opens"))).expect("it opens again");
    assert_eq!(row_count(&*engine.state_store("g0", &["rows"]).expect("it opens")) as u64, WRITES);
    assert_eq!(engine.log().bounds(GROUP).expect("readable"), Some((1, WRITES)));
}
