//! Backups, and restores from them.

pub mod commands;
pub mod options;
pub mod restore;
mod tables;
pub mod zone;
