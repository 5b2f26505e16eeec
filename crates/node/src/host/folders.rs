//! The folders below the data folder. Each may be a separate disk, and one that is not mounted looks empty. So a node
//! lists those that it has used, and does not start while one of them is missing or empty.

use super::files::list_entries;
use anyhow::{Context as _, bail};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The folders with data: Raft logs, state, past events, reads that are not audited yet, buffers, and blobs. The removal
/// of a node must account for each of them: see `topology::only_copies`.
pub(super) const DATA_FOLDERS: [&str; 6] = ["log", "spaces", "archive", "reads", "pipeline", RECORDINGS];
pub(crate) const RECORDINGS: &str = "recordings";
/// The folder of the stored settings. It has only copies.
pub(crate) const SETTINGS: &str = "settings";
/// The file with the names of the folders in use, one on each line.
const LIST_FILE: &str = "folders";
const UPDATE_INTERVAL: Duration = Duration::from_secs(60);

/// Fails if a folder that the node had is missing or empty.
pub(super) fn ensure_mounted(data_dir: &Path) -> anyhow::Result<()> {
    for name in &read_list(data_dir)? {
        if list_entries(&data_dir.join(name))?.is_empty() {
            let remedy = match name.as_str() {
                "log" | "spaces" => "move the whole data folder away, and start with --rejoin".to_owned(),
                _ => format!("remove the line '{name}' from {}, and start again", data_dir.join(LIST_FILE).display()),
            };
            bail!(
                "{}: this node had data here, and the folder is missing or empty. Is its disk mounted? If its content \
                 is lost, {remedy}.",
                data_dir.join(name).display()
            );
        }
    }
    Ok(())
}

/// Adds the folders that have come into use to the list.
fn update_list(data_dir: &Path) -> anyhow::Result<()> {
    let mut used = read_list(data_dir)?;
    let mut has_new = false;
    for name in DATA_FOLDERS {
        has_new |= !list_entries(&data_dir.join(name))?.is_empty() && used.insert(name.to_owned());
    }
    if has_new {
        let list_path = data_dir.join(LIST_FILE);
        let text = used.into_iter().map(|name| name + "\n").collect::<String>();
        let temporary = list_path.with_extension("new");
        let written = fs::write(&temporary, text).and_then(|()| File::open(&temporary)?.sync_all());
        written.and_then(|()| fs::rename(&temporary, &list_path)).with_context(|| list_path.display().to_string())?;
    }
    Ok(())
}

pub(super) fn try_update_list(data_dir: &Path) {
    if let Err(error) = update_list(data_dir) {
        tracing::warn!(error = format!("{error:#}"), "cannot update the list of folders in use");
    }
}

/// Runs until the node stops. The archive gets its first file only after the start.
pub(super) async fn update_list_periodically(data_dir: PathBuf) {
    loop {
        tokio::time::sleep(UPDATE_INTERVAL).await;
        try_update_list(&data_dir);
    }
}

/// Returns the non-empty folders that the node does not know. Their content may have no other copy.
pub(crate) fn unknown_folders(data_dir: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for path in list_entries(data_dir)?.into_iter().filter(|path| path.is_dir()) {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if !["certificates", SETTINGS].contains(&&*name)
            && !DATA_FOLDERS.contains(&&*name)
            && !list_entries(&path)?.is_empty()
        {
            names.push(name.into_owned());
        }
    }
    Ok(names)
}

fn read_list(data_dir: &Path) -> anyhow::Result<BTreeSet<String>> {
    let list_path = data_dir.join(LIST_FILE);
    match fs::read_to_string(&list_path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(BTreeSet::new()),
        text => {
            Ok(text.with_context(|| list_path.display().to_string())?.split_whitespace().map(str::to_owned).collect())
        }
    }
}
