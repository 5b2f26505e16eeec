//! Buckets, their recordings, and who has listened to them. No type here has a key of a recording.
//!
//! The rules of [`api::types`] apply.

#![warn(missing_docs)]

use model::bucket::{LockMode, Versioning};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The size limit of content in JSON, before it is encoded, in bytes. Larger recordings travel over S3.
pub const RECORDING_BYTES_MAX: u64 = 1 << 20;

/// Whether a bucket keeps earlier versions of a name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BucketVersioning {
    /// An upload replaces the recording of its name. A bucket never returns to this state.
    #[default]
    Off,
    /// An upload adds a version.
    Enabled,
    /// An upload replaces the version `null` of its name, and the other versions stay.
    Suspended,
}

/// The strictness of a retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RetentionMode {
    /// A custodian can shorten or bypass it.
    Governance,
    /// Nobody can shorten or bypass it.
    Compliance,
}

/// The retention of new versions that do not bring their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BucketRetention {
    /// The strictness.
    pub mode: RetentionMode,
    /// The number of days after the upload.
    #[serde(deserialize_with = "api::number::integer")]
    #[schema(minimum = 1, maximum = 36500)]
    pub days: u32,
}

/// A bucket to create.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"name": "recordings"}))]
pub struct NewBucket {
    /// The name, unique among the tenant's buckets and tables.
    #[schema(pattern = "^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$", example = "recordings")]
    pub name: String,
    /// Whether earlier versions are kept. The default is `enabled` with object lock, and `off` without.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub versioning: Option<BucketVersioning>,
    /// Whether versions can have a retention and a legal hold. It cannot be turned off.
    #[serde(default)]
    pub object_lock: bool,
    /// The retention of new versions. It needs object lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_retention: Option<BucketRetention>,
    /// The number of other regions that must have an upload before it is acknowledged.
    #[serde(default, deserialize_with = "api::number::integer")]
    pub remote_copies: u8,
    /// The number of days that a new retention may reach ahead.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "api::number::optional_integer")]
    #[schema(maximum = 36500)]
    pub longest_lock_days: Option<u32>,
    /// The age in days at which files move to the object store of each region that has one.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "api::number::optional_integer")]
    #[schema(maximum = 36500)]
    pub move_out_days: Option<u32>,
}

/// Changes of a bucket: all are made, or none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(min_properties = 1, example = json!({"versioning": "enabled"}))]
pub struct BucketChanges {
    /// Whether earlier versions are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub versioning: Option<BucketVersioning>,
    /// Whether versions can be locked. It needs versioning, and cannot be turned off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object_lock: Option<bool>,
    /// The retention of new versions. Existing versions keep theirs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_retention: Option<BucketRetention>,
    /// Whether new versions get no retention any more.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub remove_default_retention: bool,
    /// The number of other regions that must have an upload before it is acknowledged.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "api::number::optional_integer")]
    pub remote_copies: Option<u8>,
    /// The number of days that a new retention may reach ahead; 0 removes the limit.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "api::number::optional_integer")]
    #[schema(maximum = 36500)]
    pub longest_lock_days: Option<u32>,
    /// The age in days at which files move to the object store of each region that has one.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "api::number::optional_integer")]
    #[schema(maximum = 36500)]
    pub move_out_days: Option<u32>,
    /// Removes that age, so that the files come back to the nodes' disks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub remove_move_out: bool,
    /// Replaces the lifecycle rules. A new one needs the right to delete recordings too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lifecycle: Option<Vec<BucketRule>>,
}

