//! Identity and access management on a node: the routes, handlers and tasks around the rules in `identity`.
//!
//! Each folder is a topic. Read first:
//!
//! - [`accounts::Accounts`]: users, service accounts, logins and second factors;
//! - [`access::AccessWorkflow`]: access policies, requests, approvals and reviews;
//! - [`audit::Auditor`]: reading and verifying the audit log.

pub mod access;
pub mod accounts;
pub mod audit;
pub mod defects;
pub mod types;
pub mod view;
