//! Pulls over links that lose, repeat, reorder and break: each change is applied once and after its dependencies.

use crate::world::{PARTITION, RecordEdit, ScriptStep, TENANT, World, any_steps, origin};
use model::{GroupId, NodeId, Origin, PartitionId, VersionVector};
use proptest::prelude::*;
use replication::inbox::{InboxConfig, InboxEffect, InboxInput, LinkAlarm, LinkState, StepTime};
use replication::serve::{DeliveryForm, PullProtocolError, SendStep};
use replication::wire::{ReceiverMessage, SourceMessage};
use replication::{Admission, AppliedPosition, Change, ChangeContent, Digest, Inbox, PullSender, admit, merge};
use std::collections::{BTreeMap, VecDeque};

const GROUP: GroupId = GroupId::new(3);
const WINDOW: u64 = 900;

/// An event at the receiver (region 0) or on its links to regions 1 and 2.
#[derive(Clone, Debug)]
enum LinkEvent {
    /// The source sends as much as it can.
    Send { link: usize },
    /// The next frame arrives.
    Arrive { link: usize },
    /// The next frame arrives twice.
    Duplicate { link: usize },
    /// Two frames are swapped.
    Swap { link: usize },
    /// A frame is lost.
    Lose { link: usize },
    /// The stream breaks.
    Disconnect { link: usize },
    /// The pending proposal is committed, or fails.
    FinishProposal { link: usize, commits: bool },
    /// Time passes.
    Wait { ms: u64 },
}

fn any_events() -> impl Strategy<Value = Vec<LinkEvent>> {
    let link = || 0usize..2;
    let event = prop_oneof![
        5 => link().prop_map(|link| LinkEvent::Send { link }),
        5 => link().prop_map(|link| LinkEvent::Arrive { link }),
        1 => link().prop_map(|link| LinkEvent::Duplicate { link }),
        1 => link().prop_map(|link| LinkEvent::Swap { link }),
        1 => link().prop_map(|link| LinkEvent::Lose { link }),
        1 => link().prop_map(|link| LinkEvent::Disconnect { link }),
        4 => (link(), prop::bool::weighted(0.8)).prop_map(|(link, commits)| LinkEvent::FinishProposal { link, commits }),
        2 => (1u64..3_000).prop_map(|ms| LinkEvent::Wait { ms }),
    ];
    proptest::collection::vec(event, 0..80)
}

struct TestLink {
    peer: usize,
    inbox: Inbox,
    sender: PullSender,
    frames: VecDeque<SourceMessage>,
    proposal: Option<(u64, Vec<Change>)>,
    /// The source is permanently unreachable.
    is_unreachable: bool,
}

/// The receiver: its state machine and one inbox for each source.
struct TestReceiver {
    now: StepTime,
    links: Vec<TestLink>,
    positions: BTreeMap<(PartitionId, Origin), AppliedPosition>,
    applied: Vec<(Origin, u64)>,
    version: VersionVector,
    /// Artificial bug: the state machine applies changes from the inbox without checking them.
    skips_admission: bool,
}

impl TestReceiver {
    fn new(history: &World, unreachable_peer: Option<usize>) -> Self {
        let mut positions = BTreeMap::new();
        // Region 0 has its own changes from the beginning.
        let local_head = history.changes[0].last();
        let local_head =
            local_head.map(|change| AppliedPosition { sequence: change.header.sequence, chain: change.chain });
        positions.extend(local_head.map(|position| ((PARTITION, origin(0)), position)));
        let version = local_head.map(|position| (origin(0), position.sequence)).into_iter().collect();
        let link = |peer: usize| {
            let mut config = InboxConfig::new(
                GROUP,
                [PARTITION].into(),
                origin(0),
                origin(peer).region,
                vec![NodeId::new(1), NodeId::new(2)],
            );
            config.window = WINDOW;
            config.relay_after_ms = 1_000;
            let committed = positions.iter().map(|((partition, origin), position)| (*partition, *origin, *position));
            TestLink {
                peer,
                inbox: Inbox::new(config, committed),
                sender: PullSender::new(origin(peer).region, origin(0).region),
                frames: VecDeque::new(),
                proposal: None,
                is_unreachable: unreachable_peer == Some(peer),
            }
        };
        let links = vec![link(1), link(2)];
        let now = StepTime { wall_ms: 1_000_000, monotonic_ms: 0 };
        let mut receiver = Self { now, links, positions, applied: Vec::new(), version, skips_admission: false };
        receiver.step(0, InboxInput::Tick);
        receiver.step(1, InboxInput::Tick);
        receiver
    }

