//! Asks other nodes of the region to back up the groups that this node does not hold. `holder` is the other side.
//!
//! Invariant: the snapshot and the files of a group are requested from the same holder with the same attempt id.

use super::holder::{CatchUp, FORKED, Failure, Take, Write};
use super::part::{PartOptions, Segments, delayed};
use crate::defects;
use crate::manifest::State;
use futures::future::try_join_all;
use model::{GroupId, NodeId, PartitionId};
use replica::Node;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use transport::LinkError;

/// The number of consecutive requests that may fail while a node writes, and the interval between them.
const MISSES_MAX: u32 = 3;
const MISS_PAUSE: Duration = Duration::from_secs(1);

/// A group, and the node that backs it up.
#[derive(Clone, Copy)]
pub(super) struct Remote {
    pub(super) group: GroupId,
    holder: NodeId,
    /// The random number of this attempt.
    ticket: u64,
}

impl Remote {
    /// Chooses a holder for each group that this node does not hold.
    pub(super) async fn all(node: &Node) -> io::Result<Vec<Self>> {
        let mut searches = Vec::new();
        for group in node.data_groups.keys() {
            if !node.holds(*group) {
                searches.push(Self::find(node, *group));
            }
        }
        try_join_all(searches).await
    }

    async fn find(node: &Node, group: GroupId) -> io::Result<Self> {
        let found = node.locator.find(group).await;
        let holder = found.ok_or_else(|| delayed(format!("no node that has group {} responds", group.name())))?.node;
        let mut ticket = [0; 8];
        node.world.entropy.fill(&mut ticket);
        Ok(Self { group, holder, ticket: u64::from_le_bytes(ticket) })
    }

    /// Returns the same holder with a new attempt id.
    pub(super) const fn again(self) -> Self {
        Self { ticket: self.ticket.wrapping_add(1), ..self }
    }

    /// Waits until the holder has applied all that the group has acknowledged. If it refuses, as one without
    /// a destination does, another voter becomes the holder.
    pub(super) async fn catch_up(&mut self, node: &Node) -> io::Result<()> {
        let request = CatchUp(self.group);
        let mut response = node.call(self.holder, &request).await;
        if matches!(response, Err(LinkError::Refused(_))) && !node.home_group().machine.has_defect(defects::HOLDER_KEPT)
        {
            let voters = node.topology().voters(node.region.id, self.group).to_vec();
            for voter in voters {
                if let Ok(is_current) = node.call(voter, &request).await {
                    self.holder = voter;
                    response = Ok(is_current);
                    break;
                }
            }
        }
        match response {
            Ok(true) => Ok(()),
            Ok(false) => Err(without_leader(self.group)),
            Err(LinkError::Refused(_)) => {
                Err(delayed(format!("no node with group {} and a section [backup] responds", self.group.name())))
            }
            Err(error) => Err(self.lost(node, &error)),
        }
    }

    /// Asks the holder to take a snapshot. Returns its summary, the partitions that the group serves, and whether the
    /// group lacks the history of `previous`.
    pub(super) async fn take(
        self,
        node: &Node,
        before: State,
        is_full: bool,
    ) -> io::Result<(State, BTreeSet<PartitionId>, bool)> {
        let request = Take { group: self.group, ticket: self.ticket, before: serde_json::to_string(&before)?, is_full };
        let response = node.call(self.holder, &request).await.map_err(|error| self.lost(node, &error))?;
        let (state, owned) = response.map_err(Failure::into_error)?;
        let is_forked = serde_json::from_str::<serde_json::Value>(&state)?[FORKED] == true;
        Ok((serde_json::from_str(&state)?, owned, is_forked))
    }

    /// Asks the holder to write its snapshot. Waits for as long as it responds.
    pub(super) async fn write(self, node: &Node, options: PartOptions) -> io::Result<Segments> {
        let request = Write { group: self.group, ticket: self.ticket, options };
        let mut misses = 0;
        loop {
            match node.call(self.holder, &request).await {
                Ok(Some(written)) => return written.into_result(),
                Ok(None) => misses = 0,
                Err(error) if misses >= MISSES_MAX || matches!(error, LinkError::Refused(_)) => {
                    return Err(self.lost(node, &error));
                }
                Err(_) => {
                    misses += 1;
                    tokio::time::sleep(MISS_PAUSE).await;
                }
            }
        }
    }

    fn lost(self, node: &Node, error: &LinkError) -> io::Error {
        delayed(format!("node {} did not back up group {}: {error}", node.node_name(self.holder), self.group.name()))
    }
}

pub(super) fn without_leader(group: GroupId) -> io::Error {
    delayed(format!("group {} has no leader with a majority", group.name()))
}
