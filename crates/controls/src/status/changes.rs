//! Compares an assessment with the one before it: the rows to store, and the measures that have broken.

use super::heartbeat;
use super::history::{Change, Mark, Marks, Row, Scope, ScopeMarks, assessed_slot, exception_slot};
use super::plan::PLAN;
use super::round::Round;
use crate::catalogue::Check;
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
pub(super) struct Snapshot {
    pub marks: BTreeMap<Scope, Marks>,
    /// The findings of the checks that have not passed, by scope and slot; none of a tenant's own.
    details: BTreeMap<(Scope, usize), String>,
    /// The time of the assessment, and that of each scope's first one, in Unix milliseconds.
    at_ms: u64,
    first_ms: BTreeMap<Scope, u64>,
    /// Whether the cluster was being set up.
    is_early: bool,
}

impl Snapshot {
    /// Returns the marks at the end of the stored history.
    pub fn stored(node: &Node) -> ApiResult<Self> {
        let at_ms = heartbeat::last_ms(node)?.unwrap_or(0);
        let is_early = node.is_cluster_being_set_up(&node.control(), at_ms);
        let mut snapshot = Self { at_ms, is_early, ..Self::default() };
        node.for_each_record(ASSESSMENTS, "", |key, record| {
            if let Some(scope) = Scope::of(&key)
                && let Some((_, row)) = decode_record::<Row>(&key, &record)
            {
                snapshot.marks.entry(scope).or_default().apply(&row);
                snapshot.first_ms.entry(scope).or_insert(row.at_ms);
            }
        })?;
        Ok(snapshot)
    }

    /// Runs all checks for all customers.
    pub fn take(node: &Node, before: &Self) -> ApiResult<Self> {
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
        let at_ms = round.facts.now_ms;
        let mut first_ms = before.first_ms.clone();
        first_ms.retain(|scope, _| before.marks.contains_key(scope));
        for scope in marks.keys() {
            first_ms.entry(*scope).or_insert(at_ms);
        }
        Ok(Self { marks, details, at_ms, first_ms, is_early: node.is_cluster_being_set_up(&control, at_ms) })
    }

    /// Returns the marks that decide a scope's measures.
    pub fn scope_marks(&self, scope: Scope) -> Option<ScopeMarks<'_>> {
        Some(ScopeMarks { shared: self.marks.get(&Scope::Shared)?, own: self.marks.get(&scope)? })
    }

    /// Returns the rows that lead from `before` to this snapshot, with their keys.
    pub fn rows(&self, before: &Self, at_ms: u64) -> Vec<(String, Row)> {
        let nothing = Marks::default();
        let mut rows = Vec::new();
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

    /// Returns the new state of each measure that has broken since `before`, by its index in the plan.
    ///
    /// Each tenant is compared separately, so that one which has never met a measure does not hide another that stops
    /// meeting it. A new tenant that fails a check which all others pass breaks the measure too, once its set-up time
    /// is over.
    pub fn broken(&self, before: &Self) -> BTreeMap<usize, MeasureState> {
        let mut broken = BTreeMap::new();
        let settled = [before, self].map(|snapshot| snapshot.settled(self));
        for scope in self.marks.keys().copied().filter(|scope| *scope != Scope::Shared) {
            let Some((mut was, mut is)) = before.scope_marks(scope).zip(self.scope_marks(scope)) else { continue };
            if scope == Scope::Customers {
                was.own = &settled[0];
                is.own = &settled[1];
            }
            if was.shared != is.shared || was.own != is.own {
                let marks = [was.shared, was.own, is.shared, is.own].map(without_newcomers);
                let [was, is] = [0, 2].map(|at| ScopeMarks { shared: &marks[at], own: &marks[at + 1] });
                let places = (0..PLAN.measures.len()).filter(|place| has_broken(was, is, *place));
                // A check that passes while there are no people or recipients fails between the steps that add them.
                let places = places.filter(|place| !before.is_early || has_probe_failed(was, is, *place));
                broken.extend(places.map(|place| (place, is.state(place))));
            }
        }
        broken
    }

    /// Returns the worst results of the customers that have been assessed for [`SET_UP_GRACE_MS`], and are still in `latest`.
    fn settled(&self, latest: &Self) -> Marks {
        let is_settled = |scope: &Scope| {
            matches!(scope, Scope::Tenant(_))
                && latest.marks.contains_key(scope)
                && self.first_ms.get(scope).is_some_and(|first_ms| first_ms + SET_UP_GRACE_MS <= self.at_ms)
        };
        let own: Vec<&Marks> = self.marks.iter().filter(|(scope, _)| is_settled(scope)).map(|(_, own)| own).collect();
        let mut worst = Marks::default();
        for slot in 0..PLAN.items.len() {
            worst.0[slot] = own.iter().map(|marks| marks.check(slot)).max().map(Mark::Check);
        }
        worst
    }
}

pub(super) fn key(scope: Scope, at_ms: u64, part: usize) -> String {
    format!("{}{at_ms:015}/{part}", scope.prefix())
}

