//! One attempt to bring a batch of blobs to all their holders in this region. It moves no bytes itself: holders fetch.
//!
//! Invariant: only a holder that has reported its copy counts towards a majority, and a blob counts as lost only if
//! every node that could have it has responded.

use super::holder::{Doubt, Fetch, Held, Look};
use crate::defects;
use crate::row::Blob;
use blobs::BlobName;
use blobs::placement::{holders, majority};
use futures::future::join_all;
use model::{NodeId, RegionId, Topology};
use parking_lot::Mutex;
use replica::Node;
use replica::call::Call;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::LinkError;

/// The number of blobs in a batch whose files or rows may not be cached.
pub(super) const BATCH: usize = 128;
/// The time for which a node that has not responded is left out, so that it does not delay every batch.
const SILENCE: Duration = Duration::from_secs(5);
/// The number of attempts without progress after which a batch no longer waits for its fetches.
const IDLE_ATTEMPTS_MAX: usize = 10;

/// The copies of one blob on the nodes that have responded.
type Seen = BTreeMap<NodeId, Held>;

/// A blob that this region must have, with the result of the last attempt.
#[derive(Clone, Debug)]
pub(super) struct Need {
    pub(super) name: BlobName,
    pub(super) blob: Blob,
    /// Whether another region has a majority of it, or none has to.
    pub(super) is_replicated: bool,
    pub(super) found: Found,
    /// Whether a holder was without it at any attempt, so that another node may have a fallback copy.
    pub(super) was_lacking: bool,
    /// The number of failed fetches. It chooses the holder that fetches the region's first copy.
    turn: usize,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Found {
    pub(super) is_complete: bool,
    pub(super) has_majority: bool,
    /// Whether all holders that respond have it.
    pub(super) is_saturated: bool,
    pub(super) is_fetching: bool,
    /// Whether a holder could not fetch it.
    pub(super) has_failed: bool,
    /// Whether no node that responds has it, in any region.
    pub(super) is_absent: bool,
    /// Whether it is unavailable, and all nodes that could have it have responded.
    pub(super) is_lost: bool,
}

impl Need {
    pub(super) fn new(name: BlobName, blob: Blob, is_replicated: bool) -> Self {
        Self { name, blob, is_replicated, found: Found::default(), was_lacking: false, turn: 0 }
    }

    pub(super) const fn is_done(&self) -> bool {
        self.found.is_complete && self.is_replicated
    }
}

pub(super) struct Mender {
    pub(super) node: Arc<Node>,
    /// The time until which each node is left out.
    silent: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Mender {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node, silent: Mutex::default() }
    }

    pub(super) fn heard(&self, node: NodeId) {
        self.silent.lock().remove(&node);
    }

    /// Makes the holders compare their copies with the hashes. A damaged one counts as missing afterwards.
    pub(super) async fn verify(&self, needs: &[Need]) {
        let topology = self.node.topology();
        let here = self.node.region.id;
        let wanted: Vec<Vec<NodeId>> = needs.iter().map(|need| holders(&topology, here, need.name.slot())).collect();
        // Those that have a copy have just responded, so no dead node is waited for.
        let has_copy =
            |seen: Seen| seen.into_iter().filter(|(_, held)| *held == Held::Present).map(|(node, _)| node).collect();
        let nodes: Vec<Vec<NodeId>> = self.look(needs, &wanted).await.into_iter().map(has_copy).collect();
        let blob = |index: &usize| (needs[*index].name, needs[*index].blob.clone());
        let requests = requests(&nodes, |indexes| super::holder::Verify(indexes.iter().map(blob).collect()));
        self.send_all(requests).await;
    }

    /// Repeats [`BlobReconciler::reconcile`] while fetches finish, so that a long pass goes no faster than its
    /// transfers.
    pub(super) async fn persist(&self, needs: &mut [Need]) {
        let mut fewest = usize::MAX;
        let mut idle = 0;
        while idle < IDLE_ATTEMPTS_MAX {
            self.mend(needs, false).await;
            match needs.iter().filter(|need| need.found.is_fetching && !need.found.is_absent).count() {
                0 => return,
                left if left < fewest => (fewest, idle) = (left, 0),
                _ => idle += 1,
            }
        }
    }

