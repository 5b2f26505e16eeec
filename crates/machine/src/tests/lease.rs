//! Tests of leased tasks: a checkpoint under an ended lease has no effect, and a repeated one takes effect once.

use super::{Fixture, text};
use crate::command::platform_upsert;
use crate::command::{
    Command, LeaseCheckpoint, OperationChange, Outcome, RecordOperation, RecordSelection, RecordTransaction,
    RefusedTransactions, RowUpdate, TransactionRefusal, WriteCondition,
};
use crate::control::platform;
use crate::control::platform::JSON_FIELD;
use crate::draft::AuditDraft;
use model::codec::encode;
use model::{MergeRule, NodeId, TenantId};
use proptest::prelude::*;
use std::collections::BTreeMap;

const TASK: &str = "detect/0";

fn assign(node: u64) -> Command {
    Command::AssignLease { task: TASK.into(), to: NodeId::new(node) }
}

fn claim(epoch: u64) -> Command {
    Command::ClaimLease { task: TASK.into(), epoch, boot_id: 7 }
}

fn alert(key: &str) -> RecordTransaction {
    let draft = AuditDraft::new(audit::Action::AlertRaised);
    platform_upsert(
        platform::ALERTS,
        key.into(),
        WriteCondition::Absent,
        vec![(JSON_FIELD, MergeRule::Lww, text("{}"))],
        draft,
    )
}

fn checkpoint(epoch: u64, number: u64, rows: Vec<RowUpdate>, writes: Vec<RecordTransaction>) -> Command {
    Command::Checkpoint(LeaseCheckpoint { task: TASK.into(), epoch, number, is_last: true, rows, writes })
}

fn checkpoint_part(epoch: u64, number: u64, rows: Vec<RowUpdate>, writes: Vec<RecordTransaction>) -> Command {
    Command::Checkpoint(LeaseCheckpoint { task: TASK.into(), epoch, number, is_last: false, rows, writes })
}

fn row(key: &str, value: &str) -> RowUpdate {
    (key.into(), Some(value.into()))
}

impl Fixture {
    /// Assigns the task to a node, which claims it.
    fn acquire_lease(&mut self, node: u64) {
        self.execute(assign(node));
        let epoch = self.machine.leases().unwrap()[TASK].epoch;
        assert_eq!(self.execute(claim(epoch)), Outcome::Done);
    }

    fn task_rows(&self) -> Vec<(String, String)> {
        let rows = self.machine.task_rows(TASK, b"").unwrap();
        let text = |bytes| String::from_utf8(bytes).expect("these rows are text");
        rows.into_iter().map(|(key, value)| (text(key), text(value))).collect()
    }

    fn alerts(&self) -> Vec<String> {
        let select = RecordSelection::Range { from: String::new(), to: None, after: None, limit: 100 };
        let result = self.machine.read_local(TenantId::PLATFORM, platform::ALERTS, &select);
        result.unwrap().records.into_iter().map(|(key, _)| key).collect()
    }

    fn raised_count(&self) -> usize {
        self.audit_events().iter().filter(|leaf| leaf.action.as_str() == "alert.raised").count()
    }
}

// Invariant (detection): A checkpoint under an ended lease has no effect.
#[test]
fn task_checkpoint_without_valid_lease_is_rejected() {
    let mut fixture = Fixture::new(1);
    assert_eq!(
        fixture.execute(checkpoint(1, 1, vec![row("a", "x")], vec![alert("one")])),
        Outcome::Fenced,
        "no lease at all"
    );
    fixture.execute(assign(1));
    assert_eq!(fixture.execute(checkpoint(1, 1, vec![row("a", "x")], vec![])), Outcome::Fenced, "not claimed");
    fixture.acquire_lease(1);
    assert_eq!(fixture.execute(checkpoint(3, 1, vec![row("a", "1")], vec![alert("one")])), Outcome::Done);
    fixture.acquire_lease(2);
    assert_eq!(fixture.execute(checkpoint(3, 2, vec![row("a", "old")], vec![alert("two")])), Outcome::Fenced);
    assert_eq!(fixture.execute(checkpoint(5, 1, vec![row("b", "2")], vec![alert("three")])), Outcome::Done);
    let leases = fixture.machine.leases().unwrap();
    assert_eq!((leases[TASK].holder, leases[TASK].epoch, leases[TASK].last_checkpoint), (NodeId::new(2), 5, 1));
    assert_eq!(fixture.task_rows(), [("a".into(), "1".into()), ("b".into(), "2".into())]);
    assert_eq!(fixture.alerts(), ["one", "three"]);
}

