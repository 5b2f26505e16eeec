//! The targets of the scenarios, and the verdicts on them.

use anyhow::{Context as _, Result};
use bia::{Bia, Disruption, RecoveryTarget};
use serde::Serialize;

pub use bia::recovery::verdict::{RecoveryVerdict, reliability_lower_bound, rpo_verdict, rto_verdict, worst_verdict};

/// A recovery target of the business impact analysis.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Promise {
    pub asset: String,
    /// The asset's class.
    pub class: u8,
    pub disruption: &'static str,
    /// The recovery time and recovery point objectives.
    pub target: RecoveryTarget,
}

/// Returns the target of an asset for a disruption.
pub fn promise(bia: &Bia, asset: &str, disruption: Disruption) -> Result<Promise> {
    let found = bia.asset(asset).with_context(|| format!("cluster/bia.toml has no asset '{asset}'"))?;
    Ok(Promise {
        asset: asset.to_owned(),
        class: found.class.number(),
        disruption: disruption.as_str(),
        target: bia.asset_target(found, disruption),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shipped_analysis_has_the_promises_of_the_drills() {
        let bia = crate::place::analysis().unwrap();
        for scenario in crate::scenario::all().unwrap() {
            promise(&bia, &scenario.asset, scenario.disruption).unwrap();
        }
    }
}
