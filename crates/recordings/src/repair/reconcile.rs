//! One attempt to bring a batch of blobs to all their holders in this region. It moves no bytes itself: holders fetch.
//!
//! Invariant: only a holder that has reported its copy counts towards a majority, and a blob counts as lost only if
//! every node that could have it has responded.

use super::holder::{CopyState, FetchCopies, HasCopies, SuspectCopies};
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
pub(super) const BATCH_BLOBS_MAX: usize = 128;
/// The time for which a node that has not responded is left out, so that it does not delay every batch.
const UNRESPONSIVE_BACKOFF: Duration = Duration::from_secs(5);
/// The number of attempts without progress after which a batch no longer waits for its fetches.
const IDLE_ATTEMPTS_MAX: usize = 10;

/// The copies of one blob on the nodes that have responded.
type CopyStates = BTreeMap<NodeId, CopyState>;

/// A blob that this region must have, with the result of the last attempt.
#[derive(Clone, Debug)]
pub(super) struct RepairTask {
    pub(super) name: BlobName,
    pub(super) blob: Blob,
    /// Whether another region has a majority of the blob's copies, or no other region needs the blob.
    pub(super) is_replicated: bool,
    pub(super) health: BlobHealth,
    /// Whether a holder was without it at any attempt, so that another node may have a fallback copy.
    pub(super) was_incomplete: bool,
    /// The number of failed fetches. It chooses the holder that fetches the region's first copy.
    failed_fetches: usize,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BlobHealth {
    pub(super) is_complete: bool,
    pub(super) has_majority: bool,
    /// Whether all holders that respond have it.
    pub(super) is_on_all_reachable: bool,
    pub(super) is_fetching: bool,
    /// Whether a holder could not fetch it.
    pub(super) has_failed: bool,
    /// Whether no node that responds has it, in any region.
    pub(super) is_unavailable: bool,
    /// Whether it is unavailable, and all nodes that could have it have responded.
    pub(super) is_lost: bool,
}

impl RepairTask {
    pub(super) fn new(name: BlobName, blob: Blob, is_replicated: bool) -> Self {
        Self { name, blob, is_replicated, health: BlobHealth::default(), was_incomplete: false, failed_fetches: 0 }
    }

