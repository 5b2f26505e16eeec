//! Tests of purging expired idempotency rows, records and tombstones.

use super::{Fixture, NAME, TABLE, TENANT, text, transact};
use crate::command::remove::{Expired, PurgeCommand};
use crate::command::{Command, Condition, IDEMPOTENCY_KEPT_MS, Idempotency, OperationChange, Outcome};
use crate::draft::AuditDraft;
use crate::keys;
use model::{Hlc, MergeRule, VersionVector};
use std::ops::Bound;

const END: Hlc = Hlc::from_bits(u64::MAX);

fn put(fixture: &mut Fixture, key: &str, request: Option<&str>) {
    let set = vec![(NAME, MergeRule::Lww, text("a"))];
    let mut put = transact(TENANT, key, Condition::Nothing, OperationChange::Upsert { set, increment: vec![] });
    put.idempotency = request.map(|key| Idempotency { key: key.into(), digest: [0; 32] });
    assert!(matches!(fixture.one(Command::Transact(put)), Outcome::Written(_)));
}

fn rows(fixture: &Fixture, keyspace: storage::Keyspace) -> usize {
    fixture.machine.read_space().scan(keyspace, Bound::Unbounded, Bound::Unbounded, false, 99).unwrap().len()
}

#[test]
fn results_of_requests_leave_after_their_time() {
    let mut fixture = Fixture::new(1);
    put(&mut fixture, "k", Some("old"));
    fixture.wall_ms += IDEMPOTENCY_KEPT_MS / 2;
    put(&mut fixture, "k", Some("new"));
    fixture.wall_ms += IDEMPOTENCY_KEPT_MS / 2 + 10;
    let (outdated, next) = fixture.machine.outdated_requests(b"", fixture.wall_ms, 99).unwrap();
    assert_eq!((outdated.len(), next), (1, None));
    let all = [outdated, vec![keys::idempotency(TENANT, "new")]].concat();
    fixture.one(Command::Purge(PurgeCommand::Requests(all)));
    assert_eq!(rows(&fixture, keys::IDEMPOTENCY), 1, "an unexpired row stays even if the command lists it");
}

#[test]
fn expired_records_are_deleted_for_all_regions_and_their_values_are_not_recorded() {
    let mut one = Fixture::new(1);
    let mut other = Fixture::new(2);
    ["a", "b", "c"].iter().for_each(|key| put(&mut one, key, None));
    other.one(one.exchange());
    // Each command advances the fixture's clock, so "b" is written again after the cutoff. "d" never existed.
    let before = Hlc::new(one.wall_ms + 5, 0);
    put(&mut one, "b", None);
    let keys = ["a", "b", "c", "d"].map(String::from).to_vec();
    let draft = AuditDraft::new(audit::Action::RecordExpire);
    let expired = Expired { tenant: TENANT, table: TABLE, schema_version: 1, keys, before, draft };
    one.one(Command::Purge(PurgeCommand::Records(expired.clone())));
    other.one(one.exchange());
    for fixture in [&one, &other] {
        assert_eq!(["a", "b", "c"].map(|key| fixture.value(TENANT, key, NAME).is_some()), [false, true, false]);
    }
    assert_eq!(one.machine.digests().unwrap(), other.machine.digests().unwrap());
    let leaves = one.leaves();
    let last = leaves.last().unwrap();
    assert_eq!((last.action.as_str(), leaves.len()), ("record.expire", 5));
    let changes = one.machine.changes_after(TENANT.partition(4), one.machine.origin, 0, 99).unwrap().len();
    one.one(Command::Purge(PurgeCommand::Records(expired)));
    assert_eq!(one.leaves().len(), 5, "a repeated purge writes nothing");
    assert_eq!(one.machine.changes_after(TENANT.partition(4), one.machine.origin, 0, 99).unwrap().len(), changes);
}

// Invariant (convergence): A tombstone is purged only once all regions have it.
#[test]
fn a_deletion_stays_until_all_regions_have_it() {
    let mut fixture = Fixture::new(1);
    put(&mut fixture, "k", None);
    fixture.one(Command::Transact(transact(TENANT, "k", Condition::Nothing, OperationChange::Delete)));
    let partition = TENANT.partition(4);
    let mut forget = |stable: VersionVector, before| {
        let records = vec![keys::record(TENANT, TABLE, "k")];
        fixture.one(Command::Purge(PurgeCommand::Deletions { partition, stable, before, records }));
        rows(&fixture, keys::DATA)
    };
    let origin = model::Origin::new(model::RegionId::new(1), 0);
    assert_eq!(forget([(origin, 1)].into_iter().collect(), END), 1);
    assert_eq!(forget([(origin, 2)].into_iter().collect(), Hlc::new(1, 0)), 1);
    assert_eq!(forget([(origin, 2)].into_iter().collect(), END), 0);
}
