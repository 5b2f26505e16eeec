//! Escalation: the policy, the on-call schedules and the running escalations.

use api::types::Etag;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An example policy for the OpenAPI document.
const EXAMPLE_POLICY: &str = r#"version = 1
[[person]]
login = "ann"
email = "ann@example.org"
[[policy]]
name = "all"
severity_min = "low"
[[policy.step]]
notify = ["person:ann"]
acknowledge_within = "10m"
"#;

/// The escalation policy: a document that defines people, teams, schedules and policies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PolicyView {
    /// The revision number, starting at 1.
    pub revision: u64,
    /// The document, in TOML.
    pub text: String,
    /// The login of the user who applied it.
    pub by: String,
    /// The time at which it was applied, in Unix milliseconds.
    pub applied_ms: u64,
    /// The reason for the change.
    pub why: Option<String>,
    /// Possible gaps: policies without a fallback, and recipients that no sink of the responding node can notify.
    pub warnings: Vec<String>,
    /// The version for `If-Match`, also sent as `ETag`.
    pub etag: Etag,
}

/// A new escalation policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ApplyPolicy {
    /// The document, in TOML.
    #[schema(min_length = 1, max_length = 49152, example = json!(EXAMPLE_POLICY))]
    pub text: String,
    /// The reason for the change.
    #[schema(max_length = 2048)]
    pub why: Option<String>,
}

/// The people on call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OnCallList {
    /// The time that the response is for, in Unix milliseconds.
    pub at_ms: u64,
    /// The schedules, by name.
    pub schedules: Vec<OnCallView>,
}

/// The person on call in a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OnCallView {
    /// The name of the schedule.
    pub schedule: String,
    /// The login of the person on call; `null` if nobody is.
    pub login: Option<String>,
    /// The time of the next hand-over, in Unix milliseconds; `null` if none is foreseeable.
    pub until_ms: Option<u64>,
    /// The login of the next person on call; `null` if nobody is.
    pub next: Option<String>,
}

/// The escalations of incidents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EscalationList {
    /// The escalations: stopped ones last, otherwise the most recent first.
    pub escalations: Vec<EscalationView>,
}

/// The state of the escalation of one incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EscalationView {
    /// The incident's id.
    pub incident: String,
    /// The name of the policy that applies.
    pub policy: Option<String>,
    /// The state: `running`, `quiet` while notifications are muted, `exhausted` after the last step without a response,
    /// `no_policy`, or `stopped`.
    pub standing: String,
    /// The reason for stopping: `acknowledged`, `ended` or `merged`.
    pub stopped_by: Option<String>,
    /// The time of the first notification, in Unix milliseconds.
    pub begun_ms: u64,
    /// The current round through the policy's steps, starting at 1.
    pub round: Option<u32>,
    /// The current step, starting at 1.
    pub step: Option<u32>,
    /// The recipients notified in that step.
    pub told: Vec<String>,
    /// The deadline for an acknowledgement, after which the next step begins, in Unix milliseconds.
    pub acknowledge_by_ms: Option<u64>,
    /// The total number of notifications sent.
    pub sent: u64,
}
