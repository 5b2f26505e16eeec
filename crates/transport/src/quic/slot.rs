//! The state of one other node: its address, its connection, and the time of the next attempt.

use super::error::CloseCode;
use model::NodeId;
use model::address::Address;
use quinn::Connection;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The delay after the first failure. It doubles with each failure up to [`BACKOFF_MAX`], and is then randomly reduced
/// by up to half.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// The longest delay between two attempts.
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// Maximum number of unread bytes of a bulk connection.
const BULK_RECEIVE_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// Maximum number of unacknowledged bytes of a bulk connection. It is small, because they queue ahead of Raft's packets
/// in the network and in the socket.
const BULK_SEND_WINDOW_BYTES: u64 = 2 * 1024 * 1024;

/// A connection after the hello exchange.
#[derive(Clone)]
pub(super) struct PeerConnection {
    pub connection: Connection,
    /// The random id of the peer's process. It changes with each restart.
    pub boot_id: u64,
    pub dialler: NodeId,
    /// The feature version that the peer sent in the hello.
    pub feature_version: Option<u8>,
}

/// `Down` becomes `Dialling` when a caller needs a connection, and `Down` again, with a backoff, if the dial fails. A
/// completed hello in either direction leads to `Up`, and the loss of that connection back to `Down`.
enum ConnectionPhase {
    /// Not connected. No attempt is made before `retry_at`.
    Down {
        retry_at: Option<Instant>,
    },
    Dialling,
    Up(PeerConnection),
}

/// The result of [`PeerSlot::next_action`]: the connection to use, or what the caller must do instead.
pub(super) enum SlotAction {
    Use(Connection),
    /// Another caller is dialling; wait for a change.
    Wait,
    /// The caller must dial. The slot is now in state `Dialling`.
    Dial(Address),
    /// The node cannot be reached now: it is too early for another attempt, or its address is unknown.
    Fail,
}

pub(super) struct PeerSlot {
    node: NodeId,
    /// The slot of the node's bulk connection; `None` in that slot itself.
    bulk: Option<Arc<PeerSlot>>,
    state: Mutex<SlotState>,
    /// Notified when a connection is registered or a dial fails.
    pub changed: Notify,
    connects: AtomicU64,
    failures: AtomicU64,
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
    malformed: AtomicU64,
}

struct SlotState {
    address: Option<Address>,
    phase: ConnectionPhase,
    /// Number of consecutive failures.
    consecutive_failures: u32,
    error: Option<String>,
    version_mismatch: Option<String>,
}

impl PeerSlot {
    pub(super) fn new(node: NodeId, address: Option<Address>) -> Arc<Self> {
        Self::with_bulk(node, address.clone(), Some(Self::with_bulk(node, address, None)))
    }

    fn with_bulk(node: NodeId, address: Option<Address>, bulk: Option<Arc<Self>>) -> Arc<Self> {
        Arc::new(Self {
            node,
            bulk,
            state: Mutex::new(SlotState {
                address,
                phase: ConnectionPhase::Down { retry_at: None },
                consecutive_failures: 0,
                error: None,
                version_mismatch: None,
            }),
            changed: Notify::new(),
            connects: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
            received_bytes: AtomicU64::new(0),
            malformed: AtomicU64::new(0),
        })
    }

    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    pub(super) fn is_bulk(&self) -> bool {
        self.bulk.is_none()
    }

    /// Returns the slot of the node's bulk connection, or else this one.
    pub(super) fn select(self: Arc<Self>, is_bulk: bool) -> Arc<Self> {
        self.bulk.clone().filter(|_| is_bulk).unwrap_or(self)
    }

    pub(super) fn set_address(&self, address: Option<Address>) {
        if let Some(bulk) = &self.bulk {
            bulk.set_address(address.clone());
        }
        let mut state = self.state.lock().expect("lock poisoned");
        if state.address != address {
            state.address = address;
            state.consecutive_failures = 0;
            if let ConnectionPhase::Down { retry_at } = &mut state.phase {
                *retry_at = None;
            }
        }
    }

