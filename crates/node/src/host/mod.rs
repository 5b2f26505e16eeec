//! A node on a real machine: its data folder, certificates, sockets, signals and logs. Start at [`run()`].

mod census;
mod certificates;
pub mod data_folder;
pub mod diverged;
pub(crate) mod exposure;
mod files;
pub(crate) mod folders;
mod handshakes;
mod journals;
mod label;
mod last_contact;
pub mod leaving;
mod listeners;
mod machine;
mod membership;
mod metrics_server;
mod monitor;
mod observer;
pub(crate) mod passkey_domain;
mod pipeline_metrics;
pub mod prepared;
mod program;
pub mod restore;
mod run;
mod s3_server;
mod scrapers;
mod settings;
mod stored_topology;
mod struck_off;
mod tasks;
pub mod telemetry;
pub mod user_recovery;

pub use run::{Threads, run};
pub use tasks::{compare_past, recover, signal};
