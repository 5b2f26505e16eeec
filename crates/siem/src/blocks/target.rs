//! Finds the address that an alert blocks, and the tenant whose list gets it. In doubt there is none.

use detection::entity::{fields_for_kind, normalise};
use detection::{Alert, Entity, EntityKind};
use std::collections::BTreeSet;
use std::net::IpAddr;

const PLATFORM: &str = "platform";

/// Returns the name of the tenant that owns all events of an alert. Rules of the platform read the events of all
/// tenants, so the owner of the alert does not tell.
pub(super) fn target_tenant(alert: &Alert) -> Option<&str> {
    if &*alert.tenant != PLATFORM {
        return Some(&*alert.tenant);
    }
    if alert.entities_left_out > 0 {
        return None;
    }
    let listed =
        alert.events.iter().map(|event| entity_names(&event.entities, EntityKind::Tenant).next().unwrap_or(PLATFORM));
    // The alert's own entities also cover the events that it does not list.
    unique(listed.chain(entity_names(&alert.entities, EntityKind::Tenant)))
}

/// Returns the address in an alert's group key. Otherwise returns the alert's only address, provided that every event
/// has it.
pub(super) fn target_address(alert: &Alert) -> Option<IpAddr> {
    let grouped = fields_for_kind(EntityKind::Address).filter_map(|field| parse_ip(alert.group_key.get(field)?));
    unique(grouped).or_else(|| {
        let single = unique(addresses(&alert.entities)).filter(|_| alert.entities_left_out == 0)?;
        alert.events.iter().all(|event| addresses(&event.entities).any(|other| other == single)).then_some(single)
    })
}

fn entity_names(entities: &BTreeSet<Entity>, kind: EntityKind) -> impl Iterator<Item = &str> {
    entities.iter().filter(move |entity| entity.kind == kind).map(|entity| &*entity.name)
}

fn addresses(entities: &BTreeSet<Entity>) -> impl Iterator<Item = IpAddr> {
    entity_names(entities, EntityKind::Address).filter_map(parse_ip)
}

/// Parses an address as it appears in logs. Returns `None` for a host name.
fn parse_ip(text: &str) -> Option<IpAddr> {
    normalise(EntityKind::Address, text)?.name.parse().ok()
}

/// Returns the item, if there are some and all are equal.
fn unique<T: PartialEq>(mut items: impl Iterator<Item = T>) -> Option<T> {
    let first = items.next()?;
    items.all(|item| item == first).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use detection::{EventId, EventSummary, RuleReference, SemanticHash, Severity};

    /// Returns an alert of the platform. Each event has entities of one kind, separated by spaces.
    fn alert(group: &[(&str, &str)], kind: EntityKind, events: &[&str]) -> Alert {
        let event = |names: &&str| EventSummary {
            id: EventId::from_bytes([1; 16]),
            time_ms: 1,
            class_uid: 3002,
            activity_id: 1,
            text: String::new(),
            entities: names.split_whitespace().map(|name| Entity { kind, name: name.into() }).collect(),
        };
        let semantic_hash = SemanticHash::from_bytes([1; 32]);
        let rule = RuleReference { id: "r".into(), title: "R".into(), semantic_hash, tags: Vec::new() };
        let group = group.iter().map(|(field, value)| ((*field).to_owned(), (*value).to_owned())).collect();
        Alert::new(PLATFORM.into(), rule, Severity::High, group, events.iter().map(event))
    }

    #[test]
    fn alert_adds_address_to_blocklist_only_if_source_is_unambiguous() {
        let check = |group: &[(&str, &str)], events: &[&str], expected: Option<&str>| {
            let actual = target_address(&alert(group, EntityKind::Address, events)).map(|ip| ip.to_string());
            assert_eq!(actual.as_deref(), expected, "{group:?} {events:?}");
        };
        check(&[("src_endpoint.ip", "::ffff:192.0.2.7")], &["192.0.2.7 192.0.2.8"], Some("192.0.2.7"));
        check(&[("src_endpoint.name", "2001:DB8:0::1")], &[""], Some("2001:db8::1"));
        check(&[("src_endpoint.name", "pbx.example")], &["pbx.example"], None);
        check(&[("user.name", "192.0.2.9")], &["192.0.2.7", "192.0.2.7 pbx.example"], Some("192.0.2.7"));
        check(&[("user.name", "ann")], &["192.0.2.7", "192.0.2.8"], None);
        check(&[("user.name", "ann")], &["192.0.2.7", ""], None);
    }

    #[test]
    fn alert_spanning_several_tenants_is_not_added_to_any_blocklist() {
        let alert_with_tenants = |events: &[&str]| alert(&[], EntityKind::Tenant, events);
        assert_eq!(target_tenant(&alert_with_tenants(&["", "platform"])), Some("platform"));
        assert_eq!(target_tenant(&alert_with_tenants(&["acme", "acme"])), Some("acme"));
        assert_eq!(target_tenant(&alert_with_tenants(&["acme", ""])), None);
        assert_eq!(target_tenant(&alert_with_tenants(&["acme", "bolt"])), None);
        let mut shortened = alert_with_tenants(&["", "acme"]);
        shortened.events.pop();
        assert_eq!(target_tenant(&shortened), None);
        assert_eq!(target_tenant(&Alert { entities_left_out: 1, ..alert_with_tenants(&[""]) }), None);
    }
}
