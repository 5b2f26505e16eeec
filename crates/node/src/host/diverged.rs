//! Stops a node whose data has diverged from the cluster's, and refuses a second process of a running node.
//!
//! Invariant: diverged data is never deleted, because it may have writes that no other node has. A marker keeps the
//! node from starting again, except for a rescue, because it would serve that data whenever it cannot reach the others.

use crate::config::Config;
use encryption::key_file;
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use model::{NodeId, Topology};
use replica::Node;
use replica::rollback_check::Divergence;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;
use transport::QuicLink;

const MARKER: &str = "diverged";
const RUNBOOK: &str = "see 'Snapshots and clones' in the manual";
/// The interval after which newly added groups are watched too.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The time that a stopping node gives the control group to record the reason.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The error with which a diverged node exits. A service manager must not restart it.
#[derive(Debug, thiserror::Error)]
#[error("{reason}. This node must not serve, and keeps its data with the file {}: {RUNBOOK}", .marker.display())]
pub struct DivergedError {
    reason: String,
    marker: PathBuf,
}

/// Fails if an earlier start has found a divergence.
pub(super) fn ensure_not_diverged(config: &Config) -> anyhow::Result<()> {
    let marker = config.data.join(MARKER);
    if config.is_rescue || !marker.exists() {
        return Ok(());
    }
    let reason = std::fs::read_to_string(&marker).unwrap_or_default().trim().to_owned();
    Err(DivergedError { reason, marker }.into())
}

/// Fails if this node is already running at the last address that the cluster knows for it.
pub(super) async fn ensure_no_clone(
    config: &Config,
    link: &QuicLink,
    topology: &Topology,
    local_id: NodeId,
) -> anyhow::Result<()> {
    // A trial restore connects to no other node.
    let Some((_, member)) = topology.cluster.node(local_id).filter(|_| !config.is_trial()) else { return Ok(()) };
    if link.has_duplicate_at(&member.link).await {
        Err(already_running_error(config, &format!("at {}", member.link)))
    } else {
        Ok(())
    }
}

pub(super) fn already_running_error(config: &Config, location: &str) -> anyhow::Error {
    anyhow::anyhow!("node {} runs already {location}: {RUNBOOK}", config.node)
}

/// Waits until this node must not serve any more.
pub(super) async fn wait_for_divergence(node: &Node) -> Divergence {
    loop {
        let groups = node.data_groups.values().map(|data_group| &data_group.group).chain([&node.control.group]);
        let mut changes: Vec<_> = groups.map(consensus::RaftGroup::watch_leadership).collect();
        if let Some(divergence) = node.divergence() {
            return divergence;
        }
        let any_change = futures::future::select_all(changes.iter_mut().map(|changes| Box::pin(changes.changed())));
        tokio::select! {
            biased;
            () = node.rollback_check.wait_diverged() => {}
            (Ok(()), ..) = any_change => {}
            () = tokio::time::sleep(node.world.until_next_tick(POLL_INTERVAL)) => {}
        }
    }
}

/// Writes the marker, and the audit entry if the control group accepts it. Returns the error to exit with.
pub(super) async fn record_divergence(node: &Node, config: &Config, divergence: Divergence) -> anyhow::Error {
    node.stopping.store(true, Ordering::Release);
    let reason = divergence.to_string();
    let marker = config.data.join(MARKER);
    if let Err(error) = key_file::write_secret_file(&marker, format!("{reason}\n")) {
        tracing::error!(%error, "cannot write the divergence marker");
    }
    let draft = AuditDraft {
        resource: Some(format!("nodes/{}", node.local.name)),
        values: Some((None, Some(serde_json::Value::from(format!("stops: {reason}")).to_string()))),
        node: node.local.id,
        ..AuditDraft::new(audit::Action::ClusterMember)
    };
    let _ = tokio::time::timeout(AUDIT_TIMEOUT, node.propose_control(&ControlCommand::Audit(draft))).await;
    DivergedError { reason, marker }.into()
}
