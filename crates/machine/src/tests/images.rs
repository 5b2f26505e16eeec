//! Tests of the images of changes: they are exact, or missing.

use super::{COUNT, Fixture, NAME, TABLE, TENANT, new_transaction, text};
use crate::command::{Command, IndexCommand, OperationChange, Outcome, WriteCondition};
use crate::history::RecordVersion;
use crate::keys;
use crate::retention::cleanup::PurgeCommand;
use model::{FieldHistories, FieldId, Hlc, MergeRule, Value, VersionVector};
use std::ops::Bound;

/// The values of a field before and after a change; `None` if the images are missing.
type ImageValues = Option<(Option<Value>, Option<Value>)>;

fn set_history_days(fixture: &mut Fixture, history_days: u16) {
    let evolved = FieldHistories::default();
    let define = IndexCommand::Define { tenant: TENANT, table: TABLE, indexes: Vec::new(), history_days, evolved };
    assert_eq!(fixture.execute(Command::Index(define)), Outcome::Done);
}

fn region_with_history(id: u16) -> Fixture {
    let mut fixture = Fixture::new(id);
    set_history_days(&mut fixture, 1);
    fixture
}

fn write(fixture: &mut Fixture, change: OperationChange) {
    let outcome = fixture.execute(Command::Transact(new_transaction(TENANT, "k", WriteCondition::Always, change)));
    assert!(matches!(outcome, Outcome::Written(_)), "{outcome:?}");
}

fn set(fixture: &mut Fixture, name: &str) {
    write(fixture, OperationChange::Upsert { set: vec![(NAME, MergeRule::Lww, text(name))], increment: Vec::new() });
}

fn field_images(fixture: &Fixture, field: FieldId) -> Vec<ImageValues> {
    let reader = fixture.machine.reader(TENANT.partition(4)).unwrap();
    let (changes, _) = reader.unseen_changes(&VersionVector::new(), 100).unwrap().unwrap();
    let value = |image: Option<RecordVersion>| image.map(|(_, record)| record.fields[&field].value());
    let images = changes.iter().map(|change| reader.images(&change.header, &change.body().unwrap().ops[0]).unwrap());
    images.map(|images| images.map(|images| (value(images.old), value(images.new)))).collect()
}

/// An empty name stands for a record that does not exist.
fn name_images(old: &str, new: &str) -> ImageValues {
    let value = |name: &str| (!name.is_empty()).then(|| text(name));
    Some((value(old), value(new)))
}

#[test]
fn before_and_after_values_of_changes_follow_local_apply_order() {
    let mut eu = region_with_history(1);
    let mut us = region_with_history(2);
    set(&mut eu, "loses");
    us.wall_ms += 100;
    set(&mut us, "wins");
    us.execute(eu.replicate_command());
    eu.execute(us.replicate_command());
    assert_eq!(field_images(&eu, NAME), [name_images("", "loses"), name_images("loses", "wins")]);
    assert_eq!(field_images(&us, NAME), [name_images("wins", "wins"), name_images("", "wins")]);
}

#[test]
fn change_images_of_replicated_increment_use_local_counter_values() {
    let mut eu = region_with_history(1);
    let mut us = region_with_history(2);
    let add = |delta| OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, delta)] };
    write(&mut eu, add(1));
    us.wall_ms += 100;
    write(&mut us, add(10));
    us.execute(eu.replicate_command());
    write(&mut us, add(100));
    let sums = |old: Option<i64>, new| Some((old.map(Value::Int), Some(Value::Int(new))));
    assert_eq!(field_images(&us, COUNT), [sums(Some(10), 11), sums(None, 10), sums(Some(11), 111)]);
}

#[test]
fn change_omits_before_and_after_values_if_history_is_missing() {
    let mut fixture = Fixture::new(1);
    set(&mut fixture, "a");
    set_history_days(&mut fixture, 1);
    set(&mut fixture, "b");
    set_history_days(&mut fixture, 0);
    set(&mut fixture, "c");
    set_history_days(&mut fixture, 1);
    ["d", "e", "f", "g"].into_iter().for_each(|name| set(&mut fixture, name));
    let start = [None, name_images("a", "b"), None, name_images("c", "d")];
    let end = [name_images("d", "e"), name_images("e", "f"), name_images("f", "g")];
    assert_eq!(field_images(&fixture, NAME), [&start[..], &end[..]].concat());

    let partition = TENANT.partition(4);
    let (newest, _) =
        fixture.machine.reader(partition).unwrap().versions(TENANT, TABLE, "k", Hlc::from_bits(u64::MAX), 3).unwrap();
    let version_e = keys::version(&keys::versions_prefix(TENANT, TABLE, "k"), newest[2].0);
    fixture.execute(Command::Purge(PurgeCommand::Versions(vec![version_e])));
    assert_eq!(field_images(&fixture, NAME)[4..], [None, None, name_images("f", "g")]);

    let origin = fixture.machine.origin;
    fixture.execute(Command::Purge(PurgeCommand::Changes([(partition, origin, 7)].into())));
    let notes =
        fixture.machine.read_store().scan(keys::AUXILIARY, Bound::Included(b"f"), Bound::Excluded(b"g"), false, 1);
    assert!(notes.unwrap().is_empty(), "notes go with the change log");
}
