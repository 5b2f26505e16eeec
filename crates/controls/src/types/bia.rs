//! The business impact analysis of a cluster, and the drills that test its targets.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// An analysis to apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewBia {
    /// The file `bia.toml`, unchanged.
    pub text: String,
}

/// The analysis that was applied last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BiaView {
    /// The SHA-256 of the file, in hexadecimal. The continuity plan names it.
    pub sha256: String,
    /// The time at which it was applied, in Unix milliseconds.
    pub applied_ms: u64,
    /// The login that applied it.
    pub applied_by: String,
    /// The file.
    pub text: String,
    /// The file's scope, assets, zones, flows, threats and measures.
    #[schema(value_type = Object)]
    pub analysis: serde_json::Value,
    /// The ids of the approved and valid plans that name it.
    pub plans: Vec<String>,
    /// The analysis from which each node takes the schedule of backups and the target of replication.
    pub nodes: Vec<BiaInUse>,
}

/// The analysis that a node follows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BiaInUse {
    /// The name of the node.
    pub node: String,
    /// The SHA-256 of its file, unless the node has not reported it within a day.
    pub sha256: Option<String>,
    /// Whether its recovery points are those of the applied analysis.
    pub agrees: bool,
}

/// The differences between the analysis and the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BiaDiff {
    /// The first 1,000 differences.
    pub differences: Vec<BiaDifference>,
    /// The number of all differences.
    pub total: u64,
}

/// A thing that only the analysis has, or only the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BiaDifference {
    /// `node`, `table`, `listener` or `flow`.
    pub subject: String,
    /// The node, the table as `TENANT/TABLE`, or the service.
    pub name: String,
    /// The difference, in words.
    pub detail: String,
}

/// The firewall rules that follow from the flows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BiaFirewalls {
    /// The nftables rule set of each node, by its name.
    pub nodes: BTreeMap<String, String>,
}

/// Reports of drills to import: all or none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewDrills {
    /// The JSON files that the drills wrote, each unchanged.
    pub reports: Vec<String>,
}

/// Access to the tenant in which drills write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrillAccess {
    /// The name of the tenant.
    pub tenant: String,
    /// Its table, which has the text field `value`.
    pub table: String,
    /// The Raft group that has the tenant in the responding node's region.
    pub group: String,
    /// The secret of its service account. It works from the caller's address only, and ends all earlier ones.
    pub secret: String,
    /// The time at which the secret expires, in Unix milliseconds.
    pub expires_ms: u64,
}

/// The latest drill of each scenario.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrillList {
    /// The drills, by scenario.
    pub drills: Vec<DrillView>,
    /// The disruptions that no drill has tried.
    pub untried: Vec<String>,
}

/// A drill beside its targets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrillView {
    /// The result.
    pub report: DrillReport,
    /// The recovery time objective of the applied analysis in milliseconds, unless that lacks the asset.
    pub rto_target_ms: Option<u64>,
    /// The recovery point objective of the applied analysis in milliseconds, unless that lacks the asset.
    pub rpo_target_ms: Option<u64>,
    /// Whether the drill has passed, and its measurements meet these targets.
    pub is_met: bool,
}

/// The result of a drill. Its measurements are the worst of its runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrillReport {
    /// The name of the scenario, such as `region-kill`.
    pub scenario: String,
    /// The SHA-256 of the report, in hexadecimal.
    pub sha256: String,
    /// The time of the drill, in Unix milliseconds.
    pub at_ms: u64,
    /// The version of the program that was tested.
    pub build: String,
    /// The registered tester that has signed the report.
    #[serde(default)]
    pub tester: Option<String>,
    /// The SHA-256 of the program, as that tester has signed it.
    #[serde(default)]
    pub program: Option<String>,
    /// Whether the short phases were used.
    pub is_short: bool,
    /// The asset whose targets were tested.
    pub asset: String,
    /// The disruption, such as `region_destroyed`.
    pub disruption: String,
    /// The number of runs in which the fault had an effect.
    pub runs: u64,
    /// The recovery time, in milliseconds.
    pub rto_ms: u64,
    /// The time in which acknowledged writes were lost, in milliseconds.
    pub rpo_ms: u64,
    /// The number of acknowledged writes that were lost.
    pub lost_writes: u64,
    /// Whether there was such a run, and each met the drill's own targets and checks.
    pub passed: bool,
}

impl DrillReport {
    /// Returns whether the drill met all its targets.
    pub const fn is_passed(&self) -> bool {
        self.passed
    }
}
