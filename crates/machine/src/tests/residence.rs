//! Tests of a change of a tenant's regions: the copy, the barrier, the stock of a region that has left, its erasure.

use super::stock::{sync_all, try_write, write_command};
use super::{COUNT, Fixture, NAME, TABLE, TENANT, text};
use crate::command::{Command, Deferral, IdempotencyToken, IndexCommand, OperationChange, Outcome, WriteCommand};
use crate::keys;
use crate::regions::residence::{
    FillChunk, FillProgress, RegionRole, ResidenceAction, ResidenceCommand, ResidenceInfo, ResidenceOutcome,
};
use crate::snapshots::SnapshotCommand;
use model::codec::encode;
use model::{FieldId, FieldState, Hlc, Index, MergeRule, Origin, Record, RegionId, Stamp, Value, VersionVector};
use replication::{AppliedPosition, Change};
use std::ops::Bound;
use std::sync::Arc;
use storage::{Batch, Engine as _, Keyspace, MemoryEngine};

const OUTDATED: Outcome = Outcome::Deferred(Deferral::Outdated);

/// Returns whether the action took effect.
fn apply_action(fixture: &mut Fixture, epoch: u64, action: ResidenceAction) -> bool {
    let outcome = fixture.execute(Command::Residence(ResidenceCommand { tenant: TENANT, epoch, action }));
    matches!(outcome, Outcome::Residence(ResidenceOutcome::Done(_)))
}

fn role(fixture: &Fixture) -> RegionRole {
    fixture.machine.presence(TENANT).unwrap().unwrap().role
}

/// Returns the chunk that `to` needs next.
fn next_chunk(from: &Fixture, to: &Fixture) -> Option<FillChunk> {
    let RegionRole::Filling(FillProgress { next, .. }) = role(to) else {
        panic!("the region does not copy the tenant")
    };
    next.map(|cursor| from.machine.tenant_chunk(TENANT, &cursor).unwrap().unwrap())
}

/// Delivers a region's changes, with or without their content. Returns whether all were taken.
fn deliver(from: &Fixture, to: &mut Fixture, has_content: bool) -> bool {
    let to_wire = |change: Change| (if has_content { change } else { change.without_content() }, has_content);
    let changes = from.changes().into_iter().map(to_wire).collect();
    let outcome = to.execute(Command::Replicate { from: from.machine.origin.region, changes });
    matches!(outcome, Outcome::Applied { refused: None, .. })
}

fn add(key: &str, delta: i64) -> WriteCommand {
    write_command(key, OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, delta)] })
}

/// Returns a write as a node builds it that knows these regions, the home first.
fn with_residence(epoch: u64, regions: &[u16], is_strong: bool, write: WriteCommand) -> WriteCommand {
    let regions: Vec<RegionId> = regions.iter().copied().map(RegionId::new).collect();
    WriteCommand { home: regions[0], residence: Some(ResidenceInfo { epoch, regions, is_strong }), ..write }
}

