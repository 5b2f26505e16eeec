//! A state machine for tests: a list of commands with one key each.

#![allow(dead_code, reason = "each test binary uses a part")]

use bytes::Bytes;
use consensus::{CommittedCommand, StateMachine};
use parking_lot::Mutex;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::{Batch, Engine, Keyspace, StateStore};

const META: Keyspace = Keyspace(0);
const DATA: Keyspace = Keyspace(1);

/// Stores every command under its index, and returns the number of commands as the result.
pub struct Journal {
    store: Arc<dyn StateStore>,
    count: Mutex<u64>,
}

impl Journal {
    pub fn open(engine: &dyn Engine) -> Arc<Self> {
        let store = engine.state_store("journal", &["meta", "data"]).expect("the store opens");
        let journal = Self { store, count: Mutex::new(0) };
        journal.reload().expect("the store is readable");
        Arc::new(journal)
    }

    /// Returns all commands in order.
    pub fn commands(&self) -> Vec<(u64, Vec<u8>)> {
        let rows = self.store.scan(DATA, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
        rows.into_iter().map(|(key, value)| (u64::from_be_bytes(key.try_into().unwrap()), value)).collect()
    }
}

impl StateMachine for Journal {
    fn apply(&self, commands: &[CommittedCommand<'_>], position: &dyn Fn(usize) -> Vec<u8>) -> io::Result<Vec<Bytes>> {
        let mut count = self.count.lock();
        let mut batch = Batch::default();
        let mut results = Vec::new();
        for CommittedCommand { index, command, .. } in commands {
            assert_eq!(self.store.get(DATA, &index.to_be_bytes())?, None, "an entry was applied twice");
            batch.put(DATA, index.to_be_bytes(), *command);
            *count += 1;
            results.push(Bytes::copy_from_slice(&count.to_be_bytes()));
        }
        batch.put(META, *b"position", position(commands.len()));
        self.store.write(batch)?;
        Ok(results)
    }

    fn position(&self) -> io::Result<Option<Vec<u8>>> {
        self.store.get(META, b"position")
    }

    fn state_store(&self) -> Arc<dyn StateStore> {
        Arc::clone(&self.store)
    }

    fn reload(&self) -> io::Result<()> {
        let rows = self.store.scan(DATA, Bound::Unbounded, Bound::Unbounded, false, usize::MAX)?;
        *self.count.lock() = rows.len() as u64;
        Ok(())
    }
}
