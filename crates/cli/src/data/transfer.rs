//! Imports of records from files, and exports to files. Start with [`import`] or [`export`].
//!
//! An import reads [`rows`], parses cells with [`convert`], finds [`repeated`] keys, and saves its [`progress`].

pub mod convert;
mod dates;
pub mod export;
pub mod import;
mod numbers;
mod progress;
mod repeated;
mod rows;
