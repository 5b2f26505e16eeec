//! The chain that restores a point in time: a full backup, and its successors up to the first that covers that time.
//!
//! Invariant: in a chain, each manifest after the first contains the digest of its predecessor, so no backup is missing
//! or from another history.

use crate::catalog::Catalog;
use crate::format_time;
use crate::manifest::{Manifest, ManifestError};
use crate::segment::Segment;
use model::{GroupId, PartitionId, TenantId};
use std::collections::{BTreeMap, BTreeSet};

/// The time by which a restored change may be later than the requested point in time.
pub(crate) const PRECISION_MS: u64 = 1_000;

/// The backups that lead to a point in time. A week has over 100,000, so most manifests are reduced to links.
#[derive(Debug)]
pub struct Chain {
    /// The backups in order. A restore reads the full state from the first one, and the increments from the others.
    pub links: Vec<ChainLink>,
    pub last: Manifest,
    /// The groups of moved partitions in the first backup, as in [`Manifest::moved`].
    pub moved_partitions: BTreeMap<u16, u16>,
    /// The backups from the first one that [bridges](Manifest::bridges) a move. Their partitions may be in other
    /// groups.
    pub(crate) bridged_backups: Vec<Manifest>,
    /// The tenants that were copied to the region during the bridged backups. The chain lacks their records.
    pub(crate) copied_tenants: BTreeSet<TenantId>,
    /// The archive of events in the first backup.
    pub archive: Option<Segment>,
    /// The [`Manifest::taken_ms`] of the first backup.
    taken_ms: u64,
}

/// One backup of a chain, reduced to what a restore needs.
#[derive(Debug)]
pub struct ChainLink {
    pub number: u64,
    pub timestamp_ms: u64,
    pub taken_ms: u64,
    /// The steps, by the name of their part.
    pub steps: BTreeMap<String, PartStep>,
}

/// The transition of one part (a Raft group) from its state in the previous backup to that in this one.
#[derive(Debug)]
pub struct PartStep {
    /// The rows, unless nothing is new.
    pub segment: Option<Segment>,
    /// The [digest](crate::manifest::State::digest) of the state after it.
    pub summary_digest: [u8; 32],
    /// Whether the segment has all objects of the control plane, which replace the previous ones.
    pub has_objects: bool,
    /// The size of the audit log after it.
    pub audit_size: u64,
}

/// The reason why a point in time cannot be restored.
#[derive(Debug, thiserror::Error)]
#[error("{cause}{advice}")]
pub struct ChainError {
    pub cause: ManifestError,
    /// The number of the backup that is damaged, if one is.
    pub damaged_backup: Option<u64>,
    /// The advice that is appended to the message.
    advice: String,
}

impl<T: Into<ManifestError>> From<T> for ChainError {
    fn from(cause: T) -> Self {
        Self { cause: cause.into(), damaged_backup: None, advice: String::new() }
    }
}

impl Chain {
    /// Fails if the full state may contain changes from well after `at_ms`, because only increments can be cut. The
    /// backup's exact timestamp is always accepted, and selects the backup as it is.
    pub(crate) fn ensure_no_later_changes(self, at_ms: u64) -> Result<Self, ChainError> {
        self.ensure_not_changed_after(at_ms, self.taken_ms, self.taken_ms)?;
        Ok(self)
    }

    /// Like [`Self::ensure_no_later_changes`], for a backup without [`Manifest::taken_ms`]. Uses the latest stamp in a
    /// group's full state instead.
    pub(crate) fn ensure_no_later_stamp(&self, at_ms: u64, stamp_ms: u64) -> Result<(), ManifestError> {
        if self.taken_ms > 0 {
            return Ok(());
        }
        // All states were taken before the next backup, even if a clock was ahead.
        let next_ms = self.links.get(1).map_or(stamp_ms, |next| next.timestamp_ms);
        self.ensure_not_changed_after(at_ms, stamp_ms.min(next_ms), next_ms)
    }

    fn ensure_not_changed_after(&self, at_ms: u64, changed_ms: u64, restorable_ms: u64) -> Result<(), ManifestError> {
        let ChainLink { number, timestamp_ms, .. } = self.links[0];
        if at_ms == timestamp_ms || changed_ms <= at_ms.saturating_add(PRECISION_MS) {
            return Ok(());
        }
        let from = format_time(timestamp_ms);
        let to = format_time(restorable_ms);
        Err(ManifestError::Unusable(format!(
            "the full backup {number} was being taken then: choose a time before {from}, or from {to} on"
        )))
    }

