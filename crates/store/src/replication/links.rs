//! The state of this node's links to other regions.

use model::{GroupId, RegionId};
use parking_lot::Mutex;
use replication::inbox::LinkState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::OnceLock;

/// The links of the groups that this node leads.
#[derive(Default)]
pub struct ReplicationLinks {
    /// The task of each link updates its entry.
    pub views: Mutex<BTreeMap<(GroupId, RegionId), LinkView>>,
    /// Set if this region has lost changes of its own: the name of a region that has them.
    pub loss_detected_by: OnceLock<String>,
}

/// The state of a link, for relays, status and metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkView {
    pub state: LinkState,
    /// Whether its stream is open.
    pub connected: bool,
    /// The number of the peer's changes that are missing here, once the peer has reported its versions.
    pub behind: Option<u64>,
    /// Whether this region has received everything that the peer had when it first connected.
    pub has_caught_up: bool,
    /// The time at which the link entered this state, in milliseconds since 1970.
    pub since_ms: u64,
    /// The incarnation of the peer. Nothing arrives from earlier ones any more. It is not sent to other nodes.
    #[serde(skip)]
    pub incarnation: u16,
}

/// Returns the name of a link's state in the API and in metrics.
pub const fn link_state_name(state: LinkState) -> &'static str {
    match state {
        LinkState::Live => "live",
        LinkState::Lagging => "lagging",
        LinkState::NeedsSnapshot => "needs_snapshot",
        LinkState::Bootstrapping => "bootstrapping",
        LinkState::ClockQuarantine => "clock_quarantine",
        LinkState::Fenced => "fenced",
    }
}
