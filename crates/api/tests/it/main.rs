//! Tests of the server and the guard. The routes of the topics are tested in `crates/node/tests/api`.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod connections;
mod problems;
mod proxies;
mod routes;
mod server;
