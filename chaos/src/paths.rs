//! Paths of the program under test and of the drills' data.

use anyhow::{Context as _, Result, bail};
use std::path::{Path, PathBuf};

/// Returns the path of the program `holdfast`: the given one, or the one beside this program.
pub fn find_binary(explicit: Option<&Path>) -> Result<PathBuf> {
    let path = match explicit {
        Some(path) => path.to_owned(),
        None => std::env::current_exe().context("cannot find the path of this executable")?.with_file_name("holdfast"),
    };
    if !path.is_file() {
        bail!("{}: no such program; build it with ./dev build, or pass --binary PATH", path.display());
    }
    path.canonicalize().with_context(|| format!("{}: cannot be resolved", path.display()))
}

/// Finds a file or folder of the repository in the current folder or its parent. The folder in which this program was
/// built does not count, because clones share their builds.
pub fn find_in_repository(name: &str) -> Result<PathBuf> {
    let path = [".", ".."].into_iter().map(|base| Path::new(base).join(name)).find(|path| path.exists());
    let path = path.with_context(|| format!("{name}: not found; run this from the repository"))?;
    path.canonicalize().with_context(|| format!("{name}: cannot be resolved"))
}

/// Returns the path of a new folder for one run, in the system's folder for temporary files.
pub fn scratch_directory(kind: &str) -> Result<PathBuf> {
    let base = std::env::temp_dir().join("holdfast");
    std::fs::create_dir_all(&base).with_context(|| format!("{}: cannot be created", base.display()))?;
    let path = base.join(format!("{kind}-{}", std::process::id()));
    if path.exists() {
        std::fs::remove_dir_all(&path).with_context(|| format!("{}: cannot be removed", path.display()))?;
    }
    Ok(path)
}

/// Reads the business impact analysis with the recovery targets.
pub fn load_bia() -> Result<bia::Bia> {
    let path = find_in_repository("cluster/bia.toml")?;
    let text = std::fs::read_to_string(&path).with_context(|| format!("{}: cannot be read", path.display()))?;
    bia::Bia::parse(&text).map_err(|error| anyhow::anyhow!("{}: {error}", path.display()))
}
