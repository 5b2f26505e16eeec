//! Finds the files of an archive in its folders.

use crate::ArchiveError;
use crate::disk::{self, TEMP_SUFFIX, failed};
use crate::file::{Access, FileEntry};
use crate::keys;
use crate::layout::{self, FileName, Partition};
use encryption::FileCipher;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Finds the files in the `TENANT/DAY/HOUR` folders, up to the commit numbered `epoch`. With `remove_leftovers`,
/// deletes unfinished files and those of later commits, which a crash has left behind, but no foreign files.
pub(crate) fn find(
    root: &Path,
    files: &FileCipher,
    epoch: u64,
    tidy: bool,
) -> Result<Vec<Arc<FileEntry>>, ArchiveError> {
    let mut found = Vec::new();
    for (tenant, tenant_path) in entries(root)? {
        let Some(tenant) = layout::tenant_of(&tenant, files) else { continue };
        let files = keys::stored(root, files, &tenant)?;
        for (day, day_path) in if tenant_path.is_dir() { entries(&tenant_path)? } else { Vec::new() } {
            for (hour, hour_path) in if day_path.is_dir() { entries(&day_path)? } else { Vec::new() } {
                let Some(partition) = Partition::parse(&tenant, &day, &hour).filter(|_| hour_path.is_dir()) else {
                    continue;
                };
                for (name, path) in entries(&hour_path)? {
                    let parsed = FileName::parse(&name).filter(|name| name.epoch <= epoch);
                    let Some(parsed) = parsed else {
                        let is_left_over = name.ends_with(TEMP_SUFFIX) || FileName::parse(&name).is_some();
                        if tidy && is_left_over {
                            fs::remove_file(&path).map_err(failed(&path))?;
                        }
                        continue;
                    };
                    let size_bytes = fs::metadata(&path).map_err(failed(&path))?.len();
                    found.push(FileEntry::new(
                        path,
                        partition.clone(),
                        parsed,
                        size_bytes,
                        Access::Node(files.clone()),
                    ));
                }
                if tidy {
                    // Searches may have kept the last file of a folder until the node ended.
                    disk::remove_empty(root, &hour_path);
                }
            }
        }
    }
    Ok(found)
}

fn entries(folder: &Path) -> Result<Vec<(String, PathBuf)>, ArchiveError> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed(folder))? {
        let entry = entry.map_err(failed(folder))?;
        if let Ok(name) = entry.file_name().into_string() {
            found.push((name, entry.path()));
        }
    }
    found.sort();
    Ok(found)
}
