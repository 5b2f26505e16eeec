//! Checks of registers. Evidence ages from the date that it states, never from its arrival.

use super::outcome::{Aggregate, NAMED_MAX, Outcome, day};
use crate::condition::Finding;
use crate::registers::evidence::{is_undated, open_fault};
use crate::registers::kinds;
use identity::Account;
use model::register::{Register, RegisterEntry};
use std::collections::BTreeMap;

/// The requirements on the open entries of a kind.
pub(super) struct Demand<'a> {
    pub kind: &'a str,
    /// The values of the entries that count.
    pub only: &'a BTreeMap<String, String>,
    pub topic: Option<&'a str>,
    /// The people who must have acknowledged each entry, if any must.
    pub readers: Option<&'a [&'a Account]>,
    pub freshness_ms: u64,
}

impl Demand<'_> {
    pub fn check(&self, register: &Register, now_ms: u64) -> Outcome {
        let mut aggregate = Aggregate::default();
        for entry in register.open_entries(self.kind).filter(|entry| self.selects(entry)) {
            let evidence = self.topic.and_then(|topic| entry.latest_evidence(topic));
            let at_ms = Some(evidence.map_or(entry.changed_ms, |evidence| evidence.dated_ms));
            let finding = self.finding(entry, now_ms);
            aggregate.add(&entry.content.id, &Outcome { at_ms, is_sample: entry.content.is_sample, ..finding.into() });
        }
        aggregate.outcome("entries", "the register has no such entry")
    }

    fn selects(&self, entry: &RegisterEntry) -> bool {
        let has = |field: &str, value: &str| entry.field(field) == value || entry.list(field).any(|item| item == value);
        self.only.iter().all(|(field, value)| has(field, value))
    }

    fn finding(&self, entry: &RegisterEntry, now_ms: u64) -> Finding {
        if let Some(expires_ms) = entry.content.expires_ms.filter(|expires_ms| *expires_ms <= now_ms) {
            return Finding::failed(format!("expired on {}", day(expires_ms)));
        }
        if let Some(topic) = self.topic {
            let Some(evidence) = entry.latest_evidence(topic) else {
                return Finding::missing(format!("no evidence of {topic}"));
            };
            if let Some(fault) = open_fault(entry, topic) {
                let cleared = if evidence.is_passed { ", which only its own user has cleared" } else { "" };
                return Finding::failed(format!("the evidence of {} found a fault{cleared}", day(fault.dated_ms)));
            }
            if is_undated(evidence) {
                return Finding::missing("its evidence was imported without a date");
            }
            if now_ms >= evidence.expires_ms.min(evidence.dated_ms.saturating_add(self.freshness_ms)) {
                return Finding::missing(format!("the evidence of {} is too old", day(evidence.dated_ms)));
            }
        }
        if kinds::find(self.kind).is_some_and(|kind| kind.is_document) && entry.field("sha256").is_empty() {
            return Finding::missing("it does not name its document: set `sha256`");
        }
        self.readers.map_or_else(|| Finding::passed(""), |readers| acknowledgements(entry, readers, now_ms))
    }
}

fn acknowledgements(entry: &RegisterEntry, readers: &[&Account], now_ms: u64) -> Finding {
    let lacking = readers.iter().filter(|reader| entry.acknowledged_until(reader.id) <= now_ms);
    let logins: Vec<&str> = lacking.map(|reader| reader.login.as_str()).collect();
    let named = logins[..logins.len().min(NAMED_MAX)].join(", ");
    match logins.len() {
        0 if readers.is_empty() => Finding::missing("there is nobody to acknowledge it"),
        0 => Finding::passed(""),
        count if count <= NAMED_MAX => Finding::missing(format!("not acknowledged by {named}")),
        count => Finding::missing(format!("not acknowledged by {named} and {} more", count - NAMED_MAX)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::CheckState::{self, Failed, Missing, Passed};
    use model::register::{EntryContent, Evidence};

    fn site(evidence: Evidence) -> RegisterEntry {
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

    fn state(entry: RegisterEntry, region: &str, now_ms: u64) -> CheckState {
        let mut register = Register::EMPTY;
        let only = BTreeMap::from([("regions".to_owned(), region.to_owned())]);
        register.insert(entry);
        let demand = Demand { kind: "site", only: &only, topic: Some("fire"), readers: None, freshness_ms: 100 };
        demand.check(&register, now_ms).state
    }

    #[test]
    fn evidence_ages_from_the_time_that_it_speaks_for() {
        assert_eq!([1_099, 1_100].map(|now_ms| state(site(inspection()), "us", now_ms)), [Passed, Missing]);
        assert_eq!(state(site(Evidence { expires_ms: 1_050, ..inspection() }), "us", 1_050), Missing);
    }

    #[test]
    fn faults_and_expired_entries_fail_and_other_entries_do_not_count() {
        assert_eq!(state(site(Evidence { is_passed: false, ..inspection() }), "eu", 5_000), Failed);
        let mut expired = site(inspection());
        expired.content.expires_ms = Some(1_010);
        assert_eq!(state(expired, "eu", 1_010), Failed);
        assert_eq!(state(site(Evidence { topic: "water".into(), ..inspection() }), "eu", 1_010), Missing);
        assert_eq!(state(RegisterEntry { closed_ms: Some(1), ..site(inspection()) }, "eu", 1_010), Missing);
        assert_eq!(state(site(inspection()), "ap", 1_010), Missing);
    }
}
