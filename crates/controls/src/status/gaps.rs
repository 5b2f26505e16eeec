//! Gaps: the times in which measures were not satisfied or not assessed, replayed from the history.

use super::history::{HistoryRow, HistoryScope, Marks, ScopeMarks, assessed_slot};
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
    pub(crate) fn first_assessment_ms(&self, tenant: Option<&Tenant>) -> ApiResult<Option<u64>> {
        let scope = tenant.map_or(HistoryScope::Customers, |tenant| HistoryScope::Tenant(tenant.id));
        Ok(self.node.first_json_record::<HistoryRow>(ASSESSMENTS, &scope.prefix())?.map(|row| row.at_ms))
    }

    /// Returns the gaps of a tenant or of the cluster, cut to a period in Unix milliseconds, by measure and time.
    pub fn gaps(&self, tenant: Option<&Tenant>, period_ms: Range<u64>) -> ApiResult<Vec<MeasureGap>> {
        let rows = |scope: HistoryScope| -> ApiResult<Vec<HistoryRow>> {
            let stored = self.node.json_records::<HistoryRow>(ASSESSMENTS, &scope.prefix())?;
            Ok(stored.into_iter().map(|(_, _, row)| row).collect())
        };
        let mut shared = rows(HistoryScope::Shared)?;
        let tenant_rows = rows(tenant.map_or(HistoryScope::Customers, |tenant| HistoryScope::Tenant(tenant.id)))?;
        if tenant_rows.is_empty()
            && tenant.is_some_and(|tenant| self.node.is_being_set_up(&self.node.control(), tenant))
        {
            return Ok(Vec::new());
        }
        let now_ms = self.node.world.clock.wall_ms();
        let stale_heartbeat_ms =
            heartbeat::last_ms(&self.node)?.filter(|last_ms| heartbeat::is_stale(*last_ms, now_ms));
        shared.extend(stale_heartbeat_ms.map(HistoryRow::unassessed_after));
        Ok(replay_gaps(&shared, &tenant_rows, period_ms.start..period_ms.end.min(now_ms + 1)))
    }
}

/// The state of a replay.
#[derive(Default)]
struct GapReplay<'a> {
    shared: Marks,
    tenant: Marks,
    /// The latest finding of each slot, by whether it is the shared one.
    details: BTreeMap<(bool, usize), &'a str>,
    /// The gaps of each measure, by its index in the plan. The last one may still be open.
    gaps: BTreeMap<usize, Vec<MeasureGap>>,
}

fn replay_gaps(shared: &[HistoryRow], tenant_rows: &[HistoryRow], period_ms: Range<u64>) -> Vec<MeasureGap> {
    // A tenant that the first assessment did not meet was created later, and has no gaps before that.
    let first_ms = |rows: &[HistoryRow]| rows.first().map(|row| row.at_ms);
    let created_ms = first_ms(tenant_rows).filter(|at_ms| Some(*at_ms) > first_ms(shared));
    let from_ms = period_ms.start.max(created_ms.unwrap_or(0));
    let mut rows: Vec<(bool, &HistoryRow)> =
        shared.iter().map(|row| (true, row)).chain(tenant_rows.iter().map(|row| (false, row))).collect();
    rows.sort_by_key(|(_, row)| row.at_ms);
    let (before, after) = rows.split_at(rows.partition_point(|(_, row)| row.at_ms <= from_ms));
    let mut replay = GapReplay::default();
    replay.step(before, from_ms);
    for simultaneous in after.chunk_by(|left, right| left.1.at_ms == right.1.at_ms) {
        replay.step(simultaneous, simultaneous[0].1.at_ms);
    }
    let within = replay.gaps.into_values().flatten().filter(|gap| gap.from_ms < period_ms.end);
    within.map(|gap| MeasureGap { until_ms: gap.until_ms.map(|ms| ms.min(period_ms.end)), ..gap }).collect()
}

