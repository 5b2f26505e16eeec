//! The reports of a backup zone about its test restores.
//!
//! They are stored beside the backups, where the region finds them, so the zone needs neither a connection to the
//! cluster nor an account there. They are signed, because others can write to that store too.
//!
//! Invariant: a report counts only if the zone has signed it and its content matches its file name.

use crate::signed::{self, SignedFileError};
use crate::store::BackupStore;
use keyring::{SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use std::io;

const SIGNATURE_CONTEXT: &[u8] = b"holdfast backup rehearsal\n";

/// The report about one test restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestRestoreReport {
    pub cluster: String,
    pub region: String,
    /// The time at which it ended by the zone's clock, in milliseconds since 1970.
    pub at_ms: u64,
    pub outcome: TestRestoreOutcome,
    #[serde(default)]
    pub zone: ZoneLocation,
}

/// The zone's own statement of where it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneLocation {
    pub site: Option<String>,
    /// See [`machine_id`].
    pub machine: Option<String>,
}

/// Returns an id of the running kernel, which its containers share.
pub fn machine_id() -> Option<String> {
    Some(blake3::hash(&std::fs::read("/proc/sys/kernel/random/boot_id").ok()?).to_hex()[..32].to_owned())
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TestRestoreOutcome {
    /// All files match their manifests, and the last backup restored the state that was backed up.
    Restored {
        /// The number of that backup.
        number: u64,
        /// The digest of its manifest, which the audit log has too.
        manifest_blake3: String,
        /// The number of files that were checked.
        files: u64,
        /// The time that the restore took.
        restore_ms: u64,
    },
    /// The reason for a failure.
    Failed(String),
}

impl TestRestoreReport {
    /// Returns the names of a region's reports, the oldest first.
    pub fn list_names(store: &dyn BackupStore, cluster: &str, region: &str) -> io::Result<Vec<String>> {
        let mut names: Vec<String> = Vec::new();
        loop {
            let page = store.list(&reports_folder(cluster, region), names.last().map_or("", String::as_str))?;
            names.extend(page.names);
            if !page.has_more {
                return Ok(names);
            }
        }
    }

    fn file_name(&self) -> String {
        format!("{}/{:015}.report", reports_folder(&self.cluster, &self.region), self.at_ms)
    }

    /// Signs and stores the report.
    pub fn store(&self, store: &dyn BackupStore, key: &SigningKey) -> io::Result<()> {
        signed::write(store, &self.file_name(), SIGNATURE_CONTEXT, &serde_json::to_string(self)?, key)
    }

    /// Reads a report. Returns `None` unless the zone has written it under this name.
    pub fn read(store: &dyn BackupStore, name: &str, zone_key: &VerifyingKey) -> io::Result<Option<Self>> {
        let parse = |json: &str| serde_json::from_str(json).ok().filter(|report: &Self| report.file_name() == name);
        match signed::read(store, name, (SIGNATURE_CONTEXT, zone_key), parse) {
            Ok(report) => Ok(Some(report)),
            Err(SignedFileError::Io(error)) => Err(error),
            Err(SignedFileError::Malformed | SignedFileError::NotSigned) => Ok(None),
        }
    }
}

/// Returns the folder of a region's reports. Region names have no dots, so it cannot collide with a region's folder.
fn reports_folder(cluster: &str, region: &str) -> String {
    format!("{cluster}/{region}.rehearsals")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FolderStore;
    use keyring::Secret;

    #[test]
    fn test_restore_report_needs_valid_signature_and_file_name() {
        let directory = tempfile::tempdir().unwrap();
        let store = FolderStore::open(directory.path()).unwrap();
        let [zone, other] = [1, 2].map(|byte| SigningKey::from_seed(Secret::from_bytes([byte; 32])));
        let report = |at_ms| TestRestoreReport {
            zone: ZoneLocation::default(),
            cluster: "main".into(),
            region: "eu".into(),
            at_ms,
            outcome: TestRestoreOutcome::Failed("x".into()),
        };
        report(9).store(&store, &zone).unwrap();
        report(10).store(&store, &other).unwrap();
        let path = |at_ms| directory.path().join(report(at_ms).file_name());
        std::fs::copy(path(9), path(11)).unwrap();
        std::fs::write(path(12), b"\xff").unwrap();
        let names = TestRestoreReport::list_names(&store, "main", "eu").unwrap();
        let read = names.iter().map(|name| TestRestoreReport::read(&store, name, &zone.verifying_key()).unwrap());
        assert_eq!(read.collect::<Vec<_>>(), [Some(report(9)), None, None, None]);
    }
}
