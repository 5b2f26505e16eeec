//! The backup file of a blob: its ciphertext as nodes store it, inside an age file.
//!
//! The file name ends with a tag of the recipients. Nodes cannot decrypt these files, so only the tag tells them that a
//! blob must be written again for new recipients.
//!
//! Invariant: a file is committed only if its content has the size and hash in the blob's row.

use crate::catalog::Catalog;
use crate::cipher::{Decrypt, Encrypt};
use crate::invalid_data;
use crate::store::parallel_map;
use blobs::BlobName;
use blobs::format::{FRAME_BYTES, sealed_size};
use bytes::Bytes;
use recordings::row::{Blob, Row};
use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::ops::RangeInclusive;

/// A blob, with all that is needed to check its bytes. It says nothing about the recording.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlobEntry {
    pub name: BlobName,
    /// The size of the plaintext, in bytes.
    pub size: u64,
    /// The BLAKE3 hash of the ciphertext.
    pub hash: [u8; 32],
}

impl BlobEntry {
    pub const fn new(name: BlobName, blob: &Blob) -> Self {
        Self { name, size: blob.size, hash: blob.hash }
    }

    fn verify(&self, hasher: &blake3::Hasher) -> io::Result<()> {
        if hasher.count() == sealed_size(self.size) && *hasher.finalize().as_bytes() == self.hash {
            return Ok(());
        }
        Err(invalid_data("blob is damaged: its size or hash differs from its row"))
    }
}

/// Returns the blob of a row, unless it is being erased: such a blob is neither backed up nor restored.
pub(crate) fn live_blob(row: &Row) -> Option<(blobs::Id, &Blob)> {
    row.blob().filter(|_| !matches!(row, Row::Erasing(..)))
}

/// A short digest of a set of recipients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecipientsTag(u32);

impl RecipientsTag {
    pub fn new(recipients: &[String]) -> Self {
        let sorted: BTreeSet<String> = recipients.iter().map(|recipient| recipient.trim().to_lowercase()).collect();
        let hash = blake3::hash(Vec::from_iter(sorted).join("\n").as_bytes());
        Self(u32::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")))
    }
}

impl From<u32> for RecipientsTag {
    fn from(number: u32) -> Self {
        Self(number)
    }
}

impl From<RecipientsTag> for u32 {
    fn from(tag: RecipientsTag) -> Self {
        tag.0
    }
}

/// The files in a store, each as its blob and its recipients.
#[derive(Debug, Default)]
pub struct BlobListing(pub BTreeSet<(BlobName, RecipientsTag)>);

impl BlobListing {
    /// Returns the recipients for which a blob is stored.
    pub fn tags(&self, name: BlobName) -> impl Iterator<Item = RecipientsTag> {
        self.0.range((name, RecipientsTag(0))..=(name, RecipientsTag(u32::MAX))).map(|(_, tag)| *tag)
    }
}

/// The files of one region's blobs.
#[derive(Clone, Copy)]
pub struct BlobFolder<'a>(pub &'a Catalog);

impl BlobFolder<'_> {
    /// Returns the folder's path. Region names have no dots, so it cannot collide with a region's folder.
    fn path(self) -> String {
        format!("{}/{}.recordings", self.0.cluster, self.0.region)
    }

    pub fn file_name(self, name: BlobName, tag: RecipientsTag) -> String {
        format!("{}/{:02x}/{name}.{:08x}.age", self.path(), name.slot(), tag.0)
    }

    fn parse_file_name(self, file: &str) -> Option<(BlobName, RecipientsTag)> {
        let (name, tag) = file.rsplit('/').next()?.strip_suffix(".age")?.split_once('.')?;
        let name = BlobName::parse(name)?;
        let tag = RecipientsTag(u32::from_str_radix(tag, 16).ok()?);
        (self.file_name(name, tag) == file).then_some((name, tag))
    }

    pub fn is_empty(self) -> io::Result<bool> {
        Ok(self.0.store.list(&self.path(), "")?.names.is_empty())
    }

    pub fn contains(self, name: BlobName, tag: RecipientsTag) -> io::Result<bool> {
        match self.0.store.open(&self.file_name(name, tag), None) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            opened => opened.map(|_| true),
        }
    }

    /// Lists the files of some slots. Files of other names are ignored.
    pub fn list(self, slots: RangeInclusive<u8>) -> io::Result<BlobListing> {
        // A bucket lists the files of subfolders too, so one request is enough while they are few.
        let first_page = self.0.store.list(&self.path(), "")?;
        let files = first_page.names.iter().map(|file| self.parse_file_name(file)).collect::<Option<Vec<_>>>();
        if let Some(files) = files.filter(|_| !first_page.has_more) {
            return Ok(BlobListing(files.into_iter().filter(|(name, _)| slots.contains(&name.slot())).collect()));
        }
        let slots = Vec::from_iter(slots);
        let mut listing = BlobListing::default();
        for slot_files in parallel_map(&*self.0.store, &slots, |slot| self.list_slot(*slot)) {
            listing.0.extend(slot_files?);
        }
        Ok(listing)
    }

    fn list_slot(self, slot: u8) -> io::Result<Vec<(BlobName, RecipientsTag)>> {
        let folder = format!("{}/{slot:02x}", self.path());
        let mut after = String::new();
        let mut files = Vec::new();
        loop {
            let mut page = self.0.store.list(&folder, &after)?;
            files.extend(page.names.iter().filter_map(|file| self.parse_file_name(file)));
            let Some(last) = page.names.pop().filter(|_| page.has_more) else { return Ok(files) };
            after = last;
        }
    }

    /// Stores a blob, if the frames are its ciphertext. It is no error if another node was first.
    pub fn write(
        self,
        entry: &BlobEntry,
        (tag, cipher): (RecipientsTag, &dyn Encrypt),
        frames: &mut dyn Iterator<Item = io::Result<Bytes>>,
    ) -> io::Result<()> {
        let mut out = cipher.encrypt(self.0.store.create(&self.file_name(entry.name, tag))?)?;
        let mut hasher = blake3::Hasher::new();
        for frame in frames {
            let frame = frame?;
            hasher.update(&frame);
            out.write_all(&frame)?;
        }
        entry.verify(&hasher)?;
        match out.commit() {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            committed => committed,
        }
    }

    /// Passes the ciphertext in a version of a file to `on_frame`. The frames must not be trusted unless this succeeds.
    ///
    /// # Errors
    /// A file for other recipients counts as [damage](crate::segment::is_damage).
    pub fn read(
        self,
        entry: &BlobEntry,
        (file, version): (&str, Option<&str>),
        cipher: &dyn Decrypt,
        mut on_frame: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let content = match cipher.decrypt(self.0.store.open(file, version)?) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => return Err(invalid_data(error)),
            content => content?,
        };
        // One extra byte, so that a file that is too long fails the comparison.
        let mut content = content.take(sealed_size(entry.size) + 1);
        let mut hasher = blake3::Hasher::new();
        let mut frame = Vec::new();
        while content.by_ref().take(FRAME_BYTES as u64).read_to_end(&mut frame)? > 0 {
            hasher.update(&frame);
            on_frame(&frame)?;
            frame.clear();
        }
        entry.verify(&hasher)
    }
}
