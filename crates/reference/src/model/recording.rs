//! The model of a tenant's recordings: the versions that must stay, those that must be gone, and the listens.
//!
//! A refusal proves nothing here, because a request may fail after it has taken effect. So every attempt to remove a
//! version may succeed at any later time, unless an acknowledged lock keeps that version.

use crate::Check;
use std::collections::BTreeMap;
use std::time::Duration;

/// The text that occurs throughout every recording, and nowhere else.
pub const PLAINTEXT: &str = "<audio ";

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
pub struct Version {
    pub bucket: Bucket,
    /// The number from which its name and subject are derived: that of the first version with this name.
    pub name: usize,
    pub size: usize,
    pub region: usize,
    pub sent: Duration,
    pub id: Option<String>,
    /// The time at which a response first showed it.
    pub stored: Option<Duration>,
    /// Whether another region has confirmed it.
    pub is_remote: bool,
    /// Whether it, or only its bytes, may have been lost with a region or by a restore.
    pub may_be_lost: bool,
    /// Whether it was uploaded after the point in time of a restore.
    pub is_undone: bool,
    /// The versions of its name that its region certainly had before it.
    pub follows: Vec<usize>,
    /// The times from which regions certainly have it, or have had it.
    pub shown_in: BTreeMap<usize, Duration>,
    /// The times from which regions must not show it.
    pub gone_in: BTreeMap<usize, Duration>,
    /// The number of requests that may remove it.
    pub removals: u64,
    /// The time at which a response proved its removal.
    pub removed: Option<Duration>,
    /// Whether an erasure has certainly taken it. That survives every loss and restore.
    pub is_erased: bool,
    /// Whether its name was to be deleted or erased. No further upload has that name.
    pub is_closed: bool,
    /// Its locks, each with the time of its acknowledgement unless it came with the upload.
    pub locks: Vec<(Lock, Option<Duration>)>,
    /// The kinds of locks that a custodian has tried to release or to bypass.
    pub lifted: Vec<Lock>,
    /// The changes of its tags, as the times of request and acknowledgement. Each tag ends with its index here.
    pub taggings: Vec<(Duration, Option<Duration>)>,
    /// The time at which the addition of a second subject was acknowledged.
    pub subject_added: Option<Duration>,
}

impl Version {
    pub fn is_locked(&self) -> bool {
        self.locks.iter().any(|(lock, _)| !self.lifted.contains(lock))
    }

    /// Returns whether it must exist with all its bytes.
    pub fn must_stay(&self) -> bool {
        self.stored.is_some() && !self.may_be_lost && (self.removals == 0 || self.is_locked())
    }

    /// Returns whether a region had shown it by a time.
    pub fn was_shown(&self, region: usize, by: Duration) -> bool {
        self.shown_in.get(&region).is_some_and(|since| *since <= by)
    }

    /// Returns the check that fails if it is missing.
    pub const fn keeper(&self) -> Check {
        if self.removals == 0 { Check::Bytes } else { Check::Locks }
    }
}

#[derive(Debug, Default)]
pub struct Recordings {
    pub buckets: Vec<Bucket>,
    /// All uploads. A version's number is its position.
    pub versions: Vec<Version>,
    /// The number of responses with bytes, by region and id of the version.
    pub listens: BTreeMap<(usize, String), u64>,
    /// The number of losses, restores, and starts and ends of moves. Each invalidates all knowledge about regions.
    pub epoch: u64,
}

impl Recordings {
    /// Returns the numbers of the versions of a name.
    pub fn named(&self, name: usize) -> Vec<usize> {
        (name..self.versions.len()).filter(|number| self.versions[*number].name == name).collect()
    }

    /// Enters an upload that is about to be sent, and returns its number.
    pub fn add(&mut self, mut version: Version) -> usize {
        for number in self.named(version.name) {
            let earlier = &mut self.versions[number];
            let replaces = !version.bucket.is_versioned;
            earlier.removals += u64::from(replaces);
            match earlier.was_shown(version.region, version.sent) {
                true => version.follows.push(number),
                // Of concurrent uploads either may win.
                false => version.removals += u64::from(replaces),
            }
        }
        self.versions.push(version);
        self.versions.len() - 1
    }

