//! Alerts: the findings of rules, with their events and the entities that they concern.
//!
//! The module holds pure data. An alert's id is a hash of its content, so that a replay writes the same record again.

use crate::id::{AlertId, Digest, EventId, SemanticHash};
use crate::whom::Whom;
use events::Event;
use rustc_hash::FxBuildHasher;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher as _;
use std::sync::Arc;

/// The maximum number of characters of a field's text in a summary.
pub const SUMMARY_TEXT_CHARACTERS_MAX: usize = 256;

/// The number of places in the cache of recent entities.
const LATELY_MAX: usize = 1_024;

/// The severity of a rule's findings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Relevant only together with other findings.
    #[default]
    Informational,
    /// Notable.
    Low,
    /// Needs investigation.
    Medium,
    /// Needs immediate investigation.
    High,
    /// Certainly an incident.
    Critical,
}

impl Severity {
    /// Returns its name in lower case, as in rules.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Informational => "informational",
            Self::Low => "low",
            Self::Medium => "medium",
            Self::High => "high",
            Self::Critical => "critical",
        }
    }
    /// Returns the severity with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Informational, Self::Low, Self::Medium, Self::High, Self::Critical]
            .into_iter()
            .find(|severity| severity.name() == name)
    }
}

/// The kind of an entity. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EntityKind {
    /// A login name.
    User,
    /// A network address, or the name a log gives for one.
    Address,
    /// A session.
    Session,
    /// A host that wrote logs.
    Host,
    /// A tenant.
    Tenant,
    /// A node of the platform.
    Node,
    /// A region of the platform.
    Region,
    /// A badge of a person or visitor.
    Badge,
}

/// A person or thing that an alert concerns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Entity {
    /// The kind.
    pub kind: EntityKind,
    /// Its name, in lower case for users, addresses and hosts.
    pub name: Arc<str>,
}

/// The fields that name entities, with the kinds of these entities. OCSF's fields come first, then those of products
/// with other names.
const ENTITY_FIELDS: [(&str, EntityKind); 31] = [
    ("user.name", EntityKind::User),
    ("actor.user.name", EntityKind::User),
    ("src_endpoint.ip", EntityKind::Address),
    ("src_endpoint.name", EntityKind::Address),
    ("actor.session.uid", EntityKind::Session),
    ("session.uid", EntityKind::Session),
    ("unmapped.badge", EntityKind::Badge),
    ("device.hostname", EntityKind::Host),
    ("metadata.tenant_uid", EntityKind::Tenant),
    ("unmapped.node", EntityKind::Node),
    ("cloud.region", EntityKind::Region),
    // Windows.
    ("TargetUserName", EntityKind::User),
    ("SubjectUserName", EntityKind::User),
    ("User", EntityKind::User),
    ("IpAddress", EntityKind::Address),
    ("SourceIp", EntityKind::Address),
    ("Computer", EntityKind::Host),
    // AWS, Microsoft 365.
    ("userIdentity.userName", EntityKind::User),
    ("sourceIPAddress", EntityKind::Address),
    ("UserId", EntityKind::User),
    ("ClientIP", EntityKind::Address),
    // Elastic's schema.
    ("source.ip", EntityKind::Address),
    ("client.ip", EntityKind::Address),
    ("host.name", EntityKind::Host),
    // Plain JSON.
    ("username", EntityKind::User),
    ("user", EntityKind::User),
    ("src_ip", EntityKind::Address),
    ("source_ip", EntityKind::Address),
    ("client_ip", EntityKind::Address),
    ("hostname", EntityKind::Host),
    ("host", EntityKind::Host),
];

/// Returns the fields that name entities.
pub(crate) fn entity_fields() -> impl Iterator<Item = &'static str> {
    ENTITY_FIELDS.iter().map(|(field, _)| *field)
}

/// Returns the fields that name entities of a kind, the most precise first.
pub fn fields_of(kind: EntityKind) -> impl Iterator<Item = &'static str> {
    ENTITY_FIELDS.iter().filter(move |(_, of)| *of == kind).map(|(field, _)| *field)
}

/// A cache of recently named entities. Most events name the same few, which can then be shared.
#[derive(Debug, Default)]
pub struct Lately(Vec<Option<(Box<str>, Entity)>>);

