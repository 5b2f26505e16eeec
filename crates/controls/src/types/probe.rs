//! Probes, which try violations and expect the refusal.

use super::measure::CheckState;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The tenant in which probes try violations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProbeTenant {
    /// The name.
    pub tenant: String,
    /// Whether this request has created it.
    pub created: bool,
}

/// The probes to run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"names": ["tom-7.0"]}))]
pub struct ProbeNames {
    /// Names of probes, or ids of measures. Without any, all probes run.
    #[serde(default)]
    #[schema(max_items = 1000)]
    pub names: Vec<String>,
}

/// The result of a probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProbeResult {
    /// The name of the probe.
    pub name: String,
    /// The violation that it tries.
    pub tries: String,
    /// `failed` if the violation got through, and `missing` if it could not be tried.
    pub state: CheckState,
    /// The finding, with the step that went wrong.
    pub detail: String,
}

/// The results of probes in one region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProbeRun {
    /// The name of the region.
    pub region: String,
    /// The results.
    pub results: Vec<ProbeResult>,
    /// The names of the probes for which the request had no time left.
    pub remaining: Vec<String>,
}
