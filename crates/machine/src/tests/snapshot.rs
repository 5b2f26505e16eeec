//! Tests of snapshots: a region that lacks purged changes ends with the same records as the others.

use super::{COUNT, Fixture, NAME, TABLE, TENANT, new_transaction, text};
use crate::command::remove::PurgeCommand;
use crate::command::{Command, OperationChange, Outcome, WriteCondition};
use crate::defects;
use crate::keys;
use crate::snapshots::{
    ChunkContent, ChunkError, FinalVectors, SnapshotCommand, SnapshotCursor, SnapshotScope, SnapshotTransfer,
    adoptable_positions,
};
use model::{FieldId, Hlc, MergeRule, Origin, RegionId, Tenant, Value, VersionVector};
use proptest::prelude::*;
use replication::{AppliedPosition, Digest};
use std::collections::BTreeSet;

fn upsert(value: &str) -> OperationChange {
    OperationChange::Upsert { set: vec![(NAME, MergeRule::Lww, text(value))], increment: vec![(COUNT, 1)] }
}

fn put(fixture: &mut Fixture, key: &str, value: &str) {
    write(fixture, [key.to_owned()], &upsert(value));
}

/// Makes the same change to some records, in one log entry.
fn write(fixture: &mut Fixture, keys: impl IntoIterator<Item = String>, change: &OperationChange) {
    let write = |key: String| Command::Transact(new_transaction(TENANT, &key, WriteCondition::Always, change.clone()));
    let outcomes = fixture.apply(&keys.into_iter().map(write).collect::<Vec<_>>());
    assert!(
        outcomes.iter().all(|outcome| matches!(outcome, Outcome::Written(_) | Outcome::Refused(_))),
        "{outcomes:?}"
    );
}

fn tenant() -> Tenant {
    let allowed_regions = vec![RegionId::new(1), RegionId::new(2)];
    Tenant { id: TENANT, name: "t".into(), allowed_regions, continuity_class: 1, tables: Vec::new() }
}

/// Removes the change log of a region.
fn truncate_change_log(fixture: &mut Fixture) {
    let positions = fixture.machine.positions();
    let limits = positions.iter().flat_map(|(partition, origins)| {
        origins.iter().map(|(origin, position)| (*partition, *origin, position.sequence))
    });
    fixture.execute(Command::Purge(PurgeCommand::Changes(limits.collect())));
}

/// Sends a snapshot. Calls `between_chunks` between the chunks. Returns the number of commands that merged them.
fn send_snapshot(
    from: &mut Fixture,
    to: &mut Fixture,
    mut between_chunks: impl FnMut(&mut Fixture, &mut Fixture),
) -> usize {
    let partition = TENANT.partition(4);
    let source = RegionId::new(1);
    let scope = SnapshotScope { tenants: BTreeSet::from([TENANT]), ..SnapshotScope::default() };
    let mut transfer = SnapshotTransfer::new(to.machine.vector(partition));
    let mut merge_count = 0;
    while let Some(cursor) = &transfer.next {
        let (mut chunk, source_next, summary) = from.machine.snapshot_chunk(partition, &scope, cursor).unwrap();
        let next = chunk.verify(cursor, summary).unwrap();
        assert_eq!(next, source_next);
        if *cursor == SnapshotCursor::default() {
            transfer.positions.clone_from(&chunk.positions);
        }
        while let Some(rest) = to.machine.split_chunk(&mut chunk).unwrap() {
            let chunk = std::mem::replace(&mut chunk, rest);
            let transfer = transfer.clone();
            to.execute(Command::Snapshot(SnapshotCommand::Merge { from: source, chunk, transfer }));
            merge_count += 1;
        }
        transfer.next = next;
        to.execute(Command::Snapshot(SnapshotCommand::Merge { from: source, chunk, transfer: transfer.clone() }));
        merge_count += 1;
        between_chunks(from, to);
    }
    let transfers = to.machine.transfers(partition).unwrap();
    let positions = adoptable_positions(
        &transfers,
        &[&tenant()],
        RegionId::new(2),
        &to.machine.vector(partition),
        &FinalVectors::new(),
    );
    to.execute(Command::Snapshot(SnapshotCommand::Adopt { partition, positions }));
    merge_count
}

