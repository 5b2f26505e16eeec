//! Drives one shard of the detector: reads the events of this region, in order, and stores the resulting alerts.
//!
//! The rows of its leased task contain the position in each stream and the state of the correlations. They are stored
//! atomically with the alerts. The next leaseholder continues after the last report, and reads unreported events again.
//! Each event therefore counts once, even if nodes fail. A report is one such write, and an effect is a new, extended
//! or superseded alert. `rollouts` decides which rules are active, `late` reprocesses late events, and `segments` packs
//! the detector's state into rows. `certainly` retries a command until it is stored.

use super::examples::{self, ExamplePublisher, Examples, WOULD_RAISE};
use super::gauge::Gauges;
use super::probed::is_of_probe;
use super::record::{alert_transaction, effect_transaction, match_transaction};
use super::replay::Replay;
use super::reprocess::Reprocessor;
use super::rollout::Rollouts;
use super::rollout::change::Kind;
use super::rollout::memo::{MEMO, Memo, abridged};
use super::rollout::part::Promotion;
use super::segments::{LOOSE, SEGMENT, Segments};
use super::status::{STATUS, Status, StatusPublisher};
use crate::ingest::event_log::Taken;
use crate::ingest::follower::{Followed, Follower};
use crate::ingest::streams::{self, Turn};
use crate::rules::snapshot::RuleSnapshot;
use async_trait::async_trait;
use detection::SemanticHash;
use detection::engine::{Detector, Effect, Input, Options, coverage_degraded};
use detection::rollout::RolloutLimits;
use detection::rules::{Assignments, OTHER_TENANTS, RuleSet};
use machine::command::{Command, Row};
use machine::compat::since;
use machine::control::platform;
use machine::draft::AuditDraft;
use model::codec::{decode, encode};
use pipeline::transform::enrich::Addresses;
use replica::Node;
use replica::audit_log::record::draft;
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask, certainly};
use replica::world::World;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// The interval at which progress is stored if there are no alerts.
const REPORT_EVERY_MS: u64 = 1_000;
/// The number of matches after which progress is stored earlier. A report in several parts is written twice, and its
/// last part holds up the commands of clients.
const REPORT_MATCHES: u64 = 256;
/// The maximum interval between two time steps of the detector.
const TICK: Duration = Duration::from_secs(1);
/// The time for which new events are gathered, since looking at the streams costs more than evaluating a few events.
const GATHER: Duration = Duration::from_millis(25);

/// The row with the positions in the streams.
const CURSOR: &[u8] = b"c";
/// The key prefix of the records with operators' requests to promote rules.
pub(crate) const PROMOTION_PREFIX: &str = "charge/";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Cursor {
    /// The next sequence number of each stream.
    next: BTreeMap<String, u64>,
}

pub fn task_of(shard: u16) -> String {
    format!("detect/{shard}")
}

/// Returns the next position of a shard in each stream.
pub(crate) fn positions_of(node: &Node, shard: u16) -> io::Result<BTreeMap<String, u64>> {
    let row = node.home().machine.task_rows(&task_of(shard), CURSOR)?.pop();
    Ok(row.and_then(|(_, row)| decode::<Cursor>(&row).ok()).unwrap_or_default().next)
}

/// Returns the lowest position in a stream that some shard of the region has not read yet.
pub fn next_of_all(node: &Node, stream: &str) -> io::Result<u64> {
    let next = |shard| Ok(positions_of(node, shard)?.get(stream).copied().unwrap_or(0));
    (0..node.cluster().detection_shards).map(next).try_fold(u64::MAX, |all, next: io::Result<u64>| Ok(all.min(next?)))
}

pub(crate) fn status_of(node: &Node, shard: u16) -> io::Result<Option<Status>> {
    let row = node.home().machine.task_rows(&task_of(shard), STATUS)?.pop();
    Ok(row.and_then(|(_, row)| Status::read(&row)))
}

/// Returns examples of the alerts that a shard's rules in shadow would have raised.
pub fn would_raise(node: &Node, shard: u16) -> io::Result<Examples> {
    let row = node.home().machine.task_rows(&task_of(shard), WOULD_RAISE)?.pop();
    Ok(row.map(|(_, row)| examples::read(&row)).unwrap_or_default())
}

