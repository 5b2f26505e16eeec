//! A node on a real machine: its data folder, certificates, sockets, signals and logs. Start at [`run()`].

mod certificates;
pub mod data_folder;
pub mod diverged;
mod encryption_scan;
mod eviction;
pub(crate) mod exposure;
mod files;
pub(crate) mod folders;
mod handshakes;
mod hardening;
mod journals;
mod label;
mod last_contact;
pub mod leaving;
mod listeners;
mod membership;
mod metrics_server;
mod monitor;
mod observer;
pub(crate) mod passkey_domain;
mod pipeline_metrics;
pub mod prepared;
mod release_check;
pub mod restore;
mod run;
mod s3_server;
mod scrapers;
mod settings;
mod stored_topology;
mod tasks;
pub mod telemetry;
pub mod user_recovery;

pub use run::{NodeRuntimes, run};
pub use tasks::{wait_for_signal, wait_recovered, wait_rollback_check};
