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
pub struct Past(watch::Sender<State>);

#[derive(Default)]
struct State {
    /// The data groups that are not compared yet; all of them until the other regions have been asked.
    doubted: Option<BTreeSet<GroupId>>,
    awaits_backups: bool,
    /// Whether the node serves although no other region has confirmed its history.
    is_unconfirmed: bool,
    divergence: Option<Divergence>,
}

impl State {
    fn is_clear(&self, group: GroupId) -> bool {
        let is_compared = self.doubted.as_ref().is_some_and(|doubted| !doubted.contains(&group));
        group == GroupId::CONTROL || is_compared && !self.awaits_backups && self.divergence.is_none()
    }
}

impl Past {
    /// Returns whether this node may write to a group as its leader.
    pub fn is_clear(&self, group: GroupId) -> bool {
        self.0.borrow().is_clear(group)
    }

    /// Waits until [`Past::is_clear`].
    pub async fn cleared(&self, group: GroupId) {
        let _ = self.0.subscribe().wait_for(|state| state.is_clear(group)).await;
    }

    /// Waits until all groups are compared with the other regions.
    pub async fn compared(&self) {
        let _ = self.0.subscribe().wait_for(|state| state.doubted.as_ref().is_some_and(BTreeSet::is_empty)).await;
    }

    /// Waits for [`Past::diverge`].
    pub async fn diverged(&self) {
        let _ = self.0.subscribe().wait_for(|state| state.divergence.is_some()).await;
    }

    pub(crate) fn divergence(&self) -> Option<Divergence> {
        self.0.borrow().divergence.clone()
    }

    /// Sets the groups that are not compared yet.
    pub fn doubt(&self, groups: BTreeSet<GroupId>) {
        self.0.send_modify(|state| state.doubted = Some(groups));
    }

    /// Returns whether this node started while it was cut off, and has not been compared with another region since.
    pub fn is_unconfirmed(&self) -> bool {
        self.0.borrow().is_unconfirmed
    }

    pub fn set_unconfirmed(&self, is_unconfirmed: bool) {
        self.0.send_modify(|state| state.is_unconfirmed = is_unconfirmed);
    }

    /// Sets whether the comparison with the last backup is still pending.
    pub fn await_backups(&self, is_to_come: bool) {
        self.0.send_modify(|state| state.awaits_backups = is_to_come);
    }

    /// Ends this node's writes for good. The first reason stays.
    pub fn diverge(&self, divergence: Divergence) {
        self.0.send_modify(|state| state.divergence = state.divergence.take().or(Some(divergence)));
    }
}
