//! The distinct checks of the catalogue. Many measures share a check, which an assessment runs once.

use crate::catalogue::{self, CatalogueSection, Measure, MeasureCheck};
use crate::condition::{Condition, ConditionTest};
use model::duration::DAY_MS;
use std::collections::BTreeMap;
use std::sync::LazyLock;

pub(super) const ALL_CONDITIONS: [&[Condition]; 9] = [
    super::conditions::CONDITIONS,
    super::topology::CONDITIONS,
    crate::continuity::conditions::CONDITIONS,
    crate::probes::conditions::CONDITIONS,
    crate::processing::conditions::CONDITIONS,
    crate::registers::conditions::CONDITIONS,
    crate::releases::conditions::CONDITIONS,
    crate::sites::conditions::CONDITIONS,
    crate::subjects::conditions::CONDITIONS,
];

pub(super) static PLAN: LazyLock<AssessmentPlan> = LazyLock::new(AssessmentPlan::new);

pub(super) struct AssessmentPlan {
    pub checks: Vec<PlannedCheck>,
    /// The measures, in the order of the specification.
    pub measures: Vec<PlannedMeasure>,
}

/// A distinct check.
pub(super) struct PlannedCheck {
    /// The name in the history.
    pub key: String,
    pub check: &'static MeasureCheck,
    pub freshness_ms: u64,
    pub condition: Option<&'static Condition>,
}

pub(super) struct PlannedMeasure {
    pub section: &'static CatalogueSection,
    pub measure: &'static Measure,
    /// The index of each of its checks in [`AssessmentPlan::checks`].
    pub check_indexes: Vec<usize>,
}

impl AssessmentPlan {
    fn new() -> Self {
        let mut checks = Vec::new();
        let mut index_by_key = BTreeMap::new();
        let mut measures = Vec::new();
        for (section, measure) in catalogue::all_measures() {
            let mut planned = PlannedMeasure { section, measure, check_indexes: Vec::new() };
            for check in &measure.checks {
                let planned_check = PlannedCheck::new(check, measure.freshness_ms);
                let index = *index_by_key.entry(planned_check.key.clone()).or_insert(checks.len());
                if index == checks.len() {
                    checks.push(planned_check);
                }
                planned.check_indexes.push(index);
            }
            measures.push(planned);
        }
        Self { checks, measures }
    }
}

impl PlannedCheck {
    fn new(check: &'static MeasureCheck, freshness_ms: u64) -> Self {
        // Probes and observations are renewed every hour, also where the measure's other evidence may be a year old.
        let freshness_ms =
            if matches!(check, MeasureCheck::Register { .. }) { freshness_ms } else { freshness_ms.min(DAY_MS) };
        let name = check_name(check);
        let seconds = freshness_ms / 1_000;
        let (key, condition) = match check {
            MeasureCheck::Probe { .. } => (format!("probe.{name}@{seconds}"), None),
            MeasureCheck::Observed { .. } => (format!("observed.{name}@{seconds}"), None),
            MeasureCheck::Condition { .. } => (
                format!("condition.{name}"),
                ALL_CONDITIONS.into_iter().flatten().find(|candidate| candidate.name == name),
            ),
            MeasureCheck::Register { of_tenants: false, .. } => (format!("register.{name}@{seconds}"), None),
            MeasureCheck::Register { of_tenants: true, .. } => (format!("registers.{name}@{seconds}"), None),
        };
        Self { key, check, freshness_ms, condition }
    }

    /// Returns whether it has a part that is the same for all tenants.
    pub fn is_shared(&self) -> bool {
        let is_tenant_register = matches!(self.check, MeasureCheck::Register { of_tenants: true, .. });
        !is_tenant_register && !matches!(self.test(), Some(ConditionTest::Tenant(_)))
    }

    /// Returns whether it has a part of each tenant's own.
    pub fn is_per_tenant(&self) -> bool {
        !self.is_shared() || matches!(self.test(), Some(ConditionTest::TenantAndPlatform(_)))
    }

    pub fn test(&self) -> Option<&'static ConditionTest> {
        self.condition.map(|condition| &condition.test)
    }
}

/// Returns the name of a check. A register check has a name such as `site/type=server/fire`.
pub(crate) fn check_name(check: &MeasureCheck) -> String {
    match check {
        MeasureCheck::Probe { probe: name }
        | MeasureCheck::Observed { observed: name, .. }
        | MeasureCheck::Condition { condition: name } => name.clone(),
        MeasureCheck::Register { register, only, topic, acknowledged, .. } => {
            let mut parts = vec![register.clone()];
            parts.extend(only.iter().map(|(field, value)| format!("{field}={value}")));
            parts.extend(topic.clone());
            parts.extend(acknowledged.then(|| "acknowledged".to_owned()));
            parts.join("/")
        }
    }
}
