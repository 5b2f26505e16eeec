//! Decides which backups have expired, and removes them.
//!
//! A running region makes a backup at least every hour. A longer pause between two is an outage or a jump of the clock.
//! The two look alike.
//!
//! Invariant: a pause counts towards expiry only once the region has run for the probation period after it, so a clock
//! that jumps ahead and is corrected in time expires no backup.

use crate::eras::Era;
use crate::manifest::MANIFEST_SUFFIX;
use crate::{Catalog, ManifestError};
use model::duration::{DAY_MS, HOUR_MS};

/// The longest gap between two backups that does not count as a pause.
const REGULAR_GAP_MS_MAX: u64 = 3 * HOUR_MS;
/// The time in which a wrong clock is expected to be corrected.
const PROBATION_MS: u64 = 7 * DAY_MS;

/// The region's uptime, measured backwards from the last backup.
struct Uptime {
    /// The time for which the region has run.
    run_ms: u64,
    /// The start of the earliest pause that was found; `u64::MAX` if there was none.
    first_pause_ms: u64,
}

impl Catalog {
    /// Returns the first backup that is needed to restore any time in the last `keep_days`.
    pub fn first_retained(&self, now_ms: u64, keep_days: u32) -> Result<u64, ManifestError> {
        let eras = self.eras()?;
        let period_ms = u64::from(keep_days) * DAY_MS;
        let last_ms = eras.last().map_or(0, |era| era.until_ms);
        // Pauses count a little, or the backups of a region that seldom runs would stay for years.
        let trusted_now_ms = now_ms
            .min(last_ms + REGULAR_GAP_MS_MAX)
            .min(self.measure_uptime(&eras, PROBATION_MS, DAY_MS)?.first_pause_ms);
        let cutoff_ms = trusted_now_ms.saturating_sub(period_ms);
        for (index, era) in eras.iter().enumerate() {
            // An era that ends in the future is over once the later ones have filled the period by themselves.
            let later = &eras[index + 1..];
            if later.is_empty()
                || era.until_ms >= cutoff_ms && self.measure_uptime(later, period_ms, 0)?.run_ms < period_ms
            {
                let before = self.last_before(&era.numbers, cutoff_ms)?;
                return Ok(before.map_or(0, |before| before.full).max(*era.numbers.start()));
            }
        }
        Ok(0)
    }

    /// Sums the uptime backwards until it reaches `enough_ms`. Each pause counts for `credit_ms` at most.
    fn measure_uptime(&self, eras: &[Era], enough_ms: u64, credit_ms: u64) -> Result<Uptime, ManifestError> {
        let mut uptime = Uptime { run_ms: 0, first_pause_ms: u64::MAX };
        for era in eras.iter().rev() {
            let mut at_ms = era.until_ms;
            while uptime.run_ms < enough_ms
                && let Some(before) = self.last_before(&era.numbers, at_ms.saturating_sub(REGULAR_GAP_MS_MAX))?
            {
                let next = self.last_readable(before.number + 1..=before.number + 1)?;
                let gap_ms =
                    next.map_or(at_ms, |next| next.timestamp_ms.min(at_ms)).saturating_sub(before.timestamp_ms);
                uptime.run_ms += at_ms - before.timestamp_ms;
                if gap_ms > REGULAR_GAP_MS_MAX {
                    uptime.run_ms -= gap_ms.saturating_sub(credit_ms);
                    uptime.first_pause_ms = uptime.first_pause_ms.min(before.timestamp_ms);
                }
                at_ms = before.timestamp_ms;
            }
        }
        Ok(uptime)
    }

    /// Removes the backups before the one with the number `first`. Returns the number of their files.
    pub fn remove_before(&self, first: u64) -> Result<usize, ManifestError> {
        let end = self.prefix(first);
        let mut count = 0;
        let mut after = String::new();
        loop {
            let page = self.store.list(&self.folder(), &after)?;
            let expired = &page.names[..page.names.partition_point(|name| *name < end)];
            let Some(last) = expired.last() else { return Ok(count) };
            // Manifests go first, so that no backup is listed whose segments are gone.
            let (manifests, segments): (Vec<_>, Vec<_>) =
                expired.iter().cloned().partition(|name| name.ends_with(MANIFEST_SUFFIX));
            self.store.remove(&manifests).and_then(|()| self.store.remove(&segments))?;
            count += expired.len();
            after = last.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::{catalog_with_backups, catalog_with_chains};

    /// Returns the day on which the first kept backup was made. Each of these days has a chain of twelve backups.
    fn first_retained_day(days: impl IntoIterator<Item = u64>, today: u64) -> u64 {
        let chain = |day| (0..12).map(|hours| day * DAY_MS + 2 * hours * HOUR_MS).collect();
        let folder = tempfile::tempdir().unwrap();
        let chains = Vec::<Vec<u64>>::from_iter(days.into_iter().map(chain));
        let catalog = catalog_with_chains(folder.path(), &Vec::from_iter(chains.iter().map(Vec::as_slice)));
        let first = catalog.first_retained(today * DAY_MS + 23 * HOUR_MS, 3).unwrap();
        catalog.manifest(first).unwrap().timestamp_ms / DAY_MS
    }

    // Invariant (backups): One wrong clock expires no backup, and keeps none for good.
    #[test]
    fn wrong_clock_neither_hastens_nor_prevents_backup_expiry() {
        assert_eq!(first_retained_day(100..=105, 105), 102);
        assert_eq!(first_retained_day(100..=105, 500), 103, "the last backup's day has ended");
        assert_eq!(first_retained_day((100..=105).chain(500..=502), 502), 102, "ahead for three days");
        assert_eq!(first_retained_day((100..=105).chain([500, 500]), 500), 102, "two starts with the same wrong date");
        assert_eq!(first_retained_day((100..=105).chain([500, 106]), 106), 102, "corrected");
        assert_eq!(first_retained_day((100..=105).chain([500]).chain(106..=114), 114), 111);
        assert_eq!(first_retained_day((100..=105).chain([50, 106]), 106), 100, "behind, and corrected");
        assert_eq!(first_retained_day((100..=105).chain([50]).chain(106..=114), 114), 111);
        assert_eq!(first_retained_day((100..=105).chain(150..=158), 158), 155, "switched off for 45 days");
    }

    #[test]
    fn backups_outside_retention_expire() {
        let folder = tempfile::tempdir().unwrap();
        let catalog = catalog_with_backups(folder.path(), 7, &[1, 3, 6]);
        let first = |at_ms| catalog.chain(Some(at_ms)).map(|chain| chain.links[0].number).ok();
        let expire = |cutoff_ms| catalog.remove_before(catalog.first_retained(cutoff_ms, 0).unwrap()).unwrap();
        assert_eq!((expire(5), expire(10), expire(29)), (0, 0, 0));
        assert_eq!((expire(55), first(55), first(25)), (2, Some(3), None));
        assert_eq!((expire(1_000), first(65), first(55)), (3, Some(6), None));
    }
}
