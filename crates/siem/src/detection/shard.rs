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

use super::examples::{self, EXAMPLES_KEY, ExamplePublisher, ShadowExamples};
use super::metrics::ShardMetrics;
use super::replay::ReplayDeduplicator;
use super::reprocess::Reprocessor;
use super::rollout::Rollouts;
use super::rollout::saved::{SavedRollouts, WATCHED_KEY};
use super::segments::SegmentStore;
use super::status::{STATUS_KEY, StatusPublisher, StoredShardStatus};
use super::transactions::{effect_transaction, match_transaction};
use crate::ingest::follower::LogFollower;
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
const CHECKPOINT_INTERVAL_MS: u64 = 1_000;
/// The number of matches after which a checkpoint is stored early. A large checkpoint is split into parts and written
/// twice, and its last part delays the commands of clients.
const CHECKPOINT_MATCHES: u64 = 256;
/// The maximum interval between two time steps of the detector.
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which new events are gathered, since looking at the streams costs more than evaluating a few events.
const BATCH_DELAY: Duration = Duration::from_millis(25);

/// The row with the positions in the streams.
const CURSOR_KEY: &[u8] = b"c";
/// The key prefix of the records with operators' requests to promote rules.
pub(crate) const PROMOTION_PREFIX: &str = "charge/";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct ShardCursor {
    /// The next sequence number of each stream.
    next: BTreeMap<String, u64>,
}

pub fn task_name(shard: u16) -> String {
    format!("detect/{shard}")
}

/// Returns the next position of a shard in each stream.
pub(crate) fn load_positions(node: &Node, shard: u16) -> io::Result<BTreeMap<String, u64>> {
    let row = node.home_group().machine.task_rows(&task_name(shard), CURSOR_KEY)?.pop();
    Ok(row.and_then(|(_, row)| decode::<ShardCursor>(&row).ok()).unwrap_or_default().next)
}

/// Returns the lowest position in a stream that some shard of the region has not read yet.
pub fn min_position(node: &Node, stream: &str) -> io::Result<u64> {
    let next = |shard| Ok(load_positions(node, shard)?.get(stream).copied().unwrap_or(0));
    (0..node.cluster().detection_shards).map(next).try_fold(u64::MAX, |min, next: io::Result<u64>| Ok(min.min(next?)))
}

pub(crate) fn load_status(node: &Node, shard: u16) -> io::Result<Option<StoredShardStatus>> {
    let row = node.home_group().machine.task_rows(&task_name(shard), STATUS_KEY)?.pop();
    Ok(row.and_then(|(_, row)| StoredShardStatus::decode(&row)))
}

/// Returns examples of the alerts that a shard's rules in shadow would have raised.
pub fn load_examples(node: &Node, shard: u16) -> io::Result<ShadowExamples> {
    let row = node.home_group().machine.task_rows(&task_name(shard), EXAMPLES_KEY)?.pop();
    Ok(row.map(|(_, row)| examples::decode_examples(&row)).unwrap_or_default())
}

pub struct Shard {
    pub number: u16,
    /// The number of shards.
    pub shard_count: u16,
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
        task_name(self.number)
    }

    fn runtime<'a>(&self, world: &'a World) -> Option<&'a Handle> {
        Some(&world.detection)
    }

    async fn run(&self, lease: LeaseHandle) -> LeaseLost {
        let Err(lost) = ShardRunner::run(lease, self).await;
        lost
    }
}

impl Shard {
    /// Returns the shard's share of a rule set.
    fn select_rules(&self, rules: &RuleSet, has_match_records: bool) -> Arc<RuleSet> {
        let shard_rules = rules.shard(u32::from(self.number), u32::from(self.shard_count));
        Arc::new(if has_match_records { shard_rules.across_regions() } else { shard_rules })
    }
}

/// The state of a shard while this node holds its lease.
struct ShardRunner {
    lease: LeaseHandle,
    addresses: Option<Arc<CountryLookup>>,
    follower: LogFollower,
    detector: Detector,
    segments: SegmentStore,
    cursor: ShardCursor,
    rollouts: Rollouts,
    /// The state of the rollouts at the last checkpoint.
    saved_rollouts: Option<SavedRollouts>,
    reprocessor: Reprocessor,
    deduplicator: ReplayDeduplicator,
    metrics: ShardMetrics,
    status_publisher: StatusPublisher,
    example_publisher: ExamplePublisher,
    /// The identity of the rules of all shards.
    loaded_hash: SemanticHash,
    /// Whether the rules are those for several regions.
    has_match_records: bool,
    /// The time of receipt up to which everything has been read.
    watermark_ms: u64,
    checkpoint_ms: u64,
    checkpoint_matches: u64,
    /// Whether there is something for the next checkpoint to store.
    is_dirty: bool,
}

