//! Received events, and incidents as the API returns them.

use super::alert::{AlertView, EntityEventCount, EntityKindSummary};
use super::incident_action::DeadlineView;
use super::severity::{IncidentStatus, Priority, Severity};
use api::types::{Etag, PageBounds};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// The result of sending events. They are stored durably and will be evaluated.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Ingested)]
pub struct IngestResponse {
    /// The number of events in the request.
    pub accepted: u64,
    /// The number of them that had been received before. They are stored only once.
    pub repeated: u64,
}

/// The order of a list of incidents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum IncidentSort {
    /// The most recently opened first.
    #[default]
    Newest,
    /// The most recently updated first.
    Updated,
    /// The highest risk first.
    Risk,
    /// The highest priority first, then by risk.
    Priority,
    /// The highest severity first, then by risk.
    Severity,
    /// The earliest reporting deadline first.
    Due,
}

/// A filter for incidents. Incidents that were merged into others are never listed.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct IncidentFilter {
    /// Selects incidents with one of these statuses; all if empty.
    pub statuses: BTreeSet<IncidentStatus>,
    /// Selects incidents of at least this severity.
    pub severity: Option<Severity>,
    /// Selects incidents of at least this priority.
    pub priority: Option<Priority>,
    /// Selects incidents assigned to this login; unassigned ones if it is empty.
    pub assignee: Option<String>,
    /// Selects incidents of this tenant.
    pub tenant: Option<String>,
    /// Selects incidents that involve this entity, given as kind and name.
    pub entity: Option<(String, String)>,
    /// Selects incidents with this text in their id, title, entities, rules or comments, ignoring case.
    pub text: Option<String>,
    /// Whether to combine similar incidents into one row.
    pub alike: bool,
    /// The order of the list.
    pub sort: IncidentSort,
    /// The page to return.
    pub page: PageBounds,
}

/// A page of incidents.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct IncidentList {
    /// The incidents in the requested order, without their events.
    pub incidents: Vec<IncidentSummary>,
    /// The number of rows on all pages.
    pub total: u64,
    /// The token of the next page, for `page_token`; `null` at the end.
    #[serde(rename = "next_page_token")]
    pub next: Option<String>,
    /// The reason why the filter may match nothing, such as a name that does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// The revision of all incidents on the responding node.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct IncidentsRevision {
    /// An opaque value that changes when an incident opens or its history grows.
    pub revision: String,
}

/// A summary of an incident.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct IncidentSummary {
    /// The incident's id.
    pub id: String,
    /// The title.
    pub title: String,
    /// The severity.
    pub severity: Severity,
    /// The priority.
    pub priority: Priority,
    /// The risk in points, which decreases with time.
    pub risk: u64,
    /// The status.
    pub status: IncidentStatus,
    /// The tenant that the incident concerns.
    pub tenant: Option<String>,
    /// The login of the assignee.
    pub assignee: Option<String>,
    /// The login of the user who acknowledged it; `null` if it is not acknowledged.
    pub acknowledged_by: Option<String>,
    /// The time of its first event, in Unix milliseconds.
    pub first_ms: u64,
    /// The time of its last event, in Unix milliseconds.
    pub last_ms: u64,
    /// The time at which it was opened, in Unix milliseconds.
    pub opened_ms: u64,
    /// The last time at which it was opened or reopened, or got a new entity, in Unix milliseconds.
    #[serde(default)]
    pub widened_ms: u64,
    /// The time of the last entry in its history, in Unix milliseconds.
    pub updated_ms: u64,
    /// The time at which it was closed, in Unix milliseconds.
    pub closed_ms: Option<u64>,
    /// The number of its alerts.
    pub alert_count: u64,
    /// A summary of the entities involved, for all incidents that the row stands for.
    pub about: Vec<EntityKindSummary>,
    /// The ids of the other incidents that this row stands for, at most 500, if `alike` was requested.
    pub alike: Vec<String>,
    /// The earliest open reporting deadline, in Unix milliseconds; `null` if there is none.
    pub due_ms: Option<u64>,
    /// The time until which its notifications are muted, in Unix milliseconds; `null` if they are not.
    pub quiet_until_ms: Option<u64>,
    /// The incident into which it was merged.
    pub merged_into: Option<String>,
}

