//! The state of the in-memory network: its nodes, and the conditions between them.

use crate::link::{LinkHandler, Peer};
use model::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Time without a path after which a connection is lost, as over QUIC.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(6);

/// The latency and loss of one direction between two nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PathQuality {
    /// The minimum latency.
    pub delay: Duration,
    /// The maximum random delay added to each message. Calls can overtake one another, but frames of a stream cannot.
    pub jitter: Duration,
    /// The number of lost messages per million. A lost frame of a stream is resent, so it only arrives later.
    pub loss_ppm: u32,
}

/// The quality of the network, determined for each message.
pub trait NetworkConditions: Send + Sync + 'static {
    /// Returns the quality for a message that leaves now.
    fn quality(&self, from: NodeId, to: NodeId) -> PathQuality;
}

impl<F: Fn(NodeId, NodeId) -> PathQuality + Send + Sync + 'static> NetworkConditions for F {
    fn quality(&self, from: NodeId, to: NodeId) -> PathQuality {
        self(from, to)
    }
}

/// Counters of the messages on a network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrafficCounters {
    /// Number of messages and frames sent.
    pub sent: u64,
    /// Number of these that were lost at random.
    pub lost: u64,
    /// Number of bytes sent in bodies and frames.
    pub sent_bytes: u64,
}

/// One run of a node, from its start until it is killed, closed or restarted.
pub(super) struct Process {
    pub(super) peer: Peer,
    pub(super) exit: Mutex<Option<ProcessExit>>,
    pub(super) handler: Mutex<Option<Arc<dyn LinkHandler>>>,
    pub(super) tasks: Mutex<JoinSet<()>>,
    /// The machine that it runs on. A machine has the id of its node, unless it is a spare one.
    pub(super) host: Mutex<NodeId>,
    /// The machine to which each peer's name last resolved.
    pub(super) dns_cache: Mutex<BTreeMap<NodeId, NodeId>>,
    /// The process of each peer with which it has a connection, whichever of them has dialled.
    pub(super) connections: Mutex<BTreeMap<NodeId, Weak<Process>>>,
    /// Whether a peer has refused it, because that peer is connected to another process of this node.
    pub(super) is_duplicate: watch::Sender<bool>,
}

#[derive(Clone, Copy)]
pub(super) struct ProcessExit {
    pub(super) at: Instant,
    /// Whether it closed its connections. If not, others only detect its end after a timeout.
    graceful: bool,
}

impl Process {
    fn host(&self) -> NodeId {
        *self.host.lock().expect("lock poisoned")
    }

    fn connection(&self, to: NodeId) -> Option<Arc<Self>> {
        self.connections.lock().expect("lock poisoned").get(&to)?.upgrade()
    }

    /// Returns another running process of this node, if `peer` is connected to one.
    fn duplicate_at(&self, peer: &Self) -> Option<Arc<Self>> {
        peer.connection(self.peer.node)
            .filter(|connected| !std::ptr::eq(&**connected, self) && connected.exit().is_none())
    }

    fn connect(&self, to: &Arc<Self>) {
        self.connections.lock().expect("lock poisoned").insert(to.peer.node, Arc::downgrade(to));
    }

    pub(super) fn stop(&self, graceful: bool) {
        self.exit.lock().expect("lock poisoned").get_or_insert_with(|| ProcessExit { at: Instant::now(), graceful });
        let handler = self.handler.lock().expect("lock poisoned").take();
        let mut tasks = std::mem::take(&mut *self.tasks.lock().expect("lock poisoned"));
        tasks.abort_all();
        drop(handler);
    }

    pub(super) fn exit(&self) -> Option<ProcessExit> {
        *self.exit.lock().expect("lock poisoned")
    }

    /// Runs a task of this node. If an earlier handler panicked, panics here, so that the test fails.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if self.exit().is_some() {
            return;
        }
        let mut panicked = None;
        {
            let mut tasks = self.tasks.lock().expect("lock poisoned");
            while let Some(result) = tasks.try_join_next() {
                panicked = result.err().and_then(|error| error.try_into_panic().ok()).or(panicked);
            }
            tasks.spawn(task);
        }
        if let Some(panic) = panicked {
            std::panic::resume_unwind(panic);
        }
    }
}

pub(super) struct NetworkState {
    pub(super) random_state: u64,
    pub(super) conditions: Arc<dyn NetworkConditions>,
    /// The blocked directions as (from, to), each with the time at which it was cut.
    pub(super) cuts: BTreeMap<(NodeId, NodeId), Instant>,
    /// The last process of each machine.
    pub(super) processes: BTreeMap<NodeId, Arc<Process>>,
    /// The nodes whose names resolve to a machine other than their own.
    pub(super) dns_overrides: BTreeMap<NodeId, NodeId>,
    pub(super) is_dns_down: bool,
    pub(super) traffic: TrafficCounters,
}

