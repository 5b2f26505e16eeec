//! Entities: the users, addresses and hosts that events name. Each gets one name, whichever source logged it.
//!
//! Placeholders for a missing name are not entities, because they would join unrelated alerts.

use crate::matched::MatchedEvent;
use events::event::PARSER_FIELD;
use rustc_hash::FxBuildHasher;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::hash::BuildHasher as _;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Placeholders that logs contain instead of a name.
const PLACEHOLDERS: [&str; 12] =
    ["-", "--", "?", "*", "(none)", "n/a", "nil", "none", "null", "undefined", "unknown", "(unknown)"];

/// Returns the entity of a kind and a name as logged; `None` if the name is empty or a placeholder.
pub fn normalise(kind: EntityKind, name: &str) -> Option<Entity> {
    let cleaned: String = name.chars().filter(|character| !character.is_control()).collect();
    let cleaned = cleaned.trim();
    let name = match kind {
        EntityKind::Session | EntityKind::Tenant => cleaned.to_owned(),
        EntityKind::User | EntityKind::Node | EntityKind::Region => cleaned.to_lowercase(),
        EntityKind::Host => cleaned.to_lowercase().trim_end_matches('.').to_owned(),
        EntityKind::Badge => {
            cleaned.to_lowercase().chars().filter(|c| !c.is_whitespace() && !matches!(c, '-' | ':')).collect()
        }
        EntityKind::Number => {
            cleaned.to_lowercase().chars().filter(|c| !c.is_whitespace() && !matches!(c, '-' | '(' | ')')).collect()
        }
        EntityKind::Address => normalise_address(cleaned)?,
    };
    let truncated: String = name.chars().take(SUMMARY_TEXT_CHARACTERS_MAX).collect();
    let truncated = match kind {
        EntityKind::Host | EntityKind::Address => truncated.trim_end_matches(|c: char| c == '.' || c.is_whitespace()),
        _ => truncated.trim_end(),
    };
    let is_name = !truncated.is_empty() && !PLACEHOLDERS.contains(&truncated.to_lowercase().as_str());
    is_name.then(|| Entity { kind, name: truncated.into() })
}

/// The names of entity kinds in API, policies and command line.
const KINDS: [(&str, EntityKind); 9] = [
    ("user", EntityKind::User),
    ("address", EntityKind::Address),
    ("session", EntityKind::Session),
    ("host", EntityKind::Host),
    ("tenant", EntityKind::Tenant),
    ("node", EntityKind::Node),
    ("region", EntityKind::Region),
    ("badge", EntityKind::Badge),
    ("number", EntityKind::Number),
];

pub fn kind_name(kind: EntityKind) -> &'static str {
    KINDS.iter().find(|(_, candidate)| *candidate == kind).map_or("", |(name, _)| name)
}

/// Parses a kind's name and an entity's name, such as `user` and `Ann`; `None` if either is invalid.
pub fn parse(kind: &str, name: &str) -> Option<Entity> {
    let (_, kind) = KINDS.iter().find(|(kind_text, _)| *kind_text == kind)?;
    normalise(*kind, name)
}

/// Returns kind and name, such as `user:ann`.
pub fn qualified_name(entity: &Entity) -> String {
    format!("{}:{}", kind_name(entity.kind), entity.name)
}

/// Normalises an entity; `None` if its name is empty or a placeholder.
pub fn normalise_entity(entity: &Entity) -> Option<Entity> {
    normalise(entity.kind, &entity.name)
}

/// Normalises an address: removes port, brackets and zone, and turns mapped IPv6 into IPv4. Treats other text as a host
/// name. Returns `None` for the unspecified address.
fn normalise_address(text: &str) -> Option<String> {
    let bare = text.trim_start_matches('[').trim_end_matches(['.', ']']);
    let parsed = text
        .parse::<SocketAddr>()
        .map(|socket| socket.ip())
        .or_else(|_| bare.split('%').next().unwrap_or(bare).parse::<IpAddr>());
    match parsed.map(|address| address.to_canonical()) {
        Ok(address) if address.is_unspecified() => None,
        Ok(address) => Some(address.to_string()),
        Err(_) => Some(text.to_lowercase().trim_end_matches('.').to_owned()),
    }
}

/// Returns whether entities of a kind are in nearly every event. They join alerts only if an alert has no others.
pub const fn is_broad(kind: EntityKind) -> bool {
    matches!(kind, EntityKind::Host | EntityKind::Tenant | EntityKind::Node | EntityKind::Region)
}

