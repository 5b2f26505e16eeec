//! The version that a folder of settings is based on, so that a push undoes no change that was stored since.

use anyhow::{Context as _, Result};
use node::types::SettingsStatus;
use std::path::Path;
use std::{fs, io};

/// The file in the folder. It has the number of the version, and the time at which that was stored.
pub const FILE: &str = ".version";

/// Returns the base version of a folder, or `None` if the folder has no version file or comes from another cluster.
pub(super) fn read(folder: &Path, status: &SettingsStatus) -> Result<Option<u64>> {
    let path = folder.join(FILE);
    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        text => text.with_context(|| path.display().to_string())?,
    };
    let numbers: Option<Vec<u64>> = text.split_whitespace().map(|word| word.parse().ok()).collect();
    let (version, at_ms) = match numbers.as_deref() {
        // `holdfast init` writes the folder before there is a cluster.
        Some(&[version]) => (version, None),
        Some(&[version, at_ms]) => (version, Some(at_ms)),
        _ => anyhow::bail!("{} is damaged: delete it, or pull into another folder", path.display()),
    };
    let stored = status.versions.iter().find(|entry| entry.version == version);
    let is_foreign = version > status.version || stored.zip(at_ms).is_some_and(|(entry, at_ms)| entry.at_ms != at_ms);
    Ok((!is_foreign).then_some(version))
}

/// Notes the version of a folder. A failure is only a warning, because a push may come from a read-only folder.
pub(super) fn write(folder: &Path, status: &SettingsStatus, version: u64) {
    let timestamp =
        status.versions.iter().find(|entry| entry.version == version).map(|entry| format!(" {}", entry.at_ms));
    if let Err(error) = fs::write(folder.join(FILE), format!("{version}{}\n", timestamp.unwrap_or_default())) {
        eprintln!("holdfast: warning: {} cannot note its version: {error}", folder.display());
    }
}
