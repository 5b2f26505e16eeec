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
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// The error with which a diverged node exits. A service manager must not restart it.
#[derive(Debug, thiserror::Error)]
#[error("{why}. This node must not serve, and keeps its data with the file {}: {RUNBOOK}", .marker.display())]
pub struct Diverged {
    why: String,
    marker: PathBuf,
}

/// Fails if an earlier start has found a divergence.
pub(super) fn refuse(config: &Config) -> anyhow::Result<()> {
    let marker = config.data.join(MARKER);
    if config.is_rescue || !marker.exists() {
        return Ok(());
    }
    let why = std::fs::read_to_string(&marker).unwrap_or_default().trim().to_owned();
    Err(Diverged { why, marker }.into())
}

/// Fails if this node is already running at the last address that the cluster knows for it.
pub(super) async fn refuse_clone(
    config: &Config,
    link: &QuicLink,
    known: &Topology,
    own: NodeId,
) -> anyhow::Result<()> {
    // A trial restore connects to no other node.
    let Some((_, member)) = known.cluster.node(own).filter(|_| !config.is_trial()) else { return Ok(()) };
    if link.has_duplicate_at(&member.link).await {
        Err(runs_already(config, &format!("at {}", member.link)))
    } else {
        Ok(())
    }
}

pub(super) fn runs_already(config: &Config, place: &str) -> anyhow::Error {
    anyhow::anyhow!("node {} runs already {place}: {RUNBOOK}", config.node)
}

/// Waits until this node must not serve any more.
pub(super) async fn found(node: &Node) -> Divergence {
    loop {
        let groups = node.data_groups.values().map(|data| &data.group).chain([&node.control.group]);
        let mut changes: Vec<_> = groups.map(consensus::RaftGroup::watch_leadership).collect();
        if let Some(divergence) = node.divergence() {
            return divergence;
        }
        let any = futures::future::select_all(changes.iter_mut().map(|changes| Box::pin(changes.changed())));
        tokio::select! {
            biased;
            () = node.rollback_check.wait_diverged() => {}
            (Ok(()), ..) = any => {}
            () = tokio::time::sleep(node.world.until_next_tick(POLL_INTERVAL)) => {}
        }
    }
}

/// Writes the marker, and the audit entry if the control group accepts it. Returns the error to exit with.
pub(super) async fn conclude(node: &Node, config: &Config, divergence: Divergence) -> anyhow::Error {
    node.stopping.store(true, Ordering::Release);
    let why = divergence.to_string();
    let marker = config.data.join(MARKER);
    if let Err(error) = key_file::write_secret_file(&marker, format!("{why}\n")) {
        tracing::error!(%error, "cannot write the divergence marker");
    }
    let draft = AuditDraft {
        resource: Some(format!("nodes/{}", node.local.name)),
        values: Some((None, Some(serde_json::Value::from(format!("stops: {why}")).to_string()))),
        node: node.local.id,
        ..AuditDraft::new(audit::Action::ClusterMember)
    };
    let _ = tokio::time::timeout(RECORD_TIMEOUT, node.propose_control(&ControlCommand::Audit(draft))).await;
    Diverged { why, marker }.into()
}