impl ShardRunner {
    /// Continues from the last checkpoint until the lease is lost. Each iteration reads events, advances the time once
    /// per [`TICK_INTERVAL`], stores a checkpoint if one is due, and applies changed rules.
    async fn run(lease: LeaseHandle, shard: &Shard) -> Result<std::convert::Infallible, LeaseLost> {
        let mut rules = shard.rules.clone();
        let initial = rules.borrow_and_update().clone();
        let (mut runner, mut shard_rules) = Self::restore(lease, shard, &initial).await?;
        let mut all_rules = initial.rules;
        let mut last_tick_ms = 0;
        let mut effects = Vec::new();
        loop {
            // A second region has joined, or only one is left. The rules change without a rollout, during which match
            // records would be missed.
            if runner.has_match_records != streams::has_match_records(&runner.lease.node) {
                runner.has_match_records = !runner.has_match_records;
                shard_rules = shard.select_rules(&all_rules, runner.has_match_records);
                let keys = runner.detector.counts().keys;
                runner.rollouts.replace(Arc::clone(&shard_rules), &mut runner.detector);
                if runner.detector.counts().keys < keys {
                    let text = "correlations across regions restart, because a second region has joined or left";
                    runner.lease.alert_degraded(text.into()).await;
                }
                runner.status_publisher.invalidate();
            }
            let round = runner.read_streams(&mut effects);
            // All shards read the same logs, so only one reports gaps.
            if shard.number == 0 {
                runner.record_gaps(round.gaps).await;
            }
            let now_ms = runner.lease.node.world.clock.wall_ms();
            if now_ms >= last_tick_ms + TICK_INTERVAL.as_millis() as u64 {
                last_tick_ms = now_ms;
                runner.detector.step(runner.watermark_ms, Input::Tick, &mut effects);
                runner.rollouts.tick(now_ms, runner.watermark_ms);
                runner.apply_promotions(now_ms);
                runner.metrics.update(
                    runner.detector.counts(),
                    runner.reprocessor.queue_len(),
                    runner.rollouts.phase(),
                );
                runner.publish_status(now_ms);
            }
            runner.rollouts.observe(now_ms, round.count, &effects);
            runner.collect_reprocessed(now_ms, &mut effects).await;
            // Alerts are stored at once; mere progress only after an interval, or after many matches.
            let is_due = runner.is_dirty && now_ms >= runner.checkpoint_ms + CHECKPOINT_INTERVAL_MS;
            let has_many_matches = runner.detector.counts().matches >= runner.checkpoint_matches + CHECKPOINT_MATCHES;
            if !effects.is_empty() || is_due || has_many_matches {
                runner.checkpoint(now_ms, &mut effects).await?;
            }
            if rules.has_changed().unwrap_or(false) {
                let snapshot = rules.borrow_and_update().clone();
                // A forecast arrives together with its rules, which may be known already.
                if !Arc::ptr_eq(&snapshot.rules, &all_rules) {
                    runner.loaded_hash = snapshot.rules.content_hash();
                    shard_rules = shard.select_rules(&snapshot.rules, runner.has_match_records);
                    all_rules = Arc::clone(&snapshot.rules);
                }
                runner.propose(now_ms, &shard_rules, &snapshot);
            }
            runner.apply_rule_changes(now_ms, &mut effects).await?;
            let addresses = runner.addresses.clone();
            let active = runner.rollouts.active();
            runner.reprocessor.start_next(&runner.lease.node, addresses, active, &runner.cursor.next);
            if round.has_more {
                tokio::task::yield_now().await;
                continue;
            }
            if round.count == 0 {
                runner.wait().await;
            }
            runner.follower.gather(BATCH_DELAY).await;
        }
    }

    /// Updates the shard's status and examples if they have changed.
    fn publish_status(&mut self, now_ms: u64) {
        if self.status_publisher.is_due(now_ms) {
            let in_rollout = self.rollouts.shadow_detector().into_iter().flat_map(Detector::shadows);
            let in_rollout = in_rollout.filter(|(rule, _)| self.rollouts.is_in_shadow(rule));
            self.is_dirty |= self.example_publisher.update(self.detector.shadows().iter().chain(in_rollout));
            let loaded_hash = Some(self.loaded_hash);
            let late_spans = self.reprocessor.queue_len() as u64;
            let status = StoredShardStatus { loaded_hash, late_spans, ..self.rollouts.status(now_ms) };
            self.is_dirty |= self.status_publisher.update(now_ms, status.with_counts(&self.detector));
        }
    }

    /// Adds the effects of a reprocessed span of late events, if one has finished.
    async fn collect_reprocessed(&mut self, now_ms: u64, effects: &mut Vec<Effect>) {
        let Some(result) = self.reprocessor.take_result().await else { return };
        match result {
            Ok(late_effects) => effects.extend(late_effects),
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
            _ = tokio::time::timeout(TICK_INTERVAL, self.follower.changed()) => {}
            () = self.reprocessor.wait() => {}
        }
    }

    /// Stores the alerts together with the state and the positions.
    async fn checkpoint(&mut self, now_ms: u64, effects: &mut Vec<Effect>) -> Result<(), LeaseLost> {
        let node = Arc::clone(&self.lease.node);
        for (rule, events) in self.reprocessor.add(now_ms, self.detector.take_reprocess_spans()) {
            self.detector.record_skipped_late(now_ms, &rule, events, effects);
        }
        self.deduplicator.deduplicate(&node, effects);
        let match_records = self.detector.take_match_records();
        let writes = effects.drain(..).filter_map(|effect| effect_transaction(&node, effect));
        let writes = writes.chain(match_records.iter().filter_map(|record| match_transaction(&node, record))).collect();
        let rows = self.segments.apply_changes(self.detector.take_changed_rows()).into_iter();
        let rows = rows.chain([(CURSOR_KEY.to_vec(), Some(encode(&self.cursor)))]);
        let rows = rows
            .chain(self.reprocessor.take_rows())
            .chain(self.deduplicator.take_rows())
            .chain(self.example_publisher.take_row());
        let watched = self.rollouts.take_watched().map(|groups| (WATCHED_KEY.to_vec(), Some(encode(&groups))));
        let rows = rows.chain(self.status_publisher.take_row()).chain(self.take_rollout_row()).chain(watched).collect();
        self.lease.checkpoint(rows, writes).await?;
        self.checkpoint_ms = now_ms;
        self.is_dirty = false;
        self.checkpoint_matches = self.detector.counts().matches;
        Ok(())
    }
}
