//! Applies the same operations to both engines and expects the same content, also after crashes.
//! The ranges that RocksDB's engine caches must equal their rows.

use encryption::FileCipher;
use model::GroupId;
use proptest::prelude::*;
use std::fs;
use std::ops::Bound;
use std::path::Path;
use std::sync::{Arc, mpsc};
use storage::rocks::RocksOptions;
use storage::suite::transfer_checkpoint;
use storage::{Batch, Engine, Keyspace, LogWrite, MemoryEngine, RocksEngine, StateStore};
use tempfile::TempDir;

const GROUPS: [GroupId; 2] = [GroupId::new(0), GroupId::CONTROL];
const STORES: [&str; 2] = ["a", "b"];
const KEYSPACES: [&str; 2] = ["data", "meta"];
const META_KEYS: [&str; 2] = ["vote", "committed"];

#[derive(Clone, Debug)]
enum Operation {
    Append { group: usize, count: u64, size: usize },
    Truncate { group: usize, keep: u64 },
    Purge { group: usize, count: u64 },
    Meta { group: usize, key: usize, value: u8 },
    Write { store: usize, writes: Vec<(u8, u8, Option<u8>)> },
    DeleteRange { store: usize, keyspace: u8, from: u8, to: u8 },
    Flush { store: usize },
    Copy { from: usize, to: usize },
    Crash,
}

fn operation() -> impl Strategy<Value = Operation> {
    let group = 0..GROUPS.len();
    let store = 0..STORES.len();
    let write = (0..KEYSPACES.len() as u8, 0_u8..20, prop::option::weighted(0.7, any::<u8>()));
    prop_oneof![
        6 => (group.clone(), 1_u64..6, 0_usize..3000).prop_map(|(group, count, size)| Operation::Append { group, count, size }),
        2 => (group.clone(), 0_u64..8).prop_map(|(group, keep)| Operation::Truncate { group, keep }),
        2 => (group.clone(), 0_u64..8).prop_map(|(group, count)| Operation::Purge { group, count }),
        2 => (group, 0..META_KEYS.len(), any::<u8>()).prop_map(|(group, key, value)| Operation::Meta { group, key, value }),
        6 => (store.clone(), prop::collection::vec(write, 0..12)).prop_map(|(store, writes)| Operation::Write { store, writes }),
        2 => (store.clone(), 0..KEYSPACES.len() as u8, 0_u8..20, 0_u8..20)
            .prop_map(|(store, keyspace, from, to)| Operation::DeleteRange { store, keyspace, from, to }),
        2 => store.clone().prop_map(|store| Operation::Flush { store }),
        1 => (store.clone(), store).prop_map(|(from, to)| Operation::Copy { from, to }),
        2 => Just(Operation::Crash),
    ]
}

fn commit(engine: &dyn Engine, write: LogWrite) {
    let (sender, receiver) = mpsc::channel();
    engine.log().submit(vec![write], true, Box::new(move |result| sender.send(result).expect("the test waits")));
    receiver.recv().expect("the engine calls back").expect("the disk takes writes");
}

fn open_store(engine: &dyn Engine, number: usize) -> Arc<dyn StateStore> {
    engine.state_store(STORES[number], &KEYSPACES).expect("the store opens")
}

fn apply(engine: &dyn Engine, operation: &Operation) {
    match operation {
        Operation::Append { group, count, size } => {
            let group = GROUPS[*group];
            let next = engine.log().bounds(group).expect("readable").map_or(1, |(_, last)| last + 1);
            let entries = (next..next + count).map(|index| (index, vec![index as u8; *size])).collect();
            commit(engine, LogWrite::Append { group, entries });
        }
        Operation::Truncate { group, keep } => {
            let group = GROUPS[*group];
            let after = engine.log().bounds(group).expect("readable").map(|(first, _)| first + keep);
            commit(engine, LogWrite::TruncateAfter { group, after });
        }
        Operation::Purge { group, count } => {
            let group = GROUPS[*group];
            let first = engine.log().bounds(group).expect("readable").map_or(1, |(first, _)| first);
            commit(engine, LogWrite::PurgeUpTo { group, upto: first + count });
        }
        Operation::Meta { group, key, value } => {
            let write = LogWrite::Meta { group: GROUPS[*group], key: META_KEYS[*key], value: vec![*value] };
            commit(engine, write);
        }
        Operation::Write { store: number, writes } => {
            let mut batch = Batch::default();
            for (keyspace, key, value) in writes {
                match value {
                    Some(value) => batch.put(Keyspace(*keyspace), [*key], [*value]),
                    None => batch.delete(Keyspace(*keyspace), [*key]),
                }
            }
            open_store(engine, *number).write(batch).expect("the store takes writes");
        }
        Operation::DeleteRange { store: number, keyspace, from, to } => {
            let mut batch = Batch::default();
            batch.delete_range(Keyspace(*keyspace), [*from], [*to]);
            open_store(engine, *number).write(batch).expect("the store takes writes");
        }
        Operation::Flush { store: number } => open_store(engine, *number).flush().expect("a flush"),
        Operation::Copy { from, to } => {
            let checkpoint = open_store(engine, *from).checkpoint().expect("a checkpoint");
            let install = open_store(engine, *to).start_install().expect("an install");
            transfer_checkpoint(&*checkpoint, install).expect("the checkpoint arrives");
        }
        Operation::Crash => unreachable!("the test crashes the engines itself"),
    }
}