    /// Returns the group into which a partition is restored.
    pub fn group_of(&self, partition: PartitionId, groups: u16) -> GroupId {
        self.moved_partitions
            .get(&partition.get())
            .map_or_else(|| partition.group(groups), |group| GroupId::new(*group))
    }

    /// Returns the segments in order, each with its index in `links`.
    pub fn segments(&self) -> impl Iterator<Item = (usize, &Segment)> {
        let steps =
            self.links.iter().enumerate().flat_map(|(index, link)| link.steps.values().map(move |step| (index, step)));
        let steps = steps.filter_map(|(index, step)| Some((index, step.segment.as_ref()?)));
        self.archive.iter().map(|archive| (0, archive)).chain(steps)
    }

    /// Returns the number of bytes that a restore reads.
    pub fn size_bytes(&self) -> u64 {
        self.segments().map(|(_, segment)| segment.size_bytes).sum()
    }
}

impl Catalog {
    /// Returns the backups that lead to a point in time, or to the last one. The chain ends with the first backup at or
    /// after the point in time, which is the successor of the last one `before` it.
    pub fn chain(&self, at_ms: Option<u64>) -> Result<Chain, ChainError> {
        let no_backup = |detail: String| {
            ManifestError::Unusable(format!(
                "{}: region {}/{} has no backup{detail}",
                self.store.location(),
                self.cluster,
                self.region
            ))
        };
        let numbers = at_ms.map_or_else(|| Ok(self.numbers(0)?), |at_ms| self.era_numbers_at(at_ms))?;
        let numbers = numbers.ok_or_else(|| no_backup(String::new()))?;
        let Some(at_ms) = at_ms else { return self.chain_to(*numbers.end(), u64::MAX) };
        match self.last_before(&numbers, at_ms)? {
            Some(before) if before.number == *numbers.end() => {
                let last = format_time(before.timestamp_ms);
                Err(no_backup(format!(" that reaches this time yet: the last one is of {last}; leave --at out for it"))
                    .into())
            }
            Some(before) => {
                // The backup of this very point in time may be a full one after damaged ones.
                let exact = self.last_before(&numbers, at_ms + 1)?.filter(|manifest| manifest.timestamp_ms == at_ms);
                let chain = self.chain_to(exact.as_ref().map_or(before.number + 1, |exact| exact.number), at_ms)?;
                if exact.is_none() {
                    self.ensure_confirmed(&chain.last)?;
                }
                chain
                    .ensure_no_later_changes(at_ms)
                    .or_else(|refusal| self.chain_across(&before)?.ok_or(refusal)?.ensure_no_later_changes(at_ms))
            }
            // No backup is earlier, so only the exact time of the first one can be restored.
            None => match self.manifest(*numbers.start())? {
                first if first.timestamp_ms == at_ms => self.chain_to(first.number, at_ms),
                first => Err(no_backup(format!(
                    " from before this time: the first one is of {}",
                    format_time(first.timestamp_ms)
                ))
                .into()),
            },
        }
    }

    /// Fails if the region started a new incarnation before another region had confirmed the history that a backup
    /// continues. It was then probably rolled back, and the backup lacks its changes since the snapshot.
    fn ensure_confirmed(&self, backup: &Manifest) -> Result<(), ManifestError> {
        let first = backup.unconfirmed_from;
        if first == 0 {
            return Ok(());
        }
        let ends = self.chain_ends()?;
        let ends_incarnation = |[later, end]: &&[Manifest; 2]| {
            end.unconfirmed_from == first && later.timeline == end.timeline && later.incarnation != end.incarnation
        };
        let Some([later, end]) = ends.array_windows().find(ends_incarnation) else { return Ok(()) };
        let before = self.manifest(first - 1).map(|before| format!("up to {}, or ", format_time(before.timestamp_ms)));
        Err(ManifestError::Unusable(format!(
            "region {} made the backups {first} to {} while it was cut off after a start, and then began anew, so they \
             may continue a snapshot: choose a time {}from {} on, or the exact time of one of them",
            self.region,
            end.number,
            before.unwrap_or_default(),
            format_time(later.full_ms)
        )))
    }

