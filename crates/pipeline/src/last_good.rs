//! The last good copies of a topology and its lists, with which a node starts if their files are bad.
//!
//! All functions block. A copy that cannot be read or written is logged, and stops nothing.

use encryption::FileCipher;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::PathBuf;

/// The result of reading one version of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadStatus {
    /// The hash of the content; empty if the file cannot be read.
    pub version: String,
    /// The reason why this version is not in use.
    pub error: Option<String>,
}

impl LoadStatus {
    pub fn hash_content(content: &[u8]) -> String {
        blake3::hash(content).to_hex()[..32].to_owned()
    }
}

/// A folder of encrypted copies, each under the hash of its name.
#[derive(Clone)]
pub struct LastGoodStore {
    folder: PathBuf,
    cipher: FileCipher,
}

impl LastGoodStore {
    pub fn new(folder: PathBuf, cipher: FileCipher) -> Self {
        Self { folder, cipher }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.join(LoadStatus::hash_content(name.as_bytes()))
    }

    pub fn read(&self, name: &str) -> Option<Vec<u8>> {
        let stored = std::fs::read(self.path(name)).ok()?;
        let stored_bytes = stored.len();
        let unsealed = self.cipher.unseal(stored);
        let content = unsealed.inspect_err(|error| tracing::warn!(name, %error, "cannot read last good copy")).ok()?;
        // Unsealing removed nothing, so the copy is plaintext from before the node had a key. Saving encrypts it.
        if self.cipher.key().is_some() && content.len() == stored_bytes {
            self.save(name, content.clone());
        }
        Some(content)
    }

    pub fn save(&self, name: &str, content: Vec<u8>) {
        if let Err(error) = self.write(name, content) {
            tracing::warn!(name, %error, "cannot write last good copy");
        }
    }

    /// After a crash, either the old or the new copy exists completely.
    fn write(&self, name: &str, content: Vec<u8>) -> io::Result<()> {
        std::fs::create_dir_all(&self.folder)?;
        let path = self.path(name);
        let temporary = path.with_extension("new");
        let mut file = File::create(&temporary)?;
        file.write_all(&self.cipher.seal(content))?;
        file.sync_all()?;
        std::fs::rename(&temporary, path)?;
        File::open(&self.folder)?.sync_all()
    }

    /// Deletes all other copies. One that cannot be deleted stays until the next time.
    pub fn retain(&self, names: &[String]) {
        let retained: Vec<PathBuf> = names.iter().map(|name| self.path(name)).collect();
        let paths = std::fs::read_dir(&self.folder).into_iter().flatten().flatten().map(|entry| entry.path());
        for path in paths.filter(|path| !retained.contains(path)) {
            let _ = std::fs::remove_file(path);
        }
    }
}
