//! Compares an assessment with the one before it: the rows to store, and the measures that have broken.

use super::heartbeat;
use super::history::{HistoryRow, HistoryScope, Mark, MarkChange, Marks, ScopeMarks, assessed_slot, exception_slot};
use super::plan::PLAN;
use super::round::AssessmentRound;
use crate::catalogue::MeasureCheck;
use crate::types::{CheckState, MeasureState};
use api::ApiResult;
use machine::control::platform::ASSESSMENTS;
use model::TenantId;
use replica::Node;
use replica::ledger::SET_UP_GRACE_MS;
use replica::platform::decode_record;
use std::collections::BTreeMap;

/// The number of changes in a row, and the length of a stored finding. Together they keep a row within a value's size.
const ROW_CHANGES_MAX: usize = 50;
const DETAIL_CHARACTERS_MAX: usize = 160;

/// The marks of all scopes at one time.
#[derive(Default)]
pub(super) struct AssessmentSnapshot {
    pub marks: BTreeMap<HistoryScope, Marks>,
    /// The findings of the checks that have not passed, by scope and slot; none of a tenant's own.
    details: BTreeMap<(HistoryScope, usize), String>,
    /// The time of the assessment, and that of each scope's first one, in Unix milliseconds.
    at_ms: u64,
    first_ms: BTreeMap<HistoryScope, u64>,
    /// Whether the cluster was being set up.
    is_in_set_up: bool,
}

impl AssessmentSnapshot {
    /// Returns the marks at the end of the stored history.
    pub fn load(node: &Node) -> ApiResult<Self> {
        let at_ms = heartbeat::last_ms(node)?.unwrap_or(0);
        let is_in_set_up = node.is_cluster_being_set_up(&node.control(), at_ms);
        let mut snapshot = Self { at_ms, is_in_set_up, ..Self::default() };
        node.for_each_record(ASSESSMENTS, "", |key, record| {
            if let Some(scope) = HistoryScope::from_key(&key)
                && let Some((_, row)) = decode_record::<HistoryRow>(&key, &record)
            {
                snapshot.marks.entry(scope).or_default().apply(&row);
                snapshot.first_ms.entry(scope).or_insert(row.at_ms);
            }
        })?;
        Ok(snapshot)
    }

    /// Runs all checks for all customers.
    pub fn assess(node: &Node, before: &Self) -> ApiResult<Self> {
        let control = node.control();
        let round = AssessmentRound::new(node, &control)?;
        let customers = round.customers();
        let exception_marks = |tenant: TenantId| {
            let mut marks = Marks::default();
            for (index, planned) in PLAN.measures.iter().enumerate() {
                let exception = round.exception(planned.measure, tenant);
                marks.0[exception_slot(index)] = exception.map(|(state, _)| Mark::Exception(state));
            }
            marks
        };
        let mut tenant_marks: Vec<Marks> = customers.iter().map(|tenant| exception_marks(tenant.id)).collect();
        let mut shared = exception_marks(TenantId::PLATFORM);
        shared.0[assessed_slot()] = Some(Mark::Check(CheckState::Passed));
        let mut marks = BTreeMap::from([(HistoryScope::Shared, shared), (HistoryScope::Customers, Marks::default())]);
        let mut details = BTreeMap::new();
        for (slot, item) in PLAN.checks.iter().enumerate() {
            let worst = round.run_for_tenants(item, &customers, |index, state| {
                tenant_marks[index].0[slot] = Some(Mark::Check(state))
            });
            for (scope, outcome) in [(HistoryScope::Shared, round.run_shared(item)), (HistoryScope::Customers, worst)] {
                let Some(outcome) = outcome else { continue };
                marks.entry(scope).or_default().0[slot] = Some(Mark::Check(outcome.state));
                if outcome.state != CheckState::Passed {
                    let detail: String = outcome.into_public().detail.chars().take(DETAIL_CHARACTERS_MAX).collect();
                    details.insert((scope, slot), detail);
                }
            }
        }
        marks.extend(customers.iter().map(|tenant| HistoryScope::Tenant(tenant.id)).zip(tenant_marks));
        let at_ms = round.ctx.now_ms;
        let mut first_ms = before.first_ms.clone();
        first_ms.retain(|scope, _| before.marks.contains_key(scope));
        for scope in marks.keys() {
            first_ms.entry(*scope).or_insert(at_ms);
        }
        Ok(Self { marks, details, at_ms, first_ms, is_in_set_up: node.is_cluster_being_set_up(&control, at_ms) })
    }

