//! The rollback check: whether this node's data continues the history that the rest of the cluster knows. A disk may
//! have been rolled back to a snapshot.
//!
//! Invariant: as a leader, this node writes nothing to a data group while the comparison with the other regions or the
//! last backup is pending, and never again once a comparison has failed.

use model::GroupId;
use std::collections::BTreeSet;
use tokio::sync::watch;

/// The proof that this node's data has diverged from the cluster's history.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Divergence {
    #[error(
        "region {0} knows changes that this region had, and that are missing or different now: this region was rolled back"
    )]
    Region(String),
    #[error("backup {0} has changes that are missing or different here: this region was rolled back")]
    Backup(u64),
    #[error("group {0} goes on without writes that this node has, because other nodes were rolled back: {1}")]
    Log(String, String),
    #[error("this node's replica of group {0} differs from those of the majority")]
    Replica(String),
}

#[derive(Default)]
pub struct RollbackCheck(watch::Sender<RollbackState>);

#[derive(Default)]
struct RollbackState {
    /// The data groups that are not compared yet; all of them until the other regions have been asked.
    unchecked_groups: Option<BTreeSet<GroupId>>,
    is_backup_check_pending: bool,
    /// Whether the node serves although no other region has confirmed its history.
    is_unconfirmed: bool,
    divergence: Option<Divergence>,
}

impl RollbackState {
    fn is_writable(&self, group: GroupId) -> bool {
        let is_compared = self.unchecked_groups.as_ref().is_some_and(|unchecked| !unchecked.contains(&group));
        group == GroupId::CONTROL || is_compared && !self.is_backup_check_pending && self.divergence.is_none()
    }
}

impl RollbackCheck {
    /// Returns whether this node may write to a group as its leader.
    pub fn is_writable(&self, group: GroupId) -> bool {
        self.0.borrow().is_writable(group)
    }

    /// Waits until [`RollbackCheck::is_writable`].
    pub async fn wait_writable(&self, group: GroupId) {
        let _ = self.0.subscribe().wait_for(|state| state.is_writable(group)).await;
    }

    /// Waits until all groups are compared with the other regions.
    pub async fn wait_compared(&self) {
        let _ =
            self.0.subscribe().wait_for(|state| state.unchecked_groups.as_ref().is_some_and(BTreeSet::is_empty)).await;
    }

    /// Waits for [`RollbackCheck::mark_diverged`].
    pub async fn wait_diverged(&self) {
        let _ = self.0.subscribe().wait_for(|state| state.divergence.is_some()).await;
    }

    pub(crate) fn divergence(&self) -> Option<Divergence> {
        self.0.borrow().divergence.clone()
    }

    /// Sets the groups that are not compared yet.
    pub fn set_unchecked_groups(&self, groups: BTreeSet<GroupId>) {
        self.0.send_modify(|state| state.unchecked_groups = Some(groups));
    }

    /// Returns whether this node started while it was cut off, and has not been compared with another region since.
    pub fn is_unconfirmed(&self) -> bool {
        self.0.borrow().is_unconfirmed
    }

    pub fn set_unconfirmed(&self, is_unconfirmed: bool) {
        self.0.send_modify(|state| state.is_unconfirmed = is_unconfirmed);
    }

    /// Sets whether the comparison with the last backup is still pending.
    pub fn set_backup_check_pending(&self, is_pending: bool) {
        self.0.send_modify(|state| state.is_backup_check_pending = is_pending);
    }

    /// Ends this node's writes for good. The first reason stays.
    pub fn mark_diverged(&self, divergence: Divergence) {
        self.0.send_modify(|state| state.divergence = state.divergence.take().or(Some(divergence)));
    }
}
