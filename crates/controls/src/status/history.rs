//! The stored history of the checks. A row has the changes of one scope at one time.
//!
//! A change of a shared check is stored once, not for each tenant. Rows reach the platform's audit log, so they have no
//! finding about a tenant, only the results.

use super::outcome;
use super::plan::PLAN;
use crate::types::{CheckState, MeasureState};
use model::TenantId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The stored name of each slot of [`Marks`]: the checks, the measures for their exceptions, and the assessment itself.
static SLOT_KEYS: LazyLock<Vec<&'static str>> = LazyLock::new(|| {
    let exceptions = PLAN.measures.iter().map(|planned| planned.measure.id.as_str());
    PLAN.checks.iter().map(|item| item.key.as_str()).chain(exceptions).chain(["assessed"]).collect()
});
static SLOT_BY_KEY: LazyLock<BTreeMap<&'static str, usize>> =
    LazyLock::new(|| SLOT_KEYS.iter().copied().zip(0..).collect());

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HistoryScope {
    /// The parts of checks that all tenants share, and the platform's exceptions.
    Shared,
    /// The worst of all customers' own parts.
    Customers,
    /// A tenant's own parts and exceptions.
    Tenant(TenantId),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HistoryRow {
    /// The time, in Unix milliseconds.
    pub at_ms: u64,
    pub changes: Vec<MarkChange>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MarkChange {
    pub key: String,
    /// The new mark; `None` for an exception that has ended.
    pub mark: Option<Mark>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

/// The value of a slot: the result of a check, or the state that an exception gives a measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Mark {
    Check(CheckState),
    Exception(MeasureState),
}

/// The marks of one scope at one time, by slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Marks(pub Vec<Option<Mark>>);

/// The marks from which the states of the measures follow: the shared ones, and those of a tenant or of all customers.
#[derive(Clone, Copy)]
pub(super) struct ScopeMarks<'a> {
    pub shared: &'a Marks,
    pub tenant: &'a Marks,
}

impl HistoryScope {
    /// Returns the prefix of its rows' keys.
    pub fn prefix(self) -> String {
        match self {
            Self::Shared => "0/shared/".into(),
            Self::Customers => "0/customers/".into(),
            Self::Tenant(id) => format!("{}/own/", id.get()),
        }
    }

    /// Returns the scope of a row's key.
    pub fn from_key(key: &str) -> Option<Self> {
        let mut parts = key.split('/');
        match (parts.next()?, parts.next()?) {
            ("0", "shared") => Some(Self::Shared),
            ("0", "customers") => Some(Self::Customers),
            (id, "own") => Some(Self::Tenant(TenantId::new(id.parse().ok()?))),
            _ => None,
        }
    }
}

impl HistoryRow {
    /// Returns the row which says that nothing was assessed after a heartbeat.
    pub fn unassessed_after(heartbeat_ms: u64) -> Self {
        let change = MarkChange::new(assessed_slot(), Some(Mark::Check(CheckState::Missing)), String::new());
        Self { at_ms: heartbeat_ms + 1, changes: vec![change] }
    }
}

impl MarkChange {
    pub fn new(slot: usize, mark: Option<Mark>, detail: String) -> Self {
        Self { key: SLOT_KEYS[slot].to_owned(), mark, detail }
    }

    /// Returns its slot, unless this version's catalogue lacks the check.
    pub fn slot(&self) -> Option<usize> {
        SLOT_BY_KEY.get(self.key.as_str()).copied()
    }
}

impl Default for Marks {
    fn default() -> Self {
        Self(vec![None; SLOT_KEYS.len()])
    }
}

impl Marks {
    pub fn apply(&mut self, row: &HistoryRow) {
        for change in &row.changes {
            if let Some(slot) = change.slot() {
                self.0[slot] = change.mark;
            }
        }
    }

    /// Returns the result of a check. One that never ran is missing.
    pub fn check_state(&self, slot: usize) -> CheckState {
        if let Some(Mark::Check(state)) = self.0[slot] { state } else { CheckState::Missing }
    }
}

impl ScopeMarks<'_> {
    /// Returns the result of a check.
    pub fn check_state(self, slot: usize) -> CheckState {
        let item = &PLAN.checks[slot];
        let shared = item.is_shared().then(|| self.shared.check_state(slot));
        shared.max(item.is_per_tenant().then(|| self.tenant.check_state(slot))).unwrap_or(CheckState::Missing)
    }

    /// Returns the state of the measure at an index of the plan.
    pub fn measure_state(self, index: usize) -> MeasureState {
        let planned = &PLAN.measures[index];
        let slot = exception_slot(index);
        if let Some(Mark::Exception(state)) = self.tenant.0[slot].or(self.shared.0[slot]) {
            return state;
        }
        // An assessment marks all checks of its version, so one without a mark did not exist yet.
        let has_tenant_marks = self.tenant.0.iter().any(Option::is_some);
        let existed = |slot: &&usize| self.shared.0[**slot].or(self.tenant.0[**slot]).is_some() || !has_tenant_marks;
        let worst = planned.check_indexes.iter().filter(existed).map(|slot| self.check_state(*slot)).max();
        outcome::measure_state(planned.measure, worst.unwrap_or(CheckState::Missing))
    }
}

/// Returns the slot of the exception from the measure at an index of the plan.
pub(super) fn exception_slot(index: usize) -> usize {
    PLAN.checks.len() + index
}

/// Returns the index of the marker slot, whose state is "passed" for the times when the measures were being assessed.
pub(super) fn assessed_slot() -> usize {
    SLOT_KEYS.len() - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newly_added_check_creates_no_past_compliance_gap() {
        let mut marks = Marks(vec![Some(Mark::Check(CheckState::Passed)); SLOT_KEYS.len()]);
        marks.0[SLOT_BY_KEY["condition.narrow-networks"]] = None;
        let past = ScopeMarks { shared: &marks, tenant: &marks };
        assert!((0..PLAN.measures.len()).all(|index| past.measure_state(index) == MeasureState::Satisfied));
    }

    #[test]
    fn assessment_history_rows_and_keys_round_trip() {
        let checks = [CheckState::Passed, CheckState::Missing, CheckState::Failed].map(Mark::Check);
        let exceptions = [MeasureState::NotApplicable, MeasureState::RiskAccepted].map(Mark::Exception);
        let marks = checks.into_iter().chain(exceptions).map(Some).chain([None]);
        let row = HistoryRow { at_ms: 7, changes: marks.map(|mark| MarkChange::new(0, mark, String::new())).collect() };
        assert_eq!(serde_json::from_str::<HistoryRow>(&serde_json::to_string(&row).unwrap()).unwrap(), row);
        for scope in [HistoryScope::Shared, HistoryScope::Customers, HistoryScope::Tenant(TenantId::new(12))] {
            assert_eq!(HistoryScope::from_key(&format!("{}7/0", scope.prefix())), Some(scope));
        }
    }
}
