//! The agreed time: the median of up to nine nodes' clocks, so that one wrong clock does no harm.
//!
//! Nodes poll each other for their wall clock and their newest feature version. The responses are stored relative to
//! the monotonic clock, so they remain valid when this node's wall clock jumps, and while the others are unreachable.
//!
//! Invariant: as the node's [`Clock`], [`ClusterClock`] returns a time within [`TOLERANCE_MS`] of the agreed time, once
//! there is one: the local time if that is close enough, and otherwise the agreed time.

use crate::call::{Call, CallRegistry, send};
use crate::world::World;
use machine::compat::FeatureVersion;
use machine::control::ControlMachine;
use machine::state::known_topology::KnownTopology;
use model::NodeId;
use model::Topology;
use model::time::Clock;
use parking_lot::Mutex;
use replication::stamp::{SKEW_MS_MAX, median_clock_ms};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The poll interval while some nodes have not responded yet, since the nodes of a cluster start together.
const STARTUP_INTERVAL: Duration = Duration::from_millis(250);
const STARTUP_ROUNDS_MAX: u32 = 20;
/// The number of peers that each node polls, so that the polls of a cluster do not grow with the square of its size.
const PEERS_MAX: usize = 8;
/// The local clock is used while it is this close to the agreed time. Two such clocks are within the allowed skew.
const TOLERANCE_MS: u64 = SKEW_MS_MAX / 2;
/// The longest round trip that distance explains. Half of it is below [`TOLERANCE_MS`].
const ROUND_TRIP_MS_MAX: i64 = 300;

#[derive(Serialize, Deserialize)]
struct ClockRequest;

impl Call for ClockRequest {
    const NAME: &'static str = "clock";
    /// A later response says little about the time.
    const TIMEOUT: Duration = Duration::from_secs(1);
    const CROSSES_REGIONS: bool = true;
    type Response = ClockReading;
}

/// The response of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ClockReading {
    /// The node's own wall clock, right or wrong.
    wall_ms: u64,
    /// The time on which the node has agreed with others, if any have responded.
    agreed_ms: Option<u64>,
    /// The newest feature version that the node supports, counted from 0. This binary may not know it.
    feature_version: u8,
}

/// The clocks of all nodes.
pub struct ClusterClock {
    local: Arc<dyn Clock>,
    /// For each peer: the offset of its wall clock from this node's monotonic clock, and its newest feature version.
    peers: Mutex<BTreeMap<NodeId, (i64, FeatureVersion)>>,
    /// The offset of the agreed time from this node's monotonic clock, once another node has responded.
    agreed_offset_ms: Mutex<Option<i64>>,
    /// Whether the first round of polling has ended.
    has_polled: watch::Sender<bool>,
    /// Whether this node's clock is known to be wrong.
    is_wrong: AtomicBool,
    /// Triggers a new round when this node's clock becomes wrong.
    poll_now: Notify,
}

/// Returns other nodes, from each region in turn: the clocks of one region may be wrong together.
fn sample_peers(topology: &Topology, local: NodeId, count: usize) -> Vec<NodeId> {
    let regions = &topology.cluster.regions;
    let local_index =
        regions.iter().find_map(|region| region.nodes.iter().position(|node| node.id == local)).unwrap_or(0);
    let mut ranked = Vec::new();
    for nodes in regions.iter().map(|region| &region.nodes) {
        ranked.extend(nodes.iter().cycle().skip(local_index).take(nodes.len()).map(|node| node.id).enumerate());
    }
    ranked.sort_unstable();
    let mut peers: Vec<NodeId> = ranked.into_iter().map(|(_, id)| id).filter(|id| *id != local).take(count).collect();
    peers.sort_unstable();
    peers
}

fn to_signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

impl ClusterClock {
    pub fn new(local: Arc<dyn Clock>) -> Self {
        Self {
            local,
            peers: Mutex::default(),
            agreed_offset_ms: Mutex::default(),
            has_polled: watch::Sender::new(false),
            is_wrong: AtomicBool::new(false),
            poll_now: Notify::new(),
        }
    }

    fn monotonic_ms(&self) -> i64 {
        i64::try_from(self.local.monotonic().as_millis()).unwrap_or(i64::MAX)
    }

    /// Returns the agreed time and how far this node's clock is ahead of it; `None` until another node has responded.
    fn agreed_and_ahead(&self) -> Option<(u64, i64)> {
        let agreed = (*self.agreed_offset_ms.lock())?.saturating_add(self.monotonic_ms());
        Some((u64::try_from(agreed).unwrap_or(0), to_signed(self.local.wall_ms()).saturating_sub(agreed)))
    }

