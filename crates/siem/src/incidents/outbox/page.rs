//! Pages: whether one is still wanted, and what its outcome was.
//!
//! Somebody may acknowledge an incident after a page was stored and before a sink accepts it. So the incident is
//! checked before each attempt. The outcome of a page is stored as a record, from which the escalation learns whether
//! anybody was notified.

use api::ApiResult;
use detection::IncidentId;
use incidents::breach::ClockKind;
use incidents::escalation::{State, Stop};
use incidents::{IncidentCommand as Said, IncidentEngine, Input};
use machine::command::{Condition, RecordOperation};
use machine::control::platform;
use pipeline::sink::Notice;
use replica::platform::put;
use serde::{Deserialize, Serialize};

/// The current version of the stored format.
const VERSION: u32 = 1;
/// The author of these entries in the history of incidents.
const BY: &str = "outbox";
/// The longest reason in the history in characters.
const REASON_CHARACTERS_MAX: usize = 300;
/// The minimum number of simultaneous pages to the same contact that are combined into one.
const CROWD_MIN: usize = 4;
/// The key prefix of pages about an incident. The notification's id follows.
pub(crate) const PAGE: &str = "page/";

/// The outcome of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    /// A sink that reaches people accepted it.
    Taken,
    /// A sink rejected it permanently.
    Refused,
    /// It was no longer wanted.
    Withdrawn,
}

/// The outcome of a page as it is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Call {
    version: u32,
    sink: String,
    outcome: Outcome,
    at_ms: u64,
}

impl Call {
    /// Returns the outcome as one word.
    pub(crate) const fn outcome(&self) -> &'static str {
        match self.outcome {
            Outcome::Taken => "taken",
            Outcome::Refused => "refused",
            Outcome::Withdrawn => "withdrawn",
        }
    }

    /// Returns the operation that stores the outcome.
    pub fn put(notice: &Notice, sink: &str, outcome: Outcome, at_ms: u64) -> ApiResult<RecordOperation> {
        let call = Self { version: VERSION, sink: sink.to_owned(), outcome, at_ms };
        put(platform::CALLS, notice.key.clone(), Condition::Nothing, &call, format!("sinks/{sink}/{}", notice.key))
    }
}

/// The fields of a page's body that are used here.
#[derive(Deserialize)]
struct Body {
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
    clock: Option<ClockKind>,
    #[serde(default)]
    subject: String,
}

fn body(notice: &Notice) -> Option<Body> {
    serde_json::from_str(&notice.body).ok()
}

/// Returns the reason why a page is no longer wanted, or `None` if it still is.
pub(super) fn unwanted<'a>(
    engine: &IncidentEngine,
    notice: &Notice,
    mut others: impl Iterator<Item = &'a Notice>,
) -> Option<String> {
    let call = body(notice)?;
    let incident = engine.incidents().get(call.incident)?;
    if let Some(kind) = call.clock {
        let is_open =
            incident.clocks.iter().any(|one| one.kind == kind && one.subject == call.subject && one.is_open());
        return (!is_open).then(|| "the duty is met or does not exist any more".to_owned());
    }
    match State::of(incident).stop {
        Some(Stop::Acknowledged) => return Some("somebody has acknowledged in the meantime".to_owned()),
        Some(Stop::Ended) => return Some("the incident has ended in the meantime".to_owned()),
        Some(Stop::Merged) => return Some("the incident went up in another in the meantime".to_owned()),
        None => {}
    }
    let is_newer = |other: &Notice| {
        let is_same_way = other.to == notice.to && other.key.starts_with(PAGE);
        is_same_way
            && other.at_ms > notice.at_ms
            && body(other).is_some_and(|one| one.incident == call.incident && one.receiver == call.receiver)
    };
    others.any(is_newer).then(|| "a later call to the same waits".to_owned())
}

/// Returns the command that records in the incident's history that somebody was not notified.
pub(super) fn not_told(notice: &Notice, reason: &str) -> Option<Input> {
    Some(of_incident(body(notice)?.incident, BY, target(notice), reason))
}

/// See [`not_told`].
pub(crate) fn of_incident(incident: IncidentId, by: &str, target: String, reason: &str) -> Input {
    let reason = reason.chars().filter(|c| !c.is_control()).take(REASON_CHARACTERS_MAX).collect();
    let command = Said::NotNotified { target, reason };
    Input::Command { incident, by: by.to_owned(), why: None, seen: None, command }
}

/// Returns the target of a page.
pub(crate) fn target(notice: &Notice) -> String {
    body(notice).map(|body| named(&body.target, body.person.as_deref())).unwrap_or_default()
}

/// Returns a target, with the person on call if it is a schedule: `schedule:primary/ann`.
pub(crate) fn named(target: &str, person: Option<&str>) -> String {
    match person {
        Some(person) if target.starts_with("schedule:") => format!("{target}/{person}"),
        _ => target.to_owned(),
    }
}

/// Returns the contact of a page, and how many pages to it were planned at the same time. Returns `None` if they are
/// too few to be combined.
pub(super) fn crowd(notice: &Notice) -> Option<(String, usize)> {
    let call = notice.key.starts_with(PAGE).then(|| body(notice)).flatten()?;
    (call.together >= CROWD_MIN).then(|| (format!("{:?} {}", notice.to, call.receiver), call.together))
}

/// Combines pages to the same contact: the most severe one, with a list of the others.
pub(super) fn bundled(notices: &[Notice]) -> Option<Notice> {
    let gravest = notices.iter().max_by_key(|notice| (notice.severity, std::cmp::Reverse(notice.at_ms)))?;
    let mut body: serde_json::Value = serde_json::from_str(&gravest.body).ok()?;
    let others = notices.iter().filter(|notice| notice.key != gravest.key);
    let other = |notice: &Notice| {
        let said: serde_json::Value = serde_json::from_str(&notice.body).unwrap_or_default();
        let mut other = serde_json::Map::from_iter([("key".to_owned(), notice.key.as_str().into())]);
        for name in ["incident", "title", "severity", "tenant", "entities", "acknowledge_by_ms"] {
            other.insert(name.to_owned(), said[name].clone());
        }
        serde_json::Value::from(other)
    };
    body["also"] = others.clone().map(other).collect::<Vec<_>>().into();
    let (title, urge) = gravest.subject.rsplit_once(": ").unwrap_or((&gravest.subject, "acknowledge"));
    let subject = format!("{title} and {} more incidents: {urge}", others.count());
    Some(Notice { subject, body: body.to_string(), ..gravest.clone() })
}
