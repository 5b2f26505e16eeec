//! Discovery of files by path pattern, and of renamed files by device and inode.
//!
//! This module opens no files.

use glob::Pattern;
use std::ffi::OsStr;
use std::fs::{Metadata, ReadDir};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The maximum number of open files of one source. Further ones wait until others are read to their end.
pub(super) const FILES_MAX: usize = 256;
/// The maximum number of paths among which a renamed file is sought.
const ENTRIES_MAX: usize = 10_000;
/// The number of files that are tried as the copy of a truncated one.
const COPIES_MAX: usize = 4;

/// One pass over the paths of some patterns, in small steps. Unlike `glob`, it never holds the listing of a folder.
pub(super) struct PatternWalk {
    stack: Vec<WalkFrame>,
    /// Whether the other files in the folders of matching ones are found too, since rotation may have renamed them.
    with_neighbours: bool,
}

/// A path that matches the parts of a pattern before `depth`.
struct WalkFrame {
    path: PathBuf,
    parts: Arc<[Pattern]>,
    depth: usize,
    entries: Option<ReadDir>,
}

pub(super) enum WalkStep {
    File { path: PathBuf, metadata: Metadata, is_match: bool },
    Failed(PathBuf, io::Error),
    Continue,
}

impl WalkStep {
    fn from_path(path: PathBuf, is_match: bool) -> Self {
        match std::fs::metadata(&path) {
            Ok(metadata) if metadata.is_file() => Self::File { path, metadata, is_match },
            Err(error) if is_match => Self::Failed(path, error),
            _ => Self::Continue,
        }
    }
}

impl PatternWalk {
    pub(super) fn new(patterns: &[String], with_neighbours: bool) -> Self {
        // The patterns were checked with the settings.
        let start = |pattern: &String| {
            let parts = Path::new(pattern).iter().map(|part| Pattern::new(part.to_str()?).ok());
            Some(WalkFrame { path: ".".into(), parts: parts.collect::<Option<_>>()?, depth: 0, entries: None })
        };
        Self { stack: patterns.iter().rev().filter_map(start).collect(), with_neighbours }
    }

    fn visit(&mut self, WalkFrame { path, parts, depth, entries }: WalkFrame) -> io::Result<WalkStep> {
        let Some(part) = parts.get(depth) else { return Ok(WalkStep::from_path(path, true)) };
        let mut push =
            |path, depth, entries| self.stack.push(WalkFrame { path, parts: Arc::clone(&parts), depth, entries });
        let is_recursive = part.as_str() == "**";
        let lists_all = self.with_neighbours && depth + 1 == parts.len();
        let Some(mut entries) = entries else {
            let has_wildcard = |part: &Pattern| part.as_str().contains(['*', '?', '[']);
            // A missing file may appear later, but a missing folder is usually a typo.
            if !parts[..depth].iter().any(has_wildcard) && !path.try_exists()? {
                return Err(io::Error::other("there is no such folder"));
            }
            if lists_all || has_wildcard(part) {
                push(path.clone(), depth, Some(std::fs::read_dir(&path)?));
            } else {
                push(path.join(part.as_str()), depth + 1, None);
            }
            if is_recursive {
                push(path, depth + 1, None);
            }
            return Ok(WalkStep::Continue);
        };
        let Some(entry) = entries.next().transpose()? else { return Ok(WalkStep::Continue) };
        push(path, depth, Some(entries));
        let is_match = entry.file_name().to_str().map(|name| part.matches(name));
        match is_match {
            Some(_) if is_recursive && entry.file_type()?.is_file() => {}
            Some(_) if is_recursive => push(entry.path(), depth, None),
            Some(true) if depth + 1 < parts.len() => push(entry.path(), depth + 1, None),
            Some(is_match) if is_match || lists_all => return Ok(WalkStep::from_path(entry.path(), is_match)),
            _ => {}
        }
        Ok(WalkStep::Continue)
    }
}

impl Iterator for PatternWalk {
    type Item = WalkStep;
    fn next(&mut self) -> Option<WalkStep> {
        let frame = self.stack.pop()?;
        let path = frame.path.clone();
        Some(self.visit(frame).unwrap_or_else(|error| WalkStep::Failed(path, error)))
    }
}

/// Finds a file that was renamed within its folder.
pub(super) fn find_renamed(path: &Path, key: (u64, u64)) -> Option<PathBuf> {
    let entries = std::fs::read_dir(path.parent()?).ok()?.take(ENTRIES_MAX);
    entries.flatten().map(|entry| entry.path()).find(|path| {
        std::fs::metadata(path).is_ok_and(|metadata| metadata.is_file() && (metadata.dev(), metadata.ino()) == key)
    })
}

/// Returns the files beside this one that are named like its rotated copies, the newest first.
pub(super) fn find_copies(path: &Path) -> Vec<PathBuf> {
    let (Some(folder), Some(name)) = (path.parent(), path.file_name()) else { return Vec::new() };
    let entries = std::fs::read_dir(folder).into_iter().flatten().take(ENTRIES_MAX).flatten();
    // Rotation adds a number or a date after the name, or before its extension.
    let without_number =
        |name: &OsStr| name.to_string_lossy().replace(|character: char| "0123456789.-_".contains(character), "");
    let similar = entries.filter(|entry| without_number(&entry.file_name()) == without_number(name));
    let with_mtime = |entry: std::fs::DirEntry| {
        let metadata = entry.metadata().ok().filter(Metadata::is_file)?;
        Some((metadata.modified().ok()?, entry.path()))
    };
    let mut copies: Vec<_> = similar.filter_map(with_mtime).filter(|(_, copy)| copy != path).collect();
    copies.sort();
    copies.into_iter().rev().take(COPIES_MAX).map(|(_, copy)| copy).collect()
}
