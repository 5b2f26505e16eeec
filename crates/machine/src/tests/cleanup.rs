//! Tests of purging expired idempotency rows, records and tombstones.

use super::{Fixture, NAME, TABLE, TENANT, new_transaction, text};
use crate::command::remove::{ExpiredRecords, PurgeCommand};
use crate::command::{Command, IDEMPOTENCY_TTL_MS, IdempotencyToken, OperationChange, Outcome, WriteCondition};
use crate::draft::AuditDraft;
use crate::keys;
use model::{Hlc, MergeRule, VersionVector};
use std::ops::Bound;

const HLC_MAX: Hlc = Hlc::from_bits(u64::MAX);

fn put(fixture: &mut Fixture, key: &str, request: Option<&str>) {
    let set = vec![(NAME, MergeRule::Lww, text("a"))];
    let mut put =
        new_transaction(TENANT, key, WriteCondition::Always, OperationChange::Upsert { set, increment: vec![] });
    put.idempotency = request.map(|key| IdempotencyToken { key: key.into(), digest: [0; 32] });
    assert!(matches!(fixture.execute(Command::Transact(put)), Outcome::Written(_)));
}

fn count_rows(fixture: &Fixture, keyspace: storage::Keyspace) -> usize {
    fixture.machine.read_store().scan(keyspace, Bound::Unbounded, Bound::Unbounded, false, 99).unwrap().len()
}

#[test]
fn idempotency_rows_expire_after_ttl() {
    let mut fixture = Fixture::new(1);
    put(&mut fixture, "k", Some("old"));
    fixture.wall_ms += IDEMPOTENCY_TTL_MS / 2;
    put(&mut fixture, "k", Some("new"));
    fixture.wall_ms += IDEMPOTENCY_TTL_MS / 2 + 10;
    let (expired_keys, next) = fixture.machine.expired_idempotency_keys(b"", fixture.wall_ms, 99).unwrap();
    assert_eq!((expired_keys.len(), next), (1, None));
    let requested = [expired_keys, vec![keys::idempotency(TENANT, "new")]].concat();
    fixture.execute(Command::Purge(PurgeCommand::IdempotencyRows(requested)));
    assert_eq!(count_rows(&fixture, keys::IDEMPOTENCY), 1, "an unexpired row stays even if the command lists it");
}

#[test]
fn record_expiry_replicates_and_is_audited_once() {
    let mut eu = Fixture::new(1);
    let mut us = Fixture::new(2);
    ["a", "b", "c"].iter().for_each(|key| put(&mut eu, key, None));
    us.execute(eu.replicate_command());
    // Each command advances the fixture's clock, so "b" is written again after the cutoff. "d" never existed.
    let before = Hlc::new(eu.wall_ms + 5, 0);
    put(&mut eu, "b", None);
    let keys = ["a", "b", "c", "d"].map(String::from).to_vec();
    let draft = AuditDraft::new(audit::Action::RecordExpire);
    let expired = ExpiredRecords { tenant: TENANT, table: TABLE, schema_version: 1, keys, before, draft };
    eu.execute(Command::Purge(PurgeCommand::Records(expired.clone())));
    us.execute(eu.replicate_command());
    for fixture in [&eu, &us] {
        assert_eq!(["a", "b", "c"].map(|key| fixture.value(TENANT, key, NAME).is_some()), [false, true, false]);
    }
    assert_eq!(eu.machine.digests().unwrap(), us.machine.digests().unwrap());
    let audit_events = eu.audit_events();
    let last = audit_events.last().unwrap();
    assert_eq!((last.action.as_str(), audit_events.len()), ("record.expire", 5));
    let changes = eu.machine.changes_after(TENANT.partition(4), eu.machine.origin, 0, 99).unwrap().len();
    eu.execute(Command::Purge(PurgeCommand::Records(expired)));
    assert_eq!(eu.audit_events().len(), 5, "a repeated purge writes nothing");
    assert_eq!(eu.machine.changes_after(TENANT.partition(4), eu.machine.origin, 0, 99).unwrap().len(), changes);
}

// Invariant (convergence): A tombstone is purged only once all regions have it.
#[test]
fn tombstone_stays_until_all_regions_have_it() {
    let mut fixture = Fixture::new(1);
    put(&mut fixture, "k", None);
    fixture.execute(Command::Transact(new_transaction(TENANT, "k", WriteCondition::Always, OperationChange::Delete)));
    let partition = TENANT.partition(4);
    let mut purge = |stable: VersionVector, before| {
        let records = vec![keys::record(TENANT, TABLE, "k")];
        fixture.execute(Command::Purge(PurgeCommand::Tombstones { partition, stable, before, records }));
        count_rows(&fixture, keys::DATA)
    };
    let origin = model::Origin::new(model::RegionId::new(1), 0);
    assert_eq!(purge([(origin, 1)].into_iter().collect(), HLC_MAX), 1);
    assert_eq!(purge([(origin, 2)].into_iter().collect(), Hlc::new(1, 0)), 1);
    assert_eq!(purge([(origin, 2)].into_iter().collect(), HLC_MAX), 0);
}
