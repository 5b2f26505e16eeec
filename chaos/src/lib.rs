//! Drills against real processes: they inject faults under load and measure the recovery.
//!
//! A drill starts its own cluster from the shipped binary, loads it from every region, injects one fault, heals it, and
//! checks the recorded history. It must never touch a production cluster, never leave a process, a firewall rule or a
//! directory behind without `--keep` or a failure, and never count a fault that had no effect.

pub mod auth;
pub mod bank;
pub mod check;
pub mod cli;
pub mod client;
pub mod cluster;
pub mod demo;
pub mod doors;
pub mod drill;
pub mod fault;
pub mod firewall;
pub mod lock;
pub mod network;
pub mod paths;
pub mod probe;
pub mod process;
pub mod report;
pub mod scenario;
pub mod setup;
pub mod soak;
pub mod takeover;
pub mod upgrade;
pub mod verdict;
pub mod workload;

pub use bia::recovery::{history, measure, phase};
