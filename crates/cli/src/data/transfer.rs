//! Imports of records from files, and exports to files. Start with [`import`] or [`export`].
//!
//! An import opens its [`input`] and maps the [`lines`] to the table. A [`survey`] decides the format of each column,
//! and [`rows`] parses the cells with [`convert`]. It finds [`repeated`] keys, and saves its [`progress`].

pub mod convert;
mod dates;
pub mod export;
pub mod import;
mod input;
mod lines;
mod numbers;
mod preview;
mod progress;
mod repeated;
mod rows;
mod survey;
#[cfg(test)]
mod tests;
mod texts;
mod times;
mod widths;