    pub(super) const fn is_done(&self) -> bool {
        self.health.is_complete && self.is_replicated
    }
}

pub(super) struct BlobReconciler {
    pub(super) node: Arc<Node>,
    /// The time until which each node is left out.
    unresponsive_until: Mutex<BTreeMap<NodeId, Instant>>,
}

impl BlobReconciler {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node, unresponsive_until: Mutex::default() }
    }

    pub(super) fn mark_responsive(&self, node: NodeId) {
        self.unresponsive_until.lock().remove(&node);
    }

    /// Makes the holders compare their copies with the hashes. A damaged one counts as missing afterwards.
    pub(super) async fn verify(&self, tasks: &[RepairTask]) {
        let topology = self.node.topology();
        let local_region = self.node.region.id;
        let holder_ids: Vec<Vec<NodeId>> =
            tasks.iter().map(|task| holders(&topology, local_region, task.name.slot())).collect();
        // Only nodes that have just reported a copy are asked, so that no dead node is waited for.
        let nodes_with_copy = |states: CopyStates| {
            states
                .into_iter()
                .filter(|(_, copy_state)| *copy_state == CopyState::Present)
                .map(|(node, _)| node)
                .collect()
        };
        let nodes: Vec<Vec<NodeId>> =
            self.query_copies(tasks, &holder_ids).await.into_iter().map(nodes_with_copy).collect();
        let blob = |index: &usize| (tasks[*index].name, tasks[*index].blob.clone());
        let requests = batch_by_node(&nodes, |indexes| super::holder::VerifyCopies(indexes.iter().map(blob).collect()));
        self.send_all(requests).await;
    }

    /// Repeats [`BlobReconciler::reconcile`] while fetches finish, so that a long pass goes no faster than its
    /// transfers.
    pub(super) async fn reconcile_until_idle(&self, tasks: &mut [RepairTask]) {
        let mut fewest = usize::MAX;
        let mut idle_attempts = 0;
        while idle_attempts < IDLE_ATTEMPTS_MAX {
            self.reconcile(tasks, false).await;
            match tasks.iter().filter(|task| task.health.is_fetching && !task.health.is_unavailable).count() {
                0 => return,
                remaining if remaining < fewest => (fewest, idle_attempts) = (remaining, 0),
                _ => idle_attempts += 1,
            }
        }
    }

    pub(super) async fn reconcile(&self, tasks: &mut [RepairTask], is_urgent: bool) {
        let topology = self.node.topology();
        let local_region = self.node.region.id;
        let holder_ids: Vec<Vec<NodeId>> =
            tasks.iter().map(|task| holders(&topology, local_region, task.name.slot())).collect();
        let mut states = self.query_copies(tasks, &holder_ids).await;
        for ((task, holder_ids), states) in tasks.iter_mut().zip(&holder_ids).zip(&states) {
            task.was_incomplete |= count_present(states, holder_ids) < holder_ids.len();
        }
        // The second step spreads the copies that the first has brought into the region.
        for _ in 0..2 {
            self.request_fetches(tasks, &mut states, is_urgent).await;
        }
        let mut secondary = Vec::new();
        for ((task, holder_ids), states) in tasks.iter_mut().zip(&holder_ids).zip(&states) {
            task.health = assess_health(states, holder_ids);
            task.failed_fetches += usize::from(task.health.has_failed);
            secondary.push(self.secondary_nodes(&topology, task, count_present(states, holder_ids) == 0));
        }
        let secondary_states = self.query_copies(tasks, &secondary).await;
        for (index, task) in tasks.iter_mut().enumerate() {
            let queried = &secondary[index];
            let responses = &secondary_states[index];
            if count_present(&states[index], &holder_ids[index]) == 0 {
                task.health.is_unavailable = count_present(responses, queried) == 0;
                task.health.is_lost =
                    task.health.is_unavailable && !queried.is_empty() && responses.len() == queried.len();
            }
            task.is_replicated = task.is_replicated || self.is_replicated(&topology, task.name, responses);
        }
        self.suspect_sources(tasks, &states, &secondary_states).await;
    }

    /// Asks the sources of blobs to check their copies after 2, 4, 8, … failed fetches. A damaged last copy would
    /// otherwise be fetched for ever.
    async fn suspect_sources(&self, tasks: &[RepairTask], states: &[CopyStates], secondary_states: &[CopyStates]) {
        let mut sources = vec![Vec::<NodeId>::new(); tasks.len()];
        for (index, task) in tasks.iter().enumerate() {
            if task.health.has_failed && task.failed_fetches > 1 && task.failed_fetches.is_power_of_two() {
                let copies = states[index].iter().chain(&secondary_states[index]);
                sources[index] = copies
                    .filter(|(_, copy_state)| **copy_state == CopyState::Present)
                    .map(|(node, _)| *node)
                    .collect();
            }
        }
        let requests =
            batch_by_node(&sources, |indexes| SuspectCopies(indexes.iter().map(|index| tasks[*index].name).collect()));
        self.send_all(requests).await;
    }

    fn other_regions(&self, name: BlobName) -> Vec<RegionId> {
        let control = self.node.control();
        let owner = control.tenants.get(&name.tenant).filter(|_| !name.is_archive());
        owner.map(|owner| self.node.other_regions(owner)).unwrap_or_default()
    }

    /// Returns the nodes to ask after the holders: all that could have a blob that no holder has, or else the holders
    /// in other regions.
    fn secondary_nodes(&self, topology: &Topology, task: &RepairTask, has_no_copy: bool) -> Vec<NodeId> {
        if task.is_replicated && !has_no_copy {
            return Vec::new();
        }
        let regions =
            self.other_regions(task.name).into_iter().filter(|region| topology.is_replication_source(*region));
        match has_no_copy {
            true => regions.chain([self.node.region.id]).flat_map(|region| topology.nodes_in(region)).collect(),
            false => regions.flat_map(|region| holders(topology, region, task.name.slot())).collect(),
        }
    }

    fn is_replicated(&self, topology: &Topology, name: BlobName, states: &CopyStates) -> bool {
        let regions = self.other_regions(name);
        regions.is_empty()
            || regions.iter().any(|region| assess_health(states, &holders(topology, *region, name.slot())).has_majority)
    }

    /// Returns for each blob whether another region has a majority of it.
    pub(super) async fn have_remote_majority(&self, tasks: &[RepairTask]) -> Vec<bool> {
        let topology = self.node.topology();
        let remote_holders = |task: &RepairTask| {
            let regions =
                self.other_regions(task.name).into_iter().filter(|region| topology.is_replication_source(*region));
            Vec::from_iter(regions.map(|region| holders(&topology, region, task.name.slot())))
        };
        let states =
            self.query_copies(tasks, &Vec::from_iter(tasks.iter().map(|task| remote_holders(task).concat()))).await;
        let is_remote = |(task, states)| {
            remote_holders(task).iter().any(|holder_ids| assess_health(states, holder_ids).has_majority)
        };
        tasks.iter().zip(&states).map(is_remote).collect()
    }

    /// Returns whether a holder in this region has a blob.
    pub(super) async fn has_copy_in_region(&self, task: RepairTask) -> bool {
        let holder_ids = holders(&self.node.topology(), self.node.region.id, task.name.slot());
        count_present(&self.query_copies(&[task], std::slice::from_ref(&holder_ids)).await[0], &holder_ids) > 0
    }

    /// Asks the given nodes of each blob whether they have it.
    async fn query_copies(&self, tasks: &[RepairTask], nodes: &[Vec<NodeId>]) -> Vec<CopyStates> {
        let mut states = vec![CopyStates::new(); tasks.len()];
        let request = |indexes: &[usize]| HasCopies(indexes.iter().map(|index| tasks[*index].name).collect());
        let requests = batch_by_node(nodes, request);
        for (node, indexes, response) in self.send_all(requests).await {
            for (index, has_copy) in indexes.into_iter().zip(response.unwrap_or_default()) {
                states[index].extend(
                    has_copy.map(|has_copy| (node, if has_copy { CopyState::Present } else { CopyState::Missing })),
                );
            }
        }
        states
    }

    async fn request_fetches(&self, tasks: &[RepairTask], states: &mut [CopyStates], is_urgent: bool) {
        let nodes: Vec<Vec<NodeId>> =
            tasks.iter().zip(states.iter()).map(|(task, states)| choose_fetchers(task, states)).collect();
        let mut finished = vec![Vec::<NodeId>::new(); tasks.len()];
        let request = |indexes: &[usize]| FetchCopies {
            blobs: indexes.iter().map(|index| (tasks[*index].name, tasks[*index].blob.clone())).collect(),
            is_urgent,
        };
        let requests = batch_by_node(&nodes, request);
        for (node, indexes, response) in self.send_all(requests).await {
            let response = response.unwrap_or_else(|| vec![CopyState::Failed; indexes.len()]);
            for (index, copy_state) in indexes.into_iter().zip(response) {
                finished[index].extend((copy_state == CopyState::Finished).then_some(node));
                states[index]
                    .insert(node, if copy_state == CopyState::Finished { CopyState::Failed } else { copy_state });
            }
        }
        let stored = self.query_copies(tasks, &finished).await;
        for (states, stored) in states.iter_mut().zip(stored) {
            states.extend(stored.into_iter().filter(|(_, copy_state)| *copy_state == CopyState::Present));
        }
    }

    async fn send_all<C: Call>(&self, requests: Vec<NodeBatch<C>>) -> Vec<NodeBatch<Option<C::Response>>> {
        let mut calls = Vec::new();
        for request in requests {
            calls.push(self.send(request));
        }
        join_all(calls).await
    }

    async fn send<C: Call>(&self, (to, indexes, request): NodeBatch<C>) -> NodeBatch<Option<C::Response>> {
        let is_unresponsive = self.unresponsive_until.lock().get(&to).is_some_and(|until| Instant::now() < *until);
        if is_unresponsive {
            return (to, indexes, None);
        }
        let response = self.node.call(to, &request).await;
        if matches!(response, Err(LinkError::Timeout(_) | LinkError::Unreachable(_))) {
            self.unresponsive_until.lock().insert(to, Instant::now() + UNRESPONSIVE_BACKOFF);
        }
        (to, indexes, response.ok())
    }

    /// Runs the planted defect [`defects::BYTES_ABROAD`]: the regions that may not store these blobs fetch them too.
    pub(super) async fn leak_if_defective(&self, tasks: &[RepairTask]) {
        if !self.node.home_group().machine.has_defect(defects::BYTES_ABROAD) {
            return;
        }
        let control = self.node.control();
        let topology = self.node.topology();
        let forbidden_holders = |task: &RepairTask| -> Vec<NodeId> {
            let is_allowed =
                |region| control.tenants.get(&task.name.tenant).is_none_or(|tenant| tenant.allows_region(region));
            let regions = topology.cluster.regions.iter().filter(|region| !is_allowed(region.id));
            regions.flat_map(|region| holders(&topology, region.id, task.name.slot())).collect()
        };
        let nodes: Vec<Vec<NodeId>> = tasks.iter().map(forbidden_holders).collect();
        let requests = batch_by_node(&nodes, |indexes| FetchCopies {
            blobs: indexes.iter().map(|index| (tasks[*index].name, tasks[*index].blob.clone())).collect(),
            is_urgent: true,
        });
        self.send_all(requests).await;
    }
}

