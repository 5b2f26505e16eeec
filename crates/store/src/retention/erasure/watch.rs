//! Decides when the stock of an ended erasure needs no further check.
//!
//! Invariant: a watch ends only once every change that a region made before it had all fences has been applied here.

use model::VersionVector;

/// The progress of a leader with the stock of an ended erasure. Another leader begins again.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) enum Watch {
    /// Some region has not reported that it has all fences.
    #[default]
    Fences,
    /// Waits for these changes, which include all that any region wrote before it had all fences.
    Arrival(VersionVector),
    Done,
}

impl Watch {
    /// Returns the next state. `reports` has the changes of each other region, and `applied` those that this region had
    /// before the check.
    pub(super) fn next(
        &self,
        (fences, reports): (&VersionVector, &[VersionVector]),
        here: &VersionVector,
        is_empty: bool,
    ) -> Self {
        match self {
            Self::Fences if reports.iter().all(|report| report.covers(fences)) => {
                let mut all = fences.clone();
                reports.iter().for_each(|report| all.join(report));
                Self::Arrival(all)
            }
            Self::Arrival(awaited) if is_empty && here.covers(awaited) => Self::Done,
            _ => self.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Origin, RegionId};

    fn changes(own: u64, other: u64) -> VersionVector {
        [(1, own), (2, other)].map(|(region, last)| (Origin::new(RegionId::new(region), 0), last)).into_iter().collect()
    }

    #[test]
    fn the_watch_ends_once_all_that_was_written_without_the_fences_is_here_and_has_left_nothing() {
        let next = |watch: &Watch, report, here, is_empty| watch.next((&changes(5, 5), &[report]), &here, is_empty);
        assert_eq!(next(&Watch::Fences, changes(4, 6), changes(9, 9), true), Watch::Fences);
        let awaiting = next(&Watch::Fences, changes(5, 7), changes(5, 5), true);
        assert_eq!(next(&awaiting, changes(9, 9), changes(9, 6), true), awaiting);
        assert_eq!(next(&awaiting, changes(9, 9), changes(9, 7), false), awaiting);
        assert_eq!(next(&awaiting, changes(9, 9), changes(9, 7), true), Watch::Done);
    }
}
