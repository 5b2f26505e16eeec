//! Tests of the built program from the outside: real processes on loopback, used over HTTPS and the command line.
//!
//! The program is `HOLDFAST_BINARY`, or `holdfast` beside the folder of this test. Every test creates its own
//! cluster, in its own folder and on free ports.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on says where")]

mod access;
mod alerts;
mod apply;
mod audit;
mod backup_chains;
mod backup_histories;
mod backups;
mod bed;
mod bundle;
mod certificates;
mod client;
mod command_line;
mod config;
mod contract;
mod dashboard;
mod detection;
mod directory;
mod drills;
mod encryption;
mod erasures;
mod escalation;
mod events;
mod exposures;
mod failover;
mod files;
mod first_events;
mod growth;
mod hand_overs;
mod hostile;
mod incidents;
mod isolation;
mod keys;
mod kubernetes;
mod leavers;
mod limits;
mod live_restores;
mod log_reviews;
mod machines;
mod only_copies;
mod operate;
mod partial_changes;
mod people;
mod pipeline;
mod process;
mod programs;
mod proxies;
mod python;
mod queries;
mod quotas;
mod recordings;
mod records;
mod regions;
mod registers;
mod released;
mod reload;
mod renew;
mod restores;
mod retention;
mod runbooks;
mod rust_client;
mod senders;
mod sessions;
mod settings;
mod site;
mod slow_links;
mod sql;
mod strict;
mod tables;
mod telephony;
mod tokens;
mod trial;