pub struct Shard {
    pub number: u16,
    /// The number of shards.
    pub of: u16,
    /// The current rules of all shards.
    pub rules: watch::Receiver<RuleSnapshot>,
    pub limits: RolloutLimits,
    /// The list that locates addresses, if one is configured.
    pub addresses: Option<Arc<Addresses>>,
}

#[async_trait]
impl LeasedTask for Shard {
    // For the forecasts of new rules.
    fn needs_archive(&self) -> bool {
        true
    }

    fn task(&self) -> String {
        task_of(self.number)
    }

    fn runtime<'a>(&self, world: &'a World) -> Option<&'a Handle> {
        Some(&world.detection)
    }

    async fn work(&self, lease: LeaseHandle) -> LeaseLost {
        let Err(lost) = Runner::run(lease, self).await;
        lost
    }
}

impl Shard {
    /// Returns the shard's part of a rule set.
    fn own(&self, rules: &RuleSet, has_match_records: bool) -> Arc<RuleSet> {
        let own = rules.shard(u32::from(self.number), u32::from(self.of));
        Arc::new(if has_match_records { own.across_regions() } else { own })
    }
}

/// The result of reading one batch of every stream.
#[derive(Default)]
struct Round {
    count: usize,
    /// Whether more events may be waiting.
    has_more: bool,
    /// The gaps in audit logs: the log, and the first and the last missing entry.
    gaps: Vec<(String, u64, u64)>,
}

/// The state of a shard while this node holds its lease.
struct Runner {
    lease: LeaseHandle,
    addresses: Option<Arc<Addresses>>,
    follower: Follower,
    detector: Detector,
    segments: Segments,
    cursor: Cursor,
    rollouts: Rollouts,
    /// The memo as it is stored.
    memo: Option<Memo>,
    late: Reprocessor,
    replay: Replay,
    gauges: Gauges,
    publisher: StatusPublisher,
    examples: ExamplePublisher,
    /// The identity of the rules of all shards.
    known: SemanticHash,
    /// Whether the rules are those for several regions.
    has_match_records: bool,
    /// The time of receipt up to which everything has been read.
    read_ms: u64,
    reported_ms: u64,
    reported_matches: u64,
    /// Whether there is something for the next report to store.
    is_dirty: bool,
}

impl Runner {
    /// Restores the state of the last report. Also returns the shard's share of the rules.
    async fn restore(
        mut lease: LeaseHandle,
        shard: &Shard,
        snapshot: &RuleSnapshot,
    ) -> Result<(Self, Arc<RuleSet>), LeaseLost> {
        let has_match_records = streams::has_match_records(&lease.node);
        let (all, share) = (&*snapshot.rules, |rules: &RuleSet| shard.own(rules, has_match_records));
        let memo: Option<Memo> = lease.stored(MEMO).await.pop().and_then(|(_, row)| decode(&row).ok());
        let (own, earlier) =
            (share(all), if let Some(memo) = &memo { memo.active(snapshot, share).await } else { None });
        let mut rollouts = Rollouts::new(earlier.unwrap_or_else(|| Arc::clone(&own)), shard.limits.clone());
        rollouts.version = memo.as_ref().map_or(0, |memo| memo.version);
        let (detector, segments, cursor) = restore(&mut lease, rollouts.active()).await?;
        let (late, unreadable) = Reprocessor::restore(&lease).await;
        if unreadable > 0 {
            lease.degraded(format!("{unreadable} spans of late events cannot be read")).await;
        }
        let replay = Replay::restore(&lease, !cursor.next.is_empty()).await;
        let gauges = Gauges::new(Arc::clone(&lease.node), shard.number);
        let mut runner = Self {
            memo: memo.clone(),
            follower: Follower::new(Arc::clone(&lease.node)),
            lease,
            addresses: shard.addresses.clone(),
            detector,
            segments,
            cursor,
            rollouts,
            late,
            replay,
            gauges,
            publisher: StatusPublisher::default(),
            examples: ExamplePublisher::default(),
            known: all.identity(),
            has_match_records,
            read_ms: 0,
            reported_ms: 0,
            reported_matches: 0,
            is_dirty: false,
        };
        runner.propose(runner.lease.node.world.clock.wall_ms(), &own, snapshot);
        if let Some(memo) = memo {
            if !memo.held.is_empty() {
                runner.rollouts.resume(&memo.held);
            }
            runner.record_disabled_for(&memo.disabled, &memo.assignments, runner.detector.rules()).await;
            // Files may have changed while the nodes were down, or differ between them.
            if snapshot.stored.is_none() && memo.known != runner.known {
                let draft =
                    draft(&runner.lease.node, audit::Action::ConfigUpdate, format!("rules/{}", runner.lease.task()));
                certainly(&runner.lease.node, &Command::Audit(draft)).await;
                runner.record_disabled(&memo.detecting - &(&all.detecting() | &own.detecting())).await;
            }
        }
        Ok((runner, own))
    }

