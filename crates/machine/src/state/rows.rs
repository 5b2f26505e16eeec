//! The rows outside `meta` that move with a partition. Audit logs, events and leases stay in their group.
//!
//! Invariant: every kind of row whose key starts with a tenant or a partition is listed here, so a move leaves none
//! behind. A test compares these lists with [`crate::kinds`].

use crate::keys::{self, CHANGE, CONFLICT, DATA, DUTY, IDEMPOTENCY};
use model::{PartitionId, TenantId};
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use storage::{Keyspace, StateStore};

/// A keyspace and a key prefix.
type Section = (Keyspace, &'static [u8]);

/// The first key, and the one after the last.
pub(crate) type Range = (Keyspace, Vec<u8>, Vec<u8>);

/// The rows in whose keys a tenant follows the prefix.
const OF_TENANT: [Section; 9] = [
    (DATA, b""),
    (IDEMPOTENCY, b""),
    (CONFLICT, b""),
    (DUTY, b"h"),
    (DUTY, b"s"),
    (DUTY, b"v"),
    (DUTY, b"w"),
    (DUTY, b"x"),
    (DUTY, b"y"),
];

/// The rows in whose keys a partition follows the prefix.
const OF_PARTITION: [Section; 2] = [(CHANGE, b""), (DUTY, b"f")];

/// The rows of erasures. Their keys name no tenant, so each move copies all of them, and none deletes them.
const SHARED: [Section; 2] = [(DUTY, b"z"), (DUTY, b"Z")];

/// The tenant or partition with which a row moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    Tenant(TenantId),
    Partition(PartitionId),
    Shared,
}

impl Owner {
    /// Returns the partition; `None` for a shared row.
    pub(crate) fn partition(self, partitions: u16) -> Option<PartitionId> {
        match self {
            Self::Tenant(tenant) => Some(tenant.partition(partitions)),
            Self::Partition(partition) => Some(partition),
            Self::Shared => None,
        }
    }

    pub(crate) fn moves_with(self, partition: PartitionId, partitions: u16) -> bool {
        self.partition(partitions).is_none_or(|own| own == partition)
    }
}

/// Returns the owner of a row; `None` if the row does not move.
pub(crate) fn owner_of(keyspace: Keyspace, key: &[u8]) -> Option<Owner> {
    let rest = |sections: &[Section]| {
        sections.iter().filter(|(of, _)| *of == keyspace).find_map(|(_, prefix)| key.strip_prefix(*prefix))
    };
    if let Some(rest) = rest(&OF_TENANT) {
        return Some(Owner::Tenant(TenantId::new(u64::from_be_bytes(*rest.first_chunk()?))));
    }
    if let Some(rest) = rest(&OF_PARTITION) {
        return Some(Owner::Partition(PartitionId::new(u16::from_be_bytes(*rest.first_chunk()?))));
    }
    rest(&SHARED).map(|_| Owner::Shared)
}

/// Returns the range of the keys that begin with a section's prefix and an id.
fn range((keyspace, prefix): Section, id: &[u8]) -> Range {
    let from = [prefix, id].concat();
    let to = model::index::prefix_end(from.clone()).expect("an id is never the maximum of its type");
    (keyspace, from, to)
}

pub(crate) fn of_tenant(tenant: TenantId) -> impl Iterator<Item = Range> {
    OF_TENANT.into_iter().map(move |section| range(section, &tenant.get().to_be_bytes()))
}

pub(crate) fn of_partition(partition: PartitionId) -> impl Iterator<Item = Range> {
    OF_PARTITION.into_iter().map(move |section| range(section, &partition.get().to_be_bytes()))
}

pub(crate) fn shared() -> impl Iterator<Item = Range> {
    SHARED.into_iter().map(|section| range(section, &[]))
}

/// Returns the range of the convergence hashes, which each group computes from its own records.
pub(crate) fn buckets(partition: PartitionId) -> Range {
    range((keys::BUCKET, b""), &partition.get().to_be_bytes())
}

/// Returns the ranges in which a store has rows of a partition's tenants. It reads one row for each of them.
pub(crate) fn of_tenants_in(space: &dyn StateStore, partition: PartitionId, partitions: u16) -> io::Result<Vec<Range>> {
    let is_own = |id: &u64| TenantId::new(*id).partition(partitions) == partition;
    let mut found = Vec::new();
    for section @ (keyspace, prefix) in OF_TENANT {
        let mut tenants = BTreeSet::new();
        let mut next = 0;
        let end = model::index::prefix_end(prefix.to_vec());
        while let Some(candidate) = (next..u64::MAX).find(is_own) {
            let from = [prefix, &candidate.to_be_bytes()[..]].concat();
            let to = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let first = space.scan(keyspace, Bound::Included(&from), to, false, 1)?.pop();
            let Some(Owner::Tenant(tenant)) = first.and_then(|(key, _)| owner_of(keyspace, &key)) else { break };
            tenants.extend(Some(tenant.get()).filter(is_own));
            next = tenant.get().saturating_add(1);
        }
        found.extend(tenants.into_iter().map(|tenant| range(section, &tenant.to_be_bytes())));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_row_moves_or_is_known_to_stay() {
        let staying = crate::kinds::OF_DATA.iter().filter(|(keyspace, prefix, ..)| {
            ![keys::META, keys::EVENT, keys::BUCKET].contains(keyspace)
                && owner_of(*keyspace, &[*prefix, &[0; 8][..]].concat()).is_none()
        });
        // Those of leased tasks and of received events, the index of listens, and the chunks of an import.
        assert_eq!(staying.map(|kind| kind.1[0]).collect::<BTreeSet<u8>>(), BTreeSet::from(*b"adiklpru"));
    }
}
