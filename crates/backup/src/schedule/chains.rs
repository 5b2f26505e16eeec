//! Lists the chains of backups at a destination. It reads only the ends of each; the inspection looks at the files.
//!
//! Invariant: a chain is marked as broken if its first or last manifest cannot be read, or if the next full backup has
//! no link to it.

use crate::types::BackupChain;
use crate::{Catalog, ManifestError};

/// Older chains are left out.
const CHAINS_MAX: usize = 100;

/// Returns the chains, newest first.
pub(super) fn list(catalog: &Catalog) -> Result<Vec<BackupChain>, ManifestError> {
    let Some(numbers) = catalog.numbers(0)? else { return Ok(Vec::new()) };
    let mut chains = Vec::<BackupChain>::new();
    let mut end = *numbers.end();
    let mut is_reported = false;
    let mut next_continues = false;
    while chains.len() < CHAINS_MAX
        && let Some(last) = catalog.last_readable(*numbers.start()..=end)?
    {
        let full = catalog.last_readable(last.full..=last.full)?;
        let restorable_ms = match &full {
            Some(full) if full.taken_ms > 0 => full.taken_ms,
            // Older feature versions do not record it, but it precedes the next backup.
            _ => catalog
                .last_readable(last.full + 1..=last.full + 1)?
                .map_or(last.timestamp_ms, |next| next.timestamp_ms),
        };
        let broken = is_reported || full.is_none() || last.number != end;
        // A restore takes this chain for the time in which the next full backup was taken.
        if let Some(next) = chains.last_mut().filter(|_| next_continues && !broken) {
            next.restorable_ms = next.from_ms;
        }
        chains.push(BackupChain {
            first: last.full,
            last: last.number,
            from_ms: last.full_ms,
            restorable_ms,
            until_ms: last.timestamp_ms,
            continues: full.as_ref().is_some_and(|full| full.continues),
            broken,
        });
        next_continues = full.as_ref().is_some_and(|full| full.continues && full.taken_ms > 0);
        // A full backup names no previous one if it follows a chain that was reported as broken.
        is_reported = full.is_some_and(|full| full.previous.is_none());
        end = last.full.saturating_sub(1);
    }
    Ok(chains)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Manifest;
    use crate::catalog::tests::{catalog_with_backups, signing_key};

    #[test]
    fn backup_chain_listing_reports_earliest_restorable_time() {
        let folder = tempfile::tempdir().unwrap();
        let catalog = catalog_with_backups(folder.path(), 4, &[1, 4]);
        let restorable = || list(&catalog).unwrap().iter().map(|chain| chain.restorable_ms).collect::<Vec<_>>();
        assert_eq!(restorable(), [40, 20]);
        for (number, continues) in [(5, false), (6, true)] {
            let last = catalog.manifest(number - 1).unwrap();
            let timestamp_ms = number * 10;
            let full = Manifest { number, full: number, timestamp_ms, full_ms: timestamp_ms, continues, ..last };
            Manifest { taken_ms: timestamp_ms + 7, ..full }.store(&*catalog.store, &signing_key(1)).unwrap();
        }
        assert_eq!(restorable(), [60, 57, 50, 20]);
        catalog.store.remove(&[catalog.manifest_name(5)]).unwrap();
        assert_eq!(restorable()[0], 67);
    }

    #[test]
    fn chain_without_full_backup_is_listed_as_broken() {
        let folder = tempfile::tempdir().unwrap();
        let catalog = catalog_with_backups(folder.path(), 7, &[1, 4, 7]);
        catalog.store.remove(&[catalog.manifest_name(4)]).unwrap();
        let chains: Vec<_> =
            list(&catalog).unwrap().iter().map(|chain| (chain.first, chain.until_ms, chain.broken)).collect();
        assert_eq!(chains, [(7, 70, false), (4, 60, true), (1, 30, false)]);
    }
}
