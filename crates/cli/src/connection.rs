//! The connection to a cluster: its options, the stored login, and requests.

mod client;
mod discovery;
mod remote;
pub mod stored;

pub use client::{Client, Response, kind, query};
pub use remote::{Connected, Remote, remind};
