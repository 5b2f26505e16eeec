//! Applying log entries: writing the effects that a leader has evaluated, or executing commands.
//!
//! Every replica executes commands that come from a leader of the first release, and those whose effects are too large
//! for an entry. Small commands can rewrite large records. Therefore pending writes are stored as soon as they are
//! large, even in the middle of an entry, together with the number of commands already applied. After a crash, the
//! remaining commands follow.
//!
//! Invariant: every batch stores the Raft position that it has reached, so a command whose writes are all stored is not
//! executed again after a crash.

use crate::command::Outcome;
use crate::data::{DataMachine, Executor, PartialEntry, WorkingState, WorkingStateStatus};
use crate::defects;
use crate::keys;
use crate::log::entry::{BATCH_BYTES, CommandEntry, EFFECTS_BYTES_MAX, Effects, RESULT_OUTDATED, RESULT_WRITTEN};
use crate::view::{StateView, invalid_data};
use bytes::Bytes;
use consensus::{CommittedCommand, StateMachine};
use model::codec::{decode, encode};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use storage::{Batch, StateStore};

/// The memory reserved for the row with the applied position, in bytes.
const POSITION_BYTES: usize = 256;

impl WorkingState {
    /// Adds the scalars and the state of the audit log writer to the pending writes.
    pub(crate) fn save(&self, view: &mut StateView) {
        view.put(keys::META, keys::META_SCALARS, encode(&self.values.scalars));
        self.log_writer.save(view);
    }
}

impl Executor<'_> {
    /// Writes the pending batch if it is large. The current command must be repeatable: after a crash it is executed
    /// again. During an evaluation, returns an error of the kind `FileTooLarge` instead.
    pub(crate) fn flush_if_large(&mut self) -> io::Result<()> {
        let Some(position) = self.raft_position else {
            let is_large = self.view.size_bytes() > EFFECTS_BYTES_MAX;
            return if is_large { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(()) };
        };
        if self.view.size_bytes() < BATCH_BYTES {
            return Ok(());
        }
        self.state.partial_entry = self.partial_entry;
        self.view.put(keys::META, keys::META_PARTIAL_ENTRY, encode(&self.partial_entry));
        self.view.put(keys::META, keys::META_POSITION, position());
        self.state.save(self.view);
        self.machine.write(self.view.take_batch())
    }
}

impl DataMachine {
    /// Adds the effects of an entry to a batch. Returns [`RESULT_WRITTEN`], or [`RESULT_OUTDATED`] if another entry was applied after
    /// the one on which they were evaluated.
    fn append_effects(
        &self,
        effects: &Effects<'_>,
        index: u64,
        state: &mut WorkingState,
        batch: &mut Batch,
    ) -> io::Result<&'static [u8]> {
        if !effects.is_valid_at(index) && !self.has_defect(defects::BASE_IGNORED) {
            return Ok(RESULT_OUTDATED);
        }
        self.observer.on_entry(self.group, effects.wall_ms);
        // Only the leader that evaluated this entry has its effects in `state` already; others must reload.
        state.status = if state.status == WorkingStateStatus::Proposed(effects.nonce) {
            WorkingStateStatus::Applied
        } else {
            WorkingStateStatus::Stale
        };
        if self.has_defect(defects::EFFECT_LOST) {
            *batch = Batch::default();
        }
        batch.reserve(effects.writes.len() + POSITION_BYTES);
        batch.append(&effects.writes)?;
        Ok(RESULT_WRITTEN)
    }

    /// Executes the commands of an entry and replaces `batch`, which must be empty, by their writes. Returns the
    /// encoded outcomes, or nothing if no caller on this node waits for them.
    fn execute_entry(
        &self,
        committed: &CommittedCommand<'_>,
        position: &dyn Fn() -> Vec<u8>,
        state: &mut WorkingState,
        batch: &mut Batch,
    ) -> io::Result<Bytes> {
        let CommittedCommand { index, is_awaited, .. } = *committed;
        let entry = CommandEntry::decode(committed.command).map_err(invalid_data)?;
        self.refresh(state)?;
        // If execution fails, `state` is ahead of the store and must be reloaded.
        state.status = WorkingStateStatus::Stale;
        state.log_writer.start_replayed_entry(entry.nonce);
        self.observer.on_entry(self.group, entry.wall_ms);
        // `partial_entry` counts the commands of this entry that an early flush stored before a crash; they are
        // skipped.
        let skipped = if state.partial_entry.index == index { state.partial_entry.commands } else { 0 };
        let mut view = StateView::new(Arc::clone(&self.state_store));
        let mut executor = Executor {
            machine: self,
            state,
            view: &mut view,
            wall_ms: entry.wall_ms,
            feature_version: entry.feature_version,
            partial_entry: PartialEntry { index, commands: skipped },
            raft_position: Some(position),
            is_awaited,
            read_bytes: 0,
        };
        let mut outcomes: Vec<Bytes> = Vec::new();
        for command in entry.commands.iter().skip(usize::try_from(skipped).unwrap_or(usize::MAX)) {
            // A command that cannot be decoded changes nothing, which is the same in every replica.
            let outcome = decode(command).map_or(Ok(Outcome::Malformed), |command| executor.execute(command))?;
            if is_awaited {
                outcomes.push(encode(&outcome).into());
            }
            executor.partial_entry.commands += 1;
            executor.flush_if_large()?;
        }
        if executor.state.partial_entry != PartialEntry::default() {
            executor.state.partial_entry = PartialEntry::default();
            executor.view.delete(keys::META, keys::META_PARTIAL_ENTRY);
        }
        state.status = WorkingStateStatus::Applied;
        state.save(&mut view);
        *batch = view.take_batch();
        Ok(if is_awaited { encode(&outcomes).into() } else { Bytes::new() })
    }
}

