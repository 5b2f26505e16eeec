//! Finds a point in time among backups, some of which may be dated by a wrong clock.
//!
//! A backup is dated by its region's clock. If that time is before the previous backup's, one of the two is wrong, and
//! a full backup starts a new *era*. Timestamps ascend within an era, but eras overlap.
//!
//! Invariant: a point in time that overlapping eras make ambiguous is rejected, but the exact timestamp of a backup
//! always resolves.

use crate::{Catalog, ManifestError, format_time};
use std::ops::RangeInclusive;

/// Consecutive backups with ascending times.
pub(crate) struct Era {
    pub(crate) numbers: RangeInclusive<u64>,
    pub(crate) from_ms: u64,
    pub(crate) until_ms: u64,
}

impl Catalog {
    /// Returns the eras, the oldest first. It reads the ends of each chain.
    pub(crate) fn eras(&self) -> Result<Vec<Era>, ManifestError> {
        let Some(numbers) = self.numbers(0)? else { return Ok(Vec::new()) };
        let mut eras = Vec::<Era>::new();
        let start = *numbers.start();
        let mut end = *numbers.end();
        while let Some(last) = self.last_readable(start..=end)? {
            let from_ms = self.last_readable(last.full..=last.full)?.map_or(last.full_ms, |full| full.timestamp_ms);
            match eras.last_mut().filter(|later| last.timestamp_ms <= later.from_ms) {
                Some(later) => (later.numbers, later.from_ms) = (last.full..=*later.numbers.end(), from_ms),
                None => eras.push(Era { numbers: last.full..=end, from_ms, until_ms: last.timestamp_ms }),
            }
            end = last.full.saturating_sub(1);
        }
        // Unreadable backups at the start belong to the oldest era.
        let oldest = eras.pop().unwrap_or(Era { numbers, from_ms: 0, until_ms: 0 });
        eras.push(Era { numbers: start..=*oldest.numbers.end(), ..oldest });
        eras.reverse();
        Ok(eras)
    }

    /// Returns the backups among which a point in time is to be found, or `None` if there are none at all.
    ///
    /// Fails with [`ManifestError::Misdated`] if the time is ambiguous. The exact timestamp of a backup is never
    /// ambiguous.
    pub(crate) fn era_numbers_at(&self, at_ms: u64) -> Result<Option<RangeInclusive<u64>>, ManifestError> {
        let eras = self.eras()?;
        let mut disputed = None;
        let [_, .., newest] = &eras[..] else { return Ok(eras.first().map(|era| era.numbers.clone())) };
        let mut matching_era = None;
        for (index, era) in eras.iter().enumerate().rev() {
            let Some(before) = self.last_before(&era.numbers, at_ms.saturating_add(1))? else { continue };
            if before.timestamp_ms == at_ms {
                return Ok(Some(era.numbers.clone()));
            }
            if at_ms < era.until_ms {
                let next = self.last_readable(before.number..=before.number + 1)?;
                let interval_ms = (before.timestamp_ms, next.map_or(before.timestamp_ms, |next| next.timestamp_ms));
                match self.is_undisputed(&eras, index, interval_ms)? {
                    true => matching_era = matching_era.or(Some(era)),
                    false => disputed = disputed.or(Some(interval_ms)),
                }
            }
        }
        match (matching_era.or((at_ms > newest.until_ms).then_some(newest)), disputed) {
            (None, Some(interval_ms)) => Err(misdated_error(interval_ms)),
            (era, _) => Ok(Some(era.unwrap_or(&eras[0]).numbers.clone())),
        }
    }

    /// Returns whether the interval between two consecutive backups of the era `index` is unambiguous. Another era
    /// makes it ambiguous by overlapping it, unless that era's clock jumped over all of this era up to the interval.
    fn is_undisputed(&self, eras: &[Era], index: usize, (from_ms, to_ms): (u64, u64)) -> Result<bool, ManifestError> {
        let has_backup = |other: &Era, first_ms: u64, last_ms: u64| {
            let last = self.last_before(&other.numbers, last_ms.saturating_add(1))?;
            Ok::<_, ManifestError>(last.is_some_and(|last| last.timestamp_ms >= first_ms))
        };
        let era = &eras[index];
        for earlier in eras[..index].iter().filter(|earlier| from_ms < earlier.until_ms) {
            if to_ms >= earlier.until_ms || has_backup(earlier, era.from_ms, to_ms)? {
                return Ok(false);
            }
        }
        for later in eras[index + 1..].iter().filter(|later| to_ms > later.from_ms) {
            if from_ms <= later.from_ms || has_backup(later, from_ms, era.until_ms)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Returns the error for an ambiguous point in time between two backups.
pub(crate) fn misdated_error((before_ms, after_ms): (u64, u64)) -> ManifestError {
    ManifestError::Misdated(format_time(before_ms), format_time(after_ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::catalog_with_chains;

    /// Returns the last backup of the chain for each point in time, or 0 if that is refused because of a clock.
    fn last_backups_at<const N: usize>(chains: &[&[u64]], times_ms: [u64; N]) -> [u64; N] {
        let folder = tempfile::tempdir().unwrap();
        let catalog = catalog_with_chains(folder.path(), chains);
        times_ms.map(|at_ms| match catalog.chain(Some(at_ms)) {
            Ok(chain) => chain.last.number,
            Err(error) if matches!(error.cause, ManifestError::Misdated(..)) => 0,
            Err(error) => panic!("{at_ms}: {error}"),
        })
    }

    // Invariant (backups): A wrong clock costs only the points in time that it has passed through or dated.
    #[test]
    fn point_in_time_restore_rejects_times_made_ambiguous_by_clock_errors() {
        let ahead: &[&[u64]] = &[&[10, 20, 500, 510], &[30, 40, 50, 490, 505, 520, 530]];
        assert_eq!(last_backups_at(ahead, [15, 20, 30, 35, 45, 525]), [2, 2, 5, 6, 7, 11]);
        assert_eq!(last_backups_at(ahead, [25, 495, 502, 507, 515]), [0; 5]);
        assert_eq!(last_backups_at(ahead, [500, 505, 510]), [3, 9, 4], "each backup can be named");
        let behind: &[&[u64]] = &[&[100, 110, 120], &[10, 20, 130, 140]];
        assert_eq!(last_backups_at(behind, [105, 115, 120, 135]), [2, 3, 3, 7]);
        assert_eq!(last_backups_at(behind, [125]), [0]);
    }
}