/// Renders everything that can be read from an engine.
fn dump(engine: &dyn Engine) -> String {
    let log = engine.log();
    let mut text = String::new();
    for group in GROUPS {
        let entries = log.entries(group, 0, u64::MAX, usize::MAX).expect("readable");
        let metas = META_KEYS.map(|key| log.meta(group, key).expect("readable"));
        text += &format!("{:?} {entries:?} {metas:?}\n", log.bounds(group).expect("readable"));
    }
    for number in 0..STORES.len() {
        for keyspace in 0..KEYSPACES.len() as u8 {
            let store = open_store(engine, number);
            let rows = store.scan(Keyspace(keyspace), Bound::Unbounded, Bound::Unbounded, false, usize::MAX);
            text += &format!("{:?}\n", rows.expect("readable"));
        }
    }
    text
}

/// Copies the files as a killed process leaves them, without closing anything.
fn crash_image(directory: &Path) -> TempDir {
    let image = tempfile::tempdir().expect("a directory");
    copy_directory(directory, image.path());
    image
}

fn copy_directory(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).expect("readable") {
        let entry = entry.expect("readable");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("readable").is_dir() {
            fs::create_dir(&target).expect("writable");
            copy_directory(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("writable");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    fn rocks_and_memory_engines_agree_across_operations_and_crashes(
        operations in prop::collection::vec(operation(), 1..40), is_encrypted: bool,
    ) {
        let options = || {
            let cipher = if is_encrypted { encryption::testing::file_cipher(1) } else { FileCipher::plain() };
            RocksOptions { cipher, ..RocksOptions::default() }
        };
        let mut directory = tempfile::tempdir().expect("a directory");
        let mut rocks = RocksEngine::open(directory.path(), options()).expect("it opens");
        let mut memory = MemoryEngine::auto_sync();
        for operation in &operations {
            if let Operation::Crash = operation {
                // Opens every state store, so that both engines have the same ones.
                for number in 0..STORES.len() {
                    open_store(&rocks, number);
                    open_store(&memory, number);
                }
                let image = crash_image(directory.path());
                drop(rocks);
                rocks = RocksEngine::open(image.path(), options()).expect("it opens");
                directory = image;
                memory = memory.crash();
                prop_assert_eq!(dump(&rocks), dump(&memory));
            } else {
                apply(&rocks, operation);
                apply(&memory, operation);
            }
        }
        prop_assert_eq!(dump(&rocks), dump(&memory));
    }

    #[test]
    fn range_cache_values_match_snapshot_rows(
        steps in prop::collection::vec((operation(), 0..STORES.len(), 0_u8..4, any::<prop::sample::Index>()), 1..60),
    ) {
        let directory = tempfile::tempdir().expect("a directory");
        let rocks = RocksEngine::open(directory.path(), RocksOptions::default()).expect("it opens");
        let mut snapshots = Vec::new();
        for (operation, number, part, older) in steps {
            if matches!(operation, Operation::Write { .. } | Operation::DeleteRange { .. } | Operation::Copy { .. }) {
                apply(&rocks, &operation);
            }
            let latest = open_store(&rocks, number).snapshot().expect("a snapshot");
            snapshots.push(Arc::clone(&latest));
            let from = [part * 5];
            let to = [part * 5 + 5];
            check_cached_range(&**older.get(&snapshots), &from, &to);
            check_cached_range(&*latest, &from, &to);
            prop_assert!(check_cached_range(&*latest, &from, &to), "the latest rows are not cached");
        }
    }
}

/// Compares the cached rows of a range with the stored ones, or offers these. Returns whether they were cached.
fn check_cached_range(snapshot: &dyn StateStore, from: &[u8], to: &[u8]) -> bool {
    let stored = snapshot.scan(Keyspace(0), Bound::Included(from), Bound::Excluded(to), false, usize::MAX);
    let stored = stored.expect("the rows are readable");
    let cache = snapshot.projection_cache(Keyspace(0)).expect("records have a cache");
    let Some(cached) = cache.get(b"rows", from..to).value else {
        cache.insert(b"rows", from..to, (Arc::new(stored), 1));
        return false;
    };
    assert_eq!(cached.downcast_ref(), Some(&stored));
    true
}
