//! The order in which nodes are tried: first the one that responded last, and the nearest region again after a while.
//!
//! Nodes that the cluster lists are added to those that the client was given. Regions keep their indexes.

use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The time after which the nearest region is tried again, if it did not answer.
const FAILBACK_DELAY: Duration = Duration::from_secs(30);

/// The response to `GET /v1/nodes`.
#[derive(Debug, Deserialize)]
pub(crate) struct NodeList {
    epoch: u64,
    /// The region of the node that has answered.
    region: String,
    nodes: Vec<ListedNode>,
    pub(crate) authorities: Vec<String>,
}

impl NodeList {
    /// Returns whether the tenant is served, but not by the region that has answered.
    pub(crate) fn is_tenant_in_other_region(&self) -> bool {
        !self.nodes.is_empty() && self.nodes.iter().all(|node| node.region != self.region)
    }
}

#[derive(Debug, Deserialize)]
struct ListedNode {
    region: String,
    url: String,
}

/// The addresses of all nodes, shared by all that use them.
#[derive(Debug)]
pub(crate) struct NodePool(Mutex<PoolState>);

#[derive(Debug)]
struct PoolState {
    /// The regions, the nearest one first.
    regions: Vec<RegionNodes>,
    /// The index of the region that is tried first, and the time at which it became the preferred region.
    preferred_region: (usize, Instant),
    /// The epoch of the last list.
    epoch: u64,
    /// Whether `epoch` is lower than the previous list's epoch. Then the node that sent the list lags, or the cluster
    /// was restored.
    has_epoch_regressed: bool,
    /// The addresses that any list has had.
    discovered: BTreeSet<String>,
    /// The leaders that have failed while another node responded. This client may have no route to them.
    avoided: BTreeSet<String>,
}

#[derive(Debug)]
struct RegionNodes {
    /// The name, once the cluster has sent it.
    name: Option<String>,
    /// The nodes in the order in which they are tried.
    nodes: Vec<String>,
    /// Whether the last list has none of its nodes.
    has_left: bool,
}

impl NodePool {
    pub(crate) fn new(regions: Vec<Vec<String>>) -> Self {
        let to_region = |mut nodes: Vec<String>| {
            // Clients begin with different nodes, so that these share the work.
            let first = rand::random_range(0..nodes.len().max(1));
            nodes.rotate_left(first);
            RegionNodes { name: None, nodes, has_left: false }
        };
        let regions = regions.into_iter().map(to_region).collect();
        let first = (0, Instant::now());
        Self(Mutex::new(PoolState {
            regions,
            preferred_region: first,
            epoch: 0,
            has_epoch_regressed: false,
            discovered: BTreeSet::new(),
            avoided: BTreeSet::new(),
        }))
    }

    fn state(&self) -> MutexGuard<'_, PoolState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the first node that was not tried yet, with the index of its region. Regions that have left come last.
    pub(crate) fn next_untried(&self, tried: &[(usize, String)]) -> Option<(usize, String)> {
        let mut state = self.state();
        if state.preferred_region.1.elapsed() >= FAILBACK_DELAY {
            state.preferred_region.0 = 0;
        }
        let mut indexes: Vec<usize> = (0..state.regions.len()).collect();
        indexes.sort_by_key(|region_index| {
            (state.regions[*region_index].has_left, *region_index != state.preferred_region.0)
        });
        indexes.into_iter().find_map(|region_index| {
            let is_new = |node: &&String| !tried.iter().any(|(index, url)| *index == region_index && url == *node);
            state.regions[region_index].nodes.iter().find(is_new).map(|node| (region_index, node.clone()))
        })
    }

    /// Returns the index of a node's region.
    pub(crate) fn region_of(&self, node: &str) -> Option<usize> {
        self.state().regions.iter().position(|region| region.nodes.iter().any(|url| url == node))
    }