fn sync_regions(a: &mut Fixture, b: &mut Fixture) {
    let changes_of_b = b.replicate_command();
    let changes_of_a = a.replicate_command();
    for (fixture, changes) in [(a, changes_of_b), (b, changes_of_a)] {
        let outcome = fixture.execute(changes);
        assert!(matches!(outcome, Outcome::Applied { refused: None, .. }), "{outcome:?}");
    }
}

fn assert_converged(a: &Fixture, b: &Fixture) {
    assert_eq!(a.machine.digests().unwrap(), b.machine.digests().unwrap());
    assert!(!a.machine.digests().unwrap().is_empty());
}

// Invariant (convergence): A snapshot keeps the newer writes of its receiver.
#[test]
fn snapshot_transfers_all_records_and_keeps_local_writes() {
    let mut eu = Fixture::new(1);
    let mut us = Fixture::new(2);
    let keys = |stride| (0..300).step_by(stride).map(|number| format!("k{number}"));
    write(&mut eu, keys(1), &upsert("first"));
    sync_regions(&mut eu, &mut us);
    write(&mut eu, keys(2), &OperationChange::Delete);
    write(&mut us, keys(3), &upsert("second"));
    // Each field is as large as a chunk.
    let fields = (10..20).map(|id| (FieldId::new(id), MergeRule::Lww, text(&"x".repeat(4 << 10))));
    write(&mut eu, ["large".to_owned()], &OperationChange::Upsert { set: fields.collect(), increment: Vec::new() });
    truncate_change_log(&mut eu);
    assert!(matches!(us.execute(eu.replicate_command()), Outcome::Applied { count: 0, .. }));
    let mut number = 0;
    let merge_count = send_snapshot(&mut eu, &mut us, |eu, us| {
        number += 1;
        put(eu, &format!("k{number}"), "meanwhile");
        put(us, &format!("k{}", number * 2), "meanwhile there");
    });
    assert!(merge_count > 12, "{merge_count}");
    assert!(us.machine.digests().unwrap().is_empty(), "records are ahead of the vector");
    sync_regions(&mut eu, &mut us);
    assert_converged(&eu, &us);
    assert_eq!(us.value(TENANT, "k273", NAME), Some(text("second")));
    assert_eq!(us.value(TENANT, "large", FieldId::new(19)), Some(text(&"x".repeat(4 << 10))));
}

/// Returns a change that makes a record as large as four chunks.
fn large_change() -> OperationChange {
    let fields = (10..14).map(|id| (FieldId::new(id), MergeRule::Lww, text(&"x".repeat(4 << 10))));
    OperationChange::Upsert { set: fields.collect(), increment: Vec::new() }
}

/// Removes what is left of a deleted record.
fn purge_tombstone(fixture: &mut Fixture, key: &str) {
    let partition = TENANT.partition(4);
    let before = Hlc::from_bits(u64::MAX);
    let stable = fixture.machine.vector(partition);
    let records = vec![keys::record(TENANT, TABLE, key)];
    fixture.execute(Command::Purge(PurgeCommand::Tombstones { partition, stable, before, records }));
}