    fn propose(&mut self, now_ms: u64, own: &Arc<RuleSet>, snapshot: &RuleSnapshot) {
        if let Some(stored) = &snapshot.stored {
            self.rollouts.limits = stored.limits.clone();
            self.rollouts.begin_with(own);
        }
        self.rollouts.propose(now_ms, Arc::clone(own), snapshot.forecast.as_deref());
        self.rollouts.version = snapshot.version();
        self.publisher.invalidate();
    }

    /// Returns the row of the memo if that has changed.
    fn take_memo(&mut self) -> Option<Row> {
        let (version, held, known) = (self.rollouts.version, self.rollouts.held_back(), self.known);
        if self.memo.as_ref().is_some_and(|old| (old.version, &old.held, old.known) == (version, &held, known)) {
            return None;
        }
        let (detecting, disabled) = (self.rollouts.active().detecting(), self.rollouts.active().disabled());
        let assignments = self.rollouts.active().assignments();
        let memo = self.memo.insert(Memo { version, held, known, detecting, disabled, assignments });
        Some((MEMO.to_vec(), Some(encode(memo))))
    }

    /// Continues after the last report until the lease is lost. Each iteration reads events, advances the time once per
    /// [`TICK`], stores a report if one is due, and applies changed rules.
    async fn run(lease: LeaseHandle, shard: &Shard) -> Result<std::convert::Infallible, LeaseLost> {
        let mut rules = shard.rules.clone();
        // `all` are the rules that the node has loaded, and `own` is this shard's share of them.
        let first = rules.borrow_and_update().clone();
        let (mut runner, mut own) = Self::restore(lease, shard, &first).await?;
        let mut all = first.rules;
        let mut ticked_ms = 0;
        let mut effects = Vec::new();
        loop {
            // A second region has joined, or only one is left. During a trial, its match records would be missed.
            if runner.has_match_records != streams::has_match_records(&runner.lease.node) {
                runner.has_match_records = !runner.has_match_records;
                own = shard.own(&all, runner.has_match_records);
                runner.rollouts.replace(Arc::clone(&own), &mut runner.detector);
                runner.publisher.invalidate();
            }
            runner.name_numbers();
            let Round { count, has_more, gaps } = runner.read(&mut effects);
            // All shards read the same logs, so only one reports gaps.
            if shard.number == 0 {
                runner.record_gaps(gaps).await;
            }
            let now_ms = runner.lease.node.world.clock.wall_ms();
            if now_ms >= ticked_ms + TICK.as_millis() as u64 {
                ticked_ms = now_ms;
                runner.detector.step(runner.read_ms, Input::Tick, &mut effects);
                runner.rollouts.tick(now_ms, runner.read_ms);
                runner.promote(now_ms);
                runner.gauges.update(runner.detector.counts(), runner.late.waiting(), runner.rollouts.phase());
                runner.publish_status(now_ms);
            }
            runner.rollouts.observe(now_ms, count, &effects);
            runner.collect_reprocessed(now_ms, &mut effects).await;
            // Alerts are stored at once; mere progress only after an interval, or after many matches.
            let is_due = runner.is_dirty && now_ms >= runner.reported_ms + REPORT_EVERY_MS;
            let has_many_matches = runner.detector.counts().matches >= runner.reported_matches + REPORT_MATCHES;
            if !effects.is_empty() || is_due || has_many_matches {
                runner.report(now_ms, &mut effects).await?;
            }
            if rules.has_changed().unwrap_or(false) {
                let snapshot = rules.borrow_and_update().clone();
                // A forecast arrives together with its rules, which may be known already.
                if !Arc::ptr_eq(&snapshot.rules, &all) {
                    runner.known = snapshot.rules.identity();
                    own = shard.own(&snapshot.rules, runner.has_match_records);
                    all = Arc::clone(&snapshot.rules);
                }
                runner.propose(now_ms, &own, &snapshot);
            }
            runner.change_rules(now_ms, &mut effects).await?;
            let (addresses, active) = (runner.addresses.clone(), runner.rollouts.active());
            runner.late.start_next(&runner.lease.node, addresses, active, &runner.cursor.next);
            if has_more {
                tokio::task::yield_now().await;
                continue;
            }
            if count == 0 {
                runner.wait().await;
            }
            runner.follower.gather(GATHER).await;
        }
    }

