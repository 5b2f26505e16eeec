//! Remembers the state in which each incident was last shown, so that a verdict covers only what the user has seen.
//!
//! Each incident has a file, so commands that run at once do not undo each other. Without a writable home nothing is
//! remembered, and commands act on the incident as it is.

use siem::types::IncidentSummary;
use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The length of a long shift. A command is not based on a view that is older.
const KEPT: Duration = Duration::from_hours(12);

/// Returns the folder, as the XDG Base Directory Specification places it.
fn folder() -> Option<PathBuf> {
    let named = |name| std::env::var_os(name).map(PathBuf::from).filter(|folder| folder.is_absolute());
    Some(named("XDG_STATE_HOME").or_else(|| Some(named("HOME")?.join(".local/state")))?.join("holdfast/incidents"))
}

fn path(id: &str) -> Option<PathBuf> {
    id.bytes().all(|byte| byte.is_ascii_hexdigit()).then(|| Some(folder()?.join(id)))?
}

fn is_expired(path: &Path) -> bool {
    let written = fs::metadata(path).and_then(|metadata| metadata.modified());
    written.is_ok_and(|written| written.elapsed().is_ok_and(|age| age > KEPT))
}

/// Remembers that these rows were shown.
pub fn remember(rows: &[IncidentSummary]) {
    let Some(folder) = folder() else { return };
    let _ = fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder);
    for entry in fs::read_dir(&folder).into_iter().flatten().flatten().filter(|entry| is_expired(&entry.path())) {
        let _ = fs::remove_file(entry.path());
    }
    for row in rows {
        for path in std::iter::once(&row.id).chain(&row.alike).filter_map(|id| path(id)) {
            let _ = fs::write(path, row.widened_ms.to_string());
        }
    }
}

/// Returns the `widened_ms` that an incident had when it was last shown: the time at which it last got a new entity.
pub fn widened_ms(id: &str) -> Option<u64> {
    fs::read_to_string(path(id).filter(|path| !is_expired(path))?).ok()?.parse().ok()
}
