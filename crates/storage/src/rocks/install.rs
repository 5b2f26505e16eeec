//! Receives a checkpoint into a new database directory (a generation) beside the current one, then switches over to it.
//!
//! Files are hashed and synced as they arrive, so that finishing is fast even for a large checkpoint.
//!
//! Invariant: the store switches only after every file has the expected size and digest and is durable. Until then it
//! keeps its old content.

use super::core::StoreCore;
use super::disk::{self, DirectoryGuard};
use super::generation::{self, Generation};
use super::stream_file::StreamFile;
use crate::engine::{CHECKPOINT_FILES_MAX, CheckpointInstaller, FileMeta};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

const LOCK_WAIT: Duration = Duration::from_millis(10);

pub(super) struct RocksInstaller {
    store: Arc<StoreCore>,
    number: u64,
    directory: DirectoryGuard,
    files: BTreeMap<String, ReceivedFile>,
    /// The file being appended to. Files usually arrive one after another.
    open_file: Option<OpenFile>,
}

/// A received file with its digest.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReceivedFile {
    /// A hard link to a file of the current generation. Writing to it would change that file too.
    Linked([u8; 32]),
    /// A file written here. The digest is `None` if the file was not appended in one go.
    Written(Option<[u8; 32]>),
}

struct OpenFile {
    name: String,
    file: StreamFile,
    /// `None` if the file was reopened, so that its beginning was not hashed.
    hasher: Option<blake3::Hasher>,
}

impl RocksInstaller {
    pub(super) fn start(store: Arc<StoreCore>) -> io::Result<Self> {
        let number = store.allocate_number();
        let path = generation::directory_path(&store.directory, number);
        fs::create_dir(&path)?;
        Ok(Self { store, number, directory: DirectoryGuard::new(path), files: BTreeMap::new(), open_file: None })
    }

    fn verify(&self, files: &[FileMeta]) -> io::Result<()> {
        let mut expected: Vec<&str> = files.iter().map(|file| file.name.as_str()).collect();
        expected.sort_unstable();
        if !expected.iter().eq(self.files.keys()) {
            return Err(invalid_data("received files do not match the checkpoint".into()));
        }
        let cipher = &self.store.shared.options.cipher;
        for file in files {
            let path = self.directory.path().join(&file.name);
            let digest = match self.files[&file.name] {
                ReceivedFile::Linked(digest) | ReceivedFile::Written(Some(digest)) => digest,
                ReceivedFile::Written(None) => generation::digest_file(&path, cipher)?,
            };
            if StreamFile::open(&path, cipher)?.size_bytes()? != file.size_bytes || digest != file.digest {
                return Err(invalid_data(format!("{} has the wrong size or digest", file.name)));
            }
        }
        disk::sync_directory(self.directory.path())
    }

    fn has_received(&self, file: &FileMeta) -> bool {
        matches!(self.files.get(&file.name), Some(ReceivedFile::Linked(digest) | ReceivedFile::Written(Some(digest))) if *digest == file.digest)
    }

    /// Syncs the file being appended to and stores its digest.
    fn close_file(&mut self) -> io::Result<()> {
        let Some(OpenFile { name, file, hasher }) = self.open_file.take() else { return Ok(()) };
        file.sync()?;
        self.files.insert(name, ReceivedFile::Written(hasher.map(|hasher| *hasher.finalize().as_bytes())));
        Ok(())
    }
}

impl CheckpointInstaller for RocksInstaller {
    fn retain(&mut self, files: &[FileMeta]) -> io::Result<()> {
        self.close_file()?;
        let complete = files.iter().filter(|file| self.has_received(file));
        self.files = complete.map(|file| (file.name.clone(), self.files[&file.name])).collect();
        let mut stale =
            disk::list_names(self.directory.path())?.into_iter().filter(|name| !self.files.contains_key(name));
        stale.try_for_each(|name| fs::remove_file(self.directory.path().join(name)))
    }

    /// Hard-links a table of the current generation with the same name, size and digest. Its other files are never reused.
    fn try_reuse(&mut self, file: &FileMeta) -> io::Result<bool> {
        crate::name::validate(&file.name)?;
        if !generation::is_immutable(&file.name) || self.files.contains_key(&file.name) {
            return Ok(self.has_received(file));
        }
        let link = self.directory.path().join(&file.name);
        let generation = self.store.generation.read();
        let local = generation.directory.path().join(&file.name);
        let cipher = &self.store.shared.options.cipher;
        let size_bytes = StreamFile::open(&local, cipher).and_then(|local_file| local_file.size_bytes());
        // Blocks key rotation, which must not miss the new link.
        let guard = cipher.block_rotation();
        if size_bytes.unwrap_or(0) != file.size_bytes || fs::hard_link(&local, &link).is_err() {
            return Ok(false);
        }
        drop(guard);
        // Reads through the link, because compaction may have removed the original file in the meantime.
        if generation.digest(&link, &file.name, file.size_bytes, cipher)? == file.digest {
            self.files.insert(file.name.clone(), ReceivedFile::Linked(file.digest));
            return Ok(true);
        }
        fs::remove_file(&link)?;
        Ok(false)
    }

    fn append(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        crate::name::validate(name)?;
        if matches!(self.files.get(name), Some(ReceivedFile::Linked(_))) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("cannot append to reused file {name}")));
        }
        if self.files.len() >= CHECKPOINT_FILES_MAX && !self.files.contains_key(name) {
            return Err(invalid_data("the checkpoint has too many files".into()));
        }
        if self.open_file.as_ref().is_none_or(|open_file| open_file.name != name) {
            self.close_file()?;
            let path = self.directory.path().join(name);
            let file = StreamFile::open_for_append(&path, &self.store.shared.options.cipher)?;
            let hasher =
                self.files.insert(name.to_owned(), ReceivedFile::Written(None)).is_none().then(blake3::Hasher::new);
            self.open_file = Some(OpenFile { name: name.to_owned(), file, hasher });
        }
        let open_file = self.open_file.as_mut().expect("file was opened above");
        if let Some(hasher) = &mut open_file.hasher {
            hasher.update(bytes);
        }
        // After a failed write the hasher has seen bytes that the file lacks, so its digest is discarded.
        open_file.file.append(bytes).inspect_err(|_| open_file.hasher = None)
    }

    fn finish(mut self: Box<Self>, files: &[FileMeta]) -> io::Result<()> {
        self.close_file()?;
        self.verify(files)?;
        let Self { store, number, directory, .. } = *self;
        let installed = Generation::open(directory, number, &store.keyspaces, &store.part, &store.shared)
            .map_err(|error| invalid_data(format!("cannot open received checkpoint: {error}")))?;
        installed.cache_digests(files);
        disk::sync_directory(&store.directory)?;
        store.shared.check_healthy()?;

        // If this fails, it is unknown which of the two generations a restart would find, so the engine stops.
        store.fail_on_error("switching to a checkpoint of", generation::set_current(&store.directory, number))?;
        installed.directory.keep();
        // Readers queue behind a waiting writer, and would stall the runtime for as long as a flush holds the lock.
        let mut generation = loop {
            match store.generation.try_write_for(LOCK_WAIT) {
                Some(generation) => break generation,
                #[expect(clippy::disallowed_methods, reason = "the simulator has another engine")]
                None => std::thread::sleep(LOCK_WAIT),
            }
        };
        generation.directory.remove_on_drop();
        let old = std::mem::replace(&mut *generation, Arc::new(installed));
        drop(generation);
        drop(old);
        Ok(())
    }
}

fn invalid_data(detail: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, detail)
}
