//! The files of an archive that were found damaged.

use crate::file::FileEntry;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The number of broken files that are remembered. There may be more.
const BROKEN_MAX: usize = 1000;

#[derive(Debug, Default)]
pub(crate) struct BrokenFiles(Mutex<BTreeMap<PathBuf, String>>);

impl BrokenFiles {
    pub(crate) fn report(&self, path: &Path, reason: &str) {
        let mut reasons = self.0.lock();
        if reasons.len() < BROKEN_MAX {
            reasons.entry(path.to_owned()).or_insert_with(|| reason.into());
        }
    }

    /// Forgets the files that no longer exist, and returns the others with their reasons.
    pub(crate) fn prune_and_list(&self, files: impl FnOnce() -> Vec<Arc<FileEntry>>) -> BTreeMap<PathBuf, String> {
        if self.0.lock().is_empty() {
            return BTreeMap::new();
        }
        let files = files();
        let mut reasons = self.0.lock();
        *reasons = files.iter().filter_map(|file| reasons.remove_entry(&file.path)).collect();
        reasons.clone()
    }
}
