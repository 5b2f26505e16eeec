//! Manifests: what a backup consists of, and the hashes of the state that it restores.
//!
//! A manifest is a line of JSON and a line with its signature. The backup exists once it is stored. Each names the digest
//! of the one before it, so that a missing or replaced backup is noticed.

use crate::segment::Segment;
use crate::signed::{self, Refused};
use crate::store::Store;
use keyring::{SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;

/// The version of the format.
pub const VERSION: u32 = 1;
/// The ending of a manifest's name.
const ENDING: &str = ".manifest";
/// Signed before the JSON, so that the signature is valid for nothing else.
const PURPOSE: &[u8] = b"holdfast backup manifest\n";

/// One backup of a region.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// The version of the format.
    pub version: u32,
    /// The cluster.
    pub cluster: String,
    /// The region.
    pub region: String,
    /// The incarnation of the region. A new one begins its logs anew, or goes on from an earlier state.
    pub incarnation: u16,
    /// The number, one more than that of the backup before.
    pub number: u64,
    /// The number of the full backup that this one continues; its own if it is a full one.
    pub full: u64,
    /// The time of that one, in milliseconds since 1970.
    pub full_ms: u64,
    /// The digest of the manifest before, except for the first.
    pub previous: Option<String>,
    /// Whether it has all that is new since the backup before. A full one may not.
    pub continues: bool,
    /// The time at which the state was as stored, in milliseconds since 1970. Never before that of the backup before.
    pub moment_ms: u64,
    /// The node that wrote it.
    pub node: String,
    /// The parts by name: `control`, `data-0`, …
    pub parts: BTreeMap<String, Part>,
}

/// The state of a group, and the segments that lead to it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Part {
    /// The segment with the whole state, in a full backup.
    pub whole: Option<Segment>,
    /// The segment with what is new since the backup before; none if nothing is.
    pub news: Option<Segment>,
    /// The state after it.
    pub state: State,
}

/// The hashes of a group's state. They are compared with what comes out of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The partitions that have changes, by number.
    pub partitions: BTreeMap<u16, Partition>,
    /// The number of entries in the audit log.
    pub audit_size: u64,
    /// The root hash of the audit log, in hexadecimal.
    pub audit_root: String,
    /// The number of the next received event.
    pub event_next: u64,
    /// The digest of what is known about joined snapshots of other regions, in hexadecimal; empty if there were none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub joins: String,
    /// The digest of the control plane's objects, in hexadecimal; empty for other groups.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub objects: String,
}

/// The state of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// The sum of its records' hashes, in hexadecimal, as `holdfast cluster compare` compares it.
    pub hash: String,
    /// The last change of each region, as region, incarnation and sequence.
    pub vector: Vec<(u16, u16, u64)>,
}

/// The reason why a manifest is refused.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// It cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It is damaged, or of another version.
    #[error("{0}: it is damaged, or was written by another version of the program")]
    Malformed(String),
    /// It is not signed by the region.
    #[error("{0}: it is not signed by the key of its region, so somebody else may have written it")]
    NotSigned(String),
    /// A backup is missing or was replaced.
    #[error("{0}: the backup before it is missing or was replaced, so what it continues is not there")]
    Gap(String),
    /// There is no backup that can be used.
    #[error("{0}")]
    Nothing(String),
}

impl Manifest {
    /// Returns the folder of a region's backups.
    pub fn folder(cluster: &str, region: &str) -> String {
        format!("{cluster}/{region}")
    }

    /// Returns the beginning of the names of a backup's files.
    pub fn prefix(&self) -> String {
        format!("{}/{:010}", Self::folder(&self.cluster, &self.region), self.number)
    }

    /// Whether everything is in it.
    pub fn is_full(&self) -> bool {
        self.number == self.full
    }

    /// Returns the size of all segments.
    pub fn size_bytes(&self) -> u64 {
        self.segments().map(|segment| segment.size_bytes).sum()
    }

