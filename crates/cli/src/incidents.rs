//! Incidents, and the pages, tickets and notifications about them.

pub mod commands;
pub mod escalation;
mod list;
mod lookup;
pub mod mutes;
pub mod notifications;
mod seen;
pub mod soc;
mod target;
pub mod tickets;
mod view;
