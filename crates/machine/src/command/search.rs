//! Searches: reads that need several ranges of indexes, a sort, or a filter that is more than a list of conditions.

use model::filter::Filter;
use model::{Column, FieldHistories};
use serde::{Deserialize, Serialize};

/// A page of the records that fulfil a filter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RecordSearch {
    pub plan: SearchPlan,
    pub filter: Filter,
    /// The fields whose type or merge rule was changed, as the caller knows them.
    pub evolved: FieldHistories,
    /// The position after which to continue: the decoded `next_cursor` of the previous page of the same plan.
    pub after: Option<Vec<u8>>,
    /// The highest number of records.
    pub limit: u32,
}

/// The records to look at, each once, and their order. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SearchPlan {
    /// The records with `from <= key < to`, ordered by key.
    Table { from: String, to: Option<String>, backwards: bool },
    /// The records in the spans, in the order of their index entries without the shared bytes.
    Merge { spans: Vec<IndexSpan>, backwards: bool },
    /// The records in the spans, sorted by columns and then by key. Each page reads all of them.
    Sort { spans: Vec<IndexSpan>, order: Vec<Column>, backwards: bool },
}

impl SearchPlan {
    pub fn spans(&self) -> &[IndexSpan] {
        match self {
            Self::Table { .. } => &[],
            Self::Merge { spans, .. } | Self::Sort { spans, .. } => spans,
        }
    }

    pub const fn is_sort(&self) -> bool {
        matches!(self, Self::Sort { .. })
    }
}

/// A range of an index. Keys are those of its entries, without the prefix of the index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IndexSpan {
    pub index: u16,
    /// The size of leading values that all entries of the span have, and that do not count for the order.
    pub shared_bytes: u16,
    pub from: Vec<u8>,
    /// The end of the range, exclusive; none for the end of the index.
    pub to: Option<Vec<u8>>,
}

/// The order of a list. It sorts the records whose texts have the same truncated prefix in the index.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TextOrder {
    pub columns: Vec<Column>,
    /// The fields whose type or merge rule was changed, as the caller knows them.
    pub evolved: FieldHistories,
    /// The part of the previous page's `next_cursor` after [`Self::SEPARATOR`], if that page ended within a run of
    /// records with the same prefix.
    pub next: Option<String>,
}

impl TextOrder {
    /// Separates the position before a run of such records, which is empty at the start of the list, from `next`.
    pub const SEPARATOR: char = '.';
}
