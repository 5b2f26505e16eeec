//! The receiver's side of a pull stream: one inbox per (group, peer region), on the leader of the group.
//!
//! An inbox opens the stream, checks each origin's sequence and chain, holds changes with missing dependencies,
//! proposes changes in causal order, and returns credit for committed ones. It never applies a change and never blocks:
//! its task executes the [`Effect`]s in order and reports events as [`Input`]s.
//!
//! Uncommitted changes can always be pulled again. On any inconsistency the inbox therefore closes the stream and
//! starts over. Start reading at [`Inbox::step`].
//!
//! Invariant: at most one proposal is in flight, its changes are in causal order, and only committed versions are
//! acknowledged to the peer.

mod interface;
mod queue;

pub use interface::{Alarm, Config, Effect, Input, Now, State};

use crate::wire::{Answer, Ask, Vectors};
use crate::{Change, Position, stamp};
use model::{Hlc, Origin, PartitionId, RegionId, VersionVector};
use queue::{Queues, Refusal};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of changes in a proposal.
pub const BATCH_CHANGES_MAX: usize = 512;
/// Weight at which a proposal is complete.
pub const BATCH_WEIGHT: u64 = 1024 * 1024;
/// Number of missing changes above which a link is [`State::Lagging`].
pub const LIVE_LAG_MAX: u64 = 1_000;
/// Maximum delay in milliseconds of acknowledgements for this region's own changes. Others are acknowledged at once.
const OWN_ACK_DELAY_MS: u64 = 500;
/// Milliseconds for which a change from the future counts against the peer's clock, which may have been corrected since.
const QUARANTINE_MS: u64 = 30_000;

/// The connection: `Closed` → `Opening` once the retry is due → `Open` once connected; `Closed` again on any failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stream {
    /// Closed, to be reopened at `retry_at` in monotonic milliseconds.
    Closed {
        retry_at: u64,
    },
    Opening,
    Open,
}

/// The inbox opens a stream and proposes only while `Pulling`. If the peer has truncated changes that are missing here,
/// it goes through `NeedsSnapshot` and `Bootstrapping` (merging the snapshot) back to `Pulling`. `Fenced` is entered
/// from any phase by [`Input::Fence`], and left by [`Input::Unfence`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Pulling,
    NeedsSnapshot,
    Bootstrapping,
    Fenced,
}

/// The state machine of one link.
#[derive(Clone, Debug)]
pub struct Inbox {
    config: Config,
    phase: Phase,
    stream: Stream,
    /// Disconnections since changes last arrived. Determines the backoff, and which of the peer's nodes is tried next.
    attempts: u32,
    /// The committed positions; `vectors` has the same sequences as version vectors.
    positions: BTreeMap<(PartitionId, Origin), Position>,
    vectors: Vectors,
    /// The peer's latest versions, once received on this stream.
    heads: Option<Vectors>,
    /// The first versions received on this stream.
    goal: Option<Vectors>,
    queues: Queues,
    last_batch: u64,
    /// The number of the open proposal; `in_flight_until` has the last sequences that it must commit.
    in_flight: Option<u64>,
    in_flight_until: Vec<(PartitionId, Origin, u64)>,
    /// The weight (roughly bytes) of committed and duplicate changes that is not yet returned to the peer as credit.
    credit_owed: u64,
    /// The partitions that have advanced since the last acknowledgement; the next one is due at `ack_at`.
    unacked: BTreeSet<PartitionId>,
    ack_at: Option<u64>,
    /// The third regions whose links are down, and since when; `relay` has those whose changes the peer must relay.
    sources_down: BTreeMap<RegionId, u64>,
    relay: BTreeSet<RegionId>,
    /// The latest future time stamp from the peer, with the monotonic time at which the last such change came.
    ahead: Option<(Hlc, u64)>,
}

