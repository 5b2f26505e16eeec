//! The content of a snapshot: a local checkpoint, or files received from another node.
//!
//! Invariant: a file list from another node is valid only with plain, unique names and within the size limits, so no
//! peer can write outside the install's directory.

use crate::options::{SNAPSHOT_BYTES_MAX, SNAPSHOT_CHUNK_BYTES, SNAPSHOT_NAME_BYTES_MAX};
use std::fmt;
use std::io;
use std::sync::Arc;
use storage::{CHECKPOINT_FILES_MAX, Checkpoint, CheckpointInstaller, FileMeta};

/// The content of a snapshot. The state itself is never held in memory.
pub(crate) enum SnapshotContent {
    /// A checkpoint on this node's disk.
    Local(Arc<dyn Checkpoint>),
    /// A complete set of files from another node, not yet installed.
    Received { installer: Box<dyn CheckpointInstaller>, files: Vec<FileMeta> },
}

impl fmt::Debug for SnapshotContent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Local(_) => "Local",
            Self::Received { .. } => "Received",
        })
    }
}

/// Copies a local checkpoint into an install.
pub(crate) fn install_local(
    checkpoint: &dyn Checkpoint,
    mut installer: Box<dyn CheckpointInstaller>,
) -> io::Result<()> {
    let files = checkpoint.files()?;
    for file in &files {
        if installer.try_reuse(file)? {
            continue;
        }
        let mut offset = 0;
        // Creates the file even if it is empty.
        installer.append(&file.name, &[])?;
        while offset < file.size_bytes {
            let bytes = checkpoint.read(&file.name, offset, SNAPSHOT_CHUNK_BYTES)?;
            if bytes.is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            installer.append(&file.name, &bytes)?;
            offset += bytes.len() as u64;
        }
    }
    installer.finish(&files)
}

/// Returns whether a list of files from another node is within the limits and has plain, unique names.
pub(crate) fn is_valid_file_list(files: &[FileMeta]) -> bool {
    let mut names: Vec<&str> = files.iter().map(|file| file.name.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    let is_plain = |name: &str| {
        !name.is_empty()
            && name.len() <= SNAPSHOT_NAME_BYTES_MAX
            && !name.starts_with('.')
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'))
    };
    files.len() <= CHECKPOINT_FILES_MAX
        && names.len() == files.len()
        && files.iter().all(|file| is_plain(&file.name))
        && files
            .iter()
            .try_fold(0u64, |sum, file| sum.checked_add(file.size_bytes))
            .is_some_and(|sum| sum <= SNAPSHOT_BYTES_MAX)
}

/// Runs work that blocks on the disk without blocking other tasks of this thread. In simulations there is only one
/// thread, and the disk is in memory.
pub(crate) fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    if is_multi_thread_runtime() { tokio::task::block_in_place(work) } else { work() }
}

fn is_multi_thread_runtime() -> bool {
    use tokio::runtime::{Handle, RuntimeFlavor};
    Handle::try_current().is_ok_and(|handle| handle.runtime_flavor() == RuntimeFlavor::MultiThread)
}

/// Lists the files of a checkpoint. Hashing reads all of them, so it runs in the background, and is cancellable.
pub(crate) async fn list_files(checkpoint: &Arc<dyn Checkpoint>) -> io::Result<Vec<FileMeta>> {
    if !is_multi_thread_runtime() {
        return checkpoint.files();
    }
    let checkpoint = Arc::clone(checkpoint);
    tokio::task::spawn_blocking(move || checkpoint.files()).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_file_list_rejects_paths_duplicates_and_size_overflow() {
        let file = |name: &str, size_bytes| FileMeta { name: name.to_owned(), size_bytes, digest: [0; 32] };
        let check = |files: &[FileMeta], expected| assert_eq!(is_valid_file_list(files), expected, "{files:?}");
        check(&[file("000012.sst", 5), file("CURRENT", 0), file("MANIFEST-000005", 9)], true);
        check(&[], true);
        check(&[file("../evil", 5)], false);
        check(&[file("/etc/passwd", 5)], false);
        check(&[file("..", 5)], false);
        check(&[file("", 5)], false);
        check(&[file("a", 5), file("a", 6)], false);
        check(&[file("a", u64::MAX), file("b", u64::MAX)], false);
        check(&[file(&"x".repeat(300), 5)], false);
    }
}
