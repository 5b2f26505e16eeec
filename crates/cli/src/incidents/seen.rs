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
const TTL: Duration = Duration::from_hours(12);

/// Returns the folder, as the XDG Base Directory Specification places it.
fn state_folder() -> Option<PathBuf> {
    let from_env = |name| std::env::var_os(name).map(PathBuf::from).filter(|folder| folder.is_absolute());
    Some(
        from_env("XDG_STATE_HOME").or_else(|| Some(from_env("HOME")?.join(".local/state")))?.join("holdfast/incidents"),
    )
}

fn state_path(id: &str) -> Option<PathBuf> {
    id.bytes().all(|byte| byte.is_ascii_hexdigit()).then(|| Some(state_folder()?.join(id)))?
}

fn is_expired(path: &Path) -> bool {
    let modified = fs::metadata(path).and_then(|metadata| metadata.modified());
    modified.is_ok_and(|modified| modified.elapsed().is_ok_and(|age| age > TTL))
}

/// Remembers that these rows were shown.
pub fn remember(rows: &[IncidentSummary]) {
    let Some(folder) = state_folder() else { return };
    let _ = fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder);
    for entry in fs::read_dir(&folder).into_iter().flatten().flatten().filter(|entry| is_expired(&entry.path())) {
        let _ = fs::remove_file(entry.path());
    }
    for row in rows {
        for path in std::iter::once(&row.id).chain(&row.alike).filter_map(|id| state_path(id)) {
            let _ = fs::write(path, row.widened_ms.to_string());
        }
    }
}

/// Returns the `widened_ms` that an incident had when it was last shown: the time at which it last got a new entity.
pub fn widened_ms(id: &str) -> Option<u64> {
    fs::read_to_string(state_path(id).filter(|path| !is_expired(path))?).ok()?.parse().ok()
}
