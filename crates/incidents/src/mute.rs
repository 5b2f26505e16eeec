//! Mutes, which stop pages about an entity or a rule for a while.
//!
//! Muted alerts still open and join incidents, and their risk counts: [`super::risk`] ignores mutes. An incident is
//! muted only while all of its alerts are muted.

use crate::alert_line::AlertLine;
use crate::state::Incident;
use crate::{REASON_SIZE_BYTES_MAX, SUPPRESSION_MAX_MS};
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
pub enum Subject {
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
    pub subject: Subject,
    /// The tenant whose incidents are muted; `None` for all tenants.
    pub tenant: Option<Arc<str>>,
    pub until_ms: u64,
    /// The person who set the mute.
    pub by: Arc<str>,
    pub why: Arc<str>,
    /// For a user, the addresses and hosts of their open incidents when the mute was set. Serious alerts about other
    /// ones are not muted, because the same login, such as `admin`, exists on many machines.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub seen: BTreeSet<Entity>,
}

/// The reason why a mute is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotMuted {
    /// The end is in the past, or further ahead than [`SUPPRESSION_MAX_MS`].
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
            Subject::Entity(entity) => hash.add_part(b"entity").add_part(entity::qualified_name(entity).as_bytes()),
            Subject::Rule(rule) => hash.add_part(b"rule").add_part(rule.as_bytes()),
        };
        hash.add_part(self.tenant.as_deref().unwrap_or_default().as_bytes());
        MuteId::from_hasher(hash)
    }

    /// Checks the end, the reason and the rule's id.
    pub fn check(&self, now_ms: u64) -> Result<(), NotMuted> {
        let fits = |text: &str| !text.trim().is_empty() && text.len() <= REASON_SIZE_BYTES_MAX;
        if self.until_ms <= now_ms || self.until_ms - now_ms > SUPPRESSION_MAX_MS {
            return Err(NotMuted::TimeOutOfRange);
        }
        if !fits(&self.why) {
            return Err(NotMuted::ReasonRequired);
        }
        match &self.subject {
            Subject::Rule(rule) if !fits(rule) => Err(NotMuted::RuleRequired),
            _ => Ok(()),
        }
    }

    fn covers(&self, tenant: &str, line: &AlertLine) -> bool {
        let is_subject = match &self.subject {
            Subject::Entity(muted) => {
                // A mute of Ann must not hide a serious alert that also concerns Bob.
                let is_other = |one: &Entity| one.kind == muted.kind && !includes(muted, one);
                let is_unseen = |one: &Entity| is_place(one) && !self.seen.is_empty() && !self.seen.contains(one);
                let is_news = || line.entities.iter().any(|one| is_other(one) || is_unseen(one));
                line.entities.iter().any(|one| includes(muted, one)) && (line.severity < Severity::High || !is_news())
            }
            Subject::Rule(rule) => line.rule == *rule,
        };
        // Incidents of built-in rules belong to the platform, so the tenant of their events is compared too.
        let named = || line.entities.iter().filter(|one| one.kind == EntityKind::Tenant).map(|one| &*one.name);
        is_subject && self.tenant.as_deref().is_none_or(|own| own == tenant || named().eq([own]))
    }
}

/// Returns whether an entity is the muted one, or an address in the muted network.
fn includes(muted: &Entity, entity: &Entity) -> bool {
    let is_in_network = || Some(muted.name.parse::<Network>().ok()?.contains(entity.name.parse().ok()?));
    muted == entity || [muted.kind, entity.kind] == [EntityKind::Address; 2] && is_in_network() == Some(true)
}

fn is_place(entity: &Entity) -> bool {
    matches!(entity.kind, EntityKind::Address | EntityKind::Host)
}

/// Returns the value of [`Mute::seen`] for a new mute.
pub fn seen_with<'a>(subject: &Subject, incidents: impl Iterator<Item = &'a Incident>) -> BTreeSet<Entity> {
    let Subject::Entity(user @ Entity { kind: EntityKind::User, .. }) = subject else { return BTreeSet::new() };
    let open = incidents.filter(|incident| !incident.is_settled() && incident.entities.contains(user));
    open.flat_map(|incident| &incident.entities).filter(|one| is_place(one)).take(SEEN_MAX).cloned().collect()
}

/// Returns the time until which the incident itself, or each of its alerts, is muted; `None` if it pages.
pub fn quiet_until_ms(incident: &Incident, mutes: &[Mute], now_ms: u64) -> Option<u64> {
    let muted = |line: &AlertLine| {
        let covering = mutes.iter().filter(|mute| now_ms < mute.until_ms && mute.covers(&incident.tenant, line));
        covering.map(|mute| mute.until_ms).max()
    };
    // The earliest time at which the mutes of an alert end; `None` if some alert is not muted.
    let all =
        incident.alerts.values().map(muted).try_fold(u64::MAX, |first, until| until.map(|until| first.min(until)));
    let by_mutes = all.filter(|_| !incident.alerts.is_empty());
    incident.quiet_until_ms(now_ms).max(by_mutes)
}
