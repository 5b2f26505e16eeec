//! Compares an assessment with the one before it: the rows to store, and the measures that have broken.

use super::history::{Change, Mark, Marks, Row, Scope, ScopeMarks, assessed_slot, exception_slot};
use super::plan::PLAN;
use super::round::Round;
use crate::types::{CheckState, MeasureState};
use api::ApiResult;
use machine::control::platform::ASSESSMENTS;
use model::TenantId;
use replica::Node;
use replica::platform::decode_record;
use std::collections::BTreeMap;

/// The number of changes in a row, and the length of a stored finding. Together they keep a row within a value's size.
const ROW_CHANGES_MAX: usize = 50;
const DETAIL_CHARACTERS_MAX: usize = 160;

/// The marks of all scopes at one time.
#[derive(Default)]
pub(super) struct Snapshot {
    pub marks: BTreeMap<Scope, Marks>,
    /// The findings of the checks that have not passed, by scope and slot; none of a tenant's own.
    details: BTreeMap<(Scope, usize), String>,
}

impl Snapshot {
    /// Returns the marks at the end of the stored history.
    pub fn stored(node: &Node) -> ApiResult<Self> {
        let mut snapshot = Self::default();
        node.each_record(ASSESSMENTS, "", |key, record| {
            if let Some(scope) = Scope::of(&key)
                && let Some((_, row)) = decode_record::<Row>(&key, &record)
            {
                snapshot.marks.entry(scope).or_default().apply(&row);
            }
        })?;
        Ok(snapshot)
    }

    /// Runs all checks for all customers.
    pub fn take(node: &Node) -> ApiResult<Self> {
        let control = node.control();
        let round = Round::new(node, &control)?;
        let customers = round.customers();
        let excepted = |tenant: TenantId| {
            let mut marks = Marks::default();
            for (place, planned) in PLAN.measures.iter().enumerate() {
                let exception = round.exception(planned.measure, tenant);
                marks.0[exception_slot(place)] = exception.map(|(state, _)| Mark::Exception(state));
            }
            marks
        };
        let mut own: Vec<Marks> = customers.iter().map(|tenant| excepted(tenant.id)).collect();
        let mut shared = excepted(TenantId::PLATFORM);
        shared.0[assessed_slot()] = Some(Mark::Check(CheckState::Passed));
        let mut marks = BTreeMap::from([(Scope::Shared, shared), (Scope::Customers, Marks::default())]);
        let mut details = BTreeMap::new();
        for (slot, item) in PLAN.items.iter().enumerate() {
            let worst = round.of_all(item, &customers, |place, state| own[place].0[slot] = Some(Mark::Check(state)));
            for (scope, outcome) in [(Scope::Shared, round.shared(item)), (Scope::Customers, worst)] {
                let Some(outcome) = outcome else { continue };
                marks.entry(scope).or_default().0[slot] = Some(Mark::Check(outcome.state));
                if outcome.state != CheckState::Passed {
                    let detail: String = outcome.public().detail.chars().take(DETAIL_CHARACTERS_MAX).collect();
                    details.insert((scope, slot), detail);
                }
            }
        }
        marks.extend(customers.iter().map(|tenant| Scope::Tenant(tenant.id)).zip(own));
        Ok(Self { marks, details })
    }

