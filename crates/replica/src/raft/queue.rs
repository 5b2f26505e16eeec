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
    /// Requests of a tenant's users; those of the platform include the work of this node.
    Tenant(TenantId),
    /// Other nodes, which send a few batches at a time.
    Nodes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refused {
    /// Too many items are waiting.
    Full,
    /// The receiver was dropped.
    Closed,
}

struct State<T> {
    lanes: BTreeMap<Lane, VecDeque<T>>,
    /// The lanes with waiting items, the next one first.
    round_robin: VecDeque<Lane>,
    length: usize,
    is_closed: bool,
}

struct Shared<T> {
    state: Mutex<State<T>>,
    arrived: Notify,
}

/// The consuming end. Dropping it drops all waiting items.
pub(super) struct Receiver<T>(Arc<Shared<T>>);

pub(super) struct Sender<T>(Arc<Shared<T>>);

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

pub(super) fn queue<T>() -> (Sender<T>, Receiver<T>) {
    let state = State { lanes: BTreeMap::new(), round_robin: VecDeque::new(), length: 0, is_closed: false };
    let shared = Arc::new(Shared { state: Mutex::new(state), arrived: Notify::new() });
    (Sender(Arc::clone(&shared)), Receiver(shared))
}

impl<T> Sender<T> {
    pub fn push(&self, from: Lane, item: T) -> Result<(), Refused> {
        let mut state = self.0.state.lock();
        if state.is_closed {
            return Err(Refused::Closed);
        }
        let state = &mut *state;
        if state.length >= LENGTH_MAX || state.lanes.get(&from).map_or(0, VecDeque::len) >= LANE_LENGTH_MAX {
            return Err(Refused::Full);
        }
        let lane = state.lanes.entry(from).or_default();
        if lane.is_empty() {
            state.round_robin.push_back(from);
        }
        lane.push_back(item);
        state.length += 1;
        self.0.arrived.notify_one();
        Ok(())
    }
}

impl<T> Receiver<T> {
    /// Returns the first item of the next lane, if there is one.
    pub(super) fn try_next(&mut self) -> Option<T> {
        let state = &mut *self.0.state.lock();
        let from = state.round_robin.pop_front()?;
        let lane = state.lanes.get_mut(&from)?;
        let item = lane.pop_front();
        assert!(item.is_some(), "an empty lane is in the round robin");
        if lane.is_empty() {
            state.lanes.remove(&from);
        } else {
            state.round_robin.push_back(from);
        }
        state.length -= 1;
        item
    }

    /// Returns the total weight of the waiting items.
    pub fn sum(&self, weight: impl Fn(&T) -> usize) -> usize {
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

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.is_closed = true;
        let left = std::mem::take(&mut state.lanes);
        drop(state);
        // Outside the lock, because dropping an item may wake its caller, which queues the next one.
        drop(left);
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
    fn a_flood_delays_only_its_own_sender() {
        let (sender, mut receiver) = queue();
        for number in 0..LANE_LENGTH_MAX {
            sender.push(tenant(1), (1, number)).unwrap();
        }
        assert_eq!(sender.push(tenant(1), (1, 9)), Err(Refused::Full));
        for number in 0..2 {
            sender.push(tenant(2), (2, number)).unwrap();
            sender.push(Lane::Nodes, (3, number)).unwrap();
        }
        let order: Vec<_> = std::iter::from_fn(|| receiver.try_next()).take(7).collect();
        assert_eq!(order, [(1, 0), (2, 0), (3, 0), (1, 1), (2, 1), (3, 1), (1, 2)]);
        assert_eq!(std::iter::from_fn(|| receiver.try_next()).count(), LANE_LENGTH_MAX - 3);
        drop(receiver);
        assert_eq!(sender.push(tenant(2), (2, 0)), Err(Refused::Closed));
    }

    #[tokio::test]
    async fn who_waits_is_woken_by_the_next_item() {
        let (sender, mut receiver) = queue();
        let (item, pushed) = tokio::join!(receiver.next(), async { sender.push(tenant(1), 7) });
        assert_eq!((item, pushed), (7, Ok(())));
    }
}
