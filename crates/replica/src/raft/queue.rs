//! The queue in front of a group. Lanes are served round robin, so that a source of many commands delays only itself.
//!
//! Invariant: a lane is in the round robin exactly once while it has items, and items of one lane leave in their order
//! of arrival.

use model::TenantId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::sync::Notify;

/// The maximum number of waiting items in one lane.
const LANE_LENGTH_MAX: usize = 2048;
/// The maximum number of waiting items in all lanes.
const LENGTH_MAX: usize = 16 * 1024;

/// The source of an item. Each has a FIFO queue of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Requests of a tenant's users. The platform tenant's lane also carries this node's own work.
    Tenant(TenantId),
    /// Other nodes, which send a few batches at a time.
    Nodes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EnqueueError {
    /// Too many items are waiting.
    Full,
    /// The receiver was dropped.
    Closed,
}

struct FairQueueState<T> {
    lanes: BTreeMap<Lane, VecDeque<T>>,
    /// The lanes with waiting items, the next one first.
    round_robin: VecDeque<Lane>,
    length: usize,
    is_closed: bool,
}

struct FairQueue<T> {
    state: Mutex<FairQueueState<T>>,
    arrived: Notify,
}

/// The consuming end. Dropping it drops all waiting items.
pub(super) struct QueueReceiver<T>(Arc<FairQueue<T>>);

pub(super) struct QueueSender<T>(Arc<FairQueue<T>>);

impl<T> Clone for QueueSender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

pub(super) fn fair_queue<T>() -> (QueueSender<T>, QueueReceiver<T>) {
    let state = FairQueueState { lanes: BTreeMap::new(), round_robin: VecDeque::new(), length: 0, is_closed: false };
    let shared = Arc::new(FairQueue { state: Mutex::new(state), arrived: Notify::new() });
    (QueueSender(Arc::clone(&shared)), QueueReceiver(shared))
}

impl<T> QueueSender<T> {
    pub fn push(&self, lane: Lane, item: T) -> Result<(), EnqueueError> {
        let mut state = self.0.state.lock();
        if state.is_closed {
            return Err(EnqueueError::Closed);
        }
        let state = &mut *state;
        if state.length >= LENGTH_MAX || state.lanes.get(&lane).map_or(0, VecDeque::len) >= LANE_LENGTH_MAX {
            return Err(EnqueueError::Full);
        }
        let items = state.lanes.entry(lane).or_default();
        if items.is_empty() {
            state.round_robin.push_back(lane);
        }
        items.push_back(item);
        state.length += 1;
        self.0.arrived.notify_one();
        Ok(())
    }
}

impl<T> QueueReceiver<T> {
    /// Returns the first item of the next lane, if there is one.
    pub(super) fn try_next(&mut self) -> Option<T> {
        let state = &mut *self.0.state.lock();
        let lane = state.round_robin.pop_front()?;
        let items = state.lanes.get_mut(&lane)?;
        let item = items.pop_front();
        assert!(item.is_some(), "an empty lane is in the round robin");
        if items.is_empty() {
            state.lanes.remove(&lane);
        } else {
            state.round_robin.push_back(lane);
        }
        state.length -= 1;
        item
    }

    /// Returns the total weight of the waiting items.
    pub fn total_weight(&self, weight: impl Fn(&T) -> usize) -> usize {
        self.0.state.lock().lanes.values().flatten().map(weight).sum()
    }

    pub async fn next(&mut self) -> T {
        loop {
            if let Some(item) = self.try_next() {
                return item;
            }
            self.0.arrived.notified().await;
        }
    }
}

impl<T> Drop for QueueReceiver<T> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.is_closed = true;
        let remaining = std::mem::take(&mut state.lanes);
        drop(state);
        // Outside the lock, because dropping an item may wake its caller, which queues the next one.
        drop(remaining);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn tenant(id: u64) -> Lane {
        Lane::Tenant(TenantId::new(id))
    }

    // Invariant (tenants): Commands wait behind those of their own tenant only.
    #[test]
    fn full_queue_of_one_tenant_does_not_delay_others() {
        let (sender, mut receiver) = fair_queue();
        for number in 0..LANE_LENGTH_MAX {
            sender.push(tenant(1), (1, number)).unwrap();
        }
        assert_eq!(sender.push(tenant(1), (1, 9)), Err(EnqueueError::Full));
        for number in 0..2 {
            sender.push(tenant(2), (2, number)).unwrap();
            sender.push(Lane::Nodes, (3, number)).unwrap();
        }
        let order: Vec<_> = std::iter::from_fn(|| receiver.try_next()).take(7).collect();
        assert_eq!(order, [(1, 0), (2, 0), (3, 0), (1, 1), (2, 1), (3, 1), (1, 2)]);
        assert_eq!(std::iter::from_fn(|| receiver.try_next()).count(), LANE_LENGTH_MAX - 3);
        drop(receiver);
        assert_eq!(sender.push(tenant(2), (2, 0)), Err(EnqueueError::Closed));
    }

    #[tokio::test]
    async fn fair_queue_push_wakes_waiting_receiver() {
        let (sender, mut receiver) = fair_queue();
        let (item, pushed) = tokio::join!(receiver.next(), async { sender.push(tenant(1), 7) });
        assert_eq!((item, pushed), (7, Ok(())));
    }
}
