//! Tests of table copies: they have the records of one point in time, despite concurrent writes.

use super::{COUNT, Fixture, NAME, TABLE, TENANT, new_transaction, text};
use crate::command::{Command, CopyCommand, OperationChange, RecordOperation, RecordSelection, WriteCondition};
use crate::defects;
use crate::draft::AuditDraft;
use model::{MergeRule, TableId, Value};
use proptest::prelude::*;
use std::collections::BTreeMap;

const COPY_TABLE: TableId = TableId::new(9);

/// A write of a record: a name and an amount to add, or nothing to delete it.
type TestWrite = (u16, Option<(u8, i64)>);

fn write((key, update): &TestWrite) -> Command {
    let change = match update {
        None => OperationChange::Delete,
        Some((name, delta)) => OperationChange::Upsert {
            set: vec![(NAME, MergeRule::Lww, text(&format!("n{name}")))],
            increment: vec![(COUNT, *delta)],
        },
    };
    Command::Transact(new_transaction(TENANT, &format!("k{key:03}"), WriteCondition::Always, change))
}

/// Writes many records at once.
fn populate(fixture: &mut Fixture) {
    for part in 0..4 {
        let operations = |key| match write(&(key, Some((0, 1)))) {
            Command::Transact(transaction) => transaction.operations,
            _ => Vec::<RecordOperation>::new(),
        };
        let batch = (part * 100..part * 100 + 100).flat_map(operations).collect();
        let template = new_transaction(TENANT, "", WriteCondition::Always, OperationChange::Check);
        fixture.execute(Command::Transact(crate::command::RecordTransaction { operations: batch, ..template }));
    }
}

fn copy_step(fixture: &mut Fixture, to: Option<TableId>) {
    let fields =
        [(NAME, (MergeRule::Lww, "name".to_owned())), (COUNT, (MergeRule::Counter, "count".to_owned()))].into();
    let draft = AuditDraft::new(audit::Action::TableCopy);
    let command = CopyCommand { tenant: TENANT, from: TABLE, to, fields, evolved: [].into(), schema_version: 1, draft };
    fixture.execute(Command::Copy(command));
}

fn records(fixture: &Fixture, table: TableId) -> BTreeMap<String, Vec<Value>> {
    let mut by_key = BTreeMap::new();
    let mut after = None;
    loop {
        let select = RecordSelection::Range { from: String::new(), to: None, after, limit: 500 };
        let page = fixture.machine.read_local(TENANT, table, &select).unwrap();
        let values = |record: &model::Record| {
            record
                .visible_fields()
                .filter(|(id, _)| *id != model::Record::WRITTEN_AT)
                .map(|(_, state)| state.value())
                .collect()
        };
        by_key.extend(page.records.iter().map(|(key, record)| (key.clone(), values(record))));
        after = page.next_cursor;
        if after.is_none() {
            return by_key;
        }
    }
}

/// Copies a table under concurrent writes. Returns its records at the start of the copy, and those of the copy.
fn copy_under_writes(fixture: &mut Fixture, writes: &[TestWrite]) -> [BTreeMap<String, Vec<Value>>; 2] {
    populate(fixture);
    copy_step(fixture, Some(COPY_TABLE));
    let before = records(fixture, TABLE);
    let mut writes = writes.iter();
    while !fixture.machine.copy_progress(TENANT, TABLE).unwrap().is_some_and(|progress| progress.is_complete) {
        writes.by_ref().take(20).for_each(|next| drop(fixture.execute(write(next))));
        copy_step(fixture, Some(COPY_TABLE));
    }
    copy_step(fixture, None);
    assert_eq!(fixture.machine.copy_progress(TENANT, TABLE).unwrap(), None);
    let preimages = fixture.machine.read_store().scan(
        crate::keys::AUXILIARY,
        std::ops::Bound::Included(b"s"),
        std::ops::Bound::Excluded(b"t"),
        false,
        1,
    );
    assert!(preimages.unwrap().is_empty(), "pre-images are left over");
    [before, records(fixture, COPY_TABLE)]
}

fn writes() -> impl Strategy<Value = Vec<TestWrite>> {
    proptest::collection::vec((0..600_u16, proptest::option::weighted(0.7, (1..9_u8, -5..5_i64))), 60..100)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn table_copy_is_point_in_time_consistent(writes in writes()) {
        let [before, copy] = copy_under_writes(&mut Fixture::new(1), &writes);
        prop_assert_eq!(before.len(), 400);
        prop_assert_eq!(before, copy);
    }
}

#[test]
fn table_copy_test_detects_injected_snapshot_bug() {
    let mut fixture = Fixture::new(1);
    fixture.machine = fixture.machine.with_defect(defects::COPY_TORN.into());
    let writes: Vec<TestWrite> = (0..80).map(|number| (399 - number, Some((7, 1)))).collect();
    let [before, copy] = copy_under_writes(&mut fixture, &writes);
    assert_ne!(before, copy);
}