    pub(super) fn set_version_mismatch(&self, reason: Option<String>) {
        self.state.lock().expect("lock poisoned").version_mismatch = reason;
    }

    /// Returns whether the node is connected, and runs the previous release.
    pub(super) fn is_previous_release(&self) -> bool {
        matches!(&self.state.lock().expect("lock poisoned").phase, ConnectionPhase::Up(established) if established.feature_version.is_none())
    }

    /// Returns the connection, if it is to another process than the one with this id.
    pub(super) fn connection_to_other_process(&self, boot_id: u64) -> Option<Connection> {
        match &self.state.lock().expect("lock poisoned").phase {
            ConnectionPhase::Up(established) if established.boot_id != boot_id => Some(established.connection.clone()),
            _ => None,
        }
    }

    pub(super) fn next_action(&self, may_dial: bool) -> SlotAction {
        let mut state = self.state.lock().expect("lock poisoned");
        if let ConnectionPhase::Up(established) = &state.phase {
            if established.connection.close_reason().is_none() {
                return SlotAction::Use(established.connection.clone());
            }
            state.phase = ConnectionPhase::Down { retry_at: None };
        }
        match (&state.phase, state.address.clone()) {
            (ConnectionPhase::Dialling, _) => SlotAction::Wait,
            (ConnectionPhase::Down { retry_at }, Some(address))
                if may_dial && retry_at.is_none_or(|retry_at| retry_at <= Instant::now()) =>
            {
                state.phase = ConnectionPhase::Dialling;
                SlotAction::Dial(address)
            }
            _ => SlotAction::Fail,
        }
    }

    /// Registers a new connection. If both nodes dialled at once, both keep using the one dialled by the lower node id.
    pub(super) fn register(&self, new: PeerConnection) {
        if self.is_bulk() {
            new.connection.set_receive_window(BULK_RECEIVE_WINDOW_BYTES.into());
            new.connection.set_send_window(BULK_SEND_WINDOW_BYTES);
        }
        let mut state = self.state.lock().expect("lock poisoned");
        self.connects.fetch_add(1, Ordering::Relaxed);
        state.consecutive_failures = 0;
        state.error = None;
        state.version_mismatch = None;
        let keeps_old = match &state.phase {
            ConnectionPhase::Up(old) if old.connection.close_reason().is_none() => {
                let same_process = old.boot_id == new.boot_id;
                if !same_process || old.dialler == new.dialler {
                    // The peer has restarted or dropped the old connection, so calls on it would get no response.
                    old.connection.close(CloseCode::Replaced.into(), b"replaced");
                }
                // Both nodes dialled at once: both connections stay open, and the lower node id's is used.
                same_process && old.dialler < new.dialler
            }
            _ => false,
        };
        if !keeps_old {
            state.phase = ConnectionPhase::Up(new);
        }
        drop(state);
        self.changed.notify_waiters();
    }

    /// Records a failed attempt to dial. `random` determines the jitter.
    pub(super) fn on_dial_failed(&self, error: String, random: u64) {
        let mut state = self.state.lock().expect("lock poisoned");
        self.failures.fetch_add(1, Ordering::Relaxed);
        if matches!(state.phase, ConnectionPhase::Dialling) {
            tracing::debug!(node = %self.node, %error, "a node cannot be reached");
            let wait = backoff(state.consecutive_failures, random);
            state.phase = ConnectionPhase::Down { retry_at: Some(Instant::now() + wait) };
            state.consecutive_failures = state.consecutive_failures.saturating_add(1);
            state.error = Some(error);
        }
        drop(state);
        self.changed.notify_waiters();
    }

