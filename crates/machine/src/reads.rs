//! Reads of a data group's state. None changes a record.

mod count;
pub mod duplicates;
pub mod internal;
mod merge;
pub mod page;
mod read_audit;
pub mod reader;
mod sort;
mod text_order;
mod ties;
mod visit;
