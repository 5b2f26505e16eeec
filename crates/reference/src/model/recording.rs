//! The model of a tenant's recordings: the versions that must stay, those that must be gone, and the listens.
//!
//! A refusal proves nothing here, because a request may fail after it has taken effect. So every attempt to remove a
//! version may succeed at any later time, unless an acknowledged lock keeps that version.

use crate::Check;
use std::collections::BTreeMap;
use std::time::Duration;

/// The text that occurs throughout every recording, and nowhere else.
pub const PLAINTEXT_MARKER: &str = "<audio ";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bucket {
    pub name: &'static str,
    pub is_versioned: bool,
    pub has_lock: bool,
    /// Whether another region has an upload before it is acknowledged.
    pub is_remote: bool,
}

/// A lock. No retention ends during a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lock {
    Hold,
    Governance,
    Compliance,
}

/// An uploaded version of a recording. Times are relative to the start of the run.
#[derive(Clone, Debug, Default)]
pub struct RecordingVersion {
    pub bucket: Bucket,
    /// The number from which its name and subject are derived. It is the number of the first version with this name.
    pub name_number: usize,
    pub size: usize,
    pub region: usize,
    pub sent_at: Duration,
    pub id: Option<String>,
    /// The time at which a response first showed it.
    pub stored_at: Option<Duration>,
    /// Whether another region has confirmed it.
    pub is_remote: bool,
    /// Whether it, or only its bytes, may have been lost with a region or by a restore.
    pub may_be_lost: bool,
    /// Whether it was uploaded after the point in time of a restore.
    pub is_undone: bool,
    /// The versions of its name that its region certainly had before it.
    pub predecessors: Vec<usize>,
    /// The times from which regions certainly have it, or have had it.
    pub present_since: BTreeMap<usize, Duration>,
    /// The times from which regions must not show it.
    pub absent_since: BTreeMap<usize, Duration>,
    /// The number of requests that may remove it.
    pub removal_attempts: u64,
    /// The time at which a response proved its removal.
    pub removed_at: Option<Duration>,
    /// Whether an erasure has certainly removed it. An erasure survives every loss and restore.
    pub is_erased: bool,
    /// Whether its name was to be deleted or erased. No further upload has that name.
    pub is_name_retired: bool,
    /// Its locks, each with the time of its acknowledgement unless it came with the upload.
    pub locks: Vec<(Lock, Option<Duration>)>,
    /// The kinds of locks that a custodian has tried to release or to bypass.
    pub released_locks: Vec<Lock>,
    /// The changes of its tags, as the times of request and acknowledgement. Each tag ends with its index here.
    pub tag_changes: Vec<(Duration, Option<Duration>)>,
    /// The time at which the addition of a second subject was acknowledged.
    pub subject_added_at: Option<Duration>,
}

impl RecordingVersion {
    pub fn is_locked(&self) -> bool {
        self.locks.iter().any(|(lock, _)| !self.released_locks.contains(lock))
    }

    /// Returns whether it must exist with all its bytes.
    pub fn must_exist(&self) -> bool {
        self.stored_at.is_some() && !self.may_be_lost && (self.removal_attempts == 0 || self.is_locked())
    }

    /// Returns whether a region had shown it by a time.
    pub fn was_present(&self, region: usize, time: Duration) -> bool {
        self.present_since.get(&region).is_some_and(|since| *since <= time)
    }

    /// Returns the check that fails if it is missing.
    pub const fn check_if_missing(&self) -> Check {
        if self.removal_attempts == 0 { Check::Bytes } else { Check::Locks }
    }
}

#[derive(Debug, Default)]
pub struct RecordingModel {
    pub buckets: Vec<Bucket>,
    /// All uploads. A version's number is its position.
    pub versions: Vec<RecordingVersion>,
    /// The number of responses with bytes, by region and id of the version.
    pub listens: BTreeMap<(usize, String), u64>,
    /// The number of losses, restores, and starts and ends of moves. Each invalidates all knowledge about regions.
    pub epoch: u64,
}

impl RecordingModel {
    /// Returns the numbers of the versions of a name.
    pub fn versions_with_name(&self, name: usize) -> Vec<usize> {
        (name..self.versions.len()).filter(|number| self.versions[*number].name_number == name).collect()
    }

