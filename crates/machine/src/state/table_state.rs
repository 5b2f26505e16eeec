//! The state that a partition keeps beside its records: indexes, copies in progress, and fences.

use crate::command::{Deferral, TableConstraints};
use crate::keys;
use crate::view::{StateView, decode_row};
use model::FieldId;
use model::{FieldHistories, Hlc, Index, Record, TableId, TenantId};
use serde::{Deserialize, Serialize};
use std::io;

/// The progress of a copy, stored with the table that is copied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableCopyProgress {
    /// The new table.
    pub to: TableId,
    /// The last record that was copied; empty at the beginning.
    pub after: String,
    /// Whether the copy is finished.
    pub is_complete: bool,
    /// The number of records that were copied.
    pub count: u64,
}

/// An index as it is stored with a group's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexState {
    pub index: Index,
    pub phase: IndexPhase,
}

/// The state that a region keeps for a table beside its records, in one row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableState {
    pub indexes: Vec<IndexState>,
    /// The number of days for which earlier versions of records are kept; 0 for none.
    pub history_days: u16,
    /// The fields whose type or merge rule was changed.
    pub evolved: FieldHistories,
    /// The copy of the table that is being made, in the tenant's home region.
    pub copy_progress: Option<TableCopyProgress>,
}

/// The progress of an index: `Building`, then `Ready`; `Dropped` from either. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexPhase {
    /// Existing records are being indexed, and are done up to this key. New writes are indexed at once.
    Building(String),
    /// All records are indexed.
    Ready,
    /// The table does not have it any more, and its entries are being removed.
    Dropped,
}

/// Reads the derived state of a table.
pub(crate) fn load_table_state(view: &StateView, tenant: TenantId, table: TableId) -> io::Result<TableState> {
    let row = view.get(keys::AUXILIARY, &keys::table_state(tenant, table))?;
    Ok(row.as_deref().map(decode_row).transpose()?.unwrap_or_default())
}

/// The table id under which the fences of a whole tenant are stored. No table has this id.
pub(crate) const WHOLE_TENANT: TableId = TableId::new(0);

/// The fences of a table in this region: thresholds below which writes are deferred (see [`crate::retention::fence`]).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TableFences {
    /// The version of the table from which its indexes were last defined.
    pub(crate) defined: u32,
    /// Writes that were built from an older version of the table are deferred.
    pub(crate) constraints: u32,
    /// Writes of records that were last changed before this time are deferred.
    pub(crate) expiry: Hlc,
    /// For [`WHOLE_TENANT`]: whether the tenant has a row of [`crate::regions::residence`]. It spares each write a
    /// lookup.
    #[serde(skip)]
    pub(crate) has_presence: bool,
    /// Writes are deferred for records whose time in this field is before this timestamp. Stored last, and only if it
    /// is set.
    #[serde(skip)]
    pub(crate) due: Option<(FieldId, Hlc)>,
    /// The value of [`keys::last_field`]. It spares each write a lookup.
    #[serde(skip)]
    pub(crate) last_field: Option<FieldId>,
}

impl TableFences {
    /// Returns why a change of a record has to wait, if it has to.
    pub(crate) fn deferral(self, constraints: &TableConstraints, old: Option<&Record>) -> Option<Deferral> {
        if constraints.version < self.constraints {
            return Some(Deferral::Outdated);
        }
        // A legal hold or a longer retention period may have ended the expiry without lifting its fence.
        let before = self.expiry.min(constraints.expires_before);
        old.filter(|old| before > Hlc::ZERO && old.exists() && old.written_at() < before).map(|_| Deferral::Expiring)
    }
}
