//! Tests of snapshots: a region that lacks purged changes ends with the same records as the others.

use super::{COUNT, Fixture, NAME, TABLE, TENANT, text, transact};
use crate::command::remove::PurgeCommand;
use crate::command::{Command, Condition, OperationChange, Outcome};
use crate::defects;
use crate::keys;
use crate::snapshots::{Content, Cursor, Ends, Scope, SnapshotCommand, Transfer, Unsound, adoptable};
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
    let write = |key: String| Command::Transact(transact(TENANT, &key, Condition::Nothing, change.clone()));
    let done = fixture.apply(&keys.into_iter().map(write).collect::<Vec<_>>());
    assert!(done.iter().all(|outcome| matches!(outcome, Outcome::Written(_) | Outcome::Refused(_))), "{done:?}");
}

fn tenant() -> Tenant {
    let allowed_regions = vec![RegionId::new(1), RegionId::new(2)];
    Tenant { id: TENANT, name: "t".into(), allowed_regions, continuity_class: 1, tables: Vec::new() }
}

/// Removes the change log of a region.
fn truncate(fixture: &mut Fixture) {
    let positions = fixture.machine.positions();
    let all = positions.iter().flat_map(|(partition, origins)| {
        origins.iter().map(|(origin, position)| (*partition, *origin, position.sequence))
    });
    fixture.one(Command::Purge(PurgeCommand::Changes(all.collect())));
}

/// Sends a snapshot. Calls `between_chunks` between the chunks. Returns the number of commands that merged them.
fn send(from: &mut Fixture, to: &mut Fixture, mut meanwhile: impl FnMut(&mut Fixture, &mut Fixture)) -> usize {
    let partition = TENANT.partition(4);
    let source = RegionId::new(1);
    let scope = Scope { tenants: BTreeSet::from([TENANT]), ..Scope::default() };
    let mut transfer = Transfer::begin(to.machine.vector(partition));
    let mut joined = 0;
    while let Some(at) = &transfer.next {
        let (mut piece, told, summary) = from.machine.piece(partition, &scope, at).unwrap();
        let next = piece.verify(at, summary).unwrap();
        assert_eq!(next, told);
        if *at == Cursor::default() {
            transfer.positions.clone_from(&piece.positions);
        }
        while let Some(rest) = to.machine.split(&mut piece).unwrap() {
            let piece = std::mem::replace(&mut piece, rest);
            let transfer = transfer.clone();
            to.one(Command::Snapshot(SnapshotCommand::Join { from: source, piece, transfer }));
            joined += 1;
        }
        transfer.next = next;
        to.one(Command::Snapshot(SnapshotCommand::Join { from: source, piece, transfer: transfer.clone() }));
        joined += 1;
        meanwhile(from, to);
    }
    let transfers = to.machine.transfers(partition).unwrap();
    let positions = adoptable(&transfers, &[&tenant()], RegionId::new(2), &to.machine.vector(partition), &Ends::new());
    to.one(Command::Snapshot(SnapshotCommand::Adopt { partition, positions }));
    joined
}

fn exchange(one: &mut Fixture, other: &mut Fixture) {
    let theirs = other.exchange();
    let ours = one.exchange();
    for (fixture, changes) in [(one, theirs), (other, ours)] {
        let done = fixture.one(changes);
        assert!(matches!(done, Outcome::Taken { refused: None, .. }), "{done:?}");
    }
}

fn assert_equal(one: &Fixture, other: &Fixture) {
    assert_eq!(one.machine.digests().unwrap(), other.machine.digests().unwrap());
    assert!(!one.machine.digests().unwrap().is_empty());
}