    /// Returns by how much this node's clock is ahead of the agreed time; `None` until another node has responded.
    pub fn ahead_ms(&self) -> Option<i64> {
        self.agreed_and_ahead().map(|(_, ahead_ms)| ahead_ms)
    }

    /// Describes the error of this node's clock for its operator, if there is one.
    pub fn skew_warning(&self) -> Option<String> {
        let ahead_ms = self.ahead_ms().filter(|ahead_ms| ahead_ms.unsigned_abs() > SKEW_MS_MAX)?;
        let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
        let seconds = ahead_ms.unsigned_abs() as f64 / 1_000.0;
        Some(format!("this node's clock is {seconds} s {direction} the other nodes'; using their time"))
    }

    /// Returns the newest feature version that this node and all given ones support. A node that has never responded is
    /// assumed to have the oldest version that can connect.
    pub fn common_feature_version(&self, nodes: impl IntoIterator<Item = NodeId>) -> FeatureVersion {
        let peers = self.peers.lock();
        let supported_by =
            |node| peers.get(&node).map_or(FeatureVersion::OLDEST_PEER, |(_, feature_version)| *feature_version);
        nodes.into_iter().map(supported_by).min().unwrap_or(FeatureVersion::NEWEST)
    }

    /// Like [`ClusterClock::common_feature_version`], for all other nodes of all regions. No region upgrades ahead of
    /// the others, so a downgrade stays possible until the whole cluster has upgraded.
    pub fn cluster_feature_version(&self, topology: &Topology, local: NodeId) -> FeatureVersion {
        self.common_feature_version(topology.cluster.nodes().map(|(_, node)| node.id).filter(|id| *id != local))
    }

    /// Waits for the first round of polling, since a leader that has just started may have a wrong clock.
    pub async fn wait_first_poll(&self) {
        let _ = self.has_polled.subscribe().wait_for(|has_polled| *has_polled).await;
    }

    pub fn register(self: &Arc<Self>, calls: &mut CallRegistry) {
        calls.register(self, |clocks, _, ClockRequest| async move {
            let agreed_ms = clocks.agreed_and_ahead().map(|(agreed_ms, _)| agreed_ms);
            Some(ClockReading {
                wall_ms: clocks.local.wall_ms(),
                agreed_ms,
                feature_version: FeatureVersion::NEWEST as u8,
            })
        });
    }

    fn is_trusted(ahead_ms: i64) -> bool {
        ahead_ms.unsigned_abs() <= TOLERANCE_MS
    }

    /// Stores responses, each with the local monotonic time that it refers to, and updates the agreed time.
    fn update(&self, responses: impl IntoIterator<Item = (NodeId, i64, ClockReading)>) {
        let now_ms = self.monotonic_ms();
        let offset_to_wall_ms = |offset: i64| u64::try_from(offset.saturating_add(now_ms)).unwrap_or(0);
        let mut peers = self.peers.lock();
        let mut peers_agreed = Vec::new();
        for (node, at_ms, reading) in responses {
            let feature_version = if reading.feature_version < FeatureVersion::NEWEST as u8 {
                FeatureVersion::OLDEST_PEER
            } else {
                FeatureVersion::NEWEST
            };
            peers.insert(node, (to_signed(reading.wall_ms).saturating_sub(at_ms), feature_version));
            peers_agreed.extend(
                reading.agreed_ms.map(|agreed_ms| offset_to_wall_ms(to_signed(agreed_ms).saturating_sub(at_ms))),
            );
        }
        if peers.is_empty() {
            return;
        }
        let mut clocks: Vec<u64> = peers.values().map(|(offset, _)| offset_to_wall_ms(*offset)).collect();
        clocks.push(self.local.wall_ms());
        let mut agreed = self.agreed_offset_ms.lock();
        // The agreed time is the median. An even number of clocks has two medians, and the one nearer to `previous_ms`
        // is used. A node that has just started has no previous time, and uses the time that the other nodes have
        // agreed on.
        let previous_ms = agreed.map(offset_to_wall_ms).or_else(|| median_clock_ms(peers_agreed, None));
        *agreed = median_clock_ms(clocks, previous_ms).map(|agreed| to_signed(agreed).saturating_sub(now_ms));
        drop(agreed);
        self.is_wrong.store(self.ahead_ms().is_some_and(|ahead_ms| !Self::is_trusted(ahead_ms)), Ordering::Relaxed);
    }

