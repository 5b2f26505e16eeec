//! Alerts as the API returns them.

use super::severity::Severity;
use api::types::PageBounds;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

/// An entity and the number of events that involve it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Concerned)]
pub struct EntityEventCount {
    /// The entity's kind and name, such as `user:ann`.
    pub entity: String,
    /// The number of events.
    pub events: u64,
}

/// The entities of one kind that an alert or incident involves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = About)]
pub struct EntityKindSummary {
    /// The kind: `user`, `address`, `number`, `host`, `badge`, `session`, `tenant`, `node` or `region`.
    pub kind: String,
    /// The number of listed entities of this kind. `others` tells whether there are more.
    pub count: u64,
    /// The entities with the most events, at most three.
    pub first: Vec<EntityEventCount>,
    /// Whether there are more entities of this kind than are stored.
    pub others: bool,
}

/// An alert: a match of a detection rule.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AlertView {
    /// The alert's id. Replaying the same events gives the same id.
    pub id: String,
    /// The rule's id.
    pub rule: String,
    /// The rule's name, if the responding node has loaded the rule and its name differs from its id.
    pub name: Option<String>,
    /// The rule's title.
    pub title: String,
    /// The severity.
    pub severity: Severity,
    /// The time of the event that completed the match, in Unix milliseconds.
    pub time_ms: u64,
    /// The tenant that the alert concerns.
    pub tenant: Option<String>,
    /// The values of the rule's group-by fields, which all events of the alert share.
    pub group: Value,
    /// The incident that contains the alert.
    pub incident: Option<String>,
    /// The number of events so far, including those that continued the burst after the alert was raised.
    pub count: Option<u64>,
    /// The time of the most recent of them, in Unix milliseconds.
    pub last_event_ms: u64,
    /// A summary of the entities involved.
    pub about: Vec<EntityKindSummary>,
    /// The alert that replaces this one, if a late event invalidated it.
    pub superseded_by: Option<String>,
}

/// An alert with its details and events.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AlertDetail {
    /// The alert as in lists.
    #[serde(flatten)]
    pub alert: AlertView,
    /// A hash of the rule's meaning: it stays the same when a reload does not change what the rule detects.
    pub semantic_hash: String,
    /// The rule's tags as written in the rule, such as `attack.t1110`.
    pub tags: Vec<String>,
    /// The entities involved, including those of events that continued the burst: kind and name, such as `user:ann`.
    pub entities: Vec<String>,
    /// The same entities with the number of events for each.
    pub concerned: Vec<EntityEventCount>,
    /// The number of further involvements of entities that are not listed because there are too many.
    pub not_named: u64,
    /// The rule's description, as loaded by the responding node.
    pub description: Option<String>,
    /// The instructions for responders: a file beside the rule, or a URL.
    pub runbook: Option<String>,
    /// The time of the first event, in Unix milliseconds.
    pub first_ms: u64,
    /// The time of the last event, including those that continued the burst, in Unix milliseconds.
    pub last_ms: u64,
    /// Whether an event arrived later than the allowed lateness.
    pub late: bool,
    /// Whether an event's source clock was too far ahead, so that the time of receipt was used instead.
    pub clamped: bool,
    /// The smallest set of events that satisfies the rule, by time.
    pub events: Vec<AlertEvent>,
}

/// A summary of an event.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AlertEvent {
    /// The event's id.
    pub id: String,
    /// The time of the event, in Unix milliseconds.
    pub time_ms: u64,
    /// The OCSF class.
    pub class_uid: u32,
    /// The OCSF activity.
    pub activity_id: u32,
    /// A one-line description; empty if the tenant's text must not leave its region.
    pub text: String,
    /// The entities that the event involves.
    pub entities: Vec<String>,
}

/// A filter for alerts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AlertFilter {
    /// Selects alerts of the rule with this id or name.
    pub rule: Option<String>,
    /// Selects alerts of at least this severity.
    pub severity: Option<Severity>,
    /// Selects alerts of this tenant.
    pub tenant: Option<String>,
    /// Selects alerts that involve this entity, given as kind and name.
    pub entity: Option<(String, String)>,
    /// Selects alerts completed at or after this time, in Unix milliseconds.
    pub from_ms: Option<u64>,
    /// Selects alerts completed before this time, in Unix milliseconds.
    pub to_ms: Option<u64>,
    /// Whether to include alerts that a late event invalidated.
    pub superseded: bool,
    /// Whether the alerts are counted by rule too.
    pub counts: bool,
    /// The page to return.
    pub page: PageBounds,
}

/// A page of alerts.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AlertList {
    /// The alerts, newest first.
    pub alerts: Vec<AlertView>,
    /// The token of the next page, for `page_token`; `null` at the end.
    #[serde(rename = "next_page_token")]
    pub next: Option<String>,
    /// With `counts=true`: the alerts of all pages by rule, most first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub counts: Vec<RuleAlertCount>,
    /// The reason why the filter may match nothing, such as a name that does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// The alerts of one rule that match a filter.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = AlertsOfRule)]
pub struct RuleAlertCount {
    /// The rule's id.
    pub rule: String,
    /// The rule's title in its newest alert.
    pub title: String,
    /// The number of alerts.
    pub alerts: u64,
    /// The time of the newest, in Unix milliseconds.
    pub last_ms: u64,
}

/// An event of an alert, with the reasons why it matches.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct EventExplanation {
    /// The event as it was received.
    pub raw: String,
    /// The matching rules among those that the alert's rule consists of, as the responding node has loaded them now.
    pub matches: Vec<RuleMatch>,
}

/// A rule that matches an event.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct RuleMatch {
    /// The rule's title.
    pub title: String,
    /// The condition that holds.
    pub condition: String,
    /// The fields that the rule's selections test.
    pub fields: Vec<FieldMatch>,
}

/// The tests of a rule on one field of an event.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct FieldMatch {
    /// The name of the selection.
    pub selection: String,
    /// The field's name.
    pub field: String,
    /// Whether the field passes.
    pub holds: bool,
    /// The tests that decided this.
    pub tests: Vec<String>,
    /// The field's values in the event.
    pub values: Vec<String>,
}