    pub(super) async fn mend(&self, needs: &mut [Need], is_urgent: bool) {
        let topology = self.node.topology();
        let here = self.node.region.id;
        let wanted: Vec<Vec<NodeId>> = needs.iter().map(|need| holders(&topology, here, need.name.slot())).collect();
        let mut seen = self.look(needs, &wanted).await;
        for ((need, wanted), seen) in needs.iter_mut().zip(&wanted).zip(&seen) {
            need.was_lacking |= count(seen, wanted) < wanted.len();
        }
        // The second step spreads the copies that the first has brought into the region.
        for _ in 0..2 {
            self.fetch(needs, &mut seen, is_urgent).await;
        }
        let mut others = Vec::new();
        for ((need, wanted), seen) in needs.iter_mut().zip(&wanted).zip(&seen) {
            need.found = judge(seen, wanted);
            need.turn += usize::from(need.found.has_failed);
            others.push(self.others(&topology, need, count(seen, wanted) == 0));
        }
        let elsewhere = self.look(needs, &others).await;
        for (index, need) in needs.iter_mut().enumerate() {
            let asked = &others[index];
            let found = &elsewhere[index];
            if count(&seen[index], &wanted[index]) == 0 {
                need.found.is_absent = count(found, asked) == 0;
                need.found.is_lost = need.found.is_absent && !asked.is_empty() && found.len() == asked.len();
            }
            need.is_replicated = need.is_replicated || self.is_replicated(&topology, need.name, found);
        }
        self.doubt(needs, &seen, &elsewhere).await;
    }

    /// Asks the sources of blobs to check their copies after 2, 4, 8, … failed fetches. A damaged last copy would
    /// otherwise be fetched for ever.
    async fn doubt(&self, needs: &[Need], seen: &[Seen], elsewhere: &[Seen]) {
        let mut sources = vec![Vec::<NodeId>::new(); needs.len()];
        for (index, need) in needs.iter().enumerate() {
            if need.found.has_failed && need.turn > 1 && need.turn.is_power_of_two() {
                let all = seen[index].iter().chain(&elsewhere[index]);
                sources[index] = all.filter(|(_, held)| **held == Held::Present).map(|(node, _)| *node).collect();
            }
        }
        let requests = requests(&sources, |indexes| Doubt(indexes.iter().map(|index| needs[*index].name).collect()));
        self.send_all(requests).await;
    }

    fn regions(&self, name: BlobName) -> Vec<RegionId> {
        let control = self.node.control();
        let owner = control.tenants.get(&name.tenant).filter(|_| !name.is_archive());
        owner.map(|owner| self.node.other_regions(owner)).unwrap_or_default()
    }

    /// Returns the nodes to ask after the holders: all that could have a blob that no holder has, or else the holders
    /// in other regions.
    fn others(&self, topology: &Topology, need: &Need, is_searched: bool) -> Vec<NodeId> {
        if need.is_replicated && !is_searched {
            return Vec::new();
        }
        let regions = self.regions(need.name).into_iter().filter(|region| topology.is_replication_source(*region));
        match is_searched {
            true => regions.chain([self.node.region.id]).flat_map(|region| topology.nodes_in(region)).collect(),
            false => regions.flat_map(|region| holders(topology, region, need.name.slot())).collect(),
        }
    }

    fn is_replicated(&self, topology: &Topology, name: BlobName, seen: &Seen) -> bool {
        let regions = self.regions(name);
        regions.is_empty() || regions.iter().any(|to| judge(seen, &holders(topology, *to, name.slot())).has_majority)
    }

