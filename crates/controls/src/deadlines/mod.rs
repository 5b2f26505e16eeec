//! The one list of everything that ends by the calendar unless a person acts. Certificates are the node's.
//!
//! `access` and `papers` find the deadlines of a tenant. [`view`] shows a reader's share in `holdfast status`, and
//! [`reminders`] turns the same list into notifications and alerts. It is computed from the state, and never stored.

mod access;
mod deadline;
mod list;
mod papers;
pub mod reminders;
pub mod view;
