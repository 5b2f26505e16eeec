//! Tests of backups: the rebuilt state equals the one that was backed up, for any writes and replication.

use super::{COUNT, Fixture, NAME, TENANT, cluster, new_transaction, text};
use crate::backups::dump::{self, StateSummary};
use crate::backups::rebuild::GroupRebuilder;
use crate::command::remove::PurgeCommand;
use crate::command::{Command, OperationChange, WriteCondition};
use crate::draft::AuditDraft;
use crate::keys::{self, KEYSPACES};
use crate::state::log_writer::{AuditLogWriter, first_audit_entry};
use model::codec::{decode, encode};
use model::{GroupId, Hlc, MergeRule, Origin, RegionId};
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use storage::{Batch, Engine as _, Keyspace, MemoryEngine, StateStore};

const LOCAL_ORIGIN: Origin = Origin::new(RegionId::new(1), 0);

#[derive(Clone, Debug)]
enum BackupStep {
    Write(usize, u8, u8),
    Exchange,
    BackUp,
}

fn any_step() -> impl Strategy<Value = BackupStep> {
    prop_oneof![
        4 => (0..2_usize, 0..4_u8, any::<u8>()).prop_map(|(region, key, kind)| BackupStep::Write(region, key, kind)),
        1 => Just(BackupStep::Exchange),
        1 => Just(BackupStep::BackUp),
    ]
}

fn write(fixture: &mut Fixture, key: u8, kind: u8) {
    let change = match kind % 4 {
        0 => OperationChange::Delete,
        1 => OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, kind.into())] },
        _ => OperationChange::Upsert {
            set: vec![(NAME, MergeRule::Lww, text(&kind.to_string()))],
            increment: Vec::new(),
        },
    };
    fixture.execute(Command::Transact(new_transaction(TENANT, &format!("k{key}"), WriteCondition::Always, change)));
}

fn new_rebuilder(state_store: Arc<dyn StateStore>) -> GroupRebuilder {
    let log_writer = AuditLogWriter::new(cluster(), "eu", GroupId::new(0));
    GroupRebuilder::new(GroupId::new(0), Origin::new(RegionId::new(1), 1), 4, state_store, log_writer).unwrap()
}

fn rows(state_store: &dyn StateStore, keyspace: Keyspace) -> Vec<(Vec<u8>, Vec<u8>)> {
    state_store.scan(keyspace, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap()
}

/// A backup: the rows, and the summary that they lead to.
type TestBackup = (Batch, StateSummary);

fn back_up(fixture: &Fixture, previous: Option<&StateSummary>) -> TestBackup {
    let state_store = fixture.machine.read_store();
    let mut rows = Batch::default();
    let collect = |row: storage::batch::Write<'_>| {
        rows.push(row);
        Ok(())
    };
    let Some(previous) = previous else {
        let snapshot = state_store.frozen_view().unwrap();
        dump::emit_full_backup(&*snapshot, false, collect).unwrap();
        return (rows, StateSummary::from_snapshot(&*snapshot).unwrap());
    };
    let current = fixture.machine.summary(previous).unwrap();
    dump::emit_increment(&*state_store, (previous, &current), LOCAL_ORIGIN, collect).unwrap();
    (rows, current)
}

fn restore(backups: &[TestBackup]) -> GroupRebuilder {
    restore_with_interruptions(backups, &[])
}

