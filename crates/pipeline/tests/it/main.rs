//! Integration tests of sources, transforms and sinks with real sockets. They are one program to save linking time.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on says where")]

mod buffer;
mod carriers;
mod findings;
mod http;
mod lists;
mod ocsf;
#[path = "support/ocsf.rs"]
mod ocsf_schema;
mod otlp;
mod parquet;
mod reload;
mod runtime;
mod sinks;
mod sources;
mod support;
mod topology;
