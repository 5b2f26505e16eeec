//! Decides whether an entity that an alert shares with an incident joins the two, and whether an alert must page again.
//!
//! Only the engine calls this, before it makes a change. The fold never does, so stored incidents do not depend on it.

use crate::alert_summary::AlertSummary;
use crate::state::Incident;
use detection::alert::{Entity, EntityKind, Severity};
use detection::entity::{is_broad, is_public_address};

/// The name of the platform's own tenant. Events without a tenant are the platform's too.
const PLATFORM: &str = "platform";
/// OCSF's class of events that grant and revoke roles.
const USER_ACCESS_CLASS_UID: u32 = 3005;

/// Returns whether an entity of a new alert refers to the same thing in one of the incident's alerts, and so connects
/// the two alerts.
pub(super) fn is_shared_entity(entity: &Entity, new: &AlertSummary, incident: &Incident) -> bool {
    // An administrator's grants to several accounts form one incident, but the later actions of each account do not
    // join it.
    let grants_to_others = entity.kind == EntityKind::User
        && incident.alerts.values().any(|old| is_grant(old) && !old.entities.contains(entity));
    let mut with_entity = incident.alerts.values().filter(|old| old.entities.contains(entity));
    with_entity.any(|old| !(grants_to_others && is_grant(old)) && entity_connects(entity, new, old))
}

/// Returns whether a serious alert would reach nobody in this incident, although it names a user, address or host
/// that no alert of its severity has named. A lesser alert does not count: it may have joined without a page.
pub(super) fn is_unseen_alert<'a>(
    incident: &Incident,
    severity: Severity,
    entities: impl IntoIterator<Item = &'a Entity>,
    now_ms: u64,
) -> bool {
    let is_paging_stopped = incident.alarm.acknowledged.is_some() || incident.muted_until_ms(now_ms).is_some();
    let is_party = |entity: &Entity| matches!(entity.kind, EntityKind::User | EntityKind::Address | EntityKind::Host);
    let is_known =
        |entity: &Entity| incident.alerts.values().any(|old| old.severity >= severity && old.entities.contains(entity));
    // A more severe alert pages anyway.
    is_paging_stopped
        && (Severity::High..=incident.alarm.severity).contains(&severity)
        && entities.into_iter().any(|entity| is_party(entity) && !is_known(entity))
}

/// Returns whether two alerts have neither a host nor an address in common. Then an equal login proves nothing, because
/// many machines have an `admin`.
fn have_disjoint_hosts_and_addresses(new: &AlertSummary, old: &AlertSummary) -> bool {
    [EntityKind::Address, EntityKind::Host].into_iter().all(|kind| {
        has_entity_kind(new, kind)
            && has_entity_kind(old, kind)
            && entity_names(new, kind).all(|name| entity_names(old, kind).all(|other| other != name))
    })
}

fn entity_connects(entity: &Entity, new: &AlertSummary, old: &AlertSummary) -> bool {
    match entity.kind {
        EntityKind::Session => true,
        EntityKind::Address if is_public_address(&entity.name) => true,
        EntityKind::User if have_disjoint_hosts_and_addresses(new, old) => false,
        // Each tenant may have its own extension 100, its own 10.0.0.1 and its own host `pbx`.
        EntityKind::User | EntityKind::Address | EntityKind::Host | EntityKind::Badge => share_namespace(new, old),
        // Unrelated agents dial the same service number. A caller and the extension that calls back are related.
        EntityKind::Number => {
            share_namespace(new, old)
                && !(has_entity_kind(new, EntityKind::User) && has_entity_kind(old, EntityKind::User))
        }
        // Broad entities connect only platform faults and repeated alerts of one rule, and only if the old alert has no
        // specific entity.
        EntityKind::Tenant | EntityKind::Node | EntityKind::Region => {
            let is_platform_fault =
                |summary: &AlertSummary| entity_names(summary, EntityKind::Tenant).all(|tenant| tenant == PLATFORM);
            old.entities.iter().all(|entity| is_broad(entity.kind))
                && (new.rule == old.rule || (is_platform_fault(new) && is_platform_fault(old)))
        }
    }
}

/// Returns whether names mean the same in two alerts: both alerts are about the same tenant, or both are about the
/// platform. The platform's audit log, whose events name a node, has one set of logins for all tenants.
fn share_namespace(new: &AlertSummary, old: &AlertSummary) -> bool {
    let is_platform_alert = |summary: &AlertSummary| {
        has_entity_kind(summary, EntityKind::Node)
            || entity_names(summary, EntityKind::Tenant).all(|tenant| tenant == PLATFORM)
    };
    let is_common = |tenant: &str| entity_names(old, EntityKind::Tenant).any(|other| other == tenant);
    (is_platform_alert(new) && is_platform_alert(old)) || entity_names(new, EntityKind::Tenant).any(is_common)
}

fn is_grant(summary: &AlertSummary) -> bool {
    !summary.events.is_empty() && summary.events.iter().all(|event| event.class_uid == USER_ACCESS_CLASS_UID)
}

fn has_entity_kind(summary: &AlertSummary, kind: EntityKind) -> bool {
    summary.entities.iter().any(|entity| entity.kind == kind)
}

fn entity_names(summary: &AlertSummary, kind: EntityKind) -> impl Iterator<Item = &str> {
    summary.entities.iter().filter(move |entity| entity.kind == kind).map(|entity| &*entity.name)
}
