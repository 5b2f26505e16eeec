//! Backups, and restores from them.

pub mod commands;
pub mod events;
pub mod options;
mod recordings;
pub mod restore;
mod tables;
mod tenant;
pub mod zone;