/// Restores with a checkpoint after every fifth row. Each attempt but the last is cut off after a number of rows.
fn restore_with_interruptions(backups: &[TestBackup], interruptions: &[usize]) -> GroupRebuilder {
    let state_store = MemoryEngine::new().state_store("data", &KEYSPACES).unwrap();
    let attempt = |mut rows_left: usize| {
        let mut rebuilder = new_rebuilder(Arc::clone(&state_store));
        let resume_at: (usize, usize) =
            rebuilder.last_checkpoint().unwrap().map_or((0, 0), |checkpoint| decode(&checkpoint).unwrap());
        for (backup_index, (rows, summary)) in backups.iter().enumerate().skip(resume_at.0) {
            rebuilder.start_increment(LOCAL_ORIGIN, None);
            for (number, row) in rows.writes().enumerate().filter(|(number, _)| (backup_index, *number) >= resume_at) {
                rows_left = rows_left.checked_sub(1)?;
                if backup_index == 0 { rebuilder.put_full_backup_row(row) } else { rebuilder.put_increment_row(row) }
                    .unwrap();
                if number % 5 == 4 {
                    rebuilder.checkpoint(&encode(&(backup_index, number + 1))).unwrap();
                }
            }
            rebuilder.checkpoint(&encode(&(backup_index + 1, 0_usize))).unwrap();
            assert_eq!(rebuilder.summary().unwrap(), summary, "backup {backup_index}");
        }
        Some(rebuilder)
    };
    interruptions.iter().copied().chain([usize::MAX]).find_map(attempt).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    // Invariant (backups): The state that comes out of backups is the one that was backed up, byte by byte, wherever
    // the restore was interrupted.
    #[test]
    fn rebuilt_state_equals_backed_up_state(
        steps in proptest::collection::vec(any_step(), 1..60), interruptions in proptest::collection::vec(0..30_usize, 0..8),
    ) {
        let mut regions = [Fixture::new(1), Fixture::new(2)];
        let mut backups: Vec<TestBackup> = Vec::new();
        for step in steps.into_iter().chain([BackupStep::Exchange, BackupStep::BackUp]) {
            match step {
                BackupStep::Write(region, key, kind) => write(&mut regions[region], key, kind),
                BackupStep::Exchange => {
                    let changes = regions[1].replicate_command();
                    regions[0].execute(changes);
                }
                BackupStep::BackUp => {
                    let next = back_up(&regions[0], backups.last().map(|(_, summary)| summary));
                    backups.push(next);
                }
            }
        }
        let rebuilt = restore_with_interruptions(&backups, &interruptions);
        let original = regions[0].machine.read_store();
        let restored = rebuilt.machine().read_store();
        for keyspace in [keys::DATA, keys::CHANGE, keys::AUDIT_LEAF, keys::AUDIT_DETAIL, keys::AUDIT_NODE, keys::BUCKET] {
            prop_assert_eq!(rows(&*original, keyspace), rows(&*restored, keyspace), "{}", KEYSPACES[usize::from(keyspace.0)]);
        }
        let conflicts = |state_store| rows(state_store, keys::CONFLICT).into_iter().map(|(_, row)| row).collect::<BTreeSet<_>>();
        prop_assert_eq!(conflicts(&*original), conflicts(&*restored));
    }
}

#[test]
fn restore_of_truncated_audit_log_preserves_merkle_tree() {
    let mut fixture = Fixture::new(1);
    let command = |number: u16| {
        let change = OperationChange::Upsert { set: Vec::new(), increment: vec![(COUNT, 1)] };
        Command::Transact(new_transaction(TENANT, &format!("k{}", number % 8), WriteCondition::Always, change))
    };
    fixture.apply(&(0..600).map(command).collect::<Vec<_>>());
    let draft = AuditDraft::new(audit::Action::AuditTruncate);
    fixture.execute(Command::Purge(PurgeCommand::AuditEntries(599, draft)));
    let rebuilt = restore(&[back_up(&fixture, None)]);
    let state_store = rebuilt.machine().read_store();
    assert_eq!(
        (rows(&*state_store, keys::AUDIT_LEAF).len(), first_audit_entry(&*state_store).unwrap()),
        (601 - 512, 512)
    );
    assert_eq!(rows(&*state_store, keys::AUDIT_NODE), rows(&*fixture.machine.read_store(), keys::AUDIT_NODE));
}

#[test]
fn rebuild_stops_at_target_time_and_detects_gaps() {
    let mut fixture = Fixture::new(1);
    write(&mut fixture, 1, 1);
    let full = back_up(&fixture, None);
    write(&mut fixture, 1, 5);
    let until = fixture.machine.hlc();
    write(&mut fixture, 1, 0);
    let increment = back_up(&fixture, Some(&full.1));
    let change_count = |rebuilt: &GroupRebuilder| rows(&*rebuilt.machine().read_store(), keys::CHANGE).len();
    let mut rebuilt = restore(std::slice::from_ref(&full));
    rebuilt.start_increment(LOCAL_ORIGIN, Some(until));
    increment.0.writes().for_each(|row| rebuilt.put_increment_row(row).unwrap());
    rebuilt.checkpoint(b"").unwrap();
    assert_ne!(*rebuilt.summary().unwrap(), increment.1);
    assert!(increment.1.covers(&full.1) && !full.1.covers(&increment.1));
    assert_eq!((change_count(&rebuilt), rebuilt.machine().hlc() <= until.max(Hlc::ZERO)), (2, true));
    // Without the second change, the third one does not continue the chain.
    let mut gap = restore(std::slice::from_ref(&full));
    let mut changes = 0;
    let result: std::io::Result<()> = increment.0.writes().try_for_each(|row| {
        changes += usize::from(row.0 == keys::CHANGE);
        if row.0 == keys::CHANGE && changes == 1 { Ok(()) } else { gap.put_increment_row(row) }
    });
    assert!(result.and_then(|()| gap.checkpoint(b"")).is_err());
}
