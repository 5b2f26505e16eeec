//! An in-memory network with simulated faults, for tests and for the simulator. It has the same interface as QUIC.
//!
//! Deterministic on a current-thread runtime with a paused clock: one seeded generator, ordered containers, and no
//! clock but Tokio's. It must never be faster, more reliable or more informative than QUIC: a lost message causes no
//! reaction until the deadline or the end of the connection, and a dead process sends nothing.

mod stream;
mod world;

pub use world::{IDLE_TIMEOUT, NetworkConditions, PathQuality, TrafficCounters};

use crate::link::{FRAME_BYTES_MAX, FrameStream, Link, LinkError, LinkHandler, Peer, Service};
use async_trait::async_trait;
use bytes::Bytes;
use model::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use world::{NetworkState, Process, World};

/// Time until a failed connection attempt is detected.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// An in-memory network. Clones refer to the same network.
#[derive(Clone)]
pub struct MemoryNetwork {
    world: Arc<World>,
}

impl MemoryNetwork {
    /// Creates a network without faults. `seed` determines all random effects under worse conditions.
    pub fn new(seed: u64) -> Self {
        let state = NetworkState {
            random_state: seed,
            conditions: Arc::new(|_: NodeId, _: NodeId| PathQuality::default()),
            cuts: BTreeMap::new(),
            processes: BTreeMap::new(),
            dns_overrides: BTreeMap::new(),
            is_dns_down: false,
            traffic: TrafficCounters::default(),
        };
        Self { world: Arc::new(World { state: Mutex::new(state), changed: Notify::new() }) }
    }

    /// Starts or restarts a node. The previous process of the node ends, and its pending messages are dropped.
    pub fn join(&self, peer: Peer) -> Arc<MemoryLink> {
        let process = Arc::new(Process {
            host: Mutex::new(peer.node),
            dns_cache: Mutex::default(),
            connections: Mutex::default(),
            is_duplicate: watch::Sender::new(false),
            peer,
            exit: Mutex::new(None),
            handler: Mutex::new(None),
            tasks: Mutex::new(JoinSet::new()),
        });
        let previous = self.world.state().processes.insert(process.peer.node, process.clone());
        if let Some(previous) = previous {
            previous.stop(false);
        }
        self.world.changed.notify_waiters();
        Arc::new(MemoryLink { world: self.world.clone(), process })
    }

    /// Ends a node's process without notifying others. Tasks of its handler are aborted.
    pub fn kill(&self, node: NodeId) {
        let process = self.world.state().processes.get(&node).cloned();
        if let Some(process) = process {
            process.stop(false);
            self.world.changed.notify_waiters();
        }
    }

    /// Gives a running process's machine another id, so that a clone can [join](Self::join) as its node. The process
    /// keeps its connections. [`Self::kill`] and cuts name machines.
    pub fn rename_host(&self, from: NodeId, to: NodeId) {
        let mut state = self.world.state();
        if let Some(process) = state.processes.remove(&from) {
            *process.host.lock().expect("lock poisoned") = to;
            state.processes.insert(to, process);
        }
    }

    /// Makes a node's DNS name resolve to another machine. Existing connections stay.
    pub fn set_dns_record(&self, node: NodeId, host: NodeId) {
        self.world.state().dns_overrides.insert(node, host);
    }

    /// Sets whether DNS lookups fail. A process then dials the address that it has cached, if any.
    pub fn set_dns_down(&self, is_down: bool) {
        self.world.state().is_dns_down = is_down;
    }

    /// Returns a signal that is set once a peer refuses the process on this machine as a duplicate of a running node.
    pub fn duplicate_signal(&self, host: NodeId) -> Option<watch::Receiver<bool>> {
        self.world.state().processes.get(&host).map(|process| process.is_duplicate.subscribe())
    }

    /// Sets the quality of the network for later messages.
    pub fn set_conditions(&self, conditions: impl NetworkConditions) {
        self.world.state().conditions = Arc::new(conditions);
    }

    /// Blocks all messages from one node to another until healed. Messages in flight are lost.
    pub fn cut(&self, from: NodeId, to: NodeId) {
        self.world.state().cuts.entry((from, to)).or_insert_with(Instant::now);
        self.world.changed.notify_waiters();
    }

    /// Cuts every pair of nodes between two sets, in both directions.
    pub fn partition(&self, left: &[NodeId], right: &[NodeId]) {
        for (&a, &b) in left.iter().flat_map(|a| right.iter().map(move |b| (a, b))) {
            self.cut(a, b);
            self.cut(b, a);
        }
    }