/// A request or its response, with its node and the positions of its blobs in the batch.
type NodeBatch<T> = (NodeId, Vec<usize>, T);

/// Turns the nodes of each blob into one request for each node.
fn batch_by_node<C>(nodes: &[Vec<NodeId>], request: impl Fn(&[usize]) -> C) -> Vec<NodeBatch<C>> {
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

fn count_present(states: &CopyStates, nodes: &[NodeId]) -> usize {
    nodes.iter().filter(|node| states.get(*node) == Some(&CopyState::Present)).count()
}

fn assess_health(states: &CopyStates, holder_ids: &[NodeId]) -> BlobHealth {
    let copies = count_present(states, holder_ids);
    let is_any = |state| states.values().any(|copy_state| *copy_state == state);
    BlobHealth {
        is_complete: copies > 0 && copies == holder_ids.len(),
        has_majority: copies > 0 && copies >= majority(holder_ids.len()),
        is_on_all_reachable: copies == states.len(),
        is_fetching: is_any(CopyState::Fetching),
        has_failed: is_any(CopyState::Failed),
        ..BlobHealth::default()
    }
}

/// Returns the holders that are to fetch now. One brings a blob into the region, so that it crosses regions once.
fn choose_fetchers(task: &RepairTask, states: &CopyStates) -> Vec<NodeId> {
    let without_copy: Vec<NodeId> =
        states.iter().filter(|(_, copy_state)| **copy_state == CopyState::Missing).map(|(node, _)| *node).collect();
    if states.values().any(|copy_state| *copy_state == CopyState::Present) {
        return without_copy;
    }
    if without_copy.is_empty() || without_copy.len() < states.len() || task.health.is_unavailable {
        return Vec::new();
    }
    vec![without_copy[(usize::from(task.name.id.0[1]) + task.failed_fetches) % without_copy.len()]]
}

#[cfg(test)]
mod tests {
    use super::*;
    use blobs::Id;
    use model::{TableId, TenantId};

    #[test]
    fn only_one_node_fetches_blob_that_region_lacks() {
        let name = BlobName { id: Id::default(), tenant: TenantId::new(1), bucket: TableId::new(1) };
        let blob = Blob { size: 1, hash: [0; 32], tenant_key: Id::default(), wrapped_key: Vec::new() };
        let mut task = RepairTask::new(name, blob, true);
        let [a, b, c] = [1, 2, 3].map(NodeId::new);
        let states = |first| CopyStates::from([(a, first), (b, CopyState::Missing), (c, CopyState::Missing)]);
        assert_eq!(choose_fetchers(&task, &states(CopyState::Missing)), [a]);
        assert!(choose_fetchers(&task, &states(CopyState::Fetching)).is_empty());
        assert_eq!(choose_fetchers(&task, &states(CopyState::Present)), [b, c]);
        task.failed_fetches += 1;
        assert_eq!(choose_fetchers(&task, &states(CopyState::Missing)), [b]);

        let health = assess_health(&CopyStates::from([(a, CopyState::Present)]), &[a, b, c]);
        assert!(health.is_on_all_reachable && !health.has_majority, "unresponsive holders count as missing copies");
    }
}
