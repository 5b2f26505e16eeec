//! Takes over a shard: restores its last checkpoint, and audits the rules that have changed since.
//!
//! Invariant: correlation state is used only with the positions of the same checkpoint. State that cannot be read is
//! deleted, and its loss raises an alert.

use super::{CURSOR, Cursor, Runner, Shard};
use crate::detection::examples::ExamplePublisher;
use crate::detection::gauge::Gauges;
use crate::detection::record::alert_transaction;
use crate::detection::replay::Replay;
use crate::detection::reprocess::Reprocessor;
use crate::detection::rollout::Rollouts;
use crate::detection::rollout::memo::{MEMO, Memo, WATCHED, Watched, load_versions};
use crate::detection::segments::{LOOSE, SEGMENT, Segments};
use crate::detection::status::{STATUS, Status, StatusPublisher};
use crate::ingest::follower::Follower;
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

impl Runner {
    /// Restores the last checkpoint. Also returns the shard's share of the rules.
    pub(super) async fn restore(
        mut lease: LeaseHandle,
        shard: &Shard,
        snapshot: &RuleSnapshot,
    ) -> Result<(Self, Arc<RuleSet>), LeaseLost> {
        let has_match_records = streams::has_match_records(&lease.node);
        let all = &*snapshot.rules;
        let share = |rules: &RuleSet| shard.own(rules, has_match_records);
        let memo: Option<Memo> = lease.load_rows(MEMO).await.pop().and_then(|(_, row)| decode(&row).ok());
        let own = share(all);
        let earlier = if let Some(memo) = &memo { memo.active(snapshot, share).await } else { None };
        let mut rollouts = Rollouts::new(earlier.unwrap_or_else(|| Arc::clone(&own)), snapshot.limits.clone());
        rollouts.version = memo.as_ref().map_or(0, |memo| memo.version);
        let watched: Vec<Watched> =
            lease.load_rows(WATCHED).await.pop().and_then(|(_, row)| decode(&row).ok()).unwrap_or_default();
        if !watched.is_empty() {
            let versions = load_versions(snapshot, watched.iter().map(|one| one.before_version).collect(), share).await;
            rollouts.watch_again(watched, &versions.unwrap_or_default());
        }
        let (detector, segments, cursor) = restore(&mut lease, rollouts.active()).await?;
        let (late, unreadable) = Reprocessor::restore(&lease).await;
        if unreadable > 0 {
            lease.alert_degraded(format!("{unreadable} spans of late events cannot be read")).await;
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
            known: all.content_hash(),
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
                let draft = platform_draft(
                    &runner.lease.node,
                    audit::Action::ConfigUpdate,
                    format!("rules/{}", runner.lease.task()),
                );
                propose_with_retry(&runner.lease.node, &Command::Audit(draft)).await;
                runner.record_disabled(&memo.detecting - &(&all.alerting_ids() | &own.alerting_ids())).await;
            }
        } else {
            runner.record_upgrade(all).await;
        }
        Ok((runner, own))
    }

    /// Audits rules that have changed with an upgrade. Earlier releases stored no `SavedRollouts`, only the identity
    /// and number of their rules.
    async fn record_upgrade(&self, all: &RuleSet) {
        let before = self.lease.load_rows(STATUS).await.pop().and_then(|(_, row)| Status::read(&row));
        let Some(before) = before.filter(|before| before.known != Some(self.known)) else { return };
        let node = &self.lease.node;
        let now = Status::default().with_counts(&self.detector);
        let describe =
            |of: &Status| Some(serde_json::json!({"rules": of.rules, "correlations": of.correlations}).to_string());
        let draft = platform_draft(node, audit::Action::ConfigUpdate, format!("rules/{}", self.lease.task()));
        propose_with_retry(
            node,
            &Command::Audit(AuditDraft { values: Some((describe(&before), describe(&now))), ..draft }),
        )
        .await;
        // A built-in rule that has lost its name may have moved to another shard.
        if all.built_in_overrides().is_empty() && (now.rules < before.rules || now.correlations < before.correlations) {
            self.record_disabled(["*".into()].into()).await;
        }
    }
}

/// Restores the detector from its stored state, with the positions that belong to it.
async fn restore(lease: &mut LeaseHandle, rules: &Arc<RuleSet>) -> Result<(Detector, Segments, Cursor), LeaseLost> {
    let (mut segments, rows) = Segments::restore(lease.load_rows(LOOSE).await, lease.load_rows(SEGMENT).await);
    let cursor = lease.load_rows(CURSOR).await.pop().map(|(_, row)| decode::<Cursor>(&row)).transpose();
    let deletions: Vec<RowUpdate> = rows.iter().map(|(key, _)| (key.clone(), None)).collect();
    let (why, cursor) = match (Detector::restore(Arc::clone(rules), DetectorOptions::default(), rows), cursor) {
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
    discard_state(lease, segments.store(deletions), why).await?;
    Ok((Detector::new(Arc::clone(rules), DetectorOptions::default()), segments, cursor.unwrap_or_default()))
}

/// Deletes a state that cannot be read, and reports the loss. Detecting without it is better than not at all.
async fn discard_state(lease: &mut LeaseHandle, deletions: Vec<RowUpdate>, why: String) -> Result<(), LeaseLost> {
    tracing::error!(task = lease.task(), why, "the state of a shard was lost");
    let task = lease.task().to_owned();
    let draft = AuditDraft {
        refused: Some(why.clone()),
        ..platform_draft(&lease.node, audit::Action::DetectionStateLost, task.clone())
    };
    propose_with_retry(&lease.node, &Command::Audit(draft)).await;
    let now_ms = lease.node.world.clock.wall_ms();
    let text = format!("the state of {task} was lost: {why}");
    let alert = coverage_degraded_alert("platform".into(), now_ms, &task, text);
    lease.checkpoint(deletions, alert_transaction(&lease.node, &alert).into_iter().collect()).await
}
