//! Distinguishes a duplicate process of a peer from a restart, by checking whether the earlier process still responds.

use super::call::{OpenStream, exchange};
use super::slot::PeerSlot;
use crate::link::{LinkError, Service};
use bytes::Bytes;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The time after which the earlier process counts as gone.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns whether a peer has another process that still responds, besides the one with `boot_id` at `from`.
pub(super) async fn has_other_live_process(slot: Arc<PeerSlot>, boot_id: u64, from: SocketAddr) -> bool {
    // Two processes cannot share a socket, so a plain restart does not wait.
    let Some(connection) = slot.connection_to_other_process(boot_id).filter(|old| old.remote_address() != from) else {
        return false;
    };
    let probe = async {
        let (send, receive) = connection.open_bi().await.ok()?;
        let opened = OpenStream { slot, connection, send, receive };
        let deadline = Instant::now() + PROBE_TIMEOUT;
        // Every release refuses a call without a name.
        Some(exchange(opened, Service::Call, Bytes::from_static(&[0]), (deadline, PROBE_TIMEOUT)).await)
    };
    matches!(timeout(PROBE_TIMEOUT, probe).await, Ok(Some(Ok(_) | Err(LinkError::Refused(_)))))
}