#[test]
fn snapshot_skips_nothing_when_large_record_changes_mid_transfer() {
    let changes: [fn(&mut Fixture); 3] = [
        |fixture| write(fixture, ["big".to_owned()], &OperationChange::Delete),
        |fixture| put(fixture, "before it", "new"),
        |fixture| write(fixture, ["before it".to_owned()], &large_change()),
    ];
    for (change, after_chunks) in
        changes.iter().flat_map(|change| (1..6).map(move |after_chunks| (change, after_chunks)))
    {
        let mut eu = Fixture::new(1);
        let mut us = Fixture::new(2);
        write(&mut eu, ["big".to_owned()], &large_change());
        write(&mut eu, (0..9).map(|number| format!("k{number}")), &upsert("small"));
        truncate_change_log(&mut eu);
        let mut chunk_count = 0;
        send_snapshot(&mut eu, &mut us, |eu, _| {
            chunk_count += 1;
            if chunk_count == after_chunks {
                change(eu);
            }
        });
        sync_regions(&mut eu, &mut us);
        assert_converged(&eu, &us);
    }
}

#[test]
fn snapshot_replicates_deletion_after_tombstone_is_purged() {
    let mut eu = Fixture::new(1);
    let mut us = Fixture::new(2);
    let name = OperationChange::Put(vec![(NAME, MergeRule::Lww, text("gone"))]);
    write(&mut eu, ["a".to_owned()], &name);
    sync_regions(&mut eu, &mut us);
    write(&mut eu, ["a".to_owned()], &OperationChange::Delete);
    purge_tombstone(&mut eu, "a");
    write(&mut eu, ["big".to_owned()], &large_change());
    truncate_change_log(&mut eu);
    send_snapshot(&mut eu, &mut us, |_, _| {});
    assert_converged(&eu, &us);
}

#[test]
fn incomplete_snapshot_chunk_fails_verification() {
    let mut eu = Fixture::new(1);
    eu.machine = eu.machine.with_defect(defects::SNAPSHOT_SKIPS.into());
    write(&mut eu, ["big".to_owned()], &large_change());
    write(&mut eu, (0..9).map(|number| format!("k{number}")), &upsert("small"));
    let scope = SnapshotScope { tenants: BTreeSet::from([TENANT]), ..SnapshotScope::default() };
    let read_chunk = |fixture: &Fixture, cursor: &SnapshotCursor| {
        fixture.machine.snapshot_chunk(TENANT.partition(4), &scope, cursor).unwrap()
    };
    let at_large = read_chunk(&eu, &SnapshotCursor::default()).1.unwrap();
    let (mut partial, inside, summary) = read_chunk(&eu, &at_large);
    let inside = inside.unwrap();
    assert_eq!(partial.verify(&inside, summary), Err(ChunkError::Gap));
    let ChunkContent::Records(records) = &mut partial.content else { panic!("records come first") };
    records.values_mut().for_each(|record| record.fields.clear());
    assert_eq!(partial.verify(&at_large, summary), Err(ChunkError::Mismatch { sent: 1, stored: 1 }));

    write(&mut eu, ["big".to_owned()], &OperationChange::Delete);
    let (rest, _, summary) = read_chunk(&eu, &inside);
    assert_eq!(rest.verify(&inside, summary), Err(ChunkError::Mismatch { sent: 1, stored: 10 }));
}

#[test]
fn snapshot_lists_each_conflict_once() {
    for is_before in [true, false] {
        let mut eu = Fixture::new(1);
        let mut us = Fixture::new(2);
        put(&mut us, "k", "loser");
        (0..3).for_each(|_| put(&mut eu, "earlier", "x"));
        put(&mut eu, "k", "winner");
        eu.execute(us.replicate_command());
        if is_before {
            us.execute(eu.replicate_command());
        }
        send_snapshot(&mut eu, &mut us, |eu, us| drop(us.execute(eu.replicate_command())));
        let (conflicts, _) = us.machine.conflicts(TENANT, None, 9).unwrap();
        let losers: Vec<_> = conflicts.into_iter().map(|(_, conflict)| conflict.loser.value).collect();
        assert_eq!(losers, [Some(text("loser"))], "before: {is_before}");
    }
}

