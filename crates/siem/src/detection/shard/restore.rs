//! Takes over a shard: restores its last checkpoint, and audits the rules that have changed since.
//!
//! Invariant: correlation state is used only with the positions of the same checkpoint. State that cannot be read is
//! deleted, and its loss raises an alert.

use super::{CURSOR_KEY, Shard, ShardCursor, ShardRunner};
use crate::detection::examples::ExamplePublisher;
use crate::detection::metrics::ShardMetrics;
use crate::detection::replay::ReplayDeduplicator;
use crate::detection::reprocess::Reprocessor;
use crate::detection::rollout::Rollouts;
use crate::detection::rollout::saved::{ROLLOUT_STATE_KEY, SavedRollouts, WATCHED_KEY, WatchedGroup, load_versions};
use crate::detection::segments::{LOOSE_PREFIX, SEGMENT_PREFIX, SegmentStore};
use crate::detection::status::{STATUS_KEY, StatusPublisher, StoredShardStatus};
use crate::detection::transactions::alert_transaction;
use crate::ingest::follower::LogFollower;
use crate::ingest::streams;
use crate::rules::snapshot::RuleSnapshot;
use detection::engine::{Detector, DetectorOptions, coverage_degraded_alert};
use detection::rules::RuleSet;
use machine::command::{Command, RowUpdate};
use machine::draft::AuditDraft;
use model::codec::decode;
use replica::audit_log::record::platform_draft;
use replica::leases::handle::{LeaseHandle, LeaseLost, propose_with_retry};
use std::sync::Arc;

impl ShardRunner {
    /// Restores the last checkpoint. Also returns the shard's share of the rules.
    pub(super) async fn restore(
        mut lease: LeaseHandle,
        shard: &Shard,
        snapshot: &RuleSnapshot,
    ) -> Result<(Self, Arc<RuleSet>), LeaseLost> {
        let has_match_records = streams::has_match_records(&lease.node);
        let all_rules = &*snapshot.rules;
        let select_shard = |rules: &RuleSet| shard.select_rules(rules, has_match_records);
        let saved: Option<SavedRollouts> =
            lease.load_rows(ROLLOUT_STATE_KEY).await.pop().and_then(|(_, row)| decode(&row).ok());
        let shard_rules = select_shard(all_rules);
        let previously_active =
            if let Some(saved) = &saved { saved.active_rules(snapshot, select_shard).await } else { None };
        let mut rollouts =
            Rollouts::new(previously_active.unwrap_or_else(|| Arc::clone(&shard_rules)), snapshot.limits.clone());
        rollouts.version = saved.as_ref().map_or(0, |saved| saved.version);
        let watched: Vec<WatchedGroup> =
            lease.load_rows(WATCHED_KEY).await.pop().and_then(|(_, row)| decode(&row).ok()).unwrap_or_default();
        if !watched.is_empty() {
            let versions =
                load_versions(snapshot, watched.iter().map(|group| group.before_version).collect(), select_shard).await;
            rollouts.resume_watches(watched, &versions.unwrap_or_default());
        }
        let (detector, segments, cursor) = restore_detector(&mut lease, rollouts.active()).await?;
        let (reprocessor, unreadable) = Reprocessor::restore(&lease).await;
        if unreadable > 0 {
            lease.alert_degraded(format!("{unreadable} spans of late events cannot be read")).await;
        }
        let deduplicator = ReplayDeduplicator::restore(&lease, !cursor.next.is_empty()).await;
        let metrics = ShardMetrics::new(Arc::clone(&lease.node), shard.number);
        let mut runner = Self {
            saved_rollouts: saved.clone(),
            follower: LogFollower::new(Arc::clone(&lease.node)),
            lease,
            addresses: shard.addresses.clone(),
            detector,
            segments,
            cursor,
            rollouts,
            reprocessor,
            deduplicator,
            metrics,
            status_publisher: StatusPublisher::default(),
            example_publisher: ExamplePublisher::default(),
            loaded_hash: all_rules.content_hash(),
            has_match_records,
            watermark_ms: 0,
            checkpoint_ms: 0,
            checkpoint_matches: 0,
            is_dirty: false,
        };
        runner.propose(runner.lease.node.world.clock.wall_ms(), &shard_rules, snapshot);
        if let Some(saved) = saved {
            if !saved.held_back.is_empty() {
                runner.rollouts.resume(&saved.held_back);
            }
            runner.audit_disabled_for_tenants(&saved.disabled, &saved.assignments, runner.detector.rules()).await;
            // Files may have changed while the nodes were down, or differ between them.
            if snapshot.stored.is_none() && saved.loaded_hash != runner.loaded_hash {
                let draft = platform_draft(
                    &runner.lease.node,
                    audit::Action::ConfigUpdate,
                    format!("rules/{}", runner.lease.task()),
                );
                propose_with_retry(&runner.lease.node, &Command::Audit(draft)).await;
                runner
                    .audit_disabled(&saved.alerting_rules - &(&all_rules.alerting_ids() | &shard_rules.alerting_ids()))
                    .await;
            }
        } else {
            runner.record_upgrade(all_rules).await;
        }
        Ok((runner, shard_rules))
    }

