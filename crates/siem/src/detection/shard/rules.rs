//! Passes changed rules to a shard's rollout, and applies and audits its decisions.

use super::{PROMOTION_PREFIX, ShardRunner};
use crate::detection::rollout::change::PhaseChangeKind;
use crate::detection::rollout::rule_group::Promotion;
use crate::detection::rollout::saved::{ROLLOUT_STATE_KEY, SavedRollouts, abridge};
use crate::rules::snapshot::RuleSnapshot;
use detection::engine::Effect;
use detection::rules::{OTHER_TENANTS, RuleAssignments, RuleSet};
use machine::command::{Command, RowUpdate};
use machine::control::platform;
use machine::draft::AuditDraft;
use model::codec::encode;
use replica::audit_log::record::platform_draft;
use replica::leases::handle::{LeaseLost, propose_with_retry};
use std::collections::BTreeSet;
use std::sync::Arc;

impl ShardRunner {
    pub(super) fn propose(&mut self, now_ms: u64, shard_rules: &Arc<RuleSet>, snapshot: &RuleSnapshot) {
        self.rollouts.limits = snapshot.limits.clone();
        if snapshot.stored.is_some() {
            self.rollouts.activate_initial(shard_rules);
        }
        self.rollouts.propose(now_ms, Arc::clone(shard_rules), snapshot.forecast.as_deref());
        self.rollouts.version = snapshot.version();
        self.status_publisher.invalidate();
    }

    /// Returns the row with the state of the rollouts, if that has changed.
    pub(super) fn take_rollout_row(&mut self) -> Option<RowUpdate> {
        let version = self.rollouts.version;
        let held_back = self.rollouts.held_back();
        let loaded_hash = self.loaded_hash;
        if self
            .saved_rollouts
            .as_ref()
            .is_some_and(|old| (old.version, &old.held_back, old.loaded_hash) == (version, &held_back, loaded_hash))
        {
            return None;
        }
        let alerting_rules = self.rollouts.active().alerting_ids();
        let disabled = self.rollouts.active().disabled_rules();
        let assignments = self.rollouts.active().assignments();
        let saved = self.saved_rollouts.insert(SavedRollouts {
            version,
            held_back,
            loaded_hash,
            alerting_rules,
            disabled,
            assignments,
        });
        Some((ROLLOUT_STATE_KEY.to_vec(), Some(encode(saved))))
    }

    /// Passes operators' requests for promotion to the rollout.
    pub(super) fn apply_promotions(&mut self, now_ms: u64) {
        if self.rollouts.has_shadow() {
            match self.lease.node.json_records::<Promotion>(platform::POLICIES, PROMOTION_PREFIX) {
                Ok(promotions) => {
                    let promotions: Vec<Promotion> =
                        promotions.into_iter().map(|(_, _, promotion)| promotion).collect();
                    self.rollouts.promote(now_ms, &promotions);
                }
                Err(error) => tracing::warn!(?error, "requests to promote rules cannot be read"),
            }
        }
    }

    /// Audits and applies the changes that the rollout has decided on. Rules whose semantic hash is unchanged keep
    /// their state.
    pub(super) async fn apply_rule_changes(&mut self, now_ms: u64, effects: &mut Vec<Effect>) -> Result<(), LeaseLost> {
        let changes = self.rollouts.take_changes();
        if !changes.is_empty() {
            let before = self.detector.rules();
            let after = self.rollouts.active();
            self.audit_disabled_for_tenants(&before.disabled_rules(), &before.assignments(), after).await;
        }
        for change in changes {
            tracing::info!(task = self.lease.task(), %change, "the rollout has changed rules");
            self.status_publisher.invalidate();
            effects.extend(change.failure_alert(now_ms).map(|alert| Effect::Alert(Arc::new(alert))));
            // Stored before anything is read under other rules, so that the next leaseholder starts with those as well.
            self.is_dirty = true;
            self.checkpoint(now_ms, effects).await?;
            let draft =
                platform_draft(&self.lease.node, audit::Action::ConfigUpdate, format!("rules/{}", self.lease.task()));
            let values = serde_json::to_string(&change.to_string()).ok();
            let draft = AuditDraft { refused: change.failure_reason(), values: Some((None, values)), ..draft };
            propose_with_retry(&self.lease.node, &Command::Audit(draft)).await;
            if matches!(change.kind, PhaseChangeKind::Active | PhaseChangeKind::Immediate) {
                self.audit_disabled(&self.detector.rules().alerting_ids() - &self.rollouts.active().alerting_ids())
                    .await;
            }
        }
        self.rollouts.apply(&mut self.detector);
        Ok(())
    }

    /// Writes an audit log entry for each rule that detected until now and will not any more.
    pub(super) async fn audit_disabled(&self, rules: BTreeSet<Arc<str>>) {
        for ((), rule) in abridge(rules.into_iter().map(|rule| ((), rule))) {
            let draft = platform_draft(&self.lease.node, audit::Action::RuleDisable, format!("rules/{rule}"));
            propose_with_retry(&self.lease.node, &Command::Audit(draft)).await;
        }
    }

    /// Writes an entry to a tenant's audit log for each rule of this shard that no longer detects for that tenant.
    /// The entries for [`OTHER_TENANTS`] are in the platform's log.
    pub(super) async fn audit_disabled_for_tenants(
        &self,
        disabled: &BTreeSet<(Arc<str>, Arc<str>)>,
        before: &RuleAssignments,
        after: &RuleSet,
    ) {
        let pairs = &(&after.disabled_rules() - disabled) | &before.withdrawn(after);
        let rule_id = |name: &str| self.detector.rules().header(name).map(|header| header.reference.id.clone());
        let in_shard: BTreeSet<_> =
            pairs.into_iter().filter_map(|(tenant, name)| Some((tenant, rule_id(&name)?))).collect();
        for (tenant, rule) in abridge(in_shard) {
            let mut draft =
                platform_draft(&self.lease.node, audit::Action::RuleDisable, format!("tenants/{tenant}/rules/{rule}"));
            if &*tenant != OTHER_TENANTS {
                draft.tenant = Some(tenant.to_string());
            }
            propose_with_retry(&self.lease.node, &Command::Audit(draft)).await;
        }
    }
}
