//! Silences a leader that gets no responses from a quorum.
//!
//! A leader that can send but not receive would suppress elections forever. Once no quorum has responded for the
//! duration of a lease, the leader stops sending long enough for the others to elect a new one. Then it sends for
//! equally long, in case no other node can lead. The two phases alternate.
//!
//! Invariant: a leader is never silenced while a quorum has responded within the last lease.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Blocks a leader's appends while it is closed.
#[derive(Debug, Default)]
pub(crate) struct SendGate {
    is_closed: AtomicBool,
}

impl SendGate {
    pub fn set_closed(&self, is_closed: bool) {
        self.is_closed.store(is_closed, Ordering::Release);
    }
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }
}

/// Returns whether a leader must be silent. Never within its lease; after that, silent and active phases alternate.
///
/// A phase lasts two and a half leases: the followers' lease and the longest election timeout must expire.
pub(crate) fn should_be_silent(since_quorum: Duration, lease: Duration) -> bool {
    let Some(since_expiry) = since_quorum.checked_sub(lease) else { return false };
    let phase = lease.saturating_mul(2) + lease / 2;
    (since_expiry.as_millis() / phase.as_millis().max(1)).is_multiple_of(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_without_quorum_pauses_sending_to_allow_election() {
        let lease = Duration::from_millis(500);
        let check =
            |ms, expected| assert_eq!(should_be_silent(Duration::from_millis(ms), lease), expected, "after {ms} ms");
        check(0, false);
        check(499, false);
        check(500, true);
        check(1_749, true);
        check(1_750, false);
        check(2_999, false);
        check(3_000, true);
    }
}
