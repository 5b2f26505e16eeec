//! Tests of indexes: their entries match the records, and queries return the same as a full scan.

use super::{COUNT, Fixture, NAME, TABLE, TENANT, text, transact};
use crate::command::{Command, Condition as Needs, IndexCommand, IndexRange, OperationChange, Outcome, Read, Select};
use crate::draft::AuditDraft;
use crate::keys;
use crate::records::index::entries;
use crate::state::derived::{IndexState, Phase};
use model::codec::decode;
use model::index::{CompareOp, Condition, append_value, prefix_end};
use model::{FieldId, Index, MergeRule, Record, Value};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::ops::Bound;

const NAMES: [&str; 5] = ["ann", "anna", "bob", "", "b\0b"];

fn by(id: u16, fields: &[FieldId]) -> Index {
    Index { id, fields: fields.iter().copied().map(Into::into).collect(), unique: false }
}

fn define(fixture: &mut Fixture, indexes: Vec<Index>) {
    fixture.one(Command::Index(IndexCommand::Define {
        tenant: TENANT,
        table: TABLE,
        indexes,
        history_days: 0,
        evolved: Default::default(),
    }));
}

fn build(fixture: &mut Fixture) {
    while fixture.machine.indexes(TENANT, TABLE).unwrap().iter().any(|state| state.phase != Phase::Ready) {
        fixture.one(Command::Index(IndexCommand::Build { tenant: TENANT, table: TABLE }));
    }
}

fn write(key: &str, name: Option<&str>, count: i64) -> Command {
    let change = match name {
        None => OperationChange::Delete,
        Some(name) => {
            OperationChange::Put(vec![(NAME, MergeRule::Lww, text(name)), (COUNT, MergeRule::Lww, Value::Int(count))])
        }
    };
    Command::Transact(transact(TENANT, key, Needs::Nothing, change))
}

fn records(fixture: &Fixture) -> BTreeMap<String, Record> {
    let rows = fixture.machine.read_space().scan(keys::DATA, Bound::Unbounded, Bound::Unbounded, false, usize::MAX);
    rows.unwrap().iter().map(|(key, row)| (keys::record_key(key).to_owned(), decode(row).unwrap())).collect()
}

/// Checks that the stored entries are those of the records.
fn check(fixture: &Fixture) {
    let states: Vec<IndexState> = fixture.machine.indexes(TENANT, TABLE).unwrap();
    let from = Bound::Included(b"y".as_slice());
    let stored = fixture.machine.read_space().scan(keys::DUTY, from, Bound::Excluded(b"z"), false, usize::MAX).unwrap();
    let mut expected = BTreeMap::new();
    for (key, record) in records(fixture) {
        expected.extend(
            states
                .iter()
                .flat_map(|state| entries(TENANT, TABLE, &state.index, &key, &record))
                .map(|(row, at)| (row, at.to_vec())),
        );
    }
    assert_eq!(stored, expected.into_iter().collect::<Vec<_>>());
}

/// Reads a whole index page by page.
fn find(fixture: &mut Fixture, mut range: IndexRange) -> Vec<String> {
    let mut found = Vec::new();
    loop {
        let draft = AuditDraft::new(audit::Action::RecordQuery);
        let select = Select::Index(range.clone());
        let local = fixture.machine.read_local(TENANT, TABLE, &select).unwrap();
        let read = Read { tenant: TENANT, table: TABLE, select, draft };
        let Outcome::Records(page) = fixture.one(Command::Read(read)) else { panic!("expected records") };
        assert_eq!(page.records, local.records);
        found.extend(page.records.into_iter().map(|(key, _)| key));
        match page.more {
            Some(more) => range.after = Some(hex::decode(more).unwrap()),
            None => return found,
        }
    }
}

#[test]
fn an_index_that_is_not_there_or_not_ready_is_not_read() {
    let mut fixture = Fixture::new(1);
    fixture.one(write("a", Some("ann"), 1));
    let range = IndexRange {
        index: 0,
        from: Vec::new(),
        to: None,
        after: None,
        descending: false,
        conditions: Vec::new(),
        evolved: [].into(),
        limit: 9,
    };
    let read = || {
        let draft = AuditDraft::new(audit::Action::RecordQuery);
        Command::Read(Read { tenant: TENANT, table: TABLE, select: Select::Index(range.clone()), draft })
    };
    assert!(matches!(fixture.one(read()), Outcome::Refused(_)));
    define(&mut fixture, vec![by(0, &[NAME])]);
    assert!(matches!(fixture.one(read()), Outcome::Refused(_)), "the index is not built yet");
    build(&mut fixture);
    assert!(matches!(fixture.one(read()), Outcome::Records(found) if found.records.len() == 1));
    define(&mut fixture, Vec::new());
    assert!(matches!(fixture.one(read()), Outcome::Refused(_)));
    build(&mut fixture);
    assert_eq!(fixture.machine.indexes(TENANT, TABLE).unwrap(), []);
    check(&fixture);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn indexes_hold_what_records_hold_and_find_what_is_there(
        writes in proptest::collection::vec((0..2_usize, 0..9_u8, 0..6_usize, 0..4_i64), 1..60),
        defined_at in 0..60_usize,
        bound in 0..4_i64,
    ) {
        let mut beds = [Fixture::new(1), Fixture::new(2)];
        let indexes = vec![by(0, &[NAME]), by(1, &[NAME, COUNT]), by(2, &[COUNT])];
        for (at, (region, key, name, count)) in writes.into_iter().enumerate() {
            if at == defined_at {
                beds.iter_mut().for_each(|fixture| define(fixture, indexes.clone()));
            }
            // Deleting a missing record is refused, and changes nothing.
            beds[region].one(write(&format!("k{key}"), NAMES.get(name).copied(), count));
            if count == 0 {
                let change = beds[region].exchange();
                beds[1 - region].one(change);
            }
        }
        for fixture in &mut beds {
            define(fixture, indexes.clone());
            build(fixture);
            fixture.reopen();
            check(fixture);
            let all = records(fixture);
            let expect = |conditions: &[Condition]| -> Vec<String> {
                let found = all.iter().filter(|(_, record)| record.exists() && conditions.iter().all(|one| one.matches(record)));
                found.map(|(key, _)| key.clone()).collect()
            };
            let conditions = vec![Condition { field: COUNT, compare: CompareOp::GreaterOrEqual, value: Value::Int(bound) }];
            let mut from = Vec::new();
            append_value(&mut from, &Value::Int(bound));
            let range = IndexRange { index: 2, from, to: None, after: None, descending: false, conditions: conditions.clone(), evolved: [].into(), limit: 2 };
            let mut found = find(fixture, range.clone());
            let mut from_the_end = find(fixture, IndexRange { descending: true, ..range });
            from_the_end.reverse();
            prop_assert_eq!(&found, &from_the_end);
            found.sort();
            prop_assert_eq!(found, expect(&conditions));
            let conditions = vec![Condition { field: NAME, compare: CompareOp::Equal, value: text("ann") }];
            let mut from = Vec::new();
            append_value(&mut from, &text("ann"));
            let to = prefix_end(from.clone());
            let range = IndexRange { index: 1, from, to, after: None, descending: false, conditions: conditions.clone(), evolved: [].into(), limit: 2 };
            let mut found = find(fixture, range);
            found.sort();
            prop_assert_eq!(found, expect(&conditions));
        }
    }
}
