//! In a large region only three nodes keep the archive. The others give theirs up, and ask those.

use super::Search;
use super::worker::ArchiveWorker;
use archive::inventory::Inventory;
use futures::future::join_all;
use model::NodeId;
use replica::Node;
use replica::call::{Call, Calls};
use replica::holdings::IsArchiveCopied;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use transport::{LinkError, Peer};

/// Asks a node about its archive; `None` if it is disabled. A node that has yet to copy it refuses.
#[derive(Serialize, Deserialize)]
struct Describe;

impl Call for Describe {
    const NAME: &'static str = "archive.describe";
    const TIMEOUT: Duration = Duration::from_secs(1);
    type Response = Option<Coverage>;
}

/// Asks a keeper whether its intact files have all of an archive.
#[derive(Serialize, Deserialize)]
struct Includes(Inventory);

impl Call for Includes {
    const NAME: &'static str = "archive.includes";
    const TIMEOUT: Duration = Duration::from_secs(15);
    type Response = bool;
}

/// The time for which a keeper reads its files for one such request.
const VERIFY_MS_MAX: u64 = 5_000;

#[derive(Serialize, Deserialize)]
struct Coverage {
    /// The epoch of its topology. With a later one it may be giving its archive up too.
    epoch: u64,
    complete_since_ms: u64,
    is_damaged: bool,
    /// Its retention, holds and size limit.
    limits: String,
}

impl Coverage {
    fn of(node: &Node, ArchiveWorker { archive, config, .. }: &ArchiveWorker) -> Self {
        Self {
            epoch: node.topology().epoch,
            complete_since_ms: archive.complete_since_ms(),
            is_damaged: !archive.broken().is_empty(),
            limits: format!("{:?} {:?} {}", config.retention_days, config.holds, config.max_bytes),
        }
    }

    fn includes(&self, other: &Self) -> bool {
        (self.epoch, &self.limits) == (other.epoch, &other.limits)
            && self.complete_since_ms <= other.complete_since_ms
            && !self.is_damaged
    }
}

impl Search {
    pub fn register(self: &Arc<Self>, calls: &mut Calls) {
        calls.on(self, |search, _: Peer, Includes(other)| async move {
            let (archive, world) = (Arc::clone(&search.archive()?.archive), &search.node.world);
            let (clock, now_ms) = (Arc::clone(&world.clock), world.clock.wall_ms());
            let compare = move || archive.includes(&other, now_ms, || clock.wall_ms() < now_ms + VERIFY_MS_MAX);
            let found = world.background.spawn_blocking(compare).await.ok()?;
            found.inspect_err(|error| tracing::error!(%error, "the archive cannot replace another")).ok()
        });
        calls.on(self, |search, _: Peer, IsArchiveCopied| async move { Some(search.is_copied().await) });
        calls.on(self, |search, _: Peer, _: Describe| async move {
            let worker = search.opened.get()?.as_ref();
            (!search.is_awaited()).then(|| worker.map(|worker| Coverage::of(&search.node, worker)))
        });
    }

    /// Returns whether this node's archive is enabled, and has not been filled.
    pub fn is_awaited(&self) -> bool {
        self.archive().is_some_and(|worker| worker.is_awaited.load(Ordering::Acquire))
    }

    /// Returns whether this node leaves the archive to others.
    pub fn is_remote(&self) -> bool {
        self.is_awaited() && !self.other_keepers().is_empty()
    }

    /// Returns whether others search for this node: it leaves the archive to them, or is still copying it.
    pub fn relays(&self) -> bool {
        self.is_remote() || self.is_awaited() && self.node.control().heals() && self.node.archive_keepers().len() > 1
    }

    /// Returns the node that searches for this one. It is the same while it runs, because it has the jobs.
    pub async fn keeper(&self) -> Option<NodeId> {
        for keeper in self.keepers().into_iter().filter(|keeper| *keeper != self.node.local.id) {
            if let Ok(Some(_)) = self.node.call(keeper, &Describe).await {
                return Some(keeper);
            }
        }
        None
    }

    /// Returns the region's other nodes that have an archive, and so may have jobs, and whether all nodes respond.
    pub async fn other_searchers(&self) -> (Vec<NodeId>, bool) {
        let mut others = self.node.topology().nodes_in(self.node.region.id);
        others.retain(|other| *other != self.node.local.id);
        let calls: Vec<_> = others.iter().map(|other| self.node.call(*other, &Describe)).collect();
        let results = join_all(calls).await;
        let is_complete = results.iter().all(|result| matches!(result, Ok(_) | Err(LinkError::Refused(_))));
        let found = others.into_iter().zip(results).filter(|(_, coverage)| matches!(coverage, Ok(Some(_))));
        (found.map(|(other, _)| other).collect(), is_complete)
    }

    /// Returns the keepers in an order that spreads the nodes over them.
    fn keepers(&self) -> Vec<NodeId> {
        let mut keepers = self.node.archive_keepers();
        keepers.sort_by_key(|keeper| keeper.get() ^ self.node.local.id.get());
        keepers
    }

    /// Returns the keepers, unless this node is one.
    fn other_keepers(&self) -> Vec<NodeId> {
        Some(self.keepers()).filter(|keepers| !keepers.contains(&self.node.local.id)).unwrap_or_default()
    }

    /// Returns the answers of the keepers that respond, and whether all do.
    async fn coverages(&self) -> (Vec<Option<Coverage>>, bool) {
        let (keepers, mut asked) = (self.other_keepers(), Vec::new());
        for keeper in &keepers {
            asked.push(self.node.call(*keeper, &Describe));
        }
        let found: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        let is_complete = !keepers.is_empty() && found.len() == keepers.len();
        (found, is_complete)
    }

    /// Returns whether this node has to fill its archive: it is a keeper, or one of those has none.
    pub(super) async fn is_needed(&self) -> bool {
        self.other_keepers().is_empty() || self.coverages().await.0.iter().any(Option::is_none)
    }

    /// Returns whether another node has all of this node's archive, in intact files.
    async fn is_copied(&self) -> bool {
        let Some(worker) = self.archive() else { return true };
        let (others, request) = (self.other_searchers().await.0, Includes(worker.archive.inventory()));
        let calls: Vec<_> = others.iter().map(|other| self.node.call(*other, &request)).collect();
        join_all(calls).await.into_iter().any(|includes| includes.unwrap_or(false))
    }

    /// Returns whether each keeper has all that this node has, and keeps it as long.
    pub(super) async fn is_spare(&self, worker: &ArchiveWorker) -> bool {
        if self.other_keepers().is_empty() || self.node.confirmed_now().await.is_none() || !self.node.control().heals()
        {
            return false;
        }
        let (own, request) = (Coverage::of(&self.node, worker), Includes(worker.archive.inventory()));
        for keeper in self.other_keepers() {
            if !self.node.call(keeper, &request).await.unwrap_or(false) {
                return false;
            }
        }
        let (all, is_complete) = self.coverages().await;
        is_complete && all.iter().all(|one| one.as_ref().is_some_and(|one| one.includes(&own)))
    }
}
