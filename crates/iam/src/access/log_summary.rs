//! The items of a log review: entries of the audit log, counted by user and by table or address, in bounded memory.

use crate::types::LogItem;
use audit::Outcome;
use identity::access::LogKind;
use memchr::memmem::Finder;
use serde::Deserialize;
use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

/// The highest number of items of a review.
pub(super) const ITEMS_MAX: usize = 500;
/// The highest number of items in memory. Beyond it the period is shortened to keep the earlier half, which is enough
/// to find a period that can be signed.
const TRACKED_ITEMS_MAX: usize = 4 * ITEMS_MAX;

/// The entries that a review covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReviewSelection {
    pub kind: LogKind,
    /// The tenant's name, or `None` for all tenants.
    pub tenant: Option<String>,
    /// The times of the entries, in Unix milliseconds.
    pub period: Range<u64>,
}

pub(super) struct ReviewSummary {
    /// Entries after this time are from a wrong clock. They count at once, since their period may never come.
    pub future_cutoff_ms: u64,
    selection: ReviewSelection,
    /// Whether the period is a single millisecond. Its review has all items, because it cannot be shortened.
    is_single_millisecond: bool,
    /// Texts that every selected leaf contains. Other leaves are not parsed.
    needles: Vec<Finder<'static>>,
    /// The items by their user, and their address or table.
    items: BTreeMap<Vec<u8>, LogItem>,
    /// The buffer for the key of an entry.
    key_buffer: Vec<u8>,
}

/// The members of a leaf that a review needs, borrowed from it.
#[derive(Deserialize)]
#[serde(bound = "'de: 'a")]
struct LeafFields<'a> {
    time_ms: u64,
    action: CowStr<'a>,
    outcome: Outcome,
    tenant: Option<CowStr<'a>>,
    user: Option<CowStr<'a>>,
    address: Option<CowStr<'a>>,
    resource: Option<CowStr<'a>>,
}

/// A text that is borrowed unless it has escapes. Serde would copy a plain `Cow` inside an `Option`.
#[derive(Deserialize)]
#[serde(transparent)]
struct CowStr<'a>(#[serde(borrow)] Cow<'a, str>);

impl CowStr<'_> {
    fn as_str(&self) -> &str {
        &self.0
    }
}

