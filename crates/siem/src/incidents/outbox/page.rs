//! Pages: whether one is still wanted, and what its outcome was.
//!
//! Somebody may acknowledge an incident after a page was stored and before a sink accepts it. So the incident is
//! checked before each attempt. The outcome of a page is stored as a record, from which the escalation learns whether
//! anybody was notified.

use api::ApiResult;
use detection::IncidentId;
use incidents::breach::DeadlineKind;
use incidents::escalation::{EscalationState, StopReason};
use incidents::{IncidentCommand, IncidentEngine, IncidentInput};
use machine::command::{RecordOperation, WriteCondition};
use machine::control::platform;
use pipeline::sink::Notification;
use replica::platform::put_operation;
use serde::{Deserialize, Serialize};

const VERSION: u32 = 1;
/// The author of these entries in the history of incidents.
const AUTHOR: &str = "outbox";
/// The longest reason in the history in characters.
const REASON_CHARACTERS_MAX: usize = 300;
/// The minimum number of simultaneous pages to the same contact that are combined into one.
const BURST_MIN: usize = 4;
/// The key prefix of pages about an incident. The notification's id follows.
pub(crate) const PAGE_KEY_PREFIX: &str = "page/";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum PageOutcome {
    /// A sink that reaches people accepted it.
    Taken,
    /// A sink rejected it permanently.
    Refused,
    /// It was no longer wanted.
    Withdrawn,
}

/// The outcome of a page as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PageRecord {
    version: u32,
    sink: String,
    outcome: PageOutcome,
    at_ms: u64,
}

impl PageRecord {
    pub(crate) const fn outcome(&self) -> &'static str {
        match self.outcome {
            PageOutcome::Taken => "taken",
            PageOutcome::Refused => "refused",
            PageOutcome::Withdrawn => "withdrawn",
        }
    }

    /// Returns the operation that stores the outcome.
    pub fn put(page: &Notification, sink: &str, outcome: PageOutcome, at_ms: u64) -> ApiResult<RecordOperation> {
        let record = Self { version: VERSION, sink: sink.to_owned(), outcome, at_ms };
        put_operation(
            platform::PAGES,
            page.key.clone(),
            WriteCondition::Always,
            &record,
            format!("sinks/{sink}/{}", page.key),
        )
    }
}

/// The fields of a page's body that are used here.
#[derive(Deserialize)]
struct PageBody {
    incident: IncidentId,
    #[serde(default)]
    target: String,
    #[serde(default)]
    person: Option<String>,
    /// The number of pages to the same contact that were planned together.
    #[serde(default)]
    together: usize,
    #[serde(default)]
    receiver: serde_json::Value,
    /// The reporting deadline, if the page is a reminder.
    clock: Option<DeadlineKind>,
    #[serde(default)]
    subject: String,
}

fn parse_body(page: &Notification) -> Option<PageBody> {
    serde_json::from_str(&page.body).ok()
}

/// Returns the reason why a page is no longer wanted, or `None` if it still is. `others` are the queued pages.
pub(super) fn obsolete_reason<'a>(
    engine: &IncidentEngine,
    page: &Notification,
    mut others: impl Iterator<Item = &'a Notification>,
) -> Option<String> {
    let fields = parse_body(page)?;
    let Some(incident) = engine.incidents().get(fields.incident) else {
        return engine.incidents().survivor(fields.incident).map(|_| "its split was undone in the meantime".to_owned());
    };
    // A reminder is wanted while its deadline is open. Any other page is wanted until the escalation stops, or until a
    // later page about the same incident waits for the same contact.
    if let Some(kind) = fields.clock {
        let is_open =
            incident.deadlines.iter().any(|item| item.kind == kind && item.subject == fields.subject && item.is_open());
        return (!is_open).then(|| "the reporting deadline is met or no longer exists".to_owned());
    }
    match EscalationState::from_incident(incident).stop_reason {
        Some(StopReason::Acknowledged) => return Some("somebody has acknowledged in the meantime".to_owned()),
        Some(StopReason::Ended) => return Some("the incident has ended in the meantime".to_owned()),
        Some(StopReason::Merged) => return Some("the incident was merged in the meantime".to_owned()),
        None => {}
    }
    let is_newer = |other: &Notification| {
        let is_same_contact = other.to == page.to && other.key.starts_with(PAGE_KEY_PREFIX);
        is_same_contact
            && other.at_ms > page.at_ms
            && parse_body(other)
                .is_some_and(|item| item.incident == fields.incident && item.receiver == fields.receiver)
    };
    others.any(is_newer).then(|| "a later page to the same contact is queued".to_owned())
}

/// Returns the command that records in the incident's history that somebody was not notified.
pub(super) fn not_sent_command(page: &Notification, reason: &str) -> Option<IncidentInput> {
    Some(not_notified_command(parse_body(page)?.incident, AUTHOR, page_target(page), reason))
}

/// Like [`not_sent_command`], for a given incident, author and target.
pub(crate) fn not_notified_command(incident: IncidentId, by: &str, target: String, reason: &str) -> IncidentInput {
    let reason = reason.chars().filter(|c| !c.is_control()).take(REASON_CHARACTERS_MAX).collect();
    let command = IncidentCommand::NotNotified { target, reason };
    IncidentInput::Command { incident, by: by.to_owned(), reason: None, expected_versions: None, command }
}

pub(crate) fn page_target(page: &Notification) -> String {
    parse_body(page).map(|body| target_name(&body.target, body.person.as_deref())).unwrap_or_default()
}

/// Returns a target, with the person on call if it is a schedule: `schedule:primary/ann`.
pub(crate) fn target_name(target: &str, person: Option<&str>) -> String {
    match person {
        Some(person) if target.starts_with("schedule:") => format!("{target}/{person}"),
        _ => target.to_owned(),
    }
}

/// Returns a page's contact and the number of pages planned for it at once, or `None` if too few to be combined.
pub(super) fn burst_key(page: &Notification) -> Option<(String, usize)> {
    let fields = page.key.starts_with(PAGE_KEY_PREFIX).then(|| parse_body(page)).flatten()?;
    (fields.together >= BURST_MIN).then(|| (format!("{:?} {}", page.to, fields.receiver), fields.together))
}

/// Combines pages to the same contact: the most severe one, with a list of the others.
pub(super) fn combine(pages: &[Notification]) -> Option<Notification> {
    let most_severe = pages.iter().max_by_key(|page| (page.severity, std::cmp::Reverse(page.at_ms)))?;
    let mut body: serde_json::Value = serde_json::from_str(&most_severe.body).ok()?;
    let others = pages.iter().filter(|page| page.key != most_severe.key);
    let summarise = |page: &Notification| {
        let other_body: serde_json::Value = serde_json::from_str(&page.body).unwrap_or_default();
        let mut members = serde_json::Map::from_iter([("key".to_owned(), page.key.as_str().into())]);
        for name in
            ["incident", "title", "severity", "tenant", "entities", "acknowledge_by_ms", "cause", "round", "step"]
        {
            members.insert(name.to_owned(), other_body[name].clone());
        }
        serde_json::Value::from(members)
    };
    body["also"] = others.clone().map(summarise).collect::<Vec<_>>().into();
    let (title, prompt) = most_severe.subject.rsplit_once(": ").unwrap_or((&most_severe.subject, "acknowledge"));
    let subject = format!("{title} and {} more incidents: {prompt}", others.count());
    Some(Notification { subject, body: body.to_string(), ..most_severe.clone() })
}