// Invariant (convergence): A snapshot keeps the newer writes of its receiver.
#[test]
fn a_region_that_lacks_removed_changes_gets_records_of_any_size_and_keeps_its_own() {
    let mut one = Fixture::new(1);
    let mut other = Fixture::new(2);
    let keys = |each| (0..300).step_by(each).map(|number| format!("k{number}"));
    write(&mut one, keys(1), &upsert("first"));
    exchange(&mut one, &mut other);
    write(&mut one, keys(2), &OperationChange::Delete);
    write(&mut other, keys(3), &upsert("second"));
    // Each field is as large as a chunk.
    let fields = (10..20).map(|id| (FieldId::new(id), MergeRule::Lww, text(&"x".repeat(4 << 10))));
    write(&mut one, ["large".to_owned()], &OperationChange::Upsert { set: fields.collect(), increment: Vec::new() });
    truncate(&mut one);
    assert!(matches!(other.one(one.exchange()), Outcome::Taken { applied: 0, .. }));
    let mut number = 0;
    let joined = send(&mut one, &mut other, |one, other| {
        number += 1;
        put(one, &format!("k{number}"), "meanwhile");
        put(other, &format!("k{}", number * 2), "meanwhile there");
    });
    assert!(joined > 12, "{joined}");
    assert!(other.machine.digests().unwrap().is_empty(), "records are ahead of the vector");
    exchange(&mut one, &mut other);
    assert_equal(&one, &other);
    assert_eq!(other.value(TENANT, "k273", NAME), Some(text("second")));
    assert_eq!(other.value(TENANT, "large", FieldId::new(19)), Some(text(&"x".repeat(4 << 10))));
}

/// Returns a change that makes a record as large as four chunks.
fn large() -> OperationChange {
    let fields = (10..14).map(|id| (FieldId::new(id), MergeRule::Lww, text(&"x".repeat(4 << 10))));
    OperationChange::Upsert { set: fields.collect(), increment: Vec::new() }
}

/// Removes what is left of a deleted record.
fn forget(fixture: &mut Fixture, key: &str) {
    let partition = TENANT.partition(4);
    let before = Hlc::from_bits(u64::MAX);
    let stable = fixture.machine.vector(partition);
    let records = vec![keys::record(TENANT, TABLE, key)];
    fixture.one(Command::Purge(PurgeCommand::Deletions { partition, stable, before, records }));
}

#[test]
fn no_record_is_skipped_when_a_large_one_changes_between_its_parts() {
    let changes: [fn(&mut Fixture); 3] = [
        |fixture| write(fixture, ["big".to_owned()], &OperationChange::Delete),
        |fixture| put(fixture, "before it", "new"),
        |fixture| write(fixture, ["before it".to_owned()], &large()),
    ];
    for (change, after_pieces) in
        changes.iter().flat_map(|change| (1..6).map(move |after_pieces| (change, after_pieces)))
    {
        let mut one = Fixture::new(1);
        let mut other = Fixture::new(2);
        write(&mut one, ["big".to_owned()], &large());
        write(&mut one, (0..9).map(|number| format!("k{number}")), &upsert("small"));
        truncate(&mut one);
        let mut pieces = 0;
        send(&mut one, &mut other, |one, _| {
            pieces += 1;
            if pieces == after_pieces {
                change(one);
            }
        });
        exchange(&mut one, &mut other);
        assert_equal(&one, &other);
    }
}

#[test]
fn a_forgotten_deletion_right_before_a_large_record_is_noticed() {
    let mut one = Fixture::new(1);
    let mut other = Fixture::new(2);
    let name = OperationChange::Put(vec![(NAME, MergeRule::Lww, text("gone"))]);
    write(&mut one, ["a".to_owned()], &name);
    exchange(&mut one, &mut other);
    write(&mut one, ["a".to_owned()], &OperationChange::Delete);
    forget(&mut one, "a");
    write(&mut one, ["big".to_owned()], &large());
    truncate(&mut one);
    send(&mut one, &mut other, |_, _| {});
    assert_equal(&one, &other);
}

#[test]
fn a_piece_that_skips_or_lacks_something_is_refused() {
    let mut one = Fixture::new(1);
    one.machine = one.machine.planted(defects::SNAPSHOT_SKIPS.into());
    write(&mut one, ["big".to_owned()], &large());
    write(&mut one, (0..9).map(|number| format!("k{number}")), &upsert("small"));
    let scope = Scope { tenants: BTreeSet::from([TENANT]), ..Scope::default() };
    let piece = |fixture: &Fixture, at: &Cursor| fixture.machine.piece(TENANT.partition(4), &scope, at).unwrap();
    let at_large = piece(&one, &Cursor::default()).1.unwrap();
    let (mut part, inside, summary) = piece(&one, &at_large);
    let inside = inside.unwrap();
    assert_eq!(part.verify(&inside, summary), Err(Unsound::Gap));
    let Content::Records(records) = &mut part.content else { panic!("records come first") };
    records.values_mut().for_each(|record| record.fields.clear());
    assert_eq!(part.verify(&at_large, summary), Err(Unsound::Differs { sent: 1, stored: 1 }));

    write(&mut one, ["big".to_owned()], &OperationChange::Delete);
    let (rest, _, summary) = piece(&one, &inside);
    assert_eq!(rest.verify(&inside, summary), Err(Unsound::Differs { sent: 1, stored: 10 }));
}

