//! The queue in front of a group: fair queuing, so that a sender of many commands delays only itself.

use model::TenantId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::sync::Notify;

/// The maximum number of waiting items of one sender.
const LANE_LENGTH_MAX: usize = 2048;
/// The maximum number of waiting items of all senders.
const LENGTH_MAX: usize = 16 * 1024;

/// The sender of an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Requests of a tenant's users; those of the platform include the work of this node.
    Tenant(TenantId),
    /// Other nodes, which send a few batches at a time.
    Nodes,
}

/// The reason why an item was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refused {
    /// Too many items are waiting.
    Full,
    /// Nobody takes items any more.
    Closed,
}

struct State<T> {
    lanes: BTreeMap<Lane, VecDeque<T>>,
    /// The senders with waiting items, the next one first.
    turns: VecDeque<Lane>,
    length: usize,
    is_closed: bool,
}

struct Shared<T> {
    state: Mutex<State<T>>,
    arrived: Notify,
}

/// The end that takes items. Dropping it drops all waiting items.
pub(super) struct Exit<T>(Arc<Shared<T>>);

/// The end that queues items.
pub(super) struct Entrance<T>(Arc<Shared<T>>);

impl<T> Clone for Entrance<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// Creates a queue.
pub(super) fn queue<T>() -> (Entrance<T>, Exit<T>) {
    let state = State { lanes: BTreeMap::new(), turns: VecDeque::new(), length: 0, is_closed: false };
    let shared = Arc::new(Shared { state: Mutex::new(state), arrived: Notify::new() });
    (Entrance(Arc::clone(&shared)), Exit(shared))
}

impl<T> Entrance<T> {
    /// Queues an item.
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
            state.turns.push_back(from);
        }
        lane.push_back(item);
        state.length += 1;
        self.0.arrived.notify_one();
        Ok(())
    }
}

impl<T> Exit<T> {
    /// Returns the next item, if there is one: of each sender in turn.
    pub(super) fn try_next(&mut self) -> Option<T> {
        let state = &mut *self.0.state.lock();
        let from = state.turns.pop_front()?;
        let lane = state.lanes.get_mut(&from)?;
        let item = lane.pop_front();
        if lane.is_empty() {
            state.lanes.remove(&from);
        } else {
            state.turns.push_back(from);
        }
        state.length -= 1;
        item
    }

    /// Returns the total weight of the waiting items.
    pub fn sum(&self, weight: impl Fn(&T) -> usize) -> usize {
        self.0.state.lock().lanes.values().flatten().map(weight).sum()
    }

    /// Waits for the next item.
    pub async fn next(&mut self) -> T {
        loop {
            if let Some(item) = self.try_next() {
                return item;
            }
            self.0.arrived.notified().await;
        }
    }
}

impl<T> Drop for Exit<T> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.is_closed = true;
        let left = std::mem::take(&mut state.lanes);
        drop(state);
        // Outside the lock, because an item may notify its sender, which queues the next one.
        drop(left);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn tenant(id: u64) -> Lane {
        Lane::Tenant(TenantId::new(id))
    }

    #[test]
    fn a_flood_delays_only_its_own_sender() {
        let (entrance, mut exit) = queue();
        for number in 0..LANE_LENGTH_MAX {
            entrance.push(tenant(1), (1, number)).unwrap();
        }
        assert_eq!(entrance.push(tenant(1), (1, 9)), Err(Refused::Full));
        for number in 0..2 {
            entrance.push(tenant(2), (2, number)).unwrap();
            entrance.push(Lane::Nodes, (3, number)).unwrap();
        }
        let order: Vec<_> = std::iter::from_fn(|| exit.try_next()).take(7).collect();
        assert_eq!(order, [(1, 0), (2, 0), (3, 0), (1, 1), (2, 1), (3, 1), (1, 2)]);
        assert_eq!(std::iter::from_fn(|| exit.try_next()).count(), LANE_LENGTH_MAX - 3);
        drop(exit);
        assert_eq!(entrance.push(tenant(2), (2, 0)), Err(Refused::Closed));
    }

    #[tokio::test]
    async fn who_waits_is_woken_by_the_next_item() {
        let (entrance, mut exit) = queue();
        let (item, pushed) = tokio::join!(exit.next(), async { entrance.push(tenant(1), 7) });
        assert_eq!((item, pushed), (7, Ok(())));
    }
}
