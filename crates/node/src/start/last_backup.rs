//! Compares a starting node with its region's last backup, the only evidence of a rollback in a cluster of one region.
//!
//! Invariant: if the last backup has a history that the region is missing, the node is marked as diverged before the
//! check ends, unless the operator has accepted exactly that divergence.

use crate::topics::Topics;
use replica::rollback_check::Divergence;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The name to which the operator renames the marker of a divergence, to continue with the older state.
const ACCEPTED_MARKER: &str = "diverged.accepted";
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Lets the node accept writes, unless the last backup has a history that the region is missing.
pub(super) async fn check_for_rollback(topics: Arc<Topics>, data_dir: Option<PathBuf>) {
    let node = &topics.node;
    let settings = &topics.settings;
    // Stored settings may name another destination than the node's own file.
    while !settings.is_simulated && node.control().settings_version() > 0 && settings.applied.lock().is_none() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if let Some(divergence) = topics.backups.find_forked_backup().await.map(Divergence::Backup) {
        // The text names the backup, so an acceptance does not cover a later rollback.
        let accepted = data_dir.and_then(|data_dir| std::fs::read_to_string(data_dir.join(ACCEPTED_MARKER)).ok());
        if accepted.is_some_and(|text| text.trim() == divergence.to_string()) {
            tracing::warn!("{divergence}, and the operator has accepted that");
        } else {
            node.rollback_check.mark_diverged(divergence);
        }
    }
    node.rollback_check.set_backup_check_pending(false);
}
