//! Stores normalised events as time-partitioned Parquet files, and searches and hunts in them.
//!
//! [`Archive`] encodes events and lists their files, [`hunt`] runs detection rules over them, and [`searcher`] runs
//! queries ([`query::SearchQuery`]) over them in the binary `holdfast-search`.
//!
//! This crate reads a clock only to end searches in time, and leaves access decisions to its callers. It returns events
//! of the requested tenants only, and reports every file that it could not read.

pub mod archive;
pub mod audit;
pub mod blob;
mod broken_files;
mod buffer;
pub mod check;
pub mod compact;
mod descriptor;
mod disk;
pub mod export;
mod file;
mod find;
pub mod forecast;
pub mod hunt;
pub mod job;
pub mod keys;
pub mod layout;
pub mod local;
pub mod merge;
pub mod query;
pub mod read;
pub mod retention;
mod rewrite;
pub mod row;
pub mod searcher;
pub mod table;
pub mod takeover;
pub mod transfer;
mod write;

pub use archive::{Archive, Snapshot, Tenants};
pub use audit::AuditScope;
pub use file::{FileEntry, NewFile};
pub use layout::Span;
pub use local::LocalArchive;
pub use row::ArchiveEntry;

/// The reason why the archive could not serve a request.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The disk failed, or the system ran out of a resource. A failed write has no effect; after a failed read the file
    /// may still be intact.
    #[error("{path}: {error}")]
    Disk {
        /// The file or folder.
        path: String,
        error: std::io::Error,
    },
    /// A file is damaged or was not written by this program. It is skipped and reported.
    #[error("{path}: {reason}")]
    Broken { path: String, reason: String },
    /// No copy of a file can be reached now. A result without it would be wrong.
    #[error("a file of the archive cannot be read now: {0}")]
    Unavailable(String),
    /// The query is invalid; the caller can correct it.
    #[error("{0}")]
    InvalidQuery(String),
    /// The search needs more memory than it may have.
    #[error("the search needs more than its {0} bytes of memory: narrow the time span or the query")]
    OutOfMemory(usize),
    /// The search was cancelled.
    #[error("cancelled")]
    Cancelled,
    /// The search took longer than it may.
    #[error("the search exceeded its time limit: narrow the time span, or run it as a job")]
    Timeout,
}
