//! Raft groups: openraft on top of the shared log, links and snapshots.
//!
//! Read [`Group`] first: it is one Raft group on this node, started with [`GroupOptions`]. It hands committed commands to
//! a [`Machine`], which the caller implements.
//!
//! Commands and results are opaque bytes. This crate never touches a disk or a socket itself; only [`storage`] and
//! [`transport`] do.

pub mod defects;
mod error;
mod gate;
mod group;
mod instance;
mod joining;
mod load;
mod log;
mod machine;
mod members;
mod membership;
mod network;
mod options;
mod promise;
mod read_index;
mod restored;
mod resume;
mod runtime;
mod serve;
mod shipment;
mod state;
mod status;
mod throttle;
mod types;
mod upkeep;
mod voting;
mod wire;
mod witness;

pub use error::{ChangeError, ProposeError, StartError};
pub use group::{Applied, Group};
pub use machine::{Committed, Machine};
pub use membership::{MemberStep, Members};
pub use options::{COMMAND_BYTES_MAX, GroupOptions, Timing};
pub use promise::broken_promise;
pub use restored::begin_restored;
pub use runtime::seed;
pub use status::{GroupStatus, Pulse, Role};
pub use throttle::throttled;
pub use wire::{asks_for_vote, group_of};

#[cfg(test)]
extern crate self as consensus;
#[cfg(test)]
mod suite;
#[cfg(test)]
#[path = "../tests/it/support/machine.rs"]
mod test_machine;
