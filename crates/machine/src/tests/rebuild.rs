//! Tests of backups: the rebuilt state equals the one that was backed up, for any writes and replication.

use super::{COUNT, Fixture, NAME, TENANT, cluster, text, transact};
use crate::backups::dump::{self, Summary};
use crate::backups::rebuild::Rebuild;
use crate::command::remove::PurgeCommand;
use crate::command::{Command, Condition, OperationChange};
use crate::draft::AuditDraft;
use crate::keys::{self, KEYSPACES};
use crate::state::log_writer::{AuditLogWriter, first_entry};
use model::codec::{decode, encode};
use model::{GroupId, Hlc, MergeRule, Origin, RegionId};
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use storage::{Batch, Engine as _, Keyspace, MemoryEngine, StateStore};

const HERE: Origin = Origin::new(RegionId::new(1), 0);

#[derive(Clone, Debug)]
enum Step {
    Write(usize, u8, u8),
    Exchange,
    BackUp,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..2_usize, 0..4_u8, any::<u8>()).prop_map(|(region, key, how)| Step::Write(region, key, how)),
        1 => Just(Step::Exchange),
        1 => Just(Step::BackUp),
    ]
}

fn write(fixture: &mut Fixture, key: u8, how: u8) {
    let change = match how % 4 {
        0 => OperationChange::Delete,
        1 => OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, how.into())] },
        _ => {
            OperationChange::Upsert { set: vec![(NAME, MergeRule::Lww, text(&how.to_string()))], increment: Vec::new() }
        }
    };
    fixture.one(Command::Transact(transact(TENANT, &format!("k{key}"), Condition::Nothing, change)));
}

fn rebuild(space: Arc<dyn StateStore>) -> Rebuild {
    let log_writer = AuditLogWriter::new(cluster(), "eu", GroupId::new(0));
    Rebuild::new(GroupId::new(0), Origin::new(RegionId::new(1), 1), 4, space, log_writer).unwrap()
}

fn rows(space: &dyn StateStore, keyspace: Keyspace) -> Vec<(Vec<u8>, Vec<u8>)> {
    space.scan(keyspace, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap()
}

/// A backup: the rows, and the summary that they lead to.
type Backup = (Batch, Summary);

fn back_up(fixture: &Fixture, before: Option<&Summary>) -> Backup {
    let space = fixture.machine.read_space();
    let mut rows = Batch::default();
    let keep = |row: storage::batch::Write<'_>| {
        rows.push(row);
        Ok(())
    };
    let Some(before) = before else {
        let frozen = space.frozen_view().unwrap();
        dump::full_state(&*frozen, false, keep).unwrap();
        return (rows, Summary::of(&*frozen).unwrap());
    };
    let now = fixture.machine.summary(before).unwrap();
    dump::increment(&*space, (before, &now), HERE, keep).unwrap();
    (rows, now)
}

fn restore(backups: &[Backup]) -> Rebuild {
    restore_with_cuts(backups, &[])
}

