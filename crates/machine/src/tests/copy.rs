//! Tests of table copies: they have the records of one point in time, despite concurrent writes.

use super::{COUNT, Fixture, NAME, TABLE, TENANT, text, transact};
use crate::command::{Command, Condition, CopyCommand, OperationChange, RecordOperation, Select};
use crate::defects;
use crate::draft::AuditDraft;
use model::{MergeRule, TableId, Value};
use proptest::prelude::*;
use std::collections::BTreeMap;

const COPY: TableId = TableId::new(9);

/// A write of a record: a name and an amount to add, or nothing to delete it.
type Write = (u16, Option<(u8, i64)>);

fn write((key, what): &Write) -> Command {
    let change = match what {
        None => OperationChange::Delete,
        Some((name, by)) => OperationChange::Upsert {
            set: vec![(NAME, MergeRule::Lww, text(&format!("n{name}")))],
            increment: vec![(COUNT, *by)],
        },
    };
    Command::Transact(transact(TENANT, &format!("k{key:03}"), Condition::Nothing, change))
}

/// Writes many records at once.
fn fill(fixture: &mut Fixture) {
    for part in 0..4 {
        let operations = |key| match write(&(key, Some((0, 1)))) {
            Command::Transact(transact) => transact.operations,
            _ => Vec::<RecordOperation>::new(),
        };
        let all = (part * 100..part * 100 + 100).flat_map(operations).collect();
        let first = transact(TENANT, "", Condition::Nothing, OperationChange::Check);
        fixture.one(Command::Transact(crate::command::Transact { operations: all, ..first }));
    }
}

fn go_on(fixture: &mut Fixture, to: Option<TableId>) {
    let fields =
        [(NAME, (MergeRule::Lww, "name".to_owned())), (COUNT, (MergeRule::Counter, "count".to_owned()))].into();
    let draft = AuditDraft::new(audit::Action::TableCopy);
    let command = CopyCommand { tenant: TENANT, from: TABLE, to, fields, evolved: [].into(), schema_version: 1, draft };
    fixture.one(Command::Copy(command));
}

fn records(fixture: &Fixture, table: TableId) -> BTreeMap<String, Vec<Value>> {
    let mut all = BTreeMap::new();
    let mut after = None;
    loop {
        let select = Select::Range { from: String::new(), to: None, after, limit: 500 };
        let found = fixture.machine.read_local(TENANT, table, &select).unwrap();
        let values = |record: &model::Record| {
            record
                .visible_fields()
                .filter(|(id, _)| *id != model::Record::WRITTEN_AT)
                .map(|(_, state)| state.value())
                .collect()
        };
        all.extend(found.records.iter().map(|(key, record)| (key.clone(), values(record))));
        after = found.more;
        if after.is_none() {
            return all;
        }
    }
}

/// Copies a table under concurrent writes. Returns its records at the start of the copy, and those of the copy.
fn copied(fixture: &mut Fixture, writes: &[Write]) -> [BTreeMap<String, Vec<Value>>; 2] {
    fill(fixture);
    go_on(fixture, Some(COPY));
    let before = records(fixture, TABLE);
    let mut writes = writes.iter();
    while !fixture.machine.copying(TENANT, TABLE).unwrap().is_some_and(|copying| copying.is_whole) {
        writes.by_ref().take(20).for_each(|one| drop(fixture.one(write(one))));
        go_on(fixture, Some(COPY));
    }
    go_on(fixture, None);
    assert_eq!(fixture.machine.copying(TENANT, TABLE).unwrap(), None);
    let left = fixture.machine.read_space().scan(
        crate::keys::DUTY,
        std::ops::Bound::Included(b"s"),
        std::ops::Bound::Excluded(b"t"),
        false,
        1,
    );
    assert!(left.unwrap().is_empty(), "pre-images are left over");
    [before, records(fixture, COPY)]
}

fn writes() -> impl Strategy<Value = Vec<Write>> {
    proptest::collection::vec((0..600_u16, proptest::option::weighted(0.7, (1..9_u8, -5..5_i64))), 60..100)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn a_copy_has_the_records_of_one_point_in_time(writes in writes()) {
        let [before, copy] = copied(&mut Fixture::new(1), &writes);
        prop_assert_eq!(before.len(), 400);
        prop_assert_eq!(before, copy);
    }
}

#[test]
fn a_planted_torn_copy_is_found() {
    let mut fixture = Fixture::new(1);
    fixture.machine = fixture.machine.planted(defects::COPY_TORN.into());
    let writes: Vec<Write> = (0..80).map(|number| (399 - number, Some((7, 1)))).collect();
    let [before, copy] = copied(&mut fixture, &writes);
    assert_ne!(before, copy);
}
