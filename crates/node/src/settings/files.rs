//! The files of a version: their limits, their stored form and their differences.

use anyhow::{Result, ensure};
use bytes::Bytes;
use model::codec::{decode, encode};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The text of each file by its path.
pub type Files = BTreeMap<String, String>;

pub const ROOT: &str = "settings.toml";
/// The folder with filters for the built-in rules.
pub const EXCEPTIONS: &str = "exceptions";
/// The folder beside `node.toml` whose files the settings may name.
pub const SECRETS: &str = "secrets";
pub const BYTES_MAX: usize = 12 << 20;
/// One entry of the control plane's log has a new version, and the one that it displaces.
const PACKED_BYTES_MAX: usize = 1_536 << 10;
const FILES_MAX: usize = 10_000;
const PATH_BYTES_MAX: usize = 250;
const DIFF_BYTES_MAX: usize = 128 << 10;
const CHANGES_MAX: usize = 50;
/// The time after which the diff algorithm settles for a result that is not minimal.
const DIFF_TIME: Duration = Duration::from_millis(100);

/// Returns whether a path stays inside its folder, and has only one spelling.
pub fn is_plain(path: &str) -> bool {
    path.len() <= PATH_BYTES_MAX
        && !path.contains(char::is_control)
        && path.split('/').all(|part| !["", ".", ".."].contains(&part))
}

pub(crate) fn pack(files: &Files) -> Result<Bytes> {
    for (path, text) in files {
        ensure!(is_plain(path), "{path:?}: write a short path inside the folder, such as rules/ssh.yml");
        let has_key = text.lines().any(|line| {
            line.starts_with("AGE-SECRET-KEY-") || line.starts_with("-----BEGIN") && line.contains("PRIVATE")
        });
        ensure!(
            !has_key && path.split('/').next() != Some(SECRETS),
            "{path}: secrets stay on the nodes, in {SECRETS}/"
        );
    }
    let plain = encode(files);
    let advice = "keep large lists on the nodes, and name them by absolute paths";
    ensure!(
        files.len() <= FILES_MAX && plain.len() <= BYTES_MAX,
        "more than {FILES_MAX} files or {} MiB: {advice}",
        BYTES_MAX >> 20
    );
    let packed = zstd::bulk::compress(&plain, 9)?;
    ensure!(packed.len() <= PACKED_BYTES_MAX, "more than {} KiB when compressed: {advice}", PACKED_BYTES_MAX >> 10);
    Ok(packed.into())
}

pub(crate) fn unpack(packed: &[u8]) -> Result<Files> {
    Ok(decode(&zstd::bulk::decompress(packed, BYTES_MAX)?)?)
}

/// Returns the files that differ, with those that only one version has.
pub fn changed<'a>(old: &'a Files, new: &'a Files) -> BTreeSet<&'a String> {
    old.keys().chain(new.keys()).filter(|path| old.get(*path) != new.get(*path)).collect()
}

/// Returns a summary line for each changed file, and a unified diff.
pub(super) fn describe(old: &Files, new: &Files) -> (Vec<String>, String) {
    let mut paths = Vec::from_iter(changed(old, new));
    let mut words = Vec::new();
    let mut diff = String::new();
    // TOML files come first: they say where data goes, so no number of rules may push them out of the truncated diff.
    paths.sort_by_key(|path| (*path != ROOT, !path.ends_with(".toml")));
    for path in paths {
        let [before, after] = [old, new].map(|files| files.get(path).map(String::as_str));
        words.push(format!(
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
            let lines =
                similar::TextDiff::configure().timeout(DIFF_TIME).diff_lines(before.unwrap_or(""), after.unwrap_or(""));
            diff += &lines.unified_diff().header(path, path).to_string();
        }
    }
    if words.len() > CHANGES_MAX {
        let more = words.split_off(CHANGES_MAX).len();
        words.push(format!("and {more} more files"));
    }
    if diff.len() > DIFF_BYTES_MAX {
        diff.truncate(diff.floor_char_boundary(DIFF_BYTES_MAX));
        diff += "\nTHE REST IS NOT SHOWN: smaller changes can be read whole\n";
        words.push("with more changed lines than are shown".into());
    }
    (words, diff)
}