/// Returns whether an address is the same machine in every network.
pub fn is_public_address(name: &str) -> bool {
    match name.parse::<IpAddr>() {
        // 100.64.0.0/10 is for carriers' NAT, and overlay networks use it too.
        Ok(IpAddr::V4(ip)) => !(ip.is_private() || ip.is_link_local() || matches!(ip.octets(), [100, 64..=127, _, _])),
        Ok(IpAddr::V6(ip)) => !(ip.is_unique_local() || ip.is_unicast_link_local()),
        Err(_) => false,
    }
}

/// Returns whether an entity never joins alerts, because every host has it.
pub fn is_ubiquitous(entity: &Entity) -> bool {
    let is_loopback = |address: IpAddr| address.is_loopback();
    match entity.kind {
        EntityKind::Address => &*entity.name == "localhost" || entity.name.parse().is_ok_and(is_loopback),
        EntityKind::Host => matches!(&*entity.name, "localhost" | "localhost.localdomain"),
        // Callers who withhold their number have a word instead.
        EntityKind::Number => !entity.name.contains(|c: char| c.is_ascii_digit()),
        // Windows' built-in accounts, with or without a domain.
        EntityKind::User => {
            let account = entity.name.rsplit('\\').next().unwrap_or_default();
            matches!(account, "system" | "local service" | "network service" | "anonymous logon")
        }
        _ => false,
    }
}

/// The maximum number of characters of a field's text in a summary.
pub const SUMMARY_TEXT_CHARACTERS_MAX: usize = 256;

/// The number of slots in the direct-mapped cache of recent entities.
const CACHE_SLOTS: usize = 1_024;

/// The kind of an entity. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EntityKind {
    /// A login name.
    User,
    /// A network address, or the name a log gives for one.
    Address,
    Session,
    /// A host that wrote logs.
    Host,
    Tenant,
    /// A node of the platform.
    Node,
    /// A region of the platform.
    Region,
    /// A badge of a person or visitor.
    Badge,
    /// A telephone number.
    Number,
}

/// A person or thing that an alert concerns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Entity {
    pub kind: EntityKind,
    /// Its name, in lower case for users, addresses and hosts.
    pub name: Arc<str>,
}

/// The fields that name entities, with their kinds. OCSF's fields come first, then those of products with other names.
const ENTITY_FIELDS: [(&str, EntityKind); 34] = [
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
    // Calls.
    ("call.destination", EntityKind::Number),
    ("call.caller", EntityKind::Number),
    // Windows.
    ("TargetUserName", EntityKind::User),
    ("SubjectUserName", EntityKind::User),
    ("User", EntityKind::User),
    ("IpAddress", EntityKind::Address),
    ("SourceIp", EntityKind::Address),
    ("Computer", EntityKind::Host),
    ("Hostname", EntityKind::Host),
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

/// Returns the fields that name entities in a parser's events. If the parser has set OCSF's fields, the cloud's native
/// fields are skipped: they also hold placeholders, ids and service names, which would join unrelated alerts.
pub(crate) fn entity_fields(parser: Option<&str>) -> impl Iterator<Item = (&'static str, EntityKind)> + use<> {
    let replaced: &'static [&'static str] = match parser {
        Some("aws") => &["userIdentity.userName", "sourceIPAddress"],
        Some("azure" | "microsoft_365") => &["UserId", "ClientIP"],
        _ => &[],
    };
    ENTITY_FIELDS.iter().copied().filter(move |(field, _)| !replaced.contains(field))
}

/// Returns the fields that name entities of a kind, the most precise first.
pub fn fields_for_kind(kind: EntityKind) -> impl Iterator<Item = &'static str> {
    ENTITY_FIELDS.iter().filter(move |(_, field_kind)| *field_kind == kind).map(|(field, _)| *field)
}

/// A cache of recently named entities. Most events name the same few, which can then be shared.
#[derive(Debug, Default)]
pub struct EntityCache {
    slots: Vec<Option<(Box<str>, Entity)>>,
}

impl EntityCache {
    /// Returns the entities that an event concerns.
    pub fn entities(&mut self, event: &impl MatchedEvent) -> BTreeSet<Entity> {
        let entities = entity_fields(event.text(PARSER_FIELD)).filter_map(|(field, kind)| {
            let text = event.text(field).filter(|text| !text.is_empty())?;
            Some(self.get_or_insert(kind, text))
        });
        entities.collect()
    }

