//! Finds the region's other nodes that can search. A node relays its searches to one of them while earlier events exist
//! only in other nodes' local archives.

use super::Search;
use futures::future::join_all;
use model::NodeId;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use transport::{LinkError, Peer};

/// Asks a node about its archive; `None` if it is disabled. A node that relays its searches refuses.
#[derive(Serialize, Deserialize)]
struct DescribeArchiveCall;

impl Call for DescribeArchiveCall {
    const NAME: &'static str = "archive.describe";
    const TIMEOUT: Duration = Duration::from_secs(1);
    type Response = Option<ArchiveCoverage>;
}

/// The response format of the previous release. A node of that release drops its archive if another node reports the
/// same limits. The default value matches no node's limits, so no node drops its archive.
#[derive(Default, Serialize, Deserialize)]
struct ArchiveCoverage {
    epoch: u64,
    complete_since_ms: u64,
    is_damaged: bool,
    limits: String,
}

pub(super) fn register(calls: &mut CallRegistry, search: &Arc<Search>) {
    calls.register(search, |search, _: Peer, _: DescribeArchiveCall| async move {
        let worker = search.worker.get()?.as_ref();
        (!search.is_takeover_pending()).then(|| worker.map(|_| ArchiveCoverage::default()))
    });
}

impl Search {
    /// Returns whether earlier events may be only in the archives of other nodes.
    pub fn is_takeover_pending(&self) -> bool {
        self.archive_worker().is_some_and(|worker| worker.is_takeover_pending(&self.node))
    }

    /// Returns the node that searches for this one.
    pub async fn relay_target(&self) -> Option<NodeId> {
        self.other_searchers().await.0.into_iter().min_by_key(|peer| peer.get() ^ self.node.local.id.get())
    }

    /// Returns the region's other nodes that search, and so may have jobs, and whether all nodes respond.
    pub async fn other_searchers(&self) -> (Vec<NodeId>, bool) {
        let mut others = self.node.topology().nodes_in(self.node.region.id);
        others.retain(|other| *other != self.node.local.id);
        let calls: Vec<_> = others.iter().map(|other| self.node.call(*other, &DescribeArchiveCall)).collect();
        let results = join_all(calls).await;
        let is_complete = results.iter().all(|result| matches!(result, Ok(_) | Err(LinkError::Refused(_))));
        let searchers = others.into_iter().zip(results).filter(|(_, coverage)| matches!(coverage, Ok(Some(_))));
        (searchers.map(|(other, _)| other).collect(), is_complete)
    }
}
