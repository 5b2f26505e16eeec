//! Blobs: the immutable encrypted files that hold the bytes of recordings, outside Raft.
//!
//! [`mod@format`] seals and opens them, [`files`] is a node's store of them, and [`place`] says which nodes of a region keep
//! one. Old ones may move to a [`tier`].
//! This crate has no key of its own and knows no row: a file is unreadable without the row that names it.

pub mod files;
pub mod format;
mod name;
pub mod place;
pub mod tier;

pub use name::{BlobName, Id};
