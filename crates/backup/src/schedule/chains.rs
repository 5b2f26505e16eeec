//! Lists the chains of backups at a destination. It reads only the ends of each; the inspection looks at the files.

use crate::types::BackupChain;
use crate::{Catalog, ManifestError};

/// Older chains are left out.
const CHAINS_MAX: usize = 100;

/// Returns the chains, newest first.
pub(super) fn list(all: &Catalog) -> Result<Vec<BackupChain>, ManifestError> {
    let Some(numbers) = all.numbers(0)? else { return Ok(Vec::new()) };
    let (mut chains, mut end, mut is_reported) = (Vec::new(), *numbers.end(), false);
    while chains.len() < CHAINS_MAX
        && let Some(last) = all.last_readable(*numbers.start()..=end)?
    {
        let full = all.last_readable(last.full..=last.full)?;
        let taken_ms = match &full {
            Some(full) if full.taken_ms > 0 => full.taken_ms,
            // Older feature versions do not record it, but it precedes the next backup.
            _ => all.last_readable(last.full + 1..=last.full + 1)?.map_or(last.moment_ms, |next| next.moment_ms),
        };
        chains.push(BackupChain {
            first: last.full,
            last: last.number,
            from_ms: last.full_ms,
            taken_ms,
            until_ms: last.moment_ms,
            continues: full.as_ref().is_some_and(|full| full.continues),
            broken: is_reported || full.is_none() || last.number != end,
        });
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
    use crate::catalog::tests::{key, written};

    #[test]
    fn a_full_backup_was_taken_by_its_recorded_time_or_by_the_next_backup() {
        let folder = tempfile::tempdir().unwrap();
        let all = written(folder.path(), 4, &[1, 4]);
        let taken = || list(&all).unwrap().iter().map(|one| one.taken_ms).collect::<Vec<_>>();
        assert_eq!(taken(), [40, 20]);
        let full = Manifest { number: 5, full: 5, moment_ms: 50, taken_ms: 57, ..all.manifest(4).unwrap() };
        full.store(&*all.store, &key(1)).unwrap();
        assert_eq!(taken(), [57, 50, 20]);
    }

    #[test]
    fn a_chain_without_its_full_backup_is_broken() {
        let folder = tempfile::tempdir().unwrap();
        let all = written(folder.path(), 7, &[1, 4, 7]);
        all.store.remove(&[all.name(4)]).unwrap();
        let found: Vec<_> = list(&all).unwrap().iter().map(|one| (one.first, one.until_ms, one.broken)).collect();
        assert_eq!(found, [(7, 70, false), (4, 60, true), (1, 30, false)]);
    }
}
