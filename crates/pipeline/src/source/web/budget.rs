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
const REQUEST_BYTES: usize = 8 * 1024;

/// The memory budget of one source.
pub(in super::super) struct Budget {
    bytes_max: usize,
    used: Mutex<Used>,
}

#[derive(Default)]
struct Used {
    all: usize,
    peers: BTreeMap<Peer, usize>,
}

/// The error if there is not enough memory now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) struct Exhausted;

impl Budget {
    pub(in super::super) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, used: Mutex::default() })
    }

    /// Returns the limit of one peer, in bytes. A request that needs more can never succeed.
    pub(in super::super) const fn peer_bytes_max(&self) -> usize {
        self.bytes_max / PEER_DIVISOR
    }

    /// Reserves memory for a new request.
    pub(in super::super) fn reserve(self: &Arc<Self>, peer: Peer) -> Result<Reservation, Exhausted> {
        let mut reservation = Reservation { budget: Arc::clone(self), peer, bytes: 0 };
        reservation.grow(REQUEST_BYTES)?;
        Ok(reservation)
    }
}

/// The memory reserved by one request, released on drop.
pub(in super::super) struct Reservation {
    budget: Arc<Budget>,
    peer: Peer,
    bytes: usize,
}

impl Reservation {
    /// Reserves more memory.
    pub(in super::super) fn grow(&mut self, bytes: usize) -> Result<(), Exhausted> {
        let mut used = self.budget.used.lock();
        let peer_bytes = used.peers.get(&self.peer).copied().unwrap_or(0);
        if used.all + bytes > self.budget.bytes_max || peer_bytes + bytes > self.budget.peer_bytes_max() {
            return Err(Exhausted);
        }
        used.all += bytes;
        *used.peers.entry(self.peer).or_default() += bytes;
        self.bytes += bytes;
        Ok(())
    }

    /// Releases all memory except for `bytes` and the request's overhead.
    pub(in super::super) fn shrink_to(&mut self, bytes: usize) {
        let excess = self.bytes.saturating_sub(bytes.saturating_add(REQUEST_BYTES));
        self.release(excess);
    }

    /// Returns the limit of one peer, in bytes.
    pub(in super::super) fn peer_bytes_max(&self) -> usize {
        self.budget.peer_bytes_max()
    }

    fn release(&mut self, bytes: usize) {
        let mut used = self.budget.used.lock();
        used.all -= bytes;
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
    fn one_peer_leaves_room_for_others_and_what_ends_is_given_back() {
        let budget = Budget::new(300 * 1024);
        let peer = |last: u8| Peer::of([192, 0, 2, last].into());
        let mut greedy = budget.reserve(peer(1)).unwrap();
        assert_eq!(greedy.grow(100 * 1024), Err(Exhausted), "more than a third");
        greedy.grow(90 * 1024).unwrap();
        assert!(budget.reserve(peer(1)).is_err(), "a second request exceeds the peer's third");
        let mut other = budget.reserve(peer(2)).unwrap();
        other.grow(80 * 1024).unwrap();
        greedy.shrink_to(0);
        let second = budget.reserve(peer(1)).unwrap();
        drop((greedy, second, other));
        let used = budget.used.lock();
        assert_eq!((used.all, used.peers.len()), (0, 0));
    }

    #[test]
    fn all_peers_together_have_a_bound() {
        let budget = Budget::new(300 * 1024);
        let shares: Vec<Reservation> =
            (0..).map_while(|last| budget.reserve(Peer::of([192, 0, 2, last].into())).ok()).collect();
        assert_eq!(shares.len(), 37);
    }
}