    /// Enters an upload that is about to be sent, and returns its number.
    pub fn add_upload(&mut self, mut version: RecordingVersion) -> usize {
        for number in self.versions_with_name(version.name_number) {
            let earlier = &mut self.versions[number];
            let replaces = !version.bucket.is_versioned;
            earlier.removal_attempts += u64::from(replaces);
            match earlier.was_present(version.region, version.sent_at) {
                true => version.predecessors.push(number),
                // Of concurrent uploads either may win.
                false => version.removal_attempts += u64::from(replaces),
            }
        }
        self.versions.push(version);
        self.versions.len() - 1
    }

    /// Records that a name is about to be deleted or erased. A delete marker removes nothing.
    pub fn retire_name(&mut self, name: usize, removes: bool) {
        for version in self.versions.iter_mut().filter(|version| version.name_number == name) {
            version.is_name_retired = true;
            version.removal_attempts += u64::from(removes);
        }
    }

    pub fn clear_region_knowledge(&mut self) {
        self.epoch += 1;
        for version in &mut self.versions {
            version.present_since.clear();
            version.absent_since.clear();
            version.tag_changes.iter_mut().for_each(|(_, acknowledged)| *acknowledged = None);
            version.subject_added_at = None;
        }
    }

    /// Records that a region loses its disks. It may have been the home, with locks and purges that no other one has.
    /// With `may_lose_any`, it may also have had the last copies of other regions' uploads.
    pub fn lose_region(&mut self, region: usize, may_lose_any: bool) {
        self.clear_region_knowledge();
        self.listens.retain(|(listen_region, _), _| *listen_region != region);
        for version in &mut self.versions {
            version.may_be_lost |= may_lose_any || version.region == region && !version.is_remote;
            version.locks.retain(|(_, acknowledged)| acknowledged.is_none());
            version.removed_at = None;
        }
    }

    /// Rolls back to a point between two times. Later removals stay possible: no backup need have had those bytes.
    pub fn rewind(&mut self, from: Duration, to: Duration) {
        self.clear_region_knowledge();
        self.listens.clear();
        for version in &mut self.versions {
            version.is_undone |= version.sent_at > to;
            version.may_be_lost |= version.stored_at.is_none_or(|time| time >= from);
            version.locks.retain(|(_, acknowledged)| acknowledged.is_none_or(|time| time < from));
            version.removed_at.take_if(|time| *time >= from);
        }
    }

    /// Records that these regions have all acknowledged changes, and have ended all erasures.
    pub fn mark_replicated(&mut self, regions: &[usize], now: Duration) {
        for version in &mut self.versions {
            if version.stored_at.is_some() && !version.may_be_lost {
                version.present_since.extend(regions.iter().map(|region| (*region, now)));
            }
            if version.removed_at.is_some() || version.is_erased {
                version.absent_since.extend(regions.iter().map(|region| (*region, now)));
            }
        }
    }
}

/// Returns the bytes of an upload. Each piece of about 25 bytes names the upload and its own position.
pub fn recording_content(tenant: &str, number: usize, size: usize) -> Vec<u8> {
    let pieces =
        (0_usize..).flat_map(|piece| format!("{PLAINTEXT_MARKER}{piece} of {number} of {tenant}>").into_bytes());
    pieces.take(size).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn secs(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn stored_version(region: usize) -> RecordingVersion {
        RecordingVersion {
            region,
            stored_at: Some(secs(1)),
            present_since: [(region, secs(1))].into(),
            ..RecordingVersion::default()
        }
    }

    #[test]
    fn reference_model_guarantees_only_latest_upload_in_unversioned_bucket() {
        let mut model = RecordingModel::default();
        let must_exist =
            |model: &RecordingModel| model.versions.iter().map(RecordingVersion::must_exist).collect::<Vec<_>>();
        model.add_upload(stored_version(0));
        model.add_upload(RecordingVersion { sent_at: secs(2), ..stored_version(0) });
        assert_eq!(must_exist(&model), [false, true]);
        model.add_upload(RecordingVersion { sent_at: secs(3), ..stored_version(1) });
        assert_eq!(must_exist(&model), [false, false, false]);
    }

    #[test]
    fn reference_model_tolerates_loss_of_later_object_locks_with_region() {
        let locked = |acknowledged| RecordingVersion {
            locks: vec![(Lock::Hold, acknowledged)],
            removal_attempts: 1,
            ..stored_version(0)
        };
        let mut model =
            RecordingModel { versions: vec![locked(None), locked(Some(secs(2)))], ..RecordingModel::default() };
        assert!(model.versions.iter().all(RecordingVersion::must_exist));
        model.lose_region(1, false);
        assert!(model.versions[0].must_exist() && !model.versions[1].must_exist());
    }
}
