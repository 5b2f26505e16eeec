//! Tests of moves between two groups: the copy is exact, and at most one group serves, wherever a move is cut off.

use super::{CLUSTER, Fixture, NAME, Silent, TABLE, TENANT, text, transact};
use crate::backups::dump::{self, Summary};
use crate::backups::rebuild::Rebuild;
use crate::command::remove::{EraseCommand, PurgeCommand};
use crate::command::{Command, Condition, Idempotency, IndexCommand, OperationChange, Outcome, Select, Transact};
use crate::compat::Edition;
use crate::data::{DataMachine, Observer};
use crate::keys::{self, KEYSPACES};
use crate::partitions::MoveOutcome::{Aborted, Begun, Differs, Done, Imported, Opened, Refused};
use crate::partitions::{Export, MOVED, Move, MoveCommand, MoveOutcome, owned_in};
use crate::state::log_writer::AuditLogWriter;
use crate::state::rows::owner_of;
use model::cluster::Cluster;
use model::{GroupId, Index, MergeRule, Origin, PartitionId, RegionId, TenantId};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use storage::{Batch, Engine as _, Keyspace, MemoryEngine, StateStore};

const HERE: Origin = Origin::new(RegionId::new(1), 0);

/// Returns the tenants of a partition that is not the platform's.
fn tenants() -> impl Iterator<Item = TenantId> {
    let movable = |tenant: &TenantId| tenant.partition(4) != TenantId::PLATFORM.partition(4);
    let partition = (TENANT.get()..).map(TenantId::new).find(movable).unwrap().partition(4);
    (1..).map(TenantId::new).filter(move |tenant| tenant.partition(4) == partition)
}

fn tenant() -> TenantId {
    tenants().next().unwrap()
}

fn partition() -> PartitionId {
    tenant().partition(4)
}

fn log_writer(group: GroupId) -> AuditLogWriter {
    AuditLogWriter::new(Arc::new(Cluster::parse(&CLUSTER.replace("groups = 1", "groups = 2")).unwrap()), "eu", group)
}

fn empty() -> Arc<dyn StateStore> {
    MemoryEngine::new().state_store("data", &KEYSPACES).unwrap()
}

/// Returns the group that has the partition at first, and the other one.
fn groups() -> [Fixture; 2] {
    [0, 1].map(|offset| {
        let group = GroupId::new((partition().get() + offset) % 2);
        let observer = Arc::new(Silent::default());
        let watches = Arc::clone(&observer) as Arc<dyn Observer>;
        let machine = DataMachine::open(group, HERE, 4, empty(), log_writer(group), watches).unwrap();
        Fixture { machine, observer, index: 0, wall_ms: 1_000_000, edition: Edition::NEWEST, evaluates: true }
    })
}

fn write(group: &mut Fixture, tenant: TenantId, key: &str, value: &str) -> Outcome {
    let change = OperationChange::Put(vec![(NAME, MergeRule::Lww, text(value))]);
    let idempotency = Some(Idempotency { key: format!("{key}{}", value.len()), digest: [1; 32] });
    group.one(Command::Transact(Transact { idempotency, ..transact(tenant, key, Condition::Nothing, change) }))
}

fn run(group: &mut Fixture, command: MoveCommand) -> MoveOutcome {
    let Outcome::Move(outcome) = group.one(Command::Move(command)) else { panic!("unexpected outcome") };
    outcome
}

fn begin(source: &Fixture, target: &mut Fixture) -> (Move, Export) {
    let partition = partition();
    let from = source.machine.group();
    let begin = MoveCommand::Begin { partition, from, generation: source.machine.generation(partition), epoch: 1 };
    let Begun(attempt) = run(target, begin) else { panic!("the target refuses") };
    (attempt, source.machine.begin_export(attempt).unwrap())
}

/// Sends the next batch, each chunk twice. Returns the number of chunks.
fn send(source: &Fixture, target: &mut Fixture, export: &mut Export) -> usize {
    let pieces = source.machine.next_pieces(export).unwrap();
    for piece in pieces.iter().flat_map(|piece| [piece, piece]) {
        assert!(matches!(run(target, piece.clone()), Imported(_)));
    }
    pieces.len()
}

