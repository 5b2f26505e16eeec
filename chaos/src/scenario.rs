//! Scenarios of drills, read from `scenarios/*.toml`: the fault, its duration, the load, and the recovery target to
//! test.

use crate::fault::Fault;
use anyhow::{Context as _, Result, bail};
use bia::Disruption;
use serde::{Deserialize, Serialize};

/// The scenarios that are part of the program.
const BUILT_IN: [&str; 7] = [
    include_str!("../scenarios/leader-kill.toml"),
    include_str!("../scenarios/node-kill.toml"),
    include_str!("../scenarios/region-kill.toml"),
    include_str!("../scenarios/region-cut.toml"),
    include_str!("../scenarios/region-deaf.toml"),
    include_str!("../scenarios/pause.toml"),
    include_str!("../scenarios/disk-lost.toml"),
];

/// The highest load that a drill may use, in operations per second.
const RATE_MAX: u32 = 10_000;

/// A drill as written in its file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The name on the command line.
    pub name: String,
    /// The description in one line.
    pub title: String,
    /// The expected behaviour.
    pub hypothesis: String,
    /// The most that the fault may affect.
    pub blast_radius: String,
    /// The disruption whose recovery target is tested.
    pub disruption: Disruption,
    /// The asset whose recovery target is tested.
    pub asset: String,
    pub fault: Fault,
    /// The durations and the load.
    pub phases: Phases,
    /// The durations and the load in continuous integration, where nine lightly optimised nodes may share one slow core.
    pub short: Phases,
}

/// The load and the duration of each phase.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Phases {
    /// Operations per second over all regions.
    pub rate: u32,
    /// Seconds before the fault.
    pub baseline_s: u32,
    /// The minimum seconds from the fault until it is healed. The service must have met its level for half of this
    /// time.
    pub fault_s: u32,
    /// Seconds from the healing to the end of the load, at least.
    pub settle_s: u32,
    /// Seconds without errors that are needed before the end.
    pub clean_s: u32,
}

impl Scenario {
    /// Parses and checks a scenario.
    pub fn parse(text: &str) -> Result<Self> {
        let scenario: Self = toml::from_str(text).context("the scenario cannot be read")?;
        for phases in [scenario.phases, scenario.short] {
            if phases.baseline_s == 0 || phases.fault_s == 0 || !(1..=RATE_MAX).contains(&phases.rate) {
                bail!("{}: a drill needs a baseline, a fault and a rate of 1 to {RATE_MAX}", scenario.name);
            }
            if phases.clean_s > phases.settle_s {
                bail!("{}: clean_s is longer than settle_s", scenario.name);
            }
        }
        Ok(scenario)
    }
}

/// Returns the scenarios that are part of the program, in order.
pub fn built_in() -> Result<Vec<Scenario>> {
    BUILT_IN.iter().map(|text| Scenario::parse(text)).collect()
}

/// Finds a scenario by its name, or reads it from a `.toml` file.
pub fn find(name: &str) -> Result<Scenario> {
    if name.ends_with(".toml") {
        let text = std::fs::read_to_string(name).with_context(|| format!("{name}: cannot be read"))?;
        return Scenario::parse(&text).with_context(|| name.to_owned());
    }
    let scenarios = built_in()?;
    let names: Vec<&str> = scenarios.iter().map(|scenario| scenario.name.as_str()).collect();
    let message = format!("no scenario is named '{name}'; there are {}", names.join(", "));
    scenarios.into_iter().find(|scenario| scenario.name == name).context(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_drill_scenarios_parse_and_fit_ci_time_limit() {
        let scenarios = built_in().unwrap();
        for scenario in &scenarios {
            let Phases { baseline_s, fault_s, settle_s, .. } = scenario.short;
            assert!(baseline_s + fault_s + settle_s <= 25, "{}", scenario.name);
            assert_eq!(find(&scenario.name).unwrap().name, scenario.name);
        }
        assert_eq!(scenarios.len(), BUILT_IN.len());
    }

    #[test]
    fn invalid_or_unknown_drill_scenario_is_rejected() {
        let text = BUILT_IN[0];
        assert!(Scenario::parse(&text.replace("fault_s", "fault_h")).is_err());
        assert!(find("no-such").unwrap_err().to_string().contains("leader-kill"));
        let zero_rate = toml::to_string(&Scenario {
            short: Phases { rate: 0, ..find("pause").unwrap().short },
            ..find("pause").unwrap()
        });
        assert!(Scenario::parse(&zero_rate.unwrap()).is_err());
    }
}
