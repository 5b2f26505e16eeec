//! Drives one shard of the detector: reads the events of this region, in order, and stores the resulting alerts.
//!
//! A checkpoint stores the position in each stream and the state of the correlations in rows of the shard's leased
//! task. An effect is a new, extended or superseded alert. `rollouts` decides which rules are active, `reprocessor`
//! evaluates late events, and `segments` packs the detector's state into rows.
//!
//! Invariant: positions, correlation state and alerts are stored in one atomic checkpoint, and the next leaseholder
//! continues from the last one. Each event therefore counts once, even if nodes fail.

mod read;
mod restore;
mod rules;

use super::examples::{self, ExamplePublisher, Examples, WOULD_RAISE};
use super::gauge::Gauges;
use super::record::{effect_transaction, match_transaction};
use super::replay::Replay;
use super::reprocess::Reprocessor;
use super::rollout::Rollouts;
use super::rollout::memo::{Memo, WATCHED};
use super::segments::Segments;
use super::status::{STATUS, Status, StatusPublisher};
use crate::ingest::follower::Follower;
use crate::ingest::streams;
use crate::rules::snapshot::RuleSnapshot;
use async_trait::async_trait;
use detection::SemanticHash;
use detection::engine::{Detector, Effect, Input};
use detection::rules::RuleSet;
use model::codec::{decode, encode};
use pipeline::transform::enrich::CountryLookup;
use replica::Node;
use replica::leases::handle::{LeaseHandle, LeaseLost, LeasedTask};
use replica::world::World;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;

/// The interval at which progress is stored if there are no alerts.
const REPORT_EVERY_MS: u64 = 1_000;
/// The number of matches after which a checkpoint is stored early. A large checkpoint is split into parts and written
/// twice, and its last part delays the commands of clients.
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
    let row = node.home_group().machine.task_rows(&task_of(shard), CURSOR)?.pop();
    Ok(row.and_then(|(_, row)| decode::<Cursor>(&row).ok()).unwrap_or_default().next)
}

/// Returns the lowest position in a stream that some shard of the region has not read yet.
pub fn next_of_all(node: &Node, stream: &str) -> io::Result<u64> {
    let next = |shard| Ok(positions_of(node, shard)?.get(stream).copied().unwrap_or(0));
    (0..node.cluster().detection_shards).map(next).try_fold(u64::MAX, |all, next: io::Result<u64>| Ok(all.min(next?)))
}

pub(crate) fn status_of(node: &Node, shard: u16) -> io::Result<Option<Status>> {
    let row = node.home_group().machine.task_rows(&task_of(shard), STATUS)?.pop();
    Ok(row.and_then(|(_, row)| Status::read(&row)))
}

/// Returns examples of the alerts that a shard's rules in shadow would have raised.
pub fn would_raise(node: &Node, shard: u16) -> io::Result<Examples> {
    let row = node.home_group().machine.task_rows(&task_of(shard), WOULD_RAISE)?.pop();
    Ok(row.map(|(_, row)| examples::read(&row)).unwrap_or_default())
}

pub struct Shard {
    pub number: u16,
    /// The number of shards.
    pub of: u16,
    /// The current rules of all shards.
    pub rules: watch::Receiver<RuleSnapshot>,
    /// The list that locates addresses, if one is configured.
    pub addresses: Option<Arc<CountryLookup>>,
}

#[async_trait]
impl LeasedTask for Shard {
    // For the forecasts of new rules.
    fn needs_archive(&self) -> bool {
        true
    }

    fn name(&self) -> String {
        task_of(self.number)
    }

    fn runtime<'a>(&self, world: &'a World) -> Option<&'a Handle> {
        Some(&world.detection)
    }

    async fn run(&self, lease: LeaseHandle) -> LeaseLost {
        let Err(lost) = Runner::run(lease, self).await;
        lost
    }
}

impl Shard {
    /// Returns the shard's share of a rule set.
    fn own(&self, rules: &RuleSet, has_match_records: bool) -> Arc<RuleSet> {
        let own = rules.shard(u32::from(self.number), u32::from(self.of));
        Arc::new(if has_match_records { own.across_regions() } else { own })
    }
}

/// The state of a shard while this node holds its lease.
struct Runner {
    lease: LeaseHandle,
    addresses: Option<Arc<CountryLookup>>,
    follower: Follower,
    detector: Detector,
    segments: Segments,
    cursor: Cursor,
    rollouts: Rollouts,
    /// The state of the rollouts at the last checkpoint.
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
    /// Whether there is something for the next checkpoint to store.
    is_dirty: bool,
}

