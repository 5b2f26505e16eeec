//! The connection to a cluster: its options, the stored login, and requests.

mod client;
mod discovery;
mod remote;
pub mod stored_login;

pub use client::{Client, Response, error_kind, with_query};
pub use remote::{Remote, RemoteCommand, print_reminders};
