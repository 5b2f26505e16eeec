//! Backups of one group: [`dump`] reads its rows, and [`rebuild`] restores a state from them.

pub mod across_moves;
pub mod dump;
pub mod rebuild;
