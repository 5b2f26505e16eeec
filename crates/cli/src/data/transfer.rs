//! Imports of records from files, and exports to files.

pub mod convert;
mod dates;
pub mod export;
pub mod import;
mod numbers;
mod progress;
mod repeated;
mod rows;
