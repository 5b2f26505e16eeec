//! Implements openraft's state machine on the node's [`Machine`].
//!
//! Blank entries and membership changes are handled here.
//!
//! Invariant: entries are applied in order without gaps, and the position (last applied entry and last membership) is
//! stored in the same batch as the effects of the commands, so the two always agree.

use crate::machine::{Committed, Machine};
use crate::options::{APPLY_BYTES_MAX, APPLY_ENTRIES_MAX};
use crate::shipment::{Shipment, blocking, copy};
use crate::types::{Entry, LogId, Reply, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use futures::{Stream, StreamExt};
use model::codec;
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use storage::Checkpoint;
use tokio::sync::watch;

/// The applied position, which the machine stores with every batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    pub applied: Option<LogId>,
    pub membership: StoredMembership,
}

impl Position {
    pub fn load(machine: &dyn Machine) -> io::Result<Self> {
        let Some(bytes) = machine.position()? else { return Ok(Self::default()) };
        codec::decode(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }

    /// Returns the position after the first `commands` commands of `items` and any other entries before the next.
    fn after(&self, items: &[Item], commands: usize) -> Self {
        let mut position = self.clone();
        let mut left = commands;
        for (entry, _) in items {
            match &entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(_) if left == 0 => break,
                EntryPayload::Normal(_) => left -= 1,
                EntryPayload::Membership(membership) => {
                    position.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                }
            }
            position.applied = Some(entry.log_id);
        }
        position
    }

    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }
}

/// The newest checkpoint with its metadata, shared with the snapshot builder.
type Current = Arc<Mutex<Option<(SnapshotMeta, Arc<dyn Checkpoint>)>>>;

/// Replaces the current checkpoint. Dropping the old one deletes all files that were compacted since, which can outlast
/// an election timeout, so it happens outside the lock and off the async thread.
fn replace(current: &Current, new: (SnapshotMeta, Arc<dyn Checkpoint>)) {
    let old = current.lock().replace(new);
    blocking(|| drop(old));
}

/// Applies committed entries to a machine.
pub(crate) struct StateMachine {
    machine: Arc<dyn Machine>,
    position: Position,
    current: Current,
    applied: watch::Sender<Option<u64>>,
    /// Disables the check for gaps, because openraft's test suite applies entries that no real log contains.
    #[cfg(test)]
    pub is_lenient: bool,
}

/// An entry with the responder for its result, if a client waits for it.
type Item = (Entry, Option<ApplyResponder<TypeConfig>>);

/// Entries collected for one call of [`Machine::apply`].
#[derive(Default)]
struct Pending {
    items: Vec<Item>,
    size_bytes: usize,
}

impl StateMachine {
    /// Continues from the machine's stored position. The receiver is notified of the applied index.
    pub fn open(machine: Arc<dyn Machine>) -> io::Result<(Self, watch::Receiver<Option<u64>>)> {
        let position = Position::load(&*machine)?;
        let (applied, receiver) = watch::channel(position.applied.as_ref().map(LogId::index));
        let state = Self {
            machine,
            position,
            current: Current::default(),
            applied,
            #[cfg(test)]
            is_lenient: false,
        };
        Ok((state, receiver))
    }

    pub fn applied(&self) -> Option<LogId> {
        self.position.applied
    }

    /// Returns an error unless the entries directly follow the applied one. Skipping an entry would corrupt the state.
    fn check_follows(&self, items: &[Item]) -> io::Result<()> {
        let first = self.position.applied.as_ref().map_or(0, |applied| applied.index() + 1);
        for ((entry, _), next) in items.iter().zip(first..) {
            let index = entry.log_id.index();
            if index != next {
                let detail = format!("cannot apply entry {index}: expected {next}");
                return Err(io::Error::new(io::ErrorKind::InvalidData, detail));
            }
        }
        Ok(())
    }

