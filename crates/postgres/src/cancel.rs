//! The keys with which a client cancels its query, on a second connection to the same node.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;

/// The number of a connection, and its secret. Both are random.
pub(crate) type CancelKey = (i32, i32);

#[derive(Default)]
pub(crate) struct CancelRegistry(Mutex<BTreeMap<CancelKey, Arc<Notify>>>);

/// The key of one connection, which is valid until this is dropped.
pub(crate) struct CancelHandle {
    pub(crate) key: CancelKey,
    pub(crate) signal: Arc<Notify>,
    registry: Arc<CancelRegistry>,
}

impl CancelRegistry {
    pub(crate) fn register(self: &Arc<Self>, random: u128) -> CancelHandle {
        let key = ((random >> 32) as i32 & i32::MAX, random as i32);
        let signal = Arc::clone(self.0.lock().entry(key).or_default());
        CancelHandle { key, signal, registry: Arc::clone(self) }
    }

    /// Does nothing to a connection that runs no query, or for an unknown key.
    pub(crate) fn cancel(&self, key: CancelKey) {
        self.0.lock().get(&key).inspect(|signal| signal.notify_waiters());
    }
}

impl Drop for CancelHandle {
    fn drop(&mut self) {
        self.registry.0.lock().remove(&self.key);
    }
}
