//! Tests of leased tasks: a checkpoint under an ended lease has no effect, and a repeated one takes effect once.

use super::{Fixture, text};
use crate::command::record;
use crate::command::{
    Command, Condition, OperationChange, Outcome, RecordOperation, Refusal, Refused, Report, Row, Select, Transact,
};
use crate::control::platform;
use crate::control::platform::ONLY;
use crate::draft::AuditDraft;
use model::codec::encode;
use model::{MergeRule, NodeId, TenantId};
use proptest::prelude::*;
use std::collections::BTreeMap;

const DUTY: &str = "detect/0";

fn assign(to: u64) -> Command {
    Command::Assign { task: DUTY.into(), to: NodeId::new(to) }
}

fn claim(epoch: u64) -> Command {
    Command::Claim { task: DUTY.into(), epoch, boot_id: 7 }
}

fn alert(key: &str) -> Transact {
    let draft = AuditDraft::new(audit::Action::AlertRaised);
    record(platform::ALERTS, key.into(), Condition::BeAbsent, vec![(ONLY, MergeRule::Lww, text("{}"))], draft)
}

fn report(epoch: u64, number: u64, rows: Vec<Row>, writes: Vec<Transact>) -> Command {
    Command::Report(Report { task: DUTY.into(), epoch, number, is_whole: true, rows, writes })
}

fn part(epoch: u64, number: u64, rows: Vec<Row>, writes: Vec<Transact>) -> Command {
    Command::Report(Report { task: DUTY.into(), epoch, number, is_whole: false, rows, writes })
}

fn row(key: &str, value: &str) -> Row {
    (key.into(), Some(value.into()))
}

impl Fixture {
    /// Assigns the task to a node, which claims it.
    fn take(&mut self, to: u64) {
        self.one(assign(to));
        let epoch = self.machine.leases().unwrap()[DUTY].epoch;
        assert_eq!(self.one(claim(epoch)), Outcome::Noted);
    }

    fn rows(&self) -> Vec<(String, String)> {
        let rows = self.machine.task_rows(DUTY, b"").unwrap();
        let text = |bytes| String::from_utf8(bytes).expect("these rows are text");
        rows.into_iter().map(|(key, value)| (text(key), text(value))).collect()
    }

    fn alerts(&self) -> Vec<String> {
        let select = Select::Range { from: String::new(), to: None, after: None, limit: 100 };
        let found = self.machine.read_local(TenantId::PLATFORM, platform::ALERTS, &select);
        found.unwrap().records.into_iter().map(|(key, _)| key).collect()
    }

    fn raised(&self) -> usize {
        self.leaves().iter().filter(|leaf| leaf.action.as_str() == "alert.raised").count()
    }
}

// Invariant (detection): A checkpoint under an ended lease has no effect.
#[test]
fn what_is_reported_under_a_lease_that_has_ended_is_not_done() {
    let mut fixture = Fixture::new(1);
    assert_eq!(fixture.one(report(1, 1, vec![row("a", "x")], vec![alert("one")])), Outcome::Fenced, "no lease at all");
    fixture.one(assign(1));
    assert_eq!(fixture.one(report(1, 1, vec![row("a", "x")], vec![])), Outcome::Fenced, "not claimed");
    fixture.take(1);
    assert_eq!(fixture.one(report(3, 1, vec![row("a", "1")], vec![alert("one")])), Outcome::Noted);
    fixture.take(2);
    assert_eq!(fixture.one(report(3, 2, vec![row("a", "old")], vec![alert("two")])), Outcome::Fenced);
    assert_eq!(fixture.one(report(5, 1, vec![row("b", "2")], vec![alert("three")])), Outcome::Noted);
    let leases = fixture.machine.leases().unwrap();
    assert_eq!((leases[DUTY].holder, leases[DUTY].epoch, leases[DUTY].number), (NodeId::new(2), 5, 1));
    assert_eq!(fixture.rows(), [("a".into(), "1".into()), ("b".into(), "2".into())]);
    assert_eq!(fixture.alerts(), ["one", "three"]);
}

