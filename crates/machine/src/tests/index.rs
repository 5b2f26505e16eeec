//! Tests of indexes: their entries match the records, and queries return the same as a full scan.

use super::{COUNT, Fixture, NAME, TABLE, TENANT, new_transaction, text};
use crate::command::{
    Command, IndexCommand, IndexRange, OperationChange, Outcome, ReadCommand, RecordSelection, WriteCondition as Needs,
};
use crate::draft::AuditDraft;
use crate::keys;
use crate::records::index::record_entries;
use crate::state::table_state::{IndexPhase, IndexState};
use model::codec::decode;
use model::index::{CompareOp, Condition, append_value, prefix_end};
use model::{FieldId, Index, MergeRule, Record, Value};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::ops::Bound;

const NAMES: [&str; 5] = ["ann", "anna", "bob", "", "b\0b"];

fn index_on(id: u16, fields: &[FieldId]) -> Index {
    Index { id, fields: fields.iter().copied().map(Into::into).collect(), unique: false }
}

fn define_indexes(fixture: &mut Fixture, indexes: Vec<Index>) {
    fixture.execute(Command::Index(IndexCommand::Define {
        tenant: TENANT,
        table: TABLE,
        indexes,
        history_days: 0,
        evolved: Default::default(),
    }));
}

fn build_indexes(fixture: &mut Fixture) {
    while fixture.machine.indexes(TENANT, TABLE).unwrap().iter().any(|state| state.phase != IndexPhase::Ready) {
        fixture.execute(Command::Index(IndexCommand::Build { tenant: TENANT, table: TABLE }));
    }
}

fn write(key: &str, name: Option<&str>, count: i64) -> Command {
    let change = match name {
        None => OperationChange::Delete,
        Some(name) => {
            OperationChange::Put(vec![(NAME, MergeRule::Lww, text(name)), (COUNT, MergeRule::Lww, Value::Int(count))])
        }
    };
    Command::Transact(new_transaction(TENANT, key, Needs::Always, change))
}

fn records(fixture: &Fixture) -> BTreeMap<String, Record> {
    let rows = fixture.machine.read_store().scan(keys::DATA, Bound::Unbounded, Bound::Unbounded, false, usize::MAX);
    rows.unwrap().iter().map(|(key, row)| (keys::record_key(key).to_owned(), decode(row).unwrap())).collect()
}

/// Checks that the stored entries are those of the records.
fn assert_entries_match_records(fixture: &Fixture) {
    let states: Vec<IndexState> = fixture.machine.indexes(TENANT, TABLE).unwrap();
    let from = Bound::Included(b"y".as_slice());
    let stored =
        fixture.machine.read_store().scan(keys::AUXILIARY, from, Bound::Excluded(b"z"), false, usize::MAX).unwrap();
    let mut expected = BTreeMap::new();
    for (key, record) in records(fixture) {
        expected.extend(
            states
                .iter()
                .flat_map(|state| record_entries(TENANT, TABLE, &state.index, &key, &record))
                .map(|(row, offset)| (row, offset.to_vec())),
        );
    }
    assert_eq!(stored, expected.into_iter().collect::<Vec<_>>());
}

/// Reads a whole index page by page.
fn scan_index(fixture: &mut Fixture, mut range: IndexRange) -> Vec<String> {
    let mut matched = Vec::new();
    loop {
        let draft = AuditDraft::new(audit::Action::RecordQuery);
        let select = RecordSelection::Index(range.clone());
        let local = fixture.machine.read_local(TENANT, TABLE, &select).unwrap();
        let read = ReadCommand { tenant: TENANT, table: TABLE, select, draft };
        let Outcome::Records(page) = fixture.execute(Command::Read(read)) else { panic!("expected records") };
        assert_eq!(page.records, local.records);
        matched.extend(page.records.into_iter().map(|(key, _)| key));
        match page.next_cursor {
            Some(cursor) => range.after = Some(hex::decode(cursor).unwrap()),
            None => return matched,
        }
    }
}

#[test]
fn read_of_missing_or_unbuilt_index_is_refused() {
    let mut fixture = Fixture::new(1);
    fixture.execute(write("a", Some("ann"), 1));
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
        Command::Read(ReadCommand {
            tenant: TENANT,
            table: TABLE,
            select: RecordSelection::Index(range.clone()),
            draft,
        })
    };
    assert!(matches!(fixture.execute(read()), Outcome::Refused(_)));
    define_indexes(&mut fixture, vec![index_on(0, &[NAME])]);
    assert!(matches!(fixture.execute(read()), Outcome::Refused(_)), "the index is not built yet");
    build_indexes(&mut fixture);
    assert!(matches!(fixture.execute(read()), Outcome::Records(result) if result.records.len() == 1));
    define_indexes(&mut fixture, Vec::new());
    assert!(matches!(fixture.execute(read()), Outcome::Refused(_)));
    build_indexes(&mut fixture);
    assert_eq!(fixture.machine.indexes(TENANT, TABLE).unwrap(), []);
    assert_entries_match_records(&fixture);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn index_queries_match_full_scan(
        writes in proptest::collection::vec((0..2_usize, 0..9_u8, 0..6_usize, 0..4_i64), 1..60),
        defined_at in 0..60_usize,
        bound in 0..4_i64,
    ) {
        let mut regions = [Fixture::new(1), Fixture::new(2)];
        let indexes = vec![index_on(0, &[NAME]), index_on(1, &[NAME, COUNT]), index_on(2, &[COUNT])];
        for (position, (region, key, name, count)) in writes.into_iter().enumerate() {
            if position == defined_at {
                regions.iter_mut().for_each(|fixture| define_indexes(fixture, indexes.clone()));
            }
            // Deleting a missing record is refused, and changes nothing.
            regions[region].execute(write(&format!("k{key}"), NAMES.get(name).copied(), count));
            if count == 0 {
                let change = regions[region].replicate_command();
                regions[1 - region].execute(change);
            }
        }
        for fixture in &mut regions {
            define_indexes(fixture, indexes.clone());
            build_indexes(fixture);
            fixture.reopen();
            assert_entries_match_records(fixture);
            let all_records = records(fixture);
            let expected_keys = |conditions: &[Condition]| -> Vec<String> {
                let matched = all_records.iter().filter(|(_, record)| record.exists() && conditions.iter().all(|condition| condition.matches(record)));
                matched.map(|(key, _)| key.clone()).collect()
            };
            let conditions = vec![Condition { field: COUNT, compare: CompareOp::GreaterOrEqual, value: Value::Int(bound) }];
            let mut from = Vec::new();
            append_value(&mut from, &Value::Int(bound));
            let range = IndexRange { index: 2, from, to: None, after: None, descending: false, conditions: conditions.clone(), evolved: [].into(), limit: 2 };
            let mut matched = scan_index(fixture, range.clone());
            let mut reversed = scan_index(fixture, IndexRange { descending: true, ..range });
            reversed.reverse();
            prop_assert_eq!(&matched, &reversed);
            matched.sort();
            prop_assert_eq!(matched, expected_keys(&conditions));
            let conditions = vec![Condition { field: NAME, compare: CompareOp::Equal, value: text("ann") }];
            let mut from = Vec::new();
            append_value(&mut from, &text("ann"));
            let to = prefix_end(from.clone());
            let range = IndexRange { index: 1, from, to, after: None, descending: false, conditions: conditions.clone(), evolved: [].into(), limit: 2 };
            let mut matched = scan_index(fixture, range);
            matched.sort();
            prop_assert_eq!(matched, expected_keys(&conditions));
        }
    }
}
