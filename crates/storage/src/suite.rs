//! Conformance tests that every engine must pass.
//!
//! Used by the tests of each engine and of crates with their own engines; never by a node.

use crate::batch::{Batch, Keyspace};
use crate::chunks::Chunked;
use crate::engine::{Checkpoint, Engine, FileMeta, Install, Log, LogWrite, StateStore};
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
    fn settle(&self);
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
    entries_come_back_in_order_and_within_the_bounds(&mut new_fixture());
    truncated_and_purged_entries_are_gone_in_their_group_only(&mut new_fixture());
    a_truncated_index_can_be_written_again(&mut new_fixture());
    the_log_survives_a_restart(&mut new_fixture());
    callbacks_come_in_the_order_of_submission(&mut new_fixture());
    keys_are_scanned_in_order_between_bounds(&mut new_fixture());
    a_batch_takes_effect_in_order_and_as_a_whole(&mut new_fixture());
    flushed_state_survives_a_restart(&mut new_fixture());
    a_checkpoint_is_frozen_and_can_be_installed(&mut new_fixture());
    an_interrupted_install_keeps_its_complete_files(&mut new_fixture());
    a_checkpoint_without_files_empties_the_store(&mut new_fixture());
    a_range_is_measured_before_and_after_a_flush(&mut new_fixture());
    a_broken_checkpoint_changes_nothing(&mut new_fixture());
    a_frozen_state_stays_as_it_was_and_takes_no_writes(&mut new_fixture());
    a_snapshot_outlasts_writes_and_a_checkpoint(&mut new_fixture());
    files_that_are_here_already_need_not_be_sent(&mut new_fixture());
    names_that_are_paths_are_refused(&mut new_fixture());
}

/// Submits writes and waits until they are durable.
pub fn commit<B: Fixture>(fixture: &B, writes: Vec<LogWrite>) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    fixture.engine().log().submit(writes, true, Box::new(move |result| drop(sender.send(result))));
    fixture.settle();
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
pub fn ship(checkpoint: &dyn Checkpoint, mut install: Box<dyn Install>) -> io::Result<u64> {
    let files = checkpoint.files()?;
    let mut sent = 0;
    for file in &files {
        if !install.has(file)? {
            sent += file.size_bytes;
            send(checkpoint, &mut *install, file)?;
        }
    }
    install.finish(&files)?;
    Ok(sent)
}

/// Returns all rows of a keyspace.
pub fn all(space: &dyn StateStore, keyspace: Keyspace) -> Vec<(Vec<u8>, Vec<u8>)> {
    space.scan(keyspace, Unbounded, Unbounded, false, usize::MAX).expect("the keyspace is readable")
}

fn send(checkpoint: &dyn Checkpoint, install: &mut dyn Install, file: &FileMeta) -> io::Result<()> {
    install.append(&file.name, &[])?;
    let mut offset = 0;
    while offset < file.size_bytes {
        let bytes = checkpoint.read(&file.name, offset, CHUNK_BYTES)?;
        assert!(!bytes.is_empty() && bytes.len() <= CHUNK_BYTES, "a read returns 1 to CHUNK_BYTES bytes");
        install.append(&file.name, &bytes)?;
        offset += bytes.len() as u64;
    }
    Ok(())
}

fn indices(log: &dyn Log, group: GroupId, from: u64, to: u64, bytes_max: usize) -> Vec<u64> {
    let found = log.entries(group, from, to, bytes_max).expect("the log is readable");
    for (index, bytes) in &found {
        assert_eq!(*bytes, entry(group, *index), "an entry is what was appended");
    }
    found.into_iter().map(|(index, _)| index).collect()
}

fn bounds<B: Fixture>(fixture: &B, group: GroupId) -> Option<(u64, u64)> {
    fixture.engine().log().bounds(group).expect("the log is readable")
}

fn open<B: Fixture>(fixture: &B, name: &str) -> Arc<dyn StateStore> {
    fixture.engine().space(name, &KEYSPACES).expect("the store opens")
}