impl ReviewSummary {
    pub fn new(selection: ReviewSelection) -> Self {
        let action = match selection.kind {
            LogKind::FailedLogins => r#""action":"login.failed""#,
            LogKind::AccessLog => r#""action":"record"#,
        };
        let tenant = selection.tenant.as_ref().map(|name| format!(r#""tenant":{}"#, serde_json::json!(name)));
        let texts = [Some(action), tenant.as_deref()].into_iter().flatten();
        let needles = texts.map(|text| Finder::new(text).into_owned()).collect();
        let is_single_millisecond = selection.period.end.saturating_sub(selection.period.start) == 1;
        Self {
            future_cutoff_ms: u64::MAX,
            selection,
            is_single_millisecond,
            needles,
            items: BTreeMap::new(),
            key_buffer: Vec::new(),
        }
    }

    /// Returns the period in which entries still count.
    pub fn period(&self) -> Range<u64> {
        self.selection.period.clone()
    }

    /// Counts a leaf if it is selected. Damaged leaves are left to the verification of the log.
    ///
    /// A leaf that `is_new`, because the last review has not read it, also counts if it is from before the period.
    /// Returns whether the leaf is deferred to a later review.
    pub fn count_leaf(&mut self, leaf: &[u8], is_new: bool) -> bool {
        if !self.needles.iter().all(|needle| needle.find(leaf).is_some()) {
            return false;
        }
        let Ok(text) = std::str::from_utf8(leaf) else { return false };
        let Ok(entry) = serde_json::from_str::<LeafFields<'_>>(text) else { return false };
        let ReviewSelection { kind, tenant, period } = &self.selection;
        let is_selected_tenant = tenant.is_none() || entry.tenant.as_ref().map(CowStr::as_str) == tenant.as_deref();
        if !is_selected_tenant || entry.time_ms < period.start && !is_new {
            return false;
        }
        let action = entry.action.as_str();
        let is_access = action.starts_with("record.") || action.starts_with("recording.") && entry.user.is_some();
        let (address, table) = match kind {
            LogKind::FailedLogins if action == "login.failed" => (entry.address.as_ref().map(CowStr::as_str), None),
            LogKind::AccessLog if is_access && entry.outcome == Outcome::Success => {
                (None, entry.resource.as_ref().map(|resource| table_prefix(resource.as_str())))
            }
            _ => return false,
        };
        if (period.end..=self.future_cutoff_ms).contains(&entry.time_ms) {
            return true;
        }
        let is_read = matches!(action.split_once('.'), Some((_, "view" | "query" | "list" | "listen")));
        let is_change = *kind == LogKind::AccessLog && !is_read;
        self.add_to_item(
            [entry.user.as_ref().map(CowStr::as_str), address, table],
            entry.time_ms,
            u64::from(is_change),
        );
        false
    }

    /// Adds an entry to the item of its user, address and table.
    fn add_to_item(&mut self, names: [Option<&str>; 3], time_ms: u64, changes: u64) {
        self.key_buffer.clear();
        for name in names {
            // These two bytes never occur in UTF-8.
            self.key_buffer.extend_from_slice(name.map_or(&[0xFE_u8][..], str::as_bytes));
            self.key_buffer.push(0xFF);
        }
        if let Some(item) = self.items.get_mut(&self.key_buffer) {
            item.count += 1;
            item.changes += changes;
            item.first_ms = item.first_ms.min(time_ms);
            item.last_ms = item.last_ms.max(time_ms);
            return;
        }
        let [user, address, table] = names.map(|name| name.map(str::to_owned));
        let item = LogItem { user, address, table, count: 1, changes, first_ms: time_ms, last_ms: time_ms };
        self.items.insert(self.key_buffer.clone(), item);
        if self.items.len() > TRACKED_ITEMS_MAX && !self.is_single_millisecond {
            self.retain_earlier_half();
        }
    }

    /// Returns the time from which an item is part of the period. Items from outside the period count from its start,
    /// so that every shorter period has them too.
    fn item_start_ms(&self, item: &LogItem) -> u64 {
        let period = &self.selection.period;
        if period.contains(&item.first_ms) { item.first_ms } else { period.start }
    }

    fn retain_earlier_half(&mut self) {
        let mut items: Vec<(Vec<u8>, LogItem)> = std::mem::take(&mut self.items).into_iter().collect();
        items.sort_by_key(|(_, item)| self.item_start_ms(item));
        items.truncate(TRACKED_ITEMS_MAX / 2);
        self.selection.period.end = self.item_start_ms(&items[TRACKED_ITEMS_MAX / 2 - 1].1) + 1;
        self.items = items.into_iter().collect();
    }

    /// Returns the most frequent items, and the number of the others. The order is part of the hash that is signed.
    pub fn top_items(&self) -> (Vec<LogItem>, u64) {
        let mut items: Vec<&LogItem> = self.items.values().collect();
        items.sort_by_key(|&item| (Reverse(item.count), &item.user, &item.address, &item.table));
        let limit = if self.is_single_millisecond { usize::MAX } else { ITEMS_MAX };
        let others = items.len().saturating_sub(limit) as u64;
        (items.into_iter().take(limit).cloned().collect(), others)
    }

    /// Returns the end of the longest period that can be signed, if there are too many items for one review. That is at
    /// least one millisecond, which cannot be divided and is signed however many items it has.
    pub fn signable_until_ms(&self) -> Option<u64> {
        let mut starts_ms: Vec<u64> = self.items.values().map(|item| self.item_start_ms(item)).collect();
        starts_ms.sort_unstable();
        starts_ms.get(ITEMS_MAX).map(|start_ms| (*start_ms).max(self.selection.period.start + 1))
    }
}

/// Returns the table in the name of a resource: `tenants/acme/tables/calls/records/7` → `tenants/acme/tables/calls`.
fn table_prefix(resource: &str) -> &str {
    resource.match_indices('/').nth(3).map_or(resource, |(end, _)| &resource[..end])
}

#[cfg(test)]
mod tests {
    use super::*;
    use audit::{Action, AuditEvent};

    const RECORD: &str = "tenants/acme/tables/contacts/records/c/1";

    fn event(action: Action, time_ms: u64, tenant: &str, resource: Option<&str>) -> AuditEvent {
        AuditEvent {
            tenant: Some(tenant.into()),
            user: Some("ann".into()),
            address: Some("192.0.2.1".into()),
            resource: resource.map(str::to_owned),
            ..AuditEvent::new(time_ms, "eu", "eu-1", 0, action, Outcome::Success)
        }
    }

    fn summarise(kind: LogKind, tenant: Option<&str>, period: Range<u64>, events: &[AuditEvent]) -> ReviewSummary {
        let mut summary = ReviewSummary::new(ReviewSelection { kind, tenant: tenant.map(str::to_owned), period });
        for event in events {
            summary.count_leaf(&event.encode(), false);
        }
        summary
    }

    fn failed_login(user: u64, time_ms: u64) -> AuditEvent {
        AuditEvent { user: Some(format!("user \"{user}\"")), ..event(Action::LoginFailed, time_ms, "acme", None) }
    }

    #[test]
    fn log_review_groups_entries_by_user_and_table_or_address() {
        let events = [
            event(Action::RecordView, 10, "acme", Some(RECORD)),
            event(Action::RecordPatch, 12, "acme", Some(RECORD)),
            event(Action::RecordView, 50, "acme", Some(RECORD)),
            AuditEvent { outcome: Outcome::Failure, ..event(Action::RecordView, 11, "acme", Some(RECORD)) },
            event(Action::RecordView, 11, "bolt", Some("tenants/bolt/tables/records/records/c-1")),
            event(Action::LoginFailed, 11, "acme", None),
        ];
        let items = |kind, tenant| summarise(kind, tenant, 5..50, &events).top_items().0;
        let tenant_items = items(LogKind::AccessLog, Some("acme"));
        assert_eq!(tenant_items.len(), 1);
        assert_eq!(
            (tenant_items[0].count, tenant_items[0].changes, tenant_items[0].first_ms, tenant_items[0].last_ms),
            (2, 1, 10, 12)
        );
        let tables: Vec<_> = items(LogKind::AccessLog, None).into_iter().filter_map(|item| item.table).collect();
        assert_eq!(tables, ["tenants/acme/tables/contacts", "tenants/bolt/tables/records"]);
        let failed = items(LogKind::FailedLogins, Some("acme"));
        assert_eq!((failed.len(), failed[0].address.as_deref()), (1, Some("192.0.2.1")));
    }

    #[test]
    fn log_review_with_too_many_items_suggests_shorter_period() {
        // 7 is coprime to 5,000, so each user comes once, out of order.
        let events: Vec<_> = (0..5_000).map(|n| n * 7 % 5_000).map(|user| failed_login(user, 100 + user)).collect();
        let full_period = summarise(LogKind::FailedLogins, None, 0..10_000, &events);
        assert!(full_period.items.len() <= TRACKED_ITEMS_MAX && full_period.top_items().1 > 0);
        assert_eq!(full_period.signable_until_ms(), Some(600));
        let shorter = summarise(LogKind::FailedLogins, None, 0..600, &events);
        let (items, others) = shorter.top_items();
        assert_eq!((items.len(), others, shorter.signable_until_ms()), (ITEMS_MAX, 0, None));
        assert_eq!(items[0].user.as_deref(), Some("user \"0\""));
    }

    #[test]
    fn late_audit_entry_is_included_in_current_log_review() {
        let mut summary = ReviewSummary { future_cutoff_ms: 90, ..summarise(LogKind::FailedLogins, None, 10..20, &[]) };
        let entries = [(1, false), (2, true), (20, true), (91, true)];
        let deferred =
            entries.map(|(time_ms, is_new)| summary.count_leaf(&failed_login(time_ms, time_ms).encode(), is_new));
        assert_eq!(deferred, [false, false, true, false]);
        assert_eq!(summary.top_items().0.iter().map(|item| item.first_ms).collect::<Vec<_>>(), [2, 91]);
    }

    #[test]
    fn log_review_period_is_never_split_below_one_millisecond() {
        let events: Vec<_> = (0..600).map(|user| failed_login(user, 40)).collect();
        let signable_end = |period| summarise(LogKind::FailedLogins, None, period, &events).signable_until_ms();
        assert_eq!([signable_end(0..99), signable_end(0..40), signable_end(40..99)], [Some(40), None, Some(41)]);
        let (items, others) = summarise(LogKind::FailedLogins, None, 40..41, &events).top_items();
        assert_eq!((items.len(), others), (600, 0));
    }
}