impl Lately {
    /// Returns the entities that an event concerns.
    pub fn entities(&mut self, event: &Event) -> BTreeSet<Entity> {
        let named = ENTITY_FIELDS.iter().filter_map(|&(field, kind)| {
            let text = event.text(field).filter(|text| !text.is_empty())?;
            Some(self.entity(kind, text))
        });
        named.collect()
    }

    /// Returns the entity of this kind with this name.
    fn entity(&mut self, kind: EntityKind, text: &str) -> Entity {
        if text.len() > SUMMARY_TEXT_CHARACTERS_MAX {
            return entity(kind, text);
        }
        self.0.resize(LATELY_MAX, None);
        let hash = FxBuildHasher.hash_one((kind, text));
        let place = &mut self.0[hash as usize % LATELY_MAX];
        match place {
            Some((known, entity)) if entity.kind == kind && **known == *text => entity.clone(),
            _ => place.insert((text.into(), entity(kind, text))).1.clone(),
        }
    }
}

fn entity(kind: EntityKind, text: &str) -> Entity {
    let text: String = text.chars().take(SUMMARY_TEXT_CHARACTERS_MAX).collect();
    let name = match kind {
        EntityKind::User | EntityKind::Address | EntityKind::Host => text.to_lowercase(),
        _ => text,
    };
    Entity { kind, name: name.into() }
}

/// A short form of an event, as listed in alerts and incidents.
///
/// It is the only part of an event that is replicated with its alert. If the tenant's events must stay in their region,
/// `text` is left out ([`EventSummary::tuple`]), so that no text of a raw event leaves it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventSummary {
    /// The event's id.
    pub id: EventId,
    /// The time of the event in milliseconds since 1970.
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
    pub fn tuple(event: &Event, lately: &mut Lately) -> Self {
        Self {
            id: event.id,
            time_ms: event.time_ms,
            class_uid: event.class_uid,
            activity_id: event.activity_id,
            text: String::new(),
            entities: lately.entities(event),
        }
    }

    /// Returns the summary of an event.
    pub fn of(event: &Event, lately: &mut Lately) -> Self {
        let said = event.text("message").map(str::to_owned).or_else(|| action(event));
        let mut text = said.unwrap_or_else(|| String::from_utf8_lossy(&event.raw).trim().to_owned());
        if text.len() > SUMMARY_TEXT_CHARACTERS_MAX {
            text = text.chars().take(SUMMARY_TEXT_CHARACTERS_MAX).collect();
        }
        Self { text, ..Self::tuple(event, lately) }
    }
}

/// Describes an audit event in words: `role.grant auditor, soc to sam by root from 192.0.2.7`.
fn action(event: &Event) -> Option<String> {
    let mut said = event.text("api.operation")?.to_owned();
    let mut say = |word: &str, what: Option<&str>| {
        said.extend(what.into_iter().flat_map(|what| [word, what]));
    };
    let (user, actor) = (event.text("user.name"), event.text("actor.user.name"));
    let privileges = event.fields.get("privileges").and_then(Value::as_array).map(|all| {
        let names: Vec<&str> = all.iter().filter_map(Value::as_str).collect();
        names.join(", ")
    });
    say(" ", privileges.as_deref());
    match user {
        // The name of the account is more useful than the path of its record.
        Some(user) => say(if privileges.is_some() { " to " } else { " " }, Some(user)),
        None => say(" ", event.text("resources.name")),
    }
    say(" by ", actor.filter(|actor| Some(*actor) != user));
    say(" from ", event.text("src_endpoint.ip"));
    // The names of some actions already say that they failed.
    let has_failed = event.text("status") == Some("Failure");
    say(
        " ",
        Some("failed").filter(|word| has_failed && !event.text("api.operation").is_some_and(|of| of.contains(word))),
    );
    say(": ", event.text("status_detail"));
    Some(said)
}

/// The rule of an alert, as alerts and incidents refer to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleReference {
    /// The rule's id. If it has none, its name or title.
    pub id: Arc<str>,
    /// Its title.
    pub title: Arc<str>,
    /// The hash of its meaning.
    pub semantic_hash: SemanticHash,
    /// Its tags, such as `attack.t1110`.
    pub tags: Vec<Arc<str>>,
}

