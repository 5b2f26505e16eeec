//! Pulls the changes of one group of another region, while this node leads the group that takes them.
//!
//! The protocol is the state machine [`Inbox`]. A [`Puller`] feeds it inputs (responses, commits, ticks) and executes
//! its effects (open a stream, send, propose, fetch a snapshot). A *position* is the last applied change of one origin
//! in one partition. A region's *incarnation* rises when it is restored without its disks; the link then starts anew.
//!
//! Invariant: the inbox learns a position only from the group's applied state, never from a proposal that may still
//! fail.

use super::links::{LinkView, ReplicationLinks};
use super::{inherit, receive, snapshot};
use machine::command::Command;
use machine::draft::AuditDraft;
use model::{GroupId, Origin, PartitionId, RegionId};
use parking_lot::Mutex;
use replica::Node;
use replica::telemetry::trace;
use replication::inbox::{Inbox, InboxConfig, InboxEffect, InboxInput, LinkAlarm, LinkState, StepTime};
use replication::wire::{ReceiverMessage, SourceMessage};
use replication::{AppliedPosition, Change};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use transport::{FrameSource, FrameStream, LinkError, Service};

/// The maximum number of inputs waiting for the inbox. If there are more, the stream waits.
const INPUTS_MAX: usize = 64;
/// The maximum number of messages waiting to be sent on a stream.
const REQUESTS_MAX: usize = 256;
/// The minimum interval at which an alarm about the same origin is logged and recorded.
const ALARM_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// The time for which a peer may be ahead in this region's own changes: a new leader may not have applied them yet.
const LOSS_GRACE_PERIOD: Duration = Duration::from_secs(3);
/// The pause before an interrupted snapshot is resumed.
const FETCH_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which other links are checked if nothing else happens.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The events that a link's tasks send to its [`Puller`]. Streams are numbered, so that late events of old streams are
/// ignored. A `response` of `None` ends a stream.
enum PullerEvent {
    Opened { stream: u64, result: Result<Box<dyn FrameStream>, LinkError> },
    Received { stream: u64, response: Option<SourceMessage> },
    ProposalFinished { batch: u64 },
    SnapshotFinished,
}

/// The partitions in which a link has not caught up yet. Its pullers share them.
pub(super) type PendingPartitions = Arc<Mutex<BTreeSet<PartitionId>>>;

pub(super) struct Puller {
    node: Arc<Node>,
    links: Arc<ReplicationLinks>,
    group: GroupId,
    peer: RegionId,
    incarnation: u16,
    /// Whether it pulls from the peer's same group. Only that puller publishes the state of the link.
    is_main: bool,
    partitions: BTreeSet<PartitionId>,
    pending: PendingPartitions,
    inbox: Inbox,
    /// The committed positions that the inbox has been given.
    committed: BTreeMap<(PartitionId, Origin), AppliedPosition>,
    /// Whether this group has an open link to each third region.
    reachable: BTreeMap<RegionId, bool>,
    stream_id: u64,
    requests: Option<mpsc::Sender<ReceiverMessage>>,
    events: mpsc::Sender<PullerEvent>,
    receiver: Option<mpsc::Receiver<PullerEvent>>,
    tasks: JoinSet<()>,
    streams: JoinSet<()>,
    /// The times at which alarms were last recorded.
    last_alarms: BTreeMap<(audit::Action, Origin), Instant>,
    /// The sequence number of the last of this region's own changes that the peer has, by partition.
    peer_heads: BTreeMap<PartitionId, u64>,
    /// The time since which the peer has had more of this region's own changes than this region has.
    behind_since: Option<Instant>,
}