    /// Returns the marks that decide a scope's measures.
    pub fn scope_marks(&self, scope: Scope) -> Option<ScopeMarks<'_>> {
        Some(ScopeMarks { shared: self.marks.get(&Scope::Shared)?, own: self.marks.get(&scope)? })
    }

    /// Returns the rows that lead from `before` to this snapshot, with their keys.
    pub fn rows(&self, before: &Self, at_ms: u64) -> Vec<(String, Row)> {
        let (nothing, mut rows) = (Marks::default(), Vec::new());
        for (scope, marks) in &self.marks {
            let known = before.marks.get(scope).unwrap_or(&nothing);
            let detail = |slot: usize| self.details.get(&(*scope, slot)).cloned().unwrap_or_default();
            let changed = (0..marks.0.len()).filter(|slot| marks.0[*slot] != known.0[*slot]);
            let changes: Vec<Change> = changed.map(|slot| Change::new(slot, marks.0[slot], detail(slot))).collect();
            for (part, changes) in changes.chunks(ROW_CHANGES_MAX).enumerate() {
                rows.push((key(*scope, at_ms, part), Row { at_ms, changes: changes.to_vec() }));
            }
        }
        rows
    }

    /// Returns the new state of each measure that has broken since `before`, by its place in the plan. Tenants count
    /// singly, so that one which has never met a measure does not hide another that stops meeting it.
    pub fn broken(&self, before: &Self) -> BTreeMap<usize, MeasureState> {
        let mut broken = BTreeMap::new();
        for scope in self.marks.keys().copied().filter(|scope| *scope != Scope::Shared) {
            let Some((was, is)) = before.scope_marks(scope).zip(self.scope_marks(scope)) else { continue };
            if was.shared != is.shared || was.own != is.own {
                let places = (0..PLAN.measures.len()).filter(|place| has_broken(was, is, *place));
                broken.extend(places.map(|place| (place, is.state(place))));
            }
        }
        broken
    }
}

pub(super) fn key(scope: Scope, at_ms: u64, part: usize) -> String {
    format!("{}{at_ms:015}/{part}", scope.prefix())
}

/// Returns whether a measure is no longer satisfied. A check that turns from passed to failed counts also while the
/// measure lacks other evidence.
fn has_broken(was: ScopeMarks<'_>, is: ScopeMarks<'_>, place: usize) -> bool {
    let has_turned = |slot: &usize| (was.check(*slot), is.check(*slot)) == (CheckState::Passed, CheckState::Failed);
    matches!(is.state(place), MeasureState::NoEvidence | MeasureState::Failed)
        && (was.state(place) == MeasureState::Satisfied || PLAN.measures[place].items.iter().any(has_turned))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACME: Scope = Scope::Tenant(TenantId::new(7));

    fn all(state: CheckState) -> Snapshot {
        let mut marks = Marks::default();
        marks.0[..PLAN.items.len()].fill(Some(Mark::Check(state)));
        let marks = [Scope::Shared, Scope::Customers, ACME].map(|scope| (scope, marks.clone())).into();
        Snapshot { marks, details: BTreeMap::new() }
    }

    fn set(snapshot: &mut Snapshot, scope: Scope, slot: usize, mark: Mark) {
        snapshot.marks.get_mut(&scope).unwrap().0[slot] = Some(mark);
    }

    #[test]
    fn nothing_breaks_in_the_first_assessment_or_before_it_has_held() {
        assert!(all(CheckState::Failed).broken(&Snapshot::default()).is_empty());
        assert!(all(CheckState::Failed).broken(&all(CheckState::Missing)).is_empty());
        assert!(all(CheckState::Failed).rows(&all(CheckState::Failed), 1).is_empty());
    }

    #[test]
    fn a_measure_breaks_for_one_tenant_unless_it_has_an_exception() {
        let place = PLAN.measures.iter().position(|planned| planned.measure.id == "tom-6.5").unwrap();
        let slot = PLAN.items.iter().position(|item| item.key == "condition.access-log-review").unwrap();
        let (before, mut after) = (all(CheckState::Passed), all(CheckState::Passed));
        set(&mut after, ACME, slot, Mark::Check(CheckState::Missing));
        assert_eq!(after.broken(&before).get(&place), Some(&MeasureState::NoEvidence));
        let keys: Vec<String> = after.rows(&before, 5).into_iter().map(|(key, _)| key).collect();
        assert_eq!(keys, ["7/own/000000000000005/0"]);
        set(&mut after, Scope::Shared, exception_slot(place), Mark::Exception(MeasureState::RiskAccepted));
        assert_eq!(after.broken(&before).get(&place), None);
    }
}