    /// Returns for each blob whether another region has a majority of it.
    pub(super) async fn are_remote(&self, needs: &[Need]) -> Vec<bool> {
        let topology = self.node.topology();
        let holders_of = |need: &Need| {
            let regions = self.regions(need.name).into_iter().filter(|region| topology.is_replication_source(*region));
            Vec::from_iter(regions.map(|region| holders(&topology, region, need.name.slot())))
        };
        let seen = self.look(needs, &Vec::from_iter(needs.iter().map(|need| holders_of(need).concat()))).await;
        let is_remote = |(need, seen)| holders_of(need).iter().any(|wanted| judge(seen, wanted).has_majority);
        needs.iter().zip(&seen).map(is_remote).collect()
    }

    /// Returns whether a holder in this region has a blob.
    pub(super) async fn is_held(&self, need: Need) -> bool {
        let wanted = holders(&self.node.topology(), self.node.region.id, need.name.slot());
        count(&self.look(&[need], std::slice::from_ref(&wanted)).await[0], &wanted) > 0
    }

    /// Asks the given nodes of each blob whether they have it.
    async fn look(&self, needs: &[Need], nodes: &[Vec<NodeId>]) -> Vec<Seen> {
        let mut seen = vec![Seen::new(); needs.len()];
        let request = |indexes: &[usize]| Look(indexes.iter().map(|index| needs[*index].name).collect());
        let requests = requests(nodes, request);
        for (node, indexes, response) in self.send_all(requests).await {
            for (index, has) in indexes.into_iter().zip(response.unwrap_or_default()) {
                seen[index].extend(has.map(|has| (node, if has { Held::Present } else { Held::Absent })));
            }
        }
        seen
    }

    async fn fetch(&self, needs: &[Need], seen: &mut [Seen], is_urgent: bool) {
        let nodes: Vec<Vec<NodeId>> = needs.iter().zip(seen.iter()).map(|(need, seen)| fetchers(need, seen)).collect();
        let mut ended = vec![Vec::<NodeId>::new(); needs.len()];
        let request = |indexes: &[usize]| Fetch {
            blobs: indexes.iter().map(|index| (needs[*index].name, needs[*index].blob.clone())).collect(),
            is_urgent,
        };
        let requests = requests(&nodes, request);
        for (node, indexes, response) in self.send_all(requests).await {
            let response = response.unwrap_or_else(|| vec![Held::Failed; indexes.len()]);
            for (index, held) in indexes.into_iter().zip(response) {
                ended[index].extend((held == Held::Ended).then_some(node));
                seen[index].insert(node, if held == Held::Ended { Held::Failed } else { held });
            }
        }
        let stored = self.look(needs, &ended).await;
        for (seen, stored) in seen.iter_mut().zip(stored) {
            seen.extend(stored.into_iter().filter(|(_, held)| *held == Held::Present));
        }
    }

    async fn send_all<C: Call>(&self, requests: Vec<Request<C>>) -> Vec<Request<Option<C::Response>>> {
        let mut calls = Vec::new();
        for request in requests {
            calls.push(self.send(request));
        }
        join_all(calls).await
    }

    async fn send<C: Call>(&self, (to, indexes, request): Request<C>) -> Request<Option<C::Response>> {
        let is_silent = self.silent.lock().get(&to).is_some_and(|until| Instant::now() < *until);
        if is_silent {
            return (to, indexes, None);
        }
        let response = self.node.call(to, &request).await;
        if matches!(response, Err(LinkError::Timeout(_) | LinkError::Unreachable(_))) {
            self.silent.lock().insert(to, Instant::now() + SILENCE);
        }
        (to, indexes, response.ok())
    }

