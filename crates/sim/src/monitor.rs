//! Observes the messages and writes of all nodes while the topology changes, and withholds the messages of some groups
//! from some nodes.
//!
//! Invariant: all nodes store the same change under a partition, origin and sequence number, wherever the partition
//! moves.

use crate::conditions::LinkConditions;
use crate::trace::Trace;
use model::codec::decode;
use model::{GroupId, NodeId, Origin, PartitionId};
use parking_lot::Mutex;
use replication::{Change, Digest};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::Instant;

/// The position of a region, and the name of a tenant.
pub type TenantInRegion = (usize, &'static str);

/// The messages that a node has sent and received.
#[derive(Clone, Copy, Debug, Default)]
pub struct TrafficCounters {
    pub messages: u64,
    pub bytes: u64,
}

pub struct ClusterMonitor {
    conditions: Arc<LinkConditions>,
    trace: Arc<Trace>,
    pub traffic: Mutex<BTreeMap<NodeId, TrafficCounters>>,
    /// The times from which a tenant's values must not be sent to a region.
    pub forbidden_since: Mutex<BTreeMap<TenantInRegion, Instant>>,
    /// A sender and a receiver of such values. The caller checks them again, because the list above may have been
    /// outdated.
    pub suspect_messages: Mutex<BTreeMap<TenantInRegion, (NodeId, NodeId)>>,
    /// The replicas that get no messages of their groups.
    pub withheld: Mutex<BTreeSet<(NodeId, GroupId)>>,
    /// The hash of each change that any node has stored, with the first such node.
    chains: Mutex<BTreeMap<(PartitionId, Origin, u64), (Digest, NodeId)>>,
}

impl ClusterMonitor {
    pub fn new(conditions: Arc<LinkConditions>, trace: Arc<Trace>) -> Self {
        Self {
            conditions,
            trace,
            traffic: Mutex::default(),
            forbidden_since: Mutex::default(),
            suspect_messages: Mutex::default(),
            withheld: Mutex::default(),
            chains: Mutex::default(),
        }
    }

    /// Counts a message, and looks for tenants' values in it if it crosses regions.
    pub fn record_message(&self, from: NodeId, to: NodeId, bytes: &[u8]) {
        for node in [from, to] {
            let mut counters = self.traffic.lock();
            let traffic = counters.entry(node).or_default();
            traffic.messages += 1;
            traffic.bytes += bytes.len() as u64;
        }
        let region = self.conditions.region_of(to);
        if region == self.conditions.region_of(from) {
            return;
        }
        for (placement, since) in self.forbidden_since.lock().iter() {
            if placement.0 == region && *since <= Instant::now() && contains_tenant_value(placement.1, bytes) {
                self.suspect_messages.lock().insert(*placement, (from, to));
            }
        }
    }

    /// Checks a row of a change log: no sequence number is issued twice.
    // Invariant (topology): No sequence number is issued twice, wherever its partition moves.
    pub fn check_sequence_number_is_unique(&self, node: NodeId, row: &[u8]) {
        let Ok(Change { header, chain, .. }) = decode::<Change>(row) else { return };
        let partition = header.partition;
        let origin = header.origin;
        let sequence = header.sequence;
        let (first_chain, first_node) =
            *self.chains.lock().entry((partition, origin, sequence)).or_insert((chain, node));
        if first_chain != chain {
            let change = format!("{partition} {origin} {sequence}");
            self.trace.record_violation(format!(
                "ownership: {first_node} and {node} have stored different changes as {change}"
            ));
        }
    }

    /// Returns whether a node must not get a Raft message.
    pub fn is_withheld(&self, node: NodeId, request: &[u8]) -> bool {
        let withheld = self.withheld.lock();
        !withheld.is_empty() && consensus::peek_group(request).is_some_and(|group| withheld.contains(&(node, group)))
    }
}

/// Returns whether bytes have a value that the workload wrote for a tenant: its name and `~`.
pub fn contains_tenant_value(tenant: &str, bytes: &[u8]) -> bool {
    bytes.windows(tenant.len() + 1).any(|window| window[tenant.len()] == b'~' && window.starts_with(tenant.as_bytes()))
}
