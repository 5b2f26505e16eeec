//! Queries from the PostgreSQL port and their results, as passed between the port, the API route and `holdfast-search`.
//!
//! The node with the port may relay a query to a node of another release, so a [`Statement`] and the description of a
//! [`TextResult`] are sent as JSON.

use crate::FieldKind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The limits of a result. Beyond them the query fails.
pub const ROWS_MAX: usize = 1_000_000;
pub const RESULT_BYTES_MAX: usize = 128 << 20;
/// Maximum size of a statement. It exceeds the SQL route's limit, because tools generate long statements.
pub const SQL_BYTES_MAX: usize = 64 << 10;
/// Maximum timeout of a query. It leaves a margin below the timeout of all requests.
pub const TIMEOUT_MS_MAX: u64 = 25_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// Empty to check only that the caller may use the tenant.
    pub sql: String,
    /// The values of the parameters as texts.
    pub parameters: Vec<Option<String>>,
    pub time_zone: String,
    pub timeout_ms: u64,
    pub session: PortSession,
}

/// The facts about a connection that a query may depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortSession {
    /// The [type](super::types) that the client has declared for each parameter.
    pub parameter_types: Vec<u32>,
    /// Whether the client asks only for the types. The parameters are null then.
    pub is_described_only: bool,
    /// The session's settings, by lower-case name.
    pub settings: BTreeMap<String, String>,
    /// The API route sets `user` and `database`.
    pub user: String,
    pub database: String,
}

/// A table with the columns that the caller may read, the key first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogTable {
    pub id: u32,
    pub name: String,
    pub columns: Vec<(String, FieldKind)>,
}

/// A result whose values are texts as PostgreSQL writes them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TextResult {
    /// The name and the type of each column.
    pub columns: Vec<(String, u32)>,
    /// The declared type of each parameter, or else the type inferred from its context.
    pub parameter_types: Vec<u32>,
    pub row_count: usize,
    /// The cells of all rows, as in a `DataRow` of the protocol: each follows its length, and null has the length -1.
    #[serde(skip)]
    pub cells: Vec<u8>,
}

impl TextResult {
    /// Appends the description to the cells, which are too large to be copied.
    pub fn into_body(mut self) -> Vec<u8> {
        let description = serde_json::to_vec(&self).expect("result description serialises as JSON");
        self.cells.extend_from_slice(&description);
        self.cells.extend((description.len() as u32).to_be_bytes());
        self.cells
    }

    pub fn from_body(mut body: Vec<u8>) -> Option<Self> {
        let (rest, size_bytes) = body.split_last_chunk()?;
        let end = rest.len().checked_sub(u32::from_be_bytes(*size_bytes) as usize)?;
        let result: Self = serde_json::from_slice(&rest[end..]).ok()?;
        body.truncate(end);
        Some(Self { cells: body, ..result })
    }
}

pub fn put_cell(cells: &mut Vec<u8>, cell: Option<&[u8]>) {
    cells.extend(cell.map_or(-1, |bytes| bytes.len() as i32).to_be_bytes());
    cells.extend_from_slice(cell.unwrap_or_default());
}

/// Takes the first cell off `cells`: `Some(None)` for null. Returns `None` if there is no cell, or if it is damaged.
pub fn take_cell<'a>(cells: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let (size_bytes, rest) = cells.split_first_chunk()?;
    let size_bytes = usize::try_from(i32::from_be_bytes(*size_bytes)).ok();
    let (cell, rest) = rest.split_at_checked(size_bytes.unwrap_or(0))?;
    *cells = rest;
    Some(size_bytes.map(|_| cell))
}

/// Takes the cells of the first row off `cells`.
pub fn take_row<'a>(cells: &mut &'a [u8], columns: usize) -> Option<&'a [u8]> {
    let start = *cells;
    (0..columns).try_for_each(|_| take_cell(cells).map(drop))?;
    Some(&start[..start.len() - cells.len()])
}
