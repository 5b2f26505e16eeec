//! The Core API over HTTP: parses requests, enforces limits, and maps types and errors.
//!
//! It decides nothing and stores nothing: every decision is behind [`Core`], which the node implements.
//! It must never reach a tenant's data without a verified [`identity::Session`].

mod coding;
mod console;
pub mod core;
mod cors;
mod extract;
mod filter;
mod guard;
mod headers;
pub mod limit;
mod number;
pub mod openapi;
mod page;
pub mod problem;
mod render;
mod routes;
mod server;
pub mod types;

pub use crate::core::{Answer, Core};
pub use axum::Router;
pub use cors::Origins;
pub use guard::Peer;
pub use openapi::{document, router};
pub use problem::{Missing, Problem, Unauthenticated, Unavailable, Violation};
pub use render::TYPE_BASE;
pub use server::serve;
