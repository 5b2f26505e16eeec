//! The entries and the evidence that expire soon or have expired.

use super::kinds::{self, ANSWER, ENQUIRY};
use crate::types::RegisterDueView;
use model::duration::DAY_MS;
use model::register::{Register, RegisterEntry};

/// The time before any deadline from which people are reminded: a monthly look still leaves over a week.
pub const WARNING_MS: u64 = 40 * DAY_MS;

/// The expiry of an entry, or of its evidence on a topic.
pub struct DueItem<'a> {
    pub entry: &'a RegisterEntry,
    pub topic: Option<&'a str>,
    pub due_ms: u64,
    /// The time before `due_ms` from which it is due.
    pub warning_ms: u64,
}

impl DueItem<'_> {
    pub fn to_view(&self) -> RegisterDueView {
        let content = &self.entry.content;
        let kind = content.kind.clone();
        let id = content.id.clone();
        let owner = content.owner.clone();
        RegisterDueView { kind, id, owner, topic: self.topic.map(str::to_owned), due_ms: self.due_ms }
    }
}

/// Returns [`WARNING_MS`], or a quarter of a period that is not longer than that and so would always be due.
pub const fn warning_ms(period_ms: u64) -> u64 {
    if period_ms > WARNING_MS { WARNING_MS } else { period_ms / 4 }
}

/// Returns whether an entry is an enquiry that has its answer, so that its deadline no longer counts.
pub fn is_answered(entry: &RegisterEntry) -> bool {
    entry.content.kind == ENQUIRY && entry.latest_evidence(ANSWER).is_some_and(|answer| answer.is_passed)
}

/// Returns the latest evidence of an entry on each topic.
pub fn latest_evidence(entry: &RegisterEntry) -> impl Iterator<Item = &model::register::Evidence> {
    entry.evidence.iter().filter(move |evidence| {
        entry.latest_evidence(&evidence.topic).is_some_and(|last| std::ptr::eq(last, *evidence))
    })
}

/// Returns the expiries of all open entries and of their latest evidence.
pub fn expiries(register: &Register) -> impl Iterator<Item = DueItem<'_>> {
    register.entries().filter(|entry| entry.is_open() && !is_answered(entry)).flat_map(|entry| {
        let entry_expiry =
            entry.content.expires_ms.map(|due_ms| DueItem { entry, topic: None, due_ms, warning_ms: WARNING_MS });
        entry_expiry.into_iter().chain(latest_evidence(entry).map(move |evidence| {
            // An earlier release may have stored a longer period than the topic has now.
            let topic = kinds::find_kind(&entry.content.kind).and_then(|kind| kind.topic(&evidence.topic));
            let end_ms = topic.map_or(u64::MAX, |topic| evidence.dated_ms.saturating_add(topic.freshness_ms));
            let due_ms = evidence.expires_ms.min(end_ms);
            DueItem {
                entry,
                topic: Some(&evidence.topic),
                due_ms,
                warning_ms: warning_ms(due_ms.saturating_sub(evidence.dated_ms)),
            }
        }))
    })
}

/// Returns everything that is due in a register.
pub fn due_items(register: &Register, now_ms: u64) -> Vec<RegisterDueView> {
    expiries(register)
        .filter(|item| item.due_ms <= now_ms.saturating_add(item.warning_ms))
        .map(|item| item.to_view())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::register::{EntryContent, Evidence};

    fn test_entry(kind: &str, expires_days: u64, topic: &str, dated_days: &[u64]) -> RegisterEntry {
        let evidence = |days: &u64| Evidence {
            topic: topic.into(),
            is_passed: true,
            dated_ms: days * DAY_MS,
            expires_ms: (days + 8) * DAY_MS,
            ..Evidence::default()
        };
        let expires_ms = Some(expires_days * DAY_MS);
        let content = EntryContent { kind: kind.into(), id: "a".into(), expires_ms, ..EntryContent::default() };
        RegisterEntry { content, evidence: dated_days.iter().map(evidence).collect(), ..RegisterEntry::default() }
    }

    #[test]
    fn compliance_evidence_is_listed_for_renewal_before_it_expires() {
        let mut register = Register::default();
        register.insert(test_entry("device", 100, "patches", &[0, 10]));
        register.insert(test_entry(ENQUIRY, 1, ANSWER, &[0]));
        register.insert(RegisterEntry { closed_ms: Some(0), ..test_entry("policy", 1, "review", &[0]) });
        let due = |now_ms| due_items(&register, now_ms).iter().map(|item| item.due_ms / DAY_MS).collect::<Vec<_>>();
        assert_eq!(due(16 * DAY_MS - 1), [0_u64; 0]);
        assert_eq!(due(16 * DAY_MS), [18]);
        assert_eq!(due(60 * DAY_MS), [100, 18]);
    }

    #[test]
    fn evidence_expiry_is_capped_by_maximum_age_for_its_type() {
        let mut register = Register::default();
        register.insert(test_entry("device", 100, "encryption", &[0]));
        assert_eq!(due_items(&register, 6 * DAY_MS)[0].due_ms, 7 * DAY_MS);
    }
}