/// A bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BucketView {
    /// The name.
    pub name: String,
    /// The time of its creation, in Unix milliseconds.
    pub created_ms: u64,
    /// Whether earlier versions are kept.
    pub versioning: BucketVersioning,
    /// Whether versions can have a retention and a legal hold.
    pub object_lock: bool,
    /// The retention of new versions that do not bring their own.
    pub default_retention: Option<BucketRetention>,
    /// The number of other regions that must have an upload before it is acknowledged.
    pub remote_copies: u8,
    /// The number of days that a new retention may reach ahead.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "api::number::optional_integer")]
    #[schema(maximum = 36500)]
    pub longest_lock_days: Option<u32>,
    /// The age in days at which files move to the object store of each region that has one.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "api::number::optional_integer")]
    #[schema(maximum = 36500)]
    pub move_out_days: Option<u32>,
    /// The lifecycle rules.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lifecycle: Vec<BucketRule>,
}

/// A lifecycle rule. It shortens the bucket's retention period for some names; locks and holds override it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct BucketRule {
    /// The name of the rule.
    pub id: String,
    /// The beginning of the names that it covers.
    pub prefix: String,
    /// Whether it is switched off.
    pub disabled: bool,
    /// The age at which a version is purged. With versioning, `noncurrent_days` has to be 1.
    #[serde(deserialize_with = "api::number::optional_integer")]
    pub expire_days: Option<u32>,
    /// The time after which a version that has a successor is purged.
    #[serde(deserialize_with = "api::number::optional_integer")]
    pub noncurrent_days: Option<u32>,
    /// The age at which an upload in parts is aborted.
    #[serde(deserialize_with = "api::number::optional_integer")]
    pub abort_days: Option<u32>,
    /// Whether delete markers that hide nothing are purged.
    pub purge_markers: bool,
}

/// The position in a rotation of a tenant's key of recordings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(example = json!({}))]
pub struct RecordingKeyRotation {
    /// Absent in the first request, and `null` in the last response. Further requests repeat that of the response before.
    pub resume: Option<String>,
}

/// The tags of a version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"tags": {"queue": "sales"}}))]
pub struct RecordingTags {
    /// At most 10, with keys of 1 to 128 characters and values of at most 256.
    pub tags: BTreeMap<String, String>,
}

/// The people to add to the metadata `subject` of a version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"subjects": ["c-9"]}))]
pub struct RecordingSubjects {
    /// A version has at most 16, each of at most 256 bytes and without a comma.
    #[schema(min_items = 1, max_items = 16)]
    pub subjects: Vec<String>,
}

/// The buckets that a session may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BucketList {
    /// The buckets, by name.
    pub buckets: Vec<BucketView>,
    /// The bytes that count towards the tenant's quota of stored bytes, if it has one and they are counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_bytes: Option<u64>,
}

/// The time until which a version cannot be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecordingRetention {
    /// The strictness.
    pub mode: RetentionMode,
    /// The end, in Unix milliseconds.
    #[serde(deserialize_with = "api::number::timestamp")]
    pub until_ms: u64,
}

/// The protection of a version against removal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RecordingLock {
    /// The retention, also if it has ended.
    pub retention: Option<RecordingRetention>,
    /// Whether the version is under a legal hold of its own.
    pub hold: bool,
}

/// A change of a version's lock: exactly one of `hold`, `retention` and `remove_retention`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(min_properties = 1, example = json!({"hold": true}))]
pub struct RecordingLockChange {
    /// Places or releases the legal hold. Only a custodian can release it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<bool>,
    /// Replaces the retention.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<RecordingRetention>,
    /// Removes the retention.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub remove_retention: bool,
    /// Whether a custodian shortens, removes or changes the mode of a governance retention.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub bypass: bool,
}

/// A small recording to store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"name": "2026/12/c-9.wav", "content": "UklGRg==", "content_type": "audio/wav"}))]
pub struct NewRecording {
    /// The name, which is the object's key in S3: 1 to 1,024 bytes.
    #[schema(min_length = 1, max_length = 1024)]
    pub name: String,
    /// At most 1 MiB, in base64 (RFC 4648, section 4).
    pub content: String,
    /// The media type, such as `audio/wav`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// The user's metadata, by names in lower case. `subject` names the people in the recording, for erasures.
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    /// The initial lock, in a bucket with object lock.
    #[serde(default)]
    pub lock: RecordingLock,
}