    /// Returns a node's response with the local monotonic time that it refers to.
    async fn poll(&self, world: &World, node: NodeId) -> Option<(NodeId, i64, ClockReading)> {
        let sent_ms = self.monotonic_ms();
        let reading = send(&*world.link, node, &ClockRequest).await.ok()?;
        Some((node, self.estimate_read_time_ms(sent_ms, reading.wall_ms), reading))
    }

    /// Returns the monotonic time at which a peer has read its clock: the middle of the round trip that ends now.
    ///
    /// A slow round trip was usually delayed in one direction only, for example by connecting. That delay must not be
    /// mistaken for clock skew, or this node would give its writes wrong timestamps, and a restore would leave them
    /// out.
    fn estimate_read_time_ms(&self, sent_ms: i64, wall_ms: u64) -> i64 {
        let now_ms = self.monotonic_ms();
        let middle_ms = i64::midpoint(sent_ms, now_ms);
        let uncertainty_ms = (now_ms - sent_ms - ROUND_TRIP_MS_MAX).max(0) / 2;
        let without_skew_ms = now_ms.saturating_add(to_signed(wall_ms) - to_signed(self.wall_ms()));
        without_skew_ms.clamp(middle_ms - uncertainty_ms, middle_ms + uncertainty_ms)
    }

    /// Polls the other nodes until the node stops.
    pub async fn run(
        self: Arc<Self>,
        world: World,
        known_topology: KnownTopology,
        control: Arc<ControlMachine>,
        local: NodeId,
    ) {
        let mut rounds = 0;
        let mut warning = None;
        loop {
            // An upgrade needs the feature version of every node.
            let is_upgrading = control.control().feature_version < FeatureVersion::NEWEST
                && !control.control().session_keys.is_empty();
            let others = sample_peers(&known_topology.get(), local, if is_upgrading { usize::MAX } else { PEERS_MAX });
            self.peers.lock().retain(|node, _| others.contains(node));
            let polls = others.iter().map(|node| self.poll(&world, *node));
            self.update(futures::future::join_all(polls).await.into_iter().flatten());
            self.has_polled.send_replace(true);
            let previous = std::mem::replace(&mut warning, self.skew_warning());
            match (&previous, &warning) {
                (None, Some(warning)) => tracing::error!("{warning}"),
                (Some(_), None) => tracing::info!("this node's clock agrees with the other nodes' again"),
                _ => {}
            }
            rounds += 1;
            let is_starting = rounds < STARTUP_ROUNDS_MAX && self.peers.lock().len() < others.len();
            tokio::time::sleep(STARTUP_INTERVAL).await;
            if !is_starting {
                let _ = tokio::time::timeout(POLL_INTERVAL, self.poll_now.notified()).await;
            }
        }
    }
}

