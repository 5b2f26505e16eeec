//! The plan of drills, as the operator writes it.

use anyhow::{Context as _, Result, bail, ensure};
use bia::Disruption;
use model::duration::{self, MINUTE_MS};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;

/// The highest load, in writes per second.
const RATE_MAX: u32 = 2_000;
/// The longest duration in a plan, so that a drill ends before its secret does.
const DURATION_MS_MAX: u64 = 20 * MINUTE_MS;
/// The shortest baseline. Its first second does not count, because the clients still connect.
const BASELINE_MIN: Duration = Duration::from_secs(2);
/// The default time for which the service must keep its level. With less, a report is marked as short.
pub const DEFAULT_CLEAN_PERIOD: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DrillPlan {
    /// The name of the cluster whose machines the commands reach.
    pub cluster: String,
    #[serde(default)]
    pub load: LoadConfig,
    pub drill: Vec<Drill>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LoadConfig {
    /// Writes per second, over all nodes.
    pub rate: u32,
    /// The time before the fault.
    pub baseline: PlanDuration,
    /// The time for which the service must keep its level to count as recovered.
    pub clean: PlanDuration,
    /// The time after which a client tries the next node.
    pub attempt: PlanDuration,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Drill {
    pub name: String,
    pub disruption: Disruption,
    /// The asset whose targets count.
    pub asset: String,
    pub region: String,
    /// The node that gets the fault, instead of the leader of the drill's tenant.
    pub node: Option<String>,
    /// Whether it runs only if the command names it.
    #[serde(default)]
    pub only_by_name: bool,
    /// Commands, each a list of arguments. They run once for each node that gets the fault.
    #[serde(default)]
    pub inject: Vec<Vec<String>>,
    #[serde(default)]
    pub heal: Vec<Vec<String>>,
    /// The minimum time until the fault is healed.
    #[serde(default)]
    pub hold: PlanDuration,
    /// The time limit of each command, and of each wait for the nodes or a backup.
    #[serde(default = "default_limit")]
    pub limit: PlanDuration,
    /// The options of `holdfast restore tables` that locate and open the region's backups.
    #[serde(default)]
    pub backups: Vec<String>,
}

/// A duration of at most [`DURATION_MS_MAX`].
#[derive(Clone, Copy, Default, Deserialize)]
#[serde(try_from = "String")]
pub struct PlanDuration(pub Duration);

impl TryFrom<String> for PlanDuration {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match duration::parse(&text).map_err(|error| error.to_string())? {
            ms @ 1..=DURATION_MS_MAX => Ok(Self(Duration::from_millis(ms))),
            _ => Err(format!("expected more than 0, and at most {}", duration::format(DURATION_MS_MAX))),
        }
    }
}

impl Default for LoadConfig {
    fn default() -> Self {
        let baseline = PlanDuration(Duration::from_secs(30));
        let attempt = PlanDuration(Duration::from_secs(1));
        Self { rate: 100, baseline, clean: PlanDuration(DEFAULT_CLEAN_PERIOD), attempt }
    }
}

const fn default_limit() -> PlanDuration {
    PlanDuration(Duration::from_secs(300))
}

impl DrillPlan {
    pub fn parse(text: &str) -> Result<Self> {
        let plan: Self = toml::from_str(text)?;
        ensure!((1..=RATE_MAX).contains(&plan.load.rate), "load.rate: expected 1 to {RATE_MAX}");
        ensure!(plan.load.baseline.0 >= BASELINE_MIN, "load.baseline: expected at least {BASELINE_MIN:?}");
        let mut names = BTreeSet::new();
        for drill in &plan.drill {
            drill.validate().with_context(|| format!("drill '{}'", drill.name))?;
            ensure!(names.insert(drill.name.clone()), "two drills have the name '{}'", drill.name);
        }
        ensure!(!names.is_empty(), "the plan has no [[drill]]");
        Ok(plan)
    }

    /// Returns the drills with these names, or all.
    pub fn select(&self, names: &[String]) -> Result<Vec<&Drill>> {
        if let Some(unknown) = names.iter().find(|name| self.drill.iter().all(|drill| drill.name != **name)) {
            let available: Vec<&str> = self.drill.iter().map(|drill| drill.name.as_str()).collect();
            bail!("the plan has no drill '{unknown}': it has {}", available.join(", "));
        }
        let is_chosen = |drill: &&Drill| names.contains(&drill.name) || names.is_empty() && !drill.only_by_name;
        Ok(self.drill.iter().filter(is_chosen).collect())
    }
}

impl Drill {
    pub const fn targets_region(&self) -> bool {
        matches!(self.disruption, Disruption::RegionIsolated | Disruption::RegionDestroyed)
    }

    fn validate(&self) -> Result<()> {
        // It is also the name of the report's files.
        model::schema::check_name(&self.name)?;
        ensure!(self.node.is_none() || !self.targets_region(), "it strikes a whole region: remove `node`");
        ensure!(!self.inject.iter().chain(&self.heal).any(Vec::is_empty), "a command is empty");
        if self.disruption == Disruption::LogicalCorruption {
            ensure!(self.inject.is_empty() && self.heal.is_empty(), "it does its own damage: remove its commands");
            ensure!(!self.backups.is_empty(), "it needs `backups`");
        } else {
            ensure!(!self.inject.is_empty() && !self.heal.is_empty(), "it needs `inject` and `heal`");
            ensure!(self.backups.is_empty(), "only a drill of logical corruption reads `backups`");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = include_str!("../../../../deploy/drills/plan.toml");

    #[test]
    fn example_drill_plan_deletes_data_only_on_request() {
        let plan = DrillPlan::parse(EXAMPLE).unwrap();
        assert_eq!(Vec::from_iter(plan.drill.iter().map(|drill| drill.disruption)), Disruption::ALL);
        let deletes = |names: &[String]| {
            Vec::from_iter(
                plan.select(names).unwrap().iter().map(|drill| format!("{:?}", drill.inject).contains("-delete")),
            )
        };
        assert_eq!((deletes(&[]), deletes(&["node-and-disk".into()])), (vec![false; 4], vec![true]));
    }

    #[test]
    fn invalid_drill_plans_are_rejected_with_reason() {
        let head = "cluster = 'c'\n[[drill]]\nname = 'a'\ndisruption = 'gray'\nasset = 'a'\nregion = 'eu'\n";
        for (text, reason) in [
            (format!("{head}inject = [['x']]"), "needs `inject` and `heal`"),
            (format!("{head}inject = [['x']]\nheal = [[]]"), "a command is empty"),
            (format!("{head}limit = '2h'"), "at most 20m"),
            (EXAMPLE.replace("name = \"gray\"", "name = \"../gray\""), "drill '../gray'"),
            (EXAMPLE.replace("name = \"gray\"", "name = \"process-kill\""), "two drills"),
        ] {
            let error = format!("{:#}", DrillPlan::parse(&text).err().unwrap());
            assert!(error.contains(reason), "{error}");
        }
    }
}
