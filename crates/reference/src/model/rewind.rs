//! Rolls the model of a tenant back after a restore.
//!
//! Invariant: a rewind keeps every write that was acknowledged before the restore window, and undoes every write that
//! was sent after it. It never undoes an erasure.

use super::state::Model;
use super::table::{Constraint, Presence};
use serde_json::Value;
use std::time::Duration;

/// The model's view of a tenant's tables at one time.
#[derive(Clone, Debug)]
pub struct Catalog(Vec<TableState>);

#[derive(Clone, Debug)]
struct TableState {
    view: Value,
    changed_from: u64,
    constraint: Constraint,
    presence: Presence,
    retired: Vec<String>,
}

/// The span that contains a restore's point in time by any node's clock, with the tables at both ends. Writes before it
/// survive the restore, those after it are undone, and those within it may be either.
#[derive(Clone, Debug)]
pub struct Window {
    pub from: (Duration, Catalog),
    pub to: (Duration, Catalog),
}

/// The description that a table must have after a restore.
pub struct Expected {
    pub table: usize,
    /// The oldest description that it may have.
    pub view: Value,
    /// Whether no change of it was under way.
    pub is_exact: bool,
}

impl Model {
    pub fn catalog(&self) -> Catalog {
        let tables = self.tables.iter().map(|table| TableState {
            view: table.view.clone(),
            changed_from: table.changed_from,
            constraint: table.constraint,
            presence: table.presence,
            retired: table.retired.clone(),
        });
        Catalog(tables.collect())
    }

    /// Rolls the model back to a restore's point in time. Returns the tables that must exist afterwards.
    pub fn rewind(&mut self, window: &Window) -> Vec<Expected> {
        let Window { from: (from, before), to: (to, after) } = window;
        let mut expected = Vec::new();
        self.losses += 1;
        self.applied.clear();
        self.shown.clear();
        self.recordings.rewind(*from, *to);
        for (id, write) in self.writes.iter_mut().enumerate() {
            if write.is_refused || self.erasures.iter().any(|erasure| erasure.write == id) {
                continue;
            }
            // A write sent after the window is undone. One not acknowledged before the window may or may not survive.
            write.is_refused = write.sent > *to;
            write.is_undone = write.sent > *to;
            write.acknowledged.take_if(|at| *at >= *from);
            write.may_be_lost |= write.acknowledged.is_none();
        }
        // A legal hold that was in force at that time is in force again.
        self.holds.retain(|(placed, _)| placed < from);
        for (_, ended) in &mut self.holds {
            *ended = ended.filter(|ended| ended <= to);
        }
        // A table is checked further only if it was certainly present at both ends of the window, with no drop between.
        for (index, table) in self.tables.iter_mut().enumerate() {
            let known = before.0.get(index).zip(after.0.get(index));
            let known =
                known.filter(|(before, after)| before.presence == after.presence && !before.presence.is_in_doubt);
            table.versions.clear();
            table.presence.is_in_doubt = known.is_none();
            table.presence.discards += u64::from(known.is_none());
            let Some((before, after)) = known else { continue };
            table.constraint =
                if before.constraint == after.constraint { after.constraint } else { Constraint::Requested };
            table.view = before.view.clone();
            table.changed_from = 0;
            table.retired = after.retired.clone();
            expected.push(Expected {
                table: index,
                view: before.view.clone(),
                // `changed_from` is the highest version on which a change was requested.
                is_exact: after.changed_from < table.version(),
            });
        }
        expected
    }

    /// Returns whether a write that a restore has undone gave a record this tag.
    pub fn had_tag(&self, table: usize, key: &str, tag: &str) -> bool {
        let entries = self.tables[table].records.get(key).into_iter().flatten();
        entries.filter(|entry| self.writes[entry.write].is_undone).any(|entry| match &entry.change {
            super::Change::Put(fields) | super::Change::Patch(fields) => {
                matches!(fields.get("tag"), Some(super::Effect::Set(value)) if value == tag)
            }
            super::Change::Delete => false,
        })
    }
}
