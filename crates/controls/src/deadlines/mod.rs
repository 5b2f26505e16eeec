//! Deadlines: everything that expires or becomes due unless a person acts, except certificates, which the node reports.
//!
//! `access` and `documents` collect the deadlines of a tenant. [`view`] shows a reader's share in `holdfast status`,
//! and [`reminders`] turns the same list into notifications and alerts. It is computed from the state, and never
//! stored.

mod access;
mod deadline;
mod documents;
mod list;
pub mod reminders;
pub mod view;
