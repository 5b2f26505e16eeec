//! The rows outside `meta` that move with a partition. Audit logs, events and leases stay in their group.
//!
//! Invariant: every kind of row whose key starts with a tenant or a partition is listed here, so a move leaves none
//! behind. A test compares these lists with [`crate::kinds`].

use crate::keys::{self, AUXILIARY, CHANGE, CONFLICT, DATA, IDEMPOTENCY};
use model::{PartitionId, TenantId};
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use storage::{Keyspace, StateStore};

/// A keyspace and a key prefix.
type KeySection = (Keyspace, &'static [u8]);

/// The first key, and the one after the last.
pub(crate) type RowRange = (Keyspace, Vec<u8>, Vec<u8>);

/// The rows in whose keys a tenant follows the prefix.
const TENANT_SECTIONS: [KeySection; 9] = [
    (DATA, b""),
    (IDEMPOTENCY, b""),
    (CONFLICT, b""),
    (AUXILIARY, b"h"),
    (AUXILIARY, b"s"),
    (AUXILIARY, b"v"),
    (AUXILIARY, b"w"),
    (AUXILIARY, b"x"),
    (AUXILIARY, b"y"),
];

/// The rows in whose keys a partition follows the prefix.
const PARTITION_SECTIONS: [KeySection; 2] = [(CHANGE, b""), (AUXILIARY, b"f")];

/// The rows of erasures. Their keys name no tenant, so each move copies all of them, and none deletes them.
const SHARED_SECTIONS: [KeySection; 2] = [(AUXILIARY, b"z"), (AUXILIARY, b"Z")];

/// The tenant or partition with which a row moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowOwner {
    Tenant(TenantId),
    Partition(PartitionId),
    Shared,
}

impl RowOwner {
    /// Returns the partition; `None` for a shared row.
    pub(crate) fn partition(self, partitions: u16) -> Option<PartitionId> {
        match self {
            Self::Tenant(tenant) => Some(tenant.partition(partitions)),
            Self::Partition(partition) => Some(partition),
            Self::Shared => None,
        }
    }

    pub(crate) fn moves_with(self, partition: PartitionId, partitions: u16) -> bool {
        self.partition(partitions).is_none_or(|owning| owning == partition)
    }
}

/// Returns the owner of a row; `None` if the row does not move.
pub(crate) fn row_owner(keyspace: Keyspace, key: &[u8]) -> Option<RowOwner> {
    let rest = |sections: &[KeySection]| {
        sections
            .iter()
            .filter(|(section_keyspace, _)| *section_keyspace == keyspace)
            .find_map(|(_, prefix)| key.strip_prefix(*prefix))
    };
    if let Some(rest) = rest(&TENANT_SECTIONS) {
        return Some(RowOwner::Tenant(TenantId::new(u64::from_be_bytes(*rest.first_chunk()?))));
    }
    if let Some(rest) = rest(&PARTITION_SECTIONS) {
        return Some(RowOwner::Partition(PartitionId::new(u16::from_be_bytes(*rest.first_chunk()?))));
    }
    rest(&SHARED_SECTIONS).map(|_| RowOwner::Shared)
}

/// Returns the range of the keys that begin with a section's prefix and an id.
fn prefix_range((keyspace, prefix): KeySection, id: &[u8]) -> RowRange {
    let from = [prefix, id].concat();
    let to = model::index::prefix_end(from.clone()).expect("an id is never the maximum of its type");
    (keyspace, from, to)
}

pub(crate) fn tenant_ranges(tenant: TenantId) -> impl Iterator<Item = RowRange> {
    TENANT_SECTIONS.into_iter().map(move |section| prefix_range(section, &tenant.get().to_be_bytes()))
}

pub(crate) fn partition_ranges(partition: PartitionId) -> impl Iterator<Item = RowRange> {
    PARTITION_SECTIONS.into_iter().map(move |section| prefix_range(section, &partition.get().to_be_bytes()))
}

pub(crate) fn shared_ranges() -> impl Iterator<Item = RowRange> {
    SHARED_SECTIONS.into_iter().map(|section| prefix_range(section, &[]))
}

/// Returns the range of the convergence hashes, which each group computes from its own records.
pub(crate) fn bucket_range(partition: PartitionId) -> RowRange {
    prefix_range((keys::BUCKET, b""), &partition.get().to_be_bytes())
}

/// Returns the ranges in which a store has rows of a partition's tenants. It reads one row for each of them.
pub(crate) fn occupied_tenant_ranges(
    state_store: &dyn StateStore,
    partition: PartitionId,
    partitions: u16,
) -> io::Result<Vec<RowRange>> {
    let is_in_partition = |id: &u64| TenantId::new(*id).partition(partitions) == partition;
    let mut ranges = Vec::new();
    for section @ (keyspace, prefix) in TENANT_SECTIONS {
        let mut tenants = BTreeSet::new();
        let mut next = 0;
        let end = model::index::prefix_end(prefix.to_vec());
        while let Some(candidate) = (next..u64::MAX).find(is_in_partition) {
            let from = [prefix, &candidate.to_be_bytes()[..]].concat();
            let to = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let first = state_store.scan(keyspace, Bound::Included(&from), to, false, 1)?.pop();
            let Some(RowOwner::Tenant(tenant)) = first.and_then(|(key, _)| row_owner(keyspace, &key)) else { break };
            tenants.extend(Some(tenant.get()).filter(is_in_partition));
            next = tenant.get().saturating_add(1);
        }
        ranges.extend(tenants.into_iter().map(|tenant| prefix_range(section, &tenant.to_be_bytes())));
    }
    Ok(ranges)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_kind_moves_with_partition_or_is_exempt() {
        let staying = crate::kinds::DATA_GROUP_ROWS.iter().filter(|(keyspace, prefix, ..)| {
            ![keys::META, keys::EVENT, keys::BUCKET].contains(keyspace)
                && row_owner(*keyspace, &[*prefix, &[0; 8][..]].concat()).is_none()
        });
        // Those of leased tasks and of received events, the index of listens, and the chunks of an import.
        assert_eq!(staying.map(|kind| kind.1[0]).collect::<BTreeSet<u8>>(), BTreeSet::from(*b"adiklpru"));
    }
}
