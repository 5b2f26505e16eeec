//! The state of the whole cluster at a glance.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The findings about all regions, and the deadlines, as far as the session sees them.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct StatusReport {
    /// The name of the cluster.
    pub cluster: String,
    /// The worst level of any finding.
    pub level: StatusLevel,
    /// The extent of the report. Only with `cluster` does `level` say anything about the cluster.
    #[serde(default)]
    pub scope: StatusScope,
    /// The findings, worst first.
    pub findings: Vec<StatusFinding>,
}

/// The extent of a report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StatusScope {
    /// The cluster was examined.
    #[default]
    Cluster,
    /// It has only the deadlines of the session's tenant.
    Tenant,
    /// It has only the deadlines of the session's account.
    Own,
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
    /// One of `nodes`, `replication`, `copies`, `files`, `healing`, `backups`, `pipeline`, `paging`, `detection`,
    /// `settings`, `certificates`, `disks`, `changes`, `upgrade`, `measures`, `deadlines` and `scope`.
    pub area: String,
    /// The regions or nodes; none for the whole cluster.
    pub places: Vec<String>,
    /// The finding in words.
    pub text: String,
    /// The next step, unless all is well. For a deadline it is a command line, also at the level `ok`, in which words
    /// in capitals stand for what a person must supply; `null` if the caller has nothing to do now.
    pub next: Option<String>,
    /// The time of a deadline, in Unix milliseconds.
    #[serde(default)]
    pub due_ms: Option<u64>,
    /// The kind of a deadline, such as `secret`, `grant` or `password`.
    #[serde(default)]
    pub kind: Option<String>,
}
