//! Implements openraft's state machine on the node's [`StateMachine`].
//!
//! Blank entries and membership changes are handled here.
//!
//! Invariant: entries are applied in order without gaps, and the position (last applied entry and last membership) is
//! stored in the same batch as the effects of the commands, so the two always agree.

use crate::machine::{CommittedCommand, StateMachine};
use crate::options::{APPLY_BYTES_MAX, APPLY_ENTRIES_MAX};
use crate::snapshot_content::{SnapshotContent, block_in_place, install_local};
use crate::types::{Entry, LogId, ResultBytes, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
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
pub(crate) struct AppliedPosition {
    pub applied: Option<LogId>,
    pub membership: StoredMembership,
}

impl AppliedPosition {
    pub fn load(machine: &dyn StateMachine) -> io::Result<Self> {
        let Some(bytes) = machine.position()? else { return Ok(Self::default()) };
        codec::decode(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }

    /// Returns the position after the first `commands` commands of `items` and any other entries before the next.
    fn after(&self, items: &[PendingEntry], commands: usize) -> Self {
        let mut position = self.clone();
        let mut remaining = commands;
        for (entry, _) in items {
            match &entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(_) if remaining == 0 => break,
                EntryPayload::Normal(_) => remaining -= 1,
                EntryPayload::Membership(membership) => {
                    position.membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                }
            }
            position.applied = Some(entry.log_id);
        }
        position
    }

    fn snapshot_meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }
}

/// The newest checkpoint with its metadata, shared with the snapshot builder.
type CurrentSnapshot = Arc<Mutex<Option<(SnapshotMeta, Arc<dyn Checkpoint>)>>>;

/// Replaces the current checkpoint. Dropping the old one deletes all files that were compacted since, which can outlast
/// an election timeout, so it happens outside the lock and off the async thread.
fn replace_snapshot(current: &CurrentSnapshot, new: (SnapshotMeta, Arc<dyn Checkpoint>)) {
    let old = current.lock().replace(new);
    block_in_place(|| drop(old));
}

/// Applies committed entries to a machine.
pub(crate) struct MachineAdapter {
    machine: Arc<dyn StateMachine>,
    position: AppliedPosition,
    current_snapshot: CurrentSnapshot,
    applied: watch::Sender<Option<u64>>,
    /// Disables the check for gaps, because openraft's test suite applies entries that no real log contains.
    #[cfg(test)]
    pub allows_gaps: bool,
}

/// An entry with the responder for its result, if a client waits for it.
type PendingEntry = (Entry, Option<ApplyResponder<TypeConfig>>);

/// Entries collected for one call of [`StateMachine::apply`].
#[derive(Default)]
struct PendingBatch {
    items: Vec<PendingEntry>,
    size_bytes: usize,
}

impl MachineAdapter {
    /// Continues from the machine's stored position. The receiver is notified of the applied index.
    pub fn open(machine: Arc<dyn StateMachine>) -> io::Result<(Self, watch::Receiver<Option<u64>>)> {
        let position = AppliedPosition::load(&*machine)?;
        let (applied, receiver) = watch::channel(position.applied.as_ref().map(LogId::index));
        let adapter = Self {
            machine,
            position,
            current_snapshot: CurrentSnapshot::default(),
            applied,
            #[cfg(test)]
            allows_gaps: false,
        };
        Ok((adapter, receiver))
    }

    pub fn applied(&self) -> Option<LogId> {
        self.position.applied
    }

    /// Returns an error unless the entries directly follow the applied one. Skipping an entry would corrupt the state.
    fn check_contiguous(&self, items: &[PendingEntry]) -> io::Result<()> {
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
    fn apply_batch(&mut self, pending: PendingBatch) -> io::Result<()> {
        #[cfg(test)]
        let is_lenient = self.allows_gaps;
        #[cfg(not(test))]
        let is_lenient = false;
        if !is_lenient {
            self.check_contiguous(&pending.items)?;
        }
        let commands = pending.items.iter().filter_map(|(entry, responder)| match &entry.payload {
            EntryPayload::Normal(command) => Some(CommittedCommand {
                index: entry.log_id.index(),
                command: &command.0,
                is_awaited: responder.is_some(),
            }),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        });
        let commands: Vec<CommittedCommand<'_>> = commands.collect();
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
                EntryPayload::Normal(_) => ResultBytes(results.next().expect("one result per command")),
                EntryPayload::Blank | EntryPayload::Membership(_) => ResultBytes::default(),
            };
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    /// Creates a durable, frozen copy of the current state.
    fn take_checkpoint(&self) -> io::Result<(SnapshotMeta, Arc<dyn Checkpoint>)> {
        let state_store = self.machine.state_store();
        let checkpoint = block_in_place(|| {
            state_store.flush()?;
            state_store.checkpoint()
        })?;
        Ok((self.position.snapshot_meta(), checkpoint))
    }
}

impl RaftStateMachine<TypeConfig> for MachineAdapter {
    type SnapshotData = SnapshotContent;
    type SnapshotBuilder = CheckpointBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.position.applied, self.position.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut pending = PendingBatch::default();
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            if let EntryPayload::Normal(command) = &entry.payload {
                pending.size_bytes += command.0.len();
            }
            pending.items.push((entry, responder));
            if pending.items.len() >= APPLY_ENTRIES_MAX || pending.size_bytes >= APPLY_BYTES_MAX {
                self.apply_batch(std::mem::take(&mut pending))?;
            }
        }
        if pending.items.is_empty() { Ok(()) } else { self.apply_batch(pending) }
    }

    async fn get_snapshot_builder(&mut self) -> CheckpointBuilder {
        // The checkpoint is taken here, between two applies, so that it matches its position exactly.
        CheckpointBuilder {
            checkpoint: Some(self.take_checkpoint()),
            current_snapshot: Arc::clone(&self.current_snapshot),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, content: SnapshotContent) -> io::Result<()> {
        let state_store = self.machine.state_store();
        block_in_place(|| match content {
            SnapshotContent::Received { installer, files } => installer.finish(&files),
            SnapshotContent::Local(checkpoint) => install_local(&*checkpoint, state_store.start_install()?),
        })?;
        self.machine.reload()?;
        self.position = AppliedPosition::load(&*self.machine)?;
        if self.position.snapshot_meta() != *meta {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "snapshot does not match its metadata"));
        }
        let checkpoint_with_meta = self.take_checkpoint()?;
        replace_snapshot(&self.current_snapshot, checkpoint_with_meta);
        self.applied.send_replace(self.position.applied.as_ref().map(LogId::index));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let current = self.current_snapshot.lock().clone();
        Ok(current.map(|(meta, checkpoint)| Snapshot { meta, snapshot: SnapshotContent::Local(checkpoint) }))
    }
}