impl Clock for ClusterClock {
    fn wall_ms(&self) -> u64 {
        match self.agreed_and_ahead() {
            Some((agreed_ms, ahead_ms)) if !Self::is_trusted(ahead_ms) => {
                if !self.is_wrong.swap(true, Ordering::Relaxed) {
                    self.poll_now.notify_one();
                }
                agreed_ms
            }
            _ => self.local.wall_ms(),
        }
    }
    fn monotonic(&self) -> Duration {
        self.local.monotonic()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A clock that tests can set.
    #[derive(Default)]
    struct ManualClock {
        wall_ms: Mutex<u64>,
        monotonic_ms: Mutex<u64>,
    }

    impl ManualClock {
        fn advance(&self, ms: u64) {
            *self.wall_ms.lock() += ms;
            *self.monotonic_ms.lock() += ms;
        }
    }

    impl Clock for ManualClock {
        fn wall_ms(&self) -> u64 {
            *self.wall_ms.lock()
        }
        fn monotonic(&self) -> Duration {
            Duration::from_millis(*self.monotonic_ms.lock())
        }
    }

    const NOON_MS: u64 = 12 * HOUR_MS;
    use model::duration::HOUR_MS;

    fn receive_readings(clocks: &ClusterClock, readings: &[(u64, u64)]) {
        let at_ms = clocks.monotonic_ms();
        let response = |(node, wall_ms): &(u64, u64)| {
            (
                NodeId::new(*node),
                at_ms,
                ClockReading { wall_ms: *wall_ms, agreed_ms: None, feature_version: FeatureVersion::NEWEST as u8 },
            )
        };
        clocks.update(readings.iter().map(response));
    }

    #[test]
    fn cluster_clock_uses_peers_time_when_local_clock_is_wrong() {
        let manual = Arc::new(ManualClock::default());
        manual.advance(NOON_MS);
        let clocks = ClusterClock::new(Arc::clone(&manual) as Arc<dyn Clock>);
        assert_eq!((clocks.wall_ms(), clocks.skew_warning()), (NOON_MS, None), "without peers the local clock is used");
        receive_readings(&clocks, &[(2, NOON_MS + 30), (3, NOON_MS + 40)]);
        assert_eq!((clocks.wall_ms(), clocks.ahead_ms()), (NOON_MS, Some(-30)));
        // The clock jumps, and is read before the next round.
        *manual.wall_ms.lock() += 2 * HOUR_MS;
        manual.advance(1_000);
        assert_eq!(clocks.wall_ms(), NOON_MS + 1_030);
        let expected = "this node's clock is 7199.97 s ahead of the other nodes'; using their time";
        assert_eq!(clocks.skew_warning().unwrap(), expected);
        // The last responses of unreachable nodes count for as long as necessary.
        manual.advance(HOUR_MS);
        clocks.update([]);
        assert_eq!(clocks.wall_ms(), NOON_MS + HOUR_MS + 1_040);
        *manual.wall_ms.lock() -= 2 * HOUR_MS;
        assert_eq!((clocks.wall_ms(), clocks.skew_warning()), (NOON_MS + HOUR_MS + 1_000, None));
    }

    #[test]
    fn cluster_clock_breaks_two_node_tie_by_previously_agreed_time() {
        let manual = Arc::new(ManualClock::default());
        manual.advance(NOON_MS);
        let clocks = ClusterClock::new(Arc::clone(&manual) as Arc<dyn Clock>);
        receive_readings(&clocks, &[(2, NOON_MS)]);
        receive_readings(&clocks, &[(2, NOON_MS + 2 * HOUR_MS)]);
        assert_eq!(clocks.wall_ms(), NOON_MS);
        receive_readings(&clocks, &[(2, NOON_MS - 2 * HOUR_MS)]);
        assert_eq!(clocks.wall_ms(), NOON_MS);
        // If there was no agreed time before, the earlier clock counts.
        let clocks = ClusterClock::new(Arc::clone(&manual) as Arc<dyn Clock>);
        receive_readings(&clocks, &[(2, NOON_MS - 2 * HOUR_MS)]);
        assert_eq!(clocks.wall_ms(), NOON_MS - 2 * HOUR_MS);
        // The time on which the other node has agreed before outweighs that.
        let clocks = ClusterClock::new(Arc::clone(&manual) as Arc<dyn Clock>);
        let wall_ms = NOON_MS - 2 * HOUR_MS;
        let agreed_ms = Some(NOON_MS);
        clocks.update([(
            NodeId::new(2),
            clocks.monotonic_ms(),
            ClockReading { wall_ms, agreed_ms, feature_version: FeatureVersion::NEWEST as u8 },
        )]);
        assert_eq!(clocks.wall_ms(), NOON_MS);
    }

    #[test]
    fn newest_feature_version_is_used_only_if_all_peers_support_it() {
        let clocks = ClusterClock::new(Arc::new(ManualClock::default()));
        let others = [NodeId::new(2), NodeId::new(3)];
        assert_eq!(clocks.common_feature_version([]), FeatureVersion::NEWEST, "alone");
        receive_readings(&clocks, &[(2, 0)]);
        assert_eq!(clocks.common_feature_version(others), FeatureVersion::OLDEST_PEER);
        receive_readings(&clocks, &[(3, 0)]);
        assert_eq!(clocks.common_feature_version(others), FeatureVersion::NEWEST);
        let downgraded =
            ClockReading { wall_ms: 0, agreed_ms: None, feature_version: FeatureVersion::OLDEST_PEER as u8 };
        clocks.update([(NodeId::new(3), 0, downgraded)]);
        assert_eq!(clocks.common_feature_version(others), FeatureVersion::OLDEST_PEER);
    }

    #[test]
    fn slow_peer_response_is_not_mistaken_for_clock_skew() {
        for (outbound_ms, return_ms, ahead_ms) in
            [(990, 1, 0), (1, 990, 0), (990, 1, 50), (140, 140, 260), (990, 1, 5_000)]
        {
            let local = Arc::new(ManualClock::default());
            let clocks = ClusterClock::new(local.clone());
            local.advance(outbound_ms);
            let reading = ClockReading { wall_ms: local.wall_ms() + ahead_ms, agreed_ms: None, feature_version: 1 };
            local.advance(return_ms);
            clocks
                .update([2, 3].map(|id| (NodeId::new(id), clocks.estimate_read_time_ms(0, reading.wall_ms), reading)));
            assert_eq!(clocks.wall_ms() == local.wall_ms(), ahead_ms <= TOLERANCE_MS, "{outbound_ms}, {ahead_ms}");
        }
    }
}
