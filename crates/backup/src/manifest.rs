//! Manifests: the segments of a backup, and the hashes of the state that it restores.
//!
//! A manifest is a line of JSON and a line with its signature. Each contains the digest of its predecessor, so that a
//! missing or replaced backup is detected.
//!
//! Invariant: a backup exists exactly when its manifest is stored. A manifest is accepted only under its own name, and
//! only if it encodes to the same JSON again, so its digest is stable.

use crate::segment::Segment;
use crate::signed::{self, SignedFileError};
use crate::store::BackupStore;
use keyring::{SigningKey, VerifyingKey};
use model::TenantId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;

/// The version of the format.
pub const VERSION: u32 = 1;
/// The suffix of a manifest's file name.
pub(crate) const MANIFEST_SUFFIX: &str = ".manifest";
/// Signed before the JSON, so that the signature is valid for nothing else.
const SIGNATURE_CONTEXT: &[u8] = b"holdfast backup manifest\n";

/// One backup of a region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    pub version: u32,
    pub cluster: String,
    pub region: String,
    /// The incarnation of the region. A new one restarts its logs, or continues from an earlier state.
    pub incarnation: u16,
    /// The backup's number, which is one more than the previous backup's.
    pub number: u64,
    /// The number of the full backup that this backup continues. For a full backup, this is its own number.
    pub full: u64,
    /// The time of that full backup, in milliseconds since 1970.
    pub full_ms: u64,
    /// The digest of the manifest before, except for the first.
    pub previous: Option<String>,
    /// Whether it has all changes since the previous backup. Only a full backup can lack them.
    pub continues: bool,
    /// The time of the stored state, in milliseconds since 1970. It can be before that of the previous backup only in a
    /// full backup, after a wrong clock.
    #[serde(rename = "moment_ms")]
    pub timestamp_ms: u64,
    /// The node that wrote it.
    pub node: String,
    /// The parts by name: `control`, `data-0`, …
    pub parts: BTreeMap<String, ManifestPart>,
    /// The id of the cluster's last restore; 0 if none. Older feature versions lack this member and those below.
    #[serde(default, skip_serializing_if = "is_default")]
    pub timeline: u64,
    /// The number of days that the region keeps restorable.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keep_days: u32,
    /// The archive of events, in a full backup. Later events are in the groups' parts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub archive: Option<Segment>,
    /// The group of each partition that is not in the group `partition mod groups`. Only a full backup changes it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub moved: BTreeMap<u16, u16>,
    /// The [tag](crate::blob::file::RecipientsTag) of the recipients, if there are buckets. Older releases, which would
    /// restore their rows without their bytes, do not know this member, and so reject the manifest.
    #[serde(default, skip_serializing_if = "is_default")]
    pub recipients: Option<u32>,
    /// Whether this full backup continues the previous backup although data has moved between groups. In that case its
    /// increments store each partition's changes under the partition's new group, and applying them does not yield this
    /// backup's full state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub bridges: bool,
    /// The time by which a full backup had taken all its states. They can have changes up to then.
    #[serde(default, skip_serializing_if = "is_default")]
    pub taken_ms: u64,
    /// The number of the first backup in the run, ending with this one, that was made before another region had
    /// confirmed this region's history; 0 if the history is confirmed. If the region was rolled back, these backups
    /// continue a wrong history.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unconfirmed_from: u64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// One group's share of a backup: its segments, and the summary of the state that they lead to.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ManifestPart {
    /// The segment with the full state, in a full backup.
    #[serde(rename = "whole")]
    pub full_state: Option<Segment>,
    /// The increment: the changes since the previous backup, if any. A full backup has them too if it `continues`.
    #[serde(rename = "news")]
    pub increment: Option<Segment>,
    /// The summary of the group's state at the time of this backup.
    #[serde(rename = "state")]
    pub summary: GroupSummary,
    #[serde(default, skip_serializing_if = "is_default")]
    pub blobs: BlobLists,
}

/// The [lists](crate::blob::list) of the blobs in a part's segments. A segment without blobs has none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct BlobLists {
    #[serde(rename = "whole")]
    pub full_state: Option<Segment>,
    #[serde(rename = "news")]
    pub increment: Option<Segment>,
}

impl BlobLists {
    pub const fn is_empty(&self) -> bool {
        self.full_state.is_none() && self.increment.is_none()
    }
}

/// The positions and hashes of a group's state. A restore compares its result with them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSummary {
    /// The partitions that have changes, by number.
    pub partitions: BTreeMap<u16, PartitionSummary>,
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
    /// The [states](machine::backups::across_moves::tenant_copy_digests) of moved tenants.
    #[serde(default, skip_serializing_if = "is_default")]
    pub copies: BTreeMap<u64, Vec<String>>,
}

