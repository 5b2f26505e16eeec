//! The state of the whole cluster at a glance.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The findings about all regions.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct StatusReport {
    /// The name of the cluster.
    pub cluster: String,
    /// The worst level of any finding.
    pub level: StatusLevel,
    /// The findings, worst first.
    pub findings: Vec<StatusFinding>,
}

/// The gravity of a finding, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StatusLevel {
    /// Something does not work.
    Critical,
    /// Something could not be asked.
    Unknown,
    /// Something needs attention.
    Warning,
    /// It was checked, and works.
    Ok,
}

/// The state of one area in some places.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct StatusFinding {
    /// The gravity.
    pub level: StatusLevel,
    /// One of `nodes`, `replication`, `backups`, `paging`, `detection`, `settings`, `certificates`, `disks`, `changes`
    /// and `measures`.
    pub area: String,
    /// The regions or nodes; none for the whole cluster.
    pub places: Vec<String>,
    /// The finding in words.
    pub text: String,
    /// The next step, unless all is well.
    pub next: Option<String>,
}
