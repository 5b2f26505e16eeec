//! The bodies of this crate's requests and responses. The rules of [`api::types`] apply.

#![warn(missing_docs)]

mod alert;
mod block;
mod detection;
mod escalation;
mod incident;
mod incident_action;
mod notification;
mod pipeline;
mod saved_search;
mod search;
mod severity;
mod ticket;

pub use alert::*;
pub use block::*;
pub use detection::*;
pub use escalation::*;
pub use incident::*;
pub use incident_action::*;
pub use notification::*;
pub use pipeline::*;
pub use saved_search::*;
pub use search::*;
pub use severity::*;
pub use ticket::*;
