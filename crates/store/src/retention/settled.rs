//! Finds the partitions from which a group may purge.
//!
//! A group also stores hidden rows of partitions that move in or out. And a copy, to another group or of a tenant to
//! another region, follows the change log, so it would keep rows that are purged at its source meanwhile.
//!
//! Invariant: a partition counts as settled only while the group owns it and no copy of it is being made.

use model::{PartitionId, TenantId};
use replica::{DataGroup, Node};
use std::collections::BTreeSet;

/// The partitions that a group serves, and of which no copy is being made.
pub(super) struct SettledPartitions {
    partition_count: u16,
    settled: BTreeSet<PartitionId>,
}

impl SettledPartitions {
    pub(super) fn capture(node: &Node, data: &DataGroup) -> Self {
        let topology = node.topology();
        let partition_count = node.partitioning.partitions;
        let filling = topology.residences.iter().filter(|(_, residence)| !residence.filling.is_empty());
        let mut being_copied = data.machine.moving_partitions();
        being_copied.extend(filling.map(|(tenant, _)| node.tenant_partition(*tenant)));
        let is_settled = |partition: &PartitionId| data.machine.owns(*partition) && !being_copied.contains(partition);
        Self { partition_count, settled: (0..partition_count).map(PartitionId::new).filter(is_settled).collect() }
    }

    pub(super) fn contains(&self, partition: PartitionId) -> bool {
        self.settled.contains(&partition)
    }

    pub(super) fn contains_tenant(&self, tenant: TenantId) -> bool {
        self.contains(tenant.partition(self.partition_count))
    }
}
