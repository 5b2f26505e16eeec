//! Runs the whole cluster on one thread from one seed, over simulated disks, links and clocks.
//!
//! The nodes run the production code, and start as in the real binary; nothing models them. A run never depends on the
//! machine, its clock or its randomness, so the same seed gives the same trace.
//!
//! Read [`mod@run`] first, then [`world`] (nodes, disks, network), [`nemesis`] (faults) and [`check`] (invariants).

#[cfg(not(tokio_unstable))]
compile_error!("the simulator needs seeded scheduling: build with --cfg tokio_unstable (.cargo/config.toml sets it)");

mod backups;
pub mod check;
pub mod client;
pub mod clock;
pub mod conditions;
pub mod door;
pub mod history;
pub mod http;
pub mod logging;
pub mod monitor;
pub mod nemesis;
pub mod plant;
pub mod plot;
pub mod populate;
pub mod random;
pub mod run;
pub mod scenario;
pub mod setup;
pub mod sink;
pub mod tier;
pub mod trace;
pub mod trial;
pub mod workload;
pub mod world;

pub use plant::Plant;
pub use run::options::{Load, Options, Report};
pub use run::run;
