//! The model of a tenant: what its clients have written, what they were told, and which region must know of it.

pub mod record;
#[cfg(test)]
mod record_tests;
pub mod rewind;
pub mod seen;
pub mod table;

use record::{Change, Effect, History};
use seen::Seen;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use table::Table;

/// The number of a write, in the order in which the requests were sent.
pub type WriteId = usize;

/// A write or an erasure. Times count from the beginning of the run.
#[derive(Clone, Debug, Default)]
pub struct Write {
    /// The region in which it takes effect, unless its table is just becoming strong.
    pub region: Option<usize>,
    pub sent: Duration,
    /// The time of the response that said that it happened. Without one it may happen at any time.
    pub acknowledged: Option<Duration>,
    /// Whether a response said that nothing happened.
    pub is_refused: bool,
    /// Whether a restore has taken it back. It then counts as refused, but the audit log may have it.
    pub is_undone: bool,
    /// Whether another region has confirmed it.
    pub is_remote: bool,
    /// Whether its region lost its disks before another one was known to have it.
    pub may_be_lost: bool,
    /// The writes that its region certainly had before it.
    pub saw: Seen,
}

/// A request to erase records.
#[derive(Debug)]
pub struct Erasure {
    pub write: WriteId,
    pub table: usize,
    pub keys: Vec<String>,
    /// The number in the cluster's list.
    pub number: Option<u64>,
    /// The regions that had not erased the records by the response.
    pub pending: BTreeSet<usize>,
    /// The time at which the list said that all regions had deleted the records.
    pub deleted: Option<Duration>,
}

/// Data that may be hidden: a table that is dropped, or a tenant that is deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Presence {
    /// Whether it is discarded now, or may be. Its records are then not judged.
    pub is_in_doubt: bool,
    /// The number of times that it was discarded. A node that is behind may hide it at any later time.
    pub discards: u64,
}

/// A tenant.
#[derive(Debug, Default)]
pub struct Model {
    pub writes: Vec<Write>,
    pub tables: Vec<Table>,
    pub erasures: Vec<Erasure>,
    pub presence: Presence,
    /// Whether the tenant was deleted, and the time for restoring it is over.
    pub is_destroyed: bool,
    /// The writes that each region has certainly applied.
    pub applied: BTreeMap<usize, Seen>,
    /// The writes whose values each region has shown. A snapshot may have brought them without their changes.
    pub shown: BTreeMap<usize, Seen>,
    /// The times from which a legal hold was certain, and until which, if its end was asked for.
    pub holds: Vec<(Duration, Option<Duration>)>,
    /// Whether a request to place or end a hold has an unknown outcome.
    pub may_be_held: bool,
    /// The number of restores, and of times that a region lost its disks. Session tokens from before may name changes that
    /// are lost.
    pub losses: u64,
    /// Whether a region has lost its disks, and with them its versions and its audit log.
    pub has_lost_past: bool,
    /// The most by which the time of the cluster may differ from the true one.
    pub skew: Duration,
    /// The acknowledged writes that got something that only one may get, and whether the constraint held before them.
    pub claims: BTreeMap<String, (WriteId, bool)>,
}

impl Model {
    /// Returns the writes that a linearizable read in a region must see.
    pub fn applied(&self, region: usize) -> Seen {
        self.applied.get(&region).cloned().unwrap_or_default()
    }

    pub fn apply(&mut self, region: usize, seen: &Seen) {
        self.applied.entry(region).or_default().join(seen);
    }

    /// Returns the history of a record for a request that must see these writes, and is answered now.
    pub fn history<'a>(&'a self, table: usize, key: &'a str, seen: &'a Seen, now: Duration) -> History<'a> {
        History::new(self, table, key, seen, now)
    }

    /// Returns whether a legal hold was in force for all of a time.
    pub fn is_held(&self, from: Duration, to: Duration) -> bool {
        self.holds.iter().any(|(placed, ended)| *placed <= from && ended.is_none_or(|ended| ended >= to))
    }

    /// Takes that a region loses all its disks.
    pub fn lose(&mut self, region: usize) {
        (self.losses, self.has_lost_past) = (self.losses + 1, true);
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

    /// Returns the writes that every region must have once all have caught up.
    pub fn durable(&self) -> Seen {
        let writes = self.writes.iter().enumerate();
        writes.filter(|(_, write)| write.acknowledged.is_some() && !write.may_be_lost).map(|(id, _)| id).collect()
    }

    /// Returns those without the erasures, which a region may carry out later than it gets the writes.
    pub fn acknowledged_writes(&self) -> Seen {
        let durable = self.durable();
        let is_write = |id: &WriteId| durable.has(*id) && self.erasures.iter().all(|erasure| erasure.write != *id);
        (0..self.writes.len()).filter(is_write).collect()
    }

    /// Gives something to a write. Returns the other write that has it, if no two may.
    pub fn claim(&mut self, what: String, write: WriteId, is_constrained: bool) -> Option<WriteId> {
        let (other, was_constrained) = self.claims.insert(what, (write, is_constrained))?;
        ((is_constrained || was_constrained) && !self.writes[other].may_be_lost).then_some(other)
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