    fn step(&mut self, link: usize, input: InboxInput) {
        let mut inputs = VecDeque::from([(link, input)]);
        while let Some((link, input)) = inputs.pop_front() {
            let mut effects = Vec::new();
            let test_link = &mut self.links[link];
            test_link.inbox.step(self.now, input, &mut effects);
            test_link.inbox.assert_invariants();
            for effect in effects {
                match effect {
                    InboxEffect::Open(_) if test_link.is_unreachable => {
                        inputs.push_back((link, InboxInput::Disconnected));
                        inputs.push_back((1 - link, InboxInput::SourceDown(origin(test_link.peer).region)));
                    }
                    InboxEffect::Open(_) => {
                        test_link.sender = PullSender::new(origin(test_link.peer).region, origin(0).region);
                        test_link.frames.clear();
                        inputs.push_back((link, InboxInput::Connected));
                        inputs.push_back((1 - link, InboxInput::SourceUp(origin(test_link.peer).region)));
                    }
                    InboxEffect::Close => test_link.frames.clear(),
                    InboxEffect::Send(message) => {
                        drop(test_link.sender.handle_message(message).expect("the message is valid"))
                    }
                    InboxEffect::Propose { batch, changes } => {
                        assert!(test_link.proposal.is_none(), "one proposal at a time");
                        let mut version = self.version.clone();
                        for change in &changes {
                            assert!(
                                version.covers(&change.header.deps),
                                "a change is proposed before its dependencies"
                            );
                            version.raise(change.header.origin, change.header.sequence);
                        }
                        test_link.proposal = Some((batch, changes));
                    }
                    InboxEffect::Alarm(_) => {}
                    InboxEffect::FetchSnapshot(_) => panic!("no snapshot is needed: the source truncates nothing"),
                }
            }
        }
    }

    fn send(&mut self, link: usize, history: &World) {
        let test_link = &mut self.links[link];
        // A source has all changes, including those that it relays.
        let heads: VersionVector =
            (0..3).map(|region| (origin(region), history.changes[region].len() as u64)).collect();
        let heads = BTreeMap::from([(PARTITION, heads)]);
        let read = |_, origin: Origin, sequence: u64| {
            history.changes[usize::from(origin.region.get())].get(sequence as usize - 1).cloned()
        };
        if let SendStep::Changes(changes) = test_link.sender.next_step(&heads, read, |_| DeliveryForm::WithContent) {
            // Splits the changes into small frames.
            test_link.frames.extend(changes.chunks(2).map(|chunk| SourceMessage::Changes(chunk.to_vec())));
        }
    }

    fn finish_proposal(&mut self, link: usize, commits: bool) {
        let Some((batch, changes)) = self.links[link].proposal.take() else { return };
        let mut advanced = Vec::new();
        for change in changes.iter().filter(|_| commits) {
            let key = (PARTITION, change.header.origin);
            let head = self.positions.get(&key).copied().unwrap_or_default();
            match admit(&self.version, head, change, true) {
                Admission::Apply => {}
                _ if self.skips_admission => {}
                _ => continue,
            }
            let position = AppliedPosition { sequence: change.header.sequence, chain: change.chain };
            self.positions.insert(key, position);
            self.version.raise(change.header.origin, change.header.sequence);
            self.applied.push((change.header.origin, change.header.sequence));
            advanced.push((PARTITION, change.header.origin, position));
        }
        for link in 0..2 {
            self.step(link, InboxInput::Committed(advanced.clone()));
        }
        self.step(link, InboxInput::ProposalFinished { batch });
    }

