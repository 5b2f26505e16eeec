//! Tests of moves between two groups: the copy is exact, and at most one group serves, wherever a move is cut off.

use super::{CLUSTER, Fixture, NAME, TABLE, TENANT, TestObserver, new_transaction, text};
use crate::backups::dump::{self, StateSummary};
use crate::backups::rebuild::GroupRebuilder;
use crate::command::remove::{EraseCommand, PurgeCommand};
use crate::command::{
    Command, IdempotencyToken, IndexCommand, OperationChange, Outcome, RecordSelection, RecordTransaction,
    WriteCondition,
};
use crate::compat::FeatureVersion;
use crate::data::{DataMachine, MachineObserver};
use crate::keys::{self, KEYSPACES};
use crate::partitions::MoveOutcome::{Aborted, Done, HashMismatch, Imported, Opened, Refused, Started};
use crate::partitions::{MOVED, MoveAttempt, MoveCommand, MoveOutcome, PartitionExport, open_partitions};
use crate::state::log_writer::AuditLogWriter;
use crate::state::rows::row_owner;
use model::cluster::Cluster;
use model::{GroupId, Index, MergeRule, Origin, PartitionId, RegionId, TenantId};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use storage::{Batch, Engine as _, Keyspace, MemoryEngine, StateStore};

const LOCAL_ORIGIN: Origin = Origin::new(RegionId::new(1), 0);

/// Returns the tenants of a partition that is not the platform's.
fn movable_tenants() -> impl Iterator<Item = TenantId> {
    let movable = |tenant: &TenantId| tenant.partition(4) != TenantId::PLATFORM.partition(4);
    let partition = (TENANT.get()..).map(TenantId::new).find(movable).unwrap().partition(4);
    (1..).map(TenantId::new).filter(move |tenant| tenant.partition(4) == partition)
}

fn tenant() -> TenantId {
    movable_tenants().next().unwrap()
}

fn partition() -> PartitionId {
    tenant().partition(4)
}

fn log_writer(group: GroupId) -> AuditLogWriter {
    AuditLogWriter::new(Arc::new(Cluster::parse(&CLUSTER.replace("groups = 1", "groups = 2")).unwrap()), "eu", group)
}

fn empty_store() -> Arc<dyn StateStore> {
    MemoryEngine::new().state_store("data", &KEYSPACES).unwrap()
}

/// Returns the group that has the partition at first, and the other one.
fn source_and_target() -> [Fixture; 2] {
    [0, 1].map(|offset| {
        let group = GroupId::new((partition().get() + offset) % 2);
        let observer = Arc::new(TestObserver::default());
        let dyn_observer = Arc::clone(&observer) as Arc<dyn MachineObserver>;
        let machine =
            DataMachine::open(group, LOCAL_ORIGIN, 4, empty_store(), log_writer(group), dyn_observer).unwrap();
        Fixture {
            machine,
            observer,
            index: 0,
            wall_ms: 1_000_000,
            feature_version: FeatureVersion::NEWEST,
            evaluates: true,
        }
    })
}

fn write(group: &mut Fixture, tenant: TenantId, key: &str, value: &str) -> Outcome {
    let change = OperationChange::Put(vec![(NAME, MergeRule::Lww, text(value))]);
    let idempotency = Some(IdempotencyToken { key: format!("{key}{}", value.len()), digest: [1; 32] });
    group.execute(Command::Transact(RecordTransaction {
        idempotency,
        ..new_transaction(tenant, key, WriteCondition::Always, change)
    }))
}

fn run_move(group: &mut Fixture, command: MoveCommand) -> MoveOutcome {
    let Outcome::Move(outcome) = group.execute(Command::Move(command)) else { panic!("unexpected outcome") };
    outcome
}

fn start_move(source: &Fixture, target: &mut Fixture) -> (MoveAttempt, PartitionExport) {
    let partition = partition();
    let from = source.machine.group();
    let command = MoveCommand::Start { partition, from, generation: source.machine.generation(partition), epoch: 1 };
    let Started(attempt) = run_move(target, command) else { panic!("the target refuses") };
    (attempt, source.machine.start_export(attempt).unwrap())
}

/// Sends the next batch, each chunk twice. Returns the number of chunks.
fn send_batch(source: &Fixture, target: &mut Fixture, export: &mut PartitionExport) -> usize {
    let chunks = source.machine.next_chunks(export).unwrap();
    for chunk in chunks.iter().flat_map(|chunk| [chunk, chunk]) {
        assert!(matches!(run_move(target, chunk.clone()), Imported(_)));
    }
    chunks.len()
}

