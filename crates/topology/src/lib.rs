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
mod copied;
pub mod defects;
mod enrolment;
pub mod follow;
mod groups;
mod heal;
pub mod join;
pub mod leave;
mod manager;
mod nodes;
mod only_copies;
mod place;
mod plan;
mod reconcile;
mod recordings;
mod regions;
mod release;
mod relief;
mod requests;
mod room;
pub mod routes;
mod survey;
mod tenants;
#[cfg(test)]
mod tests;
pub mod trust;
pub mod types;
mod view;

pub use manager::Manager;

use model::GroupId;
use model::topology::{NodeState, RegionState};
use replica::Node;
use replica::call::CallRegistry;
use std::sync::Arc;
use std::time::Duration;

const ADMISSION_POLL: Duration = Duration::from_millis(100);

/// Registers the handlers of the requests of other nodes.
pub fn register(calls: &mut CallRegistry, manager: &Arc<Manager>) {
    survey::register(calls, manager);
    reconcile::register(calls, &manager.node);
    release::register(calls, &manager.node);
    follow::register(calls, &manager.node);
    store::partitions::register(calls, &manager.node);
    store::residence::register(calls, &manager.node);
    coordinator::register(calls, manager);
    copied::register(calls, &manager.node);
    heal::register(calls, manager);
    join::register_calls(calls, &manager.node);
    leave::register(calls, manager);
    regions::register(calls, manager);
    trust::register(calls, manager);
    enrolment::register(calls, &manager.node);
}

/// Runs the tasks that change the topology, until the node stops.
pub async fn run(manager: Arc<Manager>) {
    futures::join!(heal::run(&manager), run_once_adopted(&manager));
}

async fn run_once_adopted(manager: &Manager) {
    let node = &manager.node;
    let _ = node.known_topology.subscribe().wait_for(|epoch| *epoch > 0).await;
    futures::join!(
        node.data_groups.run_each(|group| reconcile::run(node, group)),
        reconcile::run(node, GroupId::CONTROL),
        release::run(node),
        coordinator::run(manager),
        store::partitions::run(Arc::clone(node)),
        store::residence::run(Arc::clone(node)),
    );
}

/// Waits until a node that is new or has lost its disk has the replicas that it needs to serve clients.
pub async fn admitted(node: &Node) {
    let is_admitted = || {
        let topology = node.topology();
        let own = node.local.id;
        let is_wanted =
            |group: &&consensus::RaftGroup| topology.target_members(node.region.id, group.id()).contains(&own);
        let groups = node.data_groups.values().map(|data| &data.group).chain([&node.control.group]);
        topology.node_state(own) != Some(NodeState::Joining)
            && !matches!(topology.regions.get(&node.region.id), Some(RegionState::Joining { .. }))
            && groups.filter(is_wanted).all(consensus::RaftGroup::is_member)
    };
    while !is_admitted() {
        tokio::time::sleep(ADMISSION_POLL).await;
    }
}

/// Returns the reasons why the running change waits, if it has stalled.
pub async fn stalled(node: &Node) -> Option<Vec<String>> {
    let progress = node.call(node.control.group.leader()?, &coordinator::Waiting).await.ok()?;
    progress.is_stalled.then_some(progress.waiting)
}
