//! The event pipeline: from external sources to detection, and from detection to external sinks.
//!
//! Read [`topology::Topology`] first, the configured graph, then [`record::Record`], which flows through it. Components
//! implement [`source::Source`], [`transform::Transform`] and [`sink::Sink`], and [`runtime::Pipeline`] runs them.
//!
//! Only sources and sinks use sockets and files, and only those that the caller names; everything else is computation.
//! An accepted event is delivered and acknowledged, or becomes a dead letter with its reason. It is never dropped
//! silently.

pub mod buffer;
pub mod dead_letter;
pub mod exposure;
pub mod gate;
pub mod last_good;
pub mod outbound;
pub mod plan;
pub mod record;
pub mod resource;
pub mod runtime;
pub mod sink;
pub mod source;
pub mod switch;
pub mod test_cases;
mod time_parser;
pub mod tls;
pub mod topology;
pub mod transform;
mod validate;
