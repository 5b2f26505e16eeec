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
struct Describe;

impl Call for Describe {
    const NAME: &'static str = "archive.describe";
    const TIMEOUT: Duration = Duration::from_secs(1);
    type Response = Option<Coverage>;
}

/// The response format of the previous release, whose nodes drop their archives in favour of a node with the same
/// limits. The default matches no node's limits, so none does.
#[derive(Default, Serialize, Deserialize)]
struct Coverage {
    epoch: u64,
    complete_since_ms: u64,
    is_damaged: bool,
    limits: String,
}

pub(super) fn register(calls: &mut CallRegistry, search: &Arc<Search>) {
    calls.register(search, |search, _: Peer, _: Describe| async move {
        let worker = search.opened.get()?.as_ref();
        (!search.is_awaited()).then(|| worker.map(|_| Coverage::default()))
    });
}

impl Search {
    /// Returns whether earlier events may be only in the archives of other nodes.
    pub fn is_awaited(&self) -> bool {
        self.archive().is_some_and(|worker| worker.is_awaited(&self.node))
    }

    /// Returns the node that searches for this one.
    pub async fn keeper(&self) -> Option<NodeId> {
        self.other_searchers().await.0.into_iter().min_by_key(|keeper| keeper.get() ^ self.node.local.id.get())
    }

    /// Returns the region's other nodes that search, and so may have jobs, and whether all nodes respond.
    pub async fn other_searchers(&self) -> (Vec<NodeId>, bool) {
        let mut others = self.node.topology().nodes_in(self.node.region.id);
        others.retain(|other| *other != self.node.local.id);
        let calls: Vec<_> = others.iter().map(|other| self.node.call(*other, &Describe)).collect();
        let results = join_all(calls).await;
        let is_complete = results.iter().all(|result| matches!(result, Ok(_) | Err(LinkError::Refused(_))));
        let found = others.into_iter().zip(results).filter(|(_, coverage)| matches!(coverage, Ok(Some(_))));
        (found.map(|(other, _)| other).collect(), is_complete)
    }
}