fn put(space: &dyn StateStore, keyspace: Keyspace, rows: impl IntoIterator<Item = (u32, &'static str)>) {
    let mut batch = Batch::default();
    for (key, value) in rows {
        batch.put(keyspace, key.to_be_bytes(), value);
    }
    space.write(batch).expect("the store takes writes");
}

fn entries_come_back_in_order_and_within_the_bounds<B: Fixture>(fixture: &mut B) {
    let log = fixture.engine().log();
    assert_eq!(bounds(fixture, GROUPS[0]), None);
    assert!(indices(&*log, GROUPS[0], 0, u64::MAX, usize::MAX).is_empty());
    commit(fixture, GROUPS.map(|group| append(group, 1..=300)).to_vec()).expect("a commit");
    commit(fixture, vec![append(GROUPS[1], 301..=302)]).expect("a commit");
    assert_eq!(bounds(fixture, GROUPS[0]), Some((1, 300)));
    assert_eq!(bounds(fixture, GROUPS[1]), Some((1, 302)));
    assert_eq!(bounds(fixture, GROUPS[2]), Some((1, 300)));
    for group in GROUPS {
        assert_eq!(indices(&*log, group, 5, 9, usize::MAX), [5, 6, 7, 8]);
        assert_eq!(indices(&*log, group, 0, 3, usize::MAX), [1, 2]);
        assert_eq!(indices(&*log, group, 299, 301, usize::MAX)[..2], [299, 300]);
        assert!(indices(&*log, group, 9, 9, usize::MAX).is_empty());
        assert!(indices(&*log, group, 9, 5, usize::MAX).is_empty());
        let each = entry(group, 10).len();
        assert_eq!(indices(&*log, group, 10, 20, 0), [10], "at least one");
        assert_eq!(indices(&*log, group, 10, 20, 3 * each), [10, 11, 12]);
        assert_eq!(indices(&*log, group, 10, 20, 4 * each - 1), [10, 11, 12]);
    }
    let counters = log.counters();
    assert!(counters.entries == 902 && counters.syncs >= 1 && counters.bytes > 902, "{counters:?}");
}

fn truncated_and_purged_entries_are_gone_in_their_group_only<B: Fixture>(fixture: &mut B) {
    commit(fixture, GROUPS.map(|group| append(group, 1..=20)).to_vec()).expect("a commit");
    commit(fixture, vec![LogWrite::TruncateAfter { group: GROUPS[1], after: Some(15) }]).expect("a commit");
    commit(fixture, vec![LogWrite::PurgeUpto { group: GROUPS[1], upto: 5 }]).expect("a commit");
    commit(fixture, vec![LogWrite::TruncateAfter { group: GROUPS[2], after: None }]).expect("a commit");
    for life in 0..2 {
        assert_eq!(bounds(fixture, GROUPS[0]), Some((1, 20)), "run {life}");
        assert_eq!(bounds(fixture, GROUPS[1]), Some((6, 15)), "run {life}");
        assert_eq!(bounds(fixture, GROUPS[2]), None, "run {life}");
        assert_eq!(indices(&*fixture.engine().log(), GROUPS[1], 0, u64::MAX, usize::MAX), (6..=15).collect::<Vec<_>>());
        assert!(indices(&*fixture.engine().log(), GROUPS[2], 0, u64::MAX, usize::MAX).is_empty());
        fixture.restart();
    }
    // A purge beyond the end, as after an installed snapshot: the log continues after it.
    commit(fixture, vec![LogWrite::PurgeUpto { group: GROUPS[1], upto: 100 }]).expect("a commit");
    assert_eq!(bounds(fixture, GROUPS[1]), None);
    commit(fixture, vec![append(GROUPS[1], 101..=102)]).expect("a commit");
    assert_eq!(bounds(fixture, GROUPS[1]), Some((101, 102)));
    commit(fixture, vec![LogWrite::PurgeUpto { group: GROUPS[0], upto: u64::MAX }]).expect("a commit");
    assert_eq!(bounds(fixture, GROUPS[0]), None);
}

fn a_truncated_index_can_be_written_again<B: Fixture>(fixture: &mut B) {
    let group = GROUPS[0];
    let again = LogWrite::Append { group, entries: vec![(3, b"again".to_vec())] };
    commit(fixture, vec![append(group, 1..=9)]).expect("a commit");
    commit(fixture, vec![LogWrite::TruncateAfter { group, after: Some(2) }, again]).expect("a commit");
    for _ in 0..2 {
        assert_eq!(bounds(fixture, group), Some((1, 3)));
        let found = fixture.engine().log().entries(group, 2, 99, usize::MAX).expect("the log is readable");
        assert_eq!(found, [(2, entry(group, 2)), (3, b"again".to_vec())]);
        fixture.restart();
    }
}

fn the_log_survives_a_restart<B: Fixture>(fixture: &mut B) {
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
            assert_eq!(indices(&*log, group, 0, 99, usize::MAX), [7, 8, 9, 10, 11]);
        }
        fixture.restart();
    }
}

