//! The data that the checks read after a run: the clients' history and the state of each region.

use crate::history::Op;
use crate::setup::{CALLS, TENANTS};
use crate::world::World;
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
pub type Findings = Vec<String>;

/// The ids of a workload tenant and its tables.
#[derive(Clone, Copy, Debug)]
pub struct Ids {
    pub tenant: TenantId,
    pub calls: TableId,
}

/// The state of a region, read from one of its nodes. All of its nodes hold the same.
pub struct RegionState {
    pub region: usize,
    pub node: Arc<Node>,
    /// Every change that the region has applied, in order of stamps: also those that it has removed from its log, and
    /// those that it got with a snapshot.
    pub changes: Vec<Change>,
}

/// The input of all checks.
pub struct Evidence {
    pub history: Vec<Op>,
    pub ids: Vec<Ids>,
    /// The user who works with each tenant's data.
    pub users: Vec<UserId>,
    pub regions: Vec<RegionState>,
    /// The region and the time of each power cut, in virtual microseconds.
    pub power_cuts: Vec<(usize, u64)>,
    /// The same for each crash of a node.
    pub crashes: Vec<(usize, u64)>,
}

/// Returns every row of a keyspace.
pub fn rows(space: &dyn StateStore, keyspace: Keyspace) -> Vec<(Vec<u8>, Vec<u8>)> {
    space.scan(keyspace, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap_or_default()
}

/// Returns the ids of the workload's tenants, or none before all exist.
pub(super) fn ids(node: &Node) -> Option<Vec<Ids>> {
    let control = node.control();
    let of = |name: &str| {
        let tenant = control.tenant(name)?;
        Some(Ids { tenant: tenant.id, calls: tenant.table(CALLS)?.id })
    };
    TENANTS.iter().map(|plan| of(plan.name)).collect()
}

pub(super) type Log = BTreeMap<Vec<u8>, Change>;

/// Returns every change of a region that is or was in its log, by key.
pub(super) fn log(world: &World, region: usize, node: &Node) -> Log {
    let spaces = node.data_groups.values().map(|data| data.machine.read_store());
    let here = spaces.flat_map(|space: Arc<dyn StateStore>| rows(&*space, keys::CHANGE));
    let removed = world.removed[region].lock().clone();
    let all = removed.into_iter().chain(here);
    all.filter_map(|(key, value)| Some((key, decode::<Change>(&value).ok()?))).collect()
}

/// Returns every change that a node has applied, in order of stamps: those of its region's log, and those of `removed`
/// that its version vectors cover, which came with a snapshot.
pub(super) fn changes(node: &Node, own: &Log, removed: &Log) -> Vec<Change> {
    let is_applied = |change: &&Change| {
        let header = &change.header;
        let vector = node.tenant_group(header.tenant).machine.vector(header.partition);
        vector.get(header.origin) >= header.sequence
    };
    let joined = removed.iter().filter(|(key, _)| !own.contains_key(*key)).map(|(_, change)| change).filter(is_applied);
    let mut all: Vec<Change> = own.values().chain(joined).cloned().collect();
    all.sort_by_key(|change| change.header.stamp());
    all
}

/// Returns whether any region has removed a change from its log.
pub(super) fn is_removed(world: &World, key: &[u8]) -> bool {
    world.removed.iter().any(|removed| removed.lock().contains_key(key))
}

impl Evidence {
    /// Reads the current state; none if a region has no running node.
    pub fn gather(world: &World, history: Vec<Op>) -> Option<Self> {
        let mut regions = Vec::new();
        let nodes = (0..crate::setup::REGIONS.len()).map(|region| world.node_in(region)).collect::<Option<Vec<_>>>()?;
        let logs: Vec<Log> = nodes.iter().enumerate().map(|(region, node)| log(world, region, node)).collect();
        // Merge the logs of all regions. A copy of a change that has its content wins over one that is withheld.
        let mut all = Log::new();
        for (key, change) in logs.iter().flatten() {
            if change.body().is_some() || !all.contains_key(key) {
                all.insert(key.clone(), change.clone());
            }
        }
        for (region, node) in nodes.into_iter().enumerate() {
            // A change that was not removed must be there: only the removed ones are taken from other regions.
            let gone: Log =
                all.iter().filter(|(key, _)| is_removed(world, key)).map(|(k, c)| (k.clone(), c.clone())).collect();
            let changes = changes(&node, &logs[region], &gone);
            regions.push(RegionState { region, node, changes });
        }
        let node = world.any_node()?;
        let ids = ids(&node)?;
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
    pub fn request_id(&self, op: &Op) -> String {
        let user = self.users[op.tenant].get().to_be_bytes();
        blake3::hash(&[user.as_slice(), op.idempotency().as_bytes()].concat()).to_hex().to_string()
    }
}
