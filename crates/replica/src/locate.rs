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
const FOUND_TTL: Duration = Duration::from_millis(300);

/// The time that a leader has to respond after a follower has.
const LEADER_WAIT: Duration = Duration::from_millis(100);

/// The interval at which a long request checks that its node still responds.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Asks whether a node leads a group. A node without a replica refuses.
#[derive(Serialize, Deserialize)]
pub(crate) struct Leads(pub(crate) GroupId);

impl Call for Leads {
    const NAME: &'static str = "group.leads";
    const TIMEOUT: Duration = Duration::from_secs(1);
    type Response = bool;
}

#[derive(Clone, Copy, Debug)]
pub struct Holder {
    pub node: NodeId,
    pub is_leader: bool,
}

/// The result of the last search for a group, with its time.
type Found = Option<(Option<Holder>, Instant)>;

pub struct Locator {
    link: Arc<dyn Link>,
    topology: KnownTopology,
    region: RegionId,
    local: NodeId,
    /// Locked during a search, so that concurrent requests share it.
    found: BTreeMap<GroupId, Mutex<Found>>,
}

impl Locator {
    pub fn new(link: Arc<dyn Link>, topology: KnownTopology, region: RegionId, local: NodeId) -> Self {
        let found = (0..model::topology::GROUPS_MAX).map(|group| (GroupId::new(group), Mutex::default())).collect();
        Self { link, topology, region, local, found }
    }

    /// Returns another node that holds a group, its leader if possible.
    pub async fn find(&self, group: GroupId) -> Option<Holder> {
        let asked = Instant::now();
        let mut found = self.found.get(&group)?.lock().await;
        let is_fresh = |(holder, at): &(Option<Holder>, Instant)| {
            *at > asked || holder.is_some_and(|holder| holder.is_leader) && at.elapsed() < FOUND_TTL
        };
        if let Some((holder, _)) = found.filter(is_fresh) {
            return holder;
        }
        let holder = self.search(group, found.and_then(|(holder, _)| holder).is_some_and(|last| last.is_leader)).await;
        *found = Some((holder, Instant::now()));
        holder
    }

    /// Makes the next request search again.
    pub async fn forget(&self, group: GroupId) {
        if let Some(found) = self.found.get(&group) {
            *found.lock().await = None;
        }
    }

    /// Returns once a node has stopped responding. A connection takes much longer to notice that.
    pub async fn lost(&self, group: GroupId, node: NodeId) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if self.find(group).await.is_none_or(|holder| holder.node != node)
                && send(&*self.link, node, &Leads(group)).await.is_err_and(|error| error != LinkError::Refused(node))
            {
                return;
            }
        }
    }

    /// Queries only the group's voters if the last search found a leader and the topology is stable. Otherwise queries
    /// all nodes, because the group may be moving.
    async fn search(&self, group: GroupId, was_led: bool) -> Option<Holder> {
        let topology = self.topology.get();
        let is_calm = was_led && topology.running.is_none();
        let nodes = if is_calm { topology.voters(self.region, group).to_vec() } else { topology.nodes_in(self.region) };
        let ask =
            |node| async move { Some(Holder { node, is_leader: send(&*self.link, node, &Leads(group)).await.ok()? }) };
        let mut responses: FuturesUnordered<_> =
            nodes.into_iter().filter(|node| *node != self.local).map(ask).collect();
        let mut follower = None;
        let mut deadline = Instant::now() + Leads::TIMEOUT;
        while let Ok(Some(response)) = timeout_at(deadline, responses.next()).await {
            match response {
                Some(holder) if holder.is_leader => return Some(holder),
                Some(holder) if follower.is_none() => {
                    (follower, deadline) = (Some(holder), Instant::now() + LEADER_WAIT)
                }
                _ => {}
            }
        }
        follower
    }
}
