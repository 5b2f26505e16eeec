//! The rows of an imported file, before they are checked against the register.

use crate::types::RegisterEvidenceInput;
use std::collections::BTreeMap;

/// The highest number of rows or findings in one file. A larger file is refused.
pub const ROWS_MAX: usize = 5_000;

/// A line of the file, from 1, with its content or the reason why it cannot be read.
pub type ParsedLine<T> = (u64, Result<T, String>);

/// The statements of a row about one entry. The entry keeps everything that the row does not mention.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ImportRow {
    pub id: String,
    /// Whether it creates or changes the entry. Otherwise the entry must exist.
    pub is_entry: bool,
    pub title: String,
    pub owner: Option<String>,
    /// The values; an empty one removes its field.
    pub fields: BTreeMap<String, String>,
    /// `Some(None)` removes the expiry.
    pub expires_ms: Option<Option<u64>>,
    pub is_sample: Option<bool>,
    pub is_closed: bool,
    pub evidence: Vec<RegisterEvidenceInput>,
}
