//! The login that `holdfast login` stores, in a file that only its owner can read.

use super::discovery::Discovery;
use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

/// A session, and the cluster that issued it.
#[derive(Serialize, Deserialize)]
pub struct StoredLogin {
    /// The value of `--api`. The token and the CA are used for this address only, and for the nodes that it names.
    pub api: String,
    /// The absolute path of the CA's certificate.
    pub ca: Option<PathBuf>,
    pub login: String,
    pub token: String,
    /// The other nodes of the cluster, and their authorities.
    #[serde(default)]
    pub discovery: Discovery,
}

/// Returns the path of the file, as the XDG Base Directory Specification places it.
fn path() -> Option<PathBuf> {
    let folder = |name| std::env::var_os(name).map(PathBuf::from).filter(|folder| folder.is_absolute());
    Some(folder("XDG_CONFIG_HOME").or_else(|| Some(folder("HOME")?.join(".config")))?.join("holdfast/login.json"))
}

impl StoredLogin {
    pub fn load() -> Result<Option<Self>> {
        let Some(path) = path() else { return Ok(None) };
        // A service user often inherits the HOME of somebody else.
        let text = match std::fs::read(&path) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => return Ok(None),
            text => text.with_context(|| path.display().to_string())?,
        };
        serde_json::from_slice(&text).with_context(|| format!("{} is damaged: run `holdfast logout`", path.display()))
    }

    /// Replaces the stored login atomically, and returns the path of the file.
    pub fn save(&self) -> Result<PathBuf> {
        let path = path().context("the login cannot be stored: set HOME or XDG_CONFIG_HOME")?;
        let write = || {
            let folder = path.parent().expect("the login path has a parent");
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
            // A temporary file has mode 0600 from its creation.
            let file = tempfile::NamedTempFile::new_in(folder)?;
            serde_json::to_writer_pretty(&file, self)?;
            anyhow::Ok(file.persist(&path)?)
        };
        write().with_context(|| path.display().to_string())?;
        Ok(path)
    }

    /// Deletes the stored login, and returns whether there was one.
    pub fn delete() -> Result<bool> {
        let Some(path) = path().filter(|path| path.exists()) else { return Ok(false) };
        std::fs::remove_file(&path).with_context(|| path.display().to_string())?;
        Ok(true)
    }
}