    /// Lets the detectors name telephone numbers once all nodes can decode them.
    fn name_numbers(&mut self) {
        let is_on = self.lease.node.edition() >= since::REGISTERS;
        self.detector.name_numbers(is_on);
        self.rollouts.name_numbers(is_on);
    }

    /// Passes operators' requests for promotion to the rollout.
    fn promote(&mut self, now_ms: u64) {
        if self.rollouts.has_shadow() {
            match self.lease.node.json_records::<Promotion>(platform::POLICIES, PROMOTION_PREFIX) {
                Ok(promotions) => {
                    let promotions: Vec<Promotion> = promotions.into_iter().map(|(_, _, one)| one).collect();
                    self.rollouts.promote(now_ms, &promotions);
                }
                Err(error) => tracing::warn!(?error, "requests to promote rules cannot be read"),
            }
        }
    }

    /// Updates the shard's status and examples if they have changed.
    fn publish_status(&mut self, now_ms: u64) {
        if self.publisher.is_due(now_ms) {
            let on_trial = self.rollouts.secondary().into_iter().flat_map(Detector::shadows);
            let on_trial = on_trial.filter(|(rule, _)| self.rollouts.is_in_shadow(rule));
            self.is_dirty |= self.examples.update(self.detector.shadows().iter().chain(on_trial));
            let (known, late_spans) = (Some(self.known), self.late.waiting() as u64);
            let status = Status { known, late_spans, ..self.rollouts.status(now_ms) };
            self.is_dirty |= self.publisher.update(now_ms, status.with_counts(&self.detector));
        }
    }

    /// Adds the effects of a reprocessed span of late events, if one has finished.
    async fn collect_reprocessed(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        let Some(result) = self.late.take_result().await else { return };
        match result {
            Ok(found) => effects.extend(found),
            // The span was not evaluated: the detector records its late events as a loss.
            Err((rule, events)) => self.detector.unseen(now_ms, &rule, events, effects),
        }
        self.is_dirty = true;
    }

    /// Audits and applies the changes that the rollout has decided on. Rules with the same meaning keep their state.
    async fn change_rules(&mut self, now_ms: u64, effects: &mut Vec<Effect>) -> Result<(), LeaseLost> {
        let changes = self.rollouts.changes();
        if !changes.is_empty() {
            let (before, now) = (self.detector.rules(), self.rollouts.active());
            self.record_disabled_for(&before.disabled(), &before.assignments(), now).await;
        }
        for change in changes {
            tracing::info!(task = self.lease.task(), %change, "the rollout has changed rules");
            self.publisher.invalidate();
            effects.extend(change.alert(now_ms).map(|alert| Effect::Alert(Arc::new(alert))));
            // Stored before anything is read under other rules, so that the next leaseholder begins with those as well.
            self.is_dirty = true;
            self.report(now_ms, effects).await?;
            let draft = draft(&self.lease.node, audit::Action::ConfigUpdate, format!("rules/{}", self.lease.task()));
            let values = serde_json::to_string(&change.to_string()).ok();
            let draft = AuditDraft { refused: change.refusal(), values: Some((None, values)), ..draft };
            certainly(&self.lease.node, &Command::Audit(draft)).await;
            if matches!(change.kind, Kind::Active | Kind::Immediate) {
                self.record_disabled(&self.detector.rules().detecting() - &self.rollouts.active().detecting()).await;
            }
        }
        self.rollouts.apply(&mut self.detector);
        Ok(())
    }

    /// Writes an audit log entry for each rule that detected until now and will not any more.
    async fn record_disabled(&self, rules: BTreeSet<Arc<str>>) {
        for ((), rule) in abridged(rules.into_iter().map(|rule| ((), rule))) {
            let draft = draft(&self.lease.node, audit::Action::RuleDisable, format!("rules/{rule}"));
            certainly(&self.lease.node, &Command::Audit(draft)).await;
        }
    }