impl StateMachine for DataMachine {
    fn request_count(&self) -> u64 {
        self.audit_head().0
    }

    /// `position(n)` encodes the Raft position after the first `n` entries; every batch stores one.
    fn apply(&self, commands: &[CommittedCommand<'_>], position: &dyn Fn(usize) -> Vec<u8>) -> io::Result<Vec<Bytes>> {
        let mut state = self.state.lock();
        self.applying_index.store(commands.last().map_or(0, |last| last.index), SeqCst);
        let mut batch = Batch::default();
        let mut results = Vec::with_capacity(commands.len());
        for (committed, applied_count) in commands.iter().zip(0..) {
            let effects = Effects::decode(committed.command)?;
            let is_mark = effects.as_ref() == Some(&Effects::checksum_mark());
            // Flush before commands and marks, which read from the store. Flush large batches too: effects may be far
            // larger than their compressed entries.
            if ((effects.is_none() || is_mark) && !batch.is_empty()) || batch.as_bytes().len() >= BATCH_BYTES {
                batch.put(keys::META, keys::META_POSITION, position(applied_count));
                self.write(std::mem::take(&mut batch))?;
            }
            results.push(match effects {
                Some(_) if is_mark => {
                    self.snapshot_at_mark(committed.index).map(|()| Bytes::from_static(RESULT_OUTDATED))?
                }
                Some(effects) => {
                    Bytes::from_static(self.append_effects(&effects, committed.index, &mut state, &mut batch)?)
                }
                None => self.execute_entry(committed, &|| position(applied_count), &mut state, &mut batch)?,
            });
        }
        batch.put(keys::META, keys::META_POSITION, position(commands.len()));
        self.write(batch)?;
        drop(state);
        self.changed.send_modify(|count| *count += 1);
        Ok(results)
    }

    fn position(&self) -> io::Result<Option<Vec<u8>>> {
        self.state_store.get(keys::META, keys::META_POSITION)
    }

    fn last_change_index(&self) -> Option<u64> {
        Some(self.last_change_index.load(SeqCst)).filter(|index| *index > 0)
    }

    fn state_store(&self) -> Arc<dyn StateStore> {
        Arc::clone(&self.state_store)
    }

    fn reload(&self) -> io::Result<()> {
        let mut state = self.state.lock();
        state.status = WorkingStateStatus::Stale;
        self.last_change_index.store(0, SeqCst);
        self.release_marks(u64::MAX);
        self.load_applied()?;
        drop(state);
        self.lease_assigned.send_modify(|count| *count += 1);
        self.changed.send_modify(|count| *count += 1);
        Ok(())
    }
}
