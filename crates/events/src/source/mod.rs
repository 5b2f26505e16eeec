//! Parsers for the data that sources deliver: frames, lines, documents, and the platform's own audit events.
//!
//! They are pure: they take bytes and return raw events and dead letters.

pub mod audit;
pub mod badge;
pub mod framing;
pub mod ndjson;
pub mod syslog;
pub mod text;
pub mod time;