#[test]
fn what_an_earlier_life_of_the_holder_sent_is_not_taken_for_what_this_one_does() {
    let mut fixture = Fixture::new(1);
    fixture.take(1);
    let late = report(2, 1, vec![row("a", "early")], vec![alert("one")]);
    // The process crashed while the checkpoint was on its way, and restarted.
    assert_eq!(fixture.one(claim(1)), Outcome::Fenced, "already claimed");
    assert_eq!(fixture.one(claim(2)), Outcome::Noted);
    assert_eq!(fixture.one(late), Outcome::Fenced);
    assert_eq!(fixture.one(report(3, 1, vec![row("a", "now")], vec![alert("one"), alert("two")])), Outcome::Noted);
    assert_eq!((fixture.rows(), fixture.alerts().len()), (vec![("a".into(), "now".into())], 2));
}

#[test]
fn the_same_report_twice_and_the_same_alert_twice_are_done_once() {
    let mut fixture = Fixture::new(1);
    fixture.take(1);
    for _ in 0..2 {
        assert_eq!(fixture.one(report(2, 1, vec![row("a", "1")], vec![alert("one")])), Outcome::Noted);
    }
    fixture.one(report(2, 2, vec![(b"a".to_vec(), None)], vec![alert("one"), alert("two")]));
    assert_eq!((fixture.rows(), fixture.alerts(), fixture.raised()), (Vec::new(), vec!["one".into(), "two".into()], 2));
}

#[test]
fn a_report_in_parts_takes_effect_with_its_end_and_goes_with_the_lease() {
    let mut fixture = Fixture::new(1);
    fixture.take(1);
    fixture.one(part(2, 1, vec![row("a", "lost"), row("b", "lost")], vec![alert("lost")]));
    assert_eq!((fixture.rows(), fixture.alerts()), (Vec::new(), Vec::new()), "an early part has no effect yet");
    fixture.take(1);
    fixture.one(part(4, 1, vec![row("a", "1")], vec![alert("one")]));
    fixture.one(part(4, 2, vec![row("a", "2"), row("c", "3")], vec![alert("one"), alert("two")]));
    assert_eq!((fixture.alerts(), fixture.raised()), (Vec::new(), 0), "early parts have no effect yet");
    fixture.one(report(4, 3, vec![row("d", "4")], vec![alert("three")]));
    assert_eq!((fixture.alerts(), fixture.raised()), (vec!["one".into(), "three".into(), "two".into()], 3));
    let rows = fixture.rows();
    let rows: Vec<(&str, &str)> = rows.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
    assert_eq!(rows, [("a", "2"), ("c", "3"), ("d", "4")]);
}

#[test]
fn what_is_deleted_already_is_no_mistake_of_a_report() {
    let mut fixture = Fixture::new(1);
    fixture.take(1);
    let gone = || Transact {
        operations: alert("one")
            .operations
            .into_iter()
            .map(|operation| RecordOperation {
                condition: Condition::Nothing,
                change: OperationChange::Delete,
                ..operation
            })
            .collect(),
        ..alert("one")
    };
    fixture.one(report(2, 1, Vec::new(), vec![alert("one")]));
    fixture.one(report(2, 2, Vec::new(), vec![gone(), gone(), alert("two")]));
    assert_eq!((fixture.alerts(), fixture.refused()), (vec!["two".to_owned()], 0));
}

#[test]
fn what_is_added_to_an_alert_that_was_never_stored_is_no_mistake_of_a_report() {
    let mut fixture = Fixture::new(1);
    fixture.take(1);
    let added = |key: &str| {
        let operations = alert(key)
            .operations
            .into_iter()
            .map(|operation| RecordOperation { condition: Condition::Exist, ..operation })
            .collect();
        Transact { operations, ..alert(key) }
    };
    fixture.one(report(2, 1, Vec::new(), vec![alert("one")]));
    let leaves = fixture.leaves().len();
    assert_eq!(fixture.one(report(2, 2, Vec::new(), vec![added("held back"), added("one")])), Outcome::Noted);
    assert_eq!((fixture.alerts(), fixture.refused()), (vec!["one".to_owned()], 0));
    assert_eq!(fixture.leaves().len(), leaves + 1, "the skipped update is not audited");
}

