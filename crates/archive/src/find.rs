//! Finds the files of an archive in its folders.

use crate::ArchiveError;
use crate::disk::{self, TEMP_SUFFIX, disk_error};
use crate::file::{FileEntry, FileSource};
use crate::keys;
use crate::layout::{self, FileName, Partition};
use encryption::FileCipher;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Finds the files in the `TENANT/DAY/HOUR` folders, up to the commit numbered `epoch`. With `remove_leftovers`,
/// deletes unfinished files and those of later commits, which a crash has left behind, but no foreign files.
pub(crate) fn find_files(
    root: &Path,
    cipher: &FileCipher,
    epoch: u64,
    remove_leftovers: bool,
) -> Result<Vec<Arc<FileEntry>>, ArchiveError> {
    let mut entries = Vec::new();
    for (tenant, tenant_path) in list_folder(root)? {
        let Some(tenant) = layout::parse_tenant_folder(&tenant, cipher) else { continue };
        let cipher = keys::load_tenant_key(root, cipher, &tenant)?;
        for (day, day_path) in if tenant_path.is_dir() { list_folder(&tenant_path)? } else { Vec::new() } {
            for (hour, hour_path) in if day_path.is_dir() { list_folder(&day_path)? } else { Vec::new() } {
                let Some(partition) = Partition::parse(&tenant, &day, &hour).filter(|_| hour_path.is_dir()) else {
                    continue;
                };
                for (name, path) in list_folder(&hour_path)? {
                    let parsed = FileName::parse(&name).filter(|name| name.epoch <= epoch);
                    let Some(parsed) = parsed else {
                        let is_left_over = name.ends_with(TEMP_SUFFIX) || FileName::parse(&name).is_some();
                        if remove_leftovers && is_left_over {
                            fs::remove_file(&path).map_err(disk_error(&path))?;
                        }
                        continue;
                    };
                    let size_bytes = fs::metadata(&path).map_err(disk_error(&path))?.len();
                    entries.push(FileEntry::new(
                        path,
                        partition.clone(),
                        parsed,
                        size_bytes,
                        FileSource::NodeKeys(cipher.clone()),
                    ));
                }
                if remove_leftovers {
                    // Searches may have kept the last file of a folder until the node ended.
                    disk::remove_empty_folders(root, &hour_path);
                }
            }
        }
    }
    Ok(entries)
}

fn list_folder(folder: &Path) -> Result<Vec<(String, PathBuf)>, ArchiveError> {
    let mut children = Vec::new();
    for entry in fs::read_dir(folder).map_err(disk_error(folder))? {
        let entry = entry.map_err(disk_error(folder))?;
        if let Ok(name) = entry.file_name().into_string() {
            children.push((name, entry.path()));
        }
    }
    children.sort();
    Ok(children)
}