    pub(super) fn on_connection_lost(&self, connection: &Connection, error: String) {
        let mut state = self.state.lock().expect("lock poisoned");
        if matches!(&state.phase, ConnectionPhase::Up(current) if current.connection.stable_id() == connection.stable_id())
        {
            tracing::debug!(node = %self.node, %error, "a connection was lost");
            state.phase = ConnectionPhase::Down { retry_at: None };
            state.error = Some(error);
        }
    }

    pub(super) fn close(&self, code: CloseCode, reason: &str) {
        if let Some(bulk) = &self.bulk {
            bulk.close(code, reason);
        }
        let mut state = self.state.lock().expect("lock poisoned");
        state.address = None;
        if let ConnectionPhase::Up(established) = &state.phase {
            established.connection.close(code.into(), reason.as_bytes());
        }
    }

    pub(super) fn count_sent(&self, size_bytes: usize) {
        self.sent_bytes.fetch_add(size_bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn count_received(&self, size_bytes: usize) {
        self.received_bytes.fetch_add(size_bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn count_malformed(&self) {
        self.malformed.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn status(&self) -> PeerStatus {
        let state = self.state.lock().expect("lock poisoned");
        let stats = match &state.phase {
            ConnectionPhase::Up(established) if established.connection.close_reason().is_none() => {
                Some(established.connection.stats())
            }
            _ => None,
        };
        let bulk = self.bulk.as_ref().map(|bulk| bulk.status()).unwrap_or_default();
        PeerStatus {
            address: state.address.clone(),
            rtt: stats.map(|stats| stats.path.rtt),
            packet_bytes: stats.map(|stats| stats.path.current_mtu),
            sent_packets: stats.map(|stats| stats.udp_tx.datagrams),
            connects: self.connects.load(Ordering::Relaxed),
            failures: self.failures.load(Ordering::Relaxed),
            error: state.error.clone(),
            version_mismatch: state.version_mismatch.clone(),
            sent_bytes: self.sent_bytes.load(Ordering::Relaxed) + bulk.sent_bytes,
            received_bytes: self.received_bytes.load(Ordering::Relaxed) + bulk.received_bytes,
            malformed: self.malformed.load(Ordering::Relaxed) + bulk.malformed,
        }
    }
}

fn backoff(failures: u32, random: u64) -> Duration {
    let longest = BACKOFF_MIN.saturating_mul(1 << failures.min(16)).min(BACKOFF_MAX);
    let half_ms = (longest.as_millis() / 2) as u64;
    longest - Duration::from_millis(random % (half_ms + 1))
}

/// The status of the connection to another node. Only bytes and violations include those of its bulk connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerStatus {
    /// The address at which the node is dialled.
    pub address: Option<Address>,
    /// The round-trip time of the current connection, if there is one.
    pub rtt: Option<Duration>,
    /// The largest packet that the current connection carries, in bytes, if there is one.
    pub packet_bytes: Option<u16>,
    /// Number of packets sent on the current connection, if there is one.
    pub sent_packets: Option<u64>,
    /// Number of connections made by either side.
    pub connects: u64,
    /// Number of failed attempts to dial.
    pub failures: u64,
    /// The reason of the latest failure or loss of a connection. Cleared when a new connection is made.
    pub error: Option<String>,
    /// The reason why its feature version is incompatible. Cleared once it connects or stops responding.
    pub version_mismatch: Option<String>,
    /// Number of bytes sent in bodies and frames.
    pub sent_bytes: u64,
    /// Number of bytes received in bodies and frames.
    pub received_bytes: u64,
    /// Number of its streams that violated the protocol.
    pub malformed: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redial_backoff_is_bounded_and_jittered() {
        assert_eq!(backoff(0, 0), BACKOFF_MIN);
        assert_eq!(backoff(0, 25), BACKOFF_MIN / 2);
        assert_eq!(backoff(3, 0), BACKOFF_MIN * 8);
        assert_eq!(backoff(u32::MAX, 0), BACKOFF_MAX);
        assert!((0..5_000).all(|random| backoff(40, random) >= BACKOFF_MAX / 2));
    }
}