#[test]
fn a_conflict_is_listed_once_whether_its_winner_came_before_a_snapshot_or_during_it() {
    for is_before in [true, false] {
        let mut one = Fixture::new(1);
        let mut other = Fixture::new(2);
        put(&mut other, "k", "loser");
        (0..3).for_each(|_| put(&mut one, "earlier", "x"));
        put(&mut one, "k", "winner");
        one.one(other.exchange());
        if is_before {
            other.one(one.exchange());
        }
        send(&mut one, &mut other, |one, other| drop(other.one(one.exchange())));
        let (conflicts, _) = other.machine.conflicts(TENANT, None, 9).unwrap();
        let losers: Vec<_> = conflicts.into_iter().map(|(_, conflict)| conflict.loser.value).collect();
        assert_eq!(losers, [Some(text("loser"))], "before: {is_before}");
    }
}

#[test]
fn a_put_during_a_snapshot_replaces_the_record_in_a_region_that_lacks_the_snapshot() {
    let [mut source, mut writer, mut third] = [1, 2, 3].map(Fixture::new);
    let put_only = |field| OperationChange::Put(vec![(field, MergeRule::Lww, text("x"))]);
    let [second, last] = [7, 8].map(FieldId::new);
    write(&mut source, ["k".to_owned()], &put_only(NAME));
    exchange(&mut source, &mut writer);
    third.one(source.exchange());
    write(&mut source, ["k".to_owned()], &put_only(second));
    let mut is_written = false;
    send(&mut source, &mut writer, |_, writer| {
        if writer.value(TENANT, "k", second).is_some() && !std::mem::replace(&mut is_written, true) {
            write(writer, ["k".to_owned()], &put_only(last));
        }
    });
    third.one(writer.exchange());
    assert_eq!([NAME, last].map(|field| third.value(TENANT, "k", field)), [Some(Value::ABSENT), Some(text("x"))]);
}

#[test]
fn a_request_that_took_effect_elsewhere_is_known_after_a_snapshot() {
    let mut one = Fixture::new(1);
    let mut other = Fixture::new(2);
    let mut add =
        transact(TENANT, "k", Condition::Nothing, OperationChange::Upsert { set: vec![], increment: vec![(COUNT, 5)] });
    add.idempotency = Some(crate::command::Idempotency { key: "a".into(), digest: [1; 32] });
    one.one(Command::Transact(add.clone()));
    truncate(&mut one);
    send(&mut one, &mut other, |_, _| {});
    let Outcome::Written(again) = other.one(Command::Transact(add)) else { panic!("expected a replay") };
    assert!(again.replayed);
    assert_eq!(other.value(TENANT, "k", COUNT), Some(Value::Int(5)));
}

