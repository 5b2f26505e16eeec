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
pub(super) type QuotaKey = (u64, Arc<str>, Arc<str>);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct QuotaRow {
    key: QuotaKey,
    alerts: u32,
}

/// The numbers of raised alerts.
#[derive(Debug, Default)]
pub(super) struct Quotas {
    alerts: BTreeMap<QuotaKey, u32>,
    changed: BTreeSet<QuotaKey>,
}

/// The result for an alert beyond the quota.
pub(super) struct QuotaExcess {
    /// The alert about the exceeded quota, the first time only.
    pub(super) alert: Option<Alert>,
}

impl Quotas {
    /// Counts an alert. Returns `None` if it is within the quota.
    pub(super) fn charge(&mut self, alerts_max: u32, alert: &Alert) -> Option<QuotaExcess> {
        let key: QuotaKey = (alert.last_ms / HOUR_MS, alert.tenant.clone(), alert.rule.id.clone());
        let count = self.alerts.entry(key.clone()).or_default();
        let count_before = *count;
        // One more than the quota is enough to know that the excess was reported.
        *count = count_before.saturating_add(1).min(alerts_max.saturating_add(1));
        if count_before != *count {
            self.changed.insert(key);
        }
        while self.alerts.len() > COUNTERS_MAX {
            if let Some((oldest, _)) = self.alerts.pop_first() {
                self.changed.insert(oldest);
            }
        }
        (count_before >= alerts_max)
            .then(|| QuotaExcess { alert: (count_before == alerts_max).then(|| quota_alert(alerts_max, alert)) })
    }

    /// Returns the counters that changed since the last call, by id; `None` stands for a dropped one.
    pub(super) fn take_changes(&mut self) -> Vec<([u8; 16], Option<QuotaRow>)> {
        let changed = std::mem::take(&mut self.changed);
        let to_row = |key: QuotaKey| {
            (counter_id(&key), self.alerts.get(&key).map(|alerts| QuotaRow { alerts: *alerts, key: key.clone() }))
        };
        changed.into_iter().map(to_row).collect()
    }

    pub(super) fn restore(&mut self, row: QuotaRow) {
        self.alerts.insert(row.key, row.alerts);
    }
}

fn counter_id((hour, tenant, rule): &QuotaKey) -> [u8; 16] {
    let mut hash = IdHasher::new("holdfast detector quota 1");
    hash.add_part(&hour.to_le_bytes()).add_part(tenant.as_bytes()).add_part(rule.as_bytes());
    *EventId::from_hasher(hash).as_bytes()
}

/// Returns the only alert about a rule's quota in an hour. It is the same whichever event exceeded the quota.
fn quota_alert(alerts_max: u32, alert: &Alert) -> Alert {
    let hour = alert.last_ms / HOUR_MS;
    let event = EventSummary {
        id: EventId::from_bytes(counter_id(&(hour, alert.tenant.clone(), alert.rule.id.clone()))),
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
