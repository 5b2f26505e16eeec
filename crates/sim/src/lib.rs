//! Runs the whole cluster on one thread from one seed, over simulated disks, links and clocks.
//!
//! The nodes run the production code, and start as in the real binary; nothing models them. A run never depends on the
//! machine, its clock or its randomness, so the same seed gives the same trace.
//!
//! Read [`mod@run`] first, then [`world`] (nodes, disks, network), [`nemesis`] (faults) and [`check`] (invariants).

#[cfg(not(tokio_unstable))]
compile_error!("the simulator needs seeded scheduling: build with --cfg tokio_unstable (.cargo/config.toml sets it)");

mod backups;
pub mod bug_cases;
pub mod check;
pub mod client;
pub mod clock;
pub mod conditions;
pub mod door_events;
pub mod history;
pub mod http;
pub mod logging;
pub mod monitor;
pub mod nemesis;
pub mod object_store;
pub mod observer;
pub mod planted_bug;
pub mod populate;
pub mod random;
pub mod run;
pub mod scenario;
pub mod setup;
pub mod sink;
pub mod trace;
pub mod workload;
pub mod world;

pub use planted_bug::PlantedBug;
pub use run::options::{RunOptions, RunReport, WorkloadKind};
pub use run::run;
