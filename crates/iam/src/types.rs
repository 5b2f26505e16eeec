//! The bodies of this crate's requests and responses. The rules of [`api::types`] apply.

#![warn(missing_docs)]

mod access;
mod account;
mod audit;
mod log_review;
mod oidc;
mod passkey;
mod s3;
mod scim;
mod service_account;
mod strict;

pub use access::*;
pub use account::*;
pub use audit::*;
pub use log_review::*;
pub use oidc::*;
pub use passkey::*;
pub use s3::*;
pub use scim::*;
pub use service_account::*;
pub use strict::*;