    fn advance_time(&mut self, ms: u64) {
        self.now.monotonic_ms += ms;
        self.now.wall_ms += ms;
        self.step(0, InboxInput::Tick);
        self.step(1, InboxInput::Tick);
    }

    fn handle_event(&mut self, event: &LinkEvent, history: &World) {
        match *event {
            LinkEvent::Send { link } => self.send(link, history),
            LinkEvent::Arrive { link } => {
                if let Some(frame) = self.links[link].frames.pop_front() {
                    self.step(link, InboxInput::Message(frame));
                }
            }
            LinkEvent::Duplicate { link } => {
                if let Some(frame) = self.links[link].frames.pop_front() {
                    self.step(link, InboxInput::Message(frame.clone()));
                    self.step(link, InboxInput::Message(frame));
                }
            }
            LinkEvent::Swap { link } if self.links[link].frames.len() > 1 => self.links[link].frames.swap(0, 1),
            LinkEvent::Swap { .. } => {}
            LinkEvent::Lose { link } => drop(self.links[link].frames.pop_front()),
            LinkEvent::Disconnect { link } => {
                self.links[link].frames.clear();
                self.step(link, InboxInput::Disconnected);
            }
            LinkEvent::FinishProposal { link, commits } => self.finish_proposal(link, commits),
            LinkEvent::Wait { ms } => self.advance_time(ms),
        }
    }

    /// Restores all links. Returns whether every change arrived.
    fn heal(&mut self, history: &World) -> bool {
        let full_version: VersionVector =
            (0..3).map(|region| (origin(region), history.changes[region].len() as u64)).collect();
        // A lost or reordered frame is only noticed when a later one arrives, so every link is restarted.
        for link in 0..2 {
            self.handle_event(&LinkEvent::Disconnect { link }, history);
        }
        for _ in 0..400 {
            for link in 0..2 {
                self.finish_proposal(link, true);
                self.send(link, history);
                while let Some(frame) = self.links[link].frames.pop_front() {
                    self.step(link, InboxInput::Message(frame));
                }
            }
            if self.version == full_version {
                return true;
            }
            self.advance_time(100);
        }
        false
    }
}

fn run_steps(steps: &[ScriptStep]) -> World {
    let mut world = World::new(3, merge);
    world.run(steps);
    world
}

fn has_no_duplicates(receiver: &TestReceiver) -> bool {
    let mut sorted = receiver.applied.clone();
    sorted.sort_unstable();
    sorted.windows(2).all(|pair| pair[0] != pair[1])
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 600, failure_persistence: None, ..ProptestConfig::default() })]

    // Invariant (convergence): Each change is applied once and after its causes, whatever the links do.
    #[test]
    fn changes_apply_once_in_causal_order_despite_faulty_links(
        steps in any_steps(3), events in any_events(), unreachable_peer in proptest::option::of(1usize..3),
    ) {
        let history = run_steps(&steps);
        let mut receiver = TestReceiver::new(&history, unreachable_peer);
        for event in &events {
            receiver.handle_event(event, &history);
        }
        prop_assert!(receiver.heal(&history), "changes are missing: the receiver has only {:?}", receiver.version);
        prop_assert!(has_no_duplicates(&receiver));
        let mut seen: BTreeMap<Origin, u64> = BTreeMap::from([(origin(0), u64::MAX)]);
        for (origin, sequence) in &receiver.applied {
            let last = seen.entry(*origin).or_default();
            prop_assert_eq!(*last + 1, *sequence);
            *last = *sequence;
        }
    }
}