/// The finding of a rule for a set of events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// The hash of tenant, rule, meaning, group key and events.
    pub id: AlertId,
    /// The tenant that owns the alert.
    pub tenant: Arc<str>,
    /// The rule.
    pub rule: RuleReference,
    /// The severity, taken from the rule's level.
    pub severity: Severity,
    /// The fields by which the rule groups, with their values. Empty for a rule on single events.
    pub group_key: BTreeMap<String, String>,
    /// The entities that its events concern.
    pub entities: BTreeSet<Entity>,
    /// The minimal set of events that satisfies the rule, ordered by time. There may be thousands, shared with other
    /// alerts.
    pub events: Vec<Arc<EventSummary>>,
    /// The time of the first event.
    pub first_ms: u64,
    /// The time of the last event.
    pub last_ms: u64,
    /// Whether an event arrived after the allowed lateness.
    pub late: bool,
    /// Whether the clock of an event's source was too far ahead, so that the time of receipt is used instead.
    #[serde(default)]
    pub clamped: bool,
    /// The number of events that are not listed because the record would be too large.
    #[serde(default)]
    pub events_left_out: u64,
    /// The number of entities that are not listed, for the same reason.
    #[serde(default)]
    pub entities_left_out: u64,
}

impl Alert {
    /// Returns the alert of a rule for a set of events, which must not be empty.
    pub fn new(
        tenant: Arc<str>,
        rule: RuleReference,
        severity: Severity,
        group_key: BTreeMap<String, String>,
        events: impl IntoIterator<Item = impl Into<Arc<EventSummary>>>,
    ) -> Self {
        let events: Vec<Arc<EventSummary>> = events.into_iter().map(Into::into).collect();
        let mut hash = Digest::new("holdfast alert 1");
        hash.part(tenant.as_bytes()).part(rule.id.as_bytes()).part(rule.semantic_hash.as_bytes());
        for (field, value) in &group_key {
            hash.part(field.as_bytes()).part(value.as_bytes());
        }
        let mut ids: Vec<EventId> = events.iter().map(|event| event.id).collect();
        ids.sort_unstable();
        ids.dedup();
        hash.part(b"events");
        for id in &ids {
            hash.part(id.as_bytes());
        }
        Self {
            id: AlertId::of(hash),
            tenant,
            rule,
            severity,
            group_key,
            entities: distinct(&events),
            first_ms: events.iter().map(|event| event.time_ms).min().unwrap_or_default(),
            last_ms: events.iter().map(|event| event.time_ms).max().unwrap_or_default(),
            events,
            late: false,
            clamped: false,
            events_left_out: 0,
            entities_left_out: 0,
        }
    }

    /// Returns the entities that it concerns, each with the number of its events.
    pub fn whom(&self) -> Whom {
        let mut whom = Whom::default();
        self.events.iter().for_each(|event| whom.note(event));
        if self.events_left_out > 0 {
            let listed: BTreeSet<&Entity> = self.events.iter().flat_map(|event| &event.entities).collect();
            self.entities.iter().filter(|entity| !listed.contains(entity)).for_each(|entity| whom.add(entity, 1));
        }
        whom.miss(self.entities_left_out);
        whom
    }
}

/// Returns the entities that events concern.
fn distinct(events: &[Arc<EventSummary>]) -> BTreeSet<Entity> {
    let mut entities = Vec::new();
    let mut before: Option<&BTreeSet<Entity>> = None;
    for event in events {
        // Most events concern the same entities as the previous one.
        let others = event.entities.iter().filter(|entity| before.is_none_or(|before| !before.contains(entity)));
        entities.extend(others.cloned());
        before = Some(&event.entities);
    }
    // Sorting once is faster than keeping the entities sorted.
    BTreeSet::from_iter(entities)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variants_keep_their_numbers() {
        use EntityKind as Entity;
        let entities = (Entity::User, Entity::Address, Entity::Session, Entity::Host, Entity::Tenant, Entity::Node);
        assert_eq!(model::codec::encode(&(entities, Entity::Region, Entity::Badge)), [1, 0, 1, 2, 3, 4, 5, 6, 7]);
    }
}
