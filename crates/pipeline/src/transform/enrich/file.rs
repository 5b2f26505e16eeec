//! The files of lists. Each is read once, however many plans use it, and again when it has changed.
//!
//! A bad version never replaces a good one. All functions but lookups block.

use super::list::{BYTES_MAX, LookupList};
use super::settings::{ListLineError, ListSettings};
use crate::last_good::{LastGoodStore, LoadStatus};
use crate::transform::TransformOpenError;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use parking_lot::Mutex;
use std::fmt;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

/// The lists of one topology. By default a bad list is an error.
#[derive(Clone, Default)]
pub struct ListRegistry {
    files: Arc<Mutex<Vec<Arc<ListFile>>>>,
    /// The lists of the previous topology, which need not be read again.
    previous: Vec<Weak<ListFile>>,
    last_good: Option<LastGoodStore>,
}

impl fmt::Debug for ListRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.files().iter().map(|list| list.path.clone())).finish()
    }
}

impl ListRegistry {
    /// Returns the lists of a node. In place of an invalid list they use its last good copy, or else no rows.
    pub fn with_last_good(last_good: LastGoodStore) -> Self {
        Self { last_good: Some(last_good), ..Self::default() }
    }

    /// Returns the lists for the next version of the topology.
    #[must_use]
    pub fn for_next_version(&self) -> Self {
        let previous = self.files().iter().map(Arc::downgrade).collect();
        Self { files: Arc::default(), previous, last_good: self.last_good.clone() }
    }

    pub fn files(&self) -> Vec<Arc<ListFile>> {
        self.files.lock().clone()
    }

    pub(super) fn open(&self, path: &Path, settings: ListSettings) -> Result<Arc<ListFile>, TransformOpenError> {
        let is_same_list = |list: &Arc<ListFile>| list.path == path && list.settings == settings;
        if let Some(list) = self.files().into_iter().find(is_same_list) {
            return Ok(list);
        }
        let previous = self.previous.iter().filter_map(Weak::upgrade).find(is_same_list);
        let list = match previous {
            Some(list) => list,
            None => Arc::new(ListFile::open(path, settings, self.last_good.clone())?),
        };
        self.files.lock().push(Arc::clone(&list));
        Ok(list)
    }
}

/// A list and its file.
pub struct ListFile {
    path: PathBuf,
    pub(super) settings: ListSettings,
    /// The last good version.
    pub(super) list: ArcSwapOption<LookupList>,
    last_good: Option<LastGoodStore>,
    state: Mutex<ListFileState>,
}

#[derive(Default)]
struct ListFileState {
    /// The file's stamp at the last poll.
    polled_stamp: ListFileStamp,
    /// The file's stamp when it was last read.
    read_stamp: ListFileStamp,
    /// The hash of the version in use.
    active_hash: String,
    status: LoadStatus,
}

/// The inode, size and time of the last change of a file; `None` if it is missing.
type ListFileStamp = Option<(u64, u64, i64, i64)>;

fn read_stamp(path: &Path) -> ListFileStamp {
    let metadata = std::fs::metadata(path).ok()?;
    Some((metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec()))
}

impl ListFile {
    fn open(path: &Path, settings: ListSettings, last_good: Option<LastGoodStore>) -> Result<Self, TransformOpenError> {
        let file =
            Self { path: path.to_owned(), settings, list: ArcSwapOption::empty(), last_good, state: Mutex::default() };
        // The last good copy is loaded first, so that the file is checked against it as if the node had kept running.
        if let Some(bytes) = file.last_good.as_ref().and_then(|last_good| last_good.read(&file.last_good_name()))
            && let Err(error) = file.install_version(bytes.into())
        {
            tracing::warn!(%error, "cannot use the last good copy of a list");
        }
        match file.load() {
            Err(error) if file.last_good.is_none() => Err(error),
            _ => Ok(file),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether a version without errors is in use.
    pub fn has_valid_version(&self) -> bool {
        !self.state.lock().active_hash.is_empty()
    }

    /// Returns whether there has been no usable version so far.
    pub fn is_missing(&self) -> bool {
        self.list.load().is_none()
    }

    /// Returns the status of the version that was read last.
    pub fn load_status(&self) -> LoadStatus {
        self.state.lock().status.clone()
    }

    /// Returns the name of the last good copy. A version that is good under some settings may be bad under others.
    pub fn last_good_name(&self) -> String {
        let ListSettings { key, key_end, header, columns, numbers, matches, .. } = &self.settings;
        format!("{} {:?}", self.path.display(), (key, key_end, header, columns, numbers, matches))
    }

    /// Reloads the file if it has changed but was stable since the last poll, so that its writer is likely to be done.
    pub fn poll(&self) {
        let stamp = read_stamp(&self.path);
        let mut state = self.state.lock();
        let is_due = std::mem::replace(&mut state.polled_stamp, stamp) == stamp && state.read_stamp != stamp;
        drop(state);
        if is_due {
            self.reload();
        }
    }

    /// Reads the file now. [`Self::load_status`] has the result.
    pub fn reload(&self) {
        let _ = self.load();
    }

    fn load(&self) -> Result<(), TransformOpenError> {
        let stamp = read_stamp(&self.path);
        let bytes = read_file(&self.path);
        let version = bytes.as_ref().map(|bytes| LoadStatus::hash_content(bytes)).unwrap_or_default();
        let is_in_use = version == self.state.lock().active_hash;
        let result = match bytes {
            Err(error) => Err(TransformOpenError::File { path: self.path.display().to_string(), error }),
            Ok(_) if is_in_use => Ok(()),
            Ok(bytes) => self.install_version(bytes.clone()).map(|()| {
                if let Some(last_good) = &self.last_good {
                    last_good.save(&self.last_good_name(), bytes.to_vec());
                }
            }),
        };
        let mut state = self.state.lock();
        state.polled_stamp = stamp;
        state.read_stamp = stamp;
        state.status = LoadStatus { version, error: result.as_ref().err().map(ToString::to_string) };
        result
    }

    fn install_version(&self, bytes: Bytes) -> Result<(), TransformOpenError> {
        let path = self.path.display().to_string();
        let line_error = |(line, reason): ListLineError| TransformOpenError::Line { path: path.clone(), line, reason };
        let version = LoadStatus::hash_content(&bytes);
        let (list, strict_error) = match LookupList::parse(&path, bytes.clone(), &self.settings) {
            // A node without a good version uses what it can of this one, and reports the error.
            Err(strict_error) if self.last_good.is_some() && self.state.lock().active_hash.is_empty() => {
                let lenient = ListSettings { is_lenient: true, ..self.settings.clone() };
                (LookupList::parse(&path, bytes, &lenient).map_err(line_error)?, Some(strict_error))
            }
            parsed => (parsed.map_err(line_error)?, None),
        };
        if let Some(previous) = self.list.load_full().filter(|_| !self.settings.may_shrink) {
            list.check_not_truncated(&previous).map_err(|reason| line_error((1, reason)))?;
        }
        self.list.store(Some(Arc::new(list)));
        if let Some(strict_error) = strict_error {
            return Err(line_error(strict_error));
        }
        self.state.lock().active_hash = version;
        Ok(())
    }
}

fn read_file(path: &Path) -> io::Result<Bytes> {
    let metadata = std::fs::metadata(path)?;
    if !metadata.is_file() || metadata.len() > BYTES_MAX {
        return Err(io::Error::other(format!("a list is a file of at most {BYTES_MAX} bytes")));
    }
    let mut bytes = Vec::with_capacity(metadata.len() as usize);
    std::fs::File::open(path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes.into())
}