    /// Audits rules that have changed with an upgrade. Earlier releases stored no `SavedRollouts`, only the identity
    /// and number of their rules.
    async fn record_upgrade(&self, all_rules: &RuleSet) {
        let before = self.lease.load_rows(STATUS_KEY).await.pop().and_then(|(_, row)| StoredShardStatus::decode(&row));
        let Some(before) = before.filter(|before| before.loaded_hash != Some(self.loaded_hash)) else { return };
        let node = &self.lease.node;
        let after = StoredShardStatus::default().with_counts(&self.detector);
        let describe = |status: &StoredShardStatus| {
            Some(serde_json::json!({"rules": status.rules, "correlations": status.correlations}).to_string())
        };
        let draft = platform_draft(node, audit::Action::ConfigUpdate, format!("rules/{}", self.lease.task()));
        propose_with_retry(
            node,
            &Command::Audit(AuditDraft { values: Some((describe(&before), describe(&after))), ..draft }),
        )
        .await;
        // A built-in rule that has lost its name may have moved to another shard.
        if all_rules.built_in_overrides().is_empty()
            && (after.rules < before.rules || after.correlations < before.correlations)
        {
            self.audit_disabled(["*".into()].into()).await;
        }
    }
}

/// Restores the detector from its stored state, with the positions that belong to it.
async fn restore_detector(
    lease: &mut LeaseHandle,
    rules: &Arc<RuleSet>,
) -> Result<(Detector, SegmentStore, ShardCursor), LeaseLost> {
    let (mut segments, rows) =
        SegmentStore::restore(lease.load_rows(LOOSE_PREFIX).await, lease.load_rows(SEGMENT_PREFIX).await);
    let cursor = lease.load_rows(CURSOR_KEY).await.pop().map(|(_, row)| decode::<ShardCursor>(&row)).transpose();
    let deletions: Vec<RowUpdate> = rows.iter().map(|(key, _)| (key.clone(), None)).collect();
    let (reason, cursor) = match (Detector::restore(Arc::clone(rules), DetectorOptions::default(), rows), cursor) {
        (Ok((detector, restored)), Ok(cursor)) => {
            tracing::info!(
                task = lease.task(),
                carried = restored.retained,
                keys = restored.keys,
                dropped = restored.dropped,
                "restored"
            );
            if segments.is_damaged() {
                lease.alert_degraded(format!("a part of the state of {} cannot be read", lease.task())).await;
            }
            return Ok((detector, segments, cursor.unwrap_or_default()));
        }
        (Err(error), Ok(cursor)) => (error.to_string(), cursor),
        // Without the positions the state is useless, since its events would count twice. The detector starts without
        // state from the first event, and finds the same alerts. These are stored only once.
        (_, Err(error)) => (error.to_string(), None),
    };
    discard_state(lease, segments.apply_changes(deletions), reason).await?;
    Ok((Detector::new(Arc::clone(rules), DetectorOptions::default()), segments, cursor.unwrap_or_default()))
}

/// Deletes a state that cannot be read, and reports the loss. Detecting without it is better than not at all.
async fn discard_state(lease: &mut LeaseHandle, deletions: Vec<RowUpdate>, reason: String) -> Result<(), LeaseLost> {
    tracing::error!(task = lease.task(), reason, "the state of a shard was lost");
    let task = lease.task().to_owned();
    let draft = AuditDraft {
        refused: Some(reason.clone()),
        ..platform_draft(&lease.node, audit::Action::DetectionStateLost, task.clone())
    };
    propose_with_retry(&lease.node, &Command::Audit(draft)).await;
    let now_ms = lease.node.world.clock.wall_ms();
    let text = format!("the state of {task} was lost: {reason}");
    let alert = coverage_degraded_alert("platform".into(), now_ms, &task, text);
    lease.checkpoint(deletions, alert_transaction(&lease.node, &alert).into_iter().collect()).await
}
