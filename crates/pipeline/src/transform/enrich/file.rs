//! The files of lists. Each is read once, however many plans use it, and again when it has changed.
//!
//! A bad version never replaces a good one. All functions but lookups block.

use super::list::{BYTES_MAX, List};
use super::shape::{BadLine, Shape};
use crate::last_good::{LastGood, Verdict};
use crate::transform::BadTransform;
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
pub struct Lists {
    open: Arc<Mutex<Vec<Arc<ListFile>>>>,
    /// The lists of the previous topology, which need not be read again.
    earlier: Vec<Weak<ListFile>>,
    copies: Option<LastGood>,
}

impl fmt::Debug for Lists {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.all().iter().map(|list| list.path.clone())).finish()
    }
}

impl Lists {
    /// Returns the lists of a node. In place of an invalid list they use its last good copy, or else no rows.
    pub fn kept_in(copies: LastGood) -> Self {
        Self { copies: Some(copies), ..Self::default() }
    }

    /// Returns the lists for the next version of the topology.
    #[must_use]
    pub fn successor(&self) -> Self {
        let earlier = self.all().iter().map(Arc::downgrade).collect();
        Self { open: Arc::default(), earlier, copies: self.copies.clone() }
    }

    pub fn all(&self) -> Vec<Arc<ListFile>> {
        self.open.lock().clone()
    }

    pub(super) fn open(&self, path: &Path, shape: Shape) -> Result<Arc<ListFile>, BadTransform> {
        let is_wanted = |list: &Arc<ListFile>| list.path == path && list.shape == shape;
        if let Some(list) = self.all().into_iter().find(is_wanted) {
            return Ok(list);
        }
        let earlier = self.earlier.iter().filter_map(Weak::upgrade).find(is_wanted);
        let list = match earlier {
            Some(list) => list,
            None => Arc::new(ListFile::open(path, shape, self.copies.clone())?),
        };
        self.open.lock().push(Arc::clone(&list));
        Ok(list)
    }
}

/// A list and its file.
pub struct ListFile {
    path: PathBuf,
    pub(super) shape: Shape,
    /// The last good version.
    pub(super) list: ArcSwapOption<List>,
    copies: Option<LastGood>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The file's stamp at the last poll.
    seen: Stamp,
    /// The file's stamp when it was last read.
    read: Stamp,
    /// The hash of the version in use.
    in_use: String,
    verdict: Verdict,
}

/// The inode, size and time of the last change of a file; `None` if it is missing.
type Stamp = Option<(u64, u64, i64, i64)>;

fn stamp(path: &Path) -> Stamp {
    let found = std::fs::metadata(path).ok()?;
    Some((found.ino(), found.len(), found.ctime(), found.ctime_nsec()))
}

impl ListFile {
    fn open(path: &Path, shape: Shape, copies: Option<LastGood>) -> Result<Self, BadTransform> {
        let file = Self { path: path.to_owned(), shape, list: ArcSwapOption::empty(), copies, state: Mutex::default() };
        // The last good copy is loaded first, so that the file is checked against it as if the node had kept running.
        if let Some(bytes) = file.copies.as_ref().and_then(|copies| copies.read(&file.copy_name()))
            && let Err(error) = file.adopt(bytes.into())
        {
            tracing::warn!(%error, "cannot use the last good copy of a list");
        }
        match file.read() {
            Err(error) if file.copies.is_none() => Err(error),
            _ => Ok(file),
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether a version without errors is in use.
    pub fn is_good(&self) -> bool {
        !self.state.lock().in_use.is_empty()
    }

    /// Returns whether there has been no usable version so far.
    pub fn is_missing(&self) -> bool {
        self.list.load().is_none()
    }

    /// Returns the status of the version that was read last.
    pub fn verdict(&self) -> Verdict {
        self.state.lock().verdict.clone()
    }

    /// Returns the name of the last good copy. A version that is good under some settings may be bad under others.
    pub fn copy_name(&self) -> String {
        let Shape { key, key_end, header, columns, numbers, matches, .. } = &self.shape;
        format!("{} {:?}", self.path.display(), (key, key_end, header, columns, numbers, matches))
    }

    /// Reloads the file if it has changed but was stable since the last poll, so that its writer is likely to be done.
    pub fn poll(&self) {
        let now = stamp(&self.path);
        let mut state = self.state.lock();
        let is_due = std::mem::replace(&mut state.seen, now) == now && state.read != now;
        drop(state);
        if is_due {
            self.reload();
        }
    }

    /// Reads the file now. [`Self::verdict`] has the result.
    pub fn reload(&self) {
        let _ = self.read();
    }

    fn read(&self) -> Result<(), BadTransform> {
        let before = stamp(&self.path);
        let bytes = read_file(&self.path);
        let version = bytes.as_ref().map(|bytes| Verdict::version_of(bytes)).unwrap_or_default();
        let is_in_use = version == self.state.lock().in_use;
        let result = match bytes {
            Err(error) => Err(BadTransform::File { path: self.path.display().to_string(), error }),
            Ok(_) if is_in_use => Ok(()),
            Ok(bytes) => self.adopt(bytes.clone()).map(|()| {
                if let Some(copies) = &self.copies {
                    copies.keep(&self.copy_name(), bytes.to_vec());
                }
            }),
        };
        let mut state = self.state.lock();
        state.seen = before;
        state.read = before;
        state.verdict = Verdict { version, fault: result.as_ref().err().map(ToString::to_string) };
        result
    }

    fn adopt(&self, bytes: Bytes) -> Result<(), BadTransform> {
        let path = self.path.display().to_string();
        let bad = |(line, why): BadLine| BadTransform::Line { path: path.clone(), line, why };
        let version = Verdict::version_of(&bytes);
        let (list, fault) = match List::parse(&path, bytes.clone(), &self.shape) {
            // A node without a good version uses what it can of this one, and reports the error.
            Err(fault) if self.copies.is_some() && self.state.lock().in_use.is_empty() => {
                let lenient = Shape { is_lenient: true, ..self.shape.clone() };
                (List::parse(&path, bytes, &lenient).map_err(bad)?, Some(fault))
            }
            parsed => (parsed.map_err(bad)?, None),
        };
        if let Some(before) = self.list.load_full().filter(|_| !self.shape.may_shrink) {
            list.check_follows(&before).map_err(|why| bad((1, why)))?;
        }
        self.list.store(Some(Arc::new(list)));
        if let Some(fault) = fault {
            return Err(bad(fault));
        }
        self.state.lock().in_use = version;
        Ok(())
    }
}

fn read_file(path: &Path) -> io::Result<Bytes> {
    let found = std::fs::metadata(path)?;
    if !found.is_file() || found.len() > BYTES_MAX {
        return Err(io::Error::other(format!("a list is a file of at most {BYTES_MAX} bytes")));
    }
    let mut bytes = Vec::with_capacity(found.len() as usize);
    std::fs::File::open(path)?.take(BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes.into())
}
