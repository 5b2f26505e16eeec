//! Detects that the operator has replaced a certificate and its key.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// A certificate and its key. The operator replaces the two files one after the other.
pub(super) struct WatchedKeyPair {
    files: [PathBuf; 2],
    versions: [Option<(u64, SystemTime, u64)>; 2],
    /// Whether the files changed and are not in use yet.
    is_pending: bool,
}

impl WatchedKeyPair {
    pub(super) fn new((certificate, key): (&Path, &Path)) -> Self {
        let files = [certificate.to_owned(), key.to_owned()];
        Self { versions: file_versions(&files), files, is_pending: false }
    }

    /// Calls `replace` if the files have changed. Returns whether the attempt is over: it succeeded, or it failed
    /// although the files have stopped changing.
    pub(super) fn reload_if_changed(&mut self, replace: impl FnOnce() -> anyhow::Result<()>) -> bool {
        let current = file_versions(&self.files);
        let has_settled = current == self.versions;
        self.is_pending |= !has_settled;
        self.versions = current;
        if !self.is_pending {
            return false;
        }
        let path = self.files[0].display();
        match replace() {
            Ok(()) => tracing::info!(%path, "a renewed certificate is used from the next connection on"),
            // The other file may not have been replaced yet.
            Err(_) if !has_settled => return false,
            Err(error) => {
                let error = format!("{error:#}");
                tracing::warn!(%path, error, "a changed certificate cannot be used: the old one stays in use");
            }
        }
        self.is_pending = false;
        true
    }
}

/// Returns the inode, modification time and length of each file.
fn file_versions(files: &[PathBuf; 2]) -> [Option<(u64, SystemTime, u64)>; 2] {
    files.each_ref().map(|path| {
        let metadata = std::fs::metadata(path).ok()?;
        Some((metadata.ino(), metadata.modified().ok()?, metadata.len()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_reloaded_once_it_matches_the_key_file() {
        let folder = tempfile::tempdir().unwrap();
        let certificate = folder.path().join("api.pem");
        let key = folder.path().join("api.key");
        let write = |path: &Path, text: &str| std::fs::write(path, text).unwrap();
        write(&certificate, "1");
        write(&key, "1");
        let mut pair = WatchedKeyPair::new((&certificate, &key));
        let check_match = || {
            let is_match = std::fs::read(&certificate)? == std::fs::read(&key)?;
            anyhow::ensure!(is_match, "certificate and key do not match");
            Ok(())
        };
        assert!(!pair.reload_if_changed(check_match), "nothing has changed");
        write(&certificate, "22");
        assert!(!pair.reload_if_changed(check_match), "the key is not replaced yet");
        write(&key, "22");
        assert!(pair.reload_if_changed(check_match) && !pair.reload_if_changed(check_match));
        write(&key, "333");
        assert!(
            !pair.reload_if_changed(check_match) && pair.reload_if_changed(check_match),
            "the mismatch is reported"
        );
        assert!(!pair.reload_if_changed(check_match), "the mismatch is reported only once");
        write(&certificate, "333");
        assert!(pair.reload_if_changed(check_match));
    }
}
