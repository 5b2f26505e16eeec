//! The chain that restores a point in time: a full backup, and its successors up to the first that covers that time.
//!
//! Invariant: in a chain, each manifest after the first contains the digest of its predecessor, so no backup is missing
//! or from another history.

use crate::catalog::Catalog;
use crate::manifest::{Manifest, ManifestError};
use crate::segment::Segment;
use crate::time;
use model::{GroupId, PartitionId, TenantId};
use std::collections::{BTreeMap, BTreeSet};

/// The time by which a restored change may be later than the requested point in time.
pub(crate) const PRECISION_MS: u64 = 1_000;

/// The backups that lead to a point in time. A week has over 100,000, so most manifests are reduced to links.
#[derive(Debug)]
pub struct Chain {
    /// The backups in order. A restore reads the full state from the first one, and the increments from the others.
    pub links: Vec<Link>,
    pub last: Manifest,
    /// The groups of moved partitions in the first backup, as in [`Manifest::moved`].
    pub moved: BTreeMap<u16, u16>,
    /// The backups from the first one that [bridges](Manifest::bridges) a move. Their partitions may be in other
    /// groups.
    pub(crate) bridged: Vec<Manifest>,
    /// The tenants that were copied to the region during the bridged backups. The chain lacks their records.
    pub(crate) copied: BTreeSet<TenantId>,
    /// The archive of events in the first one.
    pub archive: Option<Segment>,
    /// The [`Manifest::taken_ms`] of the first one.
    taken_ms: u64,
}

/// One backup of a chain, reduced to what a restore needs.
#[derive(Debug)]
pub struct Link {
    pub number: u64,
    pub moment_ms: u64,
    pub taken_ms: u64,
    /// The steps, by the name of their part.
    pub steps: BTreeMap<String, Step>,
}

/// The transition of one part (a Raft group) from its state in the previous backup to that in this one.
#[derive(Debug)]
pub struct Step {
    /// The rows, unless nothing is new.
    pub segment: Option<Segment>,
    /// The [digest](crate::manifest::State::digest) of the state after it.
    pub state: [u8; 32],
    /// Whether the segment has all objects of the control plane, which replace the previous ones.
    pub has_objects: bool,
    /// The size of the audit log after it.
    pub audit_size: u64,
}

/// The reason why a point in time cannot be restored.
#[derive(Debug, thiserror::Error)]
#[error("{cause}{advice}")]
pub struct Broken {
    pub cause: ManifestError,
    /// The number of the backup that is damaged, if one is.
    pub damaged: Option<u64>,
    /// The advice that is appended to the message.
    advice: String,
}

impl<T: Into<ManifestError>> From<T> for Broken {
    fn from(cause: T) -> Self {
        Self { cause: cause.into(), damaged: None, advice: String::new() }
    }
}

impl Chain {
    /// Fails if the full state may contain changes from well after `at_ms`, because only increments can be cut. The
    /// backup's exact timestamp is always accepted, and selects the backup as it is.
    pub(crate) fn refuse_later_changes(self, at_ms: u64) -> Result<Self, Broken> {
        self.refuse_between(at_ms, self.taken_ms, self.taken_ms)?;
        Ok(self)
    }

    /// Does the same for a backup without [`Manifest::taken_ms`], by the latest stamp in a group's full state.
    pub(crate) fn refuse_later_stamp(&self, at_ms: u64, stamp_ms: u64) -> Result<(), ManifestError> {
        if self.taken_ms > 0 {
            return Ok(());
        }
        // All states were taken before the next backup, even if a clock was ahead.
        let next_ms = self.links.get(1).map_or(stamp_ms, |next| next.moment_ms);
        self.refuse_between(at_ms, stamp_ms.min(next_ms), next_ms)
    }

    fn refuse_between(&self, at_ms: u64, changed_ms: u64, restorable_ms: u64) -> Result<(), ManifestError> {
        let Link { number, moment_ms, .. } = self.links[0];
        if at_ms == moment_ms || changed_ms <= at_ms.saturating_add(PRECISION_MS) {
            return Ok(());
        }
        let from = time(moment_ms);
        let to = time(restorable_ms);
        Err(ManifestError::Nothing(format!(
            "the full backup {number} was being taken then: choose a time before {from}, or from {to} on"
        )))
    }

