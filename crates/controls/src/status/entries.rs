//! Checks of registers. Evidence ages from the date that it states, never from its arrival.

use super::outcome::{CheckOutcome, LISTED_MAX, OutcomeAggregate, format_day};
use crate::condition::Finding;
use crate::registers::evidence::{is_undated, unresolved_failure};
use crate::registers::kinds;
use identity::Account;
use model::register::{Register, RegisterEntry};
use std::collections::BTreeMap;

/// The requirements on the open entries of a kind.
pub(super) struct EntryRequirement<'a> {
    pub kind: &'a str,
    /// The values of the entries that count.
    pub filter: &'a BTreeMap<String, String>,
    pub topic: Option<&'a str>,
    /// The people who must have acknowledged each entry, if any must.
    pub readers: Option<&'a [&'a Account]>,
    pub freshness_ms: u64,
}

impl EntryRequirement<'_> {
    pub fn check(&self, register: &Register, now_ms: u64) -> CheckOutcome {
        let mut aggregate = OutcomeAggregate::default();
        for entry in register.open_entries(self.kind).filter(|entry| self.selects(entry)) {
            let evidence = self.topic.and_then(|topic| entry.latest_evidence(topic));
            let at_ms = Some(evidence.map_or(entry.changed_ms, |evidence| evidence.dated_ms));
            let finding = self.check_entry(entry, now_ms);
            aggregate
                .add(&entry.content.id, &CheckOutcome { at_ms, is_sample: entry.content.is_sample, ..finding.into() });
        }
        aggregate.finish("entries", "the register has no such entry")
    }

    fn selects(&self, entry: &RegisterEntry) -> bool {
        let has_value =
            |field: &str, value: &str| entry.field(field) == value || entry.list(field).any(|item| item == value);
        self.filter.iter().all(|(field, value)| has_value(field, value))
    }

    fn check_entry(&self, entry: &RegisterEntry, now_ms: u64) -> Finding {
        if let Some(expires_ms) = entry.content.expires_ms.filter(|expires_ms| *expires_ms <= now_ms) {
            return Finding::failed(format!("expired on {}", format_day(expires_ms)));
        }
        if let Some(topic) = self.topic {
            let Some(evidence) = entry.latest_evidence(topic) else {
                return Finding::missing(format!("no evidence of {topic}"));
            };
            if let Some(failure) = unresolved_failure(entry, topic) {
                let cleared = if evidence.is_passed { ", which only its own user has cleared" } else { "" };
                return Finding::failed(format!(
                    "the evidence of {} found a fault{cleared}",
                    format_day(failure.dated_ms)
                ));
            }
            if is_undated(evidence) {
                return Finding::missing("its evidence was imported without a date");
            }
            if now_ms >= evidence.expires_ms.min(evidence.dated_ms.saturating_add(self.freshness_ms)) {
                return Finding::missing(format!("the evidence of {} is too old", format_day(evidence.dated_ms)));
            }
        }
        if kinds::find_kind(self.kind).is_some_and(|kind| kind.is_document) && entry.field("sha256").is_empty() {
            return Finding::missing("it does not name its document: set `sha256`");
        }
        self.readers.map_or_else(|| Finding::passed(""), |readers| check_acknowledgements(entry, readers, now_ms))
    }
}

fn check_acknowledgements(entry: &RegisterEntry, readers: &[&Account], now_ms: u64) -> Finding {
    let missing = readers.iter().filter(|reader| entry.acknowledged_until(reader.id) <= now_ms);
    let logins: Vec<&str> = missing.map(|reader| reader.login.as_str()).collect();
    let listed = logins[..logins.len().min(LISTED_MAX)].join(", ");
    match logins.len() {
        0 if readers.is_empty() => Finding::missing("there is nobody to acknowledge it"),
        0 => Finding::passed(""),
        count if count <= LISTED_MAX => Finding::missing(format!("not acknowledged by {listed}")),
        count => Finding::missing(format!("not acknowledged by {listed} and {} more", count - LISTED_MAX)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::CheckState::{self, Failed, Missing, Passed};
    use model::register::{EntryContent, Evidence};

    fn site_entry(evidence: Evidence) -> RegisterEntry {
        let fields = BTreeMap::from([("regions".to_owned(), "eu,us".to_owned())]);
        let content = EntryContent { kind: "site".into(), id: "bern".into(), fields, ..EntryContent::default() };
        RegisterEntry { content, evidence: vec![evidence], ..RegisterEntry::default() }
    }

    fn inspection() -> Evidence {
        let dated_ms = 1_000;
        let arrived_ms = 1_090;
        let expires_ms = 9_000;
        Evidence { topic: "fire".into(), is_passed: true, dated_ms, arrived_ms, expires_ms, ..Evidence::default() }
    }

    fn check_state(entry: RegisterEntry, region: &str, now_ms: u64) -> CheckState {
        let mut register = Register::EMPTY;
        let filter = BTreeMap::from([("regions".to_owned(), region.to_owned())]);
        register.insert(entry);
        let requirement =
            EntryRequirement { kind: "site", filter: &filter, topic: Some("fire"), readers: None, freshness_ms: 100 };
        requirement.check(&register, now_ms).state
    }

    #[test]
    fn evidence_age_is_counted_from_stated_date_not_arrival() {
        assert_eq!([1_099, 1_100].map(|now_ms| check_state(site_entry(inspection()), "us", now_ms)), [Passed, Missing]);
        assert_eq!(check_state(site_entry(Evidence { expires_ms: 1_050, ..inspection() }), "us", 1_050), Missing);
    }

    #[test]
    fn compliance_check_fails_on_failed_inspection_or_expired_register_entry() {
        assert_eq!(check_state(site_entry(Evidence { is_passed: false, ..inspection() }), "eu", 5_000), Failed);
        let mut expired = site_entry(inspection());
        expired.content.expires_ms = Some(1_010);
        assert_eq!(check_state(expired, "eu", 1_010), Failed);
        assert_eq!(check_state(site_entry(Evidence { topic: "water".into(), ..inspection() }), "eu", 1_010), Missing);
        assert_eq!(check_state(RegisterEntry { closed_ms: Some(1), ..site_entry(inspection()) }, "eu", 1_010), Missing);
        assert_eq!(check_state(site_entry(inspection()), "ap", 1_010), Missing);
    }
}
