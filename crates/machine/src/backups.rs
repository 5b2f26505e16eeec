//! Backups of one group: [`dump`] reads its rows, and [`rebuild`] restores a state from them.

pub mod bridge;
pub mod dump;
pub mod rebuild;
