//! Imports of records from files, and exports to files. Start with [`import`] or [`export`].
//!
//! An import opens its [`input`] and maps the [`lines`] to the table. A [`survey`] decides the format of each column,
//! and [`rows`] parses the cells with [`convert`]. A [`scan`] finds [`duplicates`]. The [`sender`] writes the rows, and
//! the import saves its [`progress`] with the [`counts`] of new and changed records. [`legacy`] reads the exports of
//! earlier releases.

pub mod convert;
mod counts;
mod dates;
mod duplicates;
pub mod export;
pub mod import;
mod input;
mod legacy;
mod lines;
mod numbers;
mod preview;
mod progress;
mod rows;
mod scan;
mod sender;
mod short_rows;
mod survey;
#[cfg(test)]
mod tests;
mod texts;
mod times;
mod warnings;
