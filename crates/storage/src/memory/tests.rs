use super::*;
use crate::suite::{self, Fixture, append, commit};
use crate::{Batch, Keyspace};
use std::sync::mpsc;

const GROUP: GroupId = GroupId::new(3);
const DATA: Keyspace = Keyspace(0);

struct MemoryFixture(MemoryEngine);

impl Fixture for MemoryFixture {
    type Engine = MemoryEngine;
    fn engine(&self) -> &MemoryEngine {
        &self.0
    }
    fn sync(&self) {
        self.0.sync();
    }
    fn restart(&mut self) {
        self.0 = self.0.crash();
    }
}

fn bounds(engine: &MemoryEngine) -> Option<(u64, u64)> {
    engine.log().bounds(GROUP).unwrap()
}

fn submit(engine: &MemoryEngine, index: u64, sync: bool) -> mpsc::Receiver<io::Result<()>> {
    let (sender, receiver) = mpsc::channel();
    engine.log().submit(vec![append(GROUP, index..=index)], sync, Box::new(move |result| drop(sender.send(result))));
    receiver
}

fn put(store: &dyn StateStore, key: &str, value: &str) {
    let mut batch = Batch::default();
    batch.put(DATA, key, value);
    store.write(batch).unwrap();
}

#[test]
fn memory_engine_passes_conformance_suite() {
    suite::check_all(|| MemoryFixture(MemoryEngine::new()));
    suite::check_all(|| MemoryFixture(MemoryEngine::auto_sync()));
}

#[test]
fn simulated_crash_drops_unsynced_writes_and_callbacks() {
    let engine = MemoryEngine::new();
    let first = submit(&engine, 1, true);
    assert_eq!(engine.sync_first(1), 1);
    let unsynced = submit(&engine, 2, false);
    let queued = submit(&engine, 3, true);
    assert_eq!((engine.sync_first(1), engine.pending_count()), (1, 1));
    assert!(first.recv().unwrap().is_ok() && unsynced.recv().unwrap().is_ok());
    assert_eq!(bounds(&engine), Some((1, 2)), "written, not yet durable");
    let restarted = engine.crash();
    assert!(queued.recv().is_err(), "dropped without a call");
    assert_eq!(bounds(&restarted), Some((1, 1)));
    let after_crash = submit(&engine, 4, true);
    assert!(after_crash.recv().is_err() && engine.log().bounds(GROUP).is_err() && engine.sync() == 0);
    assert_eq!(bounds(&restarted), Some((1, 1)), "a crashed engine writes nothing");
}

#[test]
fn simulated_crash_may_persist_unacknowledged_writes() {
    let engine = MemoryEngine::new();
    let receivers: Vec<_> = (1..=3).map(|index| submit(&engine, index, true)).collect();
    let restarted = engine.crash_after_writing(2);
    assert_eq!(bounds(&restarted), Some((1, 2)));
    assert!(receivers.iter().all(|receiver| receiver.recv().is_err()));
}

#[test]
fn simulated_crash_reverts_state_store_to_last_flush() {
    let engine = MemoryEngine::new();
    let store = engine.state_store("g3", &["data"]).unwrap();
    put(&*store, "a", "flushed");
    store.flush().unwrap();
    put(&*store, "a", "lost");
    put(&*store, "b", "lost");
    let restarted = engine.crash();
    assert!(store.get(DATA, b"a").is_err(), "a handle from before the crash fails");
    let store = restarted.state_store("g3", &["data", "added-later"]).unwrap();
    assert_eq!(suite::all_rows(&*store, DATA), [(b"a".to_vec(), b"flushed".to_vec())]);
    assert!(restarted.state_store("g3", &["other"]).is_err());
}

#[test]
fn crash_after_faked_sync_loses_acknowledged_writes() {
    let engine = MemoryEngine::new();
    let store = engine.state_store("g3", &["data"]).unwrap();
    engine.set_fake_syncs(true);
    let fixture = MemoryFixture(engine.clone());
    commit(&fixture, vec![append(GROUP, 1..=2)]).unwrap();
    put(&*store, "a", "1");
    store.flush().unwrap();
    let restarted = engine.crash();
    assert_eq!(bounds(&restarted), None);
    assert!(suite::all_rows(&*restarted.state_store("g3", &["data"]).unwrap(), DATA).is_empty());
}

#[test]
fn memory_engine_sync_persists_earlier_unsynced_writes() {
    let engine = MemoryEngine::new();
    engine.set_fake_syncs(true);
    commit(&MemoryFixture(engine.clone()), vec![append(GROUP, 1..=2)]).unwrap();
    engine.set_fake_syncs(false);
    commit(&MemoryFixture(engine.clone()), vec![append(GROUP, 3..=3)]).unwrap();
    assert_eq!(bounds(&engine.crash()), Some((1, 3)));
}

#[test]
fn full_disk_fails_writes_until_restart() {
    let engine = MemoryEngine::new();
    let store = engine.state_store("g3", &["data"]).unwrap();
    commit(&MemoryFixture(engine.clone()), vec![append(GROUP, 1..=1)]).unwrap();
    engine.set_disk_full(true);
    let receivers: Vec<_> = (2..=4).map(|index| submit(&engine, index, true)).collect();
    engine.sync_first(1);
    assert!(receivers.iter().all(|receiver| receiver.recv().unwrap().is_err()), "no write after the error succeeds");
    assert!(engine.failure().is_some() && store.flush().is_err() && store.checkpoint().is_err());
    engine.set_disk_full(false);
    assert!(submit(&engine, 5, true).recv().unwrap().is_err(), "a failed disk is not trusted again");
    let restarted = engine.crash();
    assert_eq!(bounds(&restarted), Some((1, 1)));
    commit(&MemoryFixture(restarted.clone()), vec![append(GROUP, 2..=2)]).unwrap();
}

#[test]
fn memory_engine_reports_flipped_bit_as_invalid_data() {
    let engine = MemoryEngine::auto_sync();
    let store = engine.state_store("g3", &["data"]).unwrap();
    put(&*store, "a", "1");
    store.flush().unwrap();
    let fixture = MemoryFixture(engine.clone());
    commit(&fixture, vec![append(GROUP, 1..=3)]).unwrap();
    assert!(engine.flip_log_bit(GROUP, 2, 77) && !engine.flip_log_bit(GROUP, 9, 0));
    assert!(engine.flip_store_bit("g3", DATA, b"a", 5) && !engine.flip_store_bit("g4", DATA, b"a", 5));
    let restarted = engine.crash();
    let error = restarted.log().entries(GROUP, 1, 4, usize::MAX).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    assert_eq!(restarted.log().entries(GROUP, 3, 4, usize::MAX).unwrap().len(), 1);
    let store = restarted.state_store("g3", &["data"]).unwrap();
    assert_eq!(store.get(DATA, b"a").unwrap_err().kind(), io::ErrorKind::InvalidData);
    assert!(store.checkpoint().is_err(), "damaged data is not put into a checkpoint");
}