/// A version of a recording, or a delete marker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordingView {
    /// The id, by which the audit log names this version. The parameter `version` accepts it.
    pub id: String,
    /// The version id in S3: `id`, or `null` if it was written without versioning.
    pub version_id: String,
    /// The name, which is the object's key in S3.
    pub name: String,
    /// The size in bytes; 0 for a marker.
    pub size: u64,
    /// The entity tag in S3, without quotes; none for a marker.
    pub etag: Option<String>,
    /// The media type that was uploaded with it.
    pub content_type: Option<String>,
    /// The user's metadata.
    pub metadata: BTreeMap<String, String>,
    /// The tags.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// The protection against removal.
    pub lock: RecordingLock,
    /// The region that acknowledged it.
    pub region: String,
    /// The time of the upload, in Unix milliseconds.
    pub created_ms: u64,
    /// Whether it is a delete marker.
    pub marker: bool,
    /// Whether it is the newest version of its name.
    pub latest: bool,
    /// Whether an upload or a deletion without versioning has replaced it, so that it only waits for its purge.
    pub replaced: bool,
}

/// A page of a bucket's recordings. It may be empty although another follows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordingList {
    /// The recordings by name, and the versions of one name newest first.
    pub recordings: Vec<RecordingView>,
    /// The common beginnings of other names, each up to and including the delimiter.
    pub prefixes: Vec<String>,
    /// The token of the next page, for `page_token`; `null` at the end.
    #[serde(rename = "next_page_token")]
    pub next: Option<String>,
}

/// The kind of a change of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum RecordingChangeKind {
    /// It was uploaded, copied or restored.
    Upload,
    /// It is a delete marker, which hides the earlier versions of its name.
    Deletion,
    /// It was removed for good: by its id, at its expiry, or after it was replaced or deleted without versioning.
    Purge,
    /// An erasure has taken it.
    Erasure,
    /// A data subject has had it restricted.
    Restriction,
    /// Its restriction has ended. It is described as an upload is.
    Release,
}

/// A change of a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordingChange {
    /// The id of the change, which is the same in every region.
    pub id: String,
    /// The kind of the change.
    pub kind: RecordingChangeKind,
    /// The id of the version or delete marker. The parameter `version` accepts it.
    pub version: String,
    /// The name of an upload or a deletion; `null` if it may have been erased since.
    pub name: Option<String>,
    /// The size of an upload in bytes; `null` if the version is gone by now.
    pub size: Option<u64>,
    /// The media type of an upload that still exists.
    pub content_type: Option<String>,
    /// The user's metadata of an upload that still exists.
    pub metadata: Option<BTreeMap<String, String>>,
    /// The region that made the change.
    pub region: String,
    /// The time of the change, in Unix milliseconds.
    pub changed_ms: u64,
}

/// Changes of a bucket, each after those that it depends on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordingChangeList {
    /// The changes.
    pub changes: Vec<RecordingChange>,
    /// Whether the node has later changes already, which may be of this bucket: ask again at once.
    pub more: bool,
}

/// A range of a recording's bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordingContent {
    /// The id of the version. Pass it as `version` to read further ranges of the same one.
    pub id: String,
    /// The size of the whole recording, in bytes.
    pub size: u64,
    /// The position of the first byte.
    pub offset: u64,
    /// The bytes, in base64.
    pub content: String,
}

/// The result of a deletion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordingDeletion {
    /// The version id of the marker that was added, or of the version that was purged; none without versioning.
    pub version_id: Option<String>,
    /// Whether that version is a delete marker.
    pub marker: bool,
}

/// A link by which a media player reads one version, as the session that asked for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RecordingLink {
    /// The path, on any node of the tenant's regions.
    pub url: String,
    /// The time at which it stops working, in Unix milliseconds.
    pub expires_ms: u64,
}