    /// Runs the planted defect [`defects::BYTES_ABROAD`]: the regions that may not store these blobs fetch them too.
    pub(super) async fn leak(&self, needs: &[Need]) {
        if !self.node.home_group().machine.has_defect(defects::BYTES_ABROAD) {
            return;
        }
        let control = self.node.control();
        let topology = self.node.topology();
        let abroad = |need: &Need| -> Vec<NodeId> {
            let is_allowed = |region| control.tenants.get(&need.name.tenant).is_none_or(|of| of.allows_region(region));
            let regions = topology.cluster.regions.iter().filter(|region| !is_allowed(region.id));
            regions.flat_map(|region| holders(&topology, region.id, need.name.slot())).collect()
        };
        let nodes: Vec<Vec<NodeId>> = needs.iter().map(abroad).collect();
        let requests = requests(&nodes, |indexes| Fetch {
            blobs: indexes.iter().map(|index| (needs[*index].name, needs[*index].blob.clone())).collect(),
            is_urgent: true,
        });
        self.send_all(requests).await;
    }
}

/// A request or its response, with its node and the positions of its blobs in the batch.
type Request<T> = (NodeId, Vec<usize>, T);

/// Turns the nodes of each blob into one request for each node.
fn requests<C>(nodes: &[Vec<NodeId>], request: impl Fn(&[usize]) -> C) -> Vec<Request<C>> {
    let mut by_node = BTreeMap::<NodeId, Vec<usize>>::new();
    for (index, nodes) in nodes.iter().enumerate() {
        nodes.iter().for_each(|node| by_node.entry(*node).or_default().push(index));
    }
    let with_request = |(node, indexes): (NodeId, Vec<usize>)| {
        let request = request(&indexes);
        (node, indexes, request)
    };
    by_node.into_iter().map(with_request).collect()
}

fn count(seen: &Seen, nodes: &[NodeId]) -> usize {
    nodes.iter().filter(|node| seen.get(*node) == Some(&Held::Present)).count()
}

fn judge(seen: &Seen, wanted: &[NodeId]) -> Found {
    let copies = count(seen, wanted);
    let has = |state| seen.values().any(|held| *held == state);
    Found {
        is_complete: copies > 0 && copies == wanted.len(),
        has_majority: copies > 0 && copies >= majority(wanted.len()),
        is_saturated: copies == seen.len(),
        is_fetching: has(Held::Fetching),
        has_failed: has(Held::Failed),
        ..Found::default()
    }
}

/// Returns the holders that are to fetch now. One brings a blob into the region, so that it crosses regions once.
fn fetchers(need: &Need, seen: &Seen) -> Vec<NodeId> {
    let lacking: Vec<NodeId> = seen.iter().filter(|(_, held)| **held == Held::Absent).map(|(node, _)| *node).collect();
    if seen.values().any(|held| *held == Held::Present) {
        return lacking;
    }
    if lacking.is_empty() || lacking.len() < seen.len() || need.found.is_absent {
        return Vec::new();
    }
    vec![lacking[(usize::from(need.name.id.0[1]) + need.turn) % lacking.len()]]
}

#[cfg(test)]
mod tests {
    use super::*;
    use blobs::Id;
    use model::{TableId, TenantId};

    #[test]
    fn one_holder_brings_a_blob_into_the_region_and_another_tries_after_a_failure() {
        let name = BlobName { id: Id::default(), tenant: TenantId::new(1), bucket: TableId::new(1) };
        let blob = Blob { size: 1, hash: [0; 32], tenant_key: Id::default(), wrapped_key: Vec::new() };
        let mut need = Need::new(name, blob, true);
        let [a, b, c] = [1, 2, 3].map(NodeId::new);
        let seen = |first| Seen::from([(a, first), (b, Held::Absent), (c, Held::Absent)]);
        assert_eq!(fetchers(&need, &seen(Held::Absent)), [a]);
        assert!(fetchers(&need, &seen(Held::Fetching)).is_empty());
        assert_eq!(fetchers(&need, &seen(Held::Present)), [b, c]);
        need.turn += 1;
        assert_eq!(fetchers(&need, &seen(Held::Absent)), [b]);

        let found = judge(&Seen::from([(a, Held::Present)]), &[a, b, c]);
        assert!(found.is_saturated && !found.has_majority, "unresponsive holders count as missing copies");
    }
}
