//! The receiver's side of a pull stream: one inbox per (group, peer region), on the leader of the group.
//!
//! An inbox opens the stream, checks each origin's sequence and chain, holds changes with missing dependencies,
//! proposes changes in causal order, and returns credit for committed ones. It never applies a change and never blocks:
//! its task executes the [`InboxEffect`]s in order and reports events as [`InboxInput`]s.
//!
//! Uncommitted changes can always be pulled again. On any inconsistency the inbox therefore closes the stream and
//! starts over. Start reading at [`Inbox::step`].
//!
//! Invariant: at most one proposal is in flight, its changes are in causal order, and only committed versions are
//! acknowledged to the peer.

mod interface;
mod queue;

pub use interface::{InboxConfig, InboxEffect, InboxInput, LinkAlarm, LinkState, StepTime};

use crate::wire::{PartitionVersions, ReceiverMessage, SourceMessage};
use crate::{AppliedPosition, Change, stamp};
use model::{Hlc, Origin, PartitionId, RegionId, VersionVector};
use queue::{ChangeQueues, PushError};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of changes in a proposal.
pub const BATCH_CHANGES_MAX: usize = 512;
/// Weight at which a proposal is complete.
pub const BATCH_WEIGHT_MAX: u64 = 1024 * 1024;
/// Number of missing changes above which a link is [`LinkState::Lagging`].
pub const LIVE_LAG_MAX: u64 = 1_000;
/// Maximum delay in milliseconds of acknowledgements for this region's own changes. Others are acknowledged at once.
const LOCAL_ACK_DELAY_MS: u64 = 500;
/// Milliseconds for which a change from the future counts against the peer's clock, which may have been corrected since.
const QUARANTINE_MS: u64 = 30_000;

/// The connection: `Closed` → `Opening` once the retry is due → `Open` once connected; `Closed` again on any failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StreamState {
    /// Closed, to be reopened at `retry_at_ms` in monotonic milliseconds.
    Closed {
        retry_at_ms: u64,
    },
    Opening,
    Open,
}

/// The inbox opens a stream and proposes only while `Pulling`. If the peer has truncated changes that are missing here,
/// it goes through `NeedsSnapshot` and `Bootstrapping` (merging the snapshot) back to `Pulling`. `Fenced` is entered
/// from any phase by [`InboxInput::Fence`], and left by [`InboxInput::Unfence`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InboxPhase {
    Pulling,
    NeedsSnapshot,
    Bootstrapping,
    Fenced,
}

/// The state machine of one link.
#[derive(Clone, Debug)]
pub struct Inbox {
    config: InboxConfig,
    phase: InboxPhase,
    stream: StreamState,
    /// Disconnections since changes last arrived. Determines the backoff, and which of the peer's nodes is tried next.
    attempts: u32,
    /// The committed positions; `committed_versions` has the same sequences as version vectors.
    positions: BTreeMap<(PartitionId, Origin), AppliedPosition>,
    committed_versions: PartitionVersions,
    /// The peer's latest versions, once received on this stream.
    peer_heads: Option<PartitionVersions>,
    /// The first versions received on this stream.
    catch_up_target: Option<PartitionVersions>,
    queues: ChangeQueues,
    last_batch: u64,
    /// The number of the open proposal; `in_flight_sequences` has the last sequences that it must commit.
    in_flight_batch: Option<u64>,
    in_flight_sequences: Vec<(PartitionId, Origin, u64)>,
    /// The weight (roughly bytes) of committed and duplicate changes that is not yet returned to the peer as credit.
    credit_owed: u64,
    /// The partitions that have advanced since the last acknowledgement; the next one is due at `ack_due_ms`.
    unacked: BTreeSet<PartitionId>,
    ack_due_ms: Option<u64>,
    /// The third regions whose links are down, and since when; `relayed_regions` has those whose changes the peer must relay.
    sources_down: BTreeMap<RegionId, u64>,
    relayed_regions: BTreeSet<RegionId>,
    /// The latest future time stamp from the peer, with the monotonic time at which the last such change came.
    future_stamp: Option<(Hlc, u64)>,
}

