//! Actions on incidents, and mutes of entities and rules.

use super::severity::{IncidentStatus, Priority, Severity};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An action on an incident.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IncidentAction {
    /// Acknowledges it.
    Acknowledge,
    /// Assigns it to a user.
    Assign(Assign),
    /// Removes the assignee.
    Unassign,
    /// Adds a comment.
    Comment(Comment),
    /// Changes the status.
    SetStatus(SetStatus),
    /// Sets the severity.
    SetSeverity(SetSeverity),
    /// Sets the priority.
    SetPriority(SetPriority),
    /// Writes the post-mortem, which is needed for closing.
    PostMortem(Comment),
    /// Closes it.
    Close(Close),
    /// Merges other incidents into it.
    Merge(Merge),
    /// Moves some of its alerts to a new incident.
    Split(Split),
    /// Undoes a merge or split.
    Undo(Undo),
    /// Mutes its notifications for a while.
    Mute(MuteIncident),
    /// Ends the mute.
    Unmute,
    /// Starts a reporting deadline.
    StartDeadline(StartDeadline),
    /// Records that the report was made.
    MeetDeadline(MeetDeadline),
    /// Records that no report is needed.
    StopDeadline(StopDeadline),
}

/// An assignment of an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Assign {
    /// The login of the assignee.
    #[schema(min_length = 1, max_length = 2048)]
    pub assignee: String,
}

/// A comment on an incident, or its post-mortem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Comment {
    /// The text.
    #[schema(min_length = 1, max_length = 8192)]
    pub text: String,
}

/// A new status for an incident. It is closed by its own route; reopening it needs a reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetStatus {
    /// The status: `in_progress`, `on_hold` or `resolved`.
    pub status: IncidentStatus,
    /// The reason.
    #[schema(min_length = 1, max_length = 2048)]
    pub why: Option<String>,
}

/// A severity for an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetSeverity {
    /// The severity; `null` derives it from the alerts again.
    pub severity: Option<Severity>,
    /// The reason.
    #[schema(min_length = 1, max_length = 2048)]
    pub why: Option<String>,
}

/// A priority for an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetPriority {
    /// The priority; `null` derives it from severity and risk again.
    pub priority: Option<Priority>,
    /// The reason.
    #[schema(min_length = 1, max_length = 2048)]
    pub why: Option<String>,
}

/// The conclusion of an incident, whose cause and actions are appended to the post-mortem. Give both, or neither if a
/// post-mortem was written before.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"cause": "a script with an old password", "actions": "it has a new one"}))]
pub struct Close {
    /// The cause of the incident.
    #[schema(min_length = 1, max_length = 8192)]
    pub cause: Option<String>,
    /// The actions that were taken.
    #[schema(min_length = 1, max_length = 8192)]
    pub actions: Option<String>,
    /// The verdict. The incident's history keeps it as the reason of the closing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<IncidentVerdict>,
}

/// The judgement of an incident's alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum IncidentVerdict {
    /// An attack or a fault.
    TruePositive,
    /// The rules were right, and the activity was allowed.
    Benign,
    /// The rules were wrong.
    FalsePositive,
}

/// Incidents to merge into this one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Merge {
    /// The ids of the incidents to merge.
    #[schema(min_items = 1, max_items = 256)]
    pub incidents: Vec<String>,
    /// The reason.
    #[schema(min_length = 1, max_length = 2048)]
    pub why: Option<String>,
}

/// Alerts to move to a new incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Split {
    /// The ids of the alerts: not all of the incident's.
    #[schema(min_items = 1, max_items = 256)]
    pub alerts: Vec<String>,
    /// The reason.
    #[schema(min_length = 1, max_length = 2048)]
    pub why: Option<String>,
}

/// A merge, split or undo to revert.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Undo {
    /// The `id` of the change in the history.
    pub change: String,
    /// The reason.
    #[schema(min_length = 1, max_length = 2048)]
    pub why: String,
}

/// A mute of an incident's notifications. Its risk is still computed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Suppress)]
pub struct MuteIncident {
    /// The time at which the mute ends, in Unix milliseconds; at most seven days ahead.
    #[serde(deserialize_with = "api::number::timestamp")]
    pub until_ms: u64,
    /// The reason.
    #[schema(min_length = 1, max_length = 2048)]
    pub why: String,
}