impl GroupSummary {
    /// Returns a digest that is equal for equal states.
    pub fn digest(&self) -> [u8; 32] {
        let without_copies = Self { copies: BTreeMap::new(), ..self.clone() };
        blake3::hash(&serde_json::to_vec(&without_copies).expect("a summary serializes to JSON")).into()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionSummary {
    /// The sum of its records' hashes, in hexadecimal, as `holdfast cluster compare` compares it.
    pub hash: String,
    /// The last change of each region, as region, incarnation and sequence.
    pub vector: Vec<(u16, u16, u64)>,
}

/// The reason why a manifest is refused.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{0}: it is damaged, or was written by another version of the program")]
    Malformed(String),
    #[error("{0}: it is not signed by the key of its region, so somebody else may have written it")]
    NotSigned(String),
    #[error(
        "{0}: the backup before it is missing or was replaced; restore that one to its folder, or use another backup"
    )]
    Gap(String),
    /// The point in time is ambiguous. Contains the times of the backups around it.
    #[error(
        "a clock was wrong, so the backups do not tell which changes were made before this time: give --at the time of \
         a backup in `holdfast backups list`, such as {0} or {1}"
    )]
    Misdated(String, String),
    /// There is no backup that can be used.
    #[error("{0}")]
    Unusable(String),
}

impl ManifestError {
    /// Returns whether the backup itself is missing or damaged, as opposed to a failure to reach the store.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Io(error) => crate::segment::is_damage(error),
            other => !matches!(other, Self::Misdated(..)),
        }
    }
}

impl Manifest {
    /// Returns the common prefix of the backup's file names.
    pub fn prefix(&self) -> String {
        format!("{}/{}/{:010}", self.cluster, self.region, self.number)
    }

    pub fn is_full(&self) -> bool {
        self.number == self.full
    }

    pub fn size_bytes(&self) -> u64 {
        self.segments().map(|segment| segment.size_bytes).sum()
    }

    pub fn segments(&self) -> impl Iterator<Item = &Segment> {
        let parts = self
            .parts
            .values()
            .flat_map(|part| [&part.full_state, &part.increment, &part.blobs.full_state, &part.blobs.increment]);
        parts.flatten().chain(&self.archive)
    }

    /// Returns whether each moved tenant has a [state](GroupSummary::copies) that appears both in this manifest and in
    /// the `later` summaries.
    pub(crate) fn has_same_tenant_copies<'a>(&self, later: impl Iterator<Item = &'a GroupSummary>) -> bool {
        later
            .flat_map(|current| &current.copies)
            .all(|(tenant, current)| current.iter().any(|state| self.has_copy_state(*tenant, state)))
    }

    /// Returns the tenants whose copy to this region has completed since `before`. No increment has their records.
    pub(crate) fn tenants_copied_since(&self, before: &Self) -> impl Iterator<Item = TenantId> {
        let copies = self.parts.values().flat_map(|part| &part.summary.copies);
        copies
            .filter(
                |(tenant, states)| matches!(&states[..], [complete, _] if !before.has_copy_state(**tenant, complete)),
            )
            .map(|(tenant, _)| TenantId::new(*tenant))
    }

    fn has_copy_state(&self, tenant: u64, state: &String) -> bool {
        let states = self.parts.values().find_map(|part| part.summary.copies.get(&tenant));
        states.map_or(state.is_empty(), |states| states.contains(state))
    }

    fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a manifest serializes to JSON")
    }

    /// Returns the digest that the next manifest and the audit log contain.
    pub fn digest(&self) -> String {
        blake3::hash(self.to_json().as_bytes()).to_hex().to_string()
    }

    /// Signs and stores the manifest, which commits the backup.
    ///
    /// # Errors
    /// Has the kind `AlreadyExists` if there is a backup of this number.
    pub fn store(&self, store: &dyn BackupStore, key: &SigningKey) -> io::Result<()> {
        signed::write(store, &format!("{}{MANIFEST_SUFFIX}", self.prefix()), SIGNATURE_CONTEXT, &self.to_json(), key)
    }

    /// Reads a manifest and verifies its signature.
    pub(crate) fn read(store: &dyn BackupStore, name: &str, key: &VerifyingKey) -> Result<Self, ManifestError> {
        let parse = |json: &str| {
            let is_valid = |manifest: &Self| {
                manifest.version == VERSION && manifest.prefix() + MANIFEST_SUFFIX == name && manifest.to_json() == json
            };
            serde_json::from_str(json).ok().filter(is_valid)
        };
        signed::read(store, name, (SIGNATURE_CONTEXT, key), parse).map_err(|cause| match cause {
            SignedFileError::Io(error) => error.into(),
            SignedFileError::Malformed => ManifestError::Malformed(name.to_owned()),
            SignedFileError::NotSigned => ManifestError::NotSigned(name.to_owned()),
        })
    }
}
