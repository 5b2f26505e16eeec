//! Tests of the images of changes: they are exact, or missing.

use super::{COUNT, Fixture, NAME, TABLE, TENANT, text, transact};
use crate::command::{Command, Condition, IndexCommand, OperationChange, Outcome};
use crate::history::Version;
use crate::keys;
use crate::retention::forget::PurgeCommand;
use model::{FieldHistories, FieldId, Hlc, MergeRule, Value, VersionVector};
use std::ops::Bound;

/// The values of a field before and after a change; `None` if the images are missing.
type Shown = Option<(Option<Value>, Option<Value>)>;

fn keep(fixture: &mut Fixture, history_days: u16) {
    let evolved = FieldHistories::default();
    let define = IndexCommand::Define { tenant: TENANT, table: TABLE, indexes: Vec::new(), history_days, evolved };
    assert_eq!(fixture.one(Command::Index(define)), Outcome::Noted);
}

fn region(id: u16) -> Fixture {
    let mut fixture = Fixture::new(id);
    keep(&mut fixture, 1);
    fixture
}

fn write(fixture: &mut Fixture, change: OperationChange) {
    let done = fixture.one(Command::Transact(transact(TENANT, "k", Condition::Nothing, change)));
    assert!(matches!(done, Outcome::Written(_)), "{done:?}");
}

fn set(fixture: &mut Fixture, name: &str) {
    write(fixture, OperationChange::Upsert { set: vec![(NAME, MergeRule::Lww, text(name))], increment: Vec::new() });
}

fn images(fixture: &Fixture, field: FieldId) -> Vec<Shown> {
    let reader = fixture.machine.reader(TENANT.partition(4)).unwrap();
    let (changes, _) = reader.changes_beyond(&VersionVector::new(), 100).unwrap().unwrap();
    let value = |image: Option<Version>| image.map(|(_, record)| record.fields[&field].value());
    let images = changes.iter().map(|change| reader.images(&change.header, &change.body().unwrap().ops[0]).unwrap());
    images.map(|images| images.map(|images| (value(images.old), value(images.new)))).collect()
}

/// An empty name stands for a record that does not exist.
fn names(old: &str, new: &str) -> Shown {
    let value = |name: &str| (!name.is_empty()).then(|| text(name));
    Some((value(old), value(new)))
}

#[test]
fn each_region_has_the_effects_that_concurrent_changes_had_there() {
    let mut eu = region(1);
    let mut us = region(2);
    set(&mut eu, "loses");
    us.wall_ms += 100;
    set(&mut us, "wins");
    us.one(eu.exchange());
    eu.one(us.exchange());
    assert_eq!(images(&eu, NAME), [names("", "loses"), names("loses", "wins")]);
    assert_eq!(images(&us, NAME), [names("wins", "wins"), names("", "wins")]);
}

#[test]
fn a_late_increment_has_its_own_sums() {
    let mut eu = region(1);
    let mut us = region(2);
    let add = |by| OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, by)] };
    write(&mut eu, add(1));
    us.wall_ms += 100;
    write(&mut us, add(10));
    us.one(eu.exchange());
    write(&mut us, add(100));
    let sums = |old: Option<i64>, new| Some((old.map(Value::Int), Some(Value::Int(new))));
    assert_eq!(images(&us, COUNT), [sums(Some(10), 11), sums(None, 10), sums(Some(11), 111)]);
}

#[test]
fn a_gap_in_the_versions_gives_no_wrong_image() {
    let mut fixture = Fixture::new(1);
    set(&mut fixture, "a");
    keep(&mut fixture, 1);
    set(&mut fixture, "b");
    keep(&mut fixture, 0);
    set(&mut fixture, "c");
    keep(&mut fixture, 1);
    ["d", "e", "f", "g"].into_iter().for_each(|name| set(&mut fixture, name));
    let start = [None, names("a", "b"), None, names("c", "d")];
    let end = [names("d", "e"), names("e", "f"), names("f", "g")];
    assert_eq!(images(&fixture, NAME), [&start[..], &end[..]].concat());

    let partition = TENANT.partition(4);
    let (newest, _) =
        fixture.machine.reader(partition).unwrap().versions(TENANT, TABLE, "k", Hlc::from_bits(u64::MAX), 3).unwrap();
    let of_e = keys::version(&keys::versions(TENANT, TABLE, "k"), newest[2].0);
    fixture.one(Command::Purge(PurgeCommand::Versions(vec![of_e])));
    assert_eq!(images(&fixture, NAME)[4..], [None, None, names("f", "g")]);

    let origin = fixture.machine.origin;
    fixture.one(Command::Purge(PurgeCommand::Changes([(partition, origin, 7)].into())));
    let notes = fixture.machine.read_space().scan(keys::DUTY, Bound::Included(b"f"), Bound::Excluded(b"g"), false, 1);
    assert!(notes.unwrap().is_empty(), "notes go with the change log");
}
