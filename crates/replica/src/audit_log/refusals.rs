//! Refusals that anybody can cause as often as they like, such as an expired token or a locked account.
//!
//! All of them appear in the audit log but cannot flood it. The first of a kind in a minute is written as it is.
//! Further ones are counted, and their number is written when the minute ends.

use machine::draft::AuditDraft;
use model::{TenantId, UserId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// The maximum number of kinds that are counted separately. Further refusals are counted without address and user.
const KEYS_MAX: usize = 256;

/// The properties that distinguish refusals which are counted separately.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RefusalKey {
    /// The tenant whose audit log contains the refusals.
    pub(super) tenant: TenantId,
    pub(super) action: audit::Action,
    pub(super) reason: String,
    /// The address and the user, or `None` if there are too many kinds.
    pub(super) client: Option<(IpAddr, Option<UserId>)>,
}

/// The refusals of one kind.
pub(super) struct RefusalSeries {
    pub(super) started_at: Duration,
    /// The number of refusals after the first one.
    pub(super) repeat_count: u64,
    pub(super) first_draft: AuditDraft,
}

/// The refusals of the last minute.
#[derive(Default)]
pub struct RefusalCounter(Mutex<BTreeMap<RefusalKey, RefusalSeries>>);

impl RefusalCounter {
    /// Counts a refusal. Returns it if it is the first of its kind and must be written.
    pub(super) fn count(&self, now: Duration, key: RefusalKey, draft: AuditDraft) -> Option<(RefusalKey, AuditDraft)> {
        let mut series_by_key = self.0.lock();
        let (key, draft) = bounded_key(&series_by_key, key, draft);
        if let Some(series) = series_by_key.get_mut(&key) {
            series.repeat_count += 1;
            return None;
        }
        series_by_key
            .insert(key.clone(), RefusalSeries { started_at: now, repeat_count: 0, first_draft: draft.clone() });
        Some((key, draft))
    }

    /// Removes and returns the series that began at `cutoff` or before.
    pub(super) fn take_started_by(&self, cutoff: Duration) -> BTreeMap<RefusalKey, RefusalSeries> {
        self.0.lock().extract_if(.., |_, series| series.started_at <= cutoff).collect()
    }

    /// Continues a series that could not be written.
    pub(super) fn put_back(
        &self,
        key: RefusalKey,
        RefusalSeries { started_at, repeat_count, first_draft }: RefusalSeries,
    ) {
        let mut series_by_key = self.0.lock();
        let (key, first_draft) = bounded_key(&series_by_key, key, first_draft);
        series_by_key.entry(key).or_insert(RefusalSeries { started_at, repeat_count: 0, first_draft }).repeat_count +=
            repeat_count;
    }
}

/// Returns the kind that a refusal is counted under. If there are too many, address and user are removed.
fn bounded_key(
    series_by_key: &BTreeMap<RefusalKey, RefusalSeries>,
    key: RefusalKey,
    draft: AuditDraft,
) -> (RefusalKey, AuditDraft) {
    if series_by_key.len() < KEYS_MAX || series_by_key.contains_key(&key) {
        return (key, draft);
    }
    let anonymous = AuditDraft { tenant: None, user: None, session: None, address: None, request_id: None, ..draft };
    (RefusalKey { client: None, ..key }, anonymous)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal_key(reason: &str, host: u32) -> RefusalKey {
        let client = Some((IpAddr::from(host.to_be_bytes()), None));
        RefusalKey { tenant: TenantId::PLATFORM, action: audit::Action::SessionRefused, reason: reason.into(), client }
    }

    #[test]
    fn first_rejection_is_audited_and_repeats_are_only_counted() {
        let refusals = RefusalCounter::default();
        let second = Duration::from_secs(1);
        assert!(refusals.count(second, refusal_key("a", 1), AuditDraft::new(audit::Action::SessionRefused)).is_some());
        for _ in 0..5 {
            assert!(
                refusals.count(second, refusal_key("a", 1), AuditDraft::new(audit::Action::SessionRefused)).is_none()
            );
        }
        assert!(
            refusals.count(2 * second, refusal_key("a", 2), AuditDraft::new(audit::Action::SessionRefused)).is_some(),
            "another address"
        );
        assert!(
            refusals.count(2 * second, refusal_key("b", 1), AuditDraft::new(audit::Action::SessionRefused)).is_some(),
            "another reason"
        );
        let mut flushed = refusals.take_started_by(second);
        let (key, series) = flushed.pop_first().unwrap();
        assert_eq!((key == refusal_key("a", 1), series.repeat_count, flushed.len()), (true, 5, 0));
        refusals.put_back(key, series);
        assert!(
            refusals.count(3 * second, refusal_key("a", 1), AuditDraft::new(audit::Action::SessionRefused)).is_none(),
            "it could not be written"
        );
        assert_eq!(refusals.take_started_by(second).pop_first().unwrap().1.repeat_count, 6);
        assert!(
            refusals.count(3 * second, refusal_key("a", 1), AuditDraft::new(audit::Action::SessionRefused)).is_some(),
            "a new minute"
        );
    }

    #[test]
    fn rejections_from_many_addresses_are_counted_in_bounded_memory() {
        let refusals = RefusalCounter::default();
        let now = Duration::ZERO;
        let draft = || AuditDraft { address: Some("x".into()), ..AuditDraft::new(audit::Action::SessionRefused) };
        let written = (0..10_000).filter_map(|host| refusals.count(now, refusal_key("a", host), draft())).count();
        assert_eq!(written, KEYS_MAX + 1);
        let counted: u64 = refusals.take_started_by(now).into_values().map(|series| series.repeat_count).sum();
        assert_eq!(written as u64 + counted, 10_000);
    }
}
