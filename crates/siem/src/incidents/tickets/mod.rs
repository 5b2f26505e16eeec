//! Tickets: the work on an incident as tracked in other systems.

mod requests;
pub(crate) mod stored;
