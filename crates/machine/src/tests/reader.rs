//! Tests of readers: a result comes from one snapshot and is limited in size, despite concurrent writes.

use super::{Fixture, NAME, TABLE, TENANT, text, transact};
use crate::command::{
    Command, Condition, Found, IndexCommand, IndexRange, OperationChange, Outcome, PAGE_BYTES, Select,
};
use crate::defects;
use crate::keys::KEYSPACES;
use crate::reads::reader::Reader;
use crate::state::derived::Phase;
use model::limit::VALUE_BYTES_MAX;
use model::{Defect, Hlc, Index, MergeRule, VersionVector};
use storage::{Engine as _, MemoryEngine};

fn by_name() -> Index {
    Index { id: 0, fields: vec![NAME.into()], unique: false }
}

/// Returns a region whose table has an index, and keeps versions.
fn fixture(defect: Option<Defect>) -> Fixture {
    let mut fixture = Fixture::new(1);
    fixture.machine = fixture.machine.planted(defect.into());
    let tenant = TENANT;
    let table = TABLE;
    let indexes = vec![by_name()];
    fixture.one(Command::Index(IndexCommand::Define { tenant, table, indexes, history_days: 1, evolved: [].into() }));
    fixture.one(Command::Index(IndexCommand::Build { tenant, table }));
    assert_eq!(fixture.machine.indexes(tenant, table).unwrap()[0].phase, Phase::Ready);
    fixture
}

fn put(fixture: &mut Fixture, key: &str, name: &str) {
    let change = OperationChange::Put(vec![(NAME, MergeRule::Lww, text(name))]);
    let done = fixture.one(Command::Transact(transact(TENANT, key, Condition::Nothing, change)));
    assert!(matches!(done, Outcome::Written(_)), "{done:?}");
}

fn reader(fixture: &Fixture) -> Reader {
    fixture.machine.reader(TENANT.partition(4)).unwrap()
}

/// Returns the result of each kind of read.
fn answers(reader: &Reader) -> [String; 7] {
    let range = IndexRange { limit: 9, ..IndexRange::default() };
    let read = |select| format!("{:?}", reader.read(TENANT, TABLE, &select).unwrap());
    [
        read(Select::Key("a".into())),
        read(Select::Range { from: String::new(), to: None, after: None, limit: 9 }),
        read(Select::Index(range.clone())),
        format!("{:?}", [None, Some(&range)].map(|range| reader.count(TENANT, TABLE, range, None, || true).unwrap())),
        format!("{:?}", reader.duplicates(TENANT, TABLE, &by_name(), &[], 9, || true).unwrap()),
        format!("{:?}", reader.versions(TENANT, TABLE, "a", Hlc::from_bits(u64::MAX), 9).unwrap()),
        format!("{:?}", reader.changes_beyond(&VersionVector::new(), 9).unwrap()),
    ]
}

// Invariant (order): One request reads one snapshot.
#[test]
fn a_reader_sees_nothing_that_is_written_after_it_began() {
    for defect in [None, Some(defects::PAGE_TORN)] {
        let mut fixture = fixture(defect);
        ["a", "b"].into_iter().for_each(|key| put(&mut fixture, key, "same"));
        let early = reader(&fixture);
        assert_eq!(early.vector(), fixture.machine.vector(TENANT.partition(4)));
        let before = answers(&early);
        ["a", "c"].into_iter().for_each(|key| put(&mut fixture, key, "other"));
        for (before, after) in before.iter().zip(answers(&early)) {
            assert_eq!(*before == after, defect.is_none(), "{after}");
        }
    }
}

#[test]
fn a_record_that_is_newer_than_the_vector_in_memory_comes_with_its_own() {
    let space = MemoryEngine::new().state_store("data", &KEYSPACES).unwrap();
    let mut writer = Fixture::on(space.clone(), 1);
    put(&mut writer, "a", "old");
    // Like a machine whose batch is in the store, and which has not published the vector yet.
    let behind = Fixture::on(space, 1);
    put(&mut writer, "a", "new");
    let read =
        |fixture: &Fixture| -> Found { fixture.machine.read_local(TENANT, TABLE, &Select::Key("a".into())).unwrap() };
    assert_eq!(read(&behind), read(&writer));
}

#[test]
fn versions_end_at_the_size_of_a_page_and_go_on() {
    let mut fixture = fixture(None);
    (0..40).for_each(|_| put(&mut fixture, "a", &"x".repeat(VALUE_BYTES_MAX)));
    let mut until = Some(Hlc::from_bits(u64::MAX));
    let mut pages = Vec::new();
    while let Some(last) = until {
        let (versions, more) = reader(&fixture).versions(TENANT, TABLE, "a", last, 500).unwrap();
        until = versions.last().filter(|_| more).map(|(began, _)| Hlc::from_bits(began.bits() - 1));
        pages.push(versions.len());
    }
    assert_eq!(pages, [PAGE_BYTES / VALUE_BYTES_MAX, PAGE_BYTES / VALUE_BYTES_MAX, 8]);
}

#[test]
fn duplicates_end_at_the_size_of_a_page_and_go_on() {
    let mut fixture = fixture(None);
    for number in 0..40 {
        put(&mut fixture, &format!("k{number}"), &format!("{:02}", number / 2).repeat(VALUE_BYTES_MAX / 2));
    }
    let mut after = Some(Vec::new());
    let mut pages = Vec::new();
    while let Some(place) = after {
        let (found, next) = reader(&fixture).duplicates(TENANT, TABLE, &by_name(), &place, 500, || true).unwrap();
        pages.push(found.len());
        after = next;
    }
    assert_eq!(pages, [16, 4]);
}
