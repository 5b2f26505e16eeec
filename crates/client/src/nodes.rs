//! The order in which nodes are tried: first the one that responded last, and the nearest region again after a while.
//!
//! Nodes that the cluster lists are added to those that the client was given. Regions keep their indexes.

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

impl NodeList {
    /// Returns whether the tenant is served, but not by the region that has answered.
    pub(crate) fn is_elsewhere(&self) -> bool {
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
pub(crate) struct Nodes(Mutex<State>);

#[derive(Debug)]
struct State {
    /// The regions, the nearest one first.
    regions: Vec<Known>,
    /// The index of the region that is tried first, and the time since which it is.
    first: (usize, Instant),
    /// The epoch of the last list.
    epoch: u64,
    /// Whether it is lower than the one before: its node lags, or the cluster was restored.
    has_gone_back: bool,
    /// The addresses that any list has had.
    named: BTreeSet<String>,
    /// The leaders that have failed while another node responded. This client may have no route to them.
    avoided: BTreeSet<String>,
}

#[derive(Debug)]
struct Known {
    /// The name, once the cluster has sent it.
    name: Option<String>,
    /// The nodes in the order in which they are tried.
    nodes: Vec<String>,
    /// Whether the last list has none of its nodes.
    has_left: bool,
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
        let first = (0, Instant::now());
        Self(Mutex::new(State {
            regions,
            first,
            epoch: 0,
            has_gone_back: false,
            named: BTreeSet::new(),
            avoided: BTreeSet::new(),
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the first node that was not tried yet, with the index of its region. Regions that have left come last.
    pub(crate) fn next(&self, asked: &[(usize, String)]) -> Option<(usize, String)> {
        let mut state = self.state();
        if state.first.1.elapsed() >= HOME_AFTER {
            state.first.0 = 0;
        }
        let mut places: Vec<usize> = (0..state.regions.len()).collect();
        places.sort_by_key(|place| (state.regions[*place].has_left, *place != state.first.0));
        places.into_iter().find_map(|place| {
            let is_new = |node: &&String| !asked.iter().any(|(at, url)| *at == place && url == *node);
            state.regions[place].nodes.iter().find(is_new).map(|node| (place, node.clone()))
        })
    }

    /// Returns the index of a node's region.
    pub(crate) fn region_of(&self, node: &str) -> Option<usize> {
        self.state().regions.iter().position(|region| region.nodes.iter().any(|known| known == node))
    }

    /// Makes the node that answered the first choice, or the leader that it has named.
    pub(crate) fn answered(&self, region: usize, node: &str, leader: Option<&str>, asked: &[(usize, String)]) {
        let mut state = self.state();
        state.avoided.extend(asked.iter().map(|(_, url)| url).filter(|url| Some(url.as_str()) == leader).cloned());
        state.avoided.remove(node);
        let leader = leader.filter(|url| !state.avoided.contains(*url));
        let nodes = &mut state.regions[region].nodes;
        let place = |url: &str| nodes.iter().position(|known| known == url);
        let at = leader.and_then(place).or_else(|| place(node)).unwrap_or(0);
        nodes.rotate_left(at);
        if state.first.0 != region {
            state.first = (region, Instant::now());
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.state().regions.iter().map(|region| region.nodes.len()).sum()
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.state().epoch
    }

    pub(crate) fn has_gone_back(&self) -> bool {
        self.state().has_gone_back
    }

    /// Applies the list that a node of the region at `region_index` has sent. Returns false if it is empty.
    ///
    /// An address that the cluster has never named stays, because it may be that of a load balancer. The list of an
    /// epoch that has gone back only adds nodes.
    pub(crate) fn learn(&self, place: usize, list: &NodeList) -> bool {
        let mut state = self.state();
        let State { regions, epoch, has_gone_back, named, .. } = &mut *state;
        let nodes: Vec<&ListedNode> = list.nodes.iter().filter(|node| node.url.starts_with("https://")).collect();
        regions[place].name.get_or_insert_with(|| list.region.clone());
        if nodes.is_empty() {
            return false;
        }
        if list.epoch != *epoch {
            *has_gone_back = list.epoch < *epoch;
        }
        *epoch = list.epoch;
        for ListedNode { region: name, url } in &nodes {
            named.insert(url.clone());
            if let Some(known) = regions.iter_mut().find(|known| known.nodes.contains(url)) {
                known.name.get_or_insert_with(|| name.clone());
            } else if let Some(known) = regions.iter_mut().find(|known| known.name.as_ref() == Some(name)) {
                known.nodes.push(url.clone());
            } else {
                regions.push(Known { name: Some(name.clone()), nodes: vec![url.clone()], has_left: false });
            }
        }
        for known in regions {
            known.has_left = known.name.as_ref().is_some_and(|name| nodes.iter().all(|node| node.region != *name));
            // A write whose outcome is unknown can only be repeated in its region, so that keeps its nodes.
            if !known.has_left && !*has_gone_back {
                known.nodes.retain(|url| !named.contains(url) || nodes.iter().any(|node| node.url == *url));
            }
        }
        true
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
        let mut asked = Vec::new();
        while let Some(next) = nodes.next(&asked) {
            asked.push(next);
        }
        let hosts: Vec<String> = asked.iter().map(|(place, url)| url.replace("https://", &place.to_string())).collect();
        hosts.join(" ")
    }

    #[test]
    fn a_known_leader_is_preferred_until_it_fails() {
        let nodes = Nodes::new(vec![vec!["https://a".into(), "https://b".into()]]);
        let after = |leader, asked: &[_]| {
            nodes.answered(0, "https://a", Some(leader), asked);
            order(&nodes)
        };
        assert_eq!(after("https://stranger", &[]), "0a 0b");
        assert_eq!(after("https://b", &[]), "0b 0a");
        assert_eq!(after("https://b", &[(0, "https://b".into())]), "0a 0b");
        assert_eq!(after("https://b", &[]), "0a 0b");
    }

    #[test]
    fn the_nodes_follow_the_cluster_and_a_balancer_stays() {
        let nodes = Nodes::new(vec![vec!["https://balancer".into()]]);
        assert!(nodes.learn(0, &list(2, &[("eu", "a"), ("eu", "b"), ("us", "c")])));
        assert_eq!(order(&nodes), "0balancer 0a 0b 1c");
        assert!(nodes.learn(0, &list(4, &[("eu", "b"), ("us", "c")])));
        for _ in 0..2 {
            assert!(nodes.learn(0, &list(3, &[("eu", "restored")])));
            assert_eq!(order(&nodes), "0balancer 0b 0restored 1c");
        }
        assert!(nodes.learn(0, &list(4, &[("eu", "b"), ("us", "c")])));
        assert_eq!(order(&nodes), "0balancer 0b 1c");
        assert!(nodes.learn(0, &list(5, &[("us", "c")])));
        assert_eq!(order(&nodes), "1c 0balancer 0b");
        assert!(nodes.learn(0, &list(6, &[("eu", "d"), ("us", "c")])));
        assert_eq!(order(&nodes), "0balancer 0d 1c");
    }
}
