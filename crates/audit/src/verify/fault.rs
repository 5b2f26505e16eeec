//! Explains entries that differ from the stored hashes as forged, missing, copied or moved.
//!
//! A dropped entry shifts all that follow. So a run of entries with the same shift is one fault, not many.

use std::collections::{BTreeMap, BTreeSet};

use super::report::{Finding, Report};
use crate::merkle::Hash;

/// Maximum number of mismatches that are explained. Further ones are only counted.
pub(super) const FAULTS_MAX: usize = 4_096;

/// The positions, in order, at which the entry's hash differs from the stored one.
#[derive(Default)]
pub(super) struct Faults {
    /// The index, and the hash of the entry there, if there is one.
    mismatches: Vec<(u64, Option<Hash>)>,
    left_out: u64,
}

impl Faults {
    pub(super) fn note(&mut self, index: u64, entry: Option<Hash>) {
        if self.mismatches.len() < FAULTS_MAX {
            self.mismatches.push((index, entry));
        } else {
            self.left_out += 1;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.mismatches.is_empty()
    }

    pub(super) fn indices(&self) -> impl Iterator<Item = u64> + '_ {
        self.mismatches.iter().map(|(index, _)| *index)
    }

    pub(super) fn hashes(&self) -> BTreeSet<Hash> {
        self.mismatches.iter().filter_map(|(_, entry)| *entry).collect()
    }

    /// Turns the mismatches into findings. `positions` has the index at which each hash is stored. An entry whose hash
    /// is stored nowhere is forged. Adjacent entries at the same distance from their hashes are a shifted run, caused
    /// by missing or inserted entries. A single displaced entry was moved, or copied if its original is intact.
    pub(super) fn explain(&self, positions: &BTreeMap<Hash, u64>, report: &mut Report) {
        let wrong: BTreeSet<u64> = self.indices().collect();
        // The number of positions by which the entries are shifted to the front here: 1 after one entry was dropped.
        let mut shift = 0_i128;
        let mut expected_next = None;
        // The first index and the length of a run of empty positions that is not reported yet.
        let mut missing: Option<(u64, u64)> = None;
        // A run that is shifted to the front leaves this many empty positions at its end, which are no further fault.
        let mut expected_empty = 0_i128;
        let flush = |missing: &mut Option<(u64, u64)>, report: &mut Report| {
            if let Some((index, count)) = missing.take() {
                report.add(Finding::Missing { index, count });
            }
        };
        for (cursor, (index, entry)) in self.mismatches.iter().copied().enumerate() {
            // An intact position lies in between, which ends any shift and any run of missing entries.
            if expected_next != Some(index) {
                flush(&mut missing, report);
                (shift, expected_empty) = (0, 0);
            }
            expected_next = index.checked_add(1);
            let Some(entry) = entry else {
                if expected_empty > 0 {
                    expected_empty -= 1;
                } else {
                    let (first, count) = missing.unwrap_or((index, 0));
                    missing = Some((first, count + 1));
                }
                continue;
            };
            flush(&mut missing, report);
            let Some(&stored_at) = positions.get(&entry) else {
                report.add(Finding::Forged { index });
                continue;
            };
            let distance = i128::from(stored_at) - i128::from(index);
            if distance == shift {
                continue;
            }
            // A new shift starts here: a larger one means dropped entries, a smaller one an inserted entry.
            if self.shift_continues(cursor, distance, positions) {
                if distance > shift {
                    let count = (distance - shift) as u64;
                    report.add(Finding::Missing { index: stored_at - count, count });
                } else if !wrong.contains(&stored_at) {
                    report.add(Finding::Duplicated { index, of: stored_at });
                }
                shift = distance;
                expected_empty = distance.max(0);
            } else if wrong.contains(&stored_at) {
                report.add(Finding::Moved { index, belongs: stored_at });
            } else {
                report.add(Finding::Duplicated { index, of: stored_at });
            }
        }
        flush(&mut missing, report);
        report.findings_left_out += self.left_out;
    }

    /// Whether the next position has the same shift, or is empty because of it.
    fn shift_continues(&self, cursor: usize, distance: i128, positions: &BTreeMap<Hash, u64>) -> bool {
        let (index, _) = self.mismatches[cursor];
        match self.mismatches.get(cursor + 1) {
            Some((next, Some(entry))) if *next == index + 1 => {
                positions.get(entry).is_some_and(|stored_at| i128::from(*stored_at) - i128::from(*next) == distance)
            }
            Some((next, None)) if *next == index + 1 => distance > 0,
            // Later positions were not kept. A shift is more likely than a swap exactly there.
            None if self.left_out > 0 => true,
            _ => false,
        }
    }
}
