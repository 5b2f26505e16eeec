//! Conformance tests that every engine must pass.
//!
//! Used by the tests of each engine and of crates with their own engines; never by a node.

use crate::batch::{Batch, Keyspace};
use crate::chunks::ChunkedStore;
use crate::engine::{Checkpoint, CheckpointInstaller, Engine, FileMeta, Log, LogWrite, StateStore};
use model::GroupId;
use std::io;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::{Arc, mpsc};

/// An engine under test, with control over syncs and restarts.
pub trait Fixture {
    type Engine: Engine;
    /// Returns the engine since the last restart.
    fn engine(&self) -> &Self::Engine;
    /// Makes all submitted writes durable.
    fn sync(&self);
    /// Restarts the engine on the same disk. The caller has dropped every handle of the old engine.
    fn restart(&mut self);
}

const GROUPS: [GroupId; 3] = [GroupId::new(0), GroupId::new(1), GroupId::CONTROL];
const KEYSPACES: [&str; 3] = ["data", "meta", "index"];
const DATA: Keyspace = Keyspace(0);
const META: Keyspace = Keyspace(1);
const CHUNK_BYTES: usize = 1000;

/// Runs every test, each with a fresh engine.
pub fn check_all<B: Fixture>(mut new_fixture: impl FnMut() -> B) {
    entries_are_ordered_and_bounded(&mut new_fixture());
    truncate_and_purge_affect_one_group(&mut new_fixture());
    truncated_index_can_be_rewritten(&mut new_fixture());
    log_survives_restart(&mut new_fixture());
    callbacks_run_in_submission_order(&mut new_fixture());
    scan_is_ordered_and_bounded(&mut new_fixture());
    batch_applies_atomically_in_order(&mut new_fixture());
    flushed_state_survives_restart(&mut new_fixture());
    checkpoint_is_immutable_and_installable(&mut new_fixture());
    resumed_install_retains_complete_files(&mut new_fixture());
    empty_checkpoint_clears_store(&mut new_fixture());
    range_size_is_stable_across_flush(&mut new_fixture());
    corrupt_checkpoint_leaves_store_unchanged(&mut new_fixture());
    frozen_view_is_immutable(&mut new_fixture());
    snapshot_survives_writes_and_install(&mut new_fixture());
    install_reuses_local_files(&mut new_fixture());
    path_like_names_are_rejected(&mut new_fixture());
}

/// Submits writes and waits until they are durable.
pub fn commit<B: Fixture>(fixture: &B, writes: Vec<LogWrite>) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    fixture.engine().log().submit(writes, true, Box::new(move |result| drop(sender.send(result))));
    fixture.sync();
    receiver.recv().expect("the engine calls back")
}

/// Returns an `Append` in which each entry's content names its group and index.
pub fn append(group: GroupId, indices: std::ops::RangeInclusive<u64>) -> LogWrite {
    LogWrite::Append { group, entries: indices.map(|index| (index, entry(group, index))).collect() }
}

/// Returns the content that [`append`] gives an entry.
pub fn entry(group: GroupId, index: u64) -> Vec<u8> {
    format!("{group}:{index}").into_bytes()
}

/// Copies a checkpoint into an install as a peer would, and returns the number of bytes sent.
pub fn transfer_checkpoint(
    checkpoint: &dyn Checkpoint,
    mut installer: Box<dyn CheckpointInstaller>,
) -> io::Result<u64> {
    let files = checkpoint.files()?;
    let mut sent = 0;
    for file in &files {
        if !installer.try_reuse(file)? {
            sent += file.size_bytes;
            send_file(checkpoint, &mut *installer, file)?;
        }
    }
    installer.finish(&files)?;
    Ok(sent)
}

/// Returns all rows of a keyspace.
pub fn all_rows(store: &dyn StateStore, keyspace: Keyspace) -> Vec<(Vec<u8>, Vec<u8>)> {
    store.scan(keyspace, Unbounded, Unbounded, false, usize::MAX).expect("the keyspace is readable")
}

