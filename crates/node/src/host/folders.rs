//! The folders below the data folder. Each may be a separate disk, and one that is not mounted looks empty. So a node
//! lists those that it has used, and does not start while one of them is missing or empty.

use super::files::contents;
use anyhow::{Context as _, bail};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The folders with data: Raft logs, state, past events, reads that are not audited yet, buffers, and blobs. The removal
/// of a node must account for each of them: see `topology::only_copies`.
pub(super) const ALL: [&str; 6] = ["log", "spaces", "archive", "reads", "pipeline", RECORDINGS];
pub(crate) const RECORDINGS: &str = "recordings";
/// The folder of the stored settings. It has only copies.
pub(crate) const SETTINGS: &str = "settings";
/// The file with the names of the folders in use, one on each line.
const FILE: &str = "folders";
const RECORD_INTERVAL: Duration = Duration::from_secs(60);

/// Fails if a folder that the node had is missing or empty.
pub(super) fn check(data: &Path) -> anyhow::Result<()> {
    for name in &listed(data)? {
        if contents(&data.join(name))?.is_empty() {
            let remedy = match name.as_str() {
                "log" | "spaces" => "move the whole data folder away, and start with --rejoin".to_owned(),
                _ => format!("remove the line '{name}' from {}, and start again", data.join(FILE).display()),
            };
            bail!(
                "{}: this node had data here, and the folder is missing or empty. Is its disk mounted? If its content \
                 is lost, {remedy}.",
                data.join(name).display()
            );
        }
    }
    Ok(())
}

/// Adds the folders that have come into use to the list.
fn record(data: &Path) -> anyhow::Result<()> {
    let mut used = listed(data)?;
    let mut has_new = false;
    for name in ALL {
        has_new |= !contents(&data.join(name))?.is_empty() && used.insert(name.to_owned());
    }
    if has_new {
        let list = data.join(FILE);
        let text = used.into_iter().map(|name| name + "\n").collect::<String>();
        let new = list.with_extension("new");
        let written = fs::write(&new, text).and_then(|()| File::open(&new)?.sync_all());
        written.and_then(|()| fs::rename(&new, &list)).with_context(|| list.display().to_string())?;
    }
    Ok(())
}

pub(super) fn try_record(data: &Path) {
    if let Err(error) = record(data) {
        tracing::warn!(error = format!("{error:#}"), "cannot update the list of folders in use");
    }
}

/// Runs until the node stops. The archive gets its first file only after the start.
pub(super) async fn keep_recorded(data: PathBuf) {
    loop {
        tokio::time::sleep(RECORD_INTERVAL).await;
        try_record(&data);
    }
}

/// Returns the non-empty folders that the node does not know. Their content may have no other copy.
pub(crate) fn unknown(data: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for path in contents(data)?.into_iter().filter(|path| path.is_dir()) {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if !["certificates", SETTINGS].contains(&&*name) && !ALL.contains(&&*name) && !contents(&path)?.is_empty() {
            names.push(name.into_owned());
        }
    }
    Ok(names)
}

fn listed(data: &Path) -> anyhow::Result<BTreeSet<String>> {
    let list = data.join(FILE);
    match fs::read_to_string(&list) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeSet::new()),
        text => Ok(text.with_context(|| list.display().to_string())?.split_whitespace().map(str::to_owned).collect()),
    }
}
