//! The messages between a node and the executor (`holdfast-search`) during an SQL query over a tenant's tables.
//!
//! The node sends the [`Query`], and from then on only responds to the executor's [`ExecutorRequest`]s. The executor has no
//! other access to records, so it gets no more than the caller may see. Both sides are of the same release, and nothing
//! here is stored.

pub mod array;
pub mod port;
pub mod types;

use crate::codec::{decode, encode};
use crate::index::CompareOp;
use crate::{FieldKind, Value};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};
use std::time::Duration;

/// The argument with which the executor is started for such a query.
pub const SUBCOMMAND: &str = "tables";
/// The exit code of an executor that has timed out.
pub const TIMEOUT_EXIT_CODE: i32 = 124;
/// The size limit of a message, in bytes.
const FRAME_BYTES_MAX: usize = 2 * port::RESULT_BYTES_MAX;

/// The semantics of the expressions whose results differ between releases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Dialect {
    #[default]
    Postgresql,
    /// The results of the first three releases, except where those were wrong.
    Legacy,
}

impl std::str::FromStr for Dialect {
    type Err = serde::de::value::Error;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        Self::deserialize(serde::de::IntoDeserializer::into_deserializer(name))
    }
}

/// A query with its limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    pub sql: String,
    pub dialect: Dialect,
    /// The values of `$1`, `$2` and so on, each in JSON.
    pub parameters: Vec<String>,
    pub time_zone: String,
    pub timeout: Duration,
    /// Memory for sorting, grouping and joining.
    pub memory_bytes: usize,
    /// The result ends after this many rows, or before the row with which its values exceed `result_bytes_max`.
    pub rows_max: usize,
    pub result_bytes_max: usize,
    /// Set for a query from the PostgreSQL port, whose result is never truncated.
    pub session: Option<port::PortSession>,
}

/// A message from the executor to the node.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum ExecutorRequest {
    /// Optional, before `Tables`. The node responds with a [`port::CatalogTable`] for each table the caller may read.
    Catalog,
    /// Names the tables of the query. The node responds with a [`TableSchema`] for each.
    Tables(Vec<String>),
    /// The node responds with a [`RowBatch`], and then with a frame of its [cells](crate::cells).
    Rows(Scan),
    /// The last message. A frame with the cells of [`QueryOutput::text_result`] follows it, if there are any.
    Done(Result<QueryOutput, QueryError>),
}

/// A table as the caller sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableSchema {
    /// The key, and then the fields.
    pub columns: Vec<(String, FieldKind)>,
    /// An estimate of the number of records, so that joins hold the smaller table in memory.
    pub estimated_rows: usize,
}

/// A request for the next rows of a table. Tables and columns are named by their positions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Scan {
    pub table: usize,
    pub columns: Vec<usize>,
    /// Conditions that all wanted rows satisfy. The node may return other rows too.
    pub conditions: Vec<ScanCondition>,
    /// The [`RowBatch::next_cursor`] of the previous rows.
    pub after: Option<Vec<u8>>,
    pub rows_max: usize,
}

/// A comparison of a column with a value. [`CompareOp::Equal`] may have several, of which one must match.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ScanCondition {
    pub column: usize,
    pub compare: CompareOp,
    pub values: Vec<Value>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowBatch {
    pub rows: usize,
    /// The position at which to continue, if there may be more rows.
    pub next_cursor: Option<Vec<u8>>,
}

/// The result of a query. Decimals are texts in it, because sums can have more digits than fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct QueryOutput {
    pub columns: Vec<(String, FieldKind)>,
    pub rows: Vec<Vec<Value>>,
    pub is_truncated: bool,
    /// The number of one table's records whose values a row can have.
    pub records_per_row: usize,
    /// Replaces `columns` and `rows` for a query from the PostgreSQL port.
    pub text_result: Option<port::TextResult>,
}

/// The reason why a query has no result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueryError {
    /// The query is invalid, or fails on a value.
    Sql(String),
    TimeZone,
    Memory,
}

pub fn send(output: &mut impl Write, message: &impl Serialize) -> io::Result<()> {
    write_frame(output, &encode(message))
}

pub fn receive<T: DeserializeOwned>(input: &mut impl Read) -> io::Result<T> {
    decode(&read_frame(input)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Writes bytes with a length prefix.
pub fn write_frame(output: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    let size_bytes = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    output.write_all(&size_bytes.to_le_bytes())?;
    output.write_all(bytes)?;
    output.flush()
}

pub fn read_frame(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut size = [0; 4];
    input.read_exact(&mut size)?;
    let size_bytes = u32::from_le_bytes(size) as usize;
    if size_bytes > FRAME_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "SQL executor message is too large"));
    }
    let mut bytes = vec![0; size_bytes];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

impl Scan {
    /// The number of rows in the first batch, and the cap up to which it doubles. All rows that the node sends count as
    /// read, so a query that ends early should have asked for few.
    pub const BATCH_ROWS: (usize, usize) = (128, 8_192);

    /// Returns the request that follows this one.
    #[must_use]
    pub fn next(self, after: Vec<u8>) -> Self {
        Self { after: Some(after), rows_max: self.rows_max.saturating_mul(2).min(Self::BATCH_ROWS.1), ..self }
    }
}