    /// Returns the marks that decide a scope's measures.
    pub fn scope_marks(&self, scope: HistoryScope) -> Option<ScopeMarks<'_>> {
        Some(ScopeMarks { shared: self.marks.get(&HistoryScope::Shared)?, tenant: self.marks.get(&scope)? })
    }

    /// Returns the rows that lead from `before` to this snapshot, with their keys.
    pub fn rows_since(&self, before: &Self, at_ms: u64) -> Vec<(String, HistoryRow)> {
        let empty = Marks::default();
        let mut rows = Vec::new();
        for (scope, marks) in &self.marks {
            let previous = before.marks.get(scope).unwrap_or(&empty);
            let detail = |slot: usize| self.details.get(&(*scope, slot)).cloned().unwrap_or_default();
            let changed = (0..marks.0.len()).filter(|slot| marks.0[*slot] != previous.0[*slot]);
            let changes: Vec<MarkChange> =
                changed.map(|slot| MarkChange::new(slot, marks.0[slot], detail(slot))).collect();
            for (part, changes) in changes.chunks(ROW_CHANGES_MAX).enumerate() {
                rows.push((row_key(*scope, at_ms, part), HistoryRow { at_ms, changes: changes.to_vec() }));
            }
        }
        rows
    }

    /// Returns the new state of each measure that has broken since `before`, by its index in the plan.
    ///
    /// Each tenant is compared separately, so that one which has never met a measure does not hide another that stops
    /// meeting it. A new tenant that fails a check which all others pass breaks the measure too, once its set-up time
    /// is over.
    pub fn broken_since(&self, before: &Self) -> BTreeMap<usize, MeasureState> {
        let mut broken = BTreeMap::new();
        let settled = [before, self].map(|snapshot| snapshot.worst_of_settled_tenants(self));
        for scope in self.marks.keys().copied().filter(|scope| *scope != HistoryScope::Shared) {
            let Some((mut old, mut new)) = before.scope_marks(scope).zip(self.scope_marks(scope)) else { continue };
            if scope == HistoryScope::Customers {
                old.tenant = &settled[0];
                new.tenant = &settled[1];
            }
            if old.shared != new.shared || old.tenant != new.tenant {
                let marks = [old.shared, old.tenant, new.shared, new.tenant].map(without_newcomers);
                let [old, new] = [0, 2].map(|offset| ScopeMarks { shared: &marks[offset], tenant: &marks[offset + 1] });
                let indexes = (0..PLAN.measures.len()).filter(|index| has_broken(old, new, *index));
                // A check that passes while there are no people or recipients fails between the steps that add them.
                let indexes = indexes.filter(|index| !before.is_in_set_up || has_probe_failed(old, new, *index));
                broken.extend(indexes.map(|index| (index, new.measure_state(index))));
            }
        }
        broken
    }

    /// Returns the worst results of the customers that have been assessed for [`SET_UP_GRACE_MS`], and are still in `latest`.
    fn worst_of_settled_tenants(&self, latest: &Self) -> Marks {
        let is_settled = |scope: &HistoryScope| {
            matches!(scope, HistoryScope::Tenant(_))
                && latest.marks.contains_key(scope)
                && self.first_ms.get(scope).is_some_and(|first_ms| first_ms + SET_UP_GRACE_MS <= self.at_ms)
        };
        let tenant_marks: Vec<&Marks> =
            self.marks.iter().filter(|(scope, _)| is_settled(scope)).map(|(_, tenant_marks)| tenant_marks).collect();
        let mut worst = Marks::default();
        for slot in 0..PLAN.checks.len() {
            worst.0[slot] = tenant_marks.iter().map(|marks| marks.check_state(slot)).max().map(Mark::Check);
        }
        worst
    }
}