impl NetworkState {
    /// SplitMix64 (Steele, Lea and Flood, 2014).
    fn next_random(&mut self) -> u64 {
        self.random_state = self.random_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.random_state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

pub(super) struct World {
    pub(super) state: Mutex<NetworkState>,
    /// Notified after each cut, heal, start and end.
    pub(super) changed: Notify,
}

impl World {
    pub(super) fn state(&self) -> MutexGuard<'_, NetworkState> {
        self.state.lock().expect("lock poisoned")
    }

    /// Returns the node `to` and its handler, if a connection exists or can be made.
    pub(super) fn route(&self, from: &Arc<Process>, to: NodeId) -> Option<(Arc<Process>, Arc<dyn LinkHandler>)> {
        let is_intact = |callee: &Arc<Process>| {
            callee.exit().is_none() && self.breaks_at(from, callee).is_none_or(|breaks_at| breaks_at > Instant::now())
        };
        if from.exit().is_some() || to == from.peer.node {
            return None;
        }
        let existing = from.connection(to).filter(is_intact);
        let is_new = existing.is_none();
        let callee = existing.or_else(|| self.resolve(from, to).filter(is_intact))?;
        let handler = callee.handler.lock().expect("lock poisoned").clone()?;
        (!is_new || self.admit(from, &callee)).then_some((callee, handler))
    }

    /// Returns the process at the address of a node's name, unless it has another node's certificate.
    fn resolve(&self, from: &Process, to: NodeId) -> Option<Arc<Process>> {
        let state = self.state();
        let mut dns_cache = from.dns_cache.lock().expect("lock poisoned");
        if !state.is_dns_down {
            dns_cache.insert(to, state.dns_overrides.get(&to).copied().unwrap_or(to));
        }
        state.processes.get(dns_cache.get(&to)?).filter(|process| process.peer.node == to).cloned()
    }

    /// Connects two processes. Returns false if the callee still reaches another process of the caller's node.
    fn admit(&self, caller: &Arc<Process>, callee: &Arc<Process>) -> bool {
        // The handshake cannot complete. The message is lost like any other on that path.
        if !self.is_up(caller, callee) {
            return caller.duplicate_at(callee).is_none();
        }
        if caller.duplicate_at(callee).is_some_and(|duplicate| self.is_up(&duplicate, callee)) {
            caller.is_duplicate.send_replace(true);
            return false;
        }
        if let Some(replaced) = caller.duplicate_at(callee) {
            replaced.connections.lock().expect("lock poisoned").remove(&callee.peer.node);
        }
        caller.connect(callee);
        callee.connect(caller);
        true
    }

    /// Returns the delay of a message that leaves now, or `None` if it is lost.
    pub(super) fn delay_or_loss(&self, from: NodeId, to: NodeId, size_bytes: usize) -> Option<Duration> {
        let (delay, lost) = self.sample_path(from, to, size_bytes);
        (!lost).then_some(delay)
    }

    /// Counts a message, and returns its random delay and whether it is lost.
    pub(super) fn sample_path(&self, from: NodeId, to: NodeId, size_bytes: usize) -> (Duration, bool) {
        let mut state = self.state();
        let quality = state.conditions.clone().quality(from, to);
        let lost = quality.loss_ppm > 0 && state.next_random() % 1_000_000 < u64::from(quality.loss_ppm);
        let jitter_us = u64::try_from(quality.jitter.as_micros()).unwrap_or(u64::MAX - 1);
        let extra_us = if jitter_us == 0 { 0 } else { state.next_random() % (jitter_us + 1) };
        state.traffic.sent += 1;
        state.traffic.lost += u64::from(lost);
        state.traffic.sent_bytes += size_bytes as u64;
        (quality.delay + Duration::from_micros(extra_us), lost)
    }

    /// Returns whether a message that arrives now is delivered.
    pub(super) fn can_deliver(&self, from: &Process, to: &Process) -> bool {
        let path = (from.host(), to.host());
        let cut = self.state().cuts.contains_key(&path);
        !cut && from.exit().is_none() && to.exit().is_none()
    }

    pub(super) fn is_up(&self, a: &Process, b: &Process) -> bool {
        self.can_deliver(a, b) && self.can_deliver(b, a)
    }

    /// Returns when the connection between two nodes will break if nothing changes, or `None` if it is intact.
    pub(super) fn breaks_at(&self, left: &Process, right: &Process) -> Option<Instant> {
        let a = left.host();
        let b = right.host();
        let cuts = {
            let state = self.state();
            [state.cuts.get(&(a, b)).copied(), state.cuts.get(&(b, a)).copied()]
        };
        let cut = cuts.into_iter().flatten().min().map(|since| since + IDLE_TIMEOUT);
        let exit_noticed_at =
            |node: &Process| node.exit().map(|exit| if exit.graceful { exit.at } else { exit.at + IDLE_TIMEOUT });
        [cut, exit_noticed_at(left), exit_noticed_at(right)].into_iter().flatten().min()
    }
}
