//! Integration tests of the incidents crate, in one binary to save link time.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on says where")]

mod contact_centre;
mod escalation_document;
mod escalation_due;
mod escalation_run;
mod incident_lifecycle;
mod incident_merge;
mod incident_mutes;
mod incident_sharing;
mod incident_support;
mod incident_unseen;
mod incidents;
mod tickets;