    /// Applies the pending entries, then sends the results.
    fn flush(&mut self, pending: Pending) -> io::Result<()> {
        #[cfg(test)]
        let is_lenient = self.is_lenient;
        #[cfg(not(test))]
        let is_lenient = false;
        if !is_lenient {
            self.check_follows(&pending.items)?;
        }
        let commands = pending.items.iter().filter_map(|(entry, responder)| match &entry.payload {
            EntryPayload::Normal(command) => {
                Some(Committed { index: entry.log_id.index(), command: &command.0, is_awaited: responder.is_some() })
            }
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        });
        let commands: Vec<Committed<'_>> = commands.collect();
        let position = |count| codec::encode(&self.position.after(&pending.items, count));
        let results = self.machine.apply(&commands, &position)?;
        assert_eq!(results.len(), commands.len(), "the machine must return one result per command");
        self.position = self.position.after(&pending.items, commands.len());
        let last_id = pending.items.last().map(|(entry, _)| entry.log_id);
        assert_eq!(self.position.applied, last_id, "the position must cover the whole batch");
        // Sent before the results, so that their receivers find the applied index at their entry or after it.
        self.applied.send_replace(self.position.applied.as_ref().map(LogId::index));
        let mut results = results.into_iter();
        for (entry, responder) in pending.items {
            let reply = match entry.payload {
                EntryPayload::Normal(_) => Reply(results.next().expect("one result per command")),
                EntryPayload::Blank | EntryPayload::Membership(_) => Reply::default(),
            };
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    /// Creates a durable, frozen copy of the current state.
    fn freeze(&self) -> io::Result<(SnapshotMeta, Arc<dyn Checkpoint>)> {
        let space = self.machine.space();
        let checkpoint = blocking(|| {
            space.flush()?;
            space.checkpoint()
        })?;
        Ok((self.position.meta(), checkpoint))
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Shipment;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.position.applied, self.position.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut pending = Pending::default();
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            if let EntryPayload::Normal(command) = &entry.payload {
                pending.size_bytes += command.0.len();
            }
            pending.items.push((entry, responder));
            if pending.items.len() >= APPLY_ENTRIES_MAX || pending.size_bytes >= APPLY_BYTES_MAX {
                self.flush(std::mem::take(&mut pending))?;
            }
        }
        if pending.items.is_empty() { Ok(()) } else { self.flush(pending) }
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        // The checkpoint is taken here, between two applies, so that it matches its position exactly.
        Builder { frozen: Some(self.freeze()), current: Arc::clone(&self.current) }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, shipment: Shipment) -> io::Result<()> {
        let space = self.machine.space();
        blocking(|| match shipment {
            Shipment::Received { install, files } => install.finish(&files),
            Shipment::Local(checkpoint) => copy(&*checkpoint, space.start_install()?),
        })?;
        self.machine.reloaded()?;
        self.position = Position::load(&*self.machine)?;
        if self.position.meta() != *meta {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "snapshot does not match its metadata"));
        }
        let frozen = self.freeze()?;
        replace(&self.current, frozen);
        self.applied.send_replace(self.position.applied.as_ref().map(LogId::index));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let current = self.current.lock().clone();
        Ok(current.map(|(meta, checkpoint)| Snapshot { meta, snapshot: Shipment::Local(checkpoint) }))
    }
}

/// openraft's snapshot builder. It only hands out the checkpoint that was taken when it was created.
pub(crate) struct Builder {
    frozen: Option<io::Result<(SnapshotMeta, Arc<dyn Checkpoint>)>>,
    current: Current,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = Shipment;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let frozen = self.frozen.take().unwrap_or_else(|| Err(io::Error::other("snapshot builder was used twice")));
        let (meta, checkpoint) = frozen?;
        replace(&self.current, (meta.clone(), Arc::clone(&checkpoint)));
        Ok(Snapshot { meta, snapshot: Shipment::Local(checkpoint) })
    }
}

pub(crate) type Raft = openraft::Raft<TypeConfig, crate::state::StateMachine>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Command;
    use openraft::impls::EmptyNode;
    use openraft::{Membership, Vote};
    use std::collections::{BTreeMap, BTreeSet};

    fn membership() -> Membership<u64, EmptyNode> {
        let nodes: BTreeMap<u64, EmptyNode> = [(1, EmptyNode {}), (2, EmptyNode {})].into();
        Membership::new(vec![BTreeSet::from([1])], nodes).expect("the voter is among the nodes")
    }

    #[tokio::test]
    async fn an_entry_that_does_not_follow_what_is_applied_stops_the_group() {
        let engine = storage::MemoryEngine::auto_sync();
        let journal = crate::test_machine::Journal::open(&engine);
        let (mut state, _) = StateMachine::open(journal.clone()).expect("an empty store opens");
        let apply = async |state: &mut StateMachine, indices: &[u64]| {
            let entry = |index: &u64| {
                let payload = EntryPayload::Normal(Command(vec![*index as u8].into()));
                Ok((Entry { log_id: LogId::new_term_index(1, *index), payload }, None))
            };
            state.apply(futures::stream::iter(indices.iter().map(entry))).await
        };
        apply(&mut state, &[0, 1, 2]).await.expect("entries that follow each other are applied");
        assert!(apply(&mut state, &[4]).await.is_err(), "an entry was left out");
        assert!(apply(&mut state, &[3, 5]).await.is_err(), "an entry was left out");
        assert!(apply(&mut state, &[2]).await.is_err(), "an entry came twice");
        assert_eq!(journal.commands().len(), 3);
        apply(&mut state, &[3, 4]).await.expect("contiguous entries are applied");
        assert_eq!(state.applied().map(|applied| applied.index()), Some(4));
    }

    /// Stored data must stay readable, so these encodings must never change.
    #[test]
    fn stored_bytes_are_golden() {
        fn check<T: Serialize>(value: &T, expect: &str) {
            let hex: String = codec::encode(value).iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(hex, expect);
        }
        let log_id = LogId::new_term_index(3, 300);
        check(&Vote::<openraft::alias::LeaderIdOf<TypeConfig>>::new(7, 2), "0107010200");
        check(&log_id, "0103ac02");
        check(&Entry { log_id, payload: EntryPayload::Blank }, "0103ac0200");
        check(&Entry { log_id, payload: EntryPayload::Normal(Command("ab".into())) }, "0103ac0201026162");
        check(&Entry { log_id, payload: EntryPayload::Membership(membership()) }, "0103ac0202010101020102");
        check(
            &Position { applied: Some(log_id), membership: StoredMembership::new(Some(log_id), membership()) },
            "010103ac020103ac02010101020102",
        );
    }
}