/// openraft's snapshot builder. It only hands out the checkpoint that was taken when it was created.
pub(crate) struct CheckpointBuilder {
    checkpoint: Option<io::Result<(SnapshotMeta, Arc<dyn Checkpoint>)>>,
    current_snapshot: CurrentSnapshot,
}

impl RaftSnapshotBuilder<TypeConfig> for CheckpointBuilder {
    type SnapshotData = SnapshotContent;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let checkpoint_with_meta =
            self.checkpoint.take().unwrap_or_else(|| Err(io::Error::other("snapshot builder was used twice")));
        let (meta, checkpoint) = checkpoint_with_meta?;
        replace_snapshot(&self.current_snapshot, (meta.clone(), Arc::clone(&checkpoint)));
        Ok(Snapshot { meta, snapshot: SnapshotContent::Local(checkpoint) })
    }
}

pub(crate) type Raft = openraft::Raft<TypeConfig, crate::state_machine::MachineAdapter>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::CommandBytes;
    use openraft::impls::EmptyNode;
    use openraft::{Membership, Vote};
    use std::collections::{BTreeMap, BTreeSet};

    fn membership() -> Membership<u64, EmptyNode> {
        let nodes: BTreeMap<u64, EmptyNode> = [(1, EmptyNode {}), (2, EmptyNode {})].into();
        Membership::new(vec![BTreeSet::from([1])], nodes).expect("the voter is among the nodes")
    }

    #[tokio::test]
    async fn state_machine_rejects_skipped_or_repeated_log_entries() {
        let engine = storage::MemoryEngine::auto_sync();
        let journal = crate::test_machine::Journal::open(&engine);
        let (mut adapter, _) = MachineAdapter::open(journal.clone()).expect("an empty store opens");
        let apply = async |adapter: &mut MachineAdapter, indices: &[u64]| {
            let entry = |index: &u64| {
                let payload = EntryPayload::Normal(CommandBytes(vec![*index as u8].into()));
                Ok((Entry { log_id: LogId::new_term_index(1, *index), payload }, None))
            };
            adapter.apply(futures::stream::iter(indices.iter().map(entry))).await
        };
        apply(&mut adapter, &[0, 1, 2]).await.expect("entries that follow each other are applied");
        assert!(apply(&mut adapter, &[4]).await.is_err(), "an entry was left out");
        assert!(apply(&mut adapter, &[3, 5]).await.is_err(), "an entry was left out");
        assert!(apply(&mut adapter, &[2]).await.is_err(), "an entry came twice");
        assert_eq!(journal.commands().len(), 3);
        apply(&mut adapter, &[3, 4]).await.expect("contiguous entries are applied");
        assert_eq!(adapter.applied().map(|applied| applied.index()), Some(4));
    }

    /// Stored data must stay readable, so these encodings must never change.
    #[test]
    fn stored_raft_types_keep_their_byte_encoding() {
        fn check<T: Serialize>(value: &T, expected: &str) {
            let hex: String = codec::encode(value).iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(hex, expected);
        }
        let log_id = LogId::new_term_index(3, 300);
        check(&Vote::<openraft::alias::LeaderIdOf<TypeConfig>>::new(7, 2), "0107010200");
        check(&log_id, "0103ac02");
        check(&Entry { log_id, payload: EntryPayload::Blank }, "0103ac0200");
        check(&Entry { log_id, payload: EntryPayload::Normal(CommandBytes("ab".into())) }, "0103ac0201026162");
        check(&Entry { log_id, payload: EntryPayload::Membership(membership()) }, "0103ac0202010101020102");
        check(
            &AppliedPosition { applied: Some(log_id), membership: StoredMembership::new(Some(log_id), membership()) },
            "010103ac020103ac02010101020102",
        );
    }
}
