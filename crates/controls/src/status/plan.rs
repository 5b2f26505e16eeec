//! The distinct checks of the catalogue. Many measures share a check, which an assessment runs once.

use crate::catalogue::{self, Check, Measure, Section};
use crate::condition::{Condition, Test};
use model::duration::DAY_MS;
use std::collections::BTreeMap;
use std::sync::LazyLock;

pub(super) const CONDITIONS: [&[Condition]; 10] = [
    super::conditions::ALL,
    super::topology::ALL,
    crate::continuity::conditions::ALL,
    crate::probes::conditions::ALL,
    crate::processing::conditions::ALL,
    crate::registers::conditions::ALL,
    crate::releases::conditions::ALL,
    crate::reports::conditions::ALL,
    crate::sites::conditions::ALL,
    crate::subjects::conditions::ALL,
];

pub(super) static PLAN: LazyLock<Plan> = LazyLock::new(Plan::new);

pub(super) struct Plan {
    pub items: Vec<Item>,
    /// The measures, in the order of the specification.
    pub measures: Vec<Planned>,
}

/// A distinct check.
pub(super) struct Item {
    /// The name in the history.
    pub key: String,
    pub check: &'static Check,
    pub freshness_ms: u64,
    pub condition: Option<&'static Condition>,
}

pub(super) struct Planned {
    pub section: &'static Section,
    pub measure: &'static Measure,
    /// The index of each of its checks in [`Plan::items`].
    pub items: Vec<usize>,
}

impl Plan {
    fn new() -> Self {
        let mut items = Vec::new();
        let mut places = BTreeMap::new();
        let mut measures = Vec::new();
        for (section, measure) in catalogue::measures() {
            let mut planned = Planned { section, measure, items: Vec::new() };
            for check in &measure.checks {
                let item = Item::new(check, measure.freshness_ms);
                let place = *places.entry(item.key.clone()).or_insert(items.len());
                if place == items.len() {
                    items.push(item);
                }
                planned.items.push(place);
            }
            measures.push(planned);
        }
        Self { items, measures }
    }
}

impl Item {
    fn new(check: &'static Check, freshness_ms: u64) -> Self {
        // Probes and observations are renewed every hour, also where the measure's other evidence may be a year old.
        let freshness_ms =
            if matches!(check, Check::Register { .. }) { freshness_ms } else { freshness_ms.min(DAY_MS) };
        let name = name(check);
        let seconds = freshness_ms / 1_000;
        let (key, condition) = match check {
            Check::Probe { .. } => (format!("probe.{name}@{seconds}"), None),
            Check::Observed { .. } => (format!("observed.{name}@{seconds}"), None),
            Check::Condition { .. } => {
                (format!("condition.{name}"), CONDITIONS.into_iter().flatten().find(|known| known.name == name))
            }
            Check::Register { of_tenants: false, .. } => (format!("register.{name}@{seconds}"), None),
            Check::Register { of_tenants: true, .. } => (format!("registers.{name}@{seconds}"), None),
        };
        Self { key, check, freshness_ms, condition }
    }

    /// Returns whether it has a part that is the same for all tenants.
    pub fn is_shared(&self) -> bool {
        let is_of_tenants = matches!(self.check, Check::Register { of_tenants: true, .. });
        !is_of_tenants && !matches!(self.test(), Some(Test::Tenant(_)))
    }

    /// Returns whether it has a part of each tenant's own.
    pub fn is_per_tenant(&self) -> bool {
        !self.is_shared() || matches!(self.test(), Some(Test::TenantAndPlatform(_)))
    }

    pub fn test(&self) -> Option<&'static Test> {
        self.condition.map(|condition| &condition.test)
    }
}

/// Returns the name of a check; of a register's, `site/type=server/fire` for example.
pub(crate) fn name(check: &Check) -> String {
    match check {
        Check::Probe { probe: name }
        | Check::Observed { observed: name, .. }
        | Check::Condition { condition: name } => name.clone(),
        Check::Register { register, only, topic, acknowledged, .. } => {
            let mut parts = vec![register.clone()];
            parts.extend(only.iter().map(|(field, value)| format!("{field}={value}")));
            parts.extend(topic.clone());
            parts.extend(acknowledged.then(|| "acknowledged".to_owned()));
            parts.join("/")
        }
    }
}