impl Inbox {
    /// Creates an inbox with the committed positions. It opens its stream at the first step.
    pub fn new(config: Config, committed: impl IntoIterator<Item = (PartitionId, Origin, Position)>) -> Self {
        assert!(!config.nodes.is_empty(), "the peer region must have at least one node");
        let relay = config.absent.clone();
        let mut inbox = Self {
            config,
            phase: Phase::Pulling,
            stream: Stream::Closed { retry_at: 0 },
            attempts: 0,
            positions: BTreeMap::new(),
            vectors: Vectors::new(),
            heads: None,
            goal: None,
            queues: Queues::default(),
            last_batch: 0,
            in_flight: None,
            in_flight_until: Vec::new(),
            credit_owed: 0,
            unacked: BTreeSet::new(),
            ack_at: None,
            sources_down: relay.iter().map(|region| (*region, 0)).collect(),
            relay,
            ahead: None,
        };
        for (partition, origin, position) in committed {
            inbox.advance(partition, origin, position);
        }
        inbox
    }

    pub fn state(&self) -> State {
        match self.phase {
            Phase::Fenced => State::Fenced,
            Phase::NeedsSnapshot => State::NeedsSnapshot,
            Phase::Bootstrapping => State::Bootstrapping,
            Phase::Pulling if self.ahead.is_some() => State::ClockQuarantine,
            Phase::Pulling if self.is_connected() && self.lag().unwrap_or(0) <= LIVE_LAG_MAX => State::Live,
            Phase::Pulling => State::Lagging,
        }
    }
    pub fn is_connected(&self) -> bool {
        self.stream == Stream::Open
    }
    /// Returns the number of the peer's changes that are not committed here; `None` until it reports its versions.
    pub fn lag(&self) -> Option<u64> {
        self.heads.as_ref().map(|heads| self.missing(heads))
    }
    /// Returns whether everything that the peer had when the stream started is committed here.
    pub fn has_caught_up(&self) -> bool {
        self.goal.as_ref().is_some_and(|goal| self.missing(goal) == 0)
    }
    /// Returns the partitions that the peer serves on this stream, once it has reported its versions.
    pub fn served(&self) -> impl Iterator<Item = PartitionId> {
        self.goal.iter().flat_map(|goal| goal.keys().copied())
    }
    fn missing(&self, heads: &Vectors) -> u64 {
        let missing = |(partition, heads): (&PartitionId, &VersionVector)| -> u64 {
            let have = self.vectors.get(partition);
            let wanted = heads.iter().filter(|(origin, _)| self.wants(*origin));
            wanted.map(|(origin, head)| head.saturating_sub(have.map_or(0, |have| have.get(origin)))).sum()
        };
        heads.iter().map(missing).sum()
    }

    /// Returns the time in monotonic milliseconds by which [`Input::Tick`] must be passed to [`Inbox::step`].
    pub fn next_deadline(&self) -> Option<u64> {
        let retry = match self.stream {
            Stream::Closed { retry_at } if self.phase == Phase::Pulling => Some(retry_at),
            _ => None,
        };
        let relay = self.sources_down.iter().filter(|(region, _)| !self.relay.contains(region));
        let relay = relay.map(|(_, since)| since.saturating_add(self.config.relay_after_ms)).min();
        let ack = self.ack_at.filter(|_| self.is_connected());
        [retry, relay, ack].into_iter().flatten().min()
    }

