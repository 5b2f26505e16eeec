//! Logins, and the accounts of users and services.

pub mod account;
pub mod grants;
pub mod login;
pub mod s3_credentials;
pub mod service_accounts;
mod sso;
pub mod users;
