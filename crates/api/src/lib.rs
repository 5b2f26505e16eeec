//! The HTTP layer of the Core API: shared types, the server, and the parts from which the topics build their routes.
//!
//! It decides nothing and stores nothing. Read first:
//!
//! - [`types`]: the types that are not a single topic's, and [`Problem`], every error;
//! - [`types::Requester`]: a caller with a verified [`identity::Session`], without which no handler reaches a tenant's data;
//! - [`Routes`], which puts the topics' routes behind the guard, and [`serve`].
//!
//! Rules for every handler:
//!
//! - An object of another tenant and one that does not exist give the same [`Problem::NotFound`].
//! - A write returns only when it is as durable as requested, or says that it is not (`store::types::Durable`).
//! - Its future may be dropped at any await, when the client disconnects or the time limit is reached. A command that
//!   was proposed is still applied, so nothing may be left half done.

#![warn(missing_docs)]

mod compression;
mod cors;
pub mod extract;
mod gateway;
mod guard;
pub mod headers;
pub mod limit;
pub mod list;
pub mod number;
pub mod openapi;
pub mod page;
mod peer;
pub mod plan;
pub mod problem;
mod proxy;
pub mod relay;
mod render;
pub mod response;
mod router;
mod routing;
mod server;
pub mod types;

pub use axum::Router;
pub use cors::AllowedOrigins;
pub use gateway::{Gateway, SlowRequestInfo};
pub use peer::ClientAddress;
pub use problem::{ApiResult, AuthFailure, MissingSequence, Problem, UnavailableReason, Violation};
pub use proxy::TrustedProxies;
#[cfg(fuzzing)]
pub use proxy::{header::ProxyHeader, protocol::Preamble, protocol::parse_preamble};
pub use render::TYPE_BASE;
pub use router::Routes;
pub use server::{ConnectionGuard, ListenerConfig, StreamListener, client_address, serve, serve_with};