    /// Records that a name is about to be deleted or erased. A delete marker removes nothing.
    pub fn close(&mut self, name: usize, removes: bool) {
        for version in self.versions.iter_mut().filter(|version| version.name == name) {
            version.is_closed = true;
            version.removals += u64::from(removes);
        }
    }

    pub fn forget_places(&mut self) {
        self.epoch += 1;
        for version in &mut self.versions {
            version.shown_in.clear();
            version.gone_in.clear();
            version.taggings.iter_mut().for_each(|(_, acknowledged)| *acknowledged = None);
            version.subject_added = None;
        }
    }

    /// Records that a region loses its disks. It may have been the home, with locks and purges that no other one has.
    /// With `takes_any`, it may also have had the last copies of other regions' uploads.
    pub fn lose(&mut self, region: usize, takes_any: bool) {
        self.forget_places();
        self.listens.retain(|(of, _), _| *of != region);
        for version in &mut self.versions {
            version.may_be_lost |= takes_any || version.region == region && !version.is_remote;
            version.locks.retain(|(_, acknowledged)| acknowledged.is_none());
            version.removed = None;
        }
    }

    /// Rolls back to a point between two times. Later removals stay possible: no backup need have had those bytes.
    pub fn rewind(&mut self, from: Duration, to: Duration) {
        self.forget_places();
        self.listens.clear();
        for version in &mut self.versions {
            version.is_undone |= version.sent > to;
            version.may_be_lost |= version.stored.is_none_or(|at| at >= from);
            version.locks.retain(|(_, acknowledged)| acknowledged.is_none_or(|at| at < from));
            version.removed.take_if(|at| *at >= from);
        }
    }

    /// Records that these regions have all acknowledged changes, and have ended all erasures.
    pub fn spread(&mut self, regions: &[usize], now: Duration) {
        for version in &mut self.versions {
            if version.stored.is_some() && !version.may_be_lost {
                version.shown_in.extend(regions.iter().map(|region| (*region, now)));
            }
            if version.removed.is_some() || version.is_erased {
                version.gone_in.extend(regions.iter().map(|region| (*region, now)));
            }
        }
    }
}

/// Returns the bytes of an upload. Each piece of about 25 bytes names the upload and its own position.
pub fn content(tenant: &str, number: usize, size: usize) -> Vec<u8> {
    let pieces = (0_usize..).flat_map(|piece| format!("{PLAINTEXT}{piece} of {number} of {tenant}>").into_bytes());
    pieces.take(size).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn stored(region: usize) -> Version {
        Version { region, stored: Some(at(1)), shown_in: [(region, at(1))].into(), ..Version::default() }
    }

    #[test]
    fn without_versioning_only_an_upload_that_follows_all_others_must_stay() {
        let mut model = Recordings::default();
        let stays = |model: &Recordings| model.versions.iter().map(Version::must_stay).collect::<Vec<_>>();
        model.add(stored(0));
        model.add(Version { sent: at(2), ..stored(0) });
        assert_eq!(stays(&model), [false, true]);
        model.add(Version { sent: at(3), ..stored(1) });
        assert_eq!(stays(&model), [false, false, false]);
    }

    #[test]
    fn a_lost_region_takes_later_locks_and_leaves_those_of_the_upload() {
        let locked = |acknowledged| Version { locks: vec![(Lock::Hold, acknowledged)], removals: 1, ..stored(0) };
        let mut model = Recordings { versions: vec![locked(None), locked(Some(at(2)))], ..Recordings::default() };
        assert!(model.versions.iter().all(Version::must_stay));
        model.lose(1, false);
        assert!(model.versions[0].must_stay() && !model.versions[1].must_stay());
    }
}
