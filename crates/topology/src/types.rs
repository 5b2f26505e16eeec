//! The bodies of this crate's requests and responses. The rules of [`api::types`] apply.

#![warn(missing_docs)]

mod losses;
mod topology;
mod trust;

pub use losses::*;
pub use topology::*;
pub use trust::*;
