//! A group's part in backups: [`dump`] reads its rows, and [`rebuild`] makes a state of them again.

pub mod bridge;
pub mod dump;
pub mod rebuild;