/// An incident with its details.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct IncidentView {
    /// The summary.
    #[serde(flatten)]
    pub summary: IncidentSummary,
    /// The severity that a person set, if any.
    pub severity_set: Option<Severity>,
    /// The priority that a person set, if any.
    pub priority_set: Option<Priority>,
    /// The components of the risk.
    pub risk_parts: RiskView,
    /// The MITRE ATT&CK tactics and techniques.
    pub attack: AttackView,
    /// The entities involved and their connections.
    pub graph: EntityGraph,
    /// All stored entities with the least number of events for each, including those that the graph omits.
    pub concerned: Vec<EntityEventCount>,
    /// The legal and contractual reporting deadlines.
    pub clocks: Vec<DeadlineView>,
    /// The post-mortem: what happened, why, and what prevents it from happening again.
    pub post_mortem: Option<String>,
    /// The ids of incidents that were merged into this one.
    pub absorbed: Vec<String>,
    /// The alerts, oldest first.
    pub alerts: Vec<AlertView>,
    /// The rules that raised the alerts.
    pub rules: Vec<RuleNote>,
    /// At most ten other incidents of the same tenant that involve the same user, address, session or badge, including
    /// closed ones, most recent first.
    pub related: Vec<RelatedIncident>,
    /// The blocks of its addresses that are in force.
    #[serde(default)]
    pub blocks: Vec<super::block::BlockView>,
    /// The normalised (OCSF) events, oldest first. The number is limited.
    pub events: Vec<Value>,
    /// The history of actions and comments, oldest first.
    pub history: Vec<IncidentNote>,
    /// The version for `If-Match`, also sent as `ETag`.
    pub etag: Etag,
}

/// A description of a rule, as loaded by the responding node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RuleNote {
    /// The rule's id.
    pub rule: String,
    /// The rule's name, if it differs from the id.
    pub name: Option<String>,
    /// The rule's title.
    pub title: String,
    /// The rule's description.
    pub description: Option<String>,
    /// The instructions for responders: a file beside the rule, or a URL.
    pub runbook: Option<String>,
}

/// Another incident that involves the same entities.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RelatedIncident {
    /// The incident's id.
    pub id: String,
    /// The title.
    pub title: String,
    /// The status.
    pub status: IncidentStatus,
    /// The time of its last event, in Unix milliseconds.
    pub last_ms: u64,
    /// At most three entities that both incidents involve, such as `user:ann`.
    pub shared: Vec<String>,
}

/// The components of an incident's risk.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RiskView {
    /// The total, in points.
    pub score: u64,
    /// The level: `info`, `low`, `medium`, `high` or `critical`.
    pub level: String,
    /// The contribution of each rule before the factors are applied, in thousandths of a point.
    pub rules: BTreeMap<String, u64>,
    /// The highest criticality among the entities involved: `low`, `normal`, `high` or `vital`.
    pub criticality: String,
    /// The tactics through which the attack progressed. Each after the first adds a quarter to the risk.
    pub tactics: Vec<String>,
}

/// ATT&CK tactics and techniques in one version of the matrix, whatever version the rules were written for.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AttackView {
    /// The version of the matrix.
    pub version: u16,
    /// The tactics, in the order of an attack.
    pub tactics: Vec<String>,
    /// The technique ids, such as `T1110.003`.
    pub techniques: Vec<String>,
    /// Techniques whose ids in the rules are outdated.
    pub renamed: Vec<RenamedTechnique>,
    /// Tags that are neither tactics nor techniques: groups, software and unknown tags.
    pub others: Vec<String>,
}