#[test]
fn changes_are_applied_twice_if_sequence_check_is_disabled() {
    use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
    let config = ProptestConfig { cases: 3_000, failure_persistence: None, max_shrink_iters: 0, ..Default::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let result = runner.run(&(any_steps(3), any_events()), |(steps, events)| {
        let history = run_steps(&steps);
        // Both links deliver region 2's changes: the first still relays them after an outage that has ended.
        let mut receiver = TestReceiver::new(&history, None);
        receiver.skips_admission = true;
        receiver.step(0, InboxInput::SourceDown(origin(2).region));
        receiver.advance_time(2_000);
        for event in &events {
            receiver.handle_event(event, &history);
        }
        prop_assert!(has_no_duplicates(&receiver));
        Ok(())
    });
    result.expect_err("two links propose the same change");
}

fn world_with_writes(count: usize) -> World {
    let edits = || vec![RecordEdit::Set(0, 1)];
    let steps: Vec<_> =
        (0..count).map(|_| ScriptStep::Write { region: 1, wall_time: 1, key: 0, edits: edits() }).collect();
    run_steps(&steps)
}

fn connected_inbox() -> (Inbox, StepTime) {
    let config = InboxConfig::new(GROUP, [PARTITION].into(), origin(0), origin(1).region, vec![NodeId::new(1)]);
    let mut inbox = Inbox::new(config, []);
    let now = StepTime { wall_ms: 1_000, monotonic_ms: 1 };
    let mut effects = Vec::new();
    inbox.step(now, InboxInput::Tick, &mut effects);
    assert_eq!(effects, vec![InboxEffect::Open(NodeId::new(1))]);
    inbox.step(now, InboxInput::Connected, &mut effects);
    assert!(matches!(effects[2], InboxEffect::Send(ReceiverMessage::Pull { .. })));
    assert_eq!(inbox.state(), LinkState::Live);
    (inbox, now)
}

fn step_inbox(inbox: &mut Inbox, now: StepTime, input: InboxInput) -> Vec<InboxEffect> {
    let mut effects = Vec::new();
    inbox.step(now, input, &mut effects);
    inbox.assert_invariants();
    effects
}

// Invariant (convergence): A gap in the sequence or a broken hash chain is refused.
#[test]
fn replication_stream_restarts_on_gap_or_broken_hash_chain() {
    let changes = &world_with_writes(3).changes[1];
    let (mut inbox, now) = connected_inbox();
    let effects = step_inbox(&mut inbox, now, InboxInput::Message(SourceMessage::Changes(vec![changes[1].clone()])));
    let alarm = LinkAlarm::Gap { origin: origin(1), expected: 1, actual: 2 };
    assert_eq!(effects, vec![InboxEffect::Alarm(alarm), InboxEffect::Close]);
    let retry_time = StepTime { monotonic_ms: inbox.next_deadline().expect("a new attempt"), ..now };
    assert_eq!(step_inbox(&mut inbox, retry_time, InboxInput::Tick), vec![InboxEffect::Open(NodeId::new(1))]);

    let (mut inbox, now) = connected_inbox();
    let forged = Change { chain: Digest::ZERO, ..changes[0].clone() };
    let effects = step_inbox(&mut inbox, now, InboxInput::Message(SourceMessage::Changes(vec![forged])));
    let alarm = LinkAlarm::BrokenChain { origin: origin(1), sequence: 1 };
    assert_eq!(effects, vec![InboxEffect::Alarm(alarm), InboxEffect::Close]);
}

#[test]
fn replicated_change_with_future_timestamp_is_accepted_with_alarm() {
    let write = |wall| ScriptStep::Write { region: 1, wall_time: wall, key: 0, edits: vec![RecordEdit::Set(0, 1)] };
    let changes = run_steps(&[write(9_000), write(1_000)]).changes[1].clone();
    let (mut inbox, now) = connected_inbox();
    let effects = step_inbox(&mut inbox, now, InboxInput::Message(SourceMessage::Changes(changes.clone())));
    let alarm = LinkAlarm::FutureTimestamp { origin: origin(1), sequence: 2, ahead_ms: 8_000 };
    assert_eq!(effects, vec![InboxEffect::Alarm(alarm), InboxEffect::Propose { batch: 1, changes }]);
    assert_eq!(inbox.state(), LinkState::ClockQuarantine);
    // The quarantine ends once the time of the change has passed.
    let later = StepTime { wall_ms: 8_501, monotonic_ms: 7_501 };
    step_inbox(&mut inbox, later, InboxInput::ProposalFinished { batch: 1 });
    step_inbox(&mut inbox, later, InboxInput::Tick);
    assert_ne!(inbox.state(), LinkState::ClockQuarantine);
}

#[test]
fn replication_resumes_after_quarantine_for_future_timestamp() {
    let write =
        ScriptStep::Write { region: 1, wall_time: 400 * 86_400_000, key: 0, edits: vec![RecordEdit::Set(0, 1)] };
    let (mut inbox, now) = connected_inbox();
    step_inbox(&mut inbox, now, InboxInput::Message(SourceMessage::Changes(run_steps(&[write]).changes[1].clone())));
    step_inbox(&mut inbox, now, InboxInput::ProposalFinished { batch: 1 });
    assert_eq!(inbox.state(), LinkState::ClockQuarantine);
    step_inbox(
        &mut inbox,
        StepTime { wall_ms: now.wall_ms + 30_000, monotonic_ms: now.monotonic_ms + 30_000 },
        InboxInput::Tick,
    );
    assert_ne!(inbox.state(), LinkState::ClockQuarantine);
}

#[test]
fn replicated_change_is_acknowledged_after_commit() {
    let change = world_with_writes(1).changes[1][0].clone();
    let (mut inbox, now) = connected_inbox();
    step_inbox(&mut inbox, now, InboxInput::Message(SourceMessage::Changes(vec![change.clone()])));
    let position = AppliedPosition { sequence: 1, chain: change.chain };
    let effects = step_inbox(&mut inbox, now, InboxInput::Committed(vec![(PARTITION, origin(1), position)]));
    let durable = BTreeMap::from([(PARTITION, [(origin(1), 1)].into_iter().collect())]);
    assert_eq!(
        effects,
        vec![
            InboxEffect::Send(ReceiverMessage::GrantCredit { credit: change.weight() }),
            InboxEffect::Send(ReceiverMessage::Ack { durable })
        ]
    );
    assert!(step_inbox(&mut inbox, now, InboxInput::ProposalFinished { batch: 1 }).is_empty());
}

#[test]
fn replication_lag_is_known_once_peer_reports_its_position() {
    let change = world_with_writes(1).changes[1][0].clone();
    let (mut inbox, now) = connected_inbox();
    assert_eq!((inbox.lag(), inbox.has_caught_up()), (None, false));
    let heads = |sequence| BTreeMap::from([(PARTITION, [(origin(1), sequence)].into_iter().collect())]);
    step_inbox(&mut inbox, now, InboxInput::Message(SourceMessage::Heads(heads(1))));
    assert_eq!((inbox.lag(), inbox.has_caught_up()), (Some(1), false));
    // Later writes of the peer do not postpone the end of catching up.
    step_inbox(&mut inbox, now, InboxInput::Message(SourceMessage::Heads(heads(3))));
    let position = AppliedPosition { sequence: 1, chain: change.chain };
    step_inbox(&mut inbox, now, InboxInput::Committed(vec![(PARTITION, origin(1), position)]));
    assert_eq!((inbox.lag(), inbox.has_caught_up()), (Some(2), true));
    step_inbox(&mut inbox, now, InboxInput::Disconnected);
    assert_eq!((inbox.lag(), inbox.has_caught_up()), (None, false));
}

#[test]
fn replication_fetches_snapshot_when_peer_log_is_truncated() {
    let (mut inbox, now) = connected_inbox();
    let effects = step_inbox(
        &mut inbox,
        now,
        InboxInput::Message(SourceMessage::Truncated { partition: PARTITION, origin: origin(1) }),
    );
    assert_eq!(effects, vec![InboxEffect::Close, InboxEffect::FetchSnapshot(PARTITION)]);
    assert_eq!(inbox.state(), LinkState::NeedsSnapshot);
    step_inbox(&mut inbox, now, InboxInput::BootstrapStarted);
    assert_eq!(inbox.state(), LinkState::Bootstrapping);
    let later = StepTime { monotonic_ms: 10_000, ..now };
    assert_eq!(step_inbox(&mut inbox, later, InboxInput::BootstrapFinished), vec![InboxEffect::Open(NodeId::new(1))]);
}

#[test]
fn replication_does_not_pull_from_fenced_region() {
    let (mut inbox, now) = connected_inbox();
    assert_eq!(step_inbox(&mut inbox, now, InboxInput::Fence), vec![InboxEffect::Close]);
    assert_eq!((inbox.state(), inbox.next_deadline()), (LinkState::Fenced, None));
    let later = StepTime { monotonic_ms: 60_000, ..now };
    assert!(step_inbox(&mut inbox, later, InboxInput::Tick).is_empty());
    assert_eq!(step_inbox(&mut inbox, later, InboxInput::Unfence), vec![InboxEffect::Open(NodeId::new(1))]);
}

#[test]
fn change_content_is_sent_only_to_allowed_regions() {
    let history = world_with_writes(2);
    let heads = BTreeMap::from([(PARTITION, [(origin(1), 2)].into_iter().collect::<VersionVector>())]);
    let pull = ReceiverMessage::Pull {
        group: GROUP,
        receiver: origin(0),
        durable: BTreeMap::new(),
        relay: Default::default(),
        credit: 1_000_000,
    };
    let read_stored = |_, _, sequence: u64| history.changes[1].get(sequence as usize - 1).cloned();
    let mut sender = PullSender::new(origin(1).region, origin(0).region);
    assert_eq!(sender.handle_message(ReceiverMessage::GrantCredit { credit: 1 }), Err(PullProtocolError::MissingPull));
    sender.handle_message(pull.clone()).expect("a pull");
    let delivery_form = |change: &Change| {
        if change.header.tenant == TENANT { DeliveryForm::HeaderOnly } else { DeliveryForm::WithContent }
    };
    let SendStep::Changes(sent) = sender.next_step(&heads, read_stored, delivery_form) else {
        panic!("two changes wait")
    };
    assert_eq!(sent.len(), 2);
    assert!(sent.iter().all(|change| matches!(change.content, ChangeContent::Withheld(_))));
    assert!(sent[0].follows(Digest::ZERO) && sent[1].follows(sent[0].chain));
    assert_eq!(sender.next_step(&heads, read_stored, delivery_form), SendStep::Idle);
    let head = AppliedPosition::default();
    assert_eq!(admit(&VersionVector::new(), head, &sent[0], false), Admission::Apply);
    assert_eq!(admit(&VersionVector::new(), head, &sent[0], true), Admission::ContentMissing);

    // A source that never received the content cannot serve a region that needs it.
    let mut sender = PullSender::new(origin(1).region, origin(0).region);
    sender.handle_message(pull).expect("a pull");
    let read_withheld =
        |partition, origin, sequence| read_stored(partition, origin, sequence).map(Change::without_content);
    assert_eq!(sender.next_step(&heads, read_withheld, |_| DeliveryForm::WithContent), SendStep::Idle);
    // A change that the region has from elsewhere does not block later ones.
    let durable = BTreeMap::from([(PARTITION, [(origin(1), 1)].into_iter().collect())]);
    let mut acked_sender = sender.clone();
    acked_sender.handle_message(ReceiverMessage::Ack { durable }).expect("an acknowledgement");
    let SendStep::Changes(sent) = acked_sender.next_step(&heads, read_stored, |_| DeliveryForm::WithContent) else {
        panic!("one more change waits")
    };
    assert_eq!(sent.iter().map(|change| change.header.sequence).collect::<Vec<_>>(), [2]);
    assert_eq!(
        sender.next_step(&heads, |_, _, _| None, |_| DeliveryForm::WithContent),
        SendStep::Truncated { partition: PARTITION, origin: origin(1) }
    );

    // The region that made the changes and lost them is not kept waiting for their content.
    let mut sender = PullSender::new(origin(0).region, origin(1).region);
    let receiver = model::Origin::new(origin(1).region, 1);
    let version = BTreeMap::new();
    sender
        .handle_message(ReceiverMessage::Pull {
            group: GROUP,
            receiver,
            durable: version,
            relay: Default::default(),
            credit: 1_000,
        })
        .expect("a pull");
    assert_eq!(
        sender.next_step(&heads, read_withheld, |_| DeliveryForm::WithContent),
        SendStep::Truncated { partition: PARTITION, origin: origin(1) }
    );
}

#[test]
fn pull_stream_carries_only_requested_partitions() {
    let history = world_with_writes(1);
    let other_partition = PartitionId::new(PARTITION.get() + 1);
    let heads = BTreeMap::from([(PARTITION, [(origin(1), 1)].into_iter().collect::<VersionVector>())]);
    let read_stored = |_, _, sequence: u64| history.changes[1].get(sequence as usize - 1).cloned();
    for (requested, is_sent) in [(PARTITION, true), (other_partition, false)] {
        let config = InboxConfig::new(GROUP, [requested].into(), origin(0), origin(1).region, vec![NodeId::new(1)]);
        let mut inbox = Inbox::new(config, []);
        let now = StepTime::default();
        let mut sender = PullSender::new(origin(1).region, origin(0).region);
        step_inbox(&mut inbox, now, InboxInput::Tick);
        for effect in step_inbox(&mut inbox, now, InboxInput::Connected) {
            let InboxEffect::Send(message) = effect else { panic!("expected a message, got {effect:?}") };
            sender
                .handle_message(ReceiverMessage::decode(&message.encode()).expect("a message"))
                .expect("partitions, then a pull");
        }
        assert_eq!(
            sender.handle_message(ReceiverMessage::Partitions([PARTITION].into())),
            Err(PullProtocolError::UnexpectedPartitions)
        );
        assert_eq!(sender.next_step(&heads, read_stored, |_| DeliveryForm::WithContent) != SendStep::Idle, is_sent);
        let effects =
            step_inbox(&mut inbox, now, InboxInput::Message(SourceMessage::Changes(history.changes[1].clone())));
        assert_eq!(effects.contains(&InboxEffect::Close), !is_sent);
    }
}

#[test]
fn replication_lag_includes_changes_relayed_from_other_regions() {
    let config = InboxConfig::new(GROUP, [PARTITION].into(), origin(0), origin(1).region, vec![NodeId::new(1)]);
    let mut inbox = Inbox::new(InboxConfig { absent_regions: [origin(2).region].into(), ..config }, []);
    let now = StepTime::default();
    step_inbox(&mut inbox, now, InboxInput::Tick);
    let effects = step_inbox(&mut inbox, now, InboxInput::Connected);
    assert!(
        matches!(&effects[1], InboxEffect::Send(ReceiverMessage::Pull { relay, .. }) if relay.contains(&origin(2).region))
    );
    let heads = BTreeMap::from([(PARTITION, [(origin(2), 4)].into_iter().collect::<VersionVector>())]);
    step_inbox(&mut inbox, now, InboxInput::Message(SourceMessage::Heads(heads)));
    assert_eq!((inbox.has_caught_up(), inbox.lag()), (false, Some(4)));
}

#[test]
fn only_next_replicated_change_in_sequence_is_accepted() {
    let changes = &world_with_writes(3).changes[1];
    let version = VersionVector::new();
    let head = AppliedPosition { sequence: 1, chain: changes[0].chain };
    assert_eq!(admit(&version, head, &changes[1], true), Admission::Apply);
    assert_eq!(admit(&version, head, &changes[0], true), Admission::Duplicate);
    assert_eq!(admit(&version, head, &changes[2], true), Admission::Gap { expected: 2 });
    let forked_head = AppliedPosition { sequence: 1, chain: Digest::ZERO };
    assert_eq!(admit(&version, forked_head, &changes[0], true), Admission::ForkedChain);
    assert_eq!(admit(&version, forked_head, &changes[1], true), Admission::ForkedChain);
    let mut header = changes[1].header.clone();
    header.deps.raise(origin(2), 4);
    let body = changes[1].body().cloned().expect("content");
    let dependent = Change::new(header, body, changes[0].chain);
    assert_eq!(admit(&version, head, &dependent, true), Admission::MissingDeps);
}