    /// Returns the segments.
    pub fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.parts.values().flat_map(|part| part.whole.iter().chain(&part.news))
    }

    fn json(&self) -> String {
        serde_json::to_string(self).expect("a manifest has only types that JSON has")
    }

    /// Returns the digest, which the next manifest and the audit log name.
    pub fn digest(&self) -> String {
        blake3::hash(self.json().as_bytes()).to_hex().to_string()
    }

    /// Signs and stores the manifest. With it the backup exists.
    ///
    /// # Errors
    /// Has the kind `AlreadyExists` if there is a backup of this number.
    pub fn store(&self, store: &dyn Store, key: &SigningKey) -> io::Result<()> {
        signed::write(store, &format!("{}{ENDING}", self.prefix()), PURPOSE, &self.json(), key)
    }

    /// Reads a manifest and verifies its signature.
    pub fn read(store: &dyn Store, name: &str, key: &VerifyingKey) -> Result<Self, ManifestError> {
        let malformed = || ManifestError::Malformed(name.to_owned());
        let json = signed::read(store, name, PURPOSE, key).map_err(|refused| match refused {
            Refused::Io(error) => error.into(),
            Refused::Malformed => malformed(),
            Refused::NotSigned => ManifestError::NotSigned(name.to_owned()),
        })?;
        let manifest: Self = serde_json::from_str(&json).map_err(|_| malformed())?;
        // The name is not signed: a copy under another name must not count as another backup.
        let is_named = format!("{}{ENDING}", manifest.prefix()) == name && manifest.json() == json;
        if is_named && manifest.version == VERSION { Ok(manifest) } else { Err(malformed()) }
    }

    /// Returns the names of a region's manifests, the oldest first.
    pub fn names(store: &dyn Store, cluster: &str, region: &str) -> io::Result<Vec<String>> {
        let mut names = store.list(&Self::folder(cluster, region))?;
        names.retain(|name| name.ends_with(ENDING));
        Ok(names)
    }

    /// Returns the last manifest of a region.
    pub fn last(
        store: &dyn Store,
        cluster: &str,
        region: &str,
        key: &VerifyingKey,
    ) -> Result<Option<Self>, ManifestError> {
        let names = Self::names(store, cluster, region)?;
        names.last().map(|name| Self::read(store, name, key)).transpose()
    }

    /// Removes the backups of a region that are not needed to restore any moment since `keep_ms`. Returns how many files
    /// that were.
    pub fn expire(
        store: &dyn Store,
        cluster: &str,
        region: &str,
        key: &VerifyingKey,
        keep_ms: u64,
    ) -> Result<usize, ManifestError> {
        let names = Self::names(store, cluster, region)?;
        let Some(place) = first_from(store, &names, key, keep_ms)?.checked_sub(1) else { return Ok(0) };
        let base = Self::read(store, &names[place], key)?.full;
        let end = format!("{}/{base:010}", Self::folder(cluster, region));
        let old: Vec<String> =
            store.list(&Self::folder(cluster, region))?.into_iter().filter(|name| *name < end).collect();
        // Manifests go first, so that no backup is listed whose segments are gone.
        let (manifests, segments): (Vec<_>, Vec<_>) = old.iter().partition(|name| name.ends_with(ENDING));
        manifests.iter().chain(&segments).try_for_each(|name| store.remove(name))?;
        Ok(old.len())
    }

    /// Returns the backups to restore, in order: a full one, of which the whole state counts, and those after it, of
    /// which the news count, until the first one that reaches the time `at_ms`, or the last one.
    pub fn chain(
        store: &dyn Store,
        cluster: &str,
        region: &str,
        key: &VerifyingKey,
        at_ms: Option<u64>,
    ) -> Result<Vec<Self>, ManifestError> {
        let mut names = Self::names(store, cluster, region)?;
        let nothing = |what| ManifestError::Nothing(format!("{}: region {region} has no backup{what}", store.place()));
        if let Some(at_ms) = at_ms {
            let end = first_from(store, &names, key, at_ms)?;
            if end == names.len() && end > 0 {
                return Err(nothing(" that reaches this moment yet"));
            }
            names.truncate(end + 1);
        }
        let mut chain: Vec<Self> = Vec::new();
        for name in names.iter().rev() {
            let manifest = Self::read(store, name, key)?;
            if let Some(later) = chain.last() {
                if later.previous.as_deref() != Some(&manifest.digest()) {
                    return Err(ManifestError::Gap(format!("{}{ENDING}", later.prefix())));
                }
                if !later.continues {
                    let (before, after) = (manifest.number, later.number);
                    return Err(ManifestError::Nothing(format!(
                        "what happened between the backups {before} and {after} is in neither, since the region was \
                         restored or began anew: choose a moment up to backup {before}, or from backup {after} on"
                    )));
                }
            }
            let is_base = manifest.is_full() && at_ms.is_none_or(|at_ms| manifest.moment_ms <= at_ms);
            chain.push(manifest);
            if is_base {
                chain.reverse();
                return Ok(chain);
            }
        }
        match chain.last() {
            Some(first) if first.previous.is_some() => Err(ManifestError::Gap(format!("{}{ENDING}", first.prefix()))),
            Some(_) => Err(nothing(" from before this moment")),
            None => Err(nothing("")),
        }
    }
}

