//! Evaluating commands on the leader.
//!
//! The leader executes commands on its applied state and proposes what they write. The other replicas write it without
//! looking at records, so that a command which fails does so alone and before it is in any log.
//!
//! Invariant: effects are valid only directly after the committed entry on whose state they were evaluated. So a
//! deposed leader, or one that has not applied all of its log yet, does no harm: its entry changes nothing, and the
//! commands are evaluated again. Reads are safe too: a result is returned only once the entry that audits it has taken
//! effect, which proves that nothing was written in between.

use crate::command::Outcome;
use crate::compat::effective_feature_version;
use crate::data::{DataMachine, Executor, PartialEntry, WorkingStateStatus};
use crate::keys;
use crate::log::entry::{CommandEntry, EFFECTS_BYTES_MAX, EFFECTS_BYTES_TARGET, Effects, RESULT_WRITTEN};
use crate::view::StateView;
use bytes::Bytes;
use model::codec::{decode, encode};
use std::collections::BTreeSet;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// The least number of audit log rows that are packed into a chunk. Fewer rows compress better when stored singly
/// beside their neighbours.
const CHUNK_ROWS_MIN: usize = 16;

/// A log entry that is ready to be proposed.
#[derive(Debug)]
pub struct PreparedEntry {
    /// The encoded entry.
    pub entry: Vec<u8>,
    /// The outcomes of the commands in the entry, if the leader has evaluated them.
    outcomes: Option<Vec<Bytes>>,
}

impl PreparedEntry {
    /// Prepares an entry whose commands every replica executes.
    pub fn from_commands(entry: &CommandEntry) -> Self {
        Self { entry: entry.encode(), outcomes: None }
    }

    /// Prepares an entry with the effects of evaluated commands.
    pub(crate) fn from_effects(encoded: Vec<u8>, outcomes: Vec<Bytes>) -> Self {
        Self { entry: encoded, outcomes: Some(outcomes) }
    }

    /// Returns the number of commands in the entry: the first ones of those that were given, and at least one.
    #[cfg(test)]
    pub fn command_count(&self) -> usize {
        let logged = || CommandEntry::decode(&self.entry).map_or(0, |entry| entry.commands.len());
        self.outcomes.as_ref().map_or_else(logged, Vec::len)
    }

    /// Returns the encoded outcomes, given the result of applying the entry. Returns `None` if the entry changed
    /// nothing, so that the commands have to be evaluated again.
    pub fn into_outcomes(self, result: &[u8]) -> Option<Vec<Bytes>> {
        match self.outcomes {
            Some(outcomes) => (result == RESULT_WRITTEN).then_some(outcomes),
            // A result that cannot be decoded has no outcomes; its callers learn that the outcome is unknown.
            None => Some(decode(result).unwrap_or_default()),
        }
    }
}

/// A state machine whose leader prepares log entries.
pub trait PrepareEntry: Send + Sync + 'static {
    /// Prepares commands for the log. `base_index` is the index of the last applied entry, read before the call.
    fn prepare(&self, base_index: u64, entry: CommandEntry) -> io::Result<PreparedEntry>;

    /// Returns whether the next entry should wait for the copy of a partition.
    fn is_congested(&self) -> bool {
        false
    }
}

/// The result of one attempt to evaluate an entry. All but `Complete` lead to another attempt.
enum Evaluation {
    Complete(PreparedEntry),
    /// The effects do not fit into one entry from the command with this index on.
    TooLarge(usize),
    /// The command with this index panicked.
    Panicked(usize),
}

impl PrepareEntry for DataMachine {
    fn is_congested(&self) -> bool {
        self.applied.lock().tap.as_ref().is_some_and(|tap| tap.backlog_bytes > tap.backlog_bytes_max)
    }

    fn prepare(&self, base_index: u64, mut entry: CommandEntry) -> io::Result<PreparedEntry> {
        entry.feature_version = effective_feature_version(entry.feature_version, &*self.state_store)?;
        let mut panicked = BTreeSet::new();
        loop {
            match self.evaluate(base_index, &entry, &panicked)? {
                Evaluation::Complete(prepared) => return Ok(prepared),
                // The effects of one command exceed an entry, so the command is logged, and each replica executes it.
                Evaluation::TooLarge(0) => {
                    entry.commands.truncate(1);
                    return Ok(PreparedEntry::from_commands(&entry));
                }
                Evaluation::TooLarge(index) => entry.commands.truncate(index),
                Evaluation::Panicked(index) => {
                    tracing::error!(group = %self.group, "command panicked during evaluation, and changed nothing");
                    panicked.insert(index);
                }
            }
        }
    }
}

impl DataMachine {
    /// Evaluates commands on the applied state. Those that `panicked` in an earlier attempt are skipped as malformed.
    fn evaluate(&self, base_index: u64, entry: &CommandEntry, panicked: &BTreeSet<usize>) -> io::Result<Evaluation> {
        let CommandEntry { wall_ms, nonce, feature_version, .. } = *entry;
        let mut state = self.state.lock();
        self.refresh(&mut state)?;
        // If the evaluation ends early, the state is loaded again.
        state.status = WorkingStateStatus::Stale;
        state.log_writer.start_entry(nonce);
        let mut view = StateView::new(Arc::clone(&self.state_store));
        let mut executor = Executor {
            machine: self,
            state: &mut state,
            view: &mut view,
            wall_ms,
            feature_version,
            partial_entry: PartialEntry::default(),
            raft_position: None,
            is_awaited: true,
            read_bytes: 0,
        };
        let mut outcomes: Vec<Bytes> = Vec::with_capacity(entry.commands.len());
        for (index, command) in entry.commands.iter().enumerate() {
            let outcome = match decode(command) {
                Ok(command) if !panicked.contains(&index) => {
                    match catch_unwind(AssertUnwindSafe(|| executor.execute(command))) {
                        Ok(Err(error)) if error.kind() == io::ErrorKind::FileTooLarge => {
                            return Ok(Evaluation::TooLarge(index));
                        }
                        Ok(outcome) => outcome?,
                        Err(_) => return Ok(Evaluation::Panicked(index)),
                    }
                }
                _ => Outcome::Malformed,
            };
            if executor.view.size_bytes() > EFFECTS_BYTES_MAX {
                return Ok(Evaluation::TooLarge(index));
            }
            outcomes.push(encode(&outcome).into());
            if executor.view.size_bytes() >= EFFECTS_BYTES_TARGET {
                break;
            }
        }
        state.save(&mut view);
        view.put(keys::META, keys::META_FEATURE_VERSION, encode(&feature_version));
        state.status = WorkingStateStatus::Proposed(nonce);
        let batch = storage::chunks::pack(view.take_batch(), keys::CHUNKED, CHUNK_ROWS_MIN)?;
        let effects = Effects { base_index, wall_ms, nonce, writes: batch.as_bytes().into() };
        Ok(Evaluation::Complete(PreparedEntry::from_effects(effects.encode_compressed(), outcomes)))
    }
}
