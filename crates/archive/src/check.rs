//! Checks every file of a local archive against its name and footer without a node, for disks that are not trusted.

use crate::file::FileEntry;
use crate::local::LocalArchive;
use crate::read::FileReader;
use crate::{ArchiveError, row};
use encryption::FileCipher;
use serde::Serialize;
use std::collections::BTreeMap;
use std::path::Path;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ArchiveCheckReport {
    pub files: u64,
    /// The number of events in intact files.
    pub rows: u64,
    /// The size of all files, in bytes.
    pub size_bytes: u64,
    /// Broken files with their defects.
    pub broken: BTreeMap<String, String>,
}

/// Reads all files of an archive completely. `should_continue` gets the number of files read before each further one.
pub fn check(root: &Path, files: &FileCipher, should_continue: impl Fn(u64) -> bool) -> ArchiveCheckReport {
    let mut report = ArchiveCheckReport::default();
    let entries = match LocalArchive::list_offline(root, files) {
        Ok(files) => files,
        Err(error) => {
            report.broken.insert(root.display().to_string(), error.to_string());
            return report;
        }
    };
    for entry in entries {
        if !should_continue(report.files) {
            break;
        }
        report.files += 1;
        report.size_bytes += entry.size_bytes;
        match verify(&entry) {
            Ok(()) => report.rows += entry.name.rows,
            Err(error) => {
                let reason = match error {
                    ArchiveError::Broken { reason, .. } => reason,
                    other => other.to_string(),
                };
                report.broken.insert(entry.path.display().to_string(), reason);
            }
        }
    }
    report
}

/// Checks that a file has its original bytes and that every event in it can be read.
fn verify(entry: &FileEntry) -> Result<(), ArchiveError> {
    let reader = FileReader::open(&entry.with_bytes(entry.read_verified()?))?;
    let columns: Vec<usize> = (0..row::schema().fields().len()).collect();
    let mut rows = 0;
    for group in reader.row_groups(None)? {
        for batch in reader.read(group, &columns, None)? {
            rows += batch?.num_rows() as u64;
        }
    }
    if rows == entry.name.rows {
        return Ok(());
    }
    Err(ArchiveError::Broken {
        path: entry.path.display().to_string(),
        reason: format!("{rows} events instead of {}", entry.name.rows),
    })
}
