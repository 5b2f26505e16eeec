//! Gaps: the times in which measures were not satisfied or not assessed, replayed from the history.

use super::history::{Marks, Row, Scope, ScopeMarks, assessed_slot};
use super::plan::{self, PLAN};
use super::{Assessor, heartbeat};
use crate::types::{CheckState, MeasureGap, MeasureState};
use api::ApiResult;
use machine::control::platform::ASSESSMENTS;
use model::Tenant;
use std::collections::BTreeMap;
use std::ops::Range;

/// The finding of the gaps that all measures have while no assessment is stored.
pub(crate) const NOT_ASSESSED: &str = "nothing was assessed";

impl Assessor {
    /// Returns the time of the first assessment of a tenant or of the cluster.
    pub(crate) fn first_ms(&self, tenant: Option<&Tenant>) -> ApiResult<Option<u64>> {
        let scope = tenant.map_or(Scope::Customers, |tenant| Scope::Tenant(tenant.id));
        Ok(self.node.first_json_record::<Row>(ASSESSMENTS, &scope.prefix())?.map(|row| row.at_ms))
    }

    /// Returns the gaps of a tenant or of the cluster, cut to a period in Unix milliseconds, by measure and time.
    pub fn gaps(&self, tenant: Option<&Tenant>, period_ms: Range<u64>) -> ApiResult<Vec<MeasureGap>> {
        let rows = |scope: Scope| -> ApiResult<Vec<Row>> {
            let stored = self.node.json_records::<Row>(ASSESSMENTS, &scope.prefix())?;
            Ok(stored.into_iter().map(|(_, _, row)| row).collect())
        };
        let mut shared = rows(Scope::Shared)?;
        let own = rows(tenant.map_or(Scope::Customers, |tenant| Scope::Tenant(tenant.id)))?;
        if own.is_empty() && tenant.is_some_and(|tenant| self.node.is_being_set_up(&self.node.control(), tenant)) {
            return Ok(Vec::new());
        }
        let now_ms = self.node.world.clock.wall_ms();
        let silent = heartbeat::last_ms(&self.node)?.filter(|last_ms| heartbeat::is_silent(*last_ms, now_ms));
        shared.extend(silent.map(Row::silence));
        Ok(replay(&shared, &own, period_ms.start..period_ms.end.min(now_ms + 1)))
    }
}

/// The state of a replay.
#[derive(Default)]
struct Replay<'a> {
    shared: Marks,
    own: Marks,
    /// The latest finding of each slot, by whether it is the shared one.
    details: BTreeMap<(bool, usize), &'a str>,
    /// The gaps of each measure, by its index in the plan. The last one may still be open.
    gaps: BTreeMap<usize, Vec<MeasureGap>>,
}

fn replay(shared: &[Row], own: &[Row], period_ms: Range<u64>) -> Vec<MeasureGap> {
    // A tenant that the first assessment did not meet was created later, and has no gaps before that.
    let first_ms = |rows: &[Row]| rows.first().map(|row| row.at_ms);
    let created_ms = first_ms(own).filter(|at_ms| Some(*at_ms) > first_ms(shared));
    let from_ms = period_ms.start.max(created_ms.unwrap_or(0));
    let mut rows: Vec<(bool, &Row)> =
        shared.iter().map(|row| (true, row)).chain(own.iter().map(|row| (false, row))).collect();
    rows.sort_by_key(|(_, row)| row.at_ms);
    let (before, after) = rows.split_at(rows.partition_point(|(_, row)| row.at_ms <= from_ms));
    let mut replay = Replay::default();
    replay.step(before, from_ms);
    for together in after.chunk_by(|one, other| one.1.at_ms == other.1.at_ms) {
        replay.step(together, together[0].1.at_ms);
    }
    let within = replay.gaps.into_values().flatten().filter(|gap| gap.from_ms < period_ms.end);
    within.map(|gap| MeasureGap { until_ms: gap.until_ms.map(|ms| ms.min(period_ms.end)), ..gap }).collect()
}

