//! Blobs: the immutable encrypted files that hold the bytes of recordings, outside Raft.
//!
//! [`mod@format`] seals and opens them, [`files`] is a node's store of them, and [`placement`] says which nodes of a
//! region store each one. Old ones may move to an object store, the [`tier`]. This crate has no keys and reads no rows:
//! a file is unreadable without the row that names it.

pub mod files;
pub mod format;
mod name;
pub mod placement;
pub mod tier;

pub use name::{BlobName, Id};
