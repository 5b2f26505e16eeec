//! Decides when the stock of an ended erasure needs no further check.
//!
//! Invariant: a watch ends only once every change that a region made before it had all fences has been applied here.

use model::VersionVector;

/// The progress of a leader with the stock of an ended erasure. Another leader begins again.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) enum StockWatch {
    /// Some region has not reported that it has all fences.
    #[default]
    AwaitingFences,
    /// Waits for these changes, which include all that any region wrote before it had all fences.
    AwaitingChanges(VersionVector),
    Done,
}

impl StockWatch {
    /// Returns the next state. `reports` has the changes of each other region, and `applied` those that this region had
    /// before the check.
    pub(super) fn next(
        &self,
        (fences, reports): (&VersionVector, &[VersionVector]),
        applied: &VersionVector,
        is_empty: bool,
    ) -> Self {
        match self {
            Self::AwaitingFences if reports.iter().all(|report| report.covers(fences)) => {
                let mut joined = fences.clone();
                reports.iter().for_each(|report| joined.join(report));
                Self::AwaitingChanges(joined)
            }
            Self::AwaitingChanges(awaited) if is_empty && applied.covers(awaited) => Self::Done,
            _ => self.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::{Origin, RegionId};

    fn changes(local: u64, remote: u64) -> VersionVector {
        [(1, local), (2, remote)]
            .map(|(region, last)| (Origin::new(RegionId::new(region), 0), last))
            .into_iter()
            .collect()
    }

    #[test]
    fn erasure_verification_continues_until_earlier_writes_are_replicated() {
        let next =
            |watch: &StockWatch, report, applied, is_empty| watch.next((&changes(5, 5), &[report]), &applied, is_empty);
        assert_eq!(next(&StockWatch::AwaitingFences, changes(4, 6), changes(9, 9), true), StockWatch::AwaitingFences);
        let awaiting = next(&StockWatch::AwaitingFences, changes(5, 7), changes(5, 5), true);
        assert_eq!(next(&awaiting, changes(9, 9), changes(9, 6), true), awaiting);
        assert_eq!(next(&awaiting, changes(9, 9), changes(9, 7), false), awaiting);
        assert_eq!(next(&awaiting, changes(9, 9), changes(9, 7), true), StockWatch::Done);
    }
}