    /// Writes an entry to a tenant's audit log for each rule of this shard that no longer detects for that tenant.
    /// The entries for [`OTHER_TENANTS`] are in the platform's log.
    async fn record_disabled_for(
        &self,
        disabled: &BTreeSet<(Arc<str>, Arc<str>)>,
        before: &Assignments,
        now: &RuleSet,
    ) {
        let pairs = &(&now.disabled() - disabled) | &before.withdrawn(now);
        let id_of = |name: &str| self.detector.rules().header(name).map(|header| header.reference.id.clone());
        let own: BTreeSet<_> = pairs.into_iter().filter_map(|(tenant, name)| Some((tenant, id_of(&name)?))).collect();
        for (tenant, rule) in abridged(own) {
            let mut draft =
                draft(&self.lease.node, audit::Action::RuleDisable, format!("tenants/{tenant}/rules/{rule}"));
            if &*tenant != OTHER_TENANTS {
                draft.tenant = Some(tenant.to_string());
            }
            certainly(&self.lease.node, &Command::Audit(draft)).await;
        }
    }

    /// Waits until something is written in this region, or a span of late events was processed.
    async fn wait(&mut self) {
        tokio::select! {
            biased;
            // Changes between reading and subscribing are found after one tick at the latest.
            _ = tokio::time::timeout(TICK, self.follower.changed()) => {}
            () = self.late.wait() => {}
        }
    }

    /// Reads one batch of every stream, and passes its events to the detectors.
    fn read(&mut self, effects: &mut Vec<Effect>) -> Round {
        let now_ms = self.lease.node.world.clock.wall_ms();
        let (mut round, mut read_ms) = (Round::default(), now_ms);
        let names = streams::detected(&self.lease.node);
        self.gauges.keep(&names);
        for stream in names {
            let Some((from, turn)) = self.next_batch(&stream, &mut read_ms) else { continue };
            // With a backlog, for example after an outage, the detector's time advances only to the last event read.
            let mut behind_ms = 0;
            if turn.is_full {
                round.has_more = true;
                let last = turn.newest_ms();
                read_ms = read_ms.min(last.unwrap_or(0));
                behind_ms = now_ms.saturating_sub(last.unwrap_or(now_ms));
            }
            self.gauges.lag(&stream, behind_ms);
            if let Some(last) = turn.last {
                self.cursor.next.insert(stream.clone(), last + 1);
                self.is_dirty = true;
            }
            let mut next = from;
            for (sequence, event) in turn.events {
                if sequence > next && streams::is_audit(&stream) {
                    round.gaps.push((stream.clone(), next, sequence - 1));
                }
                next = sequence + 1;
                round.count += 1;
                match event {
                    Some(event) if is_of_probe(&event.raw) => {}
                    Some(event) => self.process(&event, effects),
                    None => self.gauges.rejected("unreadable"),
                }
            }
        }
        self.detector.settle(now_ms, effects);
        self.read_ms = self.read_ms.max(read_ms);
        round
    }

    /// Returns the next batch of a stream, and the position at which it should begin. Lowers `read_ms` to the time from
    /// which the stream may have entries that are unknown here.
    fn next_batch(&mut self, stream: &str, read_ms: &mut u64) -> Option<(u64, Turn)> {
        let (node, addresses) = (&*self.lease.node, self.addresses.as_deref());
        let position = self.cursor.next.get(stream).copied().unwrap_or(0);
        if let Some(Followed { batch, read_ms: known_ms, overdue_ms }) = self.follower.take(addresses, stream, position)
        {
            *read_ms = known_ms.min(*read_ms);
            if let Some(overdue_ms) = overdue_ms {
                self.gauges.lag(stream, overdue_ms);
            }
            return batch;
        }
        // Entries that retention has purged are skipped, and are no gap.
        let from = streams::first(node, stream).map(|first| position.max(first));
        match from.and_then(|from| Ok((from, streams::try_turn(node, addresses, stream, from)?))) {
            Ok(batch) => Some(batch),
            Err(error) => {
                tracing::error!(%error, stream, "a stream cannot be read; retrying");
                *read_ms = self.read_ms.min(*read_ms);
                None
            }
        }
    }

    /// Writes audit log entries about missing entries.
    async fn record_gaps(&self, gaps: Vec<(String, u64, u64)>) {
        for (log, first, last) in gaps {
            tracing::error!(log, first, last, "entries of an audit log are missing");
            let values = serde_json::to_string(&format!("entries {first} to {last} are not there")).ok();
            let draft =
                AuditDraft { values: Some((None, values)), ..draft(&self.lease.node, audit::Action::AuditGap, log) };
            certainly(&self.lease.node, &Command::Audit(draft)).await;
        }
    }

