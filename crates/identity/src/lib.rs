//! Identity and access: passwords, second factors, accounts, roles, sessions and policy decisions.
//!
//! Read [`Account`] and [`Role`] first, then [`Session`], the proof of authentication, and [`Policy`], which decides
//! what a session may do. [`access`] has the workflow by which people request and are granted roles, and
//! [`rights`] computes the roles that an account holds.
//!
//! The crate has no side effects: time is passed as `now_ms` (Unix milliseconds) and randomness as
//! [`model::entropy::Entropy`]; nothing here reads a clock, generates randomness, waits or stores.
//! It must never create a [`Session`] or a [`TenantScope`] from anything but a verified token or signature, or derive a
//! permission from anything but a role.

pub mod access;
pub mod access_key;
pub mod account;
mod base32;
mod base64url;
pub mod capability;
pub mod challenge;
pub mod consistency;
pub mod lockout;
pub mod mask;
pub mod oidc;
pub mod passkey;
pub mod password;
pub mod policy;
pub mod profile;
pub mod recovery;
pub mod rights;
pub mod role;
pub mod scim;
pub mod service_account;
pub mod session;
pub mod strict;
pub mod token;
pub mod totp;

pub use account::{Account, AccountError, Login, LoginError};
pub use capability::Capability;
pub use consistency::{ConsistencyToken, ConsistencyTokenError};
pub use mask::FieldMask;
pub use policy::{Decision, DeniedError, Policy, PolicyError, Resource, Subject};
pub use profile::Profile;
pub use recovery::RecoveryCode;
pub use role::{Action, Grant, Role};
pub use session::{IssuedToken, ScopeError, Session, SessionError, TenantScope};
pub use token::{KeyId, SessionKey, SessionKeys};
