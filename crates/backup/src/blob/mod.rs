//! The bytes of recordings in backups.
//!
//! A backup only references its blobs, in a [`list`] for each part, so that it never waits for them. Each blob is then
//! copied into a [`file`](mod@file) of its own, which all backups share. The [`inventory`] compares lists with files.

pub mod file;
pub mod inventory;
pub mod list;

#[cfg(test)]
pub(crate) mod tests;
