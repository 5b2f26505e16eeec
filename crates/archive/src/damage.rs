//! The files of an archive that were found damaged.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The number of broken files that are remembered. There may be more.
const BROKEN_MAX: usize = 1000;

#[derive(Debug)]
pub(crate) struct Damage {
    pub(crate) reason: String,
    /// Whether a repair has failed.
    pub(crate) is_lost: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Damages(pub(crate) Mutex<BTreeMap<PathBuf, Damage>>);

impl Damages {
    /// Remembers a damaged file. Returns whether it awaits its first repair.
    pub(crate) fn report(&self, path: &Path, reason: &str) -> bool {
        let mut all = self.0.lock();
        if all.len() < BROKEN_MAX {
            all.entry(path.to_owned()).or_insert_with(|| Damage { reason: reason.into(), is_lost: false });
        }
        all.get(path).is_some_and(|damage| !damage.is_lost)
    }
}
