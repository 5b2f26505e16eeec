//! Explains entries that differ from the stored hashes as forged, missing, copied or moved.
//!
//! The log stores the hash of each entry apart from the entry, so the hashes tell where an entry belongs. The *shift*
//! of an entry is the index of its stored hash minus the index at which the entry is. A dropped entry shifts all that
//! follow, so adjacent entries with the same shift are one finding, not many. Here, B was dropped:
//!
//! ```text
//! index         0   1   2   3   4
//! stored hash   A   B   C   D   E
//! entry         A   C   D   E   none
//! shift         0  +1  +1  +1
//! ```
//!
//! Indices 1 to 4 are mismatches, but the only finding is `Missing { index: 1, count: 1 }`: C begins a shift of +1,
//! D and E continue it, and it accounts for the one empty position at the end.

use std::collections::{BTreeMap, BTreeSet};

use super::report::{Finding, VerifyReport};
use crate::merkle::Hash;

/// Maximum number of mismatches that are explained. Further ones are only counted.
pub(super) const MISMATCHES_MAX: usize = 4_096;

/// An index, and the hash of the entry there; `None` if the position is empty.
type Mismatch = (u64, Option<Hash>);

/// The positions, in order, at which the entry's hash differs from the stored one.
#[derive(Default)]
pub(super) struct Mismatches {
    items: Vec<Mismatch>,
    /// The number of mismatches beyond [`MISMATCHES_MAX`].
    omitted: u64,
}

impl Mismatches {
    pub(super) fn push(&mut self, index: u64, entry: Option<Hash>) {
        if self.items.len() < MISMATCHES_MAX {
            self.items.push((index, entry));
        } else {
            self.omitted += 1;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub(super) fn indices(&self) -> impl Iterator<Item = u64> + '_ {
        self.items.iter().map(|(index, _)| *index)
    }

    pub(super) fn hashes(&self) -> BTreeSet<Hash> {
        self.items.iter().filter_map(|(_, entry)| *entry).collect()
    }

    /// Adds the findings for the mismatches to `report`. `positions` has the index at which each hash is stored.
    pub(super) fn explain(&self, positions: &BTreeMap<Hash, u64>, report: &mut VerifyReport) {
        let mut walk = MismatchWalk::new(self, positions, report);
        let mut adjacent_index = None;
        for (cursor, (index, entry)) in self.items.iter().copied().enumerate() {
            let is_adjacent = adjacent_index == Some(index);
            if !is_adjacent {
                walk.end_run();
            }
            adjacent_index = index.checked_add(1);
            match entry {
                Some(hash) => walk.explain_entry(index, hash, self.items.get(cursor + 1).copied()),
                None => walk.explain_empty(index),
            }
        }
        walk.end_run();
        report.findings_omitted += self.omitted;
    }
}

/// One pass over the mismatches, in order. A run is a series of them without an intact position in between.
struct MismatchWalk<'a> {
    /// The index at which each hash is stored.
    positions: &'a BTreeMap<Hash, u64>,
    /// The indices of the mismatches.
    mismatched: BTreeSet<u64>,
    /// Whether more mismatches follow the last one that was kept.
    is_truncated: bool,
    report: &'a mut VerifyReport,
    /// The shift that the findings in this run account for: +1 after one dropped entry, -1 after an inserted one.
    shift: i128,
    /// The number of empty positions that this shift still accounts for.
    expected_empty: i128,
    /// The first index and the number of adjacent empty positions that are not reported yet.
    missing: Option<(u64, u64)>,
}

impl<'a> MismatchWalk<'a> {
    fn new(mismatches: &Mismatches, positions: &'a BTreeMap<Hash, u64>, report: &'a mut VerifyReport) -> Self {
        let mismatched = mismatches.indices().collect();
        let is_truncated = mismatches.omitted > 0;
        Self { positions, mismatched, is_truncated, report, shift: 0, expected_empty: 0, missing: None }
    }

    fn end_run(&mut self) {
        self.report_missing();
        self.shift = 0;
        self.expected_empty = 0;
    }

    fn report_missing(&mut self) {
        if let Some((index, count)) = self.missing.take() {
            self.report.add(Finding::Missing { index, count });
        }
    }

    /// Counts a position without an entry as missing, unless the shift accounts for it.
    fn explain_empty(&mut self, index: u64) {
        if self.expected_empty > 0 {
            self.expected_empty -= 1;
        } else {
            let (first, count) = self.missing.unwrap_or((index, 0));
            self.missing = Some((first, count + 1));
        }
    }

    /// Explains an entry whose hash is not the one stored at its index. `next` is the mismatch after it.
    fn explain_entry(&mut self, index: u64, hash: Hash, next: Option<Mismatch>) {
        self.report_missing();
        let Some(&stored_index) = self.positions.get(&hash) else {
            self.report.add(Finding::Forged { index });
            return;
        };
        let shift = compute_shift(index, stored_index);
        let is_accounted_for = shift == self.shift;
        if is_accounted_for {
            return;
        }
        if self.shift_continues(index, shift, next) {
            self.start_shift(index, stored_index);
        } else if self.is_intact(stored_index) {
            // The entry is also at its right position, so this one is a copy.
            self.report.add(Finding::Duplicated { index, original: stored_index });
        } else {
            self.report.add(Finding::Moved { index, correct_index: stored_index });
        }
    }

    /// Returns whether the position after `index` has the same shift, or is empty because of it.
    fn shift_continues(&self, index: u64, shift: i128, next: Option<Mismatch>) -> bool {
        // If later mismatches were not kept, a shift is more likely than a swap exactly at the limit.
        let Some((next_index, next_entry)) = next else { return self.is_truncated };
        if next_index != index + 1 {
            return false;
        }
        match next_entry {
            Some(hash) => {
                self.positions.get(&hash).is_some_and(|stored_index| compute_shift(next_index, *stored_index) == shift)
            }
            // Only a shift to the front leaves empty positions behind it.
            None => shift > 0,
        }
    }

    /// Reports the cause of a new shift, whose first entry is at `index` and belongs at `stored_index`.
    fn start_shift(&mut self, index: u64, stored_index: u64) {
        let shift = compute_shift(index, stored_index);
        if shift > self.shift {
            // The shift grows by the number of entries that were dropped just before this one.
            let count = (shift - self.shift) as u64;
            self.report.add(Finding::Missing { index: stored_index - count, count });
        } else if self.is_intact(stored_index) {
            // The shift shrinks after an insertion, here of a copy. Other insertions, such as a forged entry, are
            // explained at their own index.
            self.report.add(Finding::Duplicated { index, original: stored_index });
        }
        self.shift = shift;
        self.expected_empty = shift.max(0);
    }

    fn is_intact(&self, index: u64) -> bool {
        !self.mismatched.contains(&index)
    }
}

/// Returns the shift of the entry at `index` whose hash is at `stored_index`: positive if it moved to the front.
fn compute_shift(index: u64, stored_index: u64) -> i128 {
    i128::from(stored_index) - i128::from(index)
}
