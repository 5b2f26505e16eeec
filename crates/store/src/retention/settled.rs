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
pub(super) struct Settled {
    partitions: u16,
    members: BTreeSet<PartitionId>,
}

impl Settled {
    pub(super) fn of(node: &Node, data: &DataGroup) -> Self {
        let topology = node.topology();
        let partitions = node.partitioning.partitions;
        let filling = topology.residences.iter().filter(|(_, residence)| !residence.filling.is_empty());
        let mut copied = data.machine.moving_partitions();
        copied.extend(filling.map(|(tenant, _)| node.tenant_partition(*tenant)));
        let is_settled = |partition: &PartitionId| data.machine.owns(*partition) && !copied.contains(partition);
        Self { partitions, members: (0..partitions).map(PartitionId::new).filter(is_settled).collect() }
    }

    pub(super) fn has(&self, partition: PartitionId) -> bool {
        self.members.contains(&partition)
    }

    pub(super) fn has_tenant(&self, tenant: TenantId) -> bool {
        self.has(tenant.partition(self.partitions))
    }
}
