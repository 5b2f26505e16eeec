//! Summaries of events, as alerts and incidents list them.

use crate::entity::{Entity, EntityCache, SUMMARY_TEXT_CHARACTERS_MAX};
use crate::id::EventId;
use crate::matched::{EventHeader, MatchedEvent};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// The fields that summaries and the detector read of most events that match, beside those that name entities.
pub(crate) const SUMMARY_FIELDS: [&str; 14] = [
    "api.operation",
    "call.direction",
    "call.outcome",
    "message",
    events::event::PARSER_FIELD,
    "metadata.uid",
    "privileges",
    "process.cmd_line",
    "resources.name",
    "service.name",
    "status",
    "status_detail",
    "status_id",
    "type",
];

/// A short form of an event, as listed in alerts and incidents.
///
/// It is the only part of an event that is replicated with its alert. If the tenant's events must stay in their region,
/// `text` is empty or one of our own phrases ([`EventSummary::without_text`]), so that no text of a raw event leaves it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventSummary {
    pub id: EventId,
    pub time_ms: u64,
    /// Its OCSF class.
    pub class_uid: u32,
    /// Its OCSF activity.
    pub activity_id: u32,
    /// One line about the event: its message, or the action with its target, actor and source.
    pub text: String,
    /// The entities that it concerns.
    pub entities: BTreeSet<Entity>,
}

impl EventSummary {
    /// Returns the summary of an event whose text must not leave its region.
    pub fn without_text(event: &impl MatchedEvent, entity_cache: &mut EntityCache) -> Self {
        let EventHeader { id, time_ms, class_uid, activity_id, .. } = event.header();
        let text = describe_outcome(event).unwrap_or_default().to_owned();
        Self { id, time_ms, class_uid, activity_id, text, entities: entity_cache.entities(event) }
    }

    /// Returns the summary of an event. Its text is the message, else the action in words, else the raw event.
    pub fn from_event(event: &impl MatchedEvent, entity_cache: &mut EntityCache) -> Self {
        let message = describe_command(event)
            .or_else(|| event.text("message").map(str::to_owned))
            .or_else(|| describe_action(event));
        let mut text = message.unwrap_or_else(|| String::from_utf8_lossy(event.raw()).trim().to_owned());
        if text.len() > SUMMARY_TEXT_CHARACTERS_MAX {
            text = text.chars().take(SUMMARY_TEXT_CHARACTERS_MAX).collect();
        }
        Self { text, ..Self::without_text(event, entity_cache) }
    }
}

/// Describes a process of auditd, whose own record has the arguments in hexadecimal.
fn describe_command(event: &impl MatchedEvent) -> Option<String> {
    let is_auditd = event.text(events::event::PARSER_FIELD) == Some("auditd") && event.text("type") == Some("EXECVE");
    Some(format!("Started: {}", event.text("process.cmd_line").filter(|_| is_auditd)?))
}

/// Describes a login or a call with its outcome, in words that quote nothing.
fn describe_outcome(event: &impl MatchedEvent) -> Option<&'static str> {
    use events::normalise::class::{AUTHENTICATION, DATASTORE};
    let status_id = || event.value("status_id")?.as_u64();
    Some(match (event.header().class_uid, event.header().activity_id) {
        (DATASTORE, _) => return None,
        (AUTHENTICATION, 1) if status_id()? == 1 => "Login succeeded",
        (AUTHENTICATION, 1 | 99) if status_id()? == 2 => "Login failed",
        _ => match (event.text("call.direction")?, event.text("call.outcome")? == "answered") {
            ("outbound", true) => "Outbound call, answered",
            ("outbound", false) => "Outbound call, not answered",
            ("inbound", true) => "Inbound call, answered",
            ("inbound", false) => "Inbound call, not answered",
            _ => "Internal call",
        },
    })
}

/// Describes an audit event in words: `role.grant auditor, soc to sam by root from 192.0.2.7`.
fn describe_action(event: &impl MatchedEvent) -> Option<String> {
    let operation = event.text("api.operation")?;
    let mut line = String::with_capacity(128) + operation;
    let mut append = |prefix: &str, text: Option<&str>| {
        line.extend(text.into_iter().flat_map(|text| [prefix, text]));
    };
    let user = event.text("user.name");
    let actor = event.text("actor.user.name");
    // The user of a call of an API is its caller, not its object.
    let user = user.filter(|_| event.header().class_uid != events::normalise::class::API_ACTIVITY);
    let privileges = event.value("privileges");
    let privileges = privileges.as_deref().and_then(Value::as_array).map(|values| {
        let names: Vec<&str> = values.iter().filter_map(Value::as_str).collect();
        names.join(", ")
    });
    append(" ", privileges.as_deref());
    match user {
        // The name of the account is more useful than the path of its record.
        Some(user) => append(if privileges.is_some() { " to " } else { " " }, Some(user)),
        None => append(" ", event.text("resources.name")),
    }
    append(" by ", actor.filter(|actor| Some(*actor) != user));
    append(" from ", event.text("src_endpoint.ip"));
    // The names of some actions already say that they failed.
    let has_failed = event.text("status") == Some("Failure");
    append(" ", Some("failed").filter(|word| has_failed && !operation.contains(word)));
    append(": ", event.text("status_detail"));
    Some(line)
}