#[test]
fn task_checkpoint_from_before_node_restart_is_fenced() {
    let mut fixture = Fixture::new(1);
    fixture.acquire_lease(1);
    let late = checkpoint(2, 1, vec![row("a", "early")], vec![alert("one")]);
    // The process crashed while the checkpoint was on its way, and restarted.
    assert_eq!(fixture.execute(claim(1)), Outcome::Fenced, "already claimed");
    assert_eq!(fixture.execute(claim(2)), Outcome::Done);
    assert_eq!(fixture.execute(late), Outcome::Fenced);
    assert_eq!(
        fixture.execute(checkpoint(3, 1, vec![row("a", "now")], vec![alert("one"), alert("two")])),
        Outcome::Done
    );
    assert_eq!((fixture.task_rows(), fixture.alerts().len()), (vec![("a".into(), "now".into())], 2));
}

#[test]
fn retried_task_checkpoint_does_not_duplicate_alerts() {
    let mut fixture = Fixture::new(1);
    fixture.acquire_lease(1);
    for _ in 0..2 {
        assert_eq!(fixture.execute(checkpoint(2, 1, vec![row("a", "1")], vec![alert("one")])), Outcome::Done);
    }
    fixture.execute(checkpoint(2, 2, vec![(b"a".to_vec(), None)], vec![alert("one"), alert("two")]));
    assert_eq!(
        (fixture.task_rows(), fixture.alerts(), fixture.raised_count()),
        (Vec::new(), vec!["one".into(), "two".into()], 2)
    );
}

#[test]
fn multipart_task_checkpoint_takes_effect_only_after_last_part() {
    let mut fixture = Fixture::new(1);
    fixture.acquire_lease(1);
    fixture.execute(checkpoint_part(2, 1, vec![row("a", "lost"), row("b", "lost")], vec![alert("lost")]));
    assert_eq!((fixture.task_rows(), fixture.alerts()), (Vec::new(), Vec::new()), "an early part has no effect yet");
    fixture.acquire_lease(1);
    fixture.execute(checkpoint_part(4, 1, vec![row("a", "1")], vec![alert("one")]));
    fixture.execute(checkpoint_part(4, 2, vec![row("a", "2"), row("c", "3")], vec![alert("one"), alert("two")]));
    assert_eq!((fixture.alerts(), fixture.raised_count()), (Vec::new(), 0), "early parts have no effect yet");
    fixture.execute(checkpoint(4, 3, vec![row("d", "4")], vec![alert("three")]));
    assert_eq!((fixture.alerts(), fixture.raised_count()), (vec!["one".into(), "three".into(), "two".into()], 3));
    let rows = fixture.task_rows();
    let rows: Vec<(&str, &str)> = rows.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
    assert_eq!(rows, [("a", "2"), ("c", "3"), ("d", "4")]);
}

#[test]
fn leased_task_checkpoint_tolerates_deleting_missing_record() {
    let mut fixture = Fixture::new(1);
    fixture.acquire_lease(1);
    let delete = || RecordTransaction {
        operations: alert("one")
            .operations
            .into_iter()
            .map(|operation| RecordOperation {
                condition: WriteCondition::Always,
                change: OperationChange::Delete,
                ..operation
            })
            .collect(),
        ..alert("one")
    };
    fixture.execute(checkpoint(2, 1, Vec::new(), vec![alert("one")]));
    fixture.execute(checkpoint(2, 2, Vec::new(), vec![delete(), delete(), alert("two")]));
    assert_eq!((fixture.alerts(), fixture.refusal_count()), (vec!["two".to_owned()], 0));
}

#[test]
fn task_checkpoint_skips_update_of_missing_record() {
    let mut fixture = Fixture::new(1);
    fixture.acquire_lease(1);
    let update = |key: &str| {
        let operations = alert(key)
            .operations
            .into_iter()
            .map(|operation| RecordOperation { condition: WriteCondition::Exists, ..operation })
            .collect();
        RecordTransaction { operations, ..alert(key) }
    };
    fixture.execute(checkpoint(2, 1, Vec::new(), vec![alert("one")]));
    let audit_events = fixture.audit_events().len();
    assert_eq!(fixture.execute(checkpoint(2, 2, Vec::new(), vec![update("held back"), update("one")])), Outcome::Done);
    assert_eq!((fixture.alerts(), fixture.refusal_count()), (vec!["one".to_owned()], 0));
    assert_eq!(fixture.audit_events().len(), audit_events + 1, "the skipped update is not audited");
}

