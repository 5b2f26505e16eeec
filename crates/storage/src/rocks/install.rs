//! Receives a checkpoint into a new database directory (a generation) beside the current one, then switches over to it.
//!
//! Files are hashed and synced as they arrive, so that finishing is fast even for a large checkpoint.
//!
//! Invariant: the store switches only after every file has the expected size and digest and is durable. Until then it
//! keeps its old content.

use super::core::Core;
use super::disk::{self, Removal};
use super::generation::{self, Generation};
use super::stream_file::StreamFile;
use crate::engine::{CHECKPOINT_FILES_MAX, FileMeta, Install};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

const LOCK_WAIT: Duration = Duration::from_millis(10);

pub(super) struct RocksInstall {
    space: Arc<Core>,
    number: u64,
    directory: Removal,
    files: BTreeMap<String, Received>,
    /// The file being appended to. Files usually arrive one after another.
    open: Option<Open>,
}

/// A received file with its digest.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Received {
    /// A hard link to a file of the current generation. Writing to it would change that file too.
    Linked([u8; 32]),
    /// A file written here. The digest is `None` if the file was not appended in one go.
    Written(Option<[u8; 32]>),
}

struct Open {
    name: String,
    file: StreamFile,
    /// `None` if the file was reopened, so that its beginning was not hashed.
    hasher: Option<blake3::Hasher>,
}

impl RocksInstall {
    pub(super) fn begin(space: Arc<Core>) -> io::Result<Self> {
        let number = space.allocate_number();
        let path = generation::path_of(&space.directory, number);
        fs::create_dir(&path)?;
        Ok(Self { space, number, directory: Removal::of(path), files: BTreeMap::new(), open: None })
    }

    fn check(&self, files: &[FileMeta]) -> io::Result<()> {
        let mut wanted: Vec<&str> = files.iter().map(|file| file.name.as_str()).collect();
        wanted.sort_unstable();
        if !wanted.iter().eq(self.files.keys()) {
            return Err(invalid("received files do not match the checkpoint".into()));
        }
        let keys = &self.space.shared.options.files;
        for file in files {
            let path = self.directory.path().join(&file.name);
            let digest = match self.files[&file.name] {
                Received::Linked(digest) | Received::Written(Some(digest)) => digest,
                Received::Written(None) => generation::digest_file(&path, keys)?,
            };
            if StreamFile::open(&path, keys)?.size_bytes()? != file.size_bytes || digest != file.digest {
                return Err(invalid(format!("{} has the wrong size or digest", file.name)));
            }
        }
        disk::sync_directory(self.directory.path())
    }

    fn has_received(&self, file: &FileMeta) -> bool {
        matches!(self.files.get(&file.name), Some(Received::Linked(digest) | Received::Written(Some(digest))) if *digest == file.digest)
    }

    /// Syncs the file being appended to and stores its digest.
    fn close(&mut self) -> io::Result<()> {
        let Some(Open { name, file, hasher }) = self.open.take() else { return Ok(()) };
        file.sync()?;
        self.files.insert(name, Received::Written(hasher.map(|hasher| *hasher.finalize().as_bytes())));
        Ok(())
    }
}

impl Install for RocksInstall {
    fn retain(&mut self, files: &[FileMeta]) -> io::Result<()> {
        self.close()?;
        let kept = files.iter().filter(|file| self.has_received(file));
        self.files = kept.map(|file| (file.name.clone(), self.files[&file.name])).collect();
        let mut others = disk::names(self.directory.path())?.into_iter().filter(|name| !self.files.contains_key(name));
        others.try_for_each(|name| fs::remove_file(self.directory.path().join(name)))
    }

    /// Hard-links a table of the current generation with the same name, size and digest. Its other files are never reused.
    fn has(&mut self, file: &FileMeta) -> io::Result<bool> {
        crate::name::check(&file.name)?;
        if !generation::is_immutable(&file.name) || self.files.contains_key(&file.name) {
            return Ok(self.has_received(file));
        }
        let link = self.directory.path().join(&file.name);
        let generation = self.space.generation.read();
        let local = generation.directory.path().join(&file.name);
        let files = &self.space.shared.options.files;
        let size_bytes = StreamFile::open(&local, files).and_then(|found| found.size_bytes());
        // Blocks key rotation, which must not miss the new link.
        let hold = files.block_rotation();
        if size_bytes.unwrap_or(0) != file.size_bytes || fs::hard_link(&local, &link).is_err() {
            return Ok(false);
        }
        drop(hold);
        // Reads through the link, because compaction may have removed the original file in the meantime.
        if generation.digest(&link, &file.name, file.size_bytes, files)? == file.digest {
            self.files.insert(file.name.clone(), Received::Linked(file.digest));
            return Ok(true);
        }
        fs::remove_file(&link)?;
        Ok(false)
    }

    fn append(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        crate::name::check(name)?;
        if matches!(self.files.get(name), Some(Received::Linked(_))) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("cannot append to reused file {name}")));
        }
        if self.files.len() >= CHECKPOINT_FILES_MAX && !self.files.contains_key(name) {
            return Err(invalid("the checkpoint has too many files".into()));
        }
        if self.open.as_ref().is_none_or(|open| open.name != name) {
            self.close()?;
            let path = self.directory.path().join(name);
            let file = StreamFile::append_to(&path, &self.space.shared.options.files)?;
            let hasher =
                self.files.insert(name.to_owned(), Received::Written(None)).is_none().then(blake3::Hasher::new);
            self.open = Some(Open { name: name.to_owned(), file, hasher });
        }
        let open = self.open.as_mut().expect("file was opened above");
        if let Some(hasher) = &mut open.hasher {
            hasher.update(bytes);
        }
        // After a failed write the hasher has seen bytes that the file lacks, so its digest is discarded.
        open.file.append(bytes).inspect_err(|_| open.hasher = None)
    }

    fn finish(mut self: Box<Self>, files: &[FileMeta]) -> io::Result<()> {
        self.close()?;
        self.check(files)?;
        let Self { space, number, directory, .. } = *self;
        let installed = Generation::open(directory, number, &space.keyspaces, &space.part, &space.shared)
            .map_err(|error| invalid(format!("cannot open received checkpoint: {error}")))?;
        installed.cache_digests(files);
        disk::sync_directory(&space.directory)?;
        space.shared.check()?;

        // If this fails, it is unknown which of the two generations a restart would find, so the engine stops.
        space.fail_on_error("switching to a checkpoint of", generation::point_to(&space.directory, number))?;
        installed.directory.keep();
        // Readers queue behind a waiting writer, and would stall the runtime for as long as a flush holds the lock.
        let mut generation = loop {
            match space.generation.try_write_for(LOCK_WAIT) {
                Some(generation) => break generation,
                #[expect(clippy::disallowed_methods, reason = "the simulator has another engine")]
                None => std::thread::sleep(LOCK_WAIT),
            }
        };
        generation.directory.remove_later();
        let old = std::mem::replace(&mut *generation, Arc::new(installed));
        drop(generation);
        drop(old);
        Ok(())
    }
}

fn invalid(detail: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, detail)
}