pub(super) fn row_key(scope: HistoryScope, at_ms: u64, part: usize) -> String {
    format!("{}{at_ms:015}/{part}", scope.prefix())
}

/// Returns the marks as if everybody had a group and had acknowledged the policies. Each newcomer, new service account
/// and new version of a policy leaves such a gap, which is no incident. Other checks notice a faulty policy.
fn without_newcomers(marks: &Marks) -> Marks {
    let mut marks = marks.clone();
    for (item, mark) in PLAN.checks.iter().zip(&mut marks.0) {
        let waits_for_people = ["condition.everybody-in-a-group", "condition.applications-declared"]
            .contains(&&*item.key)
            || matches!(item.check, MeasureCheck::Register { acknowledged: true, .. });
        if waits_for_people && mark.is_some() {
            *mark = Some(Mark::Check(CheckState::Passed));
        }
    }
    marks
}

/// Returns whether a measure is no longer satisfied. A check that turns from passed to failed counts also while the
/// measure lacks other evidence.
fn has_broken(old: ScopeMarks<'_>, new: ScopeMarks<'_>, index: usize) -> bool {
    let has_started_failing =
        |slot: &usize| (old.check_state(*slot), new.check_state(*slot)) == (CheckState::Passed, CheckState::Failed);
    matches!(new.measure_state(index), MeasureState::NoEvidence | MeasureState::Failed)
        && (old.measure_state(index) == MeasureState::Satisfied
            || PLAN.measures[index].check_indexes.iter().any(has_started_failing))
}

