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
pub mod seen;
mod state;
pub mod table;

pub use seen::WriteId;
pub use state::{Erasure, Model, Write};
pub use table::Presence;

use change::{Change, Effect};
use record::History;
use seen::Seen;
use std::time::Duration;

impl Model {
    /// Returns the writes that a linearizable read in a region must see.
    pub fn applied(&self, region: usize) -> Seen {
        self.applied.get(&region).cloned().unwrap_or_default()
    }

    pub fn apply(&mut self, region: usize, seen: &Seen) {
        self.applied.entry(region).or_default().join(seen);
    }

    /// Returns the history of a record for a request that must see the `visible` writes, and gets its response `now`.
    pub fn history<'a>(&'a self, table: usize, key: &'a str, seen: &'a Seen, now: Duration) -> History<'a> {
        History::new(self, table, key, seen, now)
    }

    /// Returns whether a legal hold was in force throughout `from..=to`.
    pub fn is_held(&self, from: Duration, to: Duration) -> bool {
        // A hold is the time from which it was certain, and the time at which its end was requested.
        self.holds.iter().any(|(placed, ended)| *placed <= from && ended.is_none_or(|ended| ended >= to))
    }

    /// Records that a region loses all its disks, with the writes that no other region is known to have.
    pub fn lose(&mut self, region: usize) {
        // Files replicate after their rows, so after an earlier loss or move no other region is known to have them.
        self.recordings.lose(region, self.has_lost_past || self.moves > 1);
        self.losses = self.losses + 1;
        self.has_lost_past = true;
        self.applied.remove(&region);
        self.shown.remove(&region);
        for (id, write) in self.writes.iter_mut().enumerate() {
            let is_elsewhere = write.is_remote || self.applied.values().any(|applied| applied.has(id));
            write.may_be_lost |= write.region.is_none_or(|of| of == region) && !is_elsewhere;
        }
        // The region may not have reported its part of an erasure, and does it again.
        for erasure in self.erasures.iter_mut().filter(|erasure| erasure.deleted.is_none()) {
            erasure.pending.insert(region);
        }
    }

    pub const fn is_moving(&self) -> bool {
        self.moves % 2 == 1
    }

    /// Records that a move of the tenant starts. A write that is in flight to `home` may reach another region.
    pub fn begin_move(&mut self, home: usize) {
        self.moves += 1;
        self.recordings.forget_places();
        for write in self.writes.iter_mut().filter(|write| write.acknowledged.is_none() && write.region == Some(home)) {
            write.region = None;
            write.saw = Seen::default();
        }
    }

    /// Records that the move has ended, and that the tenant has left these regions.
    pub fn end_move(&mut self, gone: &[usize]) {
        self.moves += 1;
        self.recordings.forget_places();
        self.left.extend(gone);
        self.applied.retain(|region, _| !gone.contains(region));
        self.shown.retain(|region, _| !gone.contains(region));
    }

    /// Returns the writes that every region must have once all have caught up.
    pub fn durable(&self) -> Seen {
        let writes = self.writes.iter().enumerate();
        writes.filter(|(_, write)| write.acknowledged.is_some() && !write.may_be_lost).map(|(id, _)| id).collect()
    }

    /// Returns the durable writes without the erasures, which a region may execute later than it gets the writes.
    pub fn acknowledged_writes(&self) -> Seen {
        let durable = self.durable();
        let is_write = |id: &WriteId| durable.has(*id) && self.erasures.iter().all(|erasure| erasure.write != *id);
        (0..self.writes.len()).filter(is_write).collect()
    }

    /// Records that a write got something exclusive, such as a seat. Returns the earlier write that got it too, if the
    /// constraint held for either of them.
    pub fn claim(&mut self, what: String, write: WriteId, is_constrained: bool) -> Option<WriteId> {
        let (other, was_constrained) = self.claims.insert(what, (write, is_constrained))?;
        ((is_constrained || was_constrained) && !self.writes[other].may_be_lost).then_some(other)
    }

    /// Returns the write that gave a record this tag.
    pub fn writer_of(&self, table: usize, key: &str, tag: &serde_json::Value) -> Option<WriteId> {
        self.writers(table, key, "tag").find(|(_, written)| *written == tag).map(|(write, _)| write)
    }

    /// Returns the writes that may have given a field of a record a value.
    pub fn writers<'a>(
        &'a self,
        table: usize,
        key: &str,
        field: &'a str,
    ) -> impl Iterator<Item = (WriteId, &'a serde_json::Value)> {
        let entries = self.tables[table].records.get(key).into_iter().flatten();
        entries.filter(|entry| !self.writes[entry.write].is_refused).filter_map(move |entry| match &entry.change {
            Change::Put(fields) | Change::Patch(fields) => match fields.get(field)? {
                Effect::Set(value) => Some((entry.write, value)),
                Effect::Add(_) => None,
            },
            Change::Delete => None,
        })
    }
}