#[test]
fn task_checkpoint_applies_valid_writes_when_one_is_refused() {
    let mut fixture = Fixture::new(1);
    fixture.acquire_lease(1);
    let valid = alert("one");
    let many = (0..129).flat_map(|number| alert(&number.to_string()).operations).collect();
    let outcome = fixture.execute(checkpoint(
        2,
        1,
        Vec::new(),
        vec![RecordTransaction { operations: many, ..valid.clone() }, valid],
    ));
    assert!(matches!(outcome, Outcome::PartlyApplied(RefusedTransactions { count: 1, .. })), "{outcome:?}");
    assert_eq!((fixture.alerts(), fixture.refusal_count()), (vec!["one".to_owned()], 1));
}

#[test]
fn retried_task_checkpoint_reports_same_refused_transactions() {
    let mut fixture = Fixture::new(1);
    fixture.acquire_lease(1);
    let large = || {
        let draft = AuditDraft { resource: Some("alerts/large".into()), ..AuditDraft::new(audit::Action::AlertRaised) };
        let value = text(&"x".repeat(model::limit::VALUE_BYTES_MAX + 1));
        platform_upsert(
            platform::ALERTS,
            "large".into(),
            WriteCondition::Absent,
            vec![(JSON_FIELD, MergeRule::Lww, value)],
            draft,
        )
    };
    fixture.execute(checkpoint_part(2, 1, Vec::new(), vec![large()]));
    let examples = vec![
        ("alerts/large".to_owned(), TransactionRefusal::TooLarge),
        ("alerts/large".to_owned(), TransactionRefusal::TooLarge),
    ];
    let refused = Outcome::PartlyApplied(RefusedTransactions { count: 2, examples });
    for _ in 0..2 {
        let last_part = checkpoint(2, 2, vec![row("a", "1")], vec![large(), alert("one")]);
        assert_eq!(fixture.execute(last_part), refused);
    }
    assert_eq!((fixture.task_rows(), fixture.alerts()), (vec![("a".into(), "1".into())], vec!["one".into()]));
    let next = || checkpoint(2, 3, vec![row("a", "2")], Vec::new());
    assert_eq!((fixture.execute(next()), fixture.execute(next())), (Outcome::Done, Outcome::Done));
}

#[test]
fn legacy_task_checkpoint_format_is_still_readable() {
    let rows = vec![row("a", "1"), (b"b".to_vec(), None)];
    assert_eq!(crate::compat::decode_checkpoint_part(&encode(&rows)).unwrap(), (rows.clone(), Vec::new()));
    let both = (rows, vec![alert("one")]);
    assert_eq!(crate::compat::decode_checkpoint_part(&encode(&both)).unwrap(), both);
}

#[test]
fn lease_assignment_rejects_invalid_task_names() {
    let mut fixture = Fixture::new(1);
    for task in ["", "a\0b", &"x".repeat(129)] {
        assert_eq!(fixture.execute(Command::AssignLease { task: task.into(), to: NodeId::new(1) }), Outcome::Malformed);
    }
}

proptest! {
    /// Two nodes that both believe to hold the lease send checkpoints in any order. Only the checkpoints under the
    /// current lease take effect, each once.
    #[test]
    fn only_checkpoints_of_current_lease_epoch_are_applied(operations in proptest::collection::vec((0u8..3, 0u64..3, 0u64..4), 1..40)) {
        let mut fixture = Fixture::new(1);
        let mut epoch = 0u64;
        let mut number = 0u64;
        let mut value = 0u64;
        let mut expected: BTreeMap<String, String> = BTreeMap::new();
        for (kind, epochs_behind, key) in operations {
            if kind == 0 {
                fixture.acquire_lease(1);
                (epoch, number) = (epoch + 2, 0);
                continue;
            }
            value += 1;
            let sent_epoch = epoch.saturating_sub(epochs_behind);
            let sent_number = if kind == 1 { number + 1 } else { number };
            let rows = vec![row(&key.to_string(), &value.to_string())];
            let outcome = fixture.execute(checkpoint(sent_epoch, sent_number, rows, Vec::new()));
            if epoch == 0 || sent_epoch != epoch {
                prop_assert_eq!(outcome, Outcome::Fenced);
            } else {
                prop_assert_eq!(outcome, Outcome::Done);
                if sent_number > number {
                    number = sent_number;
                    expected.insert(key.to_string(), value.to_string());
                }
            }
        }
        prop_assert_eq!(fixture.task_rows(), expected.into_iter().collect::<Vec<_>>());
    }
}
