//! Tests of a change of a tenant's regions: the copy, the barrier, the stock of a region that has left, its erasure.

use super::stock::{exchange, is_written, write};
use super::{COUNT, Fixture, NAME, TABLE, TENANT, text};
use crate::command::{Command, Deferral, Idempotency, IndexCommand, OperationChange, Outcome, Write};
use crate::keys;
use crate::regions::residence::{Action, Fill, KnownResidence, Piece, ResidenceCommand, ResidenceOutcome, Role};
use crate::snapshots::SnapshotCommand;
use model::codec::encode;
use model::{FieldId, FieldState, Hlc, Index, MergeRule, Origin, Record, RegionId, Stamp, Value, VersionVector};
use replication::{AppliedPosition, Change};
use std::ops::Bound;
use std::sync::Arc;
use storage::{Batch, Engine as _, Keyspace, MemoryEngine};

const OUTDATED: Outcome = Outcome::Deferred(Deferral::Outdated);

/// Returns whether the action took effect.
fn act(bed: &mut Fixture, epoch: u64, action: Action) -> bool {
    let outcome = bed.one(Command::Residence(ResidenceCommand { tenant: TENANT, epoch, action }));
    matches!(outcome, Outcome::Residence(ResidenceOutcome::Done(_)))
}

fn role(bed: &Fixture) -> Role {
    bed.machine.presence(TENANT).unwrap().unwrap().role
}

/// Returns the chunk that `to` needs next.
fn piece(from: &Fixture, to: &Fixture) -> Option<Piece> {
    let Role::Filling(Fill { next, .. }) = role(to) else { panic!("the region does not copy the tenant") };
    next.map(|at| from.machine.tenant_piece(TENANT, &at).unwrap().unwrap())
}

/// Delivers a region's changes, with or without their content. Returns whether all were taken.
fn deliver(from: &Fixture, to: &mut Fixture, has_content: bool) -> bool {
    let sent = |change: Change| (if has_content { change } else { change.without_content() }, has_content);
    let changes = from.changes().into_iter().map(sent).collect();
    let outcome = to.one(Command::Foreign { from: from.machine.origin.region, changes });
    matches!(outcome, Outcome::Taken { refused: None, .. })
}

fn add(key: &str, by: i64) -> Write {
    write(key, OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, by)] })
}

/// Returns a write as a node builds it that knows these regions, the home first.
fn knowing(epoch: u64, regions: &[u16], is_strong: bool, write: Write) -> Write {
    let regions: Vec<RegionId> = regions.iter().copied().map(RegionId::new).collect();
    Write { home: regions[0], residence: Some(KnownResidence { epoch, regions, is_strong }), ..write }
}

