//! Discovery of files by path pattern, and of renamed files by device and inode.
//!
//! This module opens no files.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The maximum number of files of one source. Further ones are not read, which is logged.
pub(super) const FILES_MAX: usize = 256;
/// The maximum number of paths checked in one search.
const ENTRIES_MAX: usize = 10_000;

/// Returns the matching files by device and inode. If several paths lead to a file, the first one counts.
pub(super) fn matching(patterns: &[String]) -> BTreeMap<(u64, u64), PathBuf> {
    let mut found = BTreeMap::new();
    // The patterns were checked with the settings. Unreadable folders count as empty.
    let paths = patterns.iter().filter_map(|pattern| glob::glob(pattern).ok()).flatten().flatten();
    for path in paths.take(ENTRIES_MAX) {
        if let Ok(metadata) = std::fs::metadata(&path)
            && metadata.is_file()
        {
            found.entry((metadata.dev(), metadata.ino())).or_insert(path);
        }
    }
    found
}

/// Finds a file that was renamed within its folder.
pub(super) fn find_renamed(path: &Path, key: (u64, u64)) -> Option<PathBuf> {
    let entries = std::fs::read_dir(path.parent()?).ok()?.take(ENTRIES_MAX);
    entries.flatten().map(|entry| entry.path()).find(|path| {
        std::fs::metadata(path).is_ok_and(|metadata| metadata.is_file() && (metadata.dev(), metadata.ino()) == key)
    })
}