#[test]
fn followers_are_told_that_changes_are_gone() {
    let mut fixture = Fixture::new(1);
    (0..9).for_each(|_| put(&mut fixture, "k", "x"));
    let partition = TENANT.partition(4);
    let seen: VersionVector = [(fixture.machine.vector(partition).iter().next().unwrap().0, 4)].into_iter().collect();
    assert_eq!(fixture.machine.reader(partition).unwrap().changes_beyond(&seen, 99).unwrap().unwrap().0.len(), 5);
    let origin = seen.iter().next().unwrap().0;
    fixture.one(Command::Purge(PurgeCommand::Changes(vec![(partition, origin, 4)])));
    assert_eq!(fixture.machine.reader(partition).unwrap().changes_beyond(&seen, 99).unwrap().unwrap().0.len(), 5);
    fixture.one(Command::Purge(PurgeCommand::Changes(vec![(partition, origin, 5)])));
    assert_eq!(fixture.machine.reader(partition).unwrap().changes_beyond(&seen, 99).unwrap(), None);
    fixture.one(Command::Purge(PurgeCommand::Changes(vec![(partition, origin, 99)])));
    assert_eq!(fixture.machine.reader(partition).unwrap().changes_beyond(&seen, 99).unwrap(), None);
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
    fn regions_are_equal_after_a_snapshot(
        steps in proptest::collection::vec((0..2_usize, 0..12_u8, 0..5_u8), 1..80), at in 0..80_usize,
    ) {
        let mut beds = [Fixture::new(1), Fixture::new(2)];
        let act = |fixture: &mut Fixture, key: u8, what: u8| match what {
            0 => write(fixture, [format!("k{key}")], &OperationChange::Delete),
            1 => write(fixture, [format!("k{key}")], &large()),
            _ => put(fixture, &format!("k{key}"), &format!("{what}")),
        };
        let (before, after) = steps.split_at(at.min(steps.len()));
        before.iter().for_each(|(region, key, what)| act(&mut beds[*region], *key, *what));
        let [one, other] = &mut beds;
        put(one, "k0", "one at least");
        truncate(one);
        let mut after = after.iter();
        send(one, other, |one, other| {
            for (region, key, what) in after.by_ref().take(5) {
                act(if *region == 0 { &mut *one } else { &mut *other }, *key, *what);
            }
        });
        exchange(one, other);
        assert_equal(one, other);
    }
}

#[test]
fn changes_count_as_known_once_each_tenant_is_in_a_snapshot() {
    let region = RegionId::new;
    let position = |sequence| AppliedPosition { sequence, chain: Digest::hash(&[&[sequence as u8]]) };
    let transfer = |positions: &[(u16, u64)], next| Transfer {
        known: VersionVector::new(),
        positions: positions.iter().map(|(of, last)| (Origin::new(region(*of), 0), position(*last))).collect(),
        next,
    };
    let allowed =
        |regions: &[u16]| Tenant { allowed_regions: regions.iter().copied().map(region).collect(), ..tenant() };
    let known = [(Origin::new(region(1), 0), 3)].into_iter().collect();
    let found_with = |transfers: &[(u16, Transfer)], tenants: &[&Tenant], ends: &[(u16, u64)]| -> Vec<(u16, u64)> {
        let end = |last| [(Origin::new(region(1), 0), last)].into_iter().collect();
        let ends = ends.iter().map(|(of, last)| (region(*of), end(*last))).collect();
        let transfers = transfers.iter().map(|(from, transfer)| (region(*from), transfer.clone())).collect();
        let adopted = adoptable(&transfers, tenants, region(1), &known, &ends);
        adopted.into_iter().map(|(origin, position)| (origin.region.get(), position.sequence)).collect()
    };
    let found = |transfers: &[(u16, Transfer)], tenants: &[&Tenant]| found_with(transfers, tenants, &[]);
    let everywhere = allowed(&[1, 2, 3]);
    let pinned = allowed(&[1, 3]);
    let alone = allowed(&[1]);
    let of_second = (2, transfer(&[(1, 9), (2, 8), (3, 7)], None));
    let of_third = (3, transfer(&[(1, 6), (2, 5), (3, 8)], None));
    let begun = (3, transfer(&[(3, 8)], Some(Cursor::default())));
    assert_eq!(found(std::slice::from_ref(&of_second), &[&everywhere, &alone]), [(1, 9), (2, 8), (3, 7)]);
    assert_eq!(found(&[of_second.clone(), begun], &[&everywhere, &pinned]), [(2, 8)], "the pinned tenant is missing");
    let both = [of_second.clone(), of_third];
    let tenants = [&everywhere, &pinned];
    assert_eq!(found(&both, &tenants), [(1, 6), (2, 8), (3, 8)]);
    assert_eq!(
        found_with(&both, &tenants, &[(3, 6)]),
        [(1, 9), (2, 8), (3, 8)],
        "the pinned tenant has no later changes"
    );
    assert_eq!(found_with(&both, &tenants, &[(3, 7)])[0], (1, 6), "the snapshot is older than its region");
    assert_eq!(found_with(&both, &tenants, &[(2, 9)])[0], (1, 6), "no vector of the pinned region");
    assert_eq!(found_with(&both[..1], &tenants, &[(3, 3)]), [(1, 9), (2, 8)], "its last ones came as changes");
    assert_eq!(found(&[of_second], &[]), [(1, 9), (2, 8), (3, 7)], "no tenant limits the positions");
}
