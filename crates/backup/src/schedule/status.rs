//! The state of a region's backups and the requests for one, as every node can read them.

use crate::Manifest;
use crate::key_rotation::KeyRotation;
use api::ApiResult;
use machine::command::WriteCondition;
use machine::control::platform;
use machine::draft::AuditDraft;
use model::NodeId;
use model::codec::decode;
use replica::Node;
use replica::call::Call;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;

/// The row with the [`BackupStatus`].
pub(super) const STATUS_ROW: &[u8] = b"s";
/// The row with the [`BlobStatus`].
pub(super) const BLOBS_ROW: &[u8] = b"b";
/// The row with the [`KeyRotation`] of the current signing key.
pub(super) const KEY_ROTATION_ROW: &[u8] = b"k";

pub(super) fn load_key_rotation(node: &Node) -> Option<KeyRotation> {
    decode(&node.home_group().machine.task_rows(TASK, KEY_ROTATION_ROW).ok()?.first()?.1).ok()
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReadStatus;

impl Call for ReadStatus {
    const NAME: &'static str = "backups.status";
    const TIMEOUT: Duration = Duration::from_secs(1);
    const CROSSES_REGIONS: bool = true;
    type Response = BackupStatus;
}

/// The outcome of the last attempts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupStatus {
    /// The number of the last backup; 0 if there is none.
    pub number: u64,
    /// Its time, in milliseconds since 1970.
    pub timestamp_ms: u64,
    /// The time of the last full one.
    pub full_ms: u64,
    /// The size of its files.
    pub size_bytes: u64,
    /// The time and the reason if the latest attempt failed.
    pub last_failure: Option<(u64, String)>,
}

impl BackupStatus {
    /// Returns the status of this node's region.
    pub fn load(node: &Node) -> io::Result<Self> {
        let rows = node.home_group().machine.task_rows(TASK, STATUS_ROW)?;
        Ok(rows.first().and_then(|(_, value)| decode(value).ok()).unwrap_or_default())
    }

    /// Asks another node for the status of its region.
    pub async fn fetch(node: &Node, other: NodeId) -> Option<Self> {
        node.call(other, &ReadStatus).await.ok()
    }

    pub(super) fn from_manifest(manifest: &Manifest) -> Self {
        let Manifest { number, timestamp_ms, full_ms, .. } = *manifest;
        Self { number, timestamp_ms, full_ms, size_bytes: manifest.size_bytes(), last_failure: None }
    }
}

/// The progress of copying the blobs that the last full backup and its increments name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlobStatus {
    /// The number of the backup up to which each blob is stored, or counted below.
    pub through: u64,
    /// The number of blobs that could not be copied, and are tried again.
    pub missing: u64,
    /// The number of blobs that were purged before they could be copied.
    pub purged: u64,
    /// The last reason why something was not copied.
    pub failure: Option<String>,
}

impl BlobStatus {
    /// Returns the status of this node's region; `None` until a backup has a bucket.
    pub fn load(node: &Node) -> Option<Self> {
        decode(&node.home_group().machine.task_rows(TASK, BLOBS_ROW).ok()?.first()?.1).ok()
    }
}

/// The times of the last requests for an immediate backup, in milliseconds since 1970; 0 if there was none.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct BackupRequests {
    pub(crate) at_ms: u64,
    /// The last one for a full backup.
    #[serde(default)]
    pub(crate) full_ms: u64,
    /// The last one after a failed test restore.
    #[serde(default)]
    pub(crate) healed_ms: u64,
}

impl BackupRequests {
    pub fn load(node: &Node) -> Self {
        let record = node.json_record(platform::BACKUPS, &node.region.name);
        record.ok().flatten().map_or_else(Self::default, |(_, record)| record)
    }

    pub async fn store(self, node: &Node, draft: AuditDraft) -> ApiResult<()> {
        node.store_json(platform::BACKUPS, node.region.name.clone(), WriteCondition::Always, &self, draft).await
    }
}

pub const TASK: &str = "backup";