/// A kind of reporting deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = ClockKind)]
pub enum DeadlineKind {
    /// Breach of personal data, to the supervisory authority: 72 hours (GDPR art. 33(1)).
    GdprAuthority,
    /// Early warning of a significant incident, to the CSIRT: 24 hours (NIS2 art. 23(4)(a)).
    Nis2EarlyWarning,
    /// Notification of a significant incident, to the CSIRT: 72 hours (NIS2 art. 23(4)(b)).
    Nis2Notification,
    /// Breach of personal data, from the operator as processor to a controller: without undue delay (GDPR art. 33(2));
    /// 24 hours unless the contract sets another limit.
    ProcessorNotice,
}

impl DeadlineKind {
    /// The name used in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::GdprAuthority => "gdpr_authority",
            Self::Nis2EarlyWarning => "nis2_early_warning",
            Self::Nis2Notification => "nis2_notification",
            Self::ProcessorNotice => "processor_notice",
        }
    }
}

/// A reporting deadline to start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = StartClock)]
pub struct StartDeadline {
    /// The kind.
    pub clock: DeadlineKind,
    /// The authority, controller or tenant that the report is addressed to or is about.
    #[schema(min_length = 1, max_length = 2048)]
    pub subject: String,
    /// The time at which the incident became known, in Unix milliseconds; now if absent.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    pub aware_ms: Option<u64>,
    /// The contractual limit in hours; never more than the law allows.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    pub limit_hours: Option<u64>,
    /// The reason.
    #[schema(min_length = 1, max_length = 2048)]
    pub why: Option<String>,
}

/// A report that was made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MeetClock)]
pub struct MeetDeadline {
    /// The kind of the deadline.
    pub clock: DeadlineKind,
    /// The subject of the deadline, as given when it was started.
    #[schema(min_length = 1, max_length = 2048)]
    pub subject: String,
    /// The time of the report, in Unix milliseconds; now if absent.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    pub at_ms: Option<u64>,
    /// The recipient's reference number.
    #[schema(min_length = 1, max_length = 2048)]
    pub reference: String,
}

/// A reporting deadline to cancel because no report is needed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = StopClock)]
pub struct StopDeadline {
    /// The kind of the deadline.
    pub clock: DeadlineKind,
    /// The subject of the deadline, as given when it was started.
    #[schema(min_length = 1, max_length = 2048)]
    pub subject: String,
    /// The reason.
    #[schema(min_length = 1, max_length = 2048)]
    pub why: String,
}

/// A reporting deadline of an incident.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ClockView)]
pub struct DeadlineView {
    /// The kind.
    pub clock: DeadlineKind,
    /// The authority, controller or tenant that the report is addressed to or is about.
    pub subject: String,
    /// The time at which the incident became known, in Unix milliseconds.
    pub aware_ms: u64,
    /// The deadline, in Unix milliseconds.
    pub due_ms: u64,
    /// The state: `running`, `overdue`, `met`, `met_late` or `stopped`.
    pub state: String,
    /// The time left in milliseconds, negative if overdue or met late; `null` if met in time or stopped.
    pub left_ms: Option<i64>,
    /// The time of the report, in Unix milliseconds.
    pub met_ms: Option<u64>,
    /// The recipient's reference number.
    pub reference: Option<String>,
}

/// A mute of notifications about an entity or a rule. Alerts still open incidents and add to their risk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"entity": "user:ann", "until_ms": 1797616800000_u64, "why": "a drill"}))]
pub struct NewMute {
    /// The entity: kind and name, such as `user:ann`. Give either this or `rule`.
    #[schema(max_length = 512, pattern = "^(user|address|session|host|tenant|node|region|badge|number):.+$")]
    pub entity: Option<String>,
    /// The rule's id or name. Give either this or `entity`.
    #[schema(min_length = 1, max_length = 2048)]
    pub rule: Option<String>,
    /// The tenant to whose alerts the mute is restricted; all tenants if absent.
    pub tenant: Option<String>,
    /// The time at which the mute ends, in Unix milliseconds; at most seven days ahead.
    #[serde(deserialize_with = "api::number::timestamp")]
    pub until_ms: u64,
    /// The reason.
    #[schema(min_length = 1, max_length = 2048)]
    pub why: String,
}

/// A mute of notifications about an entity or a rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MuteView {
    /// The id: always the same for the same entity or rule and tenant.
    pub id: String,
    /// The entity: kind and name, such as `user:ann`.
    pub entity: Option<String>,
    /// The rule's id.
    pub rule: Option<String>,
    /// The tenant to whose alerts the mute is restricted; `null` for all tenants.
    pub tenant: Option<String>,
    /// The time at which the mute ends, in Unix milliseconds.
    pub until_ms: u64,
    /// The login of the user who created it.
    pub by: String,
    /// The reason.
    pub why: String,
}

/// The active mutes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MuteList {
    /// The mutes, by their end times.
    pub mutes: Vec<MuteView>,
}