/// The listens to a version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ListenList {
    /// The id of the version.
    pub id: String,
    /// The listens, the latest first.
    pub listens: Vec<Listen>,
    /// Unless a version was named: the ids of all versions of the name that have listens, also of purged ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<String>,
    /// The regions whose audit logs could not be read. Listens there are missing.
    pub unreachable_regions: Vec<String>,
    /// The regions whose audit logs were not searched to their ends. Listens there may be missing.
    pub incomplete_regions: Vec<String>,
}

/// The requests by which one session has read a version, from one address and in one way and region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Listen {
    /// The login of the user, or the name of the service account.
    pub account: String,
    /// The client's address.
    pub address: Option<String>,
    /// The id of the session, or of the service account's secret.
    pub session: Option<String>,
    /// The way: `player`, `api`, `s3`, `link` (presigned) or `copy`; none if the entry's values are gone.
    pub via: Option<String>,
    /// The region that served it.
    pub region: String,
    /// The time of the first request, in Unix milliseconds.
    pub first_ms: u64,
    /// The time of the last request, in Unix milliseconds.
    pub last_ms: u64,
    /// The number of requests.
    pub requests: u64,
    /// The number of bytes that were requested. A client that disconnects receives fewer.
    pub bytes: u64,
}

impl From<Versioning> for BucketVersioning {
    fn from(versioning: Versioning) -> Self {
        match versioning {
            Versioning::Off => Self::Off,
            Versioning::Enabled => Self::Enabled,
            Versioning::Suspended => Self::Suspended,
        }
    }
}

impl From<BucketVersioning> for Versioning {
    fn from(versioning: BucketVersioning) -> Self {
        match versioning {
            BucketVersioning::Off => Self::Off,
            BucketVersioning::Enabled => Self::Enabled,
            BucketVersioning::Suspended => Self::Suspended,
        }
    }
}

impl From<LockMode> for RetentionMode {
    fn from(mode: LockMode) -> Self {
        match mode {
            LockMode::Governance => Self::Governance,
            LockMode::Compliance => Self::Compliance,
        }
    }
}

impl From<RetentionMode> for LockMode {
    fn from(mode: RetentionMode) -> Self {
        match mode {
            RetentionMode::Governance => Self::Governance,
            RetentionMode::Compliance => Self::Compliance,
        }
    }
}

/// The state of a version that is being restored from a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RestoreState {
    /// The bucket has it, with all its files.
    Present,
    /// This request has brought it back.
    Restored,
    /// It needs the bytes of parts, or a further request without bytes.
    Incomplete,
    /// It was erased, or is restricted in another bucket, and stays away.
    Withheld,
    /// Another upload has taken its place in a bucket without versioning.
    Replaced,
}

/// The progress of a version's restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoreProgress {
    /// The state after the request.
    pub state: RestoreState,
    /// The positions of the parts to send, from 0. Only a request without bytes gets them.
    pub wanted: Vec<u16>,
}

/// The files of a region's archive of events that are known to have no intact copy; at most 10,000.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct LostEventFiles {
    /// The region of the node that has responded.
    pub region: String,
    /// The files.
    pub files: Vec<LostEventFile>,
    /// False if there are more, or if the leader of the home group is silent or has not finished checking the files.
    pub complete: bool,
}

/// A lost file of the archive of events.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct LostEventFile {
    /// Its id.
    pub id: String,
    /// The tenant of its events.
    pub tenant: String,
    /// The beginning of their hour, in Unix milliseconds.
    pub hour_ms: u64,
    /// The number of its events.
    pub events: u64,
    /// Its size before encryption.
    pub size_bytes: u64,
    /// The BLAKE3 hash of the encrypted file, in hexadecimal digits.
    pub hash: String,
    /// Whether its loss was accepted.
    pub accepted: bool,
}