/// Seals, sends the rest, and returns the command that opens.
fn seal_and_drain(
    source: &mut Fixture,
    target: &mut Fixture,
    (attempt, mut export): (MoveAttempt, PartitionExport),
) -> MoveCommand {
    assert_eq!(run_move(source, MoveCommand::Seal(attempt)), Done);
    while send_batch(source, target, &mut export) > 0 {}
    source.machine.close_export(&export).unwrap()
}

fn move_partition(source: &mut Fixture, target: &mut Fixture) {
    let (attempt, export) = start_move(source, target);
    let open = seal_and_drain(source, target, (attempt, export));
    assert_eq!(run_move(target, open), Opened);
    assert_eq!(run_move(source, MoveCommand::Release(attempt)), Done);
}

/// Returns the rows that belong to the partition.
fn partition_rows(group: &Fixture) -> Vec<(Keyspace, Vec<u8>, Vec<u8>)> {
    let state_store = group.machine.read_store();
    let mut owned = Vec::new();
    for keyspace in (0..KEYSPACES.len() as u8).map(Keyspace) {
        let scanned = state_store.scan(keyspace, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
        let is_in_partition =
            |key: &[u8]| row_owner(keyspace, key).and_then(|owner| owner.partition(4)) == Some(partition());
        owned.extend(
            scanned.into_iter().filter(|(key, _)| is_in_partition(key)).map(|(key, value)| (keyspace, key, value)),
        );
    }
    owned
}

#[test]
fn partition_move_during_writes_transfers_exact_state() {
    let [mut source, mut target] = source_and_target();
    let tenant = tenant();
    let partition = partition();
    let neighbour = (1..).map(TenantId::new).find(|other| other.partition(4).get() == (partition.get() + 2) % 4);
    let neighbour = neighbour.unwrap();
    let late_tenant = movable_tenants().nth(1).unwrap();
    let table = TABLE;
    let indexes = vec![Index { id: 0, fields: vec![NAME.into()], unique: false }];
    source.execute(Command::Index(IndexCommand::Define {
        tenant,
        table,
        indexes,
        history_days: 1,
        evolved: [].into(),
    }));
    write(&mut source, neighbour, "a", "stays");
    for number in 0..20 {
        write(&mut source, tenant, &format!("k{number}"), &"v".repeat(400));
    }
    let vectors = [(partition, source.machine.vector(partition))].into();
    source.execute(Command::Acknowledge { region: RegionId::new(2), vectors });
    let (attempt, mut export) = start_move(&source, &mut target);
    send_batch(&source, &mut target, &mut export);
    assert!(!export.is_scanned() && target.machine.vectors().is_empty());
    write(&mut source, tenant, "k0", "after it was sent");
    write(&mut source, late_tenant, "large", &"v".repeat(20_000));
    assert!(send_batch(&source, &mut target, &mut export) > 1, "the large record needs several chunks");
    while send_batch(&source, &mut target, &mut export) > 0 {}
    source.execute(Command::Transact(new_transaction(tenant, "k1", WriteCondition::Exists, OperationChange::Delete)));
    source.execute(Command::Purge(PurgeCommand::Changes(vec![(partition, LOCAL_ORIGIN, 5)])));
    source.execute(Command::Purge(PurgeCommand::Erase(EraseCommand::Tenant(late_tenant))));
    write(&mut source, late_tenant, "b", "after its range was deleted");
    let summary = |group: &Fixture| {
        let digest = group.machine.digests().unwrap().into_iter().find(|digest| digest.0 == partition);
        (partition_rows(group), digest, group.machine.positions().remove(&partition), group.machine.region_progress())
    };
    let before = summary(&source);
    let open = seal_and_drain(&mut source, &mut target, (attempt, export));
    assert_eq!(write(&mut source, tenant, "k2", "sealed"), Outcome::Moved);
    assert_eq!(write(&mut target, tenant, "k2", "importing"), Outcome::Moved);
    assert_eq!([run_move(&mut target, open.clone()), run_move(&mut target, open)], [Opened; 2]);
    assert_eq!(run_move(&mut source, MoveCommand::Release(attempt)), Done);
    for _ in 0..2 {
        assert_eq!(summary(&target), before);
        assert!(partition_rows(&source).is_empty() && !source.machine.vectors().contains_key(&partition));
        assert!(source.machine.region_progress().values().all(|progress| progress.is_empty()));
        [&mut source, &mut target].into_iter().for_each(Fixture::reopen);
    }
    assert_eq!(source.value(neighbour, "a", NAME), Some(text("stays")));
    assert_eq!(source.machine.read_local(tenant, TABLE, &RecordSelection::Key("k0".into())).unwrap_err().kind(), MOVED);
    assert!(
        matches!(write(&mut target, tenant, "k0", "after it was sent"), Outcome::Written(result) if result.replayed)
    );
    move_partition(&mut target, &mut source);
    assert_eq!((summary(&source), source.machine.generation(partition)), (before, 2));
}

#[test]
fn partition_move_either_completes_or_aborts_but_never_both() {
    for is_open_first in [false, true] {
        let [mut source, mut target] = source_and_target();
        write(&mut source, tenant(), "a", "one");
        let (attempt, export) = start_move(&source, &mut target);
        let open = seal_and_drain(&mut source, &mut target, (attempt, export));
        if is_open_first {
            assert_eq!(run_move(&mut target, open.clone()), Opened);
        }
        [&mut source, &mut target].into_iter().for_each(Fixture::reopen);
        assert_eq!(source.machine.moving_partitions(), BTreeSet::from([partition()]));
        let outcomes = [run_move(&mut target, MoveCommand::Abort(attempt)), run_move(&mut target, open)];
        assert_eq!(outcomes, if is_open_first { [Opened, Opened] } else { [Aborted, Refused] });
        run_move(&mut source, if is_open_first { MoveCommand::Release(attempt) } else { MoveCommand::Unseal(attempt) });
        let (owner, other) = if is_open_first { (&target, &source) } else { (&source, &target) };
        assert_eq!(owner.value(tenant(), "a", NAME), Some(text("one")));
        assert!(
            !other.machine.owns(partition())
                && partition_rows(other).is_empty()
                && other.machine.moving_partitions().is_empty()
        );
    }
}

#[test]
fn commands_of_superseded_partition_move_have_no_effect() {
    let [mut source, mut target] = source_and_target();
    write(&mut source, tenant(), "a", "one");
    let (stale, mut export) = start_move(&source, &mut target);
    let chunk = source.machine.next_chunks(&mut export).unwrap().remove(0);
    let (attempt, current) = start_move(&source, &mut target);
    assert!(source.machine.next_chunks(&mut export).is_err(), "the tap belongs to the new attempt");
    assert_eq!([run_move(&mut target, chunk), run_move(&mut target, MoveCommand::Abort(stale))], [Refused, Aborted]);
    let open = seal_and_drain(&mut source, &mut target, (attempt, current));
    for command in [MoveCommand::Seal(stale), MoveCommand::Unseal(stale), MoveCommand::Release(stale)] {
        assert_eq!(run_move(&mut source, command), Refused);
    }
    assert_eq!(run_move(&mut target, open), Opened);
    assert_eq!(target.value(tenant(), "a", NAME), Some(text("one")));
}

#[test]
fn hash_mismatch_prevents_opening_moved_partition() {
    let [mut source, mut target] = source_and_target();
    write(&mut source, tenant(), "a", "one");
    let mut batch = Batch::default();
    batch.delete(keys::DATA, keys::record(tenant(), TABLE, "a"));
    source.machine.read_store().write(batch).unwrap();
    let attempt = start_move(&source, &mut target);
    let open = seal_and_drain(&mut source, &mut target, attempt);
    assert_eq!(run_move(&mut target, open), HashMismatch);
}

#[test]
fn stale_update_does_not_change_partition_route() {
    let [mut home, other] = source_and_target();
    let partition = partition();
    let first = home.machine.group();
    let second = other.machine.group();
    for (group, generation, current, former) in
        [(second, 1, second, first), (first, 2, first, second), (second, 1, first, second)]
    {
        run_move(&mut home, MoveCommand::Route { partition, group, generation });
        assert_eq!(home.machine.route(partition), Some(current));
        assert_eq!(home.machine.former_groups(partition), BTreeSet::from([former]));
    }
}

#[test]
fn backup_during_partition_move_omits_partly_copied_data() {
    let [mut source, mut target] = source_and_target();
    write(&mut source, tenant(), "a", "one");
    let summary = |group: &Fixture| StateSummary::from_snapshot(&*group.machine.read_store()).unwrap();
    let restored = |group: &Fixture| {
        let id = group.machine.group();
        let state_store = empty_store();
        let origin = Origin::new(LOCAL_ORIGIN.region, 1);
        let mut rebuilder = GroupRebuilder::new(id, origin, 4, Arc::clone(&state_store), log_writer(id)).unwrap();
        dump::emit_full_backup(&*group.machine.read_store(), false, |row| rebuilder.put_full_backup_row(row)).unwrap();
        rebuilder.checkpoint(b"end").unwrap();
        assert_eq!(*rebuilder.summary().unwrap(), summary(group));
        assert!(rebuilder.machine().moving_partitions().is_empty());
        let has_record = state_store.get(keys::DATA, &keys::record(tenant(), TABLE, "a")).unwrap().is_some();
        (open_partitions(&*state_store, id, 4, 2).unwrap().contains(&partition()), has_record)
    };
    let before = [summary(&source), summary(&target)];
    let (_, mut export) = start_move(&source, &mut target);
    send_batch(&source, &mut target, &mut export);
    assert_eq!((summary(&target), restored(&target)), (before[1].clone(), (false, false)));
    move_partition(&mut source, &mut target);
    assert_eq!([restored(&source), restored(&target)], [(false, false), (true, true)]);
    for (group, before) in [&source, &target].into_iter().zip(&before) {
        assert!(summary(group).covers(before));
        let increment =
            dump::emit_increment(&*group.machine.read_store(), (before, &summary(group)), LOCAL_ORIGIN, |_| Ok(()));
        assert_eq!(increment.unwrap_err().kind(), std::io::ErrorKind::NotFound);
    }
}

#[test]
fn resumed_partition_move_sends_only_differences() {
    let [mut source, mut target] = source_and_target();
    let tenant = tenant();
    let partition = partition();
    for number in 0..100 {
        write(&mut source, tenant, &format!("k{number}"), &"v".repeat(400));
    }
    write(&mut source, movable_tenants().nth(1).unwrap(), "k", "goes");
    let (attempt, mut export) = start_move(&source, &mut target);
    while send_batch(&source, &mut target, &mut export) > 0 {}
    source.machine.end_export(attempt);
    write(&mut source, tenant, "k7", "unseen by any tap");
    let mut purge = storage::Batch::default();
    purge.delete_range(keys::IDEMPOTENCY, (tenant.get() + 1).to_be_bytes(), [255]);
    source.machine.read_store().write(purge).unwrap();

    let resume = MoveCommand::Resume { partition, from: attempt.from, generation: 0, epoch: 1 };
    let Started(attempt) = run_move(&mut target, resume) else { panic!("the target refuses") };
    let mut export = source.machine.start_export(attempt).unwrap();
    let mut sent_bytes = 0;
    export.resume();
    while !export.is_scanned() {
        let chunks = match export.next_range_to_compare() {
            Some(span) => source
                .machine
                .next_differing_chunks(&mut export, target.machine.imported_hashes(attempt, &span).unwrap().unwrap()),
            None => source.machine.next_chunks(&mut export),
        };
        for chunk in chunks.unwrap() {
            sent_bytes += model::codec::encode(&chunk).len();
            assert!(matches!(run_move(&mut target, chunk), Imported(_)));
        }
    }
    let open = seal_and_drain(&mut source, &mut target, (attempt, export));
    assert_eq!((run_move(&mut target, open), partition_rows(&target)), (Opened, partition_rows(&source)));
    assert!(sent_bytes < 2_000, "{sent_bytes}");
}

#[test]
fn writes_during_partition_move_are_transferred_once() {
    let [mut source, mut target] = source_and_target();
    write(&mut source, tenant(), "a", "old");
    let started = start_move(&source, &mut target);
    (0..20).for_each(|number| drop(write(&mut source, tenant(), &format!("k{number}"), &"v".repeat(1_000))));
    let open = seal_and_drain(&mut source, &mut target, started);
    assert!(source.machine.exported_bytes().unwrap() < 1_000);
    assert_eq!((run_move(&mut target, open), partition_rows(&target)), (Opened, partition_rows(&source)));
}

#[test]
fn partition_move_keeps_up_with_concurrent_inserts() {
    use crate::log::evaluate::PrepareEntry;
    let [mut source, mut target] = source_and_target();
    let value = "v".repeat(10_000);
    write(&mut source, tenant(), "y", &value);
    let (_, mut export) = start_move(&source, &mut target);
    let is_finished = (0..40).any(|round| {
        (0..3).for_each(|number| drop(write(&mut source, tenant(), &format!("k{round:02}{number}"), &value)));
        send_batch(&source, &mut target, &mut export);
        export.is_scanned()
    });
    assert!(is_finished && !source.machine.is_congested());
    (0..30).for_each(|number| drop(write(&mut source, tenant(), &format!("z{number}"), &value)));
    assert!(source.machine.is_congested());
}