    pub(crate) fn get_or_insert(&mut self, kind: EntityKind, text: &str) -> Entity {
        if text.len() > SUMMARY_TEXT_CHARACTERS_MAX {
            return entity_from_log(kind, text);
        }
        self.slots.resize(CACHE_SLOTS, None);
        let hash = FxBuildHasher.hash_one((kind, text));
        let slot = &mut self.slots[hash as usize % CACHE_SLOTS];
        match slot {
            Some((cached_text, entity)) if entity.kind == kind && **cached_text == *text => entity.clone(),
            _ => slot.insert((text.into(), entity_from_log(kind, text))).1.clone(),
        }
    }
}

/// Returns an entity as alerts list it: only shortened and in lower case. [`normalise`] gives its canonical name.
pub(crate) fn entity_from_log(kind: EntityKind, text: &str) -> Entity {
    let text: String = text.chars().take(SUMMARY_TEXT_CHARACTERS_MAX).collect();
    let name = match kind {
        EntityKind::User | EntityKind::Address | EntityKind::Host => text.to_lowercase(),
        _ => text,
    };
    Entity { kind, name: name.into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn assert_normalises(kind: EntityKind, logged: &str, expected: Option<&str>) {
        let actual = normalise(kind, logged);
        assert_eq!(actual.as_ref().map(|entity| &*entity.name), expected, "{kind:?} {logged:?}");
    }

    #[test]
    fn cloudtrail_placeholder_values_are_not_extracted_as_entities() {
        let count_entities = |extra_fields: &str| {
            let line = format!(
                r#"{{{extra_fields}"eventSource":"s3.amazonaws.com","eventName":"GetObject","sourceIPAddress":"AWS Internal",
                    "userIdentity":{{"userName":"HIDDEN_DUE_TO_SECURITY_REASONS"}}}}"#
            );
            let source = events::SourceKind::Ndjson;
            let raw = events::RawEvent { source, received_ms: 1_781_489_104_000, position: None, bytes: line.into() };
            EntityCache::default().entities(&events::normalise::normalise(&raw).unwrap()).len()
        };
        assert_eq!((count_entities(""), count_entities(r#""class_uid":6003,"#)), (0, 2));
    }

    #[test]
    fn entity_names_are_normalised_to_canonical_form() {
        assert_normalises(EntityKind::Address, "::ffff:10.0.0.1", Some("10.0.0.1"));
        assert_normalises(EntityKind::Address, "10.0.0.1:22", Some("10.0.0.1"));
        assert_normalises(EntityKind::Address, "[2001:DB8::1]:443", Some("2001:db8::1"));
        assert_normalises(EntityKind::Address, "fe80::1%eth0", Some("fe80::1"));
        assert_normalises(EntityKind::Address, "Host.Example.", Some("host.example"));
        assert_normalises(EntityKind::User, " CORP\\Ann ", Some("corp\\ann"));
        assert_normalises(EntityKind::Badge, "00-12 Ab", Some("0012ab"));
        assert_normalises(EntityKind::Number, "+53 (7) 555-0100", Some("+5375550100"));
        assert_normalises(EntityKind::Session, "AbC", Some("AbC"));
        let long = "x".repeat(SUMMARY_TEXT_CHARACTERS_MAX - 1);
        assert_normalises(EntityKind::User, &format!("{long} y"), Some(&long));
        for placeholder in ["", " ", "-", "N/A", "(None)", "unknown\n"] {
            assert_normalises(EntityKind::User, placeholder, None);
        }
        assert_normalises(EntityKind::Address, "0.0.0.0", None);
        assert_normalises(EntityKind::Address, "::", None);
    }

    proptest! {
        #[test]
        fn entity_normalisation_is_idempotent(kind in 0..9usize, name in "\\PC{0,300}|[0-9a-fA-F.:%\\[\\]]{0,24}") {
            use EntityKind::*;
            let kind = [User, Address, Session, Host, Tenant, Node, Region, Badge, Number][kind];
            if let Some(entity) = normalise(kind, &name) {
                prop_assert_eq!(normalise_entity(&entity), Some(entity.clone()));
                prop_assert!(entity.name.chars().count() <= SUMMARY_TEXT_CHARACTERS_MAX);
            }
        }
    }
}
