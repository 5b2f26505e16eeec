//! Tests of readers: a result comes from one snapshot and is limited in size, despite concurrent writes.

use super::{Fixture, NAME, TABLE, TENANT, new_transaction, text};
use crate::command::{
    Command, IndexCommand, IndexRange, OperationChange, Outcome, PAGE_BYTES, ReadResult, RecordSelection,
    WriteCondition,
};
use crate::defects;
use crate::keys::KEYSPACES;
use crate::reads::reader::PartitionReader;
use crate::state::table_state::IndexPhase;
use model::limit::VALUE_BYTES_MAX;
use model::{Defect, Hlc, Index, MergeRule, VersionVector};
use storage::{Engine as _, MemoryEngine};

fn name_index() -> Index {
    Index { id: 0, fields: vec![NAME.into()], unique: false }
}

/// Returns a region whose table has an index, and keeps versions.
fn indexed_fixture(defect: Option<Defect>) -> Fixture {
    let mut fixture = Fixture::new(1);
    fixture.machine = fixture.machine.with_defect(defect.into());
    let tenant = TENANT;
    let table = TABLE;
    let indexes = vec![name_index()];
    fixture.execute(Command::Index(IndexCommand::Define {
        tenant,
        table,
        indexes,
        history_days: 1,
        evolved: [].into(),
    }));
    fixture.execute(Command::Index(IndexCommand::Build { tenant, table }));
    assert_eq!(fixture.machine.indexes(tenant, table).unwrap()[0].phase, IndexPhase::Ready);
    fixture
}

fn put(fixture: &mut Fixture, key: &str, name: &str) {
    let change = OperationChange::Put(vec![(NAME, MergeRule::Lww, text(name))]);
    let outcome = fixture.execute(Command::Transact(new_transaction(TENANT, key, WriteCondition::Always, change)));
    assert!(matches!(outcome, Outcome::Written(_)), "{outcome:?}");
}

fn reader(fixture: &Fixture) -> PartitionReader {
    fixture.machine.reader(TENANT.partition(4)).unwrap()
}

/// Returns the result of each kind of read.
fn all_read_results(reader: &PartitionReader) -> [String; 7] {
    let range = IndexRange { limit: 9, ..IndexRange::default() };
    let read = |select| format!("{:?}", reader.read(TENANT, TABLE, &select).unwrap());
    [
        read(RecordSelection::Key("a".into())),
        read(RecordSelection::Range { from: String::new(), to: None, after: None, limit: 9 }),
        read(RecordSelection::Index(range.clone())),
        format!("{:?}", [None, Some(&range)].map(|range| reader.count(TENANT, TABLE, range, None, || true).unwrap())),
        format!("{:?}", reader.duplicates(TENANT, TABLE, &name_index(), &[], 9, || true).unwrap()),
        format!("{:?}", reader.versions(TENANT, TABLE, "a", Hlc::from_bits(u64::MAX), 9).unwrap()),
        format!("{:?}", reader.unseen_changes(&VersionVector::new(), 9).unwrap()),
    ]
}

// Invariant (order): One request reads one snapshot.
#[test]
fn partition_reader_does_not_see_later_writes() {
    for defect in [None, Some(defects::PAGE_TORN)] {
        let mut fixture = indexed_fixture(defect);
        ["a", "b"].into_iter().for_each(|key| put(&mut fixture, key, "same"));
        let early = reader(&fixture);
        assert_eq!(early.vector(), fixture.machine.vector(TENANT.partition(4)));
        let before = all_read_results(&early);
        ["a", "c"].into_iter().for_each(|key| put(&mut fixture, key, "other"));
        for (before, after) in before.iter().zip(all_read_results(&early)) {
            assert_eq!(*before == after, defect.is_none(), "{after}");
        }
    }
}

#[test]
fn local_read_never_returns_version_vector_older_than_record() {
    let state_store = MemoryEngine::new().state_store("data", &KEYSPACES).unwrap();
    let mut writer = Fixture::with_store(state_store.clone(), 1);
    put(&mut writer, "a", "old");
    // Like a machine whose batch is in the store, and which has not published the vector yet.
    let behind = Fixture::with_store(state_store, 1);
    put(&mut writer, "a", "new");
    let read = |fixture: &Fixture| -> ReadResult {
        fixture.machine.read_local(TENANT, TABLE, &RecordSelection::Key("a".into())).unwrap()
    };
    assert_eq!(read(&behind), read(&writer));
}

#[test]
fn record_versions_are_paginated_by_size() {
    let mut fixture = indexed_fixture(None);
    (0..40).for_each(|_| put(&mut fixture, "a", &"x".repeat(VALUE_BYTES_MAX)));
    let mut until = Some(Hlc::from_bits(u64::MAX));
    let mut pages = Vec::new();
    while let Some(last) = until {
        let (versions, has_more) = reader(&fixture).versions(TENANT, TABLE, "a", last, 500).unwrap();
        until = versions.last().filter(|_| has_more).map(|(start_hlc, _)| Hlc::from_bits(start_hlc.bits() - 1));
        pages.push(versions.len());
    }
    assert_eq!(pages, [PAGE_BYTES / VALUE_BYTES_MAX, PAGE_BYTES / VALUE_BYTES_MAX, 8]);
}

#[test]
fn duplicate_value_report_is_paginated_by_response_size() {
    let mut fixture = indexed_fixture(None);
    for number in 0..40 {
        put(&mut fixture, &format!("k{number}"), &format!("{:02}", number / 2).repeat(VALUE_BYTES_MAX / 2));
    }
    let mut after = Some(Vec::new());
    let mut pages = Vec::new();
    while let Some(cursor) = after {
        let (groups, next) = reader(&fixture).duplicates(TENANT, TABLE, &name_index(), &cursor, 500, || true).unwrap();
        pages.push(groups.len());
        after = next;
    }
    assert_eq!(pages, [16, 4]);
}