    /// Returns the previous chain, extended by the increments of a full backup and of its successor. Unlike the full
    /// state, these can be cut at a time during that full backup. Returns `None` after a gap, or once the previous
    /// chain has expired.
    fn chain_across(&self, full: &Manifest) -> Result<Option<Chain>, ChainError> {
        if !full.is_full() || !full.continues || self.numbers(0)?.is_none_or(|numbers| *numbers.start() >= full.number)
        {
            return Ok(None);
        }
        let read = |number| self.manifest(number).map_err(|cause| self.chain_error(number, cause));
        self.chain_from(read(full.number - 1)?.full, read(full.number + 1)?).map(Some)
    }

    /// Returns the chain that ends with the backup `number`. `at_ms` is a point in time that it covers, or `u64::MAX`.
    pub fn chain_to(&self, number: u64, at_ms: u64) -> Result<Chain, ChainError> {
        let read = |number| self.manifest(number).map_err(|cause| self.chain_error(number, cause));
        let last = read(number)?;
        // A full backup has its full state only as of its own time. An earlier point in time needs the previous chain,
        // followed by the increment that the full backup also carries.
        let base = match last.is_full() && last.timestamp_ms > at_ms {
            true if !last.continues => return Err(self.uncovered_error(&last).into()),
            true => read(number - 1)?.full,
            false => last.full,
        };
        self.chain_from(base, last)
    }

    fn chain_from(&self, base: u64, last: Manifest) -> Result<Chain, ChainError> {
        let mut moved_partitions = BTreeMap::new();
        let mut bridged_backups = Vec::new();
        let mut copied_tenants = BTreeSet::new();
        let mut taken_ms = 0;
        let mut links = Vec::new();
        let mut archive = None;
        let mut previous = None::<Manifest>;
        for (number, manifest) in self.manifests(base..=last.number) {
            let manifest = manifest.map_err(|cause| self.chain_error(number, cause))?;
            // Each manifest names the digest of the one before, so that no backup of another history gets in between.
            match &previous {
                None => {
                    archive = manifest.archive.clone();
                    moved_partitions = manifest.moved.clone();
                    taken_ms = manifest.taken_ms;
                }
                Some(previous) if manifest.previous == Some(previous.digest()) => {}
                Some(_) => return Err(self.chain_error(number, ManifestError::Gap(self.manifest_name(number)))),
            }
            if let Some(previous) = previous.as_ref().filter(|_| manifest.bridges || !bridged_backups.is_empty()) {
                copied_tenants.extend(manifest.tenants_copied_since(previous));
                bridged_backups.push(manifest.clone());
            }
            links.push(build_link(previous.as_ref(), &manifest));
            previous = Some(manifest);
        }
        Ok(Chain { links, last, moved_partitions, bridged_backups, copied_tenants, archive, taken_ms })
    }

    pub(crate) fn uncovered_error(&self, after: &Manifest) -> ManifestError {
        let before =
            self.manifest(after.number - 1).map(|before| format!("up to {}, or ", format_time(before.timestamp_ms)));
        ManifestError::Unusable(format!(
            "what happened between the backups {} and {} is in neither, since the region was restored, began anew, joined \
             a snapshot, got or left a tenant, or had purged those changes: choose a time {}from {} on",
            after.number - 1,
            after.number,
            before.unwrap_or_default(),
            format_time(after.timestamp_ms)
        ))
    }

    /// Returns the error for an unreadable backup. After damage, it names the last point in time that can still be
    /// restored.
    pub fn chain_error(&self, number: u64, cause: ManifestError) -> ChainError {
        let damaged_backup = cause.is_damage().then_some(number);
        ChainError {
            cause,
            damaged_backup,
            advice: damaged_backup.map(|number| self.damage_advice(number)).unwrap_or_default(),
        }
    }

    fn damage_advice(&self, damaged: u64) -> String {
        let Ok(Some(before)) = self.last_readable(1..=damaged.saturating_sub(1)) else { return String::new() };
        format!(
            "; the last point in time before this damage is that of backup {}: --at {}. If the region runs, \
             `holdfast backups create --full` begins a new chain",
            before.number,
            format_time(before.timestamp_ms)
        )
    }
}