/// Returns the place of the first backup that has everything up to this time.
fn first_from(store: &dyn Store, names: &[String], key: &VerifyingKey, at_ms: u64) -> Result<usize, ManifestError> {
    let (mut from, mut to) = (0, names.len());
    while from < to {
        let middle = from.midpoint(to);
        if Manifest::read(store, &names[middle], key)?.moment_ms < at_ms { from = middle + 1 } else { to = middle }
    }
    Ok(from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Folder;
    use keyring::Secret;

    fn key(byte: u8) -> SigningKey {
        SigningKey::from_seed(Secret::from_bytes([byte; 32]))
    }

    /// Stores backups at 10, 20, … ms. Those in `full` are full ones.
    fn written(store: &dyn Store, count: u64, full: &[u64]) -> Vec<Manifest> {
        let mut all: Vec<Manifest> = Vec::new();
        for number in 1..=count {
            let manifest = Manifest {
                version: VERSION,
                cluster: "c".into(),
                region: "eu".into(),
                incarnation: 0,
                number,
                full: full.iter().copied().filter(|full| *full <= number).max().unwrap(),
                full_ms: 0,
                previous: all.last().map(Manifest::digest),
                continues: number > 1,
                moment_ms: number * 10,
                node: "eu-1".into(),
                parts: BTreeMap::from([("data-0".to_owned(), Part::default())]),
            };
            manifest.store(store, &key(1)).unwrap();
            all.push(manifest);
        }
        all
    }

    #[test]
    fn a_moment_is_restored_from_the_full_backup_before_it_to_the_first_one_after_it() {
        let folder = tempfile::tempdir().unwrap();
        let store = Folder::open(folder.path()).unwrap();
        written(&store, 7, &[1, 5]);
        let chain = |at_ms| {
            let found = Manifest::chain(&store, "c", "eu", &key(1).verifying_key(), at_ms);
            found.map(|chain| chain.iter().map(|one| one.number).collect::<Vec<_>>()).map_err(|error| error.to_string())
        };
        assert_eq!(chain(None).unwrap(), [5, 6, 7]);
        assert_eq!(chain(Some(70)).unwrap(), [5, 6, 7]);
        assert_eq!(chain(Some(55)).unwrap(), [5, 6]);
        assert_eq!(chain(Some(45)).unwrap(), [1, 2, 3, 4, 5], "the news of a full backup lead there too");
        assert_eq!(chain(Some(50)).unwrap(), [5]);
        assert_eq!(chain(Some(25)).unwrap(), [1, 2, 3]);
        assert_eq!(chain(Some(10)).unwrap(), [1]);
        assert!(chain(Some(9)).unwrap_err().contains("before this moment"));
        assert!(chain(Some(71)).unwrap_err().contains("reaches this moment"));
    }

    #[test]
    fn a_moment_that_a_restored_region_has_left_out_is_not_made_up() {
        let folder = tempfile::tempdir().unwrap();
        let store = Folder::open(folder.path()).unwrap();
        let last = written(&store, 2, &[1]).remove(1);
        let anew = Manifest { number: 3, full: 3, moment_ms: 30, previous: Some(last.digest()), ..last };
        Manifest { incarnation: 1, continues: false, ..anew }.store(&store, &key(1)).unwrap();
        let chain =
            |at_ms| Manifest::chain(&store, "c", "eu", &key(1).verifying_key(), Some(at_ms)).map(|all| all.len());
        assert_eq!((chain(20).unwrap(), chain(30).unwrap()), (2, 1));
        assert!(chain(25).unwrap_err().to_string().contains("up to backup 2, or from backup 3 on"));
    }

    #[test]
    fn what_no_kept_moment_needs_expires() {
        let folder = tempfile::tempdir().unwrap();
        let store = Folder::open(folder.path()).unwrap();
        written(&store, 7, &[1, 3, 6]);
        let (key, first) = (key(1).verifying_key(), |at_ms| {
            let chain = Manifest::chain(&store, "c", "eu", &key(1).verifying_key(), Some(at_ms));
            chain.map(|chain| chain[0].number).ok()
        });
        let expire = |keep_ms| Manifest::expire(&store, "c", "eu", &key, keep_ms).unwrap();
        assert_eq!((expire(5), expire(10), expire(29)), (0, 0, 0));
        assert_eq!((expire(55), first(55), first(25)), (2, Some(3), None));
        assert_eq!((expire(1_000), first(65), first(55)), (3, Some(6), None));
    }

    #[test]
    fn a_backup_that_is_missing_or_not_of_the_region_is_noticed() {
        let folder = tempfile::tempdir().unwrap();
        let store = Folder::open(folder.path()).unwrap();
        let all = written(&store, 4, &[1]);
        let chain = |by: u8| Manifest::chain(&store, "c", "eu", &key(by).verifying_key(), None);
        assert_eq!(chain(1).unwrap(), all);
        assert!(matches!(chain(2), Err(ManifestError::NotSigned(_))));
        let name = |number: u64| format!("c/eu/{number:010}{ENDING}");
        let path = |number| folder.path().join(name(number));
        assert_eq!(all[2].store(&store, &key(1)).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        std::fs::copy(path(2), path(5)).unwrap();
        assert!(matches!(chain(1), Err(ManifestError::Malformed(_))), "a copy under another name");
        std::fs::remove_file(path(5)).and_then(|()| std::fs::remove_file(path(2))).unwrap();
        assert!(matches!(chain(1), Err(ManifestError::Gap(_))));
        Manifest { moment_ms: 21, ..all[1].clone() }.store(&store, &key(1)).unwrap();
        assert!(matches!(chain(1), Err(ManifestError::Gap(_))), "another one in its place");
    }
}
