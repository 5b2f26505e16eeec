//! The faults of an analysis, each with its line.

use super::terms::{Class, Disruption, Property};
use model::duration;
use std::fmt;

/// Maximum number of assets in an analysis.
pub const ASSETS_MAX: usize = 1_000;
/// Maximum size of an analysis, in bytes.
pub const TEXT_SIZE_BYTES_MAX: usize = 1024 * 1024;

/// The error for an invalid analysis.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BiaError {
    /// The line, from 1.
    pub line: usize,
    pub rule: Rule,
}

/// The rules of an analysis.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rule {
    /// The file is not too large.
    #[error("more than {TEXT_SIZE_BYTES_MAX} bytes")]
    Size,
    /// The file is TOML in which no member is missing, unknown or of another type.
    #[error("{0}")]
    Syntax(Box<str>),
    /// Durations have a known form.
    #[error("{0}")]
    Duration(#[from] duration::NotADuration),
    /// Each of the classes 0 to 3 is described once.
    #[error("the classes 0, 1, 2 and 3 must each be described once")]
    Classes,
    /// A class has a target for each disruption.
    #[error("class {0} has no target for {1}")]
    TargetMissing(Class, Disruption),
    /// A less urgent class promises no more than a more urgent one.
    #[error("class {0} promises more for {1} than the class before it")]
    ClassOrder(Class, Disruption),
    /// Writes with remote durability have no larger RPO than others.
    #[error("rpo_remote for {0} is larger than rpo")]
    Remote(Disruption),
    /// There are not too many assets.
    #[error("more than {ASSETS_MAX} assets")]
    AssetCount,
    /// The name of an asset consists of lower-case letters, digits, '-' and '_'.
    #[error("an asset's name is 1 to 64 lower-case letters, digits, '-' or '_'")]
    AssetName,
    /// The names of assets are unique.
    #[error("asset '{0}' is described twice")]
    AssetTwice(Box<str>),
    /// An asset recovers within its maximum tolerable period of disruption.
    #[error("asset '{0}': its RTO for {1} is longer than its MTPD")]
    Mtpd(Box<str>, Disruption),
    /// The minimum service is 1 to 100 percent.
    #[error("asset '{0}': mbco.percent is 1 to 100")]
    Minimum(Box<str>),
    /// An asset's own target is at least as strict as that of its class.
    #[error("asset '{0}': its own target for {1} is weaker than that of its class")]
    WeakerTarget(Box<str>, Disruption),
    /// An asset whose loss is critical is of class 0 or 1.
    #[error("asset '{0}': availability is critical, so its class is 0 or 1")]
    CriticalClass(Box<str>),
    /// The assets that an asset depends on are described.
    #[error("asset '{0}' depends on '{1}', which is not described")]
    DependencyUnknown(Box<str>, Box<str>),
    /// The assets that an asset depends on are at least as urgent.
    #[error("asset '{0}' depends on '{1}', which is of a less urgent class")]
    DependencyClass(Box<str>, Box<str>),
    /// Zones, flows and threats have names like those of assets, each once.
    #[error("{0} '{1}': a name is 1 to 64 lower-case letters, digits, '-' or '_', and is used once")]
    Name(&'static str, Box<str>),
    /// The assets and zones that are referred to are described.
    #[error("there is no {0} '{1}': describe it, or correct the name")]
    Unknown(&'static str, Box<str>),
    /// A zone has addresses.
    #[error("zone '{0}' has no networks: write networks = [\"10.1.0.0/16\"]")]
    NoNetworks(Box<str>),
    /// A flow has a port, unless the cluster's description has it.
    #[error("flow '{0}': write its port, such as port = \"tcp/443\"")]
    NoPort(Box<str>),
    /// Only nodes reach the link between nodes.
    #[error("flow '{0}': the service 'link' is only for the zone 'protected'")]
    LinkZone(Box<str>),
    /// A table is named with its tenant.
    #[error("'{0}' is no table: write TENANT/TABLE, where either may be *")]
    TablePattern(Box<str>),
    /// The analysis has all its parts. Only `lint` checks this rule and the following ones.
    #[error("the analysis lacks {0}")]
    Lacks(&'static str),
    /// Somebody answers for each asset.
    #[error("asset '{0}' has no owner")]
    NoOwner(Box<str>),
    /// Each asset has been examined for threats.
    #[error("asset '{0}' has no threat: name it in a [[threat]]")]
    NoThreat(Box<str>),
    /// A measure is derived from each high or critical impact.
    #[error("asset '{0}': the loss of {1} has a high impact and no measure: name it in a [[measure]]")]
    NoMeasure(Box<str>, Property),
    /// The derived measures are in the catalogue.
    #[error("there is no measure '{0}': `holdfast controls status` lists them")]
    MeasureUnknown(Box<str>),
}

/// Broken rules, each with the byte offset at which it is broken.
pub(super) type Violations = Vec<(usize, Rule)>;

/// Turns offsets in a text into lines.
pub(super) fn located(text: &str, violations: Violations) -> Vec<BiaError> {
    let ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
    let locate = |(at, rule): (usize, Rule)| BiaError { line: 1 + ends.partition_point(|end| *end < at), rule };
    violations.into_iter().map(locate).collect()
}

impl fmt::Display for BiaError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "line {}: {}", self.line, self.rule)
    }
}

impl std::error::Error for BiaError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.rule)
    }
}
