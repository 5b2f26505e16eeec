//! Graceful shutdown of a source whose senders cannot resend what it has not read, as with syslog.

use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::watch;

/// The time for which a source keeps reading after its shutdown was requested.
const GRACE_PERIOD: Duration = Duration::from_millis(300);
/// The longest wait for a source. One that waits for a sink, or is not running, never finishes.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum ShutdownPhase {
    #[default]
    Open,
    Requested,
    Finished,
}

/// The sockets of closed sources, by their names. The kernel queues datagrams in them until a successor takes over.
#[derive(Clone, Default)]
pub(crate) struct ParkedSockets(Arc<Mutex<Vec<(String, UdpSocket)>>>);

impl ParkedSockets {
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}

/// The signal between a pipeline and one source. Clones share it.
#[derive(Clone, Default)]
pub struct SourceShutdown {
    phase: watch::Sender<ShutdownPhase>,
    parked: ParkedSockets,
}

impl SourceShutdown {
    pub(crate) fn new(parked: &ParkedSockets) -> Self {
        Self { phase: watch::Sender::default(), parked: parked.clone() }
    }

    /// Requests the shutdown, and waits until the source has read the data in flight.
    pub(crate) async fn close(&self) {
        self.phase.send_modify(|phase| *phase = ShutdownPhase::Requested.max(*phase));
        let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, self.wait_for_phase(ShutdownPhase::Finished)).await;
    }

    async fn wait_for_phase(&self, target: ShutdownPhase) {
        let _ = self.phase.subscribe().wait_for(|phase| *phase >= target).await;
    }

    pub(super) async fn wait_for_request(&self) {
        self.wait_for_phase(ShutdownPhase::Requested).await;
    }

    /// Returns when the source has to stop reading.
    pub(super) async fn wait_for_deadline(&self) {
        self.wait_for_request().await;
        tokio::time::sleep(GRACE_PERIOD).await;
    }

    /// Reports that the shutdown is complete. Never returns, because the supervisor would reopen a source that returns.
    pub(super) async fn finish<T>(&self) -> T {
        self.phase.send_replace(ShutdownPhase::Finished);
        std::future::pending().await
    }

    pub(super) fn park(&self, name: &str, socket: UdpSocket) {
        self.parked.0.lock().push((name.to_owned(), socket));
    }

    /// Frees the port, and returns the socket if this source has parked it. Another source's socket is closed instead,
    /// because its queued lines may belong to another tenant.
    pub(super) fn take_parked(&self, name: &str, address: SocketAddr) -> Option<UdpSocket> {
        let mut parked = self.parked.0.lock();
        let has_port = |socket: &UdpSocket| socket.local_addr().is_ok_and(|local| local.port() == address.port());
        let on_port: Vec<_> = parked.extract_if(.., |(_, socket)| has_port(socket)).collect();
        let is_own = |(owner, socket): &(String, UdpSocket)| owner == name && socket.local_addr().ok() == Some(address);
        on_port.into_iter().find(is_own).map(|(_, socket)| socket)
    }
}
