//! The errors of an invalid analysis, each with its line.

use super::terms::{ContinuityClass, Disruption, SecurityProperty};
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
    pub violation: BiaViolation,
}

/// A rule that an analysis violates.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BiaViolation {
    #[error("more than {TEXT_SIZE_BYTES_MAX} bytes")]
    TooLarge,
    /// The file is not TOML, or a member is missing, unknown or of the wrong type.
    #[error("{0}")]
    Syntax(Box<str>),
    #[error("{0}")]
    InvalidDuration(#[from] duration::ParseDurationError),
    #[error("the classes 0, 1, 2 and 3 must each be described once")]
    InvalidClassSet,
    #[error("class {0} has no target for {1}")]
    MissingTarget(ContinuityClass, Disruption),
    /// A class has a stricter target than a more urgent class.
    #[error("class {0} promises more for {1} than the class before it")]
    StricterThanPreviousClass(ContinuityClass, Disruption),
    /// Writes with remote durability have a larger RPO than others.
    #[error("rpo_remote for {0} is larger than rpo")]
    RemoteRpoTooLarge(Disruption),
    #[error("more than {ASSETS_MAX} assets")]
    TooManyAssets,
    #[error("an asset's name is 1 to 64 lower-case letters, digits, '-' or '_'")]
    InvalidAssetName,
    #[error("asset '{0}' is described twice")]
    DuplicateAsset(Box<str>),
    /// An asset does not recover within its maximum tolerable period of disruption.
    #[error("asset '{0}': its RTO for {1} is longer than its MTPD")]
    RtoExceedsMtpd(Box<str>, Disruption),
    #[error("asset '{0}': mbco.percent is 1 to 100")]
    InvalidMbcoPercent(Box<str>),
    #[error("asset '{0}': its own target for {1} is weaker than that of its class")]
    WeakerTarget(Box<str>, Disruption),
    #[error("asset '{0}': availability is critical, so its class is 0 or 1")]
    CriticalAssetInLowClass(Box<str>),
    #[error("asset '{0}' depends on '{1}', which is not described")]
    UnknownDependency(Box<str>, Box<str>),
    #[error("asset '{0}' depends on '{1}', which is of a less urgent class")]
    LessUrgentDependency(Box<str>, Box<str>),
    /// The name of a zone, flow or threat is malformed or not unique.
    #[error("{0} '{1}': a name is 1 to 64 lower-case letters, digits, '-' or '_', and is used once")]
    InvalidName(&'static str, Box<str>),
    /// An entry refers to an asset or zone that is not described.
    #[error("there is no {0} '{1}': describe it, or correct the name")]
    UnknownReference(&'static str, Box<str>),
    #[error("zone '{0}' has no networks: write networks = [\"10.1.0.0/16\"]")]
    NoNetworks(Box<str>),
    /// A flow has no port, and the cluster's description has no default for it.
    #[error("flow '{0}': write its port, such as port = \"tcp/443\"")]
    NoPort(Box<str>),
    #[error("flow '{0}': the service 'link' is only for the zone 'protected'")]
    LinkOutsideProtectedZone(Box<str>),
    #[error("invalid table pattern '{0}': write TENANT/TABLE, where either may be *")]
    InvalidTablePattern(Box<str>),
    /// Only `lint` reports this violation and the following ones.
    #[error("the analysis lacks {0}")]
    MissingSection(&'static str),
    #[error("asset '{0}' has no owner")]
    NoOwner(Box<str>),
    #[error("asset '{0}' has no threat: name it in a [[threat]]")]
    NoThreat(Box<str>),
    #[error("asset '{0}': the loss of {1} has a high impact and no measure: name it in a [[measure]]")]
    NoMeasure(Box<str>, SecurityProperty),
    #[error("there is no measure '{0}': `holdfast controls status` lists them")]
    UnknownMeasure(Box<str>),
}

/// Violations, each with its byte offset in the file.
pub(super) type Violations = Vec<(usize, BiaViolation)>;

/// Converts violations with byte offsets into errors with line numbers.
pub(super) fn to_line_errors(text: &str, violations: Violations) -> Vec<BiaError> {
    let line_ends: Vec<usize> = text.match_indices('\n').map(|(offset, _)| offset).collect();
    let locate = |(offset, violation): (usize, BiaViolation)| BiaError {
        line: 1 + line_ends.partition_point(|end| *end < offset),
        violation,
    };
    violations.into_iter().map(locate).collect()
}

impl fmt::Display for BiaError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "line {}: {}", self.line, self.violation)
    }
}

impl std::error::Error for BiaError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.violation)
    }
}
