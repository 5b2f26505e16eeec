//! Passes changed rules to a shard's rollout, and applies and audits its decisions.

use super::{PROMOTION_PREFIX, Runner};
use crate::detection::rollout::change::Kind;
use crate::detection::rollout::memo::{MEMO, Memo, abridged};
use crate::detection::rollout::part::Promotion;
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

impl Runner {
    pub(super) fn propose(&mut self, now_ms: u64, own: &Arc<RuleSet>, snapshot: &RuleSnapshot) {
        self.rollouts.limits = snapshot.limits.clone();
        if snapshot.stored.is_some() {
            self.rollouts.begin_with(own);
        }
        self.rollouts.propose(now_ms, Arc::clone(own), snapshot.forecast.as_deref());
        self.rollouts.version = snapshot.version();
        self.publisher.invalidate();
    }

    /// Returns the row with the state of the rollouts, if that has changed.
    pub(super) fn take_memo(&mut self) -> Option<RowUpdate> {
        let version = self.rollouts.version;
        let held = self.rollouts.held_back();
        let known = self.known;
        if self.memo.as_ref().is_some_and(|old| (old.version, &old.held, old.known) == (version, &held, known)) {
            return None;
        }
        let detecting = self.rollouts.active().alerting_ids();
        let disabled = self.rollouts.active().disabled_rules();
        let assignments = self.rollouts.active().assignments();
        let memo = self.memo.insert(Memo { version, held, known, detecting, disabled, assignments });
        Some((MEMO.to_vec(), Some(encode(memo))))
    }

    /// Passes operators' requests for promotion to the rollout.
    pub(super) fn promote(&mut self, now_ms: u64) {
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

    /// Audits and applies the changes that the rollout has decided on. Rules whose semantic hash is unchanged keep
    /// their state.
    pub(super) async fn change_rules(&mut self, now_ms: u64, effects: &mut Vec<Effect>) -> Result<(), LeaseLost> {
        let changes = self.rollouts.changes();
        if !changes.is_empty() {
            let before = self.detector.rules();
            let now = self.rollouts.active();
            self.record_disabled_for(&before.disabled_rules(), &before.assignments(), now).await;
        }
        for change in changes {
            tracing::info!(task = self.lease.task(), %change, "the rollout has changed rules");
            self.publisher.invalidate();
            effects.extend(change.alert(now_ms).map(|alert| Effect::Alert(Arc::new(alert))));
            // Stored before anything is read under other rules, so that the next leaseholder starts with those as well.
            self.is_dirty = true;
            self.report(now_ms, effects).await?;
            let draft =
                platform_draft(&self.lease.node, audit::Action::ConfigUpdate, format!("rules/{}", self.lease.task()));
            let values = serde_json::to_string(&change.to_string()).ok();
            let draft = AuditDraft { refused: change.refusal(), values: Some((None, values)), ..draft };
            propose_with_retry(&self.lease.node, &Command::Audit(draft)).await;
            if matches!(change.kind, Kind::Active | Kind::Immediate) {
                self.record_disabled(&self.detector.rules().alerting_ids() - &self.rollouts.active().alerting_ids())
                    .await;
            }
        }
        self.rollouts.apply(&mut self.detector);
        Ok(())
    }

    /// Writes an audit log entry for each rule that detected until now and will not any more.
    pub(super) async fn record_disabled(&self, rules: BTreeSet<Arc<str>>) {
        for ((), rule) in abridged(rules.into_iter().map(|rule| ((), rule))) {
            let draft = platform_draft(&self.lease.node, audit::Action::RuleDisable, format!("rules/{rule}"));
            propose_with_retry(&self.lease.node, &Command::Audit(draft)).await;
        }
    }

    /// Writes an entry to a tenant's audit log for each rule of this shard that no longer detects for that tenant.
    /// The entries for [`OTHER_TENANTS`] are in the platform's log.
    pub(super) async fn record_disabled_for(
        &self,
        disabled: &BTreeSet<(Arc<str>, Arc<str>)>,
        before: &RuleAssignments,
        now: &RuleSet,
    ) {
        let pairs = &(&now.disabled_rules() - disabled) | &before.withdrawn(now);
        let id_of = |name: &str| self.detector.rules().header(name).map(|header| header.reference.id.clone());
        let own: BTreeSet<_> = pairs.into_iter().filter_map(|(tenant, name)| Some((tenant, id_of(&name)?))).collect();
        for (tenant, rule) in abridged(own) {
            let mut draft =
                platform_draft(&self.lease.node, audit::Action::RuleDisable, format!("tenants/{tenant}/rules/{rule}"));
            if &*tenant != OTHER_TENANTS {
                draft.tenant = Some(tenant.to_string());
            }
            propose_with_retry(&self.lease.node, &Command::Audit(draft)).await;
        }
    }
}
