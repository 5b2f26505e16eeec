//! The bodies of this crate's requests and responses. The rules of [`api::types`] apply.

#![warn(missing_docs)]

mod erasure;
mod feed;
mod query;
mod record;
mod retention;
mod sql;
mod table;
mod tenant;

pub use erasure::*;
pub use feed::*;
pub use query::*;
pub use record::*;
pub use retention::*;
pub use sql::*;
pub use table::*;
pub use tenant::*;
