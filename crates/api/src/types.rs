//! The types that this crate or `replica` needs. Every other body of a request or response is in the module `types` of
//! its topic's crate, so that a change of it does not rebuild the other topics.
//!
//! All of them are plain data, with no behaviour beyond their own syntax. The command line reads responses into them,
//! also those of a node of the last release. A member that is added to a response therefore is an `Option`, or has
//! `#[serde(default)]`.

mod audit;
mod caller;
mod feed;
mod health;
mod record;
mod sql;
mod table;

pub use audit::*;
pub use caller::*;
pub use feed::*;
pub use health::*;
pub use record::*;
pub use sql::*;
pub use table::*;