    /// Handles one input and appends the resulting effects.
    pub fn step(&mut self, now: Now, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Connected => self.connected(effects),
            Input::Disconnected => self.disconnected(now),
            Input::Answer(answer) => self.on_answer(now, answer, effects),
            Input::Committed(moved) => self.committed(now, moved, effects),
            Input::Settled { batch } => self.settled(now, batch, effects),
            Input::SourceUp(region) => self.source_up(region),
            Input::SourceDown(region) => self.source_down(now, region),
            Input::BootstrapBegan => self.transition(&[Phase::NeedsSnapshot], Phase::Bootstrapping),
            Input::BootstrapEnded => self.transition(&[Phase::NeedsSnapshot, Phase::Bootstrapping], Phase::Pulling),
            Input::Fence => {
                self.close(now, effects);
                self.phase = Phase::Fenced;
            }
            Input::Unfence => self.transition(&[Phase::Fenced], Phase::Pulling),
            Input::Tick => {}
        }
        self.start_relays(now, effects);
        self.open_when_due(now, effects);
        self.acknowledge_when_due(now, effects);
        self.propose(now, effects);
    }

    /// Panics if the state is inconsistent. Tests call it after every step.
    pub fn check(&self) {
        self.queues.check();
        assert!(self.in_flight.is_some() || self.in_flight_until.is_empty(), "sequences in flight without a batch");
        assert!(self.is_connected() || self.queues.is_empty(), "changes are queued although the stream is closed");
        for ((partition, origin), position) in &self.positions {
            let known = self.vectors.get(partition).map_or(0, |vector| vector.get(*origin));
            assert_eq!(known, position.sequence, "committed versions and positions differ");
        }
    }

    fn transition(&mut self, from: &[Phase], to: Phase) {
        if from.contains(&self.phase) {
            self.phase = to;
        }
    }

    /// Raises a committed position. Returns false if it was that far already.
    fn advance(&mut self, partition: PartitionId, origin: Origin, position: Position) -> bool {
        let known = self.positions.entry((partition, origin)).or_default();
        if position.sequence <= known.sequence {
            return false;
        }
        *known = position;
        self.vectors.entry(partition).or_default().raise(origin, position.sequence);
        true
    }

    fn connected(&mut self, effects: &mut Vec<Effect>) {
        if self.stream == Stream::Opening && self.phase == Phase::Pulling {
            self.stream = Stream::Open;
            self.relay.retain(|region| self.sources_down.contains_key(region));
            effects.push(Effect::Send(Ask::Partitions(self.config.partitions.clone())));
            self.pull(effects);
        }
    }

    /// Restarts the stream from the committed versions.
    fn pull(&mut self, effects: &mut Vec<Effect>) {
        self.drop_queued();
        self.unacked.clear();
        self.ack_at = None;
        effects.push(Effect::Send(Ask::Pull {
            group: self.config.group,
            receiver: self.config.home,
            have: self.vectors.clone(),
            relay: self.relay.clone(),
            credit: self.config.window,
        }));
    }

    fn drop_queued(&mut self) {
        self.queues.clear();
        self.credit_owed = 0;
    }

    fn disconnected(&mut self, now: Now) {
        if !matches!(self.stream, Stream::Closed { .. }) {
            self.drop_queued();
            self.heads = None;
            self.goal = None;
            self.stream = Stream::Closed { retry_at: now.monotonic_ms.saturating_add(self.backoff_ms()) };
            self.attempts = self.attempts.saturating_add(1);
        }
    }

    fn close(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if !matches!(self.stream, Stream::Closed { .. }) {
            effects.push(Effect::Close);
            self.disconnected(now);
        }
    }

    fn fail(&mut self, now: Now, alarm: Alarm, effects: &mut Vec<Effect>) {
        effects.push(Effect::Alarm(alarm));
        self.close(now, effects);
    }

    /// Returns the delay before the next attempt. It doubles with each attempt. Part of it depends on the link, so that
    /// links do not all reconnect at once.
    fn backoff_ms(&self) -> u64 {
        let longest = self.config.reconnect_ms_max;
        let wait = self.config.reconnect_ms_min.saturating_mul(1 << self.attempts.min(16)).min(longest).max(1);
        let link = (u32::from(self.config.group.get()), self.config.peer.get(), self.attempts);
        let jitter = crate::Digest::of(&[&model::codec::encode(&link)]);
        wait / 2 + u64::from(u32::from_le_bytes([jitter.bytes()[0], jitter.bytes()[1], 0, 0])) % (wait / 2 + 1)
    }

    fn open_when_due(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Stream::Closed { retry_at } = self.stream else { return };
        if self.phase == Phase::Pulling && now.monotonic_ms >= retry_at {
            let node = self.config.nodes[self.attempts as usize % self.config.nodes.len()];
            self.stream = Stream::Opening;
            effects.push(Effect::Open(node));
        }
    }

    fn on_answer(&mut self, now: Now, answer: Answer, effects: &mut Vec<Effect>) {
        if !self.is_connected() {
            return;
        }
        match answer {
            Answer::Changes(changes) => {
                for change in changes {
                    if let Err(alarm) = self.receive(change) {
                        return self.fail(now, alarm, effects);
                    }
                }
                self.attempts = 0;
                self.give_credit(effects);
            }
            Answer::Heads(heads) => {
                // The peer ends a stream whenever a partition moves, which is no reason to back off.
                self.attempts = 0;
                self.goal.get_or_insert_with(|| heads.clone());
                let known = self.heads.get_or_insert_default();
                for (partition, vector) in heads {
                    known.entry(partition).or_default().join(&vector);
                }
            }
            Answer::Truncated { partition, .. } => {
                self.close(now, effects);
                self.phase = Phase::NeedsSnapshot;
                effects.push(Effect::FetchSnapshot(partition));
            }
        }
    }

    /// Returns whether changes of this origin are expected: the peer's own, relayed ones, and those of this region's
    /// earlier incarnations.
    fn wants(&self, origin: Origin) -> bool {
        let region = origin.region;
        (region == self.config.peer || region == self.config.home.region || self.relay.contains(&region))
            && origin != self.config.home
    }

    fn receive(&mut self, change: Change) -> Result<(), Alarm> {
        let origin = change.header.origin;
        let sequence = change.header.sequence;
        let is_named = self.config.partitions.contains(&change.header.partition);
        if change.check().is_err() || !self.wants(origin) || !is_named {
            return Err(Alarm::BadChange { origin, sequence });
        }
        let weight = change.weight();
        let key = (change.header.partition, origin);
        let position = self.positions.get(&key).copied().unwrap_or_default();
        match self.queues.push(position, change) {
            Ok(())
                // The peer may overdraw its credit by one change, and no more.
                if self.queues.weight() > self.config.window.saturating_add(crate::change::CHANGE_BYTES_MAX as u64) =>
            {
                Err(Alarm::CreditExceeded)
            }
            Ok(()) => Ok(()),
            Err(Refusal::Duplicate) => {
                self.credit_owed += weight;
                Ok(())
            }
            Err(Refusal::Hole { expected }) => Err(Alarm::Hole { origin, expected, found: sequence }),
            Err(Refusal::BrokenChain) => Err(Alarm::BrokenChain { origin, sequence }),
        }
    }

    /// Dequeues committed changes, whichever link brought them, and schedules the acknowledgement and the credit.
    fn committed(&mut self, now: Now, moved: Vec<(PartitionId, Origin, Position)>, effects: &mut Vec<Effect>) {
        let mut foreign = false;
        let mut forked = None;
        for (partition, origin, position) in moved {
            if !self.advance(partition, origin, position) {
                continue;
            }
            self.unacked.insert(partition);
            foreign |= origin != self.config.home;
            match self.queues.release(partition, origin, position) {
                Ok(weight) => self.credit_owed += weight,
                Err(sequence) => forked = Some(Alarm::BrokenChain { origin, sequence }),
            }
        }
        if foreign {
            self.ack_at = Some(now.monotonic_ms);
        } else if !self.unacked.is_empty() && self.ack_at.is_none() {
            self.ack_at = Some(now.monotonic_ms.saturating_add(OWN_ACK_DELAY_MS));
        }
        match forked {
            Some(alarm) => self.fail(now, alarm, effects),
            None => self.give_credit(effects),
        }
    }

    /// Ends the open proposal. If not all of its changes were committed, closes the stream to pull them again.
    fn settled(&mut self, now: Now, batch: u64, effects: &mut Vec<Effect>) {
        if self.in_flight != Some(batch) {
            return;
        }
        self.in_flight = None;
        let until = std::mem::take(&mut self.in_flight_until);
        let committed = until.into_iter().all(|(partition, origin, sequence)| {
            self.vectors.get(&partition).is_some_and(|vector| vector.get(origin) >= sequence)
        });
        if !committed {
            self.fail(now, Alarm::NotCommitted, effects);
        }
    }

    /// Returns credit once a quarter of the window is owed, or when nothing is queued.
    fn give_credit(&mut self, effects: &mut Vec<Effect>) {
        let enough = self.credit_owed >= self.config.window / 4 || self.queues.is_empty();
        if self.is_connected() && self.credit_owed > 0 && enough {
            effects.push(Effect::Send(Ask::Grant { credit: std::mem::take(&mut self.credit_owed) }));
        }
    }

    fn acknowledge_when_due(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.is_connected() && self.ack_at.is_some_and(|at| now.monotonic_ms >= at) {
            self.ack_at = None;
            let moved = std::mem::take(&mut self.unacked);
            let durable = moved.into_iter().filter_map(|id| self.vectors.get(&id).map(|vector| (id, vector.clone())));
            effects.push(Effect::Send(Ask::Ack { durable: durable.collect() }));
        }
    }

    fn source_down(&mut self, now: Now, region: RegionId) {
        if region != self.config.peer && region != self.config.home.region {
            self.sources_down.entry(region).or_insert(now.monotonic_ms);
        }
    }

    /// Keeps the relay until the next pull, because duplicates cost less than a restart of the stream.
    fn source_up(&mut self, region: RegionId) {
        self.sources_down.remove(&region);
    }

    /// Asks the peer to relay the changes of third regions whose links have been down for too long. This restarts the
    /// stream: the old one may have filled the window with changes that depend on the relayed ones, and would block
    /// them.
    fn start_relays(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let after = self.config.relay_after_ms;
        let due = |since: &u64| now.monotonic_ms >= since.saturating_add(after);
        let due: BTreeSet<RegionId> =
            self.sources_down.iter().filter(|(_, since)| due(since)).map(|(region, _)| *region).collect();
        if !due.is_subset(&self.relay) {
            self.relay = due;
            if self.is_connected() {
                self.close(now, effects);
                self.attempts = 0;
                self.stream = Stream::Closed { retry_at: now.monotonic_ms };
            }
        }
    }

    fn propose(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.in_flight.is_some() || self.phase != Phase::Pulling {
            return;
        }
        let ready = self.queues.ready(&self.vectors, BATCH_CHANGES_MAX, BATCH_WEIGHT);
        self.check_clock_skew(now, &ready.changes, effects);
        if !ready.changes.is_empty() {
            self.last_batch += 1;
            self.in_flight = Some(self.last_batch);
            self.in_flight_until = ready.until;
            effects.push(Effect::Propose { batch: self.last_batch, changes: ready.changes });
        }
    }

    /// Raises an alarm when the peer's clock is ahead. Its changes are still accepted, because holding them back would
    /// not help: their stamps would still win against this region's writes, whereas writes made after applying them get
    /// later stamps.
    fn check_clock_skew(&mut self, now: Now, changes: &[Change], effects: &mut Vec<Effect>) {
        let is_ahead = |hlc: Hlc| stamp::is_from_the_future(hlc, now.wall_ms, self.config.skew_ms_max);
        self.ahead = self.ahead.filter(|(hlc, came)| is_ahead(*hlc) && now.monotonic_ms < came + QUARANTINE_MS);
        let headers = changes.iter().map(|change| &change.header);
        let Some(latest) = headers.filter(|header| is_ahead(header.hlc)).max_by_key(|header| header.hlc) else {
            return;
        };
        if self.ahead.is_none() {
            let ahead_ms = latest.hlc.wall_ms().saturating_sub(now.wall_ms);
            let origin = latest.origin;
            let sequence = latest.sequence;
            effects.push(Effect::Alarm(Alarm::FromTheFuture { origin, sequence, ahead_ms }));
        }
        self.ahead = Some((self.ahead.map_or(latest.hlc, |(hlc, _)| hlc.max(latest.hlc)), now.monotonic_ms));
    }
}
