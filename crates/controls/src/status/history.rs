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
static KEYS: LazyLock<Vec<&'static str>> = LazyLock::new(|| {
    let exceptions = PLAN.measures.iter().map(|planned| planned.measure.id.as_str());
    PLAN.items.iter().map(|item| item.key.as_str()).chain(exceptions).chain(["assessed"]).collect()
});
static SLOTS: LazyLock<BTreeMap<&'static str, usize>> = LazyLock::new(|| KEYS.iter().copied().zip(0..).collect());

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    /// The parts of checks that all tenants share, and the platform's exceptions.
    Shared,
    /// The worst of all customers' own parts.
    Customers,
    /// A tenant's own parts and exceptions.
    Tenant(TenantId),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Row {
    /// The time, in Unix milliseconds.
    pub at_ms: u64,
    pub changes: Vec<Change>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Change {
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
    pub own: &'a Marks,
}

impl Scope {
    /// Returns the prefix of its rows' keys.
    pub fn prefix(self) -> String {
        match self {
            Self::Shared => "0/shared/".into(),
            Self::Customers => "0/customers/".into(),
            Self::Tenant(id) => format!("{}/own/", id.get()),
        }
    }

    /// Returns the scope of a row's key.
    pub fn of(key: &str) -> Option<Self> {
        let mut parts = key.split('/');
        match (parts.next()?, parts.next()?) {
            ("0", "shared") => Some(Self::Shared),
            ("0", "customers") => Some(Self::Customers),
            (id, "own") => Some(Self::Tenant(TenantId::new(id.parse().ok()?))),
            _ => None,
        }
    }
}

impl Row {
    /// Returns the row which says that nothing was assessed after a heartbeat.
    pub fn silence(heartbeat_ms: u64) -> Self {
        let change = Change::new(assessed_slot(), Some(Mark::Check(CheckState::Missing)), String::new());
        Self { at_ms: heartbeat_ms + 1, changes: vec![change] }
    }
}

impl Change {
    pub fn new(slot: usize, mark: Option<Mark>, detail: String) -> Self {
        Self { key: KEYS[slot].to_owned(), mark, detail }
    }

    /// Returns its slot, unless this version's catalogue lacks the check.
    pub fn slot(&self) -> Option<usize> {
        SLOTS.get(self.key.as_str()).copied()
    }
}

impl Default for Marks {
    fn default() -> Self {
        Self(vec![None; KEYS.len()])
    }
}

impl Marks {
    pub fn apply(&mut self, row: &Row) {
        for change in &row.changes {
            if let Some(slot) = change.slot() {
                self.0[slot] = change.mark;
            }
        }
    }

    /// Returns the result of a check. One that never ran is missing.
    pub fn check(&self, slot: usize) -> CheckState {
        if let Some(Mark::Check(state)) = self.0[slot] { state } else { CheckState::Missing }
    }
}

impl ScopeMarks<'_> {
    /// Returns the result of a check.
    pub fn check(self, slot: usize) -> CheckState {
        let item = &PLAN.items[slot];
        let shared = item.is_shared().then(|| self.shared.check(slot));
        shared.max(item.is_per_tenant().then(|| self.own.check(slot))).unwrap_or(CheckState::Missing)
    }

    /// Returns the state of the measure at an index of the plan.
    pub fn state(self, place: usize) -> MeasureState {
        let planned = &PLAN.measures[place];
        let slot = exception_slot(place);
        if let Some(Mark::Exception(state)) = self.own.0[slot].or(self.shared.0[slot]) {
            return state;
        }
        // An assessment marks all checks of its version, so one without a mark did not exist yet.
        let has_own = self.own.0.iter().any(Option::is_some);
        let existed = |slot: &&usize| self.shared.0[**slot].or(self.own.0[**slot]).is_some() || !has_own;
        let worst = planned.items.iter().filter(existed).map(|slot| self.check(*slot)).max();
        outcome::state(planned.measure, worst.unwrap_or(CheckState::Missing))
    }
}

/// Returns the slot of the exception from the measure at an index of the plan.
pub(super) fn exception_slot(place: usize) -> usize {
    PLAN.items.len() + place
}

/// Returns the slot that has passed while the measures are being assessed.
pub(super) fn assessed_slot() -> usize {
    KEYS.len() - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_added_check_makes_no_gap_in_the_past() {
        let mut marks = Marks(vec![Some(Mark::Check(CheckState::Passed)); KEYS.len()]);
        marks.0[SLOTS["condition.narrow-networks"]] = None;
        let past = ScopeMarks { shared: &marks, own: &marks };
        assert!((0..PLAN.measures.len()).all(|place| past.state(place) == MeasureState::Satisfied));
    }

    #[test]
    fn rows_and_their_keys_are_read_back() {
        let checks = [CheckState::Passed, CheckState::Missing, CheckState::Failed].map(Mark::Check);
        let exceptions = [MeasureState::NotApplicable, MeasureState::RiskAccepted].map(Mark::Exception);
        let marks = checks.into_iter().chain(exceptions).map(Some).chain([None]);
        let row = Row { at_ms: 7, changes: marks.map(|mark| Change::new(0, mark, String::new())).collect() };
        assert_eq!(serde_json::from_str::<Row>(&serde_json::to_string(&row).unwrap()).unwrap(), row);
        for scope in [Scope::Shared, Scope::Customers, Scope::Tenant(TenantId::new(12))] {
            assert_eq!(Scope::of(&format!("{}7/0", scope.prefix())), Some(scope));
        }
    }
}