fn callbacks_come_in_the_order_of_submission<B: Fixture>(fixture: &mut B) {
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
    fixture.settle();
    let order: Vec<_> = (0..200).map(|_| receiver.recv().expect("the engine calls back")).collect();
    assert_eq!(order, (0..200).map(|number| (number, true)).collect::<Vec<_>>());
}

fn keys_are_scanned_in_order_between_bounds<B: Fixture>(fixture: &mut B) {
    let space = open(fixture, "g0");
    put(&*space, DATA, (0..10).map(|key| (key * 2, "v")));
    put(&*space, META, [(3, "other")]);
    let key = |number: u32| number.to_be_bytes();
    let scan = |from, to, reverse, limit| -> Vec<u32> {
        let rows = space.scan(DATA, from, to, reverse, limit).expect("the keyspace is readable");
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
    for (bytes_max, reverse, expect) in [(0, false, 0), (1, false, 1), (3, false, 3), (3, true, 3), (99, false, 5)] {
        let rows = space.scan_within(DATA, Unbounded, Unbounded, reverse, 5, bytes_max).expect("readable");
        assert_eq!(rows.len(), expect, "each value has one byte, and {bytes_max} are wanted");
    }
    for (from, to) in [(Included(&eight), Included(&four)), (Excluded(&four), Excluded(&four))] {
        let rows = space.scan(DATA, from.map(|k| &k[..]), to.map(|k| &k[..]), false, 9);
        assert!(rows.expect("an empty range is no error").is_empty());
    }
    assert_eq!(space.get(DATA, &key(4)).expect("readable"), Some(b"v".to_vec()));
    assert_eq!(space.get(DATA, &key(3)).expect("readable"), None);
    assert_eq!(space.get(META, &key(3)).expect("readable"), Some(b"other".to_vec()));
    assert!(all(&*open(fixture, "g1"), DATA).is_empty(), "state stores are separate");
    assert!(space.get(Keyspace(3), b"").is_err() && space.scan(Keyspace(3), Unbounded, Unbounded, false, 1).is_err());
}

fn a_batch_takes_effect_in_order_and_as_a_whole<B: Fixture>(fixture: &mut B) {
    let space = open(fixture, "g0");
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
    space.write(batch).expect("the store takes writes");
    let expect = [("b", ""), ("c", "last"), ("d5", "later"), ("d9", "")];
    assert_eq!(all(&*space, DATA), expect.map(|(key, value)| (key.into(), value.into())));
    assert_eq!(all(&*space, META), [(b"a".to_vec(), b"2".to_vec())]);
    let mut wrong = Batch::default();
    wrong.put(DATA, "d", "1");
    wrong.put(Keyspace(100), "d", "1");
    assert!(space.write(wrong).is_err());
    assert_eq!(space.get(DATA, b"d").expect("readable"), None, "a refused batch leaves nothing");
}

fn flushed_state_survives_a_restart<B: Fixture>(fixture: &mut B) {
    let space = open(fixture, "g0");
    put(&*space, DATA, (0..1000).map(|key| (key, "value")));
    put(&*space, META, [(0, "applied 1000")]);
    space.flush().expect("a flush");
    let data = all(&*space, DATA);
    let meta = all(&*space, META);
    drop(space);
    fixture.restart();
    let space = open(fixture, "g0");
    assert_eq!((all(&*space, DATA), all(&*space, META)), (data, meta));
    assert!(space.size_bytes() > 0);
}

fn a_checkpoint_is_frozen_and_can_be_installed<B: Fixture>(fixture: &mut B) {
    let source = open(fixture, "g0");
    let target = open(fixture, "g1");
    put(&*source, DATA, (0..500).map(|key| (key, "from the source")));
    put(&*source, META, [(1, "m")]);
    put(&*target, DATA, (400..600).map(|key| (key, "old")));
    put(&*target, Keyspace(2), [(1, "old")]);
    let checkpoint = source.checkpoint().expect("a checkpoint");
    let frozen = [DATA, META, Keyspace(2)].map(|keyspace| all(&*source, keyspace));
    put(&*source, DATA, (0..600).map(|key| (key, "later")));
    source.flush().expect("a flush");
    let sent = ship(&*checkpoint, target.install().expect("an install")).expect("the checkpoint arrives");
    assert!(sent > 0);
    assert_eq!([DATA, META, Keyspace(2)].map(|keyspace| all(&*target, keyspace)), frozen);
    put(&*target, META, [(2, "the store takes writes again")]);
    target.flush().expect("a flush");
    drop((checkpoint, source, target));
    fixture.restart();
    let target = open(fixture, "g1");
    assert_eq!(all(&*target, DATA), frozen[0], "an installed checkpoint is durable");
    assert_eq!(all(&*target, META).len(), 2);
}

fn an_interrupted_install_keeps_its_complete_files<B: Fixture>(fixture: &mut B) {
    let source = open(fixture, "g0");
    let target = open(fixture, "g1");
    put(&*source, DATA, (0..500).map(|key| (key, "from the source")));
    put(&*source, META, [(1, "m")]);
    let checkpoint = source.checkpoint().expect("a checkpoint");
    let mut install = target.install().expect("an install");
    let mut files = checkpoint.files().expect("its files");
    files.sort_by_key(|file| std::cmp::Reverse(file.size_bytes));
    send(&*checkpoint, &mut *install, &files[0]).expect("a whole file");
    install.append("of-another-leader", b"x").and_then(|()| install.append(&files[1].name, b"x")).expect("parts");
    install.retain(&files).expect("it resumes");
    let sent = ship(&*checkpoint, install).expect("the rest arrives");
    assert!(sent <= files[1..].iter().map(|file| file.size_bytes).sum());
    assert_eq!([all(&*target, DATA), all(&*target, META)], [all(&*source, DATA), all(&*source, META)]);
}

fn a_checkpoint_without_files_empties_the_store<B: Fixture>(fixture: &mut B) {
    let space = Chunked::over(open(fixture, "g0"), &[(META, 4)]);
    let read = |space: &dyn StateStore| [DATA, META].map(|of| space.get(of, &[0, 0, 0, 1]).expect("a read").is_some());
    put(&*space, DATA, [(1, "flushed")]);
    space.flush().expect("a flush");
    put(&*space, META, [(1, "not flushed")]);
    assert_eq!(read(&*space), [true, true], "the rows are in the caches now");
    space.install().expect("an install").finish(&[]).expect("no file is missing");
    assert_eq!(read(&*space), [false, false]);
    put(&*space, DATA, [(2, "the store takes writes again")]);
    space.flush().expect("a flush");
    drop(space);
    fixture.restart();
    let space = open(fixture, "g0");
    assert_eq!([DATA, META].map(|keyspace| all(&*space, keyspace).len()), [1, 0]);
}

fn a_range_is_measured_before_and_after_a_flush<B: Fixture>(fixture: &mut B) {
    let space = open(fixture, "g0");
    let measure = |from: u32, to: u32| space.range_bytes(DATA, &from.to_be_bytes(), &to.to_be_bytes()).expect("a size");
    let mut batch = Batch::default();
    for key in 0..2_000_u32 {
        let mut value = [0; 996];
        blake3::Hasher::new().update(&key.to_be_bytes()).finalize_xof().fill(&mut value);
        batch.put(DATA, key.to_be_bytes(), value);
    }
    space.write(batch).expect("the store takes writes");
    for _ in 0..2 {
        assert_eq!((measure(10, 20), measure(2_000, 3_000)), (10_000, 0), "small ranges are exact");
        assert!((800_000..1_300_000).contains(&measure(500, 1_500)), "{}", measure(500, 1_500));
        space.flush().expect("a flush");
    }
}

fn a_frozen_state_stays_as_it_was_and_takes_no_writes<B: Fixture>(fixture: &mut B) {
    let space = open(fixture, "frozen");
    put(&*space, DATA, [(1, "one"), (2, "two")]);
    let before = all(&*space, DATA);
    let frozen = space.frozen().expect("a frozen state");
    put(&*space, DATA, [(2, "changed"), (3, "three")]);
    assert_eq!(all(&*frozen, DATA), before);
    let mut batch = Batch::default();
    batch.put(DATA, "key", "value");
    assert!(frozen.write(batch).is_err(), "a frozen state takes no writes");
    drop(frozen);
    assert_eq!(all(&*space, DATA).len(), 3, "the store itself has changed");
}

fn a_snapshot_outlasts_writes_and_a_checkpoint<B: Fixture>(fixture: &mut B) {
    let space = open(fixture, "g0");
    let other = open(fixture, "g1");
    put(&*space, DATA, (0..100).map(|key| (key, "old")));
    let keys: Vec<Vec<u8>> = (0..=100_u32).map(|key| key.to_be_bytes().to_vec()).collect();
    let read = |store: &dyn StateStore| {
        let each: Vec<_> = keys.iter().map(|key| store.get(DATA, key).expect("a row")).collect();
        let range = store.scan(META, Included(b"a"), Included(b"z"), false, usize::MAX).expect("rows");
        let meta = (all(store, META), range, store.get(META, b"key").expect("a row"));
        (each, store.get_many(DATA, &keys, usize::MAX).expect("rows"), all(store, DATA), meta)
    };
    let before = read(&*space);
    let snapshot = space.snapshot().expect("a snapshot");
    assert!(read(&*snapshot) == before);
    let mut batch = Batch::default();
    batch.delete_range(DATA, keys[10].clone(), keys[20].clone());
    batch.put(META, "key", "value");
    space.write(batch.clone()).expect("the store takes writes");
    put(&*space, DATA, [(1, "new"), (100, "new")]);
    // This fills an engine's cache with the new rows, and the snapshot must not put the old ones there.
    let after = read(&*space.snapshot().expect("a snapshot"));
    assert!(after != before && read(&*snapshot) == before && read(&*space) == after);
    assert!(snapshot.write(batch).is_err(), "a snapshot takes no writes");
    put(&*other, DATA, [(1, "other")]);
    ship(&*other.checkpoint().expect("a checkpoint"), space.install().expect("an install")).expect("it is installed");
    assert!(read(&*snapshot) == before && read(&*space) == read(&*other));
}

fn a_broken_checkpoint_changes_nothing<B: Fixture>(fixture: &mut B) {
    let source = open(fixture, "g0");
    let target = open(fixture, "g1");
    put(&*source, DATA, (0..500).map(|key| (key, "new")));
    put(&*target, DATA, [(1, "old")]);
    let old = all(&*target, DATA);
    let checkpoint = source.checkpoint().expect("a checkpoint");
    let files = checkpoint.files().expect("its files");
    let largest = (0..files.len()).max_by_key(|at| files[*at].size_bytes).expect("it has files");
    let attempt = |corrupt: &dyn Fn(&mut dyn Install), files: &[FileMeta]| {
        let mut install = target.install().expect("an install");
        for file in files {
            let _ = send(&*checkpoint, &mut *install, file);
        }
        corrupt(&mut *install);
        assert!(install.finish(files).is_err(), "a broken checkpoint is refused");
        assert_eq!(all(&*target, DATA), old, "and the old content stays");
    };
    attempt(&|install| drop(install.append(&files[largest].name, b"x")), &files);
    attempt(&|install| drop(install.append("stray.sst", b"x")), &files);
    let mut wrong = files.clone();
    wrong[largest].digest[0] ^= 1;
    attempt(&|_| (), &wrong);
    let mut wrong = files.clone();
    wrong[largest].size_bytes -= 1;
    attempt(&|_| (), &wrong);
    let missing = FileMeta { name: "missing.sst".into(), size_bytes: 0, digest: *blake3::hash(b"").as_bytes() };
    let mut wrong = files.clone();
    wrong.push(FileMeta { size_bytes: 9, ..missing });
    attempt(&|_| (), &wrong);
    drop(target.install().expect("an install that is given up"));
    ship(&*checkpoint, target.install().expect("an install")).expect("a whole one still arrives");
    assert_eq!(all(&*target, DATA), all(&*source, DATA));
}

fn files_that_are_here_already_need_not_be_sent<B: Fixture>(fixture: &mut B) {
    let space = open(fixture, "g0");
    put(&*space, DATA, (0..5000).map(|key| (key, "a value of some length, so that it has weight")));
    let checkpoint = space.checkpoint().expect("a checkpoint");
    let size: u64 = checkpoint.files().expect("its files").iter().map(|file| file.size_bytes).sum();
    put(&*space, META, [(9, "later")]);
    let sent = ship(&*checkpoint, space.install().expect("an install")).expect("the checkpoint arrives");
    assert!(sent < size / 2, "{sent} of {size} bytes sent");
    assert_eq!((all(&*space, DATA).len(), all(&*space, META).len()), (5000, 0));
}

fn names_that_are_paths_are_refused<B: Fixture>(fixture: &mut B) {
    for name in ["", "..", "../g0", "/tmp/g0", "a/b", ".g0"] {
        assert!(fixture.engine().space(name, &KEYSPACES).is_err(), "{name:?}");
        let mut install = open(fixture, "g0").install().expect("an install");
        let file = FileMeta { name: name.into(), size_bytes: 0, digest: [0; 32] };
        assert!(install.append(name, b"x").is_err() && install.has(&file).is_err(), "{name:?}");
    }
}
