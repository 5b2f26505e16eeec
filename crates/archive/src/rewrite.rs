//! Encrypts files that were written without encryption.

use crate::ArchiveError;
use crate::disk::remove_empty_folders;
use crate::file::{FileEntry, NewFile};
use crate::local::LocalArchive;
use std::sync::Arc;

impl LocalArchive {
    /// Returns the unencrypted files of an encrypted archive, except broken ones.
    pub fn unencrypted_files(&self) -> Vec<Arc<FileEntry>> {
        let mut files = self.files();
        let broken = self.broken_files();
        let is_plain = |file: &FileEntry| matches!(file.key(), Ok(None)) && !broken.contains_key(&file.path);
        files.retain(|file| self.cipher.key().is_some() && is_plain(file));
        files
    }

    /// Replaces a file by an encrypted copy, unless it is gone. A broken file is reported and left as it is.
    ///
    /// # Errors
    /// The file cannot be read, or the new one not written. The old one stays.
    pub fn encrypt(&self, file: Arc<FileEntry>) -> Result<(), ArchiveError> {
        let Some(bytes) = self.skip_broken(file.read_verified())? else { return Ok(()) };
        let new = NewFile { partition: file.partition.clone(), stray: file.name.stray, rows: file.name.rows, bytes };
        self.replace(std::slice::from_ref(&file), new)?;
        let folder = file.path.parent().map(ToOwned::to_owned);
        drop(file);
        // A reader may still have the file. The next start removes it then, and leaves an empty folder.
        folder.into_iter().for_each(|folder| remove_empty_folders(self.root(), &folder));
        Ok(())
    }
}
