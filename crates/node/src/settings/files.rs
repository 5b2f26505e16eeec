//! The files of a version: their limits, their stored form and their differences.

use anyhow::{Result, ensure};
use bytes::Bytes;
use model::codec::{decode, encode};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The text of each file by its path.
pub type FileTexts = BTreeMap<String, String>;

pub const ROOT_FILE: &str = "settings.toml";
/// The folder with filters for the built-in rules.
pub const EXCEPTIONS_FOLDER: &str = "exceptions";
/// The folder beside `node.toml` whose files the settings may name.
pub const SECRETS_FOLDER: &str = "secrets";
pub const UNPACKED_BYTES_MAX: usize = 12 << 20;
/// The limit of a compressed version. One entry of the control plane's log must hold both a new version and the version
/// that it displaces.
const PACKED_BYTES_MAX: usize = 1_536 << 10;
const FILES_MAX: usize = 10_000;
const PATH_BYTES_MAX: usize = 250;
const DIFF_BYTES_MAX: usize = 128 << 10;
const CHANGES_MAX: usize = 50;
/// The time after which the diff algorithm settles for a result that is not minimal.
const DIFF_TIMEOUT: Duration = Duration::from_millis(100);

/// Returns whether a path stays inside its folder, and has only one spelling.
pub fn is_safe_path(path: &str) -> bool {
    path.len() <= PATH_BYTES_MAX
        && !path.contains(char::is_control)
        && path.split('/').all(|part| !["", ".", ".."].contains(&part))
}

pub(crate) fn pack(files: &FileTexts) -> Result<Bytes> {
    for (path, text) in files {
        ensure!(is_safe_path(path), "{path:?}: write a short path inside the folder, such as rules/ssh.yml");
        let has_key = text.lines().any(|line| {
            line.starts_with("AGE-SECRET-KEY-") || line.starts_with("-----BEGIN") && line.contains("PRIVATE")
        });
        ensure!(
            !has_key && path.split('/').next() != Some(SECRETS_FOLDER),
            "{path}: secrets stay on the nodes, in {SECRETS_FOLDER}/"
        );
    }
    let encoded = encode(files);
    let advice = "keep large lists on the nodes, and name them by absolute paths";
    ensure!(
        files.len() <= FILES_MAX && encoded.len() <= UNPACKED_BYTES_MAX,
        "more than {FILES_MAX} files or {} MiB: {advice}",
        UNPACKED_BYTES_MAX >> 20
    );
    let packed = zstd::bulk::compress(&encoded, 9)?;
    ensure!(packed.len() <= PACKED_BYTES_MAX, "more than {} KiB when compressed: {advice}", PACKED_BYTES_MAX >> 10);
    Ok(packed.into())
}

pub(crate) fn unpack(packed: &[u8]) -> Result<FileTexts> {
    Ok(decode(&zstd::bulk::decompress(packed, UNPACKED_BYTES_MAX)?)?)
}

/// Returns the files that differ, with those that only one version has.
pub fn changed_paths<'a>(old: &'a FileTexts, new: &'a FileTexts) -> BTreeSet<&'a String> {
    old.keys().chain(new.keys()).filter(|path| old.get(*path) != new.get(*path)).collect()
}

/// Returns a summary line for each changed file, and a unified diff.
pub(super) fn describe_changes(old: &FileTexts, new: &FileTexts) -> (Vec<String>, String) {
    let mut paths = Vec::from_iter(changed_paths(old, new));
    let mut summary = Vec::new();
    let mut diff = String::new();
    // TOML files come first: they say where data goes, so no number of rules may push them out of the truncated diff.
    paths.sort_by_key(|path| (*path != ROOT_FILE, !path.ends_with(".toml")));
    for path in paths {
        let [before, after] = [old, new].map(|files| files.get(path).map(String::as_str));
        summary.push(format!(
            "{} {path}",
            if before.is_none() {
                "add"
            } else if after.is_none() {
                "delete"
            } else {
                "change"
            }
        ));
        if diff.len() <= DIFF_BYTES_MAX {
            let lines = similar::TextDiff::configure()
                .timeout(DIFF_TIMEOUT)
                .diff_lines(before.unwrap_or(""), after.unwrap_or(""));
            diff += &lines.unified_diff().header(path, path).to_string();
        }
    }
    if summary.len() > CHANGES_MAX {
        let omitted = summary.split_off(CHANGES_MAX).len();
        summary.push(format!("and {omitted} more files"));
    }
    if diff.len() > DIFF_BYTES_MAX {
        diff.truncate(diff.floor_char_boundary(DIFF_BYTES_MAX));
        diff += "\nTHE REST IS NOT SHOWN: smaller changes can be read whole\n";
        summary.push("with more changed lines than are shown".into());
    }
    (summary, diff)
}