impl<'a> Replay<'a> {
    /// Applies rows, and then ends and starts gaps at a time.
    fn step(&mut self, rows: &[(bool, &'a Row)], at_ms: u64) {
        for &(is_shared, row) in rows {
            let marks = if is_shared { &mut self.shared } else { &mut self.own };
            marks.apply(row);
            let details = row.changes.iter().filter_map(|one| Some(((is_shared, one.slot()?), one.detail.as_str())));
            self.details.extend(details);
        }
        let scope_marks = ScopeMarks { shared: &self.shared, own: &self.own };
        let is_assessed = self.shared.check(assessed_slot()) == CheckState::Passed;
        for (place, planned) in PLAN.measures.iter().enumerate() {
            let state = if is_assessed { scope_marks.state(place) } else { MeasureState::NoEvidence };
            let gaps = self.gaps.entry(place).or_default();
            if let Some(open) = gaps.last_mut().filter(|gap| gap.until_ms.is_none()) {
                if open.state == state && (open.detail != NOT_ASSESSED) == is_assessed {
                    continue;
                }
                open.until_ms = Some(at_ms);
            }
            if state != MeasureState::Satisfied {
                let detail =
                    if is_assessed { cause(scope_marks, &self.details, place) } else { NOT_ASSESSED.to_owned() };
                gaps.push(MeasureGap { id: planned.measure.id.clone(), state, from_ms: at_ms, until_ms: None, detail });
            }
        }
    }
}

/// Returns the reason why a measure is not satisfied.
fn cause(scope_marks: ScopeMarks<'_>, details: &BTreeMap<(bool, usize), &str>, place: usize) -> String {
    let planned = &PLAN.measures[place];
    let worst = match scope_marks.state(place) {
        MeasureState::NotApplicable | MeasureState::RiskAccepted => return "an approved exception".into(),
        MeasureState::Waiting => return planned.measure.waits_for.clone().unwrap_or_default(),
        MeasureState::Failed => CheckState::Failed,
        MeasureState::NoEvidence | MeasureState::Satisfied => CheckState::Missing,
    };
    let Some(slot) = planned.items.iter().copied().find(|slot| scope_marks.check(*slot) == worst) else {
        return String::new();
    };
    let is_shared = PLAN.items[slot].is_shared() && scope_marks.shared.check(slot) == worst;
    let plain = if worst == CheckState::Failed { "the check failed" } else { "evidence was missing or too old" };
    let detail = details.get(&(is_shared, slot)).copied().filter(|detail| !detail.is_empty());
    format!("{}: {}", plan::name(PLAN.items[slot].check), detail.unwrap_or(plain))
}

#[cfg(test)]
mod tests {
    use super::super::history::{Change, Mark};
    use super::*;
    use MeasureState::{Failed, NoEvidence};

    /// Returns a row in which all checks pass, and the measures are assessed.
    fn passing(at_ms: u64) -> Row {
        let slots = (0..PLAN.items.len()).chain([assessed_slot()]);
        let changes = slots.map(|slot| Change::new(slot, Some(Mark::Check(CheckState::Passed)), String::new()));
        Row { at_ms, changes: changes.collect() }
    }

    fn failing(at_ms: u64, key: &str) -> Row {
        let change = Change { key: key.into(), mark: Some(Mark::Check(CheckState::Failed)), detail: String::new() };
        Row { at_ms, changes: vec![change] }
    }

    fn of_regions(shared: &[Row], own: &[Row], period_ms: Range<u64>) -> Vec<(MeasureState, u64, Option<u64>)> {
        let gaps = replay(shared, own, period_ms).into_iter().filter(|gap| gap.id == "tom-8.0.c");
        gaps.map(|gap| (gap.state, gap.from_ms, gap.until_ms)).collect()
    }

    #[test]
    fn failures_and_times_without_assessments_are_gaps() {
        assert_eq!(of_regions(&[], &[], 5..90), [(NoEvidence, 5, None)]);
        let shared = [passing(10), Row::silence(49), passing(60), Row::silence(79)];
        let own = [passing(10), failing(20, "condition.several-regions"), passing(30)];
        assert_eq!(
            of_regions(&shared, &own, 5..90),
            [(NoEvidence, 5, Some(10)), (Failed, 20, Some(30)), (NoEvidence, 50, Some(60)), (NoEvidence, 80, None)]
        );
        assert_eq!(of_regions(&shared, &own, 25..55), [(Failed, 25, Some(30)), (NoEvidence, 50, Some(55))]);
        assert!(of_regions(&shared, &own, 30..50).is_empty());
    }

    #[test]
    fn a_tenant_has_no_gaps_before_it_was_created() {
        assert!(of_regions(&[passing(10)], &[passing(40)], 5..90).is_empty());
    }
}