#[test]
fn record_overwrite_during_snapshot_transfer_replicates_correctly() {
    let [mut source, mut writer, mut third] = [1, 2, 3].map(Fixture::new);
    let put_only = |field| OperationChange::Put(vec![(field, MergeRule::Lww, text("x"))]);
    let [second, last] = [7, 8].map(FieldId::new);
    write(&mut source, ["k".to_owned()], &put_only(NAME));
    sync_regions(&mut source, &mut writer);
    third.execute(source.replicate_command());
    write(&mut source, ["k".to_owned()], &put_only(second));
    let mut is_written = false;
    send_snapshot(&mut source, &mut writer, |_, writer| {
        if writer.value(TENANT, "k", second).is_some() && !std::mem::replace(&mut is_written, true) {
            write(writer, ["k".to_owned()], &put_only(last));
        }
    });
    third.execute(writer.replicate_command());
    assert_eq!([NAME, last].map(|field| third.value(TENANT, "k", field)), [Some(Value::ABSENT), Some(text("x"))]);
}

#[test]
fn idempotency_key_is_honoured_in_region_restored_from_snapshot() {
    let mut eu = Fixture::new(1);
    let mut us = Fixture::new(2);
    let mut add = new_transaction(
        TENANT,
        "k",
        WriteCondition::Always,
        OperationChange::Upsert { set: vec![], increment: vec![(COUNT, 5)] },
    );
    add.idempotency = Some(crate::command::IdempotencyToken { key: "a".into(), digest: [1; 32] });
    eu.execute(Command::Transact(add.clone()));
    truncate_change_log(&mut eu);
    send_snapshot(&mut eu, &mut us, |_, _| {});
    let Outcome::Written(retry) = us.execute(Command::Transact(add)) else { panic!("expected a replay") };
    assert!(retry.replayed);
    assert_eq!(us.value(TENANT, "k", COUNT), Some(Value::Int(5)));
}