fn build_link(previous: Option<&Manifest>, manifest: &Manifest) -> ChainLink {
    let steps = manifest.parts.iter().map(|(name, part)| {
        let objects = previous.and_then(|previous| previous.parts.get(name)).map(|part| &part.summary.objects);
        let segment = if previous.is_none() { &part.full_state } else { &part.increment };
        let has_objects = objects != Some(&part.summary.objects);
        (
            name.clone(),
            PartStep {
                segment: segment.clone(),
                summary_digest: part.summary.digest(),
                has_objects,
                audit_size: part.summary.audit_size,
            },
        )
    });
    ChainLink {
        number: manifest.number,
        timestamp_ms: manifest.timestamp_ms,
        taken_ms: manifest.taken_ms,
        steps: steps.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::{catalog_with_backups, signing_key};

    fn chain_numbers(catalog: &Catalog, at_ms: Option<u64>) -> Result<Vec<u64>, String> {
        let chain = catalog.chain(at_ms).map_err(|error| error.to_string())?;
        Ok(chain.links.iter().map(|link| link.number).collect())
    }

    #[test]
    fn restore_chain_runs_from_full_backup_to_requested_time() {
        let folder = tempfile::tempdir().unwrap();
        let catalog = catalog_with_backups(folder.path(), 7, &[1, 5]);
        let chain = |at_ms| chain_numbers(&catalog, at_ms);
        assert_eq!(chain(None).unwrap(), [5, 6, 7]);
        assert_eq!(chain(Some(70)).unwrap(), [5, 6, 7]);
        assert_eq!(chain(Some(55)).unwrap(), [5, 6]);
        assert_eq!(chain(Some(45)).unwrap(), [1, 2, 3, 4, 5], "the increment of a full backup leads there too");
        assert_eq!(chain(Some(50)).unwrap(), [5]);
        assert_eq!(chain(Some(25)).unwrap(), [1, 2, 3]);
        assert_eq!(chain(Some(10)).unwrap(), [1]);
        assert!(chain(Some(9)).unwrap_err().contains("before this time"));
        assert!(chain(Some(71)).unwrap_err().contains("reaches this time"));
    }

    #[test]
    fn restore_time_in_gap_between_backups_is_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let catalog = catalog_with_backups(folder.path(), 2, &[1]);
        let last = catalog.manifest(2).unwrap();
        let restarted = Manifest { number: 3, full: 3, timestamp_ms: 30, previous: Some(last.digest()), ..last };
        Manifest { incarnation: 1, continues: false, ..restarted }.store(&*catalog.store, &signing_key(1)).unwrap();
        assert_eq!([20, 30].map(|at_ms| chain_numbers(&catalog, Some(at_ms)).unwrap()), [vec![1, 2], vec![3]]);
        let refusal = chain_numbers(&catalog, Some(25)).unwrap_err();
        assert!(refusal.contains("up to 1970-01-01T00:00:00.020Z, or from 1970-01-01T00:00:00.030Z on"), "{refusal}");
    }

    #[test]
    fn restore_rejects_point_in_time_within_rolled_back_history() {
        let folder = tempfile::tempdir().unwrap();
        let catalog = catalog_with_backups(folder.path(), 2, &[1]);
        let append = |change: fn(Manifest) -> Manifest, number: u64| {
            let last = catalog.manifest(number - 1).unwrap();
            let next = Manifest { number, timestamp_ms: number * 10, previous: Some(last.digest()), ..last };
            change(next).store(&*catalog.store, &signing_key(1)).unwrap();
        };
        append(|next| Manifest { unconfirmed_from: 3, ..next }, 3);
        append(|next| next, 4);
        assert_eq!(chain_numbers(&catalog, Some(25)).unwrap(), [1, 2, 3]);
        append(
            |next| Manifest { incarnation: 1, full: 5, full_ms: 50, continues: false, unconfirmed_from: 0, ..next },
            5,
        );
        for at_ms in [25, 35] {
            let refusal = chain_numbers(&catalog, Some(at_ms)).unwrap_err();
            assert!(
                refusal.contains("up to 1970-01-01T00:00:00.020Z, or from 1970-01-01T00:00:00.050Z on"),
                "{refusal}"
            );
        }
        assert_eq!([15, 30].map(|at_ms| chain_numbers(&catalog, Some(at_ms)).unwrap().len()), [2, 3]);
    }

    #[test]
    fn restore_to_time_during_full_backup_needs_previous_chain() {
        for continues in [true, false] {
            let folder = tempfile::tempdir().unwrap();
            let catalog = catalog_with_backups(folder.path(), 1, &[1]);
            for (number, timestamp_ms, taken_ms) in [(2, 2_000, 5_000), (3, 9_000, 0)] {
                let last = catalog.manifest(number - 1).unwrap();
                let mut next =
                    Manifest { number, full: 2, timestamp_ms, taken_ms, previous: Some(last.digest()), ..last };
                next.continues = continues || number == 3;
                next.bridges = continues && number == 2;
                // Tenant 7 arrives, and tenant 8 leaves.
                let states: [&[&str]; 2] =
                    if number == 2 { [&["whole", ""], &["", "gone"]] } else { [&["whole"], &["gone"]] };
                let states = states.map(|names| names.iter().map(ToString::to_string).collect());
                next.parts.entry("data-0".into()).or_default().summary.copies = (7..).zip(states).collect();
                next.store(&*catalog.store, &signing_key(1)).unwrap();
            }
            let chain = |at_ms| chain_numbers(&catalog, Some(at_ms));
            assert_eq!([2_000, 4_000].map(|at_ms| chain(at_ms).unwrap()), [vec![2], vec![2, 3]]);
            for result in [2_001, 3_999].map(chain) {
                if continues {
                    assert_eq!(catalog.chain(Some(2_001)).unwrap().copied_tenants, [TenantId::new(7)].into());
                    assert_eq!(result.unwrap(), [1, 2, 3]);
                } else {
                    assert!(result.unwrap_err().contains(&format!(
                        "before {}, or from {} on",
                        format_time(2_000),
                        format_time(5_000)
                    )));
                }
            }
        }
    }

    #[test]
    fn record_with_future_timestamp_does_not_block_restore() {
        let folder = tempfile::tempdir().unwrap();
        let chain = catalog_with_backups(folder.path(), 2, &[1]).chain(Some(20)).unwrap();
        chain.ensure_no_later_stamp(20, 3_600_000).unwrap();
    }

    // Invariant (backups): Damage blocks only the points in time that need the backup.
    #[test]
    fn damaged_backup_blocks_only_restores_that_need_it() {
        for damaged in 2..=9 {
            for content in [None, Some("")] {
                let folder = tempfile::tempdir().unwrap();
                let catalog = catalog_with_backups(folder.path(), 10, &[1, 7]);
                let path = folder.path().join(catalog.manifest_name(damaged));
                content.map_or_else(|| std::fs::remove_file(&path), |content| std::fs::write(&path, content)).unwrap();
                for number in 1..=10 {
                    let is_needed = (if number < 7 { 1 } else { 7 }..=number).contains(&damaged);
                    match chain_numbers(&catalog, Some(number * 10)) {
                        Ok(links) => assert!(!is_needed && links.last() == Some(&number), "{damaged} {number}"),
                        Err(message) => {
                            assert!(
                                is_needed && message.contains(&format!("--at {}", format_time(damaged * 10 - 10))),
                                "{message}"
                            )
                        }
                    }
                }
            }
        }
    }

    // Invariant (backups): A missing, replaced or foreign backup is noticed.
    #[test]
    fn replaced_or_foreign_backup_is_detected() {
        let folder = tempfile::tempdir().unwrap();
        let catalog = catalog_with_backups(folder.path(), 4, &[1]);
        let cause = |catalog: &Catalog| catalog.chain(None).unwrap_err().cause;
        assert!(matches!(
            cause(&Catalog { signer: signing_key(2).verifying_key(), ..catalog.clone() }),
            ManifestError::NotSigned(_)
        ));
        let second = catalog.manifest(2).unwrap();
        let path = |number| folder.path().join(catalog.manifest_name(number));
        assert_eq!(
            second.store(&*catalog.store, &signing_key(1)).unwrap_err().kind(),
            std::io::ErrorKind::AlreadyExists
        );
        std::fs::copy(path(2), path(5)).unwrap();
        assert!(matches!(cause(&catalog), ManifestError::Malformed(_)), "a copy under another name");
        std::fs::remove_file(path(5)).and_then(|()| std::fs::remove_file(path(2))).unwrap();
        Manifest { timestamp_ms: 21, ..second }.store(&*catalog.store, &signing_key(1)).unwrap();
        assert!(matches!(cause(&catalog), ManifestError::Gap(_)), "a replaced manifest");
    }
}
