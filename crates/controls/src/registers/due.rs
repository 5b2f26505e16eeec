//! The entries and the evidence that expire soon or have expired.

use super::kinds::{ANSWER, ENQUIRY};
use crate::types::RegisterDueView;
use model::duration::DAY_MS;
use model::register::{Entry, Register};

/// The time before an expiry from which it is due. For evidence it is at most a quarter of its period.
const WARNING_MS: u64 = 30 * DAY_MS;

/// Returns whether an entry is an enquiry that has its answer, so that its deadline no longer counts.
pub fn is_answered(entry: &Entry) -> bool {
    entry.content.kind == ENQUIRY && entry.latest(ANSWER).is_some_and(|answer| answer.is_passed)
}

/// Returns the latest evidence of an entry on each topic.
pub fn latest(entry: &Entry) -> impl Iterator<Item = &model::register::Evidence> {
    entry.evidence.iter().filter(move |one| entry.latest(&one.topic).is_some_and(|last| std::ptr::eq(last, *one)))
}

/// Returns everything that is due in a register.
pub fn all(register: &Register, now_ms: u64) -> Vec<RegisterDueView> {
    let mut found = Vec::new();
    for entry in register.entries().filter(|entry| entry.is_open() && !is_answered(entry)) {
        let content = &entry.content;
        let own = content.expires_ms.map(|due_ms| (None, due_ms, WARNING_MS));
        let of_evidence = latest(entry).map(|one| {
            let warning_ms = WARNING_MS.min(one.expires_ms.saturating_sub(one.dated_ms) / 4);
            (Some(&one.topic), one.expires_ms, warning_ms)
        });
        for (topic, due_ms, warning_ms) in own.into_iter().chain(of_evidence) {
            if due_ms <= now_ms.saturating_add(warning_ms) {
                let (kind, id, owner) = (content.kind.clone(), content.id.clone(), content.owner.clone());
                found.push(RegisterDueView { kind, id, owner, topic: topic.cloned(), due_ms });
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::register::{Content, Evidence};

    fn entry(kind: &str, expires_days: u64, topic: &str, dated_days: &[u64]) -> Entry {
        let evidence = |days: &u64| Evidence {
            topic: topic.into(),
            is_passed: true,
            dated_ms: days * DAY_MS,
            expires_ms: (days + 8) * DAY_MS,
            ..Evidence::default()
        };
        let expires_ms = Some(expires_days * DAY_MS);
        let content = Content { kind: kind.into(), id: "a".into(), expires_ms, ..Content::default() };
        Entry { content, evidence: dated_days.iter().map(evidence).collect(), ..Entry::default() }
    }

    #[test]
    fn the_latest_evidence_and_the_entry_become_due_before_they_expire() {
        let mut register = Register::default();
        register.insert(entry("device", 100, "encryption", &[0, 10]));
        register.insert(entry(ENQUIRY, 1, ANSWER, &[0]));
        register.insert(Entry { closed_ms: Some(0), ..entry("policy", 1, "review", &[0]) });
        let due = |now_ms| all(&register, now_ms).iter().map(|one| one.due_ms / DAY_MS).collect::<Vec<_>>();
        assert_eq!(due(16 * DAY_MS - 1), [0_u64; 0]);
        assert_eq!(due(16 * DAY_MS), [18]);
        assert_eq!(due(70 * DAY_MS), [100, 18]);
    }
}