fn send_file(checkpoint: &dyn Checkpoint, installer: &mut dyn CheckpointInstaller, file: &FileMeta) -> io::Result<()> {
    installer.append(&file.name, &[])?;
    let mut offset = 0;
    while offset < file.size_bytes {
        let bytes = checkpoint.read(&file.name, offset, CHUNK_BYTES)?;
        assert!(!bytes.is_empty() && bytes.len() <= CHUNK_BYTES, "a read returns 1 to CHUNK_BYTES bytes");
        installer.append(&file.name, &bytes)?;
        offset += bytes.len() as u64;
    }
    Ok(())
}

fn read_indices(log: &dyn Log, group: GroupId, from: u64, to: u64, bytes_max: usize) -> Vec<u64> {
    let entries = log.entries(group, from, to, bytes_max).expect("the log is readable");
    for (index, bytes) in &entries {
        assert_eq!(*bytes, entry(group, *index), "an entry is what was appended");
    }
    entries.into_iter().map(|(index, _)| index).collect()
}

fn bounds<B: Fixture>(fixture: &B, group: GroupId) -> Option<(u64, u64)> {
    fixture.engine().log().bounds(group).expect("the log is readable")
}

fn open_store<B: Fixture>(fixture: &B, name: &str) -> Arc<dyn StateStore> {
    fixture.engine().state_store(name, &KEYSPACES).expect("the store opens")
}

