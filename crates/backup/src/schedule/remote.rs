//! Asks other nodes of the region to back up the groups that this node does not hold. `holder` is the other side.
//!
//! Invariant: the snapshot and the files of a group are requested from the same holder with the same attempt id.

use super::holder::{CatchUp, FORKED_KEY, RemoteError, TakeSnapshot, WritePart};
use super::part::{PartOptions, PartSegments, retry_later};
use crate::defects;
use crate::manifest::GroupSummary;
use futures::future::try_join_all;
use model::{GroupId, NodeId, PartitionId};
use replica::Node;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use transport::LinkError;

/// The number of consecutive requests that may fail while a node writes, and the interval between them.
const FAILURES_MAX: u32 = 3;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A group, and the node that backs it up.
#[derive(Clone, Copy)]
pub(super) struct RemoteGroup {
    pub(super) group: GroupId,
    holder: NodeId,
    /// The random number of this attempt.
    attempt_id: u64,
}

impl RemoteGroup {
    /// Chooses a holder for each group that this node does not hold.
    pub(super) async fn find_all(node: &Node) -> io::Result<Vec<Self>> {
        let mut searches = Vec::new();
        for group in node.data_groups.keys() {
            if !node.holds(*group) {
                searches.push(Self::find(node, *group));
            }
        }
        try_join_all(searches).await
    }

    async fn find(node: &Node, group: GroupId) -> io::Result<Self> {
        let location = node.locator.find(group).await;
        let holder =
            location.ok_or_else(|| retry_later(format!("no node that has group {} responds", group.name())))?.node;
        let mut attempt_id = [0; 8];
        node.world.entropy.fill(&mut attempt_id);
        Ok(Self { group, holder, attempt_id: u64::from_le_bytes(attempt_id) })
    }

    /// Returns the same holder with a new attempt id.
    pub(super) const fn next_attempt(self) -> Self {
        Self { attempt_id: self.attempt_id.wrapping_add(1), ..self }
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
            Ok(false) => Err(no_leader_error(self.group)),
            Err(LinkError::Refused(_)) => {
                Err(retry_later(format!("no node with group {} and a section [backup] responds", self.group.name())))
            }
            Err(error) => Err(self.link_error(node, &error)),
        }
    }

    /// Asks the holder to take a snapshot. Returns its summary, the partitions that the group serves, and whether the
    /// group lacks the history of `previous`.
    pub(super) async fn take_snapshot(
        self,
        node: &Node,
        previous: GroupSummary,
        is_full: bool,
    ) -> io::Result<(GroupSummary, BTreeSet<PartitionId>, bool)> {
        let request = TakeSnapshot {
            group: self.group,
            attempt_id: self.attempt_id,
            previous_summary: serde_json::to_string(&previous)?,
            is_full,
        };
        let response = node.call(self.holder, &request).await.map_err(|error| self.link_error(node, &error))?;
        let (summary, owned) = response.map_err(RemoteError::into_io)?;
        let is_forked = serde_json::from_str::<serde_json::Value>(&summary)?[FORKED_KEY] == true;
        Ok((serde_json::from_str(&summary)?, owned, is_forked))
    }

    /// Asks the holder to write its snapshot. Waits for as long as it responds.
    pub(super) async fn write(self, node: &Node, options: PartOptions) -> io::Result<PartSegments> {
        let request = WritePart { group: self.group, attempt_id: self.attempt_id, options };
        let mut failures = 0;
        loop {
            match node.call(self.holder, &request).await {
                Ok(Some(outcome)) => return outcome.into_result(),
                Ok(None) => failures = 0,
                Err(error) if failures >= FAILURES_MAX || matches!(error, LinkError::Refused(_)) => {
                    return Err(self.link_error(node, &error));
                }
                Err(_) => {
                    failures += 1;
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    fn link_error(self, node: &Node, error: &LinkError) -> io::Error {
        retry_later(format!(
            "node {} did not back up group {}: {error}",
            node.node_name(self.holder),
            self.group.name()
        ))
    }
}

pub(super) fn no_leader_error(group: GroupId) -> io::Error {
    retry_later(format!("group {} has no leader with a majority", group.name()))
}
