//! Finds a node of this region that holds a data group, for a node that has no replica of it.

use crate::call::{Call, send};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use machine::state::known_topology::KnownTopology;
use model::{GroupId, NodeId, RegionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};
use transport::{Link, LinkError};

/// The time for which a leader that was found stays cached.
const CACHE_TTL: Duration = Duration::from_millis(300);

/// The time that a leader has to respond after a follower has.
const LEADER_TIMEOUT: Duration = Duration::from_millis(100);

/// The interval at which a long request checks that its node still responds.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Asks whether a node leads a group. A node without a replica refuses.
#[derive(Serialize, Deserialize)]
pub(crate) struct IsLeaderRequest(pub(crate) GroupId);

impl Call for IsLeaderRequest {
    const NAME: &'static str = "group.leads";
    const TIMEOUT: Duration = Duration::from_secs(1);
    type Response = bool;
}

#[derive(Clone, Copy, Debug)]
pub struct GroupHolder {
    pub node: NodeId,
    pub is_leader: bool,
}

/// The result of the last search for a group, with its time.
type CachedSearch = Option<(Option<GroupHolder>, Instant)>;

pub struct GroupLocator {
    link: Arc<dyn Link>,
    topology: KnownTopology,
    region: RegionId,
    local: NodeId,
    /// Locked during a search, so that concurrent requests share it.
    cache: BTreeMap<GroupId, Mutex<CachedSearch>>,
}

impl GroupLocator {
    pub fn new(link: Arc<dyn Link>, topology: KnownTopology, region: RegionId, local: NodeId) -> Self {
        let cache = (0..model::topology::GROUPS_MAX).map(|group| (GroupId::new(group), Mutex::default())).collect();
        Self { link, topology, region, local, cache }
    }

    /// Returns another node that holds a group, its leader if possible.
    pub async fn find(&self, group: GroupId) -> Option<GroupHolder> {
        let requested_at = Instant::now();
        let mut cached = self.cache.get(&group)?.lock().await;
        let is_fresh = |(holder, searched_at): &(Option<GroupHolder>, Instant)| {
            *searched_at > requested_at
                || holder.is_some_and(|holder| holder.is_leader) && searched_at.elapsed() < CACHE_TTL
        };
        if let Some((holder, _)) = cached.filter(is_fresh) {
            return holder;
        }
        let holder = self.search(group, cached.and_then(|(holder, _)| holder).is_some_and(|last| last.is_leader)).await;
        *cached = Some((holder, Instant::now()));
        holder
    }

    /// Makes the next request search again.
    pub async fn invalidate(&self, group: GroupId) {
        if let Some(cached) = self.cache.get(&group) {
            *cached.lock().await = None;
        }
    }

    /// Returns once a node has stopped responding. A connection takes much longer to notice that.
    pub async fn wait_unresponsive(&self, group: GroupId, node: NodeId) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if self.find(group).await.is_none_or(|holder| holder.node != node)
                && send(&*self.link, node, &IsLeaderRequest(group))
                    .await
                    .is_err_and(|error| error != LinkError::Refused(node))
            {
                return;
            }
        }
    }

    /// Queries only the group's voters if the last search found a leader and the topology is stable. Otherwise queries
    /// all nodes, because the group may be moving.
    async fn search(&self, group: GroupId, had_leader: bool) -> Option<GroupHolder> {
        let topology = self.topology.get();
        let is_stable = had_leader && topology.running.is_none();
        let nodes =
            if is_stable { topology.voters(self.region, group).to_vec() } else { topology.nodes_in(self.region) };
        let query = |node| async move {
            Some(GroupHolder { node, is_leader: send(&*self.link, node, &IsLeaderRequest(group)).await.ok()? })
        };
        let mut responses: FuturesUnordered<_> =
            nodes.into_iter().filter(|node| *node != self.local).map(query).collect();
        let mut follower = None;
        let mut deadline = Instant::now() + IsLeaderRequest::TIMEOUT;
        while let Ok(Some(response)) = timeout_at(deadline, responses.next()).await {
            match response {
                Some(holder) if holder.is_leader => return Some(holder),
                Some(holder) if follower.is_none() => {
                    (follower, deadline) = (Some(holder), Instant::now() + LEADER_TIMEOUT)
                }
                _ => {}
            }
        }
        follower
    }
}