impl Runner {
    /// Continues from the last checkpoint until the lease is lost. Each iteration reads events, advances the time once
    /// per [`TICK_INTERVAL`], stores a checkpoint if one is due, and applies changed rules.
    async fn run(lease: LeaseHandle, shard: &Shard) -> Result<std::convert::Infallible, LeaseLost> {
        let mut rules = shard.rules.clone();
        let first = rules.borrow_and_update().clone();
        let (mut runner, mut own) = Self::restore(lease, shard, &first).await?;
        let mut all = first.rules;
        let mut ticked_ms = 0;
        let mut effects = Vec::new();
        loop {
            // A second region has joined, or only one is left. The rules change without a rollout, during which match
            // records would be missed.
            if runner.has_match_records != streams::has_match_records(&runner.lease.node) {
                runner.has_match_records = !runner.has_match_records;
                own = shard.own(&all, runner.has_match_records);
                let keys = runner.detector.counts().keys;
                runner.rollouts.replace(Arc::clone(&own), &mut runner.detector);
                if runner.detector.counts().keys < keys {
                    let text = "correlations across regions restart, because a second region has joined or left";
                    runner.lease.alert_degraded(text.into()).await;
                }
                runner.publisher.invalidate();
            }
            let round = runner.read(&mut effects);
            // All shards read the same logs, so only one reports gaps.
            if shard.number == 0 {
                runner.record_gaps(round.gaps).await;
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
            runner.rollouts.observe(now_ms, round.count, &effects);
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
                    runner.known = snapshot.rules.content_hash();
                    own = shard.own(&snapshot.rules, runner.has_match_records);
                    all = Arc::clone(&snapshot.rules);
                }
                runner.propose(now_ms, &own, &snapshot);
            }
            runner.change_rules(now_ms, &mut effects).await?;
            let addresses = runner.addresses.clone();
            let active = runner.rollouts.active();
            runner.late.start_next(&runner.lease.node, addresses, active, &runner.cursor.next);
            if round.has_more {
                tokio::task::yield_now().await;
                continue;
            }
            if round.count == 0 {
                runner.wait().await;
            }
            runner.follower.gather(GATHER).await;
        }
    }

    /// Updates the shard's status and examples if they have changed.
    fn publish_status(&mut self, now_ms: u64) {
        if self.publisher.is_due(now_ms) {
            let on_trial = self.rollouts.secondary().into_iter().flat_map(Detector::shadows);
            let on_trial = on_trial.filter(|(rule, _)| self.rollouts.is_in_shadow(rule));
            self.is_dirty |= self.examples.update(self.detector.shadows().iter().chain(on_trial));
            let known = Some(self.known);
            let late_spans = self.late.waiting() as u64;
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
            Err((rule, events)) => self.detector.record_skipped_late(now_ms, &rule, events, effects),
        }
        self.is_dirty = true;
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

    /// Stores the alerts together with the state and the positions.
    async fn report(&mut self, now_ms: u64, effects: &mut Vec<Effect>) -> Result<(), LeaseLost> {
        let node = Arc::clone(&self.lease.node);
        for (rule, events) in self.late.add(now_ms, self.detector.take_reprocess_spans()) {
            self.detector.record_skipped_late(now_ms, &rule, events, effects);
        }
        self.replay.deduplicate(&node, effects);
        let tuples = self.detector.take_match_records();
        let writes = effects.drain(..).filter_map(|effect| effect_transaction(&node, effect));
        let writes = writes.chain(tuples.iter().filter_map(|tuple| match_transaction(&node, tuple))).collect();
        let rows = self.segments.store(self.detector.take_rows()).into_iter();
        let rows = rows.chain([(CURSOR.to_vec(), Some(encode(&self.cursor)))]);
        let rows = rows.chain(self.late.take_rows()).chain(self.replay.take_rows()).chain(self.examples.take_row());
        let watched = self.rollouts.take_watched().map(|all| (WATCHED.to_vec(), Some(encode(&all))));
        let rows = rows.chain(self.publisher.take_row()).chain(self.take_memo()).chain(watched).collect();
        self.lease.checkpoint(rows, writes).await?;
        self.reported_ms = now_ms;
        self.is_dirty = false;
        self.reported_matches = self.detector.counts().matches;
        Ok(())
    }
}
