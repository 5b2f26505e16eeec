//! Errors in opening a data directory, with one variant per decision that the caller can take.

use std::fmt;
use std::io;

/// A separately recoverable part of a node's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataPart {
    /// The log shared by all groups. Without it the node must not vote.
    Log,
    /// The state store of one group. It can be fetched from another node.
    StateStore(String),
}

impl fmt::Display for DataPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log => f.write_str("the log"),
            Self::StateStore(name) => write!(f, "the state store {name}"),
        }
    }
}

/// An error in opening a data directory or a part of it.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Acknowledged data is missing or changed. Rejoin as a new member; never continue with the remaining data.
    #[error("{part} is damaged: {detail}")]
    Damaged { part: DataPart, detail: String },
    /// Another process uses this directory.
    #[error("another process uses this data directory")]
    InUse,
    /// Another version wrote the directory in a different format.
    #[error("the data directory has the format {found:?}, this program reads {expected:?}")]
    UnsupportedFormat { found: String, expected: &'static str },
    /// The data is encrypted, and no root key was given.
    #[error("the data is encrypted, and no root key was given: put `root` back into the section [keys] of node.toml")]
    MissingKey,
    /// The data is encrypted under another store key.
    #[error(
        "the data is encrypted under the store key {wanted}, and the key beside it is {given}: put the right one back"
    )]
    WrongKey {
        /// The name of the data's key.
        wanted: String,
        /// The name of the given key.
        given: String,
    },
    /// An I/O error: missing permissions, a full disk or a device error.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl OpenError {
    /// Classifies an error of RocksDB by its kind and message: corruption and missing files are damage.
    pub(super) fn from_rocksdb(part: DataPart, error: rocksdb::Error) -> Self {
        let detail = error.to_string();
        let is_missing_file = detail.contains("No such file or directory") || detail.contains("does not exist");
        match error.kind() {
            rocksdb::ErrorKind::Corruption => Self::Damaged { part, detail },
            _ if is_missing_file => Self::Damaged { part, detail },
            _ if detail.contains("lock hold by") || detail.contains("While lock file") => Self::InUse,
            _ => Self::Io(io_error(error)),
        }
    }
}

impl From<OpenError> for io::Error {
    fn from(error: OpenError) -> Self {
        let kind = match &error {
            OpenError::Damaged { .. } => io::ErrorKind::InvalidData,
            OpenError::InUse => io::ErrorKind::ResourceBusy,
            OpenError::UnsupportedFormat { .. } => io::ErrorKind::Unsupported,
            OpenError::MissingKey | OpenError::WrongKey { .. } => io::ErrorKind::PermissionDenied,
            OpenError::Io(inner) => inner.kind(),
        };
        Self::new(kind, error)
    }
}

/// Maps an error of RocksDB to a kind of I/O error. A full disk is recognised by the message only.
pub(super) fn io_error(error: rocksdb::Error) -> io::Error {
    let detail = error.to_string();
    let kind = match error.kind() {
        rocksdb::ErrorKind::Corruption => io::ErrorKind::InvalidData,
        rocksdb::ErrorKind::InvalidArgument => io::ErrorKind::InvalidInput,
        _ if detail.contains("No space left") => io::ErrorKind::StorageFull,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, detail)
}
