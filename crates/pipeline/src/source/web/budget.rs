//! The memory budget for requests of a source. One peer can use a third of it.
//!
//! Requests never wait for memory. If there is not enough, the client is asked to try again later, and running requests
//! continue.

use super::super::net::Peer;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The divisor that gives the share of one peer.
const PEER_DIVISOR: usize = 3;
/// The memory of a request in addition to its body, in bytes.
const REQUEST_OVERHEAD_BYTES: usize = 8 * 1024;

/// The memory budget of one source.
pub(in super::super) struct RequestMemoryBudget {
    bytes_max: usize,
    used: Mutex<BudgetUsage>,
}

#[derive(Default)]
struct BudgetUsage {
    total: usize,
    peers: BTreeMap<Peer, usize>,
}

/// The error if there is not enough memory now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) struct BudgetExhaustedError;

impl RequestMemoryBudget {
    pub(in super::super) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, used: Mutex::default() })
    }

    /// Returns the limit of one peer, in bytes. A request that needs more can never succeed.
    pub(in super::super) const fn peer_bytes_max(&self) -> usize {
        self.bytes_max / PEER_DIVISOR
    }

    /// Reserves memory for a new request.
    pub(in super::super) fn reserve(self: &Arc<Self>, peer: Peer) -> Result<Reservation, BudgetExhaustedError> {
        let mut reservation = Reservation { budget: Arc::clone(self), peer, bytes: 0 };
        reservation.grow(REQUEST_OVERHEAD_BYTES)?;
        Ok(reservation)
    }
}

/// The memory reserved by one request, released on drop.
pub(in super::super) struct Reservation {
    budget: Arc<RequestMemoryBudget>,
    peer: Peer,
    bytes: usize,
}

impl Reservation {
    /// Reserves more memory.
    pub(in super::super) fn grow(&mut self, bytes: usize) -> Result<(), BudgetExhaustedError> {
        let mut used = self.budget.used.lock();
        let peer_bytes = used.peers.get(&self.peer).copied().unwrap_or(0);
        if used.total + bytes > self.budget.bytes_max || peer_bytes + bytes > self.budget.peer_bytes_max() {
            return Err(BudgetExhaustedError);
        }
        used.total += bytes;
        *used.peers.entry(self.peer).or_default() += bytes;
        self.bytes += bytes;
        Ok(())
    }

    /// Releases all memory except for `bytes` and the request's overhead.
    pub(in super::super) fn shrink_to(&mut self, bytes: usize) {
        let excess = self.bytes.saturating_sub(bytes.saturating_add(REQUEST_OVERHEAD_BYTES));
        self.release(excess);
    }

    /// Returns the limit of one peer, in bytes.
    pub(in super::super) fn peer_bytes_max(&self) -> usize {
        self.budget.peer_bytes_max()
    }

    fn release(&mut self, bytes: usize) {
        let mut used = self.budget.used.lock();
        used.total -= bytes;
        self.bytes -= bytes;
        if let Some(peer_bytes) = used.peers.get_mut(&self.peer) {
            *peer_bytes -= bytes;
            if *peer_bytes == 0 {
                used.peers.remove(&self.peer);
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_memory_per_peer_is_capped_and_released() {
        let budget = RequestMemoryBudget::new(300 * 1024);
        let peer = |octet: u8| Peer::new([192, 0, 2, octet].into());
        let mut greedy = budget.reserve(peer(1)).unwrap();
        assert_eq!(greedy.grow(100 * 1024), Err(BudgetExhaustedError), "more than a third");
        greedy.grow(90 * 1024).unwrap();
        assert!(budget.reserve(peer(1)).is_err(), "a second request exceeds the peer's third");
        let mut other = budget.reserve(peer(2)).unwrap();
        other.grow(80 * 1024).unwrap();
        greedy.shrink_to(0);
        let second = budget.reserve(peer(1)).unwrap();
        drop((greedy, second, other));
        let used = budget.used.lock();
        assert_eq!((used.total, used.peers.len()), (0, 0));
    }

    #[test]
    fn request_memory_budget_caps_total_of_all_peers() {
        let budget = RequestMemoryBudget::new(300 * 1024);
        let reservations: Vec<Reservation> =
            (0..).map_while(|octet| budget.reserve(Peer::new([192, 0, 2, octet].into())).ok()).collect();
        assert_eq!(reservations.len(), 37);
    }
}