#[test]
fn change_feed_reports_gap_after_purge() {
    let mut fixture = Fixture::new(1);
    (0..9).for_each(|_| put(&mut fixture, "k", "x"));
    let partition = TENANT.partition(4);
    let seen: VersionVector = [(fixture.machine.vector(partition).iter().next().unwrap().0, 4)].into_iter().collect();
    assert_eq!(fixture.machine.reader(partition).unwrap().unseen_changes(&seen, 99).unwrap().unwrap().0.len(), 5);
    let origin = seen.iter().next().unwrap().0;
    fixture.execute(Command::Purge(PurgeCommand::Changes(vec![(partition, origin, 4)])));
    assert_eq!(fixture.machine.reader(partition).unwrap().unseen_changes(&seen, 99).unwrap().unwrap().0.len(), 5);
    fixture.execute(Command::Purge(PurgeCommand::Changes(vec![(partition, origin, 5)])));
    assert_eq!(fixture.machine.reader(partition).unwrap().unseen_changes(&seen, 99).unwrap(), None);
    fixture.execute(Command::Purge(PurgeCommand::Changes(vec![(partition, origin, 99)])));
    assert_eq!(fixture.machine.reader(partition).unwrap().unseen_changes(&seen, 99).unwrap(), None);
    put(&mut fixture, "k", "y");
    assert_eq!(
        fixture.machine.changes_after(partition, origin, 0, 99).unwrap().len(),
        1,
        "later changes are not removed"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn regions_converge_after_snapshot(
        steps in proptest::collection::vec((0..2_usize, 0..12_u8, 0..5_u8), 1..80), split in 0..80_usize,
    ) {
        let mut regions = [Fixture::new(1), Fixture::new(2)];
        let apply = |fixture: &mut Fixture, key: u8, kind: u8| match kind {
            0 => write(fixture, [format!("k{key}")], &OperationChange::Delete),
            1 => write(fixture, [format!("k{key}")], &large_change()),
            _ => put(fixture, &format!("k{key}"), &format!("{kind}")),
        };
        let (before, after) = steps.split_at(split.min(steps.len()));
        before.iter().for_each(|(region, key, kind)| apply(&mut regions[*region], *key, *kind));
        let [eu, us] = &mut regions;
        put(eu, "k0", "one at least");
        truncate_change_log(eu);
        let mut after = after.iter();
        send_snapshot(eu, us, |eu, us| {
            for (region, key, kind) in after.by_ref().take(5) {
                apply(if *region == 0 { &mut *eu } else { &mut *us }, *key, *kind);
            }
        });
        sync_regions(eu, us);
        assert_converged(eu, us);
    }
}

#[test]
fn replication_skips_ahead_only_after_snapshot_of_every_tenant() {
    let region = RegionId::new;
    let position = |sequence| AppliedPosition { sequence, chain: Digest::hash(&[&[sequence as u8]]) };
    let transfer = |positions: &[(u16, u64)], next| SnapshotTransfer {
        start_vector: VersionVector::new(),
        positions: positions.iter().map(|(id, last)| (Origin::new(region(*id), 0), position(*last))).collect(),
        next,
    };
    let allowed =
        |regions: &[u16]| Tenant { allowed_regions: regions.iter().copied().map(region).collect(), ..tenant() };
    let applied = [(Origin::new(region(1), 0), 3)].into_iter().collect();
    let adopt_with =
        |transfers: &[(u16, SnapshotTransfer)], tenants: &[&Tenant], final_vectors: &[(u16, u64)]| -> Vec<(u16, u64)> {
            let end = |last| [(Origin::new(region(1), 0), last)].into_iter().collect();
            let final_vectors = final_vectors.iter().map(|(id, last)| (region(*id), end(*last))).collect();
            let transfers = transfers.iter().map(|(from, transfer)| (region(*from), transfer.clone())).collect();
            let adopted = adoptable_positions(&transfers, tenants, region(1), &applied, &final_vectors);
            adopted.into_iter().map(|(origin, position)| (origin.region.get(), position.sequence)).collect()
        };
    let adopt = |transfers: &[(u16, SnapshotTransfer)], tenants: &[&Tenant]| adopt_with(transfers, tenants, &[]);
    let everywhere = allowed(&[1, 2, 3]);
    let pinned = allowed(&[1, 3]);
    let local_only = allowed(&[1]);
    let from_second = (2, transfer(&[(1, 9), (2, 8), (3, 7)], None));
    let from_third = (3, transfer(&[(1, 6), (2, 5), (3, 8)], None));
    let unfinished = (3, transfer(&[(3, 8)], Some(SnapshotCursor::default())));
    assert_eq!(adopt(std::slice::from_ref(&from_second), &[&everywhere, &local_only]), [(1, 9), (2, 8), (3, 7)]);
    assert_eq!(
        adopt(&[from_second.clone(), unfinished], &[&everywhere, &pinned]),
        [(2, 8)],
        "the pinned tenant is missing"
    );
    let both = [from_second.clone(), from_third];
    let tenants = [&everywhere, &pinned];
    assert_eq!(adopt(&both, &tenants), [(1, 6), (2, 8), (3, 8)]);
    assert_eq!(
        adopt_with(&both, &tenants, &[(3, 6)]),
        [(1, 9), (2, 8), (3, 8)],
        "the pinned tenant has no later changes"
    );
    assert_eq!(adopt_with(&both, &tenants, &[(3, 7)])[0], (1, 6), "the snapshot is older than its region");
    assert_eq!(adopt_with(&both, &tenants, &[(2, 9)])[0], (1, 6), "no vector of the pinned region");
    assert_eq!(adopt_with(&both[..1], &tenants, &[(3, 3)]), [(1, 9), (2, 8)], "its last ones came as changes");
    assert_eq!(adopt(&[from_second], &[]), [(1, 9), (2, 8), (3, 7)], "no tenant limits the positions");
}
