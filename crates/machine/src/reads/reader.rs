//! Reads of one request, all from one snapshot of storage.
//!
//! Invariant: a reader never sees a later write, and never uses the machine's values in memory, which may be newer.

use crate::command::snapshot::Positions;
use crate::data::DataMachine;
use crate::defects;
use crate::keys;
use crate::state::table_state::{IndexState, load_table_state};
use crate::view::{StateView, decode_row};
use model::{Origin, PartitionId, RegionId, TableId, TenantId, VersionVector};
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::StateStore;

/// A snapshot of a partition. The engine keeps replaced rows for it, so it must not live while its request waits.
pub struct PartitionReader {
    pub(crate) state_store: Arc<dyn StateStore>,
    pub(crate) partition: PartitionId,
    /// The last applied change of each origin.
    pub(crate) positions: Positions,
    /// Set only by [`defects::GAP_IGNORED`].
    pub(crate) ignores_gaps: bool,
    /// Set only by [`defects::MERGED_TWICE`].
    pub(crate) repeats_records: bool,
    /// Set only by [`defects::PAGE_TORN`].
    pauses: bool,
}

impl DataMachine {
    /// Returns a partition as it is now. The error is of the kind [`MOVED`](crate::partitions::MOVED) unless it is
    /// open.
    pub fn reader(&self, partition: PartitionId) -> io::Result<PartitionReader> {
        let state_store = if self.has_defect(defects::PAGE_TORN) {
            Arc::clone(&self.state_store)
        } else {
            self.state_store.snapshot()?
        };
        self.require_open(&*state_store, partition)?;
        // With 0 and `u16::MAX`, these are the keys of the lowest and the highest origin.
        let key = |number| keys::chain_head(partition, Origin::new(RegionId::new(number), number));
        let from = key(0);
        let to = key(u16::MAX);
        let rows = state_store.scan(keys::META, Bound::Included(&from), Bound::Included(&to), false, usize::MAX)?;
        let rows = rows.iter().filter_map(|(key, row)| Some((keys::parse_chain_head(key)?.1, row)));
        let positions = rows.map(|(origin, row)| Ok((origin, decode_row(row)?))).collect::<io::Result<Positions>>()?;
        let ignores_gaps = self.has_defect(defects::GAP_IGNORED);
        let repeats_records = self.has_defect(defects::MERGED_TWICE);
        Ok(PartitionReader {
            state_store,
            partition,
            positions,
            ignores_gaps,
            repeats_records,
            pauses: self.has_defect(defects::PAGE_TORN),
        })
    }
}

impl PartitionReader {
    /// The changes that had been applied.
    pub fn vector(&self) -> VersionVector {
        self.positions.iter().map(|(origin, position)| (*origin, position.sequence)).collect()
    }

    pub fn indexes(&self, tenant: TenantId, table: TableId) -> io::Result<Vec<IndexState>> {
        Ok(load_table_state(&self.view(), tenant, table)?.indexes)
    }

    pub(crate) fn view(&self) -> StateView {
        StateView::new(Arc::clone(&self.state_store)).with_pauses(self.pauses)
    }
}
