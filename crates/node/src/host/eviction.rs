//! Stops a node that was evicted in its absence: removed as dead, or forgotten with its region. Its peers refuse it and
//! give the reason.
//!
//! Invariant: an evicted node keeps its data, which may have writes that no other node has, and a marker keeps it from
//! starting again.

use super::leaving::RemovedError;
use crate::config::Config;
use encryption::key_file;
use replica::Node;
use std::time::Duration;
use transport::QuicLink;

const MARKER: &str = "struck-off";
/// The time that a starting node waits for its peers while most of them do not respond.
const GREETING_TIMEOUT: Duration = Duration::from_millis(500);

fn evicted_error(config: &Config) -> anyhow::Error {
    RemovedError::Evicted { node: config.node.clone(), marker: config.data.join(MARKER) }.into()
}

/// Fails if an earlier start has learned of the eviction.
pub(super) fn ensure_not_evicted(config: &Config) -> anyhow::Result<()> {
    if config.data.join(MARKER).exists() { Err(evicted_error(config)) } else { Ok(()) }
}

/// Gives the peers a chance to refuse this node before it serves.
pub(super) async fn greet_peers(node: &Node, link: &QuicLink) {
    let may_be_removed = node.is_adopted() || !node.control().session_keys.is_empty();
    if may_be_removed {
        let _ = tokio::time::timeout(GREETING_TIMEOUT, link.connect_to_majority()).await;
    }
}

/// Waits until a peer refuses this node as removed, or as already running. Returns the error to exit with.
pub(super) async fn wait_for_eviction(link: &QuicLink, config: &Config) -> anyhow::Error {
    let peer = tokio::select! {
        biased;
        peer = link.wait_removed() => peer,
        peer = link.wait_duplicate_detected() => {
            return super::diverged::already_running_error(config, &format!("and is connected to the node with the id {}", peer.get()));
        }
    };
    if let Err(error) = key_file::write_secret_file(&config.data.join(MARKER), format!("told by {peer}\n")) {
        tracing::error!(%error, "cannot write the eviction marker");
    }
    evicted_error(config)
}
