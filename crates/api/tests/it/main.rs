//! Tests of the API with an in-memory core.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod alerts;
mod client;
mod connections;
mod console;
mod cors;
mod fake;
mod hostile;
mod openapi;
mod pages;
mod problems;
mod records;
mod server;
mod values;
