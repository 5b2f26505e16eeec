//! The implementation of the API's operations: checks the session and the policy, proposes a command, and builds the
//! answer.
//!
//! Each trait of [`api::core`] is implemented in the file that does its work.

mod access;
mod admin;
mod alert;
mod audit;
mod availability;
mod backups;
pub(crate) mod change;
mod cluster;
mod concept;
mod copies;
mod credentials;
mod cursor;
mod detection;
mod duplicates;
mod erasure;
pub(crate) mod escalation;
mod explain;
mod find;
mod follow;
pub(crate) mod hashing;
mod history;
mod hooks;
mod hunt;
pub(crate) mod incident;
mod ingest;
mod keys;
mod log_review;
mod notice;
mod oidc;
mod passkey;
mod pipeline;
mod program;
pub(crate) mod quota;
mod read;
mod recheck;
mod region_links;
mod replay;
mod resolve;
mod retention;
mod rule;
mod saved_search;
mod scim;
mod search;
mod session;
mod swap;
mod table;
mod table_view;
mod tag;
pub(crate) mod ticket;
mod user;
pub(crate) mod verification;
pub(crate) mod wait;
mod write;

pub(crate) use table_view::describe_table;

impl api::Core for crate::node::Node {}