/// A technique with a new id.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RenamedTechnique {
    /// The id in the rule.
    pub written: String,
    /// The current id.
    pub now: String,
    /// The version of the matrix that introduced the new id.
    pub since: u16,
}

/// The entities of an incident. Two entities are connected if an alert involves both.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct EntityGraph {
    /// The entities, those with the most alerts first; kinds that occur in nearly every event come last.
    pub entities: Vec<EntityView>,
    /// The connections, those with the most alerts first.
    pub edges: Vec<EntityEdge>,
    /// The number of entities and connections that were omitted because of the size limit.
    pub left_out: u64,
}

/// An entity that an incident involves.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct EntityView {
    /// The kind: `user`, `address`, `session`, `host`, `tenant`, `node`, `region`, `badge` or `number`.
    pub kind: String,
    /// The name.
    pub name: String,
    /// The number of the incident's alerts that involve it.
    pub alerts: u64,
    /// The least number of events that involve it; several rules may have seen different events.
    pub events: u64,
    /// The risk over all recent incidents, muted ones included; computed for the first 32 entities only, otherwise 0.
    pub risk: u64,
}

/// A connection of two entities.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct EntityEdge {
    /// The first entity: kind and name, such as `user:ann`.
    pub one: String,
    /// The second entity.
    pub other: String,
    /// The number of alerts that involve both.
    pub alerts: u64,
}

/// An entry in the history of an incident.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct IncidentNote {
    /// The id of the change, for undoing it.
    pub id: String,
    /// The time, in Unix milliseconds.
    pub time_ms: u64,
    /// The login of the user, or `detector` for automatic changes.
    pub actor: String,
    /// The action: `opened`, `acknowledged`, `assigned`, `commented`, `merged`, `closed`, …
    pub act: String,
    /// The comment, or the parameters of the action.
    pub text: String,
    /// The reason, if one was given.
    pub why: Option<String>,
    /// The reason why the change has no effect, if it has none.
    pub void: Option<String>,
    /// Whether the change reopened the incident.
    pub reopened: bool,
    /// The outcome of a notification (`notified`): `waits` until a sink answers, then `taken`, `refused` or
    /// `withdrawn`.
    pub outcome: Option<String>,
}

/// The timeline of an incident, oldest first.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Timeline {
    /// The events, alerts and actions.
    pub moments: Vec<TimelineEntry>,
    /// The least number of events that are not listed: those beyond the size limit, and the rest of a burst.
    pub left_out: u64,
}

/// An item of a timeline.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case", tag = "kind")]
#[schema(as = Moment)]
pub enum TimelineEntry {
    /// An event of one or more alerts.
    #[schema(title = "MomentOfEvent")]
    Event {
        /// The time, in Unix milliseconds.
        time_ms: u64,
        /// A one-line description.
        text: String,
        /// The entities that it involves, such as `user:ann`.
        entities: Vec<String>,
        /// The ids of the alerts that contain it.
        alerts: Vec<String>,
    },
    /// An alert.
    #[schema(title = "MomentOfAlert")]
    Alert {
        /// The time at which its rule matched, in Unix milliseconds.
        time_ms: u64,
        /// The alert's id.
        alert: String,
        /// The rule's id.
        rule: String,
        /// The rule's title.
        title: String,
        /// The severity.
        severity: Severity,
    },
    /// An action on the incident.
    #[schema(title = "MomentOfAct")]
    Act {
        /// The time, in Unix milliseconds.
        time_ms: u64,
        /// The incident that was acted on: this one, or one that was merged into it.
        incident: String,
        /// The history entry.
        note: IncidentNote,
    },
}

impl TimelineEntry {
    pub(crate) const fn time_ms(&self) -> u64 {
        match self {
            Self::Event { time_ms, .. } | Self::Alert { time_ms, .. } | Self::Act { time_ms, .. } => *time_ms,
        }
    }
}
