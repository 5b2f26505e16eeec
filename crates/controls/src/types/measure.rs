//! The measures of the specification, and their state.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The way in which a measure is carried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MeasureClass {
    /// The platform refuses violations, or does the thing itself.
    Enforced,
    /// The platform records and compares what others report.
    Evidenced,
    /// People do it; the platform has the owner, the deadline and the attestation.
    Organisational,
}

/// The state of a measure. Only `satisfied` is good.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MeasureState {
    /// All its checks have passed, recently enough.
    Satisfied,
    /// None has failed, but one has no result, or one that is too old.
    NoEvidence,
    /// A violation got through, or a finding is bad.
    Failed,
    /// It needs a feature that this version lacks.
    Waiting,
    /// An approved exception says that it does not apply, until a date.
    NotApplicable,
    /// An approved exception accepts that it is not satisfied, until a date.
    RiskAccepted,
}

/// The way in which a check finds its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CheckKind {
    /// A violation is tried, and must be refused.
    Probe,
    /// The platform reads its own state, or what its nodes have measured.
    Observation,
    /// Somebody has stated it in a register. That is never enforcement.
    Attestation,
}

/// The result of a check, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CheckState {
    /// It holds.
    Passed,
    /// There is no result, or it is too old.
    Missing,
    /// A violation got through, or a finding is bad.
    Failed,
}

/// A check of a measure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CheckView {
    /// The name of the probe, observation or condition, or the register with the topic.
    pub name: String,
    /// The way in which it finds its result.
    pub kind: CheckKind,
    /// The thing that it tries, or that holds if it passes.
    pub holds: String,
    /// The state.
    pub state: CheckState,
    /// The finding.
    pub detail: String,
    /// The time that the oldest part of the finding speaks for, in Unix milliseconds.
    pub at_ms: Option<u64>,
    /// The next step, unless it has passed.
    pub next: Option<String>,
    /// Whether it rests on entries of a sample company.
    pub sample: bool,
}

/// An approved exception from a measure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MeasureException {
    /// The reason.
    pub reason: String,
    /// The login of the person who asked for it.
    pub author: String,
    /// The login of the second person.
    pub approver: String,
    /// The end, in Unix milliseconds.
    pub until_ms: u64,
}

/// A measure with its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MeasureView {
    /// The id, such as `tom-4.7.2`.
    pub id: String,
    /// The title of its section.
    pub section: String,
    /// The title.
    pub title: String,
    /// The demand.
    pub text: String,
    /// The way in which the platform carries it.
    pub carried_by: String,
    /// The class.
    pub class: MeasureClass,
    /// The part that is not enforced although it was planned to be, and the reason.
    pub lowered: Option<String>,
    /// The feature that this version lacks.
    pub waits_for: Option<String>,
    /// The office that answers for it.
    pub owner: String,
    /// The greatest age of evidence, in milliseconds. Results of probes and observations count for a day at most.
    pub freshness_ms: u64,
    /// Controls of ISO/IEC 27001:2022 Annex A.
    pub iso: Vec<String>,
    /// Articles of the GDPR.
    pub gdpr: Vec<String>,
    /// The state.
    pub state: MeasureState,
    /// Whether it is satisfied only as far as `lowered` says. Totals count these apart.
    #[serde(default)]
    pub in_part: bool,
    /// The next step, unless it is satisfied.
    pub next: Option<String>,
    /// The exception that is in force.
    pub exception: Option<MeasureException>,
    /// The checks.
    pub checks: Vec<CheckView>,
}

/// The state of all measures at one time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Assessment {
    /// The name of the cluster.
    pub cluster: String,
    /// The tenant that it is about; absent for the whole cluster.
    pub tenant: Option<String>,
    /// The time, in Unix milliseconds.
    pub at_ms: u64,
    /// Whether a check rests on entries of a sample company, so that it proves nothing about a real one.
    pub sample: bool,
    /// The measures, in the order of the specification.
    pub measures: Vec<MeasureView>,
}

/// One measure, with the steps of its probes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MeasureDetail {
    /// The tenant that it is about; absent for the whole cluster.
    pub tenant: Option<String>,
    /// Whether the registers have entries of a sample company.
    pub sample: bool,
    /// The measure.
    pub measure: MeasureView,
    /// The probes among its checks.
    pub probes: Vec<MeasureProbe>,
}

/// The requests of a probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MeasureProbe {
    /// The name.
    pub name: String,
    /// The steps in words, in order.
    pub steps: Vec<String>,
}

/// A time in which a measure was not satisfied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MeasureGap {
    /// The id of the measure.
    pub id: String,
    /// The state.
    pub state: MeasureState,
    /// The beginning, in Unix milliseconds.
    pub from_ms: u64,
    /// The end, in Unix milliseconds; absent if it lasts.
    pub until_ms: Option<u64>,
    /// The finding at its beginning.
    pub detail: String,
}