fn rows(fixture: &Fixture, keyspace: Keyspace) -> Vec<(Vec<u8>, Vec<u8>)> {
    fixture.machine.read_store().scan(keyspace, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap()
}

fn enable_history(fixture: &mut Fixture) {
    let indexes = Vec::new();
    let evolved = Default::default();
    fixture.execute(Command::Index(IndexCommand::Define {
        tenant: TENANT,
        table: TABLE,
        indexes,
        history_days: 7,
        evolved,
    }));
}

fn versions(fixture: &Fixture, key: &str) -> Vec<Record> {
    let reader = fixture.machine.reader(TENANT.partition(4)).unwrap();
    let (history, _) = reader.versions(TENANT, TABLE, key, Hlc::from_bits(u64::MAX), 1_000).unwrap();
    history.into_iter().map(|(_, version)| version).collect()
}

/// Returns a region with counters, a record that is larger than a chunk, versions, and the result of a request.
fn populated_region() -> Fixture {
    let mut fixture = Fixture::new(1);
    enable_history(&mut fixture);
    fixture.apply(&(0..200).map(|number| Command::Write(add(&format!("k{number:03}"), 10))).collect::<Vec<_>>());
    let fields = (10..16).map(|id| (FieldId::new(id), MergeRule::Lww, text(&"x".repeat(3_000)))).collect();
    let mut large = write_command("large", OperationChange::Put(fields));
    large.transaction.idempotency = Some(IdempotencyToken { key: "once".into(), digest: [1; 32] });
    assert!(try_write(&mut fixture, large) && try_write(&mut fixture, add("large", 10)));
    fixture
}

#[test]
fn region_comparison_finds_missing_record_and_ignores_later_writes() {
    let mut old = populated_region();
    let mut new = Fixture::new(2);
    let hashes = old.machine.record_hashes(TENANT, &[]).unwrap();
    assert!(try_write(&mut old, add("k007", 1)) && deliver(&old, &mut new, true));
    assert_eq!((hashes.rows.len(), new.machine.find_mismatch(&hashes, |_| true).unwrap()), (201, None));
    let mut batch = storage::Batch::default();
    batch.delete(keys::DATA, hashes.rows[100].0.clone());
    new.machine.read_store().write(batch).unwrap();
    assert!(new.machine.find_mismatch(&hashes, |_| true).unwrap().is_some());
}

#[test]
fn tenant_copy_during_writes_preserves_increments_and_versions() {
    let mut old = populated_region();
    let mut new = Fixture::new(2);
    enable_history(&mut new);
    assert!(apply_action(&mut new, 1, ResidenceAction::StartFill) && deliver(&old, &mut new, false));
    let mut chunk_count = 0;
    while let Some(chunk) = next_chunk(&old, &new) {
        chunk_count += 1;
        // These reach the new region before the chunk, which lacks them: behind, in and ahead of its range.
        for (key, _) in [("k000", 15), ("k199", 15), ("large", 7)].into_iter().filter(|(_, last)| chunk_count <= *last)
        {
            assert!(try_write(&mut old, add(key, 1)));
        }
        assert!(deliver(&old, &mut new, true) && apply_action(&mut new, 1, ResidenceAction::Copy(chunk)));
    }
    assert_eq!(new.value(TENANT, "k199", COUNT), Some(Value::Int(25)));
    for keyspace in [keys::DATA, keys::BUCKET, keys::IDEMPOTENCY] {
        assert!(rows(&old, keyspace) == rows(&new, keyspace), "{keyspace:?}");
    }
    for key in ["k000", "k100", "k199", "large"] {
        assert!(versions(&old, key) == versions(&new, key), "{key}");
    }
    assert_eq!(new.execute(Command::Write(with_residence(3, &[2], false, add("k000", 1)))), OUTDATED);
    assert!(apply_action(&mut new, 3, ResidenceAction::Confirm(old.machine.vector(TENANT.partition(4)))));
    assert!(try_write(&mut new, with_residence(3, &[2], false, add("k000", 1))));
}

/// Returns a region that begins a copy with more records than one chunk replaces, and that chunk, which is empty.
fn overfull_region(engine: &MemoryEngine) -> (Fixture, Command) {
    let state_store = engine.state_store("data", &keys::KEYSPACES).unwrap();
    let mut fixture = Fixture { evaluates: false, ..Fixture::with_store(Arc::clone(&state_store), 2) };
    // The long keys of the records and of their index entries make the deletions larger than a batch.
    let indexes = vec![Index { id: 0, fields: vec![NAME.into()], unique: false }];
    let evolved = Default::default();
    fixture.execute(Command::Index(IndexCommand::Define {
        tenant: TENANT,
        table: TABLE,
        indexes,
        history_days: 0,
        evolved,
    }));
    assert!(apply_action(&mut fixture, 1, ResidenceAction::StartFill));
    let state = FieldState::Register { value: text("a"), stamp: Stamp { sequence: 1, ..Stamp::default() } };
    let row = encode(&Record { fields: [(NAME, state)].into(), tombstone: None });
    let mut batch = Batch::default();
    for number in 0..2_100 {
        batch.put(keys::DATA, keys::record(TENANT, TABLE, &format!("{number:0500}")), row.clone());
    }
    state_store.write(batch).unwrap();
    state_store.flush().unwrap();
    let action = ResidenceAction::Copy(next_chunk(&Fixture::new(1), &fixture).unwrap());
    (fixture, Command::Residence(ResidenceCommand { tenant: TENANT, epoch: 1, action }))
}

#[test]
fn tenant_copy_recovers_from_crash_in_partly_applied_chunk() {
    let engines = [MemoryEngine::new(), MemoryEngine::new()];
    let (mut uninterrupted, command) = overfull_region(&engines[0]);
    uninterrupted.execute(command.clone());
    assert_eq!(rows(&uninterrupted, keys::DATA).len(), 100);

    let (mut crashing, _) = overfull_region(&engines[1]);
    let index = crashing.index;
    engines[1].cut_power_after(1);
    assert!(crashing.try_apply(std::slice::from_ref(&command), false).is_err());
    let engine = engines[1].crash();
    let state_store = engine.state_store("data", &keys::KEYSPACES).unwrap();
    let mut recovered = Fixture { evaluates: false, index, ..Fixture::with_store(state_store, 2) };
    assert!((101..2_000).contains(&rows(&recovered, keys::DATA).len()), "the chunk is partly applied");
    recovered.execute(command);
    assert!(
        role(&recovered) == role(&uninterrupted) && rows(&recovered, keys::DATA) == rows(&uninterrupted, keys::DATA)
    );
    assert_eq!(recovered.machine.read_store().get(keys::META, keys::META_FILL_END).unwrap(), None);
}

#[test]
fn tenant_copy_needs_full_replicated_changes_after_first_chunk() {
    let mut old = populated_region();
    let mut new = Fixture::new(2);
    apply_action(&mut new, 1, ResidenceAction::StartFill);
    let early = next_chunk(&old, &new).unwrap();
    assert!(!apply_action(&mut new, 1, ResidenceAction::Copy(early.clone())), "the chunk's changes must come first");
    assert!(try_write(&mut old, add("k000", 1)) && deliver(&old, &mut new, false));
    apply_action(&mut new, 1, ResidenceAction::Copy(early));
    assert_eq!(new.value(TENANT, "k000", COUNT), None);
    let later = next_chunk(&old, &new).unwrap();
    assert!(apply_action(&mut new, 1, ResidenceAction::Copy(later)));
    assert_eq!(new.value(TENANT, "k000", COUNT), Some(Value::Int(11)));
    assert!(try_write(&mut old, add("k000", 1)) && !deliver(&old, &mut new, false));
}

#[test]
fn catching_up_from_snapshot_restarts_tenant_copy() {
    let old = Fixture::new(1);
    let mut new = Fixture::new(2);
    apply_action(&mut new, 1, ResidenceAction::StartFill);
    while let Some(chunk) = next_chunk(&old, &new) {
        assert!(apply_action(&mut new, 1, ResidenceAction::Copy(chunk)));
    }
    let positions =
        [(Origin::new(RegionId::new(1), 0), AppliedPosition { sequence: 5, ..AppliedPosition::default() })].into();
    new.execute(Command::Snapshot(SnapshotCommand::Adopt { partition: TENANT.partition(4), positions }));
    assert!(
        !apply_action(&mut new, 2, ResidenceAction::Confirm(VersionVector::new())) && next_chunk(&old, &new).is_some()
    );
}

#[test]
fn tenant_move_blocks_writes_in_source_region() {
    let [mut leaving, mut staying] = [Fixture::new(1), Fixture::new(2)];
    assert!(
        apply_action(&mut leaving, 5, ResidenceAction::RaiseBarrier { is_leaving: true })
            && apply_action(&mut staying, 5, ResidenceAction::RaiseBarrier { is_leaving: false })
    );
    let request = |epoch, is_strong| with_residence(epoch, &[1, 2], is_strong, add("a", 1));
    assert_eq!(leaving.execute(Command::Write(request(0, false))), OUTDATED);
    assert_eq!(staying.execute(Command::Write(request(0, true))), OUTDATED);
    assert!(try_write(&mut staying, request(0, false)));
    assert!(
        !apply_action(&mut leaving, 4, ResidenceAction::Open) && !apply_action(&mut leaving, 4, ResidenceAction::Erase),
        "stale nodes change nothing"
    );
    assert!(!try_write(&mut leaving, with_residence(6, &[2], false, add("a", 1))), "the move is committed");
    assert!(try_write(&mut leaving, request(6, true)), "the move is cancelled");
    assert!(
        apply_action(&mut leaving, 6, ResidenceAction::Open)
            && !apply_action(&mut leaving, 5, ResidenceAction::RaiseBarrier { is_leaving: true })
    );
}

#[test]
fn counter_quota_is_not_spent_twice_after_tenant_leaves_region() {
    let stock = |epoch: u64, regions: &[u16], delta: i64| {
        let mut write = with_residence(epoch, regions, false, add("a", delta));
        write.tables.values_mut().for_each(|table| table.stock_fields = [COUNT].into());
        write
    };
    let mut fixtures = [Fixture::new(1), Fixture::new(2)];
    assert!(try_write(&mut fixtures[1], stock(0, &[1, 2], 10)));
    sync_all(&mut fixtures);
    assert!(!try_write(&mut fixtures[0], stock(0, &[1, 2], -7)));
    apply_action(&mut fixtures[1], 1, ResidenceAction::RaiseBarrier { is_leaving: true });
    assert!(!try_write(&mut fixtures[1], stock(0, &[1, 2], -1)));
    assert!(try_write(&mut fixtures[0], stock(2, &[1], -7)) && !try_write(&mut fixtures[0], stock(2, &[1], -4)));
    sync_all(&mut fixtures);
    assert!(!try_write(&mut fixtures[1], stock(4, &[1, 2], -4)) && try_write(&mut fixtures[1], stock(4, &[1, 2], -3)));
    assert!(!try_write(&mut fixtures[0], stock(4, &[1, 2], -1)));
}

#[test]
fn tenant_data_is_erased_from_region_after_move() {
    let mut old = populated_region();
    let mut other = Fixture::new(2);
    let before = old.machine.vector(TENANT.partition(4));
    while apply_action(&mut old, 2, ResidenceAction::Erase) && role(&old) != RegionRole::Left {}
    assert_eq!(old.machine.vector(TENANT.partition(4)), before, "no deletion replicates");
    assert!(try_write(&mut other, add("late", 1)) && !deliver(&other, &mut old, true));
    assert!(!old.machine.has_records(TENANT).unwrap() && !old.machine.has_non_record_rows(TENANT).unwrap());
    assert!(rows(&old, keys::BUCKET).iter().all(|(_, sum)| sum.iter().all(|byte| *byte == 0)));
    assert!(old.changes().iter().all(|change| change.body().is_none()));
    assert!(deliver(&old, &mut other, false), "the chain of the headers is intact");
}

#[test]
fn source_cleanup_after_tenant_move_finishes_while_other_tenants_write() {
    let mut old = populated_region();
    let neighbour = (100..1_000).map(model::TenantId::new).find(|id| id.partition(4) == TENANT.partition(4)).unwrap();
    let mut large = write_command("a", OperationChange::Put(vec![(NAME, MergeRule::Lww, text(&"x".repeat(5_000)))]));
    large.transaction.tenant = neighbour;
    let mut progress = Vec::new();
    while apply_action(&mut old, 2, ResidenceAction::Erase) && role(&old) != RegionRole::Left {
        progress.push(old.machine.erased_bytes());
        assert!(progress.len() < 200, "the erasure chases the change log");
        assert!(try_write(&mut old, large.clone()) && try_write(&mut old, large.clone()));
    }
    assert!(progress.is_sorted() && progress.last() > Some(&18_000), "{progress:?}");
    assert!(old.changes().iter().all(|change| change.body().is_some() == (change.header.tenant == neighbour)));
}