    /// Moves the leader that the answer names, or else the node that answered, to the front of its region's order.
    pub(crate) fn record_success(&self, region: usize, node: &str, leader: Option<&str>, tried: &[(usize, String)]) {
        let mut state = self.state();
        state.avoided.extend(tried.iter().map(|(_, url)| url).filter(|url| Some(url.as_str()) == leader).cloned());
        state.avoided.remove(node);
        let leader = leader.filter(|url| !state.avoided.contains(*url));
        let nodes = &mut state.regions[region].nodes;
        let index_of = |url: &str| nodes.iter().position(|candidate| candidate == url);
        let index = leader.and_then(index_of).or_else(|| index_of(node)).unwrap_or(0);
        nodes.rotate_left(index);
        if state.preferred_region.0 != region {
            state.preferred_region = (region, Instant::now());
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.state().regions.iter().map(|region| region.nodes.len()).sum()
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.state().epoch
    }

    pub(crate) fn has_epoch_regressed(&self) -> bool {
        self.state().has_epoch_regressed
    }

    /// Applies the list that a node of the region at `region_index` has sent. Returns false if it is empty.
    ///
    /// An address that the cluster has never named stays, because it may be that of a load balancer. The list of an
    /// epoch that has gone back only adds nodes.
    pub(crate) fn apply_list(&self, region_index: usize, list: &NodeList) -> bool {
        let mut state = self.state();
        let PoolState { regions, epoch, has_epoch_regressed, discovered, .. } = &mut *state;
        let nodes: Vec<&ListedNode> = list.nodes.iter().filter(|node| node.url.starts_with("https://")).collect();
        regions[region_index].name.get_or_insert_with(|| list.region.clone());
        if nodes.is_empty() {
            return false;
        }
        if list.epoch != *epoch {
            *has_epoch_regressed = list.epoch < *epoch;
        }
        *epoch = list.epoch;
        for ListedNode { region: name, url } in &nodes {
            discovered.insert(url.clone());
            if let Some(entry) = regions.iter_mut().find(|entry| entry.nodes.contains(url)) {
                entry.name.get_or_insert_with(|| name.clone());
            } else if let Some(entry) = regions.iter_mut().find(|entry| entry.name.as_ref() == Some(name)) {
                entry.nodes.push(url.clone());
            } else {
                regions.push(RegionNodes { name: Some(name.clone()), nodes: vec![url.clone()], has_left: false });
            }
        }
        for entry in regions {
            entry.has_left = entry.name.as_ref().is_some_and(|name| nodes.iter().all(|node| node.region != *name));
            // A write whose outcome is unknown can be repeated only in its own region, so a region that has left keeps
            // its nodes.
            if !entry.has_left && !*has_epoch_regressed {
                entry.nodes.retain(|url| !discovered.contains(url) || nodes.iter().any(|node| node.url == *url));
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_list(epoch: u64, nodes: &[(&str, &str)]) -> NodeList {
        let listed =
            |(region, host): &(&str, &str)| ListedNode { region: (*region).into(), url: format!("https://{host}") };
        NodeList { epoch, region: "eu".into(), nodes: nodes.iter().map(listed).collect(), authorities: Vec::new() }
    }

    fn try_order(nodes: &NodePool) -> String {
        let mut tried = Vec::new();
        while let Some(next) = nodes.next_untried(&tried) {
            tried.push(next);
        }
        let hosts: Vec<String> =
            tried.iter().map(|(region_index, url)| url.replace("https://", &region_index.to_string())).collect();
        hosts.join(" ")
    }

    #[test]
    fn client_prefers_known_leader_until_it_fails() {
        let nodes = NodePool::new(vec![vec!["https://a".into(), "https://b".into()]]);
        let order_after = |leader, tried: &[_]| {
            nodes.record_success(0, "https://a", Some(leader), tried);
            try_order(&nodes)
        };
        assert_eq!(order_after("https://stranger", &[]), "0a 0b");
        assert_eq!(order_after("https://b", &[]), "0b 0a");
        assert_eq!(order_after("https://b", &[(0, "https://b".into())]), "0a 0b");
        assert_eq!(order_after("https://b", &[]), "0a 0b");
    }

    #[test]
    fn node_discovery_keeps_configured_load_balancer_address() {
        let nodes = NodePool::new(vec![vec!["https://balancer".into()]]);
        assert!(nodes.apply_list(0, &node_list(2, &[("eu", "a"), ("eu", "b"), ("us", "c")])));
        assert_eq!(try_order(&nodes), "0balancer 0a 0b 1c");
        assert!(nodes.apply_list(0, &node_list(4, &[("eu", "b"), ("us", "c")])));
        for _ in 0..2 {
            assert!(nodes.apply_list(0, &node_list(3, &[("eu", "restored")])));
            assert_eq!(try_order(&nodes), "0balancer 0b 0restored 1c");
        }
        assert!(nodes.apply_list(0, &node_list(4, &[("eu", "b"), ("us", "c")])));
        assert_eq!(try_order(&nodes), "0balancer 0b 1c");
        assert!(nodes.apply_list(0, &node_list(5, &[("us", "c")])));
        assert_eq!(try_order(&nodes), "1c 0balancer 0b");
        assert!(nodes.apply_list(0, &node_list(6, &[("eu", "d"), ("us", "c")])));
        assert_eq!(try_order(&nodes), "0balancer 0d 1c");
    }
}