fn put_rows(store: &dyn StateStore, keyspace: Keyspace, rows: impl IntoIterator<Item = (u32, &'static str)>) {
    let mut batch = Batch::default();
    for (key, value) in rows {
        batch.put(keyspace, key.to_be_bytes(), value);
    }
    store.write(batch).expect("the store takes writes");
}

fn entries_are_ordered_and_bounded<B: Fixture>(fixture: &mut B) {
    let log = fixture.engine().log();
    assert_eq!(bounds(fixture, GROUPS[0]), None);
    assert!(read_indices(&*log, GROUPS[0], 0, u64::MAX, usize::MAX).is_empty());
    commit(fixture, GROUPS.map(|group| append(group, 1..=300)).to_vec()).expect("a commit");
    commit(fixture, vec![append(GROUPS[1], 301..=302)]).expect("a commit");
    assert_eq!(bounds(fixture, GROUPS[0]), Some((1, 300)));
    assert_eq!(bounds(fixture, GROUPS[1]), Some((1, 302)));
    assert_eq!(bounds(fixture, GROUPS[2]), Some((1, 300)));
    for group in GROUPS {
        assert_eq!(read_indices(&*log, group, 5, 9, usize::MAX), [5, 6, 7, 8]);
        assert_eq!(read_indices(&*log, group, 0, 3, usize::MAX), [1, 2]);
        assert_eq!(read_indices(&*log, group, 299, 301, usize::MAX)[..2], [299, 300]);
        assert!(read_indices(&*log, group, 9, 9, usize::MAX).is_empty());
        assert!(read_indices(&*log, group, 9, 5, usize::MAX).is_empty());
        let entry_bytes = entry(group, 10).len();
        assert_eq!(read_indices(&*log, group, 10, 20, 0), [10], "at least one");
        assert_eq!(read_indices(&*log, group, 10, 20, 3 * entry_bytes), [10, 11, 12]);
        assert_eq!(read_indices(&*log, group, 10, 20, 4 * entry_bytes - 1), [10, 11, 12]);
    }
    let counters = log.counters();
    assert!(counters.entries == 902 && counters.syncs >= 1 && counters.bytes > 902, "{counters:?}");
}

fn truncate_and_purge_affect_one_group<B: Fixture>(fixture: &mut B) {
    commit(fixture, GROUPS.map(|group| append(group, 1..=20)).to_vec()).expect("a commit");
    commit(fixture, vec![LogWrite::TruncateAfter { group: GROUPS[1], after: Some(15) }]).expect("a commit");
    commit(fixture, vec![LogWrite::PurgeUpTo { group: GROUPS[1], upto: 5 }]).expect("a commit");
    commit(fixture, vec![LogWrite::TruncateAfter { group: GROUPS[2], after: None }]).expect("a commit");
    for run in 0..2 {
        assert_eq!(bounds(fixture, GROUPS[0]), Some((1, 20)), "run {run}");
        assert_eq!(bounds(fixture, GROUPS[1]), Some((6, 15)), "run {run}");
        assert_eq!(bounds(fixture, GROUPS[2]), None, "run {run}");
        assert_eq!(
            read_indices(&*fixture.engine().log(), GROUPS[1], 0, u64::MAX, usize::MAX),
            (6..=15).collect::<Vec<_>>()
        );
        assert!(read_indices(&*fixture.engine().log(), GROUPS[2], 0, u64::MAX, usize::MAX).is_empty());
        fixture.restart();
    }
    // A purge beyond the end, as after an installed snapshot: the log continues after it.
    commit(fixture, vec![LogWrite::PurgeUpTo { group: GROUPS[1], upto: 100 }]).expect("a commit");
    assert_eq!(bounds(fixture, GROUPS[1]), None);
    commit(fixture, vec![append(GROUPS[1], 101..=102)]).expect("a commit");
    assert_eq!(bounds(fixture, GROUPS[1]), Some((101, 102)));
    commit(fixture, vec![LogWrite::PurgeUpTo { group: GROUPS[0], upto: u64::MAX }]).expect("a commit");
    assert_eq!(bounds(fixture, GROUPS[0]), None);
}

fn truncated_index_can_be_rewritten<B: Fixture>(fixture: &mut B) {
    let group = GROUPS[0];
    let rewrite = LogWrite::Append { group, entries: vec![(3, b"again".to_vec())] };
    commit(fixture, vec![append(group, 1..=9)]).expect("a commit");
    commit(fixture, vec![LogWrite::TruncateAfter { group, after: Some(2) }, rewrite]).expect("a commit");
    for _ in 0..2 {
        assert_eq!(bounds(fixture, group), Some((1, 3)));
        let entries = fixture.engine().log().entries(group, 2, 99, usize::MAX).expect("the log is readable");
        assert_eq!(entries, [(2, entry(group, 2)), (3, b"again".to_vec())]);
        fixture.restart();
    }
}

fn log_survives_restart<B: Fixture>(fixture: &mut B) {
    for (number, group) in GROUPS.into_iter().enumerate() {
        let vote = LogWrite::Meta { group, key: "vote", value: vec![number as u8; 9] };
        let committed = LogWrite::Meta { group, key: "committed", value: Vec::new() };
        commit(fixture, vec![vote, append(group, 7..=11), committed]).expect("a commit");
    }
    for _ in 0..2 {
        for (number, group) in GROUPS.into_iter().enumerate() {
            let log = fixture.engine().log();
            assert_eq!(log.meta(group, "vote").expect("readable"), Some(vec![number as u8; 9]));
            assert_eq!(log.meta(group, "committed").expect("readable"), Some(Vec::new()));
            assert_eq!(log.meta(group, "vot").expect("readable"), None);
            assert_eq!(read_indices(&*log, group, 0, 99, usize::MAX), [7, 8, 9, 10, 11]);
        }
        fixture.restart();
    }
}

fn callbacks_run_in_submission_order<B: Fixture>(fixture: &mut B) {
    let (sender, receiver) = mpsc::channel();
    let log = fixture.engine().log();
    for number in 0..200_u64 {
        let sender = sender.clone();
        let group = GROUPS[number as usize % GROUPS.len()];
        let done = move |result: io::Result<()>| {
            let _ = sender.send((number, result.is_ok()));
        };
        log.submit(vec![append(group, number + 1..=number + 1)], number % 5 != 0, Box::new(done));
    }
    fixture.sync();
    let order: Vec<_> = (0..200).map(|_| receiver.recv().expect("the engine calls back")).collect();
    assert_eq!(order, (0..200).map(|number| (number, true)).collect::<Vec<_>>());
}

fn scan_is_ordered_and_bounded<B: Fixture>(fixture: &mut B) {
    let store = open_store(fixture, "g0");
    put_rows(&*store, DATA, (0..10).map(|key| (key * 2, "v")));
    put_rows(&*store, META, [(3, "other")]);
    let key = |number: u32| number.to_be_bytes();
    let scan = |from, to, reverse, limit| -> Vec<u32> {
        let rows = store.scan(DATA, from, to, reverse, limit).expect("the keyspace is readable");
        rows.into_iter().map(|(key, _)| u32::from_be_bytes(key.try_into().expect("four bytes"))).collect()
    };
    let four = key(4);
    let five = key(5);
    let eight = key(8);
    assert_eq!(scan(Unbounded, Unbounded, false, 3), [0, 2, 4]);
    assert_eq!(scan(Unbounded, Unbounded, true, 3), [18, 16, 14]);
    assert_eq!(scan(Included(&four), Included(&eight), false, 99), [4, 6, 8]);
    assert_eq!(scan(Excluded(&four), Excluded(&eight), false, 99), [6]);
    assert_eq!(scan(Included(&four), Included(&eight), true, 99), [8, 6, 4]);
    assert_eq!(scan(Excluded(&four), Excluded(&eight), true, 99), [6]);
    assert_eq!(scan(Included(&four), Included(&eight), true, 1), [8]);
    assert_eq!(scan(Included(&five), Unbounded, false, 1), [6]);
    assert_eq!(scan(Unbounded, Excluded(&five), true, 1), [4]);
    assert!(scan(Unbounded, Unbounded, false, 0).is_empty());
    for (bytes_max, reverse, expected) in [(0, false, 0), (1, false, 1), (3, false, 3), (3, true, 3), (99, false, 5)] {
        let rows = store.scan_bounded(DATA, Unbounded, Unbounded, reverse, 5, bytes_max).expect("readable");
        assert_eq!(rows.len(), expected, "each value has one byte, and {bytes_max} are wanted");
    }
    for (from, to) in [(Included(&eight), Included(&four)), (Excluded(&four), Excluded(&four))] {
        let rows = store.scan(DATA, from.map(|k| &k[..]), to.map(|k| &k[..]), false, 9);
        assert!(rows.expect("an empty range is no error").is_empty());
    }
    assert_eq!(store.get(DATA, &key(4)).expect("readable"), Some(b"v".to_vec()));
    assert_eq!(store.get(DATA, &key(3)).expect("readable"), None);
    assert_eq!(store.get(META, &key(3)).expect("readable"), Some(b"other".to_vec()));
    assert!(all_rows(&*open_store(fixture, "g1"), DATA).is_empty(), "state stores are separate");
    assert!(store.get(Keyspace(3), b"").is_err() && store.scan(Keyspace(3), Unbounded, Unbounded, false, 1).is_err());
}

fn batch_applies_atomically_in_order<B: Fixture>(fixture: &mut B) {
    let store = open_store(fixture, "g0");
    let mut batch = Batch::default();
    batch.put(DATA, "a", "1");
    batch.put(META, "a", "2");
    batch.put(DATA, "b", "");
    batch.delete(DATA, "a");
    batch.put(DATA, "c", "first");
    batch.put(DATA, "c", "last");
    (0..10).for_each(|number| batch.put(DATA, format!("d{number}"), ""));
    batch.delete_range(DATA, "d0", "d9");
    batch.put(DATA, "d5", "later");
    store.write(batch).expect("the store takes writes");
    let expected = [("b", ""), ("c", "last"), ("d5", "later"), ("d9", "")];
    assert_eq!(all_rows(&*store, DATA), expected.map(|(key, value)| (key.into(), value.into())));
    assert_eq!(all_rows(&*store, META), [(b"a".to_vec(), b"2".to_vec())]);
    let mut invalid = Batch::default();
    invalid.put(DATA, "d", "1");
    invalid.put(Keyspace(100), "d", "1");
    assert!(store.write(invalid).is_err());
    assert_eq!(store.get(DATA, b"d").expect("readable"), None, "a refused batch leaves nothing");
}

fn flushed_state_survives_restart<B: Fixture>(fixture: &mut B) {
    let store = open_store(fixture, "g0");
    put_rows(&*store, DATA, (0..1000).map(|key| (key, "value")));
    put_rows(&*store, META, [(0, "applied 1000")]);
    store.flush().expect("a flush");
    let data = all_rows(&*store, DATA);
    let meta = all_rows(&*store, META);
    drop(store);
    fixture.restart();
    let store = open_store(fixture, "g0");
    assert_eq!((all_rows(&*store, DATA), all_rows(&*store, META)), (data, meta));
    assert!(store.size_bytes() > 0);
}

fn checkpoint_is_immutable_and_installable<B: Fixture>(fixture: &mut B) {
    let source = open_store(fixture, "g0");
    let target = open_store(fixture, "g1");
    put_rows(&*source, DATA, (0..500).map(|key| (key, "from the source")));
    put_rows(&*source, META, [(1, "m")]);
    put_rows(&*target, DATA, (400..600).map(|key| (key, "old")));
    put_rows(&*target, Keyspace(2), [(1, "old")]);
    let checkpoint = source.checkpoint().expect("a checkpoint");
    let frozen = [DATA, META, Keyspace(2)].map(|keyspace| all_rows(&*source, keyspace));
    put_rows(&*source, DATA, (0..600).map(|key| (key, "later")));
    source.flush().expect("a flush");
    let sent =
        transfer_checkpoint(&*checkpoint, target.start_install().expect("an install")).expect("the checkpoint arrives");
    assert!(sent > 0);
    assert_eq!([DATA, META, Keyspace(2)].map(|keyspace| all_rows(&*target, keyspace)), frozen);
    put_rows(&*target, META, [(2, "the store takes writes again")]);
    target.flush().expect("a flush");
    drop((checkpoint, source, target));
    fixture.restart();
    let target = open_store(fixture, "g1");
    assert_eq!(all_rows(&*target, DATA), frozen[0], "an installed checkpoint is durable");
    assert_eq!(all_rows(&*target, META).len(), 2);
}

fn resumed_install_retains_complete_files<B: Fixture>(fixture: &mut B) {
    let source = open_store(fixture, "g0");
    let target = open_store(fixture, "g1");
    put_rows(&*source, DATA, (0..500).map(|key| (key, "from the source")));
    put_rows(&*source, META, [(1, "m")]);
    let checkpoint = source.checkpoint().expect("a checkpoint");
    let mut installer = target.start_install().expect("an install");
    let mut files = checkpoint.files().expect("its files");
    files.sort_by_key(|file| std::cmp::Reverse(file.size_bytes));
    send_file(&*checkpoint, &mut *installer, &files[0]).expect("a whole file");
    installer.append("of-another-leader", b"x").and_then(|()| installer.append(&files[1].name, b"x")).expect("parts");
    installer.retain(&files).expect("it resumes");
    let sent = transfer_checkpoint(&*checkpoint, installer).expect("the rest arrives");
    assert!(sent <= files[1..].iter().map(|file| file.size_bytes).sum());
    assert_eq!(
        [all_rows(&*target, DATA), all_rows(&*target, META)],
        [all_rows(&*source, DATA), all_rows(&*source, META)]
    );
}

fn empty_checkpoint_clears_store<B: Fixture>(fixture: &mut B) {
    let store = ChunkedStore::wrap(open_store(fixture, "g0"), &[(META, 4)]);
    let read =
        |store: &dyn StateStore| [DATA, META].map(|target| store.get(target, &[0, 0, 0, 1]).expect("a read").is_some());
    put_rows(&*store, DATA, [(1, "flushed")]);
    store.flush().expect("a flush");
    put_rows(&*store, META, [(1, "not flushed")]);
    assert_eq!(read(&*store), [true, true], "the rows are in the caches now");
    store.start_install().expect("an install").finish(&[]).expect("no file is missing");
    assert_eq!(read(&*store), [false, false]);
    put_rows(&*store, DATA, [(2, "the store takes writes again")]);
    store.flush().expect("a flush");
    drop(store);
    fixture.restart();
    let store = open_store(fixture, "g0");
    assert_eq!([DATA, META].map(|keyspace| all_rows(&*store, keyspace).len()), [1, 0]);
}

fn range_size_is_stable_across_flush<B: Fixture>(fixture: &mut B) {
    let store = open_store(fixture, "g0");
    let measure = |from: u32, to: u32| store.range_bytes(DATA, &from.to_be_bytes(), &to.to_be_bytes()).expect("a size");
    let mut batch = Batch::default();
    for key in 0..2_000_u32 {
        let mut value = [0; 996];
        blake3::Hasher::new().update(&key.to_be_bytes()).finalize_xof().fill(&mut value);
        batch.put(DATA, key.to_be_bytes(), value);
    }
    store.write(batch).expect("the store takes writes");
    for _ in 0..2 {
        assert_eq!((measure(10, 20), measure(2_000, 3_000)), (10_000, 0), "small ranges are exact");
        assert!((800_000..1_300_000).contains(&measure(500, 1_500)), "{}", measure(500, 1_500));
        store.flush().expect("a flush");
    }
}

fn frozen_view_is_immutable<B: Fixture>(fixture: &mut B) {
    let store = open_store(fixture, "frozen");
    put_rows(&*store, DATA, [(1, "one"), (2, "two")]);
    let before = all_rows(&*store, DATA);
    let frozen = store.frozen_view().expect("a frozen state");
    put_rows(&*store, DATA, [(2, "changed"), (3, "three")]);
    assert_eq!(all_rows(&*frozen, DATA), before);
    let mut batch = Batch::default();
    batch.put(DATA, "key", "value");
    assert!(frozen.write(batch).is_err(), "a frozen state takes no writes");
    drop(frozen);
    assert_eq!(all_rows(&*store, DATA).len(), 3, "the store itself has changed");
}

fn snapshot_survives_writes_and_install<B: Fixture>(fixture: &mut B) {
    let store = open_store(fixture, "g0");
    let other = open_store(fixture, "g1");
    put_rows(&*store, DATA, (0..100).map(|key| (key, "old")));
    let keys: Vec<Vec<u8>> = (0..=100_u32).map(|key| key.to_be_bytes().to_vec()).collect();
    let read = |view: &dyn StateStore| {
        let values: Vec<_> = keys.iter().map(|key| view.get(DATA, key).expect("a row")).collect();
        let range = view.scan(META, Included(b"a"), Included(b"z"), false, usize::MAX).expect("rows");
        let meta = (all_rows(view, META), range, view.get(META, b"key").expect("a row"));
        (values, view.get_many(DATA, &keys, usize::MAX).expect("rows"), all_rows(view, DATA), meta)
    };
    let before = read(&*store);
    let snapshot = store.snapshot().expect("a snapshot");
    assert!(read(&*snapshot) == before);
    let mut batch = Batch::default();
    batch.delete_range(DATA, keys[10].clone(), keys[20].clone());
    batch.put(META, "key", "value");
    store.write(batch.clone()).expect("the store takes writes");
    put_rows(&*store, DATA, [(1, "new"), (100, "new")]);
    // This fills an engine's cache with the new rows, and the snapshot must not put the old ones there.
    let after = read(&*store.snapshot().expect("a snapshot"));
    assert!(after != before && read(&*snapshot) == before && read(&*store) == after);
    assert!(snapshot.write(batch).is_err(), "a snapshot takes no writes");
    put_rows(&*other, DATA, [(1, "other")]);
    transfer_checkpoint(&*other.checkpoint().expect("a checkpoint"), store.start_install().expect("an install"))
        .expect("it is installed");
    assert!(read(&*snapshot) == before && read(&*store) == read(&*other));
}

fn corrupt_checkpoint_leaves_store_unchanged<B: Fixture>(fixture: &mut B) {
    let source = open_store(fixture, "g0");
    let target = open_store(fixture, "g1");
    put_rows(&*source, DATA, (0..500).map(|key| (key, "new")));
    put_rows(&*target, DATA, [(1, "old")]);
    let old = all_rows(&*target, DATA);
    let checkpoint = source.checkpoint().expect("a checkpoint");
    let files = checkpoint.files().expect("its files");
    let largest = (0..files.len()).max_by_key(|index| files[*index].size_bytes).expect("it has files");
    let attempt = |corrupt: &dyn Fn(&mut dyn CheckpointInstaller), files: &[FileMeta]| {
        let mut installer = target.start_install().expect("an install");
        for file in files {
            let _ = send_file(&*checkpoint, &mut *installer, file);
        }
        corrupt(&mut *installer);
        assert!(installer.finish(files).is_err(), "a broken checkpoint is refused");
        assert_eq!(all_rows(&*target, DATA), old, "and the old content stays");
    };
    attempt(&|installer| drop(installer.append(&files[largest].name, b"x")), &files);
    attempt(&|installer| drop(installer.append("stray.sst", b"x")), &files);
    let mut invalid = files.clone();
    invalid[largest].digest[0] ^= 1;
    attempt(&|_| (), &invalid);
    let mut invalid = files.clone();
    invalid[largest].size_bytes -= 1;
    attempt(&|_| (), &invalid);
    let missing = FileMeta { name: "missing.sst".into(), size_bytes: 0, digest: *blake3::hash(b"").as_bytes() };
    let mut invalid = files.clone();
    invalid.push(FileMeta { size_bytes: 9, ..missing });
    attempt(&|_| (), &invalid);
    drop(target.start_install().expect("an install that is given up"));
    transfer_checkpoint(&*checkpoint, target.start_install().expect("an install")).expect("a whole one still arrives");
    assert_eq!(all_rows(&*target, DATA), all_rows(&*source, DATA));
}

fn install_reuses_local_files<B: Fixture>(fixture: &mut B) {
    let store = open_store(fixture, "g0");
    put_rows(&*store, DATA, (0..5000).map(|key| (key, "a value of some length, so that it has weight")));
    let checkpoint = store.checkpoint().expect("a checkpoint");
    let size: u64 = checkpoint.files().expect("its files").iter().map(|file| file.size_bytes).sum();
    put_rows(&*store, META, [(9, "later")]);
    let sent =
        transfer_checkpoint(&*checkpoint, store.start_install().expect("an install")).expect("the checkpoint arrives");
    assert!(sent < size / 2, "{sent} of {size} bytes sent");
    assert_eq!((all_rows(&*store, DATA).len(), all_rows(&*store, META).len()), (5000, 0));
}

fn path_like_names_are_rejected<B: Fixture>(fixture: &mut B) {
    for name in ["", "..", "../g0", "/tmp/g0", "a/b", ".g0"] {
        assert!(fixture.engine().state_store(name, &KEYSPACES).is_err(), "{name:?}");
        let mut installer = open_store(fixture, "g0").start_install().expect("an install");
        let file = FileMeta { name: name.into(), size_bytes: 0, digest: [0; 32] };
        assert!(installer.append(name, b"x").is_err() && installer.try_reuse(&file).is_err(), "{name:?}");
    }
}
