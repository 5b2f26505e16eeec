//! The bodies of this crate's requests and responses. The rules of [`api::types`] apply.

#![warn(missing_docs)]

mod cluster;
mod keys;
mod metrics;
mod settings;
mod status;

pub use cluster::*;
pub use keys::*;
pub use metrics::*;
pub use settings::*;
pub use status::*;
