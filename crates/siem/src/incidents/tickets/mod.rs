//! Tickets: the work on an incident as tracked in other systems.

pub(crate) mod records;
mod requests;
