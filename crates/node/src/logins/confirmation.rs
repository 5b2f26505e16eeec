//! Confirmation that this node's copy of the accounts is recent.
//!
//! A node that is cut off from the control group cannot learn that somebody has left. So it stops honouring sessions,
//! as far as its configuration says. Requests never wait for a confirmation.

use crate::node::Node;
use serde::Deserialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The pause between two confirmations, and the time limit of one.
const EVERY: Duration = Duration::from_secs(5);
/// The time for which a confirmation counts: less than the minute within which a leaver must be out.
const LASTS: Duration = Duration::from_secs(50);

/// The sessions that a node honours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Honoured {
    /// All sessions.
    All,
    /// Sessions that began in the node's region, new logins, and programs.
    #[default]
    Local,
    /// No session, login or program.
    None,
}

/// The age of this node's accounts.
pub(crate) struct Confirmation {
    when_cut_off: Honoured,
    /// The monotonic time up to which every change is known. The start of the node counts as a confirmation.
    at_ms: AtomicU64,
}

impl Confirmation {
    pub const fn new(when_cut_off: Honoured) -> Self {
        Self { when_cut_off, at_ms: AtomicU64::new(0) }
    }
}

impl Node {
    /// Returns the sessions that this node honours now. The only region of a cluster cannot be cut off.
    pub(crate) fn honoured(&self) -> Honoured {
        let Some(logins) = self.logins.get().filter(|_| self.cluster.regions.len() > 1) else { return Honoured::All };
        let Confirmation { when_cut_off, at_ms } = &logins.confirmation;
        let is_recent = self.world.clock.monotonic() < Duration::from_millis(at_ms.load(Ordering::Relaxed)) + LASTS;
        if is_recent { Honoured::All } else { *when_cut_off }
    }
}

/// Confirms the accounts until the node stops.
pub(crate) async fn confirm(node: Arc<Node>) {
    let Some(logins) = node.logins.get().filter(|_| node.cluster.regions.len() > 1) else { return };
    let mut before = Honoured::All;
    loop {
        let asked = node.world.clock.monotonic();
        if tokio::time::timeout(EVERY, is_current(&node)).await == Ok(true) {
            logins.confirmation.at_ms.store(asked.as_millis() as u64, Ordering::Relaxed);
        }
        let honoured = node.honoured();
        match honoured {
            _ if honoured == before => {}
            Honoured::All => tracing::info!("accounts are confirmed again: all sessions are honoured"),
            _ => tracing::warn!(?honoured, "no majority of all nodes confirms the accounts: sessions are refused"),
        }
        before = honoured;
        tokio::time::sleep(EVERY).await;
    }
}

/// Waits until this node has every change of the control plane from before the call.
async fn is_current(node: &Node) -> bool {
    let group = &node.control.group;
    match group.read_index().await {
        Some(index) => group.wait_applied(index).await.is_ok(),
        // A leader of the first release does not know the question.
        None => group.is_led() && node.control.machine.is_past_first().is_ok_and(|is_past| !is_past),
    }
}