impl Puller {
    /// Creates a puller for a group here and an incarnation of the peer.
    pub(super) fn new(
        node: Arc<Node>,
        links: Arc<ReplicationLinks>,
        (group, incarnation): (GroupId, u16),
        config: InboxConfig,
        pending: PendingPartitions,
    ) -> Self {
        let peer = config.peer;
        let is_main = config.group == group;
        let partitions = config.partitions.clone();
        let committed = committed_positions(&node, group, &partitions);
        let inbox = Inbox::new(
            config,
            committed.iter().map(|((partition, origin), position)| (*partition, *origin, *position)),
        );
        let (events, receiver) = mpsc::channel(INPUTS_MAX);
        Self {
            incarnation,
            is_main,
            partitions,
            pending,
            node,
            links,
            group,
            peer,
            inbox,
            committed,
            reachable: BTreeMap::new(),
            stream_id: 0,
            requests: None,
            events,
            receiver: Some(receiver),
            tasks: JoinSet::new(),
            streams: JoinSet::new(),
            last_alarms: BTreeMap::new(),
            peer_heads: BTreeMap::new(),
            behind_since: None,
        }
    }

    fn now(&self) -> StepTime {
        let clock = &self.node.world.clock;
        StepTime {
            wall_ms: clock.wall_ms(),
            monotonic_ms: u64::try_from(clock.monotonic().as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// Pulls until this node no longer leads the group, or the peer has a new incarnation.
    pub(super) async fn run(&mut self) {
        let data = &self.node.data_groups[&self.group];
        let mut status = data.group.watch_leadership();
        let mut applied = data.machine.subscribe();
        let mut receiver = self.receiver.take().expect("the receiver is taken once");
        self.step(InboxInput::Tick);
        // The link's view must exist before any of its pullers proposes.
        self.sync_links();
        while inherit::known_incarnation(&self.node, self.peer) == self.incarnation {
            let timeout = match self.inbox.next_deadline() {
                Some(deadline) => {
                    Duration::from_millis(deadline.saturating_sub(self.now().monotonic_ms)).min(POLL_INTERVAL)
                }
                None => POLL_INTERVAL,
            };
            tokio::select! {
                biased;
                changed = status.changed() => {
                    if changed.is_err() || !self.node.data_groups[&self.group].group.is_leader() {
                        return;
                    }
                }
                changed = applied.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    self.feed_committed();
                }
                Some(event) = receiver.recv() => self.handle_event(event),
                () = tokio::time::sleep(timeout) => {
                    self.detect_loss();
                    self.step(InboxInput::Tick);
                }
            }
            self.sync_links();
            while self.tasks.try_join_next().is_some() {}
        }
    }

    /// Stops the puller's tasks. Everything that they have proposed is then in the group's queue.
    pub(super) async fn stop(&mut self) {
        self.streams.abort_all();
        self.tasks.shutdown().await;
    }

    fn handle_event(&mut self, event: PullerEvent) {
        match event {
            PullerEvent::Opened { stream, result: opened } if stream == self.stream_id => match opened {
                Ok(opened) => {
                    self.run_stream(opened);
                    self.step(InboxInput::Connected);
                }
                Err(_) => self.step(InboxInput::Disconnected),
            },
            PullerEvent::Received { stream, response } if stream == self.stream_id => match response {
                Some(response) => {
                    if let SourceMessage::Heads(heads) = &response {
                        let local_origin = self.node.region.origin();
                        self.peer_heads
                            .extend(heads.iter().map(|(partition, head)| (*partition, head.get(local_origin))));
                        self.detect_loss();
                    }
                    self.step(InboxInput::Message(response));
                }
                None => {
                    self.requests = None;
                    self.step(InboxInput::Disconnected);
                }
            },
            PullerEvent::ProposalFinished { batch } => {
                self.feed_committed();
                self.step(InboxInput::ProposalFinished { batch });
            }
            PullerEvent::SnapshotFinished => {
                self.feed_committed();
                self.step(InboxInput::BootstrapFinished);
            }
            PullerEvent::Opened { .. } | PullerEvent::Received { .. } => {}
        }
    }

    /// Passes the positions that were committed since the last call to the inbox.
    fn feed_committed(&mut self) {
        let current = committed_positions(&self.node, self.group, &self.partitions);
        let advanced: Vec<_> = current
            .iter()
            .filter(|(key, position)| self.committed.get(*key) != Some(*position))
            .map(|((partition, origin), position)| (*partition, *origin, *position))
            .collect();
        self.committed = current;
        if !advanced.is_empty() {
            self.step(InboxInput::Committed(advanced));
        }
    }

    /// Reports to the inbox which third regions this group can reach directly, and publishes the state of this link.
    fn sync_links(&mut self) {
        let reachability: Vec<(RegionId, bool)> = {
            let cluster = self.node.cluster();
            let links = self.links.views.lock();
            let regions = cluster.regions.iter().map(|region| region.id);
            let third_regions = regions.filter(|region| *region != self.peer && *region != self.node.region.id);
            third_regions
                .map(|region| (region, links.get(&(self.group, region)).is_some_and(|link| link.connected)))
                .collect()
        };
        for (region, is_up) in reachability {
            if self.reachable.insert(region, is_up) != Some(is_up) {
                self.step(if is_up { InboxInput::SourceUp(region) } else { InboxInput::SourceDown(region) });
            }
        }
        let is_caught_up = self.has_caught_up();
        if !self.is_main {
            return;
        }
        let state = self.inbox.state();
        let connected = self.inbox.is_connected();
        let behind = self.inbox.lag();
        let mut links = self.links.views.lock();
        let previous = links.get(&(self.group, self.peer)).copied();
        let since_ms = match previous {
            Some(view) if view.state == state => view.since_ms,
            _ => self.node.world.clock.wall_ms(),
        };
        let has_caught_up = is_caught_up || previous.is_some_and(|view| view.has_caught_up);
        let view = LinkView { state, connected, behind, has_caught_up, since_ms, incarnation: self.incarnation };
        links.insert((self.group, self.peer), view);
    }

    /// Returns whether the link has caught up in all its partitions, whichever of the peer's groups has served them.
    fn has_caught_up(&self) -> bool {
        let mut pending = self.pending.lock();
        let is_caught_up = self.inbox.has_caught_up();
        if is_caught_up && !pending.is_empty() {
            for partition in self.inbox.served_partitions() {
                pending.remove(&partition);
            }
        }
        is_caught_up && pending.is_empty()
    }

    /// Detects that this region's disks were lost or restored from an old copy: another region then has more of this
    /// region's changes than the region itself. New changes would reuse sequence numbers, and other regions would
    /// ignore them without notice. [`super::lineage`] finds that sooner, unless the peer runs the previous release.
    fn detect_loss(&mut self) {
        let local_origin = self.node.region.origin();
        let local_sequence =
            |partition| self.committed.get(&(partition, local_origin)).map_or(0, |position| position.sequence);
        // A partition that has moved to another group takes its positions along.
        let is_owned = |partition| self.node.data_groups[&self.group].machine.owns(partition);
        let is_behind =
            self.peer_heads.iter().any(|(partition, head)| local_sequence(*partition) < *head && is_owned(*partition));
        // Only a leader with a quorum can tell. After the grace period, `loss_detected_by` stops the node.
        if !is_behind || !self.node.data_groups[&self.group].group.has_live_leader() {
            self.behind_since = None;
        } else if self.behind_since.get_or_insert_with(Instant::now).elapsed() >= LOSS_GRACE_PERIOD {
            let _ = self.links.loss_detected_by.set(self.node.region_name(self.peer));
        }
    }

    fn step(&mut self, input: InboxInput) {
        let mut effects = Vec::new();
        self.inbox.step(self.now(), input, &mut effects);
        for effect in effects {
            self.execute(effect);
        }
    }

    fn execute(&mut self, effect: InboxEffect) {
        match effect {
            InboxEffect::Open(to) => {
                self.stream_id += 1;
                self.requests = None;
                self.streams.abort_all();
                let link = Arc::clone(&self.node.world.link);
                let events = self.events.clone();
                let stream = self.stream_id;
                self.streams.spawn(async move {
                    let opened = link.open_stream(to, Service::Pull).await;
                    let _ = events.send(PullerEvent::Opened { stream, result: opened }).await;
                });
            }
            InboxEffect::Close => {
                self.stream_id += 1;
                self.requests = None;
                self.streams.abort_all();
            }
            InboxEffect::Send(request) => {
                // If the queue is full, nothing has been sent for a long time. The stream then ends by itself.
                if self.requests.as_ref().is_none_or(|requests| requests.try_send(request).is_err()) {
                    self.requests = None;
                }
            }
            InboxEffect::Propose { batch, changes } => self.propose(batch, changes),
            InboxEffect::FetchSnapshot(partition) => self.fetch_snapshot(partition),
            InboxEffect::Alarm(alarm) => self.record_alarm(alarm),
        }
    }

    /// Gets a snapshot of a partition whose missing changes the other region no longer has.
    fn fetch_snapshot(&mut self, partition: PartitionId) {
        self.step(InboxInput::BootstrapStarted);
        let node = Arc::clone(&self.node);
        let group = self.group;
        let from = self.peer;
        let events = self.events.clone();
        self.tasks.spawn(async move {
            let name = node.region_name(from);
            tracing::info!(%partition, from = name, "the missing changes were purged: fetching a snapshot");
            match snapshot::fetch(&node, group, from, partition).await {
                Ok(()) => tracing::info!(%partition, from = name, "the snapshot is merged"),
                Err(error) => {
                    tracing::warn!(%partition, from = name, %error, "the snapshot is incomplete; retrying");
                    tokio::time::sleep(FETCH_RETRY_INTERVAL).await;
                }
            }
            let _ = events.send(PullerEvent::SnapshotFinished).await;
        });
    }

    fn record_alarm(&mut self, alarm: LinkAlarm) {
        let group = self.group.name();
        let from = self.node.region_name(self.peer);
        let Some((action, origin, reason)) = audit_fields(&alarm) else {
            tracing::debug!(group, from, ?alarm, "the stream restarts");
            return;
        };
        let now = Instant::now();
        let last = self.last_alarms.insert((action.clone(), origin), now);
        if let Some(last) = last.filter(|last| now.duration_since(*last) < ALARM_INTERVAL) {
            self.last_alarms.insert((action, origin), last);
            return;
        }
        let description = if action == audit::Action::ClockQuarantine { "stamped in the future" } else { "rejected" };
        tracing::warn!(group, from, reason, "changes of {} are {description}", self.node.region_name(origin.region));
        let draft = AuditDraft {
            refused: Some(reason),
            resource: Some(format!("regions/{}", self.node.region_name(origin.region))),
            node: self.node.local.id,
            ..AuditDraft::new(action)
        };
        let node = Arc::clone(&self.node);
        let group = self.group;
        self.tasks.spawn(async move {
            if let Err(error) = node.propose(group, &Command::Audit(draft)).await {
                let group = group.name();
                tracing::error!(group, %error, "cannot audit a replication alarm");
            }
        });
    }

    fn propose(&mut self, batch: u64, changes: Vec<Change>) {
        let control = self.node.control();
        let from = self.peer;
        let traces: Vec<_> = changes.iter().filter_map(|change| change.body()?.trace).collect();
        let is_lagging = self.inbox.state() == LinkState::Lagging;
        let node = Arc::clone(&self.node);
        let group = self.group;
        let events = self.events.clone();
        self.tasks.spawn(async move {
            // The spans end when the changes are durable here.
            let _spans: Vec<tracing::Span> = traces
                .into_iter()
                .map(|remote_trace| {
                    trace::child_of_change(
                        tracing::debug_span!("replicate", node = %node.local.name, %group),
                        remote_trace,
                    )
                })
                .collect();
            let Some(changes) = receive::apply_residency(&node, control, changes).await else {
                let _ = events.send(PullerEvent::ProposalFinished { batch }).await;
                return;
            };
            let command = Command::Replicate { from, changes };
            // While catching up, pauses after a batch if clients were served meanwhile: the audit log has grown.
            let audit_size = || node.data_groups[&group].machine.audit_head().0;
            let proposal = node.propose(group, &command);
            if let Err(error) =
                if is_lagging { replica::wait::run_throttled(audit_size, proposal).await } else { proposal.await }
            {
                tracing::debug!(%group, %error, "foreign changes were not proposed");
            }
            let _ = events.send(PullerEvent::ProposalFinished { batch }).await;
        });
    }

    /// Reads and writes a stream until it ends.
    fn run_stream(&mut self, stream: Box<dyn FrameStream>) {
        let (mut sink, source) = stream.split();
        let (requests, mut outgoing) = mpsc::channel::<ReceiverMessage>(REQUESTS_MAX);
        self.requests = Some(requests);
        let events = self.events.clone();
        let stream_id = self.stream_id;
        self.streams.spawn(async move {
            let sending = async {
                while let Some(request) = outgoing.recv().await {
                    if sink.send(request.encode().into()).await.is_err() {
                        break;
                    }
                }
            };
            tokio::select! {
                biased;
                () = receive_all(source, &events, stream_id) => {}
                () = sending => {}
            }
            let _ = events.send(PullerEvent::Received { stream: stream_id, response: None }).await;
        });
    }
}

/// Returns the action, the origin and the reason for the audit log, or `None` if an alarm is not recorded.
fn audit_fields(alarm: &LinkAlarm) -> Option<(audit::Action, Origin, String)> {
    match alarm {
        LinkAlarm::FutureTimestamp { origin, ahead_ms, .. } => {
            Some((audit::Action::ClockQuarantine, *origin, format!("{ahead_ms} ms ahead of this region")))
        }
        LinkAlarm::BrokenChain { origin, sequence } => {
            Some((audit::Action::ReplicationRefused, *origin, format!("change {sequence} does not continue its chain")))
        }
        LinkAlarm::InvalidChange { origin, sequence } => {
            Some((audit::Action::ReplicationRefused, *origin, format!("change {sequence} breaks the rules of changes")))
        }
        // Requesting the changes again resolves these.
        LinkAlarm::Gap { .. } | LinkAlarm::CreditExceeded | LinkAlarm::NotCommitted => None,
    }
}

async fn receive_all(mut source: Box<dyn FrameSource>, events: &mpsc::Sender<PullerEvent>, stream: u64) {
    while let Ok(Some(frame)) = source.receive().await {
        let Ok(response) = SourceMessage::decode(&frame) else {
            tracing::warn!("a region sent an invalid response");
            return;
        };
        if events.send(PullerEvent::Received { stream, response: Some(response) }).await.is_err() {
            return;
        }
    }
}

fn committed_positions(
    node: &Node,
    group: GroupId,
    partitions: &BTreeSet<PartitionId>,
) -> BTreeMap<(PartitionId, Origin), AppliedPosition> {
    let mut by_partition = node.data_groups[&group].machine.positions();
    by_partition.retain(|partition, _| partitions.contains(partition));
    let flatten = |(partition, origins): (PartitionId, BTreeMap<Origin, AppliedPosition>)| {
        origins.into_iter().map(move |(origin, position)| ((partition, origin), position))
    };
    by_partition.into_iter().flat_map(flatten).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_non_transient_replication_alarms_are_audited() {
        let origin = Origin { region: RegionId::new(2), incarnation: 0 };
        let action = |alarm: LinkAlarm| audit_fields(&alarm).map(|(action, ..)| action);
        let future_stamp = LinkAlarm::FutureTimestamp { origin, sequence: 7, ahead_ms: 90_000 };
        assert_eq!(audit_fields(&future_stamp).unwrap().2, "90000 ms ahead of this region");
        assert_eq!(action(future_stamp), Some(audit::Action::ClockQuarantine));
        assert_eq!(action(LinkAlarm::BrokenChain { origin, sequence: 7 }), Some(audit::Action::ReplicationRefused));
        assert_eq!(action(LinkAlarm::Gap { origin, expected: 1, actual: 2 }), None);
    }
}
