//! The model of a tenant: its clients' writes, their outcomes, and the writes that each region must have.
//!
//! `state` has the data, `record` the rules for what a read may return, and `rewind` the effect of a restore.
//! `recording` has the versions in buckets, and `filter` the meaning of filters and orders.

mod change;
pub mod filter;
pub mod protection;
pub mod record;
#[cfg(test)]
mod record_tests;
pub mod recording;
pub mod rewind;
mod state;
pub mod table;
pub mod write_set;

pub use state::{Erasure, TenantModel, Write};
pub use table::DiscardState;
pub use write_set::WriteId;

use change::{FieldEffect, RecordChange};
use record::RecordHistory;
use std::time::Duration;
use write_set::WriteSet;

impl TenantModel {
    /// Returns the writes that a linearizable read in a region must see.
    pub fn applied(&self, region: usize) -> WriteSet {
        self.applied.get(&region).cloned().unwrap_or_default()
    }

    pub fn mark_applied(&mut self, region: usize, writes: &WriteSet) {
        self.applied.entry(region).or_default().union_with(writes);
    }

    /// Returns the history of a record for a request that must see the `visible` writes, and gets its response `now`.
    pub fn history<'a>(
        &'a self,
        table: usize,
        key: &'a str,
        visible: &'a WriteSet,
        now: Duration,
    ) -> RecordHistory<'a> {
        RecordHistory::new(self, table, key, visible, now)
    }

    /// Returns whether a legal hold was in force throughout `from..=to`.
    pub fn is_under_legal_hold(&self, from: Duration, to: Duration) -> bool {
        // A hold is the time from which it was certain, and the time at which its end was requested.
        self.legal_holds.iter().any(|(placed, ended)| *placed <= from && ended.is_none_or(|ended| ended >= to))
    }

    /// Records that a region loses all its disks, with the writes that no other region is known to have.
    pub fn lose_region(&mut self, region: usize) {
        // Files replicate after their rows, so after an earlier loss or move no other region is known to have them.
        self.recordings.lose_region(region, self.has_lost_history || self.move_epoch > 1);
        self.loss_count += 1;
        self.has_lost_history = true;
        self.applied.remove(&region);
        self.shown_writes.remove(&region);
        for (id, write) in self.writes.iter_mut().enumerate() {
            let is_elsewhere = write.is_remote || self.applied.values().any(|applied| applied.contains(id));
            write.may_be_lost |= write.region.is_none_or(|write_region| write_region == region) && !is_elsewhere;
        }
        // The region may not have reported its part of an erasure, and does it again.
        for erasure in self.erasures.iter_mut().filter(|erasure| erasure.deleted_at.is_none()) {
            erasure.pending_regions.insert(region);
        }
    }

    pub const fn is_moving(&self) -> bool {
        self.move_epoch % 2 == 1
    }

    /// Records that a move of the tenant starts. A write that is in flight to `home` may reach another region.
    pub fn start_move(&mut self, home: usize) {
        self.move_epoch += 1;
        self.recordings.clear_region_knowledge();
        for write in
            self.writes.iter_mut().filter(|write| write.acknowledged_at.is_none() && write.region == Some(home))
        {
            write.region = None;
            write.predecessors = WriteSet::default();
        }
    }

    /// Records that the move has ended, and that the tenant has left these regions.
    pub fn end_move(&mut self, left_regions: &[usize]) {
        self.move_epoch += 1;
        self.recordings.clear_region_knowledge();
        self.left_regions.extend(left_regions);
        self.applied.retain(|region, _| !left_regions.contains(region));
        self.shown_writes.retain(|region, _| !left_regions.contains(region));
    }

    /// Returns the writes that every region must have once all have caught up.
    pub fn durable_writes(&self) -> WriteSet {
        let writes = self.writes.iter().enumerate();
        writes.filter(|(_, write)| write.acknowledged_at.is_some() && !write.may_be_lost).map(|(id, _)| id).collect()
    }

    /// Returns the durable writes without the erasures, which a region may execute later than it gets the writes.
    pub fn acknowledged_writes(&self) -> WriteSet {
        let durable = self.durable_writes();
        let is_write = |id: &WriteId| durable.contains(*id) && self.erasures.iter().all(|erasure| erasure.write != *id);
        (0..self.writes.len()).filter(is_write).collect()
    }

    /// Records that a write got something exclusive, such as a seat. Returns the earlier write that got it too, if the
    /// constraint held for either of them.
    pub fn claim(&mut self, resource: String, write: WriteId, is_constrained: bool) -> Option<WriteId> {
        let (other, was_constrained) = self.claims.insert(resource, (write, is_constrained))?;
        ((is_constrained || was_constrained) && !self.writes[other].may_be_lost).then_some(other)
    }

    /// Returns the write that gave a record this tag.
    pub fn find_write_by_tag(&self, table: usize, key: &str, tag: &serde_json::Value) -> Option<WriteId> {
        self.field_writes(table, key, "tag").find(|(_, value)| *value == tag).map(|(write, _)| write)
    }

    /// Returns the writes that may have given a field of a record a value.
    pub fn field_writes<'a>(
        &'a self,
        table: usize,
        key: &str,
        field: &'a str,
    ) -> impl Iterator<Item = (WriteId, &'a serde_json::Value)> {
        let entries = self.tables[table].records.get(key).into_iter().flatten();
        entries.filter(|entry| !self.writes[entry.write].is_refused).filter_map(move |entry| match &entry.change {
            RecordChange::Put(fields) | RecordChange::Patch(fields) => match fields.get(field)? {
                FieldEffect::Set(value) => Some((entry.write, value)),
                FieldEffect::Add(_) => None,
            },
            RecordChange::Delete => None,
        })
    }
}
