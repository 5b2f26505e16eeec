//! Changes a cluster while it serves: its nodes, its regions, the regions of its tenants, and the placement of its
//! data.
//!
//! The control group stores the wanted [`model::Topology`]. Read first:
//!
//! - `plan`: a pure function from the topology, a `survey` of the nodes and a change to the next topology;
//! - `coordinator`: the leader of the control group takes the running change from stage to stage;
//! - `heal`: the same leader starts changes by itself;
//! - `only_copies`: finds the data that a change would delete for good, and makes the change wait;
//! - `reconcile`: the leader of each group moves its members towards the layout, whether or not a change runs.
//!
//! Invariant: each step follows from the stored topology and from what the nodes report, so any node can continue after
//! a crash.

mod adopt;
mod balance;
mod coordinator;
mod copy_progress;
pub mod defects;
mod disk_budget;
mod enrolment;
pub mod follow;
mod groups;
mod heal;
pub mod join;
pub mod leave;
mod nodes;
mod only_copies;
mod placement;
mod plan;
mod reconcile;
mod recordings;
mod regions;
mod relief;
mod replica_cleanup;
mod requests;
pub mod routes;
mod service;
mod survey;
mod tenants;
#[cfg(test)]
mod tests;
pub mod trust;
pub mod types;
mod view;

pub use service::TopologyService;

use model::GroupId;
use model::topology::{NodeState, RegionState};
use replica::Node;
use replica::call::CallRegistry;
use std::sync::Arc;
use std::time::Duration;

const ADMISSION_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Registers the handlers of the requests of other nodes.
pub fn register(calls: &mut CallRegistry, service: &Arc<TopologyService>) {
    survey::register(calls, service);
    reconcile::register(calls, &service.node);
    replica_cleanup::register(calls, &service.node);
    follow::register(calls, &service.node);
    store::partitions::register(calls, &service.node);
    store::residence::register(calls, &service.node);
    coordinator::register(calls, service);
    copy_progress::register(calls, &service.node);
    heal::register(calls, service);
    join::register_calls(calls, &service.node);
    leave::register(calls, service);
    regions::register(calls, service);
    trust::register(calls, service);
    enrolment::register(calls, &service.node);
}

/// Runs the tasks that change the topology, until the node stops.
pub async fn run(service: Arc<TopologyService>) {
    futures::join!(heal::run(&service), run_once_adopted(&service));
}

async fn run_once_adopted(service: &TopologyService) {
    let node = &service.node;
    let _ = node.known_topology.subscribe().wait_for(|epoch| *epoch > 0).await;
    futures::join!(
        node.data_groups.run_each(|group| reconcile::run(node, group)),
        reconcile::run(node, GroupId::CONTROL),
        replica_cleanup::run(node),
        coordinator::run(service),
        store::partitions::run(Arc::clone(node)),
        store::residence::run(Arc::clone(node)),
    );
}

/// Waits until a node that is new or has lost its disk has the replicas that it needs to serve clients.
pub async fn wait_for_admission(node: &Node) {
    let is_admitted = || {
        let topology = node.topology();
        let local_id = node.local.id;
        let is_assigned =
            |group: &&consensus::RaftGroup| topology.target_members(node.region.id, group.id()).contains(&local_id);
        let groups = node.data_groups.values().map(|data| &data.group).chain([&node.control.group]);
        topology.node_state(local_id) != Some(NodeState::Joining)
            && !matches!(topology.regions.get(&node.region.id), Some(RegionState::Joining { .. }))
            && groups.filter(is_assigned).all(consensus::RaftGroup::is_member)
    };
    while !is_admitted() {
        tokio::time::sleep(ADMISSION_POLL_INTERVAL).await;
    }
}

/// Returns the reasons why the running change waits, if it has stalled.
pub async fn stall_reasons(node: &Node) -> Option<Vec<String>> {
    let progress = node.call(node.control.group.leader()?, &coordinator::GetProgress).await.ok()?;
    progress.is_stalled.then_some(progress.waiting)
}
