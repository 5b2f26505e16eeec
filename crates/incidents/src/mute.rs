//! Mutes, which stop pages about an entity or a rule for a while.
//!
//! Muted alerts still open and join incidents, and their risk counts: [`super::risk`] ignores mutes. An incident is
//! muted only while all of its alerts are muted.

use crate::alert_summary::AlertSummary;
use crate::state::Incident;
use crate::{MUTE_MAX_MS, REASON_SIZE_BYTES_MAX};
use detection::alert::{Entity, EntityKind, Severity};
use detection::entity;
use detection::id::{IdHasher, MuteId};
use model::Network;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The version of the stored form that this program writes.
pub const VERSION: u32 = 1;
/// The most mutes at a time.
pub const MUTES_MAX: usize = 1_024;
/// The most addresses and hosts that a mute stores, so that it fits into a record.
const SEEN_MAX: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MuteSubject {
    /// Alerts that concern the entity.
    Entity(Entity),
    /// Alerts of the rule with this id.
    Rule(Arc<str>),
}

/// A mute of the pages about a subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mute {
    /// The version of the stored form.
    pub version: u32,
    pub subject: MuteSubject,
    /// The tenant whose incidents are muted; `None` for all tenants.
    pub tenant: Option<Arc<str>>,
    pub until_ms: u64,
    /// The person who set the mute.
    pub by: Arc<str>,
    #[serde(rename = "why")]
    pub reason: Arc<str>,
    /// For a user, the addresses and hosts of their open incidents when the mute was set. Serious alerts about other
    /// ones are not muted, because the same login, such as `admin`, exists on many machines.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub seen: BTreeSet<Entity>,
}

/// The reason why a mute is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MuteError {
    /// The end is in the past, or further ahead than [`MUTE_MAX_MS`].
    #[error("an end time is required, at most seven days ahead")]
    TimeOutOfRange,
    /// The reason is missing or too long.
    #[error("a reason is required, of at most {REASON_SIZE_BYTES_MAX} bytes")]
    ReasonRequired,
    /// The rule's id is missing or too long.
    #[error("the id of a rule is required, of at most {REASON_SIZE_BYTES_MAX} bytes")]
    RuleRequired,
}

impl Mute {
    /// Returns the id, which depends on subject and tenant only, so that a later mute replaces an earlier one.
    pub fn id(&self) -> MuteId {
        let mut hash = IdHasher::new("holdfast mute 1");
        match &self.subject {
            MuteSubject::Entity(entity) => hash.add_part(b"entity").add_part(entity::qualified_name(entity).as_bytes()),
            MuteSubject::Rule(rule) => hash.add_part(b"rule").add_part(rule.as_bytes()),
        };
        hash.add_part(self.tenant.as_deref().unwrap_or_default().as_bytes());
        MuteId::from_hasher(hash)
    }

    /// Checks the end, the reason and the rule's id.
    pub fn validate(&self, now_ms: u64) -> Result<(), MuteError> {
        let is_valid_text = |text: &str| !text.trim().is_empty() && text.len() <= REASON_SIZE_BYTES_MAX;
        if self.until_ms <= now_ms || self.until_ms - now_ms > MUTE_MAX_MS {
            return Err(MuteError::TimeOutOfRange);
        }
        if !is_valid_text(&self.reason) {
            return Err(MuteError::ReasonRequired);
        }
        match &self.subject {
            MuteSubject::Rule(rule) if !is_valid_text(rule) => Err(MuteError::RuleRequired),
            _ => Ok(()),
        }
    }

    fn covers(&self, tenant: &str, summary: &AlertSummary) -> bool {
        let is_subject = match &self.subject {
            MuteSubject::Entity(muted) => {
                // A mute of Ann must not hide a serious alert that also concerns Bob.
                let is_other = |entity: &Entity| entity.kind == muted.kind && !matches_entity(muted, entity);
                let is_unseen = |entity: &Entity| {
                    is_address_or_host(entity) && !self.seen.is_empty() && !self.seen.contains(entity)
                };
                let has_new_entity = || summary.entities.iter().any(|entity| is_other(entity) || is_unseen(entity));
                summary.entities.iter().any(|entity| matches_entity(muted, entity))
                    && (summary.severity < Severity::High || !has_new_entity())
            }
            MuteSubject::Rule(rule) => summary.rule == *rule,
        };
        // Incidents of built-in rules belong to the platform, so the tenant of their events is compared too.
        let event_tenants =
            || summary.entities.iter().filter(|entity| entity.kind == EntityKind::Tenant).map(|entity| &*entity.name);
        is_subject
            && self
                .tenant
                .as_deref()
                .is_none_or(|muted_tenant| muted_tenant == tenant || event_tenants().eq([muted_tenant]))
    }
}

/// Returns whether an entity is the muted one, or an address in the muted network.
fn matches_entity(muted: &Entity, entity: &Entity) -> bool {
    let is_in_network = || Some(muted.name.parse::<Network>().ok()?.contains(entity.name.parse().ok()?));
    muted == entity || [muted.kind, entity.kind] == [EntityKind::Address; 2] && is_in_network() == Some(true)
}

fn is_address_or_host(entity: &Entity) -> bool {
    matches!(entity.kind, EntityKind::Address | EntityKind::Host)
}

/// Returns the value of [`Mute::seen`] for a new mute.
pub fn seen_entities<'a>(subject: &MuteSubject, incidents: impl Iterator<Item = &'a Incident>) -> BTreeSet<Entity> {
    let MuteSubject::Entity(user @ Entity { kind: EntityKind::User, .. }) = subject else { return BTreeSet::new() };
    let open = incidents.filter(|incident| !incident.is_settled() && incident.entities.contains(user));
    open.flat_map(|incident| &incident.entities)
        .filter(|entity| is_address_or_host(entity))
        .take(SEEN_MAX)
        .cloned()
        .collect()
}

/// Returns the time until which the incident itself, or each of its alerts, is muted; `None` if it pages.
pub fn muted_until_ms(incident: &Incident, mutes: &[Mute], now_ms: u64) -> Option<u64> {
    let alert_muted_until = |summary: &AlertSummary| {
        let covering = mutes.iter().filter(|mute| now_ms < mute.until_ms && mute.covers(&incident.tenant, summary));
        covering.map(|mute| mute.until_ms).max()
    };
    // The earliest time at which the mutes of an alert end; `None` if some alert is not muted.
    let earliest_end_ms = incident
        .alerts
        .values()
        .map(alert_muted_until)
        .try_fold(u64::MAX, |first, until| until.map(|until| first.min(until)));
    let by_mutes = earliest_end_ms.filter(|_| !incident.alerts.is_empty());
    incident.muted_until_ms(now_ms).max(by_mutes)
}
