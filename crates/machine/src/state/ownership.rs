//! The stored state of ownerships and routes. A group without a row for a partition owns it if `partition mod groups`
//! is its number.
//!
//! Invariant: a command replaces a route only with a later generation, or with another group while the route's
//! generation is 0.

use crate::command::partition::MoveAttempt;
use crate::keys;
use crate::view::decode_row;
use model::codec::encode;
use model::{GroupId, PartitionId, TenantId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use storage::StateStore;

/// The relation of a group to a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    /// The generation of the last completed move to or from this group; 0 before the first.
    pub generation: u64,
    /// The highest attempt to move the partition here that has begun or was aborted.
    pub last_attempt: u64,
    pub stage: OwnershipStage,
}

/// The stage of a group's ownership of a partition. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OwnershipStage {
    /// The group has no rows of the partition.
    Gone,
    /// The group has a partial copy, which nobody may read.
    Importing(ImportProgress),
    /// The group serves the partition.
    Open,
    /// The group has all rows, and neither reads nor changes them until the target has decided.
    Sealed(MoveAttempt),
}

impl OwnershipStage {
    /// Returns whether one command can lead from this stage to another. A target goes from `Gone` over `Importing` to
    /// `Open`, a source from `Open` over `Sealed` to `Gone`, and an abort takes either back.
    pub(crate) const fn may_become(&self, next: &Self) -> bool {
        matches!(
            (self, next),
            (Self::Gone, Self::Gone | Self::Importing(_))
                | (Self::Importing(_), Self::Importing(_) | Self::Open | Self::Gone)
                | (Self::Open, Self::Open | Self::Sealed(_))
                | (Self::Sealed(_), Self::Sealed(_) | Self::Gone | Self::Open)
        )
    }
}

/// The progress of a move in its target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportProgress {
    pub attempt: MoveAttempt,
    /// The epoch of the topology that has asked for the move.
    pub epoch: u64,
    /// The sequence number of the next chunk.
    pub next_sequence: u64,
    /// The tenants of which rows have arrived.
    pub tenants: BTreeSet<TenantId>,
}

/// The place of a partition, as the home group has recorded it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionRoute {
    pub group: GroupId,
    /// The generation of that group's ownership; 0 also if a restore has left the route in doubt.
    pub generation: u64,
    /// The other groups that have had the partition, and so have entries of its audit log.
    pub former: BTreeSet<GroupId>,
}

impl PartitionRoute {
    /// Returns whether the claim of a group that has the partition in this generation replaces the route.
    pub fn is_superseded_by(&self, group: GroupId, generation: u64) -> bool {
        generation > self.generation || self.generation == 0 && group != self.group
    }
}

impl Ownership {
    /// Returns the ownership as a backup has it: without an import.
    pub(crate) fn without_import(&self) -> Self {
        match self.stage {
            OwnershipStage::Importing(_) => Self { stage: OwnershipStage::Gone, ..*self },
            _ => self.clone(),
        }
    }
}

/// The rows of ownerships and routes of one group.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnershipTable {
    pub(crate) rows: BTreeMap<PartitionId, Ownership>,
    pub(crate) routes: BTreeMap<PartitionId, PartitionRoute>,
}

impl OwnershipTable {
    pub(crate) fn load(state_store: &dyn StateStore) -> io::Result<Self> {
        let mut ownerships = Self::default();
        for make_key in [keys::route, keys::ownership] {
            let from = make_key(PartitionId::new(0));
            let to = make_key(PartitionId::new(u16::MAX));
            let rows = state_store.scan(keys::META, Bound::Included(&from), Bound::Included(&to), false, usize::MAX)?;
            rows.iter().try_for_each(|(key, value)| ownerships.load_row(key, value))?;
        }
        Ok(ownerships)
    }

    pub(crate) fn is_table_key(key: &[u8]) -> bool {
        keys::parse_ownership(key).or(keys::parse_route(key)).is_some()
    }

    /// Loads a row of `meta`, if it is an ownership or a route.
    pub(crate) fn load_row(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        if let Some(partition) = keys::parse_ownership(key) {
            self.rows.insert(partition, decode_row(value)?);
        } else if let Some(partition) = keys::parse_route(key) {
            self.routes.insert(partition, decode_row(value)?);
        }
        Ok(())
    }

    pub(crate) fn ownership(&self, partition: PartitionId, group: GroupId, groups: u16) -> Ownership {
        self.rows.get(&partition).cloned().unwrap_or_else(|| {
            let stage = if partition.group(groups) == group { OwnershipStage::Open } else { OwnershipStage::Gone };
            Ownership { generation: 0, last_attempt: 0, stage }
        })
    }

    pub(crate) fn route(&self, partition: PartitionId, groups: u16) -> PartitionRoute {
        let initial = || PartitionRoute { group: partition.group(groups), generation: 0, former: BTreeSet::new() };
        self.routes.get(&partition).cloned().unwrap_or_else(initial)
    }

    /// Returns whether a row says that a partition is not open.
    pub(crate) fn is_closed(&self, partition: PartitionId) -> bool {
        self.rows.get(&partition).is_some_and(|ownership| ownership.stage != OwnershipStage::Open)
    }

    pub(crate) fn imports(&self) -> impl Iterator<Item = &ImportProgress> {
        self.rows.values().filter_map(|ownership| match &ownership.stage {
            OwnershipStage::Importing(import) => Some(import),
            _ => None,
        })
    }

    /// Returns the encoded ownerships and routes that a backup must have. Imports and aborted attempts add none.
    pub(crate) fn backup_facts(&self) -> Vec<Vec<u8>> {
        let is_relevant =
            |ownership: &Ownership| ownership.generation > 0 || matches!(ownership.stage, OwnershipStage::Sealed(_));
        let rows = self.rows.iter().filter(|(_, ownership)| is_relevant(ownership));
        let rows = rows.map(|(id, ownership)| encode(&(id, ownership.generation, ownership.without_import().stage)));
        rows.chain(self.routes.iter().map(|route| encode(&route))).collect()
    }
}