impl Inbox {
    /// Creates an inbox with the committed positions. It opens its stream at the first step.
    pub fn new(
        config: InboxConfig,
        committed: impl IntoIterator<Item = (PartitionId, Origin, AppliedPosition)>,
    ) -> Self {
        assert!(!config.peer_nodes.is_empty(), "the peer region must have at least one node");
        let relayed_regions = config.absent_regions.clone();
        let mut inbox = Self {
            config,
            phase: InboxPhase::Pulling,
            stream: StreamState::Closed { retry_at_ms: 0 },
            attempts: 0,
            positions: BTreeMap::new(),
            committed_versions: PartitionVersions::new(),
            peer_heads: None,
            catch_up_target: None,
            queues: ChangeQueues::default(),
            last_batch: 0,
            in_flight_batch: None,
            in_flight_sequences: Vec::new(),
            credit_owed: 0,
            unacked: BTreeSet::new(),
            ack_due_ms: None,
            sources_down: relayed_regions.iter().map(|region| (*region, 0)).collect(),
            relayed_regions,
            future_stamp: None,
        };
        for (partition, origin, position) in committed {
            inbox.advance_position(partition, origin, position);
        }
        inbox
    }

    pub fn state(&self) -> LinkState {
        match self.phase {
            InboxPhase::Fenced => LinkState::Fenced,
            InboxPhase::NeedsSnapshot => LinkState::NeedsSnapshot,
            InboxPhase::Bootstrapping => LinkState::Bootstrapping,
            InboxPhase::Pulling if self.future_stamp.is_some() => LinkState::ClockQuarantine,
            InboxPhase::Pulling if self.is_connected() && self.lag().unwrap_or(0) <= LIVE_LAG_MAX => LinkState::Live,
            InboxPhase::Pulling => LinkState::Lagging,
        }
    }
    pub fn is_connected(&self) -> bool {
        self.stream == StreamState::Open
    }
    /// Returns the number of the peer's changes that are not committed here; `None` until it reports its versions.
    pub fn lag(&self) -> Option<u64> {
        self.peer_heads.as_ref().map(|heads| self.missing_count(heads))
    }
    /// Returns whether everything that the peer had when the stream started is committed here.
    pub fn has_caught_up(&self) -> bool {
        self.catch_up_target.as_ref().is_some_and(|target| self.missing_count(target) == 0)
    }
    /// Returns the partitions that the peer serves on this stream, once it has reported its versions.
    pub fn served_partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.catch_up_target.iter().flat_map(|target| target.keys().copied())
    }
    fn missing_count(&self, heads: &PartitionVersions) -> u64 {
        let missing_in_partition = |(partition, heads): (&PartitionId, &VersionVector)| -> u64 {
            let committed = self.committed_versions.get(partition);
            let expected = heads.iter().filter(|(origin, _)| self.expects_origin(*origin));
            expected
                .map(|(origin, head)| head.saturating_sub(committed.map_or(0, |committed| committed.get(origin))))
                .sum()
        };
        heads.iter().map(missing_in_partition).sum()
    }

    /// Returns the time in monotonic milliseconds by which [`InboxInput::Tick`] must be passed to [`Inbox::step`].
    pub fn next_deadline(&self) -> Option<u64> {
        let retry_ms = match self.stream {
            StreamState::Closed { retry_at_ms } if self.phase == InboxPhase::Pulling => Some(retry_at_ms),
            _ => None,
        };
        let relay_ms = self.sources_down.iter().filter(|(region, _)| !self.relayed_regions.contains(region));
        let relay_ms =
            relay_ms.map(|(_, down_since_ms)| down_since_ms.saturating_add(self.config.relay_after_ms)).min();
        let ack_ms = self.ack_due_ms.filter(|_| self.is_connected());
        [retry_ms, relay_ms, ack_ms].into_iter().flatten().min()
    }

    /// Handles one input and appends the resulting effects.
    pub fn step(&mut self, now: StepTime, input: InboxInput, effects: &mut Vec<InboxEffect>) {
        match input {
            InboxInput::Connected => self.on_connected(effects),
            InboxInput::Disconnected => self.on_disconnected(now),
            InboxInput::Message(message) => self.on_message(now, message, effects),
            InboxInput::Committed(advanced) => self.on_committed(now, advanced, effects),
            InboxInput::ProposalFinished { batch } => self.on_proposal_finished(now, batch, effects),
            InboxInput::SourceUp(region) => self.on_source_up(region),
            InboxInput::SourceDown(region) => self.on_source_down(now, region),
            InboxInput::BootstrapStarted => self.transition(&[InboxPhase::NeedsSnapshot], InboxPhase::Bootstrapping),
            InboxInput::BootstrapFinished => {
                self.transition(&[InboxPhase::NeedsSnapshot, InboxPhase::Bootstrapping], InboxPhase::Pulling)
            }
            InboxInput::Fence => {
                self.close(now, effects);
                self.phase = InboxPhase::Fenced;
            }
            InboxInput::Unfence => self.transition(&[InboxPhase::Fenced], InboxPhase::Pulling),
            InboxInput::Tick => {}
        }
        self.start_relays(now, effects);
        self.open_when_due(now, effects);
        self.acknowledge_when_due(now, effects);
        self.propose(now, effects);
    }

    /// Panics if the state is inconsistent. Tests call it after every step.
    pub fn assert_invariants(&self) {
        self.queues.assert_invariants();
        assert!(
            self.in_flight_batch.is_some() || self.in_flight_sequences.is_empty(),
            "sequences in flight without a batch"
        );
        assert!(self.is_connected() || self.queues.is_empty(), "changes are queued although the stream is closed");
        for ((partition, origin), position) in &self.positions {
            let sequence = self.committed_versions.get(partition).map_or(0, |vector| vector.get(*origin));
            assert_eq!(sequence, position.sequence, "committed versions and positions differ");
        }
    }

    fn transition(&mut self, from: &[InboxPhase], to: InboxPhase) {
        if from.contains(&self.phase) {
            self.phase = to;
        }
    }

    /// Raises a committed position. Returns false if it was that far already.
    fn advance_position(&mut self, partition: PartitionId, origin: Origin, position: AppliedPosition) -> bool {
        let current = self.positions.entry((partition, origin)).or_default();
        if position.sequence <= current.sequence {
            return false;
        }
        *current = position;
        self.committed_versions.entry(partition).or_default().raise(origin, position.sequence);
        true
    }

    fn on_connected(&mut self, effects: &mut Vec<InboxEffect>) {
        if self.stream == StreamState::Opening && self.phase == InboxPhase::Pulling {
            self.stream = StreamState::Open;
            self.relayed_regions.retain(|region| self.sources_down.contains_key(region));
            effects.push(InboxEffect::Send(ReceiverMessage::Partitions(self.config.partitions.clone())));
            self.send_pull(effects);
        }
    }

    /// Restarts the stream from the committed versions.
    fn send_pull(&mut self, effects: &mut Vec<InboxEffect>) {
        self.drop_queued();
        self.unacked.clear();
        self.ack_due_ms = None;
        effects.push(InboxEffect::Send(ReceiverMessage::Pull {
            group: self.config.group,
            receiver: self.config.local_origin,
            durable: self.committed_versions.clone(),
            relay: self.relayed_regions.clone(),
            credit: self.config.window,
        }));
    }

    fn drop_queued(&mut self) {
        self.queues.clear();
        self.credit_owed = 0;
    }

    fn on_disconnected(&mut self, now: StepTime) {
        if !matches!(self.stream, StreamState::Closed { .. }) {
            self.drop_queued();
            self.peer_heads = None;
            self.catch_up_target = None;
            self.stream = StreamState::Closed { retry_at_ms: now.monotonic_ms.saturating_add(self.backoff_ms()) };
            self.attempts = self.attempts.saturating_add(1);
        }
    }

    fn close(&mut self, now: StepTime, effects: &mut Vec<InboxEffect>) {
        if !matches!(self.stream, StreamState::Closed { .. }) {
            effects.push(InboxEffect::Close);
            self.on_disconnected(now);
        }
    }

    fn fail(&mut self, now: StepTime, alarm: LinkAlarm, effects: &mut Vec<InboxEffect>) {
        effects.push(InboxEffect::Alarm(alarm));
        self.close(now, effects);
    }

    /// Returns the delay before the next attempt. It doubles with each attempt. Part of it depends on the link, so that
    /// links do not all reconnect at once.
    fn backoff_ms(&self) -> u64 {
        let delay_ms_max = self.config.reconnect_ms_max;
        let delay_ms = self.config.reconnect_ms_min.saturating_mul(1 << self.attempts.min(16)).min(delay_ms_max).max(1);
        let link = (u32::from(self.config.group.get()), self.config.peer.get(), self.attempts);
        let jitter = crate::Digest::hash(&[&model::codec::encode(&link)]);
        delay_ms / 2 + u64::from(u32::from_le_bytes([jitter.bytes()[0], jitter.bytes()[1], 0, 0])) % (delay_ms / 2 + 1)
    }

    fn open_when_due(&mut self, now: StepTime, effects: &mut Vec<InboxEffect>) {
        let StreamState::Closed { retry_at_ms } = self.stream else { return };
        if self.phase == InboxPhase::Pulling && now.monotonic_ms >= retry_at_ms {
            let node = self.config.peer_nodes[self.attempts as usize % self.config.peer_nodes.len()];
            self.stream = StreamState::Opening;
            effects.push(InboxEffect::Open(node));
        }
    }

    fn on_message(&mut self, now: StepTime, message: SourceMessage, effects: &mut Vec<InboxEffect>) {
        if !self.is_connected() {
            return;
        }
        assert_eq!(self.phase, InboxPhase::Pulling, "a stream is open although the inbox is not pulling");
        match message {
            SourceMessage::Changes(changes) => {
                for change in changes {
                    if let Err(alarm) = self.receive(change) {
                        return self.fail(now, alarm, effects);
                    }
                }
                self.attempts = 0;
                self.return_credit(effects);
            }
            SourceMessage::Heads(heads) => {
                // The peer ends a stream whenever a partition moves, which is no reason to back off.
                self.attempts = 0;
                self.catch_up_target.get_or_insert_with(|| heads.clone());
                let peer_heads = self.peer_heads.get_or_insert_default();
                for (partition, vector) in heads {
                    peer_heads.entry(partition).or_default().join(&vector);
                }
            }
            SourceMessage::Truncated { partition, .. } => {
                self.close(now, effects);
                self.phase = InboxPhase::NeedsSnapshot;
                effects.push(InboxEffect::FetchSnapshot(partition));
            }
        }
    }

    /// Returns whether changes of this origin are expected: the peer's own, relayed ones, and those of this region's
    /// earlier incarnations.
    fn expects_origin(&self, origin: Origin) -> bool {
        let region = origin.region;
        (region == self.config.peer
            || region == self.config.local_origin.region
            || self.relayed_regions.contains(&region))
            && origin != self.config.local_origin
    }

    fn receive(&mut self, change: Change) -> Result<(), LinkAlarm> {
        let origin = change.header.origin;
        let sequence = change.header.sequence;
        let is_requested = self.config.partitions.contains(&change.header.partition);
        if change.validate().is_err() || !self.expects_origin(origin) || !is_requested {
            return Err(LinkAlarm::InvalidChange { origin, sequence });
        }
        let weight = change.weight();
        let key = (change.header.partition, origin);
        let position = self.positions.get(&key).copied().unwrap_or_default();
        match self.queues.push(position, change) {
            Ok(())
                // The peer may overdraw its credit by one change, and no more.
                if self.queues.weight() > self.config.window.saturating_add(crate::change::CHANGE_BYTES_MAX as u64) =>
            {
                Err(LinkAlarm::CreditExceeded)
            }
            Ok(()) => Ok(()),
            Err(PushError::Duplicate) => {
                self.credit_owed += weight;
                Ok(())
            }
            Err(PushError::Gap { expected }) => Err(LinkAlarm::Gap { origin, expected, actual: sequence }),
            Err(PushError::BrokenChain) => Err(LinkAlarm::BrokenChain { origin, sequence }),
        }
    }

    /// Dequeues committed changes, whichever link brought them, and schedules the acknowledgement and the credit.
    fn on_committed(
        &mut self,
        now: StepTime,
        advanced: Vec<(PartitionId, Origin, AppliedPosition)>,
        effects: &mut Vec<InboxEffect>,
    ) {
        let mut has_remote_change = false;
        let mut fork_alarm = None;
        for (partition, origin, position) in advanced {
            if !self.advance_position(partition, origin, position) {
                continue;
            }
            self.unacked.insert(partition);
            has_remote_change |= origin != self.config.local_origin;
            match self.queues.remove_committed(partition, origin, position) {
                Ok(weight) => self.credit_owed += weight,
                Err(sequence) => fork_alarm = Some(LinkAlarm::BrokenChain { origin, sequence }),
            }
        }
        if has_remote_change {
            self.ack_due_ms = Some(now.monotonic_ms);
        } else if !self.unacked.is_empty() && self.ack_due_ms.is_none() {
            self.ack_due_ms = Some(now.monotonic_ms.saturating_add(LOCAL_ACK_DELAY_MS));
        }
        match fork_alarm {
            Some(alarm) => self.fail(now, alarm, effects),
            None => self.return_credit(effects),
        }
    }

    /// Ends the open proposal. If not all of its changes were committed, closes the stream to pull them again.
    fn on_proposal_finished(&mut self, now: StepTime, batch: u64, effects: &mut Vec<InboxEffect>) {
        if self.in_flight_batch != Some(batch) {
            return;
        }
        self.in_flight_batch = None;
        let last_sequences = std::mem::take(&mut self.in_flight_sequences);
        let is_committed = last_sequences.into_iter().all(|(partition, origin, sequence)| {
            self.committed_versions.get(&partition).is_some_and(|vector| vector.get(origin) >= sequence)
        });
        if !is_committed {
            self.fail(now, LinkAlarm::NotCommitted, effects);
        }
    }

    /// Returns credit once a quarter of the window is owed, or when nothing is queued.
    fn return_credit(&mut self, effects: &mut Vec<InboxEffect>) {
        let is_due = self.credit_owed >= self.config.window / 4 || self.queues.is_empty();
        if self.is_connected() && self.credit_owed > 0 && is_due {
            effects.push(InboxEffect::Send(ReceiverMessage::GrantCredit {
                credit: std::mem::take(&mut self.credit_owed),
            }));
        }
    }

    fn acknowledge_when_due(&mut self, now: StepTime, effects: &mut Vec<InboxEffect>) {
        if self.is_connected() && self.ack_due_ms.is_some_and(|due_ms| now.monotonic_ms >= due_ms) {
            self.ack_due_ms = None;
            let advanced = std::mem::take(&mut self.unacked);
            let durable = advanced
                .into_iter()
                .filter_map(|id| self.committed_versions.get(&id).map(|vector| (id, vector.clone())));
            effects.push(InboxEffect::Send(ReceiverMessage::Ack { durable: durable.collect() }));
        }
    }

    fn on_source_down(&mut self, now: StepTime, region: RegionId) {
        if region != self.config.peer && region != self.config.local_origin.region {
            self.sources_down.entry(region).or_insert(now.monotonic_ms);
        }
    }

    /// Keeps the relay until the next pull, because duplicates cost less than a restart of the stream.
    fn on_source_up(&mut self, region: RegionId) {
        self.sources_down.remove(&region);
    }

    /// Asks the peer to relay the changes of third regions whose links have been down for too long. This restarts the
    /// stream: the old one may have filled the window with changes that depend on the relayed ones, and would block
    /// them.
    fn start_relays(&mut self, now: StepTime, effects: &mut Vec<InboxEffect>) {
        let delay_ms = self.config.relay_after_ms;
        let due = |down_since_ms: &u64| now.monotonic_ms >= down_since_ms.saturating_add(delay_ms);
        let due: BTreeSet<RegionId> = self
            .sources_down
            .iter()
            .filter(|(_, down_since_ms)| due(down_since_ms))
            .map(|(region, _)| *region)
            .collect();
        if !due.is_subset(&self.relayed_regions) {
            self.relayed_regions = due;
            if self.is_connected() {
                self.close(now, effects);
                self.attempts = 0;
                self.stream = StreamState::Closed { retry_at_ms: now.monotonic_ms };
            }
        }
    }

    fn propose(&mut self, now: StepTime, effects: &mut Vec<InboxEffect>) {
        if self.in_flight_batch.is_some() || self.phase != InboxPhase::Pulling {
            return;
        }
        let ready = self.queues.next_batch(&self.committed_versions, BATCH_CHANGES_MAX, BATCH_WEIGHT_MAX);
        self.check_clock_skew(now, &ready.changes, effects);
        if !ready.changes.is_empty() {
            assert!(self.is_connected(), "proposing changes of a closed stream");
            assert!(self.in_flight_sequences.is_empty(), "an earlier proposal is still in flight");
            self.last_batch += 1;
            self.in_flight_batch = Some(self.last_batch);
            self.in_flight_sequences = ready.last_sequences;
            effects.push(InboxEffect::Propose { batch: self.last_batch, changes: ready.changes });
        }
    }

    /// Raises an alarm when the peer's clock is ahead. Its changes are still accepted, because holding them back would
    /// not help: their stamps would still win against this region's writes, whereas writes made after applying them get
    /// later stamps.
    fn check_clock_skew(&mut self, now: StepTime, changes: &[Change], effects: &mut Vec<InboxEffect>) {
        let is_ahead = |hlc: Hlc| stamp::is_in_future(hlc, now.wall_ms, self.config.skew_ms_max);
        self.future_stamp = self
            .future_stamp
            .filter(|(hlc, received_ms)| is_ahead(*hlc) && now.monotonic_ms < received_ms + QUARANTINE_MS);
        let headers = changes.iter().map(|change| &change.header);
        let Some(latest) = headers.filter(|header| is_ahead(header.hlc)).max_by_key(|header| header.hlc) else {
            return;
        };
        if self.future_stamp.is_none() {
            let ahead_ms = latest.hlc.wall_ms().saturating_sub(now.wall_ms);
            let origin = latest.origin;
            let sequence = latest.sequence;
            effects.push(InboxEffect::Alarm(LinkAlarm::FutureTimestamp { origin, sequence, ahead_ms }));
        }
        self.future_stamp =
            Some((self.future_stamp.map_or(latest.hlc, |(hlc, _)| hlc.max(latest.hlc)), now.monotonic_ms));
    }
}
