//! The reports of a backup zone about its test restores.
//!
//! They are stored beside the backups, where the region finds them, so the zone needs neither a connection to the
//! cluster nor an account there. They are signed, because others can write to that store too.
//!
//! Invariant: a report counts only if the zone has signed it and its content matches its file name.

use crate::signed::{self, Refused};
use crate::store::Store;
use keyring::{SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use std::io;

const PURPOSE: &[u8] = b"holdfast backup rehearsal\n";

/// The report about one test restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsal {
    pub cluster: String,
    pub region: String,
    /// The time at which it ended by the zone's clock, in milliseconds since 1970.
    pub at_ms: u64,
    pub outcome: Outcome,
    #[serde(default)]
    pub zone: Place,
}

/// The zone's own statement of where it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    pub site: Option<String>,
    /// See [`machine`].
    pub machine: Option<String>,
}

/// Returns an id of the running kernel, which its containers share.
pub fn machine() -> Option<String> {
    Some(blake3::hash(&std::fs::read("/proc/sys/kernel/random/boot_id").ok()?).to_hex()[..32].to_owned())
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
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

impl Rehearsal {
    /// Returns the names of a region's reports, the oldest first.
    pub fn names(store: &dyn Store, cluster: &str, region: &str) -> io::Result<Vec<String>> {
        let mut names: Vec<String> = Vec::new();
        loop {
            let page = store.list(&folder(cluster, region), names.last().map_or("", String::as_str))?;
            names.extend(page.names);
            if !page.has_more {
                return Ok(names);
            }
        }
    }

    fn name(&self) -> String {
        format!("{}/{:015}.report", folder(&self.cluster, &self.region), self.at_ms)
    }

    /// Signs and stores the report.
    pub fn store(&self, store: &dyn Store, key: &SigningKey) -> io::Result<()> {
        signed::write(store, &self.name(), PURPOSE, &serde_json::to_string(self)?, key)
    }

    /// Reads a report. Returns `None` unless the zone has written it under this name.
    pub fn read(store: &dyn Store, name: &str, zone: &VerifyingKey) -> io::Result<Option<Self>> {
        let parse = |json: &str| serde_json::from_str(json).ok().filter(|report: &Self| report.name() == name);
        match signed::read(store, name, (PURPOSE, zone), parse) {
            Ok(report) => Ok(Some(report)),
            Err(Refused::Io(error)) => Err(error),
            Err(Refused::Malformed | Refused::NotSigned) => Ok(None),
        }
    }
}

/// Returns the folder of a region's reports. Region names have no dots, so it cannot collide with a region's folder.
fn folder(cluster: &str, region: &str) -> String {
    format!("{cluster}/{region}.rehearsals")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Folder;
    use keyring::Secret;

    #[test]
    fn a_report_counts_only_from_the_zone_and_under_its_own_name() {
        let home = tempfile::tempdir().unwrap();
        let store = Folder::open(home.path()).unwrap();
        let [zone, other] = [1, 2].map(|byte| SigningKey::from_seed(Secret::from_bytes([byte; 32])));
        let report = |at_ms| Rehearsal {
            zone: Place::default(),
            cluster: "main".into(),
            region: "eu".into(),
            at_ms,
            outcome: Outcome::Failed("x".into()),
        };
        report(9).store(&store, &zone).unwrap();
        report(10).store(&store, &other).unwrap();
        let path = |at_ms| home.path().join(report(at_ms).name());
        std::fs::copy(path(9), path(11)).unwrap();
        std::fs::write(path(12), b"\xff").unwrap();
        let names = Rehearsal::names(&store, "main", "eu").unwrap();
        let read = names.iter().map(|name| Rehearsal::read(&store, name, &zone.verifying_key()).unwrap());
        assert_eq!(read.collect::<Vec<_>>(), [Some(report(9)), None, None, None]);
    }
}
