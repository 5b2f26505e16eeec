//! Tables of records in Parquet, for exchange with tools such as pandas, DuckDB, Spark and Polars.
//!
//! Every value is read as the text that it would have in a CSV file, so that both formats import the same records.

mod cell;
mod read;
mod scales;
mod write;

pub use cell::ColumnKind;
pub use read::{Rows, TableReader, TableRow};
pub use write::TableWriter;