/// Returns the marks as if everybody had a group and had acknowledged the policies. Each newcomer, new service account
/// and new version of a policy leaves such a gap, which is no incident. Other checks notice a faulty policy.
fn without_newcomers(marks: &Marks) -> Marks {
    let mut marks = marks.clone();
    for (item, mark) in PLAN.items.iter().zip(&mut marks.0) {
        let waits_for_people = ["condition.everybody-in-a-group", "condition.applications-declared"]
            .contains(&&*item.key)
            || matches!(item.check, Check::Register { acknowledged: true, .. });
        if waits_for_people && mark.is_some() {
            *mark = Some(Mark::Check(CheckState::Passed));
        }
    }
    marks
}

/// Returns whether a measure is no longer satisfied. A check that turns from passed to failed counts also while the
/// measure lacks other evidence.
fn has_broken(was: ScopeMarks<'_>, is: ScopeMarks<'_>, place: usize) -> bool {
    let has_turned = |slot: &usize| (was.check(*slot), is.check(*slot)) == (CheckState::Passed, CheckState::Failed);
    matches!(is.state(place), MeasureState::NoEvidence | MeasureState::Failed)
        && (was.state(place) == MeasureState::Satisfied || PLAN.measures[place].items.iter().any(has_turned))
}

/// Returns whether a violation that a measure forbids has begun to get through.
fn has_probe_failed(was: ScopeMarks<'_>, is: ScopeMarks<'_>, place: usize) -> bool {
    let mut probes =
        PLAN.measures[place].items.iter().filter(|slot| matches!(PLAN.items[**slot].check, Check::Probe { .. }));
    probes.any(|slot| is.check(*slot) == CheckState::Failed && was.check(*slot) != CheckState::Failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACME: Scope = Scope::Tenant(TenantId::new(7));

    fn all(state: CheckState) -> Snapshot {
        let mut marks = Marks::default();
        marks.0[..PLAN.items.len()].fill(Some(Mark::Check(state)));
        let marks = [Scope::Shared, Scope::Customers, ACME].map(|scope| (scope, marks.clone())).into();
        Snapshot { marks, at_ms: SET_UP_GRACE_MS, first_ms: [(ACME, 0)].into(), ..Snapshot::default() }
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
        let before = all(CheckState::Passed);
        let mut after = all(CheckState::Passed);
        set(&mut after, ACME, slot, Mark::Check(CheckState::Missing));
        assert_eq!(after.broken(&before).get(&place), Some(&MeasureState::NoEvidence));
        let keys: Vec<String> = after.rows(&before, 5).into_iter().map(|(key, _)| key).collect();
        assert_eq!(keys, ["7/own/000000000000005/0"]);
        set(&mut after, Scope::Shared, exception_slot(place), Mark::Exception(MeasureState::RiskAccepted));
        assert_eq!(after.broken(&before).get(&place), None);
    }

    #[test]
    fn a_new_tenant_breaks_what_it_has_never_met_only_after_its_set_up() {
        let slot = PLAN.items.iter().position(|item| item.key == "condition.access-log-review").unwrap();
        let with_new_tenant = |age_ms: u64| {
            let mut snapshot = all(CheckState::Passed);
            let bolt = Scope::Tenant(TenantId::new(8));
            snapshot.marks.insert(bolt, snapshot.marks[&ACME].clone());
            snapshot.first_ms.insert(bolt, snapshot.at_ms);
            snapshot.at_ms += age_ms;
            for scope in [bolt, Scope::Customers] {
                set(&mut snapshot, scope, slot, Mark::Check(CheckState::Failed));
            }
            snapshot
        };
        assert!(with_new_tenant(0).broken(&all(CheckState::Passed)).is_empty());
        assert!(!with_new_tenant(SET_UP_GRACE_MS).broken(&with_new_tenant(SET_UP_GRACE_MS - 1)).is_empty());
        assert!(with_new_tenant(SET_UP_GRACE_MS + 1).broken(&with_new_tenant(SET_UP_GRACE_MS)).is_empty());
    }

    #[test]
    fn a_newcomer_breaks_no_measure_but_a_missing_policy_does() {
        let breaks = |slot: usize| {
            let mut after = all(CheckState::Passed);
            for scope in [Scope::Shared, ACME] {
                set(&mut after, scope, slot, Mark::Check(CheckState::Missing));
            }
            !after.broken(&all(CheckState::Passed)).is_empty()
        };
        let slot_of = |start: &str| PLAN.items.iter().position(|item| item.key.starts_with(start)).expect(start);
        assert!(!breaks(slot_of("condition.everybody-in-a-group")));
        let policies = Vec::from_iter(PLAN.items.iter().filter_map(|item| item.key.split_once("/acknowledged")));
        assert!(!policies.is_empty());
        for (policy, _) in policies {
            assert!(!breaks(slot_of(&format!("{policy}/acknowledged"))), "{policy}");
            assert!(breaks(slot_of(&format!("{policy}@"))), "{policy}");
        }
    }

    #[test]
    fn only_probes_break_measures_while_the_cluster_is_set_up() {
        let breaks = |key: &str, is_early: bool| {
            let slot = PLAN.items.iter().position(|item| item.key.starts_with(key)).unwrap();
            let mut after = all(CheckState::Passed);
            set(&mut after, Scope::Shared, slot, Mark::Check(CheckState::Failed));
            !after.broken(&Snapshot { is_early, ..all(CheckState::Passed) }).is_empty()
        };
        let papers = "condition.recipient-security";
        assert_eq!([breaks(papers, true), breaks(papers, false), breaks("probe.", true)], [false, true, true]);
    }
}
