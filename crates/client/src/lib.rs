//! A client of Holdfast: typed tables, found by their fields and followed as they change.
//!
//! Start with [`connect`], which returns a [`Cluster`]; [`Cluster::table`] returns a [`Table`] of [`Record`]s.
//!
//! It fails over to another node or region when one does not respond, and reads its own writes. It never retries a
//! write that could take effect twice, and has no global state.

#![warn(missing_docs)]

mod answer;
mod cluster;
mod connect;
mod discover;
mod error;
mod finite;
mod kinds;
mod names;
mod nodes;
mod position;
mod request;
mod table;
mod tenant;

pub use answer::{Answer, Failure};
pub use cluster::{Cluster, connect};
pub use error::{Error, Kind, Problem, Violation};
#[doc(hidden)]
pub use finite::Object;
pub use http::{Method, StatusCode};
pub use request::{Request, encode};
pub use table::find::{Find, Page, Records};
pub use table::follow::{Change, Changes};
pub use table::{Record, Table, Update};
pub use tenant::{Column, Outcome, Rows};
