//! Tenants' data on a node. This crate knows nothing of detection, incidents or the archive of events.
//!
//! Each folder is a topic with its routes, handlers, tasks and state. Read first:
//!
//! - [`records::Records`]: reads, writes, queries and change feeds;
//! - [`catalog::Catalog`]: tenants, tables and indexes;
//! - [`replication::pull`]: how the changes of other regions arrive;
//! - [`partitions`]: how a partition moves to another group;
//! - [`retention::Retention`]: expiry, legal holds and erasure.

pub mod catalog;
pub mod defects;
pub mod partitions;
pub mod patterns;
pub mod records;
pub mod replication;
pub mod residence;
pub mod retention;
pub mod types;
