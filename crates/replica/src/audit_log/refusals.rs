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
const KINDS_MAX: usize = 256;

/// The properties that distinguish refusals which are counted separately.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Kind {
    /// The tenant whose audit log contains the refusals.
    pub(super) tenant: TenantId,
    pub(super) action: audit::Action,
    pub(super) why: String,
    /// The address and the user, or `None` if there are too many kinds.
    pub(super) who: Option<(IpAddr, Option<UserId>)>,
}

/// The refusals of one kind.
pub(super) struct Series {
    pub(super) began: Duration,
    /// The number of refusals after the first one.
    pub(super) more: u64,
    pub(super) first: AuditDraft,
}

/// The refusals of the last minute.
#[derive(Default)]
pub struct Refusals(Mutex<BTreeMap<Kind, Series>>);

impl Refusals {
    /// Counts a refusal. Returns it if it is the first of its kind and must be written.
    pub(super) fn count(&self, now: Duration, kind: Kind, draft: AuditDraft) -> Option<(Kind, AuditDraft)> {
        let mut open = self.0.lock();
        let (kind, draft) = bounded_kind(&open, kind, draft);
        if let Some(series) = open.get_mut(&kind) {
            series.more += 1;
            return None;
        }
        open.insert(kind.clone(), Series { began: now, more: 0, first: draft.clone() });
        Some((kind, draft))
    }

    /// Removes and returns the series that began at `since` or before.
    pub(super) fn take(&self, since: Duration) -> BTreeMap<Kind, Series> {
        self.0.lock().extract_if(.., |_, series| series.began <= since).collect()
    }

    /// Continues a series that could not be written.
    pub(super) fn put_back(&self, kind: Kind, Series { began, more, first }: Series) {
        let mut open = self.0.lock();
        let (kind, first) = bounded_kind(&open, kind, first);
        open.entry(kind).or_insert(Series { began, more: 0, first }).more += more;
    }
}

/// Returns the kind that a refusal is counted under. If there are too many, address and user are removed.
fn bounded_kind(open: &BTreeMap<Kind, Series>, kind: Kind, draft: AuditDraft) -> (Kind, AuditDraft) {
    if open.len() < KINDS_MAX || open.contains_key(&kind) {
        return (kind, draft);
    }
    let anonymous = AuditDraft { tenant: None, user: None, session: None, address: None, request_id: None, ..draft };
    (Kind { who: None, ..kind }, anonymous)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(why: &str, host: u32) -> Kind {
        let who = Some((IpAddr::from(host.to_be_bytes()), None));
        Kind { tenant: TenantId::PLATFORM, action: audit::Action::SessionRefused, why: why.into(), who }
    }

    #[test]
    fn the_first_is_written_and_the_others_are_counted() {
        let refusals = Refusals::default();
        let second = Duration::from_secs(1);
        assert!(refusals.count(second, kind("a", 1), AuditDraft::new(audit::Action::SessionRefused)).is_some());
        for _ in 0..5 {
            assert!(refusals.count(second, kind("a", 1), AuditDraft::new(audit::Action::SessionRefused)).is_none());
        }
        assert!(
            refusals.count(2 * second, kind("a", 2), AuditDraft::new(audit::Action::SessionRefused)).is_some(),
            "another address"
        );
        assert!(
            refusals.count(2 * second, kind("b", 1), AuditDraft::new(audit::Action::SessionRefused)).is_some(),
            "another reason"
        );
        let mut told = refusals.take(second);
        let (of, series) = told.pop_first().unwrap();
        assert_eq!((of == kind("a", 1), series.more, told.len()), (true, 5, 0));
        refusals.put_back(of, series);
        assert!(
            refusals.count(3 * second, kind("a", 1), AuditDraft::new(audit::Action::SessionRefused)).is_none(),
            "it could not be written"
        );
        assert_eq!(refusals.take(second).pop_first().unwrap().1.more, 6);
        assert!(
            refusals.count(3 * second, kind("a", 1), AuditDraft::new(audit::Action::SessionRefused)).is_some(),
            "a new minute"
        );
    }

    #[test]
    fn whoever_comes_from_everywhere_does_not_make_it_grow_and_is_counted() {
        let refusals = Refusals::default();
        let now = Duration::ZERO;
        let draft = || AuditDraft { address: Some("x".into()), ..AuditDraft::new(audit::Action::SessionRefused) };
        let written = (0..10_000).filter_map(|host| refusals.count(now, kind("a", host), draft())).count();
        assert_eq!(written, KINDS_MAX + 1);
        let counted: u64 = refusals.take(now).into_values().map(|series| series.more).sum();
        assert_eq!(written as u64 + counted, 10_000);
    }
}
