//! The options of a group and all limits of this crate.
//!
//! Invariant: a restarted leader must win a new election, and openraft starts with elections disabled until the vote
//! delay enables them.

use crate::defects;
use model::{GroupId, NodeId, PlantedDefect};
use openraft::{Config, SnapshotPolicy};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum size of a command, so that it always fits into a frame and a disk write.
pub const COMMAND_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Size in bytes at which an append takes no further entries. It always takes one.
pub(crate) const APPEND_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Maximum number of entries in one append.
pub(crate) const APPEND_ENTRIES_MAX: u64 = 1024;
/// Maximum number of concurrent appends to one follower.
pub(crate) const APPENDS_IN_FLIGHT_MAX: usize = 4;
/// Size in bytes from which an append must get its response before the next one is sent. Appends share the link, so on
/// a slow link the next append would arrive long before the large one, and be refused.
pub(crate) const LARGE_APPEND_BYTES: usize = 256 * 1024;
/// Maximum size in bytes of recent entries in memory; older ones are read from the log.
pub(crate) const CACHE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum number of entries passed to the state machine at once.
pub(crate) const APPLY_ENTRIES_MAX: usize = 1024;
/// Size in bytes of commands at which a batch is passed to the state machine.
pub(crate) const APPLY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum size in bytes of one snapshot frame's content.
pub(crate) const SNAPSHOT_CHUNK_BYTES: usize = 1024 * 1024;
/// Size in bytes sent between two pauses. It exceeds the buffers, so its time includes the receiver's work.
pub(crate) const SNAPSHOT_STEP_BYTES: u64 = 8 * 1024 * 1024;
/// Time for which the files of an interrupted snapshot are kept for the next one.
pub(crate) const SNAPSHOT_RESUME_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum length in bytes of a file name in a snapshot.
pub(crate) const SNAPSHOT_NAME_BYTES_MAX: usize = 255;
/// Maximum size in bytes of a snapshot.
pub(crate) const SNAPSHOT_BYTES_MAX: u64 = 1 << 40;
/// Timeout of sender and receiver for the next frame of a snapshot.
pub(crate) const SNAPSHOT_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which the receiver of a snapshot reports that it is still working.
pub(crate) const SNAPSHOT_KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// Size in bytes of the log kept while a snapshot is being sent, because the receiver needs the entries after it.
pub(crate) const SNAPSHOT_RETAINED_LOG_BYTES: u64 = 4 << 30;

/// Heartbeats and timeouts, which determine how fast a group replaces a lost leader.
///
/// A follower starts an election after `election_max_ms` plus a random `election_min_ms..election_max_ms` without
/// contact, because it honours the leader's lease for `election_max_ms`. With the defaults, writes resume 0.95 to 1.2 s
/// after a leader died. A heartbeat must be acknowledged within its own interval, so a loaded machine needs longer
/// intervals, not more heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// Interval between heartbeats. At least twice (round trip + slow sync) and less than 0.6 of `election_min_ms`.
    pub heartbeat_ms: u64,
    /// The shortest election timeout.
    pub election_min_ms: u64,
    /// The longest election timeout, and the length of the lease that this node grants its leader.
    pub election_max_ms: u64,
    /// Timeout of a proposal. After it the outcome is unknown.
    pub propose_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self { heartbeat_ms: 200, election_min_ms: 350, election_max_ms: 600, propose_ms: 5_000 }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOptions {
    pub group: GroupId,
    pub node: NodeId,
    pub timing: Timing,
    /// The time from which heartbeats are counted. Groups with the same value wake their node once for all of them.
    pub first_heartbeat: Instant,
    /// Number of entries applied since the last checkpoint that triggers the next one.
    pub checkpoint_entries: u64,
    /// Number of bytes appended since the last checkpoint that triggers the next one.
    pub checkpoint_bytes: u64,
    /// Size in bytes of entries kept in the log after a checkpoint, so that a follower needs no snapshot after a short
    /// outage. All of them are read at each start.
    pub retained_log_bytes: u64,
    /// Whether the committed position is synced before entries are applied, so that a restarted node has all that it had
    /// applied without asking a leader. Costs a sync for each commit. Otherwise the position is written with the next
    /// entries, or within two heartbeats.
    pub syncs_commits: bool,
    /// Whether this node was a member and has lost its log. It then starts no election before [`crate::RaftGroup::enable_elections_when_caught_up`]:
    /// a part of the log may name it as the only voter. A restart before that must set this again.
    pub has_lost_log: bool,
    /// Whether the group exists without this node. An empty replica then votes only after it has caught up.
    pub waits_to_be_added: bool,
    /// A bug planted for the simulator. `defect.has(..)` is always false in the product.
    pub defect: PlantedDefect,
}

impl GroupOptions {
    /// Returns the default options for a group on a node.
    pub fn new(group: GroupId, node: NodeId) -> Self {
        Self {
            group,
            node,
            timing: Timing::default(),
            first_heartbeat: Instant::now(),
            checkpoint_entries: 20_000,
            checkpoint_bytes: 128 * 1024 * 1024,
            retained_log_bytes: 64 * 1024 * 1024,
            syncs_commits: false,
            has_lost_log: false,
            waits_to_be_added: false,
            defect: PlantedDefect::NONE,
        }
    }

    /// Returns openraft's configuration. Correctness depends on every value that is not a default.
    pub(crate) fn raft_config(&self) -> Config {
        Config {
            cluster_name: self.group.to_string(),
            heartbeat_interval: self.timing.heartbeat_ms,
            election_timeout_min: self.timing.election_min_ms,
            election_timeout_max: self.timing.election_max_ms,
            max_payload_entries: APPEND_ENTRIES_MAX,
            // The group triggers checkpoints itself, because it also counts bytes.
            snapshot_policy: SnapshotPolicy::Never,
            // The group also triggers purges itself, for the same reason.
            max_in_snapshot_log_to_keep: u64::MAX,
            replication_lag_threshold: self.checkpoint_entries.saturating_mul(2),
            // A restarted leader may have lost unsynced entries, so it must win a new election.
            enable_leader_restore: Some(self.defect.has(defects::LEADER_RESTORED)),
            // Switched on by `VoteDelay::enable_elections`.
            enable_elect: false,
            enable_pre_vote: Some(true),
            // A member whose disk was rolled back gets the lost entries again. Until then it is a danger to the group.
            allow_log_reversion: Some(true),
            // Retries an unreachable follower at least every half second.
            backoff: "50ms 100ms 200ms ...500ms".to_owned(),
            ..Config::default()
        }
    }
}
