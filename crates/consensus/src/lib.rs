//! Raft groups: openraft on top of the shared log, links and snapshots.
//!
//! Read [`RaftGroup`] first: it is one Raft group on this node, started with [`GroupOptions`]. It hands committed commands to
//! a [`StateMachine`], which the caller implements.
//!
//! Commands and results are opaque bytes. This crate never touches a disk or a socket itself; only [`storage`] and
//! [`transport`] do.

mod coalesce;
pub mod defects;
mod durability_check;
mod error;
mod gate;
mod group;
mod instance;
mod lifecycle;
mod log;
mod machine;
mod maintenance;
mod member_change;
mod membership;
mod network;
mod options;
mod read_index;
mod restore;
mod resume;
mod rollback_guard;
mod runtime;
mod serve;
mod snapshot_content;
mod state_machine;
mod status;
mod throttle;
mod types;
mod vote_delay;
mod wire;

pub use durability_check::find_premature_ack;
pub use error::{MembershipError, ProposeError, StartError};
pub use group::{AppliedCommand, RaftGroup};
pub use machine::{CommittedCommand, StateMachine};
pub use membership::{Members, MembershipStep};
pub use options::{COMMAND_BYTES_MAX, GroupOptions, Timing};
pub use restore::init_restored_log;
pub use runtime::set_seed;
pub use status::{GroupStatus, LeadershipState, RaftRole};
pub use throttle::run_throttled;
pub use wire::{is_vote_request, peek_group};

#[cfg(test)]
extern crate self as consensus;
#[cfg(test)]
mod conformance;
#[cfg(test)]
#[path = "../tests/it/support/machine.rs"]
mod test_machine;