    /// Returns the group into which a partition is restored.
    pub fn group_of(&self, partition: PartitionId, groups: u16) -> GroupId {
        self.moved.get(&partition.get()).map_or_else(|| partition.group(groups), |group| GroupId::new(*group))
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
    pub fn chain(&self, at_ms: Option<u64>) -> Result<Chain, Broken> {
        let nothing = |what: String| {
            ManifestError::Nothing(format!(
                "{}: region {}/{} has no backup{what}",
                self.store.location(),
                self.cluster,
                self.region
            ))
        };
        let numbers = at_ms.map_or_else(|| Ok(self.numbers(0)?), |at_ms| self.numbers_at(at_ms))?;
        let numbers = numbers.ok_or_else(|| nothing(String::new()))?;
        let Some(at_ms) = at_ms else { return self.chain_to(*numbers.end(), u64::MAX) };
        match self.last_before(&numbers, at_ms)? {
            Some(before) if before.number == *numbers.end() => {
                let last = time(before.moment_ms);
                Err(nothing(format!(" that reaches this time yet: the last one is of {last}; leave --at out for it"))
                    .into())
            }
            Some(before) => {
                // The backup of this very point in time may be a full one after damaged ones.
                let exact = self.last_before(&numbers, at_ms + 1)?.filter(|found| found.moment_ms == at_ms);
                let chain = self.chain_to(exact.as_ref().map_or(before.number + 1, |exact| exact.number), at_ms)?;
                if exact.is_none() {
                    self.refuse_unconfirmed(&chain.last)?;
                }
                chain
                    .refuse_later_changes(at_ms)
                    .or_else(|refusal| self.chain_across(&before)?.ok_or(refusal)?.refuse_later_changes(at_ms))
            }
            // No backup is earlier, so only the exact time of the first one can be restored.
            None => match self.manifest(*numbers.start())? {
                first if first.moment_ms == at_ms => self.chain_to(first.number, at_ms),
                first => {
                    Err(nothing(format!(" from before this time: the first one is of {}", time(first.moment_ms)))
                        .into())
                }
            },
        }
    }

    /// Fails if the region started a new incarnation before another region had confirmed the history that a backup
    /// continues. It was then probably rolled back, and the backup lacks its changes since the snapshot.
    fn refuse_unconfirmed(&self, backup: &Manifest) -> Result<(), ManifestError> {
        let first = backup.unconfirmed_from;
        if first == 0 {
            return Ok(());
        }
        let ends = self.chain_ends()?;
        let ends_incarnation = |[later, end]: &&[Manifest; 2]| {
            end.unconfirmed_from == first && later.timeline == end.timeline && later.incarnation != end.incarnation
        };
        let Some([later, end]) = ends.array_windows().find(ends_incarnation) else { return Ok(()) };
        let before = self.manifest(first - 1).map(|before| format!("up to {}, or ", time(before.moment_ms)));
        Err(ManifestError::Nothing(format!(
            "region {} made the backups {first} to {} while it was cut off after a start, and then began anew, so they \
             may continue a snapshot: choose a time {}from {} on, or the exact time of one of them",
            self.region,
            end.number,
            before.unwrap_or_default(),
            time(later.full_ms)
        )))
    }

    /// Returns the previous chain, extended by the increments of a full backup and of its successor. Unlike the full
    /// state, these can be cut at a time during that full backup. Returns `None` after a gap, or once the previous
    /// chain has expired.
    fn chain_across(&self, full: &Manifest) -> Result<Option<Chain>, Broken> {
        if !full.is_full() || !full.continues || self.numbers(0)?.is_none_or(|all| *all.start() >= full.number) {
            return Ok(None);
        }
        let read = |number| self.manifest(number).map_err(|cause| self.broken(number, cause));
        self.chain_from(read(full.number - 1)?.full, read(full.number + 1)?).map(Some)
    }

    /// Returns the chain that ends with the backup `number`. `at_ms` is a point in time that it covers, or `u64::MAX`.
    pub fn chain_to(&self, number: u64, at_ms: u64) -> Result<Chain, Broken> {
        let read = |number| self.manifest(number).map_err(|cause| self.broken(number, cause));
        let last = read(number)?;
        // A full backup has its full state only as of its own time. An earlier point in time needs the previous chain,
        // followed by the increment that the full backup also carries.
        let base = match last.is_full() && last.moment_ms > at_ms {
            true if !last.continues => return Err(self.uncovered_error(&last).into()),
            true => read(number - 1)?.full,
            false => last.full,
        };
        self.chain_from(base, last)
    }

    fn chain_from(&self, base: u64, last: Manifest) -> Result<Chain, Broken> {
        let mut moved = BTreeMap::new();
        let mut bridged = Vec::new();
        let mut copied = BTreeSet::new();
        let mut taken_ms = 0;
        let mut links = Vec::new();
        let mut archive = None;
        let mut before = None::<Manifest>;
        for (number, manifest) in self.manifests(base..=last.number) {
            let manifest = manifest.map_err(|cause| self.broken(number, cause))?;
            // Each manifest names the digest of the one before, so that no backup of another history gets in between.
            match &before {
                None => {
                    archive = manifest.archive.clone();
                    moved = manifest.moved.clone();
                    taken_ms = manifest.taken_ms;
                }
                Some(before) if manifest.previous == Some(before.digest()) => {}
                Some(_) => return Err(self.broken(number, ManifestError::Gap(self.name(number)))),
            }
            if let Some(before) = before.as_ref().filter(|_| manifest.bridges || !bridged.is_empty()) {
                copied.extend(manifest.copied_since(before));
                bridged.push(manifest.clone());
            }
            links.push(link(before.as_ref(), &manifest));
            before = Some(manifest);
        }
        Ok(Chain { links, last, moved, bridged, copied, archive, taken_ms })
    }

    pub(crate) fn uncovered_error(&self, after: &Manifest) -> ManifestError {
        let before = self.manifest(after.number - 1).map(|before| format!("up to {}, or ", time(before.moment_ms)));
        ManifestError::Nothing(format!(
            "what happened between the backups {} and {} is in neither, since the region was restored, began anew, joined \
             a snapshot, got or left a tenant, or had purged those changes: choose a time {}from {} on",
            after.number - 1,
            after.number,
            before.unwrap_or_default(),
            time(after.moment_ms)
        ))
    }

    /// Returns the error for an unreadable backup. After damage, it names the last point in time that can still be
    /// restored.
    pub fn broken(&self, number: u64, cause: ManifestError) -> Broken {
        let damaged = cause.is_damage().then_some(number);
        Broken { cause, damaged, advice: damaged.map(|number| self.advice(number)).unwrap_or_default() }
    }

    fn advice(&self, damaged: u64) -> String {
        let Ok(Some(before)) = self.last_readable(1..=damaged.saturating_sub(1)) else { return String::new() };
        format!(
            "; the last point in time before this damage is that of backup {}: --at {}. If the region runs, \
             `holdfast backups create --full` begins a new chain",
            before.number,
            time(before.moment_ms)
        )
    }
}

fn link(before: Option<&Manifest>, manifest: &Manifest) -> Link {
    let steps = manifest.parts.iter().map(|(name, part)| {
        let objects = before.and_then(|before| before.parts.get(name)).map(|part| &part.state.objects);
        let segment = if before.is_none() { &part.full_state } else { &part.increment };
        let has_objects = objects != Some(&part.state.objects);
        (
            name.clone(),
            Step {
                segment: segment.clone(),
                state: part.state.digest(),
                has_objects,
                audit_size: part.state.audit_size,
            },
        )
    });
    Link { number: manifest.number, moment_ms: manifest.moment_ms, taken_ms: manifest.taken_ms, steps: steps.collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::{key, written};

    fn numbers(catalog: &Catalog, at_ms: Option<u64>) -> Result<Vec<u64>, String> {
        let chain = catalog.chain(at_ms).map_err(|error| error.to_string())?;
        Ok(chain.links.iter().map(|link| link.number).collect())
    }

    #[test]
    fn a_point_in_time_is_restored_from_the_full_backup_before_it_to_the_first_one_after_it() {
        let folder = tempfile::tempdir().unwrap();
        let catalog = written(folder.path(), 7, &[1, 5]);
        let chain = |at_ms| numbers(&catalog, at_ms);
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
    fn a_point_in_time_that_a_restored_region_has_left_out_is_not_made_up() {
        let folder = tempfile::tempdir().unwrap();
        let catalog = written(folder.path(), 2, &[1]);
        let last = catalog.manifest(2).unwrap();
        let anew = Manifest { number: 3, full: 3, moment_ms: 30, previous: Some(last.digest()), ..last };
        Manifest { incarnation: 1, continues: false, ..anew }.store(&*catalog.store, &key(1)).unwrap();
        assert_eq!([20, 30].map(|at_ms| numbers(&catalog, Some(at_ms)).unwrap()), [vec![1, 2], vec![3]]);
        let refusal = numbers(&catalog, Some(25)).unwrap_err();
        assert!(refusal.contains("up to 1970-01-01T00:00:00.020Z, or from 1970-01-01T00:00:00.030Z on"), "{refusal}");
    }

    #[test]
    fn unconfirmed_backups_cover_no_moment_once_their_region_has_begun_anew() {
        let folder = tempfile::tempdir().unwrap();
        let catalog = written(folder.path(), 2, &[1]);
        let append = |change: fn(Manifest) -> Manifest, number: u64| {
            let last = catalog.manifest(number - 1).unwrap();
            let next = Manifest { number, moment_ms: number * 10, previous: Some(last.digest()), ..last };
            change(next).store(&*catalog.store, &key(1)).unwrap();
        };
        append(|next| Manifest { unconfirmed_from: 3, ..next }, 3);
        append(|next| next, 4);
        assert_eq!(numbers(&catalog, Some(25)).unwrap(), [1, 2, 3]);
        append(
            |next| Manifest { incarnation: 1, full: 5, full_ms: 50, continues: false, unconfirmed_from: 0, ..next },
            5,
        );
        for at_ms in [25, 35] {
            let refusal = numbers(&catalog, Some(at_ms)).unwrap_err();
            assert!(
                refusal.contains("up to 1970-01-01T00:00:00.020Z, or from 1970-01-01T00:00:00.050Z on"),
                "{refusal}"
            );
        }
        assert_eq!([15, 30].map(|at_ms| numbers(&catalog, Some(at_ms)).unwrap().len()), [2, 3]);
    }

    #[test]
    fn a_point_in_time_during_a_slow_full_backup_needs_the_previous_chain() {
        for continues in [true, false] {
            let folder = tempfile::tempdir().unwrap();
            let catalog = written(folder.path(), 1, &[1]);
            for (number, moment_ms, taken_ms) in [(2, 2_000, 5_000), (3, 9_000, 0)] {
                let last = catalog.manifest(number - 1).unwrap();
                let mut next = Manifest { number, full: 2, moment_ms, taken_ms, previous: Some(last.digest()), ..last };
                next.continues = continues || number == 3;
                next.bridges = continues && number == 2;
                // Tenant 7 arrives, and tenant 8 leaves.
                let states: [&[&str]; 2] =
                    if number == 2 { [&["whole", ""], &["", "gone"]] } else { [&["whole"], &["gone"]] };
                let states = states.map(|all| all.iter().map(ToString::to_string).collect());
                next.parts.entry("data-0".into()).or_default().state.copies = (7..).zip(states).collect();
                next.store(&*catalog.store, &key(1)).unwrap();
            }
            let chain = |at_ms| numbers(&catalog, Some(at_ms));
            assert_eq!([2_000, 4_000].map(|at_ms| chain(at_ms).unwrap()), [vec![2], vec![2, 3]]);
            for found in [2_001, 3_999].map(chain) {
                if continues {
                    assert_eq!(catalog.chain(Some(2_001)).unwrap().copied, [TenantId::new(7)].into());
                    assert_eq!(found.unwrap(), [1, 2, 3]);
                } else {
                    assert!(found.unwrap_err().contains(&format!(
                        "before {}, or from {} on",
                        time(2_000),
                        time(5_000)
                    )));
                }
            }
        }
    }

    #[test]
    fn a_clock_that_was_ahead_blocks_no_point_in_time_from_the_next_backup_on() {
        let folder = tempfile::tempdir().unwrap();
        let chain = written(folder.path(), 2, &[1]).chain(Some(20)).unwrap();
        chain.refuse_later_stamp(20, 3_600_000).unwrap();
    }

    // Invariant (backups): Damage blocks only the points in time that need the backup.
    #[test]
    fn damage_blocks_only_the_points_in_time_that_need_the_backup_and_the_last_good_one_is_named() {
        for damaged in 2..=9 {
            for content in [None, Some("")] {
                let folder = tempfile::tempdir().unwrap();
                let catalog = written(folder.path(), 10, &[1, 7]);
                let path = folder.path().join(catalog.name(damaged));
                content.map_or_else(|| std::fs::remove_file(&path), |content| std::fs::write(&path, content)).unwrap();
                for number in 1..=10 {
                    let is_needed = (if number < 7 { 1 } else { 7 }..=number).contains(&damaged);
                    match numbers(&catalog, Some(number * 10)) {
                        Ok(found) => assert!(!is_needed && found.last() == Some(&number), "{damaged} {number}"),
                        Err(said) => {
                            assert!(is_needed && said.contains(&format!("--at {}", time(damaged * 10 - 10))), "{said}")
                        }
                    }
                }
            }
        }
    }

    // Invariant (backups): A missing, replaced or foreign backup is noticed.
    #[test]
    fn a_backup_that_is_replaced_or_not_of_the_region_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let catalog = written(folder.path(), 4, &[1]);
        let cause = |catalog: &Catalog| catalog.chain(None).unwrap_err().cause;
        assert!(matches!(
            cause(&Catalog { signer: key(2).verifying_key(), ..catalog.clone() }),
            ManifestError::NotSigned(_)
        ));
        let second = catalog.manifest(2).unwrap();
        let path = |number| folder.path().join(catalog.name(number));
        assert_eq!(second.store(&*catalog.store, &key(1)).unwrap_err().kind(), std::io::ErrorKind::AlreadyExists);
        std::fs::copy(path(2), path(5)).unwrap();
        assert!(matches!(cause(&catalog), ManifestError::Malformed(_)), "a copy under another name");
        std::fs::remove_file(path(5)).and_then(|()| std::fs::remove_file(path(2))).unwrap();
        Manifest { moment_ms: 21, ..second }.store(&*catalog.store, &key(1)).unwrap();
        assert!(matches!(cause(&catalog), ManifestError::Gap(_)), "a replaced manifest");
    }
}