    fn process(&mut self, event: &Taken, effects: &mut Vec<Effect>) {
        let (raw, owner) = (&event.raw, event.owner());
        let now_ms = self.lease.node.world.clock.wall_ms();
        if let Err(reject) = self.detector.gather(now_ms, raw, owner, effects) {
            self.gauges.rejected(reject.reason.label());
            tracing::debug!(position = ?raw.position, reason = %reject.reason, "an event was rejected");
        }
        self.rollouts.process(now_ms, raw, owner);
    }

    /// Stores the alerts together with the state and the positions.
    async fn report(&mut self, now_ms: u64, effects: &mut Vec<Effect>) -> Result<(), LeaseLost> {
        let node = Arc::clone(&self.lease.node);
        for (rule, events) in self.late.add(now_ms, self.detector.take_late()) {
            self.detector.unseen(now_ms, &rule, events, effects);
        }
        self.replay.deduplicate(&node, effects);
        let tuples = self.detector.take_tuples();
        let writes = effects.drain(..).filter_map(|effect| effect_transaction(&node, effect));
        let writes = writes.chain(tuples.iter().filter_map(|tuple| match_transaction(&node, tuple))).collect();
        let rows = self.segments.store(self.detector.take_rows(), node.edition() >= since::SEGMENTS).into_iter();
        let rows = rows.chain([(CURSOR.to_vec(), Some(encode(&self.cursor)))]);
        let rows = rows.chain(self.late.take_rows()).chain(self.replay.take_rows()).chain(self.examples.take_row());
        let rows = rows.chain(self.publisher.take_row()).chain(self.take_memo()).collect();
        self.lease.report(rows, writes).await?;
        (self.reported_ms, self.is_dirty) = (now_ms, false);
        self.reported_matches = self.detector.counts().matches;
        Ok(())
    }
}

/// Restores the detector from its stored state, with the positions that belong to it.
async fn restore(lease: &mut LeaseHandle, rules: &Arc<RuleSet>) -> Result<(Detector, Segments, Cursor), LeaseLost> {
    let (mut segments, rows) = Segments::restore(lease.stored(LOOSE).await, lease.stored(SEGMENT).await);
    let cursor = lease.stored(CURSOR).await.pop().map(|(_, row)| decode::<Cursor>(&row)).transpose();
    let deletions: Vec<Row> = rows.iter().map(|(key, _)| (key.clone(), None)).collect();
    let (why, cursor) = match (Detector::restore(Arc::clone(rules), Options::default(), rows), cursor) {
        (Ok((detector, restored)), Ok(cursor)) => {
            tracing::info!(
                task = lease.task(),
                carried = restored.carried,
                keys = restored.keys,
                dropped = restored.dropped,
                "restored"
            );
            if segments.is_damaged() {
                lease.degraded(format!("a part of the state of {} cannot be read", lease.task())).await;
            }
            return Ok((detector, segments, cursor.unwrap_or_default()));
        }
        (Err(error), Ok(cursor)) => (error.to_string(), cursor),
        // Without the positions the state is useless, since its events would count twice. The detector starts without
        // state from the first event, and finds the same alerts. These are stored only once.
        (_, Err(error)) => (error.to_string(), None),
    };
    discard_state(lease, segments.store(deletions, false), why).await?;
    Ok((Detector::new(Arc::clone(rules), Options::default()), segments, cursor.unwrap_or_default()))
}

/// Deletes a state that cannot be read, and reports the loss. Detecting without it is better than not at all.
async fn discard_state(lease: &mut LeaseHandle, deletions: Vec<Row>, why: String) -> Result<(), LeaseLost> {
    tracing::error!(task = lease.task(), why, "the state of a shard was lost");
    let task = lease.task().to_owned();
    let draft = AuditDraft {
        refused: Some(why.clone()),
        ..draft(&lease.node, audit::Action::DetectionStateLost, task.clone())
    };
    certainly(&lease.node, &Command::Audit(draft)).await;
    let now_ms = lease.node.world.clock.wall_ms();
    let text = format!("the state of {task} was lost: {why}");
    let alert = coverage_degraded("platform".into(), now_ms, &task, text);
    lease.report(deletions, alert_transaction(&lease.node, &alert).into_iter().collect()).await
}
