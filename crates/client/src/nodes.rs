//! The order in which nodes are asked: the one that answered last first, and the nearest region again after a while.
//!
//! Nodes that the cluster names are added to those that the client was given. Regions keep their places.

use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The time after which the nearest region is tried again, if it did not answer.
const HOME_AFTER: Duration = Duration::from_secs(30);

/// The response to `GET /v1/nodes`.
#[derive(Debug, Deserialize)]
pub(crate) struct NodeList {
    epoch: u64,
    /// The region of the node that has answered.
    region: String,
    nodes: Vec<ListedNode>,
    pub(crate) authorities: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct ListedNode {
    region: String,
    url: String,
}

/// The addresses of all nodes, shared by all that use them.
#[derive(Debug)]
pub(crate) struct Nodes(Mutex<State>);

#[derive(Debug)]
struct State {
    /// The regions, the nearest one first.
    regions: Vec<Known>,
    /// The place of the region that is asked first, and the time since which it is.
    first: (usize, Instant),
    /// The epoch of the last list, and its addresses.
    listed: (u64, BTreeSet<String>),
}

#[derive(Debug)]
struct Known {
    /// The name, once the cluster has told it.
    name: Option<String>,
    /// The nodes in the order in which they are asked.
    nodes: Vec<String>,
    /// Whether the last list has none of its nodes.
    has_left: bool,
}

/// A region with its nodes, in the order in which they are asked.
pub(crate) struct Region {
    pub(crate) place: usize,
    pub(crate) nodes: Vec<String>,
}

impl Nodes {
    pub(crate) fn new(regions: Vec<Vec<String>>) -> Self {
        let known = |mut nodes: Vec<String>| {
            // Clients begin with different nodes, so that these share the work.
            let first = rand::random_range(0..nodes.len().max(1));
            nodes.rotate_left(first);
            Known { name: None, nodes, has_left: false }
        };
        let regions = regions.into_iter().map(known).collect();
        Self(Mutex::new(State { regions, first: (0, Instant::now()), listed: (0, BTreeSet::new()) }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns all regions in the order in which they are asked. Those that have left come last.
    pub(crate) fn order(&self) -> Vec<Region> {
        let mut state = self.state();
        if state.first.1.elapsed() >= HOME_AFTER {
            state.first.0 = 0;
        }
        let mut places: Vec<usize> = (0..state.regions.len()).collect();
        places.sort_by_key(|place| (state.regions[*place].has_left, *place != state.first.0));
        places.into_iter().map(|place| Region { place, nodes: state.regions[place].nodes.clone() }).collect()
    }

    /// Makes the node that answered the first choice.
    pub(crate) fn answered(&self, region: usize, node: &str) {
        let mut state = self.state();
        let nodes = &mut state.regions[region].nodes;
        let at = nodes.iter().position(|known| known == node).unwrap_or(0);
        nodes.rotate_left(at);
        if state.first.0 != region {
            state.first = (region, Instant::now());
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.state().regions.iter().map(|region| region.nodes.len()).sum()
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.state().listed.0
    }

    /// Returns whether a region does not serve this client's tenant any more.
    pub(crate) fn has_left(&self, region: usize) -> bool {
        self.state().regions[region].has_left
    }

    /// Takes the list that a node of the region at `place` has sent, unless a later one is known. An address that the
    /// cluster has never named stays, because it may be that of a load balancer.
    pub(crate) fn learn(&self, place: usize, list: &NodeList) {
        let mut state = self.state();
        let State { regions, listed, .. } = &mut *state;
        let nodes: Vec<&ListedNode> = list.nodes.iter().filter(|node| node.url.starts_with("https://")).collect();
        regions[place].name.get_or_insert_with(|| list.region.clone());
        if list.epoch < listed.0 || nodes.is_empty() {
            return;
        }
        for ListedNode { region: name, url } in &nodes {
            let has = |known: &Known| known.nodes.contains(url);
            match regions
                .iter()
                .position(has)
                .or_else(|| regions.iter().position(|known| known.name.as_ref() == Some(name)))
            {
                Some(at) if has(&regions[at]) => drop(regions[at].name.get_or_insert_with(|| name.clone())),
                Some(at) => regions[at].nodes.push(url.clone()),
                None => regions.push(Known { name: Some(name.clone()), nodes: vec![url.clone()], has_left: false }),
            }
        }
        let urls: BTreeSet<String> = nodes.iter().map(|node| node.url.clone()).collect();
        for known in regions {
            known.has_left = known.name.as_ref().is_some_and(|name| nodes.iter().all(|node| node.region != *name));
            // A write whose outcome is unknown can only be repeated in its region, so that keeps its nodes.
            if !known.has_left {
                known.nodes.retain(|url| urls.contains(url) || !listed.1.contains(url));
            }
        }
        *listed = (list.epoch, urls);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(epoch: u64, nodes: &[(&str, &str)]) -> NodeList {
        let listed =
            |(region, host): &(&str, &str)| ListedNode { region: (*region).into(), url: format!("https://{host}") };
        NodeList { epoch, region: "eu".into(), nodes: nodes.iter().map(listed).collect(), authorities: Vec::new() }
    }

    fn order(nodes: &Nodes) -> String {
        let regions: Vec<String> = nodes.order().iter().map(|region| region.nodes.join(",")).collect();
        regions.join(" ").replace("https://", "")
    }

    #[test]
    fn the_nodes_follow_the_cluster_and_a_balancer_stays() {
        let nodes = Nodes::new(vec![vec!["https://balancer".into()]]);
        nodes.learn(0, &list(2, &[("eu", "a"), ("eu", "b"), ("us", "c")]));
        assert_eq!(order(&nodes), "balancer,a,b c");
        nodes.learn(0, &list(4, &[("eu", "b"), ("us", "c")]));
        nodes.learn(0, &list(3, &[("eu", "a")]));
        assert_eq!(order(&nodes), "balancer,b c");
        nodes.learn(0, &list(5, &[("us", "c")]));
        assert_eq!((order(&nodes).as_str(), nodes.has_left(0), nodes.has_left(1)), ("c balancer,b", true, false));
    }
}
