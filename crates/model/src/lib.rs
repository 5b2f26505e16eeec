//! The stored data types: identifiers, tenants, tables, fields, records and time.
//!
//! Read [`Table`] and [`Field`] first, then [`Record`] and [`Value`]. [`Hlc`] and [`VersionVector`] order writes,
//! [`cluster::Cluster`] describes regions and nodes, and [`codec`] encodes everything that is stored or sent.
//!
//! The crate only computes and validates; it never uses a clock, a disk or a socket. Other crates implement the traits
//! [`time::Clock`] and [`entropy::Entropy`].

pub mod address;
pub mod bucket;
pub mod cells;
pub mod cluster;
pub mod codec;
pub mod column;
pub mod counter;
pub mod decimal;
pub mod defect;
pub mod duration;
pub mod entropy;
pub mod evolve;
pub mod filter;
pub mod fold;
pub mod id;
pub mod index;
pub mod limit;
pub mod network;
pub mod probe;
pub mod record;
pub mod register;
pub mod rule;
pub mod schema;
pub mod sensitive;
pub mod sql;
pub mod tenant;
pub mod time;
pub mod topology;
pub mod value;
pub mod vector;

pub use column::Column;
pub use decimal::Decimal;
pub use defect::{Defect, PlantedDefect};
pub use evolve::{FieldHistories, FieldHistory};
pub use id::{FieldId, GroupId, NodeId, Origin, PartitionId, RegionId, SessionId, TableId, TenantId, UserId};
pub use index::Index;
pub use network::Network;
pub use record::{FieldState, Record, Stamp};
pub use rule::FieldRule;
pub use schema::{Field, FieldKind, MergeRule, Table};
pub use tenant::{Quota, Tenant};
pub use time::Hlc;
pub use topology::Topology;
pub use value::Value;
pub use vector::VersionVector;