/// Seals, sends the rest, and returns the command that opens.
fn seal(source: &mut Fixture, target: &mut Fixture, (attempt, mut export): (Move, Export)) -> MoveCommand {
    assert_eq!(run(source, MoveCommand::Seal(attempt)), Done);
    while send(source, target, &mut export) > 0 {}
    source.machine.close_export(&export).unwrap()
}

fn relocate(source: &mut Fixture, target: &mut Fixture) {
    let (attempt, export) = begin(source, target);
    let open = seal(source, target, (attempt, export));
    assert_eq!(run(target, open), Opened);
    assert_eq!(run(source, MoveCommand::Release(attempt)), Done);
}

/// Returns the rows that belong to the partition.
fn rows(group: &Fixture) -> Vec<(Keyspace, Vec<u8>, Vec<u8>)> {
    let space = group.machine.read_space();
    let mut found = Vec::new();
    for keyspace in (0..KEYSPACES.len() as u8).map(Keyspace) {
        let all = space.scan(keyspace, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
        let is_own = |key: &[u8]| owner_of(keyspace, key).and_then(|owner| owner.partition(4)) == Some(partition());
        found.extend(all.into_iter().filter(|(key, _)| is_own(key)).map(|(key, value)| (keyspace, key, value)));
    }
    found
}

#[test]
fn a_partition_that_is_written_while_it_moves_arrives_exactly_and_leaves_nothing() {
    let [mut source, mut target] = groups();
    let tenant = tenant();
    let partition = partition();
    let neighbour = (1..).map(TenantId::new).find(|other| other.partition(4).get() == (partition.get() + 2) % 4);
    let neighbour = neighbour.unwrap();
    let late = tenants().nth(1).unwrap();
    let table = TABLE;
    let indexes = vec![Index { id: 0, fields: vec![NAME.into()], unique: false }];
    source.one(Command::Index(IndexCommand::Define { tenant, table, indexes, history_days: 1, evolved: [].into() }));
    write(&mut source, neighbour, "a", "stays");
    for number in 0..20 {
        write(&mut source, tenant, &format!("k{number}"), &"v".repeat(400));
    }
    let vectors = [(partition, source.machine.vector(partition))].into();
    source.one(Command::Progress { region: RegionId::new(2), vectors });
    let (attempt, mut export) = begin(&source, &mut target);
    send(&source, &mut target, &mut export);
    assert!(!export.is_scanned() && target.machine.vectors().is_empty());
    write(&mut source, tenant, "k0", "after it was sent");
    write(&mut source, late, "large", &"v".repeat(20_000));
    assert!(send(&source, &mut target, &mut export) > 1, "the large record needs several chunks");
    while send(&source, &mut target, &mut export) > 0 {}
    source.one(Command::Transact(transact(tenant, "k1", Condition::Exist, OperationChange::Delete)));
    source.one(Command::Purge(PurgeCommand::Changes(vec![(partition, HERE, 5)])));
    source.one(Command::Purge(PurgeCommand::Erase(EraseCommand::Tenant(late))));
    write(&mut source, late, "b", "after its range was deleted");
    let summary = |group: &Fixture| {
        let digest = group.machine.digests().unwrap().into_iter().find(|digest| digest.0 == partition);
        (rows(group), digest, group.machine.positions().remove(&partition), group.machine.progress())
    };
    let before = summary(&source);
    let open = seal(&mut source, &mut target, (attempt, export));
    assert_eq!(write(&mut source, tenant, "k2", "sealed"), Outcome::Moved);
    assert_eq!(write(&mut target, tenant, "k2", "importing"), Outcome::Moved);
    assert_eq!([run(&mut target, open.clone()), run(&mut target, open)], [Opened; 2]);
    assert_eq!(run(&mut source, MoveCommand::Release(attempt)), Done);
    for _ in 0..2 {
        assert_eq!(summary(&target), before);
        assert!(rows(&source).is_empty() && !source.machine.vectors().contains_key(&partition));
        assert!(source.machine.progress().values().all(|known| known.is_empty()));
        [&mut source, &mut target].into_iter().for_each(Fixture::reopen);
    }
    assert_eq!(source.value(neighbour, "a", NAME), Some(text("stays")));
    assert_eq!(source.machine.read_local(tenant, TABLE, &Select::Key("k0".into())).unwrap_err().kind(), MOVED);
    assert!(matches!(write(&mut target, tenant, "k0", "after it was sent"), Outcome::Written(done) if done.replayed));
    relocate(&mut target, &mut source);
    assert_eq!((summary(&source), source.machine.generation(partition)), (before, 2));
}

#[test]
fn the_target_either_opens_an_attempt_or_aborts_it() {
    for is_open_first in [false, true] {
        let [mut source, mut target] = groups();
        write(&mut source, tenant(), "a", "one");
        let (attempt, export) = begin(&source, &mut target);
        let open = seal(&mut source, &mut target, (attempt, export));
        if is_open_first {
            assert_eq!(run(&mut target, open.clone()), Opened);
        }
        [&mut source, &mut target].into_iter().for_each(Fixture::reopen);
        assert_eq!(source.machine.moving(), BTreeSet::from([partition()]));
        let outcomes = [run(&mut target, MoveCommand::Abort(attempt)), run(&mut target, open)];
        assert_eq!(outcomes, if is_open_first { [Opened, Opened] } else { [Aborted, Refused] });
        run(&mut source, if is_open_first { MoveCommand::Release(attempt) } else { MoveCommand::Unseal(attempt) });
        let (owner, other) = if is_open_first { (&target, &source) } else { (&source, &target) };
        assert_eq!(owner.value(tenant(), "a", NAME), Some(text("one")));
        assert!(!other.machine.owns(partition()) && rows(other).is_empty() && other.machine.moving().is_empty());
    }
}

#[test]
fn commands_of_an_earlier_attempt_change_nothing() {
    let [mut source, mut target] = groups();
    write(&mut source, tenant(), "a", "one");
    let (stale, mut export) = begin(&source, &mut target);
    let piece = source.machine.next_pieces(&mut export).unwrap().remove(0);
    let (attempt, current) = begin(&source, &mut target);
    assert!(source.machine.next_pieces(&mut export).is_err(), "the tap belongs to the new attempt");
    assert_eq!([run(&mut target, piece), run(&mut target, MoveCommand::Abort(stale))], [Refused, Aborted]);
    let open = seal(&mut source, &mut target, (attempt, current));
    for command in [MoveCommand::Seal(stale), MoveCommand::Unseal(stale), MoveCommand::Release(stale)] {
        assert_eq!(run(&mut source, command), Refused);
    }
    assert_eq!(run(&mut target, open), Opened);
    assert_eq!(target.value(tenant(), "a", NAME), Some(text("one")));
}

#[test]
fn a_copy_with_other_records_is_not_opened() {
    let [mut source, mut target] = groups();
    write(&mut source, tenant(), "a", "one");
    let mut batch = Batch::default();
    batch.delete(keys::DATA, keys::record(tenant(), TABLE, "a"));
    source.machine.read_space().write(batch).unwrap();
    let attempt = begin(&source, &mut target);
    let open = seal(&mut source, &mut target, attempt);
    assert_eq!(run(&mut target, open), Differs);
}

#[test]
fn only_a_later_generation_replaces_a_route() {
    let [mut home, other] = groups();
    let partition = partition();
    let first = home.machine.group();
    let second = other.machine.group();
    for (group, generation, now, former) in
        [(second, 1, second, first), (first, 2, first, second), (second, 1, first, second)]
    {
        run(&mut home, MoveCommand::Route { partition, group, generation });
        assert_eq!(home.machine.route(partition), Some(now));
        assert_eq!(home.machine.former_groups(partition), BTreeSet::from([former]));
    }
}

#[test]
fn backups_leave_an_import_out_and_begin_anew_after_a_move() {
    let [mut source, mut target] = groups();
    write(&mut source, tenant(), "a", "one");
    let now = |group: &Fixture| Summary::of(&*group.machine.read_space()).unwrap();
    let restored = |group: &Fixture| {
        let id = group.machine.group();
        let space = empty();
        let origin = Origin::new(HERE.region, 1);
        let mut rebuild = Rebuild::new(id, origin, 4, Arc::clone(&space), log_writer(id)).unwrap();
        dump::full_state(&*group.machine.read_space(), false, |row| rebuild.put_full_state(row)).unwrap();
        rebuild.mark(b"end").unwrap();
        assert_eq!(*rebuild.reached().unwrap(), now(group));
        assert!(rebuild.machine().moving().is_empty());
        let has_record = space.get(keys::DATA, &keys::record(tenant(), TABLE, "a")).unwrap().is_some();
        (owned_in(&*space, id, 4, 2).unwrap().contains(&partition()), has_record)
    };
    let before = [now(&source), now(&target)];
    let (_, mut export) = begin(&source, &mut target);
    send(&source, &mut target, &mut export);
    assert_eq!((now(&target), restored(&target)), (before[1].clone(), (false, false)));
    relocate(&mut source, &mut target);
    assert_eq!([restored(&source), restored(&target)], [(false, false), (true, true)]);
    for (group, before) in [&source, &target].into_iter().zip(&before) {
        assert!(now(group).has_all_of(before));
        let increment = dump::increment(&*group.machine.read_space(), (before, &now(group)), HERE, |_| Ok(()));
        assert_eq!(increment.unwrap_err().kind(), std::io::ErrorKind::NotFound);
    }
}

#[test]
fn a_resumed_move_sends_only_what_differs() {
    let [mut source, mut target] = groups();
    let tenant = tenant();
    let partition = partition();
    for number in 0..100 {
        write(&mut source, tenant, &format!("k{number}"), &"v".repeat(400));
    }
    write(&mut source, tenants().nth(1).unwrap(), "k", "goes");
    let (attempt, mut export) = begin(&source, &mut target);
    while send(&source, &mut target, &mut export) > 0 {}
    source.machine.end_export(attempt);
    write(&mut source, tenant, "k7", "unseen by any tap");
    let mut purge = storage::Batch::default();
    purge.delete_range(keys::IDEMPOTENCY, (tenant.get() + 1).to_be_bytes(), [255]);
    source.machine.read_space().write(purge).unwrap();

    let resume = MoveCommand::Resume { partition, from: attempt.from, generation: 0, epoch: 1 };
    let Begun(attempt) = run(&mut target, resume) else { panic!("the target refuses") };
    let mut export = source.machine.begin_export(attempt).unwrap();
    let mut sent_bytes = 0;
    export.resume();
    while !export.is_scanned() {
        let pieces = match export.to_compare() {
            Some(span) => {
                source.machine.compare(&mut export, target.machine.imported(attempt, &span).unwrap().unwrap())
            }
            None => source.machine.next_pieces(&mut export),
        };
        for piece in pieces.unwrap() {
            sent_bytes += model::codec::encode(&piece).len();
            assert!(matches!(run(&mut target, piece), Imported(_)));
        }
    }
    let open = seal(&mut source, &mut target, (attempt, export));
    assert_eq!((run(&mut target, open), rows(&target)), (Opened, rows(&source)));
    assert!(sent_bytes < 2_000, "{sent_bytes}");
}

#[test]
fn rows_that_are_appended_during_a_move_are_sent_once() {
    let [mut source, mut target] = groups();
    write(&mut source, tenant(), "a", "old");
    let begun = begin(&source, &mut target);
    (0..20).for_each(|number| drop(write(&mut source, tenant(), &format!("k{number}"), &"v".repeat(1_000))));
    let open = seal(&mut source, &mut target, begun);
    assert!(source.machine.exported_bytes().unwrap() < 1_000);
    assert_eq!((run(&mut target, open), rows(&target)), (Opened, rows(&source)));
}

#[test]
fn the_scan_overtakes_inserts_and_a_backlog_delays_writes() {
    use crate::log::evaluate::Prepare;
    let [mut source, mut target] = groups();
    let value = "v".repeat(10_000);
    write(&mut source, tenant(), "y", &value);
    let (_, mut export) = begin(&source, &mut target);
    let ends = (0..40).any(|round| {
        (0..3).for_each(|number| drop(write(&mut source, tenant(), &format!("k{round:02}{number}"), &value)));
        send(&source, &mut target, &mut export);
        export.is_scanned()
    });
    assert!(ends && !source.machine.is_congested());
    (0..30).for_each(|number| drop(write(&mut source, tenant(), &format!("z{number}"), &value)));
    assert!(source.machine.is_congested());
}
