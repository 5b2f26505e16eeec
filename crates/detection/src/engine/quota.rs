//! Quotas for the alerts that a rule may raise for a tenant in an hour of event time. Alerts beyond the quota are
//! counted and reported once.
//!
//! The order of events decides which alerts exceed the quota, but not whether some do and whether this is reported.

use crate::alert::{Alert, RuleReference, Severity};
use crate::id::{EventId, IdHasher, SemanticHash};
use crate::summary::EventSummary;
use model::duration::HOUR_MS;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of counters, one for each hour, tenant and rule. The oldest hours are dropped first.
const COUNTERS_MAX: usize = 100_000;

/// The rule id of the alert about an exceeded quota.
pub const QUOTA_RULE: &str = "holdfast-tenant-quota-exceeded";

/// The hour, tenant and rule of a counter, so that the oldest sort first.
pub(super) type Key = (u64, Arc<str>, Arc<str>);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Counter {
    key: Key,
    alerts: u32,
}

/// The numbers of raised alerts.
#[derive(Debug, Default)]
pub(super) struct Quotas {
    alerts: BTreeMap<Key, u32>,
    changed: BTreeSet<Key>,
}

/// The result for an alert beyond the quota.
pub(super) struct Excess {
    /// The alert about the exceeded quota, the first time only.
    pub(super) first: Option<Alert>,
}

impl Quotas {
    /// Counts an alert. Returns `None` if it is within the quota.
    pub(super) fn charge(&mut self, alerts_max: u32, alert: &Alert) -> Option<Excess> {
        let key: Key = (alert.last_ms / HOUR_MS, alert.tenant.clone(), alert.rule.id.clone());
        let count = self.alerts.entry(key.clone()).or_default();
        let before = *count;
        // One more than the quota is enough to know that the excess was reported.
        *count = before.saturating_add(1).min(alerts_max.saturating_add(1));
        if before != *count {
            self.changed.insert(key);
        }
        while self.alerts.len() > COUNTERS_MAX {
            if let Some((oldest, _)) = self.alerts.pop_first() {
                self.changed.insert(oldest);
            }
        }
        (before >= alerts_max).then(|| Excess { first: (before == alerts_max).then(|| quota_alert(alerts_max, alert)) })
    }

    /// Returns the counters that changed since the last call, by id; `None` stands for a dropped one.
    pub(super) fn take(&mut self) -> Vec<([u8; 16], Option<Counter>)> {
        let changed = std::mem::take(&mut self.changed);
        let row =
            |key: Key| (name(&key), self.alerts.get(&key).map(|alerts| Counter { alerts: *alerts, key: key.clone() }));
        changed.into_iter().map(row).collect()
    }

    pub(super) fn restore(&mut self, stored: Counter) {
        self.alerts.insert(stored.key, stored.alerts);
    }
}

fn name((hour, tenant, rule): &Key) -> [u8; 16] {
    let mut hash = IdHasher::new("holdfast detector quota 1");
    hash.add_part(&hour.to_le_bytes()).add_part(tenant.as_bytes()).add_part(rule.as_bytes());
    *EventId::from_hasher(hash).as_bytes()
}

/// Returns the only alert about a rule's quota in an hour. It is the same whichever event exceeded the quota.
fn quota_alert(alerts_max: u32, alert: &Alert) -> Alert {
    let hour = alert.last_ms / HOUR_MS;
    let event = EventSummary {
        id: EventId::from_bytes(name(&(hour, alert.tenant.clone(), alert.rule.id.clone()))),
        time_ms: hour * HOUR_MS,
        class_uid: 0,
        activity_id: 0,
        text: format!("\"{}\" raised {alerts_max} alerts in an hour; further ones are only counted", alert.rule.title),
        entities: BTreeSet::new(),
    };
    let rule = RuleReference {
        id: QUOTA_RULE.into(),
        title: "Tenant's alert quota exceeded".into(),
        semantic_hash: SemanticHash::from_hasher(IdHasher::new(QUOTA_RULE)),
        tags: Vec::new(),
    };
    let key = BTreeMap::from([("rule".to_owned(), alert.rule.id.to_string()), ("hour".to_owned(), hour.to_string())]);
    Alert::new(alert.tenant.clone(), rule, Severity::Medium, key, vec![event])
}