    /// Undoes [`Self::cut`].
    pub fn heal(&self, from: NodeId, to: NodeId) {
        self.world.state().cuts.remove(&(from, to));
        self.world.changed.notify_waiters();
    }

    pub fn heal_all(&self) {
        self.world.state().cuts.clear();
        self.world.changed.notify_waiters();
    }

    pub fn traffic(&self) -> TrafficCounters {
        self.world.state().traffic
    }
}

/// The network interface of one node on a [`MemoryNetwork`].
pub struct MemoryLink {
    world: Arc<World>,
    process: Arc<Process>,
}

impl MemoryLink {
    async fn fail_unreachable(to: NodeId, deadline: Instant) -> LinkError {
        sleep_until(deadline.min(Instant::now() + CONNECT_TIMEOUT)).await;
        LinkError::Unreachable(to)
    }
}

#[async_trait]
impl Link for MemoryLink {
    async fn call(
        &self,
        to: NodeId,
        service: Service,
        request: Bytes,
        idle_timeout: Duration,
    ) -> Result<Bytes, LinkError> {
        if request.len() > FRAME_BYTES_MAX {
            return Err(LinkError::TooLarge { size_bytes: request.len() });
        }
        let deadline = Instant::now() + idle_timeout;
        let Some((callee, handler)) = self.world.route(&self.process, to) else {
            return Err(Self::fail_unreachable(to, deadline).await);
        };
        let (sender, receiver) = oneshot::channel();
        // The callee's task delivers the request and the response. If either is lost, `sender` is dropped.
        if let Some(delay) = self.world.delay_or_loss(self.process.peer.node, to, request.len()) {
            let delivery =
                deliver(self.world.clone(), self.process.clone(), callee.clone(), delay, async move |peer: &Peer| {
                    handler.handle_call(peer, service, request).await
                });
            callee.spawn(async move {
                if let Some(result) = delivery.await {
                    let _ = sender.send(result);
                }
            });
        } else {
            drop(sender);
        }
        match timeout_at(deadline, receiver).await {
            Ok(Ok(result)) => result.map_err(|rejection| match rejection {
                CallRejection::Refused => LinkError::Refused(to),
                CallRejection::TooLarge(size_bytes) => LinkError::TooLarge { size_bytes },
            }),
            Ok(Err(_)) => {
                // A message was lost. By `closed_at`, QUIC would have resent it or dropped the connection.
                let closed_at = Instant::now() + 2 * IDLE_TIMEOUT;
                sleep_until(deadline.min(closed_at)).await;
                Err(if closed_at < deadline { LinkError::Closed(to) } else { LinkError::Timeout(to) })
            }
            Err(_) => Err(LinkError::Timeout(to)),
        }
    }

    async fn open_stream(&self, to: NodeId, service: Service) -> Result<Box<dyn FrameStream>, LinkError> {
        let route = self.world.route(&self.process, to).filter(|(callee, _)| self.world.is_up(&self.process, callee));
        let Some((callee, handler)) = route else {
            return Err(Self::fail_unreachable(to, Instant::now() + CONNECT_TIMEOUT).await);
        };
        let (local, remote) = stream::pair(self.world.clone(), self.process.clone(), callee.clone());
        let peer = self.process.peer.clone();
        callee.spawn(async move {
            if remote.wait_opened().await {
                handler.handle_stream(&peer, service, Box::new(remote)).await;
            }
        });
        Ok(Box::new(local))
    }

    fn serve(&self, handler: Arc<dyn LinkHandler>) {
        *self.process.handler.lock().expect("lock poisoned") = Some(handler);
    }

    async fn close(&self) {
        self.process.stop(true);
        self.world.changed.notify_waiters();
    }
}

enum CallRejection {
    Refused,
    TooLarge(usize),
}

/// Delivers a call and returns its response, or `None` if either was lost.
async fn deliver(
    world: Arc<World>,
    caller: Arc<Process>,
    callee: Arc<Process>,
    delay: Duration,
    handle: impl AsyncFnOnce(&Peer) -> Option<Bytes>,
) -> Option<Result<Bytes, CallRejection>> {
    let from = caller.peer.node;
    let to = callee.peer.node;
    sleep(delay).await;
    if !world.can_deliver(&caller, &callee) {
        return None;
    }
    let response = match handle(&caller.peer).await {
        Some(response) if response.len() > FRAME_BYTES_MAX => Err(CallRejection::TooLarge(response.len())),
        Some(response) => Ok(response),
        None => Err(CallRejection::Refused),
    };
    let delay = world.delay_or_loss(to, from, response.as_ref().map_or(0, Bytes::len))?;
    sleep(delay).await;
    world.can_deliver(&callee, &caller).then_some(response)
}