/// Restores with a checkpoint after every fifth row. Each attempt but the last is cut off after a number of rows.
fn restore_with_cuts(backups: &[Backup], cuts: &[usize]) -> Rebuild {
    let space = MemoryEngine::new().state_store("data", &KEYSPACES).unwrap();
    let attempt = |mut left: usize| {
        let mut rebuild = rebuild(Arc::clone(&space));
        let marked: (usize, usize) = rebuild.marked().unwrap().map_or((0, 0), |mark| decode(&mark).unwrap());
        for (place, (rows, summary)) in backups.iter().enumerate().skip(marked.0) {
            rebuild.begin(HERE, None);
            for (number, row) in rows.writes().enumerate().filter(|(number, _)| (place, *number) >= marked) {
                left = left.checked_sub(1)?;
                if place == 0 { rebuild.put_full_state(row) } else { rebuild.put_increment(row) }.unwrap();
                if number % 5 == 4 {
                    rebuild.mark(&encode(&(place, number + 1))).unwrap();
                }
            }
            rebuild.mark(&encode(&(place + 1, 0_usize))).unwrap();
            assert_eq!(rebuild.reached().unwrap(), summary, "backup {place}");
        }
        Some(rebuild)
    };
    cuts.iter().copied().chain([usize::MAX]).find_map(attempt).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    // Invariant (backups): The state that comes out of backups is the one that was backed up, byte by byte, wherever
    // the restore was interrupted.
    #[test]
    fn the_rebuilt_state_is_the_one_that_was_backed_up(
        steps in proptest::collection::vec(step(), 1..60), cuts in proptest::collection::vec(0..30_usize, 0..8),
    ) {
        let mut beds = [Fixture::new(1), Fixture::new(2)];
        let mut backups: Vec<Backup> = Vec::new();
        for step in steps.into_iter().chain([Step::Exchange, Step::BackUp]) {
            match step {
                Step::Write(region, key, how) => write(&mut beds[region], key, how),
                Step::Exchange => {
                    let changes = beds[1].exchange();
                    beds[0].one(changes);
                }
                Step::BackUp => {
                    let next = back_up(&beds[0], backups.last().map(|(_, summary)| summary));
                    backups.push(next);
                }
            }
        }
        let rebuilt = restore_with_cuts(&backups, &cuts);
        let was = beds[0].machine.read_space();
        let is = rebuilt.machine().read_space();
        for keyspace in [keys::DATA, keys::CHANGE, keys::AUDIT_LEAF, keys::AUDIT_DETAIL, keys::AUDIT_NODE, keys::BUCKET] {
            prop_assert_eq!(rows(&*was, keyspace), rows(&*is, keyspace), "{}", KEYSPACES[usize::from(keyspace.0)]);
        }
        let conflicts = |space| rows(space, keys::CONFLICT).into_iter().map(|(_, row)| row).collect::<BTreeSet<_>>();
        prop_assert_eq!(conflicts(&*was), conflicts(&*is));
    }
}

#[test]
fn a_truncated_audit_log_comes_back_with_its_root() {
    let mut fixture = Fixture::new(1);
    let command = |number: u16| {
        let change = OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, 1)] };
        Command::Transact(transact(TENANT, &format!("k{}", number % 8), Condition::Nothing, change))
    };
    fixture.apply(&(0..600).map(command).collect::<Vec<_>>());
    let draft = AuditDraft::new(audit::Action::AuditTruncate);
    fixture.one(Command::Purge(PurgeCommand::Entries(599, draft)));
    let rebuilt = restore(&[back_up(&fixture, None)]);
    let space = rebuilt.machine().read_space();
    assert_eq!((rows(&*space, keys::AUDIT_LEAF).len(), first_entry(&*space).unwrap()), (601 - 512, 512));
    assert_eq!(rows(&*space, keys::AUDIT_NODE), rows(&*fixture.machine.read_space(), keys::AUDIT_NODE));
}

#[test]
fn later_changes_are_left_out_and_missing_ones_are_noticed() {
    let mut fixture = Fixture::new(1);
    write(&mut fixture, 1, 1);
    let whole = back_up(&fixture, None);
    write(&mut fixture, 1, 5);
    let until = fixture.machine.hlc();
    write(&mut fixture, 1, 0);
    let increment = back_up(&fixture, Some(&whole.1));
    let counted = |rebuilt: &Rebuild| rows(&*rebuilt.machine().read_space(), keys::CHANGE).len();
    let mut rebuilt = restore(std::slice::from_ref(&whole));
    rebuilt.begin(HERE, Some(until));
    increment.0.writes().for_each(|row| rebuilt.put_increment(row).unwrap());
    rebuilt.mark(b"").unwrap();
    assert_ne!(*rebuilt.reached().unwrap(), increment.1);
    assert!(increment.1.has_all_of(&whole.1) && !whole.1.has_all_of(&increment.1));
    assert_eq!((counted(&rebuilt), rebuilt.machine().hlc() <= until.max(Hlc::ZERO)), (2, true));
    // Without the second change, the third one does not continue the chain.
    let mut gap = restore(std::slice::from_ref(&whole));
    let mut changes = 0;
    let done: std::io::Result<()> = increment.0.writes().try_for_each(|row| {
        changes += usize::from(row.0 == keys::CHANGE);
        if row.0 == keys::CHANGE && changes == 1 { Ok(()) } else { gap.put_increment(row) }
    });
    assert!(done.and_then(|()| gap.mark(b"")).is_err());
}
