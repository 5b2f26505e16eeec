//! A test cluster on one thread: in-memory disks that sync with a delay, and a network that can be cut.

pub mod machine;

use async_trait::async_trait;
use bytes::Bytes;
use consensus::{AppliedCommand, GroupOptions, ProposeError, RaftGroup, StartError, peek_group};
use machine::Journal;
use model::{GroupId, NodeId, RegionId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage::{Engine, MemoryEngine};
use tokio::time::Instant;
use transport::{
    FrameSink, FrameSource, FrameStream, Link, LinkError, LinkHandler, MemoryNetwork, NetworkConditions, PathQuality,
    Peer, Service,
};

pub const GROUP: GroupId = GroupId::new(3);

pub fn node(number: u64) -> NodeId {
    NodeId::new(number)
}

pub fn nodes(numbers: &[u64]) -> BTreeSet<NodeId> {
    numbers.iter().copied().map(NodeId::new).collect()
}

pub fn peer(number: u64) -> Peer {
    Peer { node: node(number), region: RegionId::new(1), zone: "data".to_owned() }
}

pub async fn wait_until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !condition() {
        assert!(Instant::now() < deadline, "condition not met within 30 s");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// A network with a latency high enough that a test can act between two messages.
pub struct SlowNetwork;

impl NetworkConditions for SlowNetwork {
    fn quality(&self, _: NodeId, _: NodeId) -> PathQuality {
        PathQuality { delay: Duration::from_millis(20), ..PathQuality::default() }
    }
}

/// Descriptions of the responses that acknowledged more than was on disk.
type PrematureAcks = Arc<parking_lot::Mutex<Vec<String>>>;

/// Passes incoming calls to the group.
struct GroupHandler {
    group: RaftGroup,
    frame_delay: Duration,
    engine: MemoryEngine,
    premature_acks: PrematureAcks,
}

#[async_trait]
impl LinkHandler for GroupHandler {
    async fn handle_call(&self, peer: &Peer, service: Service, request: Bytes) -> Option<Bytes> {
        assert_eq!(service, Service::Raft);
        assert_eq!(peek_group(&request), Some(GROUP));
        let response = self.group.handle_call(peer, request.clone()).await?;
        self.premature_acks.lock().extend(consensus::find_premature_ack(&request, &response, &*self.engine.log()));
        Some(response)
    }
    async fn handle_stream(&self, peer: &Peer, service: Service, mut stream: Box<dyn FrameStream>) {
        assert_eq!(service, Service::Snapshot);
        let Ok(Some(first)) = stream.receive().await else { return };
        self.group.handle_stream(peer, first, Box::new(DelayedStream(stream, self.frame_delay))).await;
    }
}

struct DelayedStream(Box<dyn FrameStream>, Duration);

#[async_trait]
impl FrameStream for DelayedStream {
    async fn send(&mut self, frame: Bytes) -> Result<(), LinkError> {
        self.0.send(frame).await
    }
    async fn receive(&mut self) -> Result<Option<Bytes>, LinkError> {
        tokio::time::sleep(self.1).await;
        self.0.receive().await
    }
    fn split(self: Box<Self>) -> (Box<dyn FrameSink>, Box<dyn FrameSource>) {
        self.0.split()
    }
}

/// A running node.
pub struct RunningNode {
    pub group: RaftGroup,
    pub journal: Arc<Journal>,
    engine: MemoryEngine,
    sync_task: tokio::task::JoinHandle<()>,
}

/// The groups of the running nodes, for concurrent clients.
pub type SharedGroups = Arc<parking_lot::Mutex<BTreeMap<u64, RaftGroup>>>;

pub struct TestCluster {
    pub groups: SharedGroups,
    pub network: MemoryNetwork,
    pub running: BTreeMap<u64, RunningNode>,
    pub disks: BTreeMap<u64, MemoryEngine>,
    pub options: fn(NodeId) -> GroupOptions,
    /// The time that nodes which start from now on take for each frame of a snapshot.
    pub frame_delay: Duration,
    premature_acks: PrematureAcks,
}

impl TestCluster {
    pub fn new(seed: u64) -> Self {
        consensus::set_seed(seed);
        Self {
            network: MemoryNetwork::new(seed),
            groups: SharedGroups::default(),
            running: BTreeMap::new(),
            disks: BTreeMap::new(),
            options: |node| GroupOptions::new(GROUP, node),
            frame_delay: Duration::ZERO,
            premature_acks: PrematureAcks::default(),
        }
    }

    /// Creates a cluster of three nodes with an elected leader.
    pub async fn with_three_nodes(seed: u64) -> Self {
        let mut cluster = Self::new(seed);
        cluster.bootstrap(&[1, 2, 3]).await;
        cluster
    }

    pub async fn bootstrap(&mut self, numbers: &[u64]) {
        for number in numbers {
            self.start(*number).await.unwrap();
        }
        for number in numbers {
            self.running[number].group.initialize(&nodes(numbers)).await.unwrap();
        }
        self.leader().await;
    }

    /// Starts a node from the content of its disk.
    pub async fn start(&mut self, number: u64) -> Result<(), StartError> {
        let engine = self.disks.remove(&number).unwrap_or_default();
        let link = self.network.join(peer(number));
        let sync_task = tokio::spawn(sync_periodically(engine.clone(), number));
        let journal = Journal::open(&engine);
        let group = RaftGroup::start((self.options)(node(number)), engine.log(), link.clone(), journal.clone()).await?;
        link.serve(Arc::new(GroupHandler {
            group: group.clone(),
            frame_delay: self.frame_delay,
            engine: engine.clone(),
            premature_acks: self.premature_acks.clone(),
        }));
        self.groups.lock().insert(number, group.clone());
        self.running.insert(number, RunningNode { group, journal, engine, sync_task });
        Ok(())
    }

    /// Simulates a power loss of a node: unsynced data is lost.
    pub async fn crash(&mut self, number: u64) {
        let member = self.running.remove(&number).expect("node is running");
        self.groups.lock().remove(&number);
        self.network.kill(node(number));
        self.disks.insert(number, member.engine.crash());
        member.sync_task.abort();
        member.group.shutdown().await;
    }

    /// Returns the leader that all running nodes agree on.
    pub async fn leader(&self) -> u64 {
        self.leader_among(&self.running.keys().copied().collect::<Vec<_>>()).await
    }

    pub async fn leader_among(&self, numbers: &[u64]) -> u64 {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            let is_leader = |number: &&u64| self.running[*number].group.is_leader();
            let newest =
                numbers.iter().filter(is_leader).max_by_key(|number| self.running[*number].group.status().term);
            if let Some(newest) = newest
                && numbers.iter().all(|number| self.running[number].group.leader() == Some(node(*newest)))
            {
                return *newest;
            }
            assert!(Instant::now() < deadline, "no leader in 30 s: {:#?}", self.statuses());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub fn statuses(&self) -> Vec<consensus::GroupStatus> {
        self.running.values().map(|member| member.group.status()).collect()
    }

    /// Proposes a command to the leader among these nodes until it is acknowledged.
    pub async fn write_among(&self, numbers: &[u64], command: String) -> AppliedCommand {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            for number in numbers {
                let proposing = self.running[number].group.propose(command.clone().into());
                match tokio::time::timeout(Duration::from_millis(300), proposing).await {
                    Ok(Ok(applied)) => return applied,
                    Ok(Err(ProposeError::NotLeader { .. } | ProposeError::OutcomeUnknown)) | Err(_) => {}
                    Ok(Err(error)) => panic!("{error}"),
                }
            }
            assert!(Instant::now() < deadline, "no write in 30 s: {:#?}", self.statuses());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub async fn write(&self, command: impl Into<String>) -> AppliedCommand {
        self.write_among(&self.running.keys().copied().collect::<Vec<_>>(), command.into()).await
    }

    /// Waits until every running node has applied as much as the leader.
    pub async fn wait_all_applied(&self) {
        let leader = self.leader().await;
        let last = self.running[&leader].group.status().last_log_index.unwrap();
        for member in self.running.values() {
            tokio::time::timeout(Duration::from_secs(30), member.group.wait_applied(last))
                .await
                .unwrap_or_else(|_| panic!("not everything was applied: {:#?}", self.statuses()))
                .unwrap();
        }
    }

    /// Checks that all running nodes have the same commands in the same order at the same indices.
    pub async fn assert_converged(&self) -> Vec<(u64, Vec<u8>)> {
        self.wait_all_applied().await;
        assert_eq!(*self.premature_acks.lock(), Vec::<String>::new());
        let mut members = self.running.values();
        let first = members.next().unwrap().journal.commands();
        members.for_each(|member| assert_eq!(member.journal.commands(), first));
        first
    }
}

/// Syncs the disk 0.1 to 2 ms after each write, with different delays on each node.
async fn sync_periodically(engine: MemoryEngine, number: u64) {
    let mut state = number;
    loop {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        tokio::time::sleep(Duration::from_micros(100 + (state >> 33) % 1_900)).await;
        engine.sync();
    }
}