fn rows(bed: &Fixture, keyspace: Keyspace) -> Vec<(Vec<u8>, Vec<u8>)> {
    bed.machine.read_space().scan(keyspace, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap()
}

fn keep_versions(bed: &mut Fixture) {
    let indexes = Vec::new();
    let evolved = Default::default();
    bed.one(Command::Index(IndexCommand::Define { tenant: TENANT, table: TABLE, indexes, history_days: 7, evolved }));
}

fn versions(bed: &Fixture, key: &str) -> Vec<Record> {
    let reader = bed.machine.reader(TENANT.partition(4)).unwrap();
    let (found, _) = reader.versions(TENANT, TABLE, key, Hlc::from_bits(u64::MAX), 1_000).unwrap();
    found.into_iter().map(|(_, version)| version).collect()
}

/// Returns a region with counters, a record that is larger than a chunk, versions, and the result of a request.
fn populated() -> Fixture {
    let mut bed = Fixture::new(1);
    keep_versions(&mut bed);
    bed.apply(&(0..200).map(|number| Command::Write(add(&format!("k{number:03}"), 10))).collect::<Vec<_>>());
    let fields = (10..16).map(|id| (FieldId::new(id), MergeRule::Lww, text(&"x".repeat(3_000)))).collect();
    let mut large = write("large", OperationChange::Put(fields));
    large.transact.idempotency = Some(Idempotency { key: "once".into(), digest: [1; 32] });
    assert!(is_written(&mut bed, large) && is_written(&mut bed, add("large", 10)));
    bed
}

#[test]
fn comparison_finds_a_missing_record_and_passes_over_later_writes() {
    let mut old = populated();
    let mut new = Fixture::new(2);
    let hashes = old.machine.hashes(TENANT, &[]).unwrap();
    assert!(is_written(&mut old, add("k007", 1)) && deliver(&old, &mut new, true));
    assert_eq!((hashes.rows.len(), new.machine.differs(&hashes, |_| true).unwrap()), (201, None));
    let mut batch = storage::Batch::default();
    batch.delete(keys::DATA, hashes.rows[100].0.clone());
    new.machine.read_space().write(batch).unwrap();
    assert!(new.machine.differs(&hashes, |_| true).unwrap().is_some());
}

#[test]
fn copy_of_a_tenant_that_is_written_to_has_every_increment_and_version() {
    let mut old = populated();
    let mut new = Fixture::new(2);
    keep_versions(&mut new);
    assert!(act(&mut new, 1, Action::Begin) && deliver(&old, &mut new, false));
    let mut pieces = 0;
    while let Some(piece) = piece(&old, &new) {
        pieces += 1;
        // These reach the new region before the chunk, which lacks them: behind, in and ahead of its range.
        for (key, _) in [("k000", 15), ("k199", 15), ("large", 7)].into_iter().filter(|(_, last)| pieces <= *last) {
            assert!(is_written(&mut old, add(key, 1)));
        }
        assert!(deliver(&old, &mut new, true) && act(&mut new, 1, Action::Copy(piece)));
    }
    assert_eq!(new.value(TENANT, "k199", COUNT), Some(Value::Int(25)));
    for keyspace in [keys::DATA, keys::BUCKET, keys::IDEMPOTENCY] {
        assert!(rows(&old, keyspace) == rows(&new, keyspace), "{keyspace:?}");
    }
    for key in ["k000", "k100", "k199", "large"] {
        assert!(versions(&old, key) == versions(&new, key), "{key}");
    }
    assert_eq!(new.one(Command::Write(knowing(3, &[2], false, add("k000", 1)))), OUTDATED);
    assert!(act(&mut new, 3, Action::Confirm(old.machine.vector(TENANT.partition(4)))));
    assert!(is_written(&mut new, knowing(3, &[2], false, add("k000", 1))));
}

/// Returns a region that begins a copy with more records than one chunk replaces, and that chunk, which is empty.
fn crowded(engine: &MemoryEngine) -> (Fixture, Command) {
    let space = engine.state_store("data", &keys::KEYSPACES).unwrap();
    let mut bed = Fixture { evaluates: false, ..Fixture::on(Arc::clone(&space), 2) };
    // The long keys of the records and of their index entries make the deletions larger than a batch.
    let indexes = vec![Index { id: 0, fields: vec![NAME.into()], unique: false }];
    let evolved = Default::default();
    bed.one(Command::Index(IndexCommand::Define { tenant: TENANT, table: TABLE, indexes, history_days: 0, evolved }));
    assert!(act(&mut bed, 1, Action::Begin));
    let state = FieldState::Register { value: text("a"), stamp: Stamp { sequence: 1, ..Stamp::default() } };
    let row = encode(&Record { fields: [(NAME, state)].into(), tombstone: None });
    let mut batch = Batch::default();
    for number in 0..2_100 {
        batch.put(keys::DATA, keys::record(TENANT, TABLE, &format!("{number:0500}")), row.clone());
    }
    space.write(batch).unwrap();
    space.flush().unwrap();
    let action = Action::Copy(piece(&Fixture::new(1), &bed).unwrap());
    (bed, Command::Residence(ResidenceCommand { tenant: TENANT, epoch: 1, action }))
}

#[test]
fn shortened_piece_ends_at_the_same_key_after_a_crash_in_its_middle() {
    let engines = [MemoryEngine::new(), MemoryEngine::new()];
    let (mut whole, command) = crowded(&engines[0]);
    whole.one(command.clone());
    assert_eq!(rows(&whole, keys::DATA).len(), 100);

    let (mut cut, _) = crowded(&engines[1]);
    let index = cut.index;
    engines[1].cut_power_after(1);
    assert!(cut.try_apply(std::slice::from_ref(&command), false).is_err());
    let engine = engines[1].crash();
    let space = engine.state_store("data", &keys::KEYSPACES).unwrap();
    let mut again = Fixture { evaluates: false, index, ..Fixture::on(space, 2) };
    assert!((101..2_000).contains(&rows(&again, keys::DATA).len()), "the chunk is partly applied");
    again.one(command);
    assert!(role(&again) == role(&whole) && rows(&again, keys::DATA) == rows(&whole, keys::DATA));
    assert_eq!(again.machine.read_space().get(keys::META, keys::META_FILLING).unwrap(), None);
}

#[test]
fn change_without_content_voids_the_first_piece_and_is_refused_after_it() {
    let mut old = populated();
    let mut new = Fixture::new(2);
    act(&mut new, 1, Action::Begin);
    let early = piece(&old, &new).unwrap();
    assert!(!act(&mut new, 1, Action::Copy(early.clone())), "the chunk's changes must come first");
    assert!(is_written(&mut old, add("k000", 1)) && deliver(&old, &mut new, false));
    act(&mut new, 1, Action::Copy(early));
    assert_eq!(new.value(TENANT, "k000", COUNT), None);
    let later = piece(&old, &new).unwrap();
    assert!(act(&mut new, 1, Action::Copy(later)));
    assert_eq!(new.value(TENANT, "k000", COUNT), Some(Value::Int(11)));
    assert!(is_written(&mut old, add("k000", 1)) && !deliver(&old, &mut new, false));
}

#[test]
fn snapshot_that_skips_changes_restarts_the_copy() {
    let old = Fixture::new(1);
    let mut new = Fixture::new(2);
    act(&mut new, 1, Action::Begin);
    while let Some(piece) = piece(&old, &new) {
        assert!(act(&mut new, 1, Action::Copy(piece)));
    }
    let positions =
        [(Origin::new(RegionId::new(1), 0), AppliedPosition { sequence: 5, ..AppliedPosition::default() })].into();
    new.one(Command::Snapshot(SnapshotCommand::Adopt { partition: TENANT.partition(4), positions }));
    assert!(!act(&mut new, 2, Action::Confirm(VersionVector::new())) && piece(&old, &new).is_some());
}

#[test]
fn barrier_stops_all_writes_of_a_leaving_region_and_strong_ones_elsewhere() {
    let [mut leaving, mut staying] = [Fixture::new(1), Fixture::new(2)];
    assert!(act(&mut leaving, 5, Action::Bar { leaves: true }) && act(&mut staying, 5, Action::Bar { leaves: false }));
    let built = |epoch, is_strong| knowing(epoch, &[1, 2], is_strong, add("a", 1));
    assert_eq!(leaving.one(Command::Write(built(0, false))), OUTDATED);
    assert_eq!(staying.one(Command::Write(built(0, true))), OUTDATED);
    assert!(is_written(&mut staying, built(0, false)));
    assert!(!act(&mut leaving, 4, Action::Open) && !act(&mut leaving, 4, Action::Erase), "stale nodes change nothing");
    assert!(!is_written(&mut leaving, knowing(6, &[2], false, add("a", 1))), "the move is committed");
    assert!(is_written(&mut leaving, built(6, true)), "the move is cancelled");
    assert!(act(&mut leaving, 6, Action::Open) && !act(&mut leaving, 5, Action::Bar { leaves: true }));
}

#[test]
fn stock_of_a_region_that_has_left_is_spent_once_also_if_it_returns() {
    let stock = |epoch: u64, regions: &[u16], by: i64| {
        let mut write = knowing(epoch, regions, false, add("a", by));
        write.tables.values_mut().for_each(|table| table.floors = [COUNT].into());
        write
    };
    let mut beds = [Fixture::new(1), Fixture::new(2)];
    assert!(is_written(&mut beds[1], stock(0, &[1, 2], 10)));
    exchange(&mut beds);
    assert!(!is_written(&mut beds[0], stock(0, &[1, 2], -7)));
    act(&mut beds[1], 1, Action::Bar { leaves: true });
    assert!(!is_written(&mut beds[1], stock(0, &[1, 2], -1)));
    assert!(is_written(&mut beds[0], stock(2, &[1], -7)) && !is_written(&mut beds[0], stock(2, &[1], -4)));
    exchange(&mut beds);
    assert!(!is_written(&mut beds[1], stock(4, &[1, 2], -4)) && is_written(&mut beds[1], stock(4, &[1, 2], -3)));
    assert!(!is_written(&mut beds[0], stock(4, &[1, 2], -1)));
}

#[test]
fn region_that_has_left_keeps_only_headers() {
    let mut old = populated();
    let mut other = Fixture::new(2);
    let before = old.machine.vector(TENANT.partition(4));
    while act(&mut old, 2, Action::Erase) && role(&old) != Role::Left {}
    assert_eq!(old.machine.vector(TENANT.partition(4)), before, "no deletion replicates");
    assert!(is_written(&mut other, add("late", 1)) && !deliver(&other, &mut old, true));
    assert!(!old.machine.has_records(TENANT).unwrap() && !old.machine.has_more_than_records(TENANT).unwrap());
    assert!(rows(&old, keys::BUCKET).iter().all(|(_, sum)| sum.iter().all(|byte| *byte == 0)));
    assert!(old.changes().iter().all(|change| change.body().is_none()));
    assert!(deliver(&old, &mut other, false), "the chain of the headers is intact");
}

#[test]
fn erasure_shows_progress_and_ends_although_a_neighbour_writes_faster() {
    let mut old = populated();
    let neighbour = (100..1_000).map(model::TenantId::new).find(|id| id.partition(4) == TENANT.partition(4)).unwrap();
    let mut large = write("a", OperationChange::Put(vec![(NAME, MergeRule::Lww, text(&"x".repeat(5_000)))]));
    large.transact.tenant = neighbour;
    let mut erased = Vec::new();
    while act(&mut old, 2, Action::Erase) && role(&old) != Role::Left {
        erased.push(old.machine.erased_bytes());
        assert!(erased.len() < 200, "the erasure chases the change log");
        assert!(is_written(&mut old, large.clone()) && is_written(&mut old, large.clone()));
    }
    assert!(erased.is_sorted() && erased.last() > Some(&18_000), "{erased:?}");
    assert!(old.changes().iter().all(|change| change.body().is_some() == (change.header.tenant == neighbour)));
}