/// Returns whether a violation that a measure forbids has begun to get through.
fn has_probe_failed(old: ScopeMarks<'_>, new: ScopeMarks<'_>, index: usize) -> bool {
    let mut probes = PLAN.measures[index]
        .check_indexes
        .iter()
        .filter(|slot| matches!(PLAN.checks[**slot].check, MeasureCheck::Probe { .. }));
    probes.any(|slot| new.check_state(*slot) == CheckState::Failed && old.check_state(*slot) != CheckState::Failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACME: HistoryScope = HistoryScope::Tenant(TenantId::new(7));

    fn uniform_snapshot(state: CheckState) -> AssessmentSnapshot {
        let mut marks = Marks::default();
        marks.0[..PLAN.checks.len()].fill(Some(Mark::Check(state)));
        let marks = [HistoryScope::Shared, HistoryScope::Customers, ACME].map(|scope| (scope, marks.clone())).into();
        AssessmentSnapshot {
            marks,
            at_ms: SET_UP_GRACE_MS,
            first_ms: [(ACME, 0)].into(),
            ..AssessmentSnapshot::default()
        }
    }

    fn set_mark(snapshot: &mut AssessmentSnapshot, scope: HistoryScope, slot: usize, mark: Mark) {
        snapshot.marks.get_mut(&scope).unwrap().0[slot] = Some(mark);
    }

    #[test]
    fn compliance_measure_that_never_passed_is_not_a_regression() {
        assert!(uniform_snapshot(CheckState::Failed).broken_since(&AssessmentSnapshot::default()).is_empty());
        assert!(uniform_snapshot(CheckState::Failed).broken_since(&uniform_snapshot(CheckState::Missing)).is_empty());
        assert!(uniform_snapshot(CheckState::Failed).rows_since(&uniform_snapshot(CheckState::Failed), 1).is_empty());
    }

    #[test]
    fn measure_failing_for_one_tenant_is_reported_unless_risk_is_accepted() {
        let index = PLAN.measures.iter().position(|planned| planned.measure.id == "tom-6.5").unwrap();
        let slot = PLAN.checks.iter().position(|item| item.key == "condition.access-log-review").unwrap();
        let before = uniform_snapshot(CheckState::Passed);
        let mut after = uniform_snapshot(CheckState::Passed);
        set_mark(&mut after, ACME, slot, Mark::Check(CheckState::Missing));
        assert_eq!(after.broken_since(&before).get(&index), Some(&MeasureState::NoEvidence));
        let keys: Vec<String> = after.rows_since(&before, 5).into_iter().map(|(key, _)| key).collect();
        assert_eq!(keys, ["7/own/000000000000005/0"]);
        set_mark(&mut after, HistoryScope::Shared, exception_slot(index), Mark::Exception(MeasureState::RiskAccepted));
        assert_eq!(after.broken_since(&before).get(&index), None);
    }

    #[test]
    fn new_tenant_compliance_failures_are_reported_after_grace_period() {
        let slot = PLAN.checks.iter().position(|item| item.key == "condition.access-log-review").unwrap();
        let with_new_tenant = |age_ms: u64| {
            let mut snapshot = uniform_snapshot(CheckState::Passed);
            let bolt = HistoryScope::Tenant(TenantId::new(8));
            snapshot.marks.insert(bolt, snapshot.marks[&ACME].clone());
            snapshot.first_ms.insert(bolt, snapshot.at_ms);
            snapshot.at_ms += age_ms;
            for scope in [bolt, HistoryScope::Customers] {
                set_mark(&mut snapshot, scope, slot, Mark::Check(CheckState::Failed));
            }
            snapshot
        };
        assert!(with_new_tenant(0).broken_since(&uniform_snapshot(CheckState::Passed)).is_empty());
        assert!(!with_new_tenant(SET_UP_GRACE_MS).broken_since(&with_new_tenant(SET_UP_GRACE_MS - 1)).is_empty());
        assert!(with_new_tenant(SET_UP_GRACE_MS + 1).broken_since(&with_new_tenant(SET_UP_GRACE_MS)).is_empty());
    }

    #[test]
    fn unacknowledged_policy_is_not_reported_as_compliance_regression() {
        let breaks = |slot: usize| {
            let mut after = uniform_snapshot(CheckState::Passed);
            for scope in [HistoryScope::Shared, ACME] {
                set_mark(&mut after, scope, slot, Mark::Check(CheckState::Missing));
            }
            !after.broken_since(&uniform_snapshot(CheckState::Passed)).is_empty()
        };
        let find_slot = |prefix: &str| PLAN.checks.iter().position(|item| item.key.starts_with(prefix)).expect(prefix);
        assert!(!breaks(find_slot("condition.everybody-in-a-group")));
        let policies = Vec::from_iter(PLAN.checks.iter().filter_map(|item| item.key.split_once("/acknowledged")));
        assert!(!policies.is_empty());
        for (policy, _) in policies {
            assert!(!breaks(find_slot(&format!("{policy}/acknowledged"))), "{policy}");
            assert!(breaks(find_slot(&format!("{policy}@"))), "{policy}");
        }
    }

    #[test]
    fn failed_document_checks_are_not_reported_during_cluster_setup() {
        let breaks = |key: &str, is_in_set_up: bool| {
            let slot = PLAN.checks.iter().position(|item| item.key.starts_with(key)).unwrap();
            let mut after = uniform_snapshot(CheckState::Passed);
            set_mark(&mut after, HistoryScope::Shared, slot, Mark::Check(CheckState::Failed));
            !after.broken_since(&AssessmentSnapshot { is_in_set_up, ..uniform_snapshot(CheckState::Passed) }).is_empty()
        };
        let document_check = "condition.recipient-security";
        assert_eq!(
            [breaks(document_check, true), breaks(document_check, false), breaks("probe.", true)],
            [false, true, true]
        );
    }
}
