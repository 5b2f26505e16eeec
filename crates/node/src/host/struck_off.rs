//! The end of a node that was struck off in its absence: removed as dead, or forgotten with its region.
//!
//! Its peers refuse it and say why. It keeps its data, which may have writes that no other node has.

use super::leaving::Removed;
use crate::config::Config;
use encryption::key_file;
use replica::Node;
use std::time::Duration;
use transport::QuicLink;

const MARKER: &str = "struck-off";
/// The time that a starting node gives its peers while most of them are silent.
const GREETING_TIMEOUT: Duration = Duration::from_millis(500);

fn refusal(config: &Config) -> anyhow::Error {
    Removed::StruckOff { node: config.node.clone(), marker: config.data.join(MARKER) }.into()
}

/// Fails if an earlier start was told.
pub(super) fn refuse(config: &Config) -> anyhow::Result<()> {
    if config.data.join(MARKER).exists() { Err(refusal(config)) } else { Ok(()) }
}

/// Gives the peers a chance to refuse this node before it serves.
pub(super) async fn ask(node: &Node, link: &QuicLink) {
    let may_be_removed = node.is_adopted() || !node.control().keys.is_empty();
    if may_be_removed {
        let _ = tokio::time::timeout(GREETING_TIMEOUT, link.greet()).await;
    }
}

/// Waits until a peer refuses this node as removed, or as running already. Returns the error to end with.
pub(super) async fn told(link: &QuicLink, config: &Config) -> anyhow::Error {
    let peer = tokio::select! {
        biased;
        peer = link.removed_by() => peer,
        peer = link.twin_known_to() => {
            return super::diverged::runs_already(config, &format!("and is connected to the node with the id {}", peer.get()));
        }
    };
    if let Err(error) = key_file::replace_secret(&config.data.join(MARKER), format!("told by {peer}\n")) {
        tracing::error!(%error, "the marker of the removal cannot be written");
    }
    refusal(config)
}
