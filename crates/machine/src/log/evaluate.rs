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
use crate::compat::edition;
use crate::data::{Basis, Begun, DataMachine, Step};
use crate::keys;
use crate::log::entry::{EFFECTS_BYTES, EFFECTS_BYTES_MAX, Effects, Entry, WRITTEN};
use crate::view::View;
use bytes::Bytes;
use model::codec::{decode, encode};
use std::collections::BTreeSet;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// The least number of audit log rows that are stored as a chunk. Fewer compress better with their neighbours.
const CHUNK_ROWS_MIN: usize = 16;

/// A log entry that is ready to be proposed.
#[derive(Debug)]
pub struct Prepared {
    /// The encoded entry.
    pub entry: Vec<u8>,
    /// The outcomes of the commands in the entry, if the leader has evaluated them.
    outcomes: Option<Vec<Bytes>>,
}

impl Prepared {
    /// Prepares an entry whose commands every replica executes.
    pub fn commands(entry: &Entry) -> Self {
        Self { entry: entry.encode(), outcomes: None }
    }

    /// Prepares an entry with the effects of evaluated commands.
    pub(crate) fn effects(encoded: Vec<u8>, outcomes: Vec<Bytes>) -> Self {
        Self { entry: encoded, outcomes: Some(outcomes) }
    }

    /// Returns the number of commands in the entry: the first ones of those that were given, and at least one.
    #[cfg(test)]
    pub fn count(&self) -> usize {
        let logged = || Entry::decode(&self.entry).map_or(0, |entry| entry.commands.len());
        self.outcomes.as_ref().map_or_else(logged, Vec::len)
    }

    /// Returns the encoded outcomes, given the result of applying the entry. Returns `None` if the entry changed
    /// nothing, so that the commands have to be evaluated again.
    pub fn outcomes(self, result: &[u8]) -> Option<Vec<Bytes>> {
        match self.outcomes {
            Some(outcomes) => (result == WRITTEN).then_some(outcomes),
            // A result that cannot be decoded has no outcomes; its callers learn that the outcome is unknown.
            None => Some(decode(result).unwrap_or_default()),
        }
    }
}

/// A state machine whose leader prepares log entries.
pub trait Prepare: Send + Sync + 'static {
    /// Prepares commands for the log. `base` is the index of the last applied entry, read before the call.
    fn prepare(&self, base: u64, entry: Entry) -> io::Result<Prepared>;

    /// Returns whether the next entry should wait for the copy of a partition.
    fn is_congested(&self) -> bool {
        false
    }
}

/// The result of one attempt to evaluate an entry. All but `Complete` lead to another attempt.
enum Evaluation {
    Complete(Prepared),
    /// The effects do not fit into one entry from the command with this index on.
    TooLarge(usize),
    /// The command with this index panicked.
    Panicked(usize),
}

impl Prepare for DataMachine {
    fn is_congested(&self) -> bool {
        self.applied.lock().tap.as_ref().is_some_and(|tap| tap.backlog_bytes > tap.backlog_bytes_max)
    }

    fn prepare(&self, base: u64, mut entry: Entry) -> io::Result<Prepared> {
        entry.edition = edition(entry.edition, &*self.space)?;
        let mut panicked = BTreeSet::new();
        loop {
            match self.evaluate(base, &entry, &panicked)? {
                Evaluation::Complete(prepared) => return Ok(prepared),
                // The effects of one command exceed an entry, so the command is logged, and each replica executes it.
                Evaluation::TooLarge(0) => {
                    entry.commands.truncate(1);
                    return Ok(Prepared::commands(&entry));
                }
                Evaluation::TooLarge(at) => entry.commands.truncate(at),
                Evaluation::Panicked(at) => {
                    tracing::error!(group = %self.group, "command panicked during evaluation, and changed nothing");
                    panicked.insert(at);
                }
            }
        }
    }
}

impl DataMachine {
    /// Evaluates commands on the applied state. Those that `panicked` in an earlier attempt are skipped as malformed.
    fn evaluate(&self, base: u64, entry: &Entry, panicked: &BTreeSet<usize>) -> io::Result<Evaluation> {
        let Entry { wall_ms, nonce, edition, .. } = *entry;
        let mut state = self.state.lock();
        self.refresh(&mut state)?;
        // If the evaluation ends early, the state is loaded again.
        state.basis = Basis::Unknown;
        state.log_writer.begin(nonce);
        let mut view = View::new(Arc::clone(&self.space));
        let mut step = Step {
            machine: self,
            state: &mut state,
            view: &mut view,
            wall_ms,
            edition,
            begun: Begun::default(),
            position: None,
            is_awaited: true,
            read_bytes: 0,
        };
        let mut outcomes: Vec<Bytes> = Vec::with_capacity(entry.commands.len());
        for (at, command) in entry.commands.iter().enumerate() {
            let outcome = match decode(command) {
                Ok(command) if !panicked.contains(&at) => {
                    match catch_unwind(AssertUnwindSafe(|| step.execute(command))) {
                        Ok(Err(error)) if error.kind() == io::ErrorKind::FileTooLarge => {
                            return Ok(Evaluation::TooLarge(at));
                        }
                        Ok(outcome) => outcome?,
                        Err(_) => return Ok(Evaluation::Panicked(at)),
                    }
                }
                _ => Outcome::Malformed,
            };
            if step.view.size_bytes() > EFFECTS_BYTES_MAX {
                return Ok(Evaluation::TooLarge(at));
            }
            outcomes.push(encode(&outcome).into());
            if step.view.size_bytes() >= EFFECTS_BYTES {
                break;
            }
        }
        state.save(&mut view);
        view.put(keys::META, keys::META_EDITION, encode(&edition));
        state.basis = Basis::Proposed(nonce);
        let batch = storage::chunks::pack(view.take_batch(), keys::CHUNKED, CHUNK_ROWS_MIN)?;
        let effects = Effects { base, wall_ms, nonce, writes: batch.as_bytes().into() };
        Ok(Evaluation::Complete(Prepared::effects(effects.compress(), outcomes)))
    }
}
