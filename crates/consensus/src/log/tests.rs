//! Tests of the log: damage, reads during appends, limits of memory.

use super::tail::MARK_INTERVAL_BYTES;
use super::*;
use crate::options::CACHE_BYTES_MAX;
use crate::types::CommandBytes;
use openraft::EntryPayload;
use storage::{Engine, MemoryEngine};

const GROUP: GroupId = GroupId::new(1);

fn log_id(term: u64, index: u64) -> LogId {
    LogId::new_term_index(term, index)
}

fn entry(term: u64, index: u64, size_bytes: usize) -> Entry {
    Entry {
        log_id: log_id(term, index),
        payload: EntryPayload::Normal(CommandBytes(vec![index as u8; size_bytes].into())),
    }
}

async fn store_with(engine: &MemoryEngine, entries: Vec<Entry>) -> LogStore {
    let mut store = LogStore::open(GROUP, engine.log()).expect("an empty log opens");
    store.append(entries, IOFlushed::noop()).await.expect("the write succeeds");
    store
}

/// Applies some writes to a valid log of ten entries and expects an error at this index.
async fn assert_damaged_at(writes: Vec<LogWrite>, expected_index: u64) {
    let engine = MemoryEngine::auto_sync();
    store_with(&engine, (0..10).map(|index| entry(2, index, 5)).collect()).await;
    assert!(LogStore::open(GROUP, engine.log()).is_ok());
    engine.log().submit(writes, true, Box::new(|result| result.expect("the write succeeds")));
    let opened = LogStore::open(GROUP, engine.log()).and_then(|store| store.check_no_lost_entries(None));
    let Err(StartError::Damaged { index, .. }) = opened.map(|()| "opened") else { panic!("not refused") };
    assert_eq!(index, expected_index);
}

#[tokio::test]
async fn opening_damaged_raft_log_fails() {
    let group = GROUP;
    let append = |index, bytes| LogWrite::Append { group, entries: vec![(index, bytes)] };
    let committed = |index| LogWrite::Meta { group, key: COMMITTED_KEY, value: codec::encode(&log_id(2, index)) };
    assert_damaged_at(vec![LogWrite::PurgeUpTo { group, upto: 4 }], 0).await;
    assert_damaged_at(vec![append(12, codec::encode(&entry(2, 12, 5)))], 10).await;
    assert_damaged_at(vec![append(10, codec::encode(&entry(1, 10, 5)))], 10).await;
    assert_damaged_at(vec![append(10, codec::encode(&entry(2, 11, 5)))], 10).await;
    assert_damaged_at(vec![append(10, vec![1, 2, 3])], 10).await;
    assert_damaged_at(vec![LogWrite::Meta { group, key: VOTE_KEY, value: vec![9] }], 0).await;
    assert_damaged_at(vec![committed(12)], 10).await;
    let after = Some(4);
    assert_damaged_at(vec![committed(9), LogWrite::TruncateAfter { group, after }], 5).await;
}

#[tokio::test]
async fn raft_log_ignores_leftover_entries_before_purge_position() {
    let engine = MemoryEngine::auto_sync();
    store_with(&engine, (0..10).map(|index| entry(2, index, 5)).collect()).await;
    let purged = LogWrite::Meta { group: GROUP, key: PURGED_KEY, value: codec::encode(&log_id(2, 6)) };
    engine.log().submit(vec![purged], true, Box::new(|result| result.expect("the write succeeds")));
    let mut store = LogStore::open(GROUP, engine.log()).expect("old entries are ignored");
    assert_eq!(store.try_get_log_entries(..).await.expect("readable").len(), 3);
}

#[tokio::test]
async fn raft_log_retention_is_measured_in_bytes() {
    let engine = MemoryEngine::auto_sync();
    let mark_bytes = MARK_INTERVAL_BYTES as usize;
    let mut store = store_with(&engine, (0..1_000).map(|index| entry(1, index, 10)).collect()).await;
    assert_eq!(store.purge_limit(MARK_INTERVAL_BYTES), None, "the whole log is below the limit");
    store.append((1_000..1_010).map(|index| entry(1, index, mark_bytes)), IOFlushed::noop()).await.unwrap();
    assert_eq!(store.purge_limit(0), Some(1_009));
    let opened = LogStore::open(GROUP, engine.log()).expect("it opens again");
    for store in [store, opened] {
        let upto = store.purge_limit(3 * MARK_INTERVAL_BYTES).expect("the log exceeds the limit");
        assert!((1_005..=1_006).contains(&upto), "{upto}");
    }
}

#[tokio::test]
async fn cache_eviction_during_raft_log_read_skips_no_entry() {
    let engine = MemoryEngine::auto_sync();
    let large_entry = |index| entry(1, index, CACHE_BYTES_MAX / 3);
    let mut store = store_with(&engine, (0..5).map(large_entry).collect()).await;
    let first_cached = store.inner.tail.lock().first_cached_index();
    assert!(first_cached > 0, "no entry was evicted");
    // Appends one entry at each read from disk, which evicts the oldest entry from memory.
    let mut appending = store.clone();
    let mut next = 5;
    *store.inner.on_disk_read.lock() = Box::new(move || {
        let appended = appending.append([large_entry(next)], IOFlushed::noop());
        futures::executor::block_on(appended).expect("the write succeeds");
        next += 1;
    });
    let indices = |entries: Vec<Entry>| entries.iter().map(|entry| entry.log_id.index()).collect::<Vec<_>>();
    assert_eq!(indices(store.try_get_log_entries(0..5).await.expect("readable")), [0, 1, 2, 3, 4]);
    let streamed = store.entries_stream(0..5).await.try_collect().await.expect("readable");
    assert_eq!(indices(streamed), [0, 1, 2, 3, 4]);
}

#[tokio::test]
async fn raft_log_returns_same_entries_from_cache_and_disk() {
    let engine = MemoryEngine::new();
    let sizes = [10, CACHE_BYTES_MAX / 2, 10, CACHE_BYTES_MAX / 2, 10, APPEND_BYTES_MAX, 10, 10];
    let entries: Vec<Entry> = sizes.iter().zip(0..).map(|(size_bytes, index)| entry(1, index, *size_bytes)).collect();
    let mut store = store_with(&engine, entries.clone()).await;
    // Nothing is on disk yet, so everything stays in memory regardless of the limit.
    assert_eq!(store.try_get_log_entries(..).await.expect("readable"), entries);
    engine.sync();
    assert!(store.inner.tail.lock().first_cached_index() > 1, "memory is bounded once the disk has the entries");
    assert_eq!(store.try_get_log_entries(..).await.expect("readable"), entries);
    assert_eq!(store.try_get_log_entries(1..4).await.expect("readable"), entries[1..4]);
    let mut next = 0;
    while next < 8 {
        let batch = store.limited_get_log_entries(next, 8).await.expect("readable");
        assert_eq!(batch, entries[next as usize..next as usize + batch.len()]);
        assert!(!batch.is_empty());
        next += batch.len() as u64;
    }
}
