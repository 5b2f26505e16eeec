//! Rolls the model of a tenant back after a restore.
//!
//! Invariant: a rewind keeps every write that was acknowledged before the restore window, and undoes every write that
//! was sent after it. It never undoes an erasure.

use super::state::TenantModel;
use super::table::{ConstraintState, DiscardState};
use serde_json::Value;
use std::time::Duration;

/// The model's view of a tenant's tables at one time.
#[derive(Clone, Debug)]
pub struct CatalogSnapshot(Vec<TableState>);

#[derive(Clone, Debug)]
struct TableState {
    view: Value,
    last_change_base: u64,
    constraint: ConstraintState,
    discard_state: DiscardState,
    retired_fields: Vec<String>,
}

/// The span that contains a restore's point in time by any node's clock, with the tables at both ends. Writes before it
/// survive the restore, those after it are undone, and those within it may be either.
#[derive(Clone, Debug)]
pub struct RestoreWindow {
    pub from: (Duration, CatalogSnapshot),
    pub to: (Duration, CatalogSnapshot),
}

/// The description that a table must have after a restore.
pub struct ExpectedTable {
    pub table: usize,
    /// The oldest description that it may have.
    pub view: Value,
    /// Whether no change of it was under way.
    pub is_exact: bool,
}

impl TenantModel {
    pub fn snapshot_catalog(&self) -> CatalogSnapshot {
        let tables = self.tables.iter().map(|table| TableState {
            view: table.view.clone(),
            last_change_base: table.last_change_base,
            constraint: table.constraint,
            discard_state: table.discard_state,
            retired_fields: table.retired_fields.clone(),
        });
        CatalogSnapshot(tables.collect())
    }

    /// Rolls the model back to a restore's point in time. Returns the tables that must exist afterwards.
    pub fn rewind(&mut self, window: &RestoreWindow) -> Vec<ExpectedTable> {
        let RestoreWindow { from: (from, before), to: (to, after) } = window;
        let mut expected = Vec::new();
        self.loss_count += 1;
        self.applied.clear();
        self.shown_writes.clear();
        self.recordings.rewind(*from, *to);
        for (id, write) in self.writes.iter_mut().enumerate() {
            if write.is_refused || self.erasures.iter().any(|erasure| erasure.write == id) {
                continue;
            }
            // A write sent after the window is undone. One not acknowledged before the window may or may not survive.
            write.is_refused = write.sent_at > *to;
            write.is_undone = write.sent_at > *to;
            write.acknowledged_at.take_if(|acknowledged| *acknowledged >= *from);
            write.may_be_lost |= write.acknowledged_at.is_none();
        }
        // A legal hold that was in force at that time is in force again.
        self.legal_holds.retain(|(placed, _)| placed < from);
        for (_, ended) in &mut self.legal_holds {
            *ended = ended.filter(|ended| ended <= to);
        }
        // A table is checked further only if it was certainly present at both ends of the window, with no drop between.
        for (index, table) in self.tables.iter_mut().enumerate() {
            let states = before.0.get(index).zip(after.0.get(index));
            let states = states.filter(|(before, after)| {
                before.discard_state == after.discard_state && !before.discard_state.may_be_discarded
            });
            table.node_versions.clear();
            table.discard_state.may_be_discarded = states.is_none();
            table.discard_state.discard_count += u64::from(states.is_none());
            let Some((before, after)) = states else { continue };
            table.constraint =
                if before.constraint == after.constraint { after.constraint } else { ConstraintState::Requested };
            table.view = before.view.clone();
            table.last_change_base = 0;
            table.retired_fields = after.retired_fields.clone();
            expected.push(ExpectedTable {
                table: index,
                view: before.view.clone(),
                // `last_change_base` is the highest version on which a change was requested.
                is_exact: after.last_change_base < table.version(),
            });
        }
        expected
    }

    /// Returns whether a write that a restore has undone gave a record this tag.
    pub fn is_undone_tag(&self, table: usize, key: &str, tag: &str) -> bool {
        let entries = self.tables[table].records.get(key).into_iter().flatten();
        entries.filter(|entry| self.writes[entry.write].is_undone).any(|entry| match &entry.change {
            super::RecordChange::Put(fields) | super::RecordChange::Patch(fields) => {
                matches!(fields.get("tag"), Some(super::FieldEffect::Set(value)) if value == tag)
            }
            super::RecordChange::Delete => false,
        })
    }
}
