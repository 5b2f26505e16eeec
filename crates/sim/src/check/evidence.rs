//! The data that the checks read after a run: the clients' history and the state of each region.

use crate::history::ClientOp;
use crate::setup::{CALLS_TABLE, TENANTS};
use crate::world::SimWorld;
use machine::keys;
use model::codec::decode;
use model::{TableId, TenantId, UserId};
use replica::Node;
use replication::Change;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use storage::{Keyspace, StateStore};

/// Descriptions of violated invariants.
pub type Violations = Vec<String>;

/// The ids of a workload tenant and its tables.
#[derive(Clone, Copy, Debug)]
pub struct TenantTableIds {
    pub tenant: TenantId,
    pub calls: TableId,
}

/// The state of a region, read from one of its nodes. All of its nodes hold the same state.
pub struct RegionState {
    pub region: usize,
    pub node: Arc<Node>,
    /// Every change that the region has applied, in order of stamps: also those that it has removed from its log, and
    /// those that it got with a snapshot.
    pub changes: Vec<Change>,
}

/// The input of all checks.
pub struct RunEvidence {
    pub history: Vec<ClientOp>,
    pub ids: Vec<TenantTableIds>,
    /// The user who works with each tenant's data.
    pub users: Vec<UserId>,
    pub regions: Vec<RegionState>,
    /// The region and the time of each power cut, in virtual microseconds.
    pub power_cuts: Vec<(usize, u64)>,
    /// The region and the time of each node crash, in virtual microseconds.
    pub crashes: Vec<(usize, u64)>,
}

/// Returns every row of a keyspace.
pub fn all_rows(state_store: &dyn StateStore, keyspace: Keyspace) -> Vec<(Vec<u8>, Vec<u8>)> {
    state_store.scan(keyspace, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap_or_default()
}

/// Returns the ids of the workload's tenants, or none before all exist.
pub(super) fn workload_ids(node: &Node) -> Option<Vec<TenantTableIds>> {
    let control = node.control();
    let lookup = |name: &str| {
        let tenant = control.tenant(name)?;
        Some(TenantTableIds { tenant: tenant.id, calls: tenant.table(CALLS_TABLE)?.id })
    };
    TENANTS.iter().map(|plan| lookup(plan.name)).collect()
}

pub(super) type ChangeLog = BTreeMap<Vec<u8>, Change>;

/// Returns every change of a region that is or was in its log, by key.
pub(super) fn region_change_log(world: &SimWorld, region: usize, node: &Node) -> ChangeLog {
    let state_stores = node.data_groups.values().map(|data| data.machine.read_store());
    let retained = state_stores.flat_map(|state_store: Arc<dyn StateStore>| all_rows(&*state_store, keys::CHANGE));
    let removed = world.removed_changes[region].lock().clone();
    let rows = removed.into_iter().chain(retained);
    rows.filter_map(|(key, value)| Some((key, decode::<Change>(&value).ok()?))).collect()
}

/// Returns every change that a node has applied, in order of stamps: those of its region's log, and those of `removed`
/// that its version vectors cover, which came with a snapshot.
pub(super) fn applied_changes(node: &Node, region_log: &ChangeLog, removed: &ChangeLog) -> Vec<Change> {
    let is_applied = |change: &&Change| {
        let header = &change.header;
        let vector = node.tenant_group(header.tenant).machine.vector(header.partition);
        vector.get(header.origin) >= header.sequence
    };
    let from_snapshots =
        removed.iter().filter(|(key, _)| !region_log.contains_key(*key)).map(|(_, change)| change).filter(is_applied);
    let mut changes: Vec<Change> = region_log.values().chain(from_snapshots).cloned().collect();
    changes.sort_by_key(|change| change.header.stamp());
    changes
}

/// Returns whether any region has removed a change from its log.
pub(super) fn is_removed(world: &SimWorld, key: &[u8]) -> bool {
    world.removed_changes.iter().any(|removed| removed.lock().contains_key(key))
}

impl RunEvidence {
    /// Reads the current state; none if a region has no running node.
    pub fn gather(world: &SimWorld, history: Vec<ClientOp>) -> Option<Self> {
        let mut regions = Vec::new();
        let nodes = (0..crate::setup::REGIONS.len()).map(|region| world.node_in(region)).collect::<Option<Vec<_>>>()?;
        let logs: Vec<ChangeLog> =
            nodes.iter().enumerate().map(|(region, node)| region_change_log(world, region, node)).collect();
        // Merge the logs of all regions. A copy of a change that has its content wins over one that is withheld.
        let mut merged = ChangeLog::new();
        for (key, change) in logs.iter().flatten() {
            if change.body().is_some() || !merged.contains_key(key) {
                merged.insert(key.clone(), change.clone());
            }
        }
        for (region, node) in nodes.into_iter().enumerate() {
            // A change that was not removed must be there: only the removed ones are taken from other regions.
            let removed: ChangeLog = merged
                .iter()
                .filter(|(key, _)| is_removed(world, key))
                .map(|(key, change)| (key.clone(), change.clone()))
                .collect();
            let changes = applied_changes(&node, &logs[region], &removed);
            regions.push(RegionState { region, node, changes });
        }
        let node = world.any_node()?;
        let ids = workload_ids(&node)?;
        let control = node.control();
        let users = TENANTS.iter().map(|plan| Some(control.user(plan.login)?.id)).collect::<Option<_>>()?;
        Some(Self {
            history,
            ids,
            users,
            regions,
            power_cuts: world.power_cuts.clone(),
            crashes: world.crashes.clone(),
        })
    }

    /// Returns the request id in the change of an operation: a hash of the user and the idempotency key.
    pub fn request_id(&self, op: &ClientOp) -> String {
        let user = self.users[op.tenant].get().to_be_bytes();
        blake3::hash(&[user.as_slice(), op.idempotency_key().as_bytes()].concat()).to_hex().to_string()
    }
}
