//! The targets of the scenarios, and the verdicts on them.

use anyhow::{Context as _, Result};
use bia::{Bia, Disruption, RecoveryTarget};
use serde::Serialize;

pub use bia::recovery::verdict::{RecoveryVerdict, reliability_lower_bound, rpo_verdict, rto_verdict, worst_verdict};

/// A recovery target of the business impact analysis.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RecoveryObjective {
    pub asset: String,
    /// The asset's class.
    pub class: u8,
    pub disruption: &'static str,
    /// The recovery time and recovery point objectives.
    pub target: RecoveryTarget,
}

/// Returns the target of an asset for a disruption.
pub fn find_objective(bia: &Bia, asset: &str, disruption: Disruption) -> Result<RecoveryObjective> {
    let definition = bia.asset(asset).with_context(|| format!("cluster/bia.toml has no asset '{asset}'"))?;
    Ok(RecoveryObjective {
        asset: asset.to_owned(),
        class: definition.class.number(),
        disruption: disruption.as_str(),
        target: bia.asset_target(definition, disruption),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_drill_scenario_has_recovery_target_in_impact_analysis() {
        let bia = crate::paths::load_bia().unwrap();
        for scenario in crate::scenario::built_in().unwrap() {
            find_objective(&bia, &scenario.asset, scenario.disruption).unwrap();
        }
    }
}