impl<'a> GapReplay<'a> {
    /// Applies rows, and then ends and starts gaps at a time.
    fn step(&mut self, rows: &[(bool, &'a HistoryRow)], at_ms: u64) {
        for &(is_shared, row) in rows {
            let marks = if is_shared { &mut self.shared } else { &mut self.tenant };
            marks.apply(row);
            let details =
                row.changes.iter().filter_map(|change| Some(((is_shared, change.slot()?), change.detail.as_str())));
            self.details.extend(details);
        }
        let scope_marks = ScopeMarks { shared: &self.shared, tenant: &self.tenant };
        let is_assessed = self.shared.check_state(assessed_slot()) == CheckState::Passed;
        for (index, planned) in PLAN.measures.iter().enumerate() {
            let state = if is_assessed { scope_marks.measure_state(index) } else { MeasureState::NoEvidence };
            let gaps = self.gaps.entry(index).or_default();
            if let Some(open) = gaps.last_mut().filter(|gap| gap.until_ms.is_none()) {
                if open.state == state && (open.detail != NOT_ASSESSED) == is_assessed {
                    continue;
                }
                open.until_ms = Some(at_ms);
            }
            if state != MeasureState::Satisfied {
                let detail =
                    if is_assessed { gap_cause(scope_marks, &self.details, index) } else { NOT_ASSESSED.to_owned() };
                gaps.push(MeasureGap { id: planned.measure.id.clone(), state, from_ms: at_ms, until_ms: None, detail });
            }
        }
    }
}

/// Returns the reason why a measure is not satisfied.
fn gap_cause(scope_marks: ScopeMarks<'_>, details: &BTreeMap<(bool, usize), &str>, index: usize) -> String {
    let planned = &PLAN.measures[index];
    let worst = match scope_marks.measure_state(index) {
        MeasureState::NotApplicable | MeasureState::RiskAccepted => return "an approved exception".into(),
        MeasureState::Waiting => return planned.measure.waits_for.clone().unwrap_or_default(),
        MeasureState::Failed => CheckState::Failed,
        MeasureState::NoEvidence | MeasureState::Satisfied => CheckState::Missing,
    };
    let Some(slot) = planned.check_indexes.iter().copied().find(|slot| scope_marks.check_state(*slot) == worst) else {
        return String::new();
    };
    let is_shared = PLAN.checks[slot].is_shared() && scope_marks.shared.check_state(slot) == worst;
    let default_detail =
        if worst == CheckState::Failed { "the check failed" } else { "evidence was missing or too old" };
    let detail = details.get(&(is_shared, slot)).copied().filter(|detail| !detail.is_empty());
    format!("{}: {}", plan::check_name(PLAN.checks[slot].check), detail.unwrap_or(default_detail))
}

#[cfg(test)]
mod tests {
    use super::super::history::{Mark, MarkChange};
    use super::*;
    use MeasureState::{Failed, NoEvidence};

    /// Returns a row in which all checks pass, and the measures are assessed.
    fn passing_row(at_ms: u64) -> HistoryRow {
        let slots = (0..PLAN.checks.len()).chain([assessed_slot()]);
        let changes = slots.map(|slot| MarkChange::new(slot, Some(Mark::Check(CheckState::Passed)), String::new()));
        HistoryRow { at_ms, changes: changes.collect() }
    }

    fn failing_row(at_ms: u64, key: &str) -> HistoryRow {
        let change = MarkChange { key: key.into(), mark: Some(Mark::Check(CheckState::Failed)), detail: String::new() };
        HistoryRow { at_ms, changes: vec![change] }
    }

    fn region_gaps(
        shared: &[HistoryRow],
        tenant_rows: &[HistoryRow],
        period_ms: Range<u64>,
    ) -> Vec<(MeasureState, u64, Option<u64>)> {
        let gaps = replay_gaps(shared, tenant_rows, period_ms).into_iter().filter(|gap| gap.id == "tom-8.0.c");
        gaps.map(|gap| (gap.state, gap.from_ms, gap.until_ms)).collect()
    }

    #[test]
    fn failed_and_unassessed_periods_are_reported_as_compliance_gaps() {
        assert_eq!(region_gaps(&[], &[], 5..90), [(NoEvidence, 5, None)]);
        let shared =
            [passing_row(10), HistoryRow::unassessed_after(49), passing_row(60), HistoryRow::unassessed_after(79)];
        let tenant_rows = [passing_row(10), failing_row(20, "condition.several-regions"), passing_row(30)];
        assert_eq!(
            region_gaps(&shared, &tenant_rows, 5..90),
            [(NoEvidence, 5, Some(10)), (Failed, 20, Some(30)), (NoEvidence, 50, Some(60)), (NoEvidence, 80, None)]
        );
        assert_eq!(region_gaps(&shared, &tenant_rows, 25..55), [(Failed, 25, Some(30)), (NoEvidence, 50, Some(55))]);
        assert!(region_gaps(&shared, &tenant_rows, 30..50).is_empty());
    }

    #[test]
    fn tenant_has_no_compliance_gaps_before_its_creation() {
        assert!(region_gaps(&[passing_row(10)], &[passing_row(40)], 5..90).is_empty());
    }
}
