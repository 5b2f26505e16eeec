//! The backups of a region as the API returns them.
//!
//! The rules of [`api::types`] apply.

#![warn(missing_docs)]

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The backups of the region that answers.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Backups {
    /// The region.
    pub region: String,
    /// The place of the backups; none if the region is not backed up.
    pub to: Option<String>,
    /// The site of that place, as configured.
    pub site: Option<String>,
    /// The environment of that place, as configured. It is the cluster's.
    pub environment: Option<String>,
    /// The number of days for which the place's object lock keeps a file; none without a lock, or before the first
    /// backup.
    pub lock_days: Option<u32>,
    /// The weaknesses of the place.
    #[serde(default)]
    #[schema(required = true)]
    pub concerns: Vec<String>,
    /// The public key that the region signs them with, in base64.
    pub signer: String,
    /// The interval between two backups while there is something new.
    pub every_seconds: u64,
    /// The number of days between two full backups.
    pub full_every_days: u32,
    /// The number of days that can be restored.
    pub keep_days: u32,
    /// The continuity classes from which the interval follows.
    pub classes: Vec<BackupClass>,
    /// The last backup.
    pub last: Option<LastBackup>,
    /// The reason why the latest attempt failed, if it did.
    pub failed: Option<String>,
    /// The time of that attempt, in milliseconds since 1970.
    pub failed_ms: Option<u64>,
    /// In the response to a request for a backup: the time that it will cover, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requested_ms: Option<u64>,
    /// The state of the recordings, once a backup has a bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recordings: Option<RecordingBackups>,
    /// The test restores of the backup zone, if the node has its key (`backup.zone`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub test_restores: Option<TestRestores>,
    /// With `others=true`: the backups of the other regions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<RegionBackups>,
    /// With `chains=true`: the newest 100 chains at the destination, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub chains: Vec<BackupChain>,
}

/// A full backup with its increments, which restore the moments from the first to the last.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct BackupChain {
    /// The number of the full backup.
    pub first: u64,
    /// The number of the last backup.
    pub last: u64,
    /// The time of the full backup, in milliseconds since 1970.
    pub from_ms: u64,
    /// The time from which all its moments can be restored. Earlier ones would need the chain before.
    pub restorable_ms: u64,
    /// The time of the last backup.
    pub until_ms: u64,
    /// Whether the moments between the previous chain and this one can be restored too.
    pub continues: bool,
    /// Whether one of its files was found missing or damaged.
    pub broken: bool,
}

/// The test restores that the backup zone has reported for a region.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct TestRestores {
    /// The time of the last successful one, in milliseconds since 1970; `null` before the first.
    pub succeeded_ms: Option<u64>,
    /// The time that it took, in milliseconds.
    pub took_ms: Option<u64>,
}

/// The backups of another region.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RegionBackups {
    /// The region.
    pub region: String,
    /// Whether one of its nodes has reported. None does if the region is unreachable, or is not backed up.
    pub reported: bool,
    /// The last backup.
    pub last: Option<LastBackup>,
    /// The reason why the latest attempt failed, if it did.
    pub failed: Option<String>,
}

/// The files of the recordings that the last full backup and its increments name. They are copied after each backup.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RecordingBackups {
    /// The number of the backup up to which each file is copied, or counted as missing or purged.
    pub through: u64,
    /// The number of files that could not be copied, and are tried again.
    pub missing: u64,
    /// The number of files that were deleted before they could be copied.
    pub purged: u64,
    /// The last reason why something was not copied.
    pub failed: Option<String>,
}

/// A continuity class, with its tenants in this region.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct BackupClass {
    /// The number of the class.
    pub class: u8,
    /// Its name.
    pub name: String,
    /// Writes of this many seconds may be lost at most.
    pub recovery_point_seconds: u64,
    /// The number of tenants.
    pub tenants: usize,
}

/// A backup that was made.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct LastBackup {
    /// Its number.
    pub number: u64,
    /// The time whose state it has, in milliseconds since 1970.
    pub moment_ms: u64,
    /// The time of the last full backup.
    pub full_ms: u64,
    /// The size of its files.
    pub bytes: u64,
}