#[test]
fn a_part_of_a_report_that_is_refused_is_told_to_whoever_watches() {
    let mut fixture = Fixture::new(1);
    fixture.take(1);
    let one = alert("one");
    let many = (0..129).flat_map(|number| alert(&number.to_string()).operations).collect();
    let outcome = fixture.one(report(2, 1, Vec::new(), vec![Transact { operations: many, ..one.clone() }, one]));
    assert!(matches!(outcome, Outcome::Partly(Refused { count: 1, .. })), "{outcome:?}");
    assert_eq!((fixture.alerts(), fixture.refused()), (vec!["one".to_owned()], 1));
}

#[test]
fn writes_that_are_refused_are_answered_also_when_the_report_comes_again() {
    let mut fixture = Fixture::new(1);
    fixture.take(1);
    let large = || {
        let draft = AuditDraft { resource: Some("alerts/large".into()), ..AuditDraft::new(audit::Action::AlertRaised) };
        let value = text(&"x".repeat(model::limit::VALUE_BYTES_MAX + 1));
        record(platform::ALERTS, "large".into(), Condition::BeAbsent, vec![(ONLY, MergeRule::Lww, value)], draft)
    };
    fixture.one(part(2, 1, Vec::new(), vec![large()]));
    let first = vec![("alerts/large".to_owned(), Refusal::TooLarge), ("alerts/large".to_owned(), Refusal::TooLarge)];
    let refused = Outcome::Partly(Refused { count: 2, first });
    for _ in 0..2 {
        let whole = report(2, 2, vec![row("a", "1")], vec![large(), alert("one")]);
        assert_eq!(fixture.one(whole), refused);
    }
    assert_eq!((fixture.rows(), fixture.alerts()), (vec![("a".into(), "1".into())], vec!["one".into()]));
    let next = || report(2, 3, vec![row("a", "2")], Vec::new());
    assert_eq!((fixture.one(next()), fixture.one(next())), (Outcome::Noted, Outcome::Noted));
}

#[test]
fn parts_that_an_earlier_version_set_aside_are_read() {
    let rows = vec![row("a", "1"), (b"b".to_vec(), None)];
    assert_eq!(crate::compat::decode_report_part(&encode(&rows)).unwrap(), (rows.clone(), Vec::new()));
    let both = (rows, vec![alert("one")]);
    assert_eq!(crate::compat::decode_report_part(&encode(&both)).unwrap(), both);
}

#[test]
fn names_of_duties_are_bounded() {
    let mut fixture = Fixture::new(1);
    for task in ["", "a\0b", &"x".repeat(129)] {
        assert_eq!(fixture.one(Command::Assign { task: task.into(), to: NodeId::new(1) }), Outcome::Malformed);
    }
}

proptest! {
    /// Two nodes that both believe to hold the lease send checkpoints in any order. Only the checkpoints under the
    /// current lease take effect, each once.
    #[test]
    fn only_the_current_holder_counts(operations in proptest::collection::vec((0u8..3, 0u64..3, 0u64..4), 1..40)) {
        let mut fixture = Fixture::new(1);
        let mut epoch = 0u64;
        let mut number = 0u64;
        let mut value = 0u64;
        let mut expected: BTreeMap<String, String> = BTreeMap::new();
        for (kind, back, key) in operations {
            if kind == 0 {
                fixture.take(1);
                (epoch, number) = (epoch + 2, 0);
                continue;
            }
            value += 1;
            let under = epoch.saturating_sub(back);
            let numbered = if kind == 1 { number + 1 } else { number };
            let rows = vec![row(&key.to_string(), &value.to_string())];
            let outcome = fixture.one(report(under, numbered, rows, Vec::new()));
            if epoch == 0 || under != epoch {
                prop_assert_eq!(outcome, Outcome::Fenced);
            } else {
                prop_assert_eq!(outcome, Outcome::Noted);
                if numbered > number {
                    number = numbered;
                    expected.insert(key.to_string(), value.to_string());
                }
            }
        }
        prop_assert_eq!(fixture.rows(), expected.into_iter().collect::<Vec<_>>());
    }
}
