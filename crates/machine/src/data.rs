//! The state machine of a data group: transactions, reads, changes of other regions, and audit log entries.
//!
//! Invariant: all effects of a transaction are in one atomic batch: records, change log entry, position, idempotency
//! row, convergence hashes, audit log entry and applied log index. Nothing here reads a clock or the control plane, so
//! all replicas reach the same result from the same entry.
//!
//! Start at `Executor::execute`, which dispatches each command; other modules add their methods to `Executor`.

use crate::command::snapshot::ChunkSizes;
use crate::command::write::WriteConstraints;
use crate::command::{Command, Outcome, TransactionRefusal};
use crate::compat::{FeatureVersion, replay, since};
use crate::draft::AuditDraft;
use crate::keys;
use crate::state::log_writer::AuditLogWriter;
use crate::state::ownership::OwnershipTable;
use crate::state::recent::RecentEvents;
use crate::state::table_state::{TableFences, TableState};
use crate::state::values::{AppliedState, GroupValues, RegionProgress, VectorsByPartition};
use crate::view::{StateView, decode_row};
use arc_swap::ArcSwap;
use model::codec::encode;
use model::{
    Defect, GroupId, Hlc, Origin, PartitionId, PlantedDefect, Record, Stamp, TableId, TenantId, VersionVector,
};
use parking_lot::Mutex;
use replication::join::RecordRef;
use replication::{AppliedPosition, Change, Conflict, Op, WriteContext, convergence, evolve, merge, stamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use storage::chunks::ChunkedStore;
use storage::{Batch, StateStore};
use tokio::sync::watch;

/// Receives notifications while a state machine applies entries, for metrics. Must not influence the result.
pub trait MachineObserver: Send + Sync + 'static {
    /// Called after a command of this kind was applied.
    fn on_command(&self, group: GroupId, kind: &'static str);
    /// Called after a change of another region became durable here.
    fn on_replicated(&self, group: GroupId, origin: Origin, hlc: Hlc);
    /// Called after a concurrent write lost.
    fn on_conflict(&self, group: GroupId);
    /// Called after a transaction of a task's checkpoint was refused; none of its operations took effect.
    fn on_refusal(&self, _group: GroupId, _action: &audit::Action, _refusal: TransactionRefusal) {}
    /// Called for each applied entry with the clock of the leader that proposed it.
    fn on_entry(&self, _group: GroupId, _wall_ms: u64) {}
}

/// The progress of a partially applied entry: its index, and the number of its commands that are in the stored state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PartialEntry {
    pub(super) index: u64,
    pub(super) commands: u64,
}

/// The times at which the versions before and after a change began. They are equal if readers see no difference.
#[derive(Clone, Copy)]
pub(super) struct VersionTimes {
    pub(super) old: Hlc,
    pub(super) new: Hlc,
}

/// The state on which commands are evaluated. On a leader, it includes effects that are not applied yet.
pub(super) struct WorkingState {
    pub(super) status: WorkingStateStatus,
    pub(super) values: GroupValues,
    pub(super) partial_entry: PartialEntry,
    /// The convergence hashes used so far. They are cached because every write changes one.
    pub(super) bucket_sums: BTreeMap<(PartitionId, u16), convergence::DigestSum>,
    /// The indexes and settings of the tables used so far.
    pub(super) table_states: BTreeMap<(TenantId, TableId), Arc<TableState>>,
    /// The fences of the tables used so far.
    pub(super) fences: BTreeMap<(TenantId, TableId), TableFences>,
    /// The identities of recent events, for deduplication; `None` until events arrive.
    pub(super) recent_events: Option<RecentEvents>,
    pub(super) log_writer: AuditLogWriter,
}

/// The relation of a [`WorkingState`] to the applied state. Evaluating an entry makes it `Proposed`, and applying that entry
/// `Applied`. Other effects, errors and snapshots make it `Stale`, until [`DataMachine::refresh`] reloads it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WorkingStateStatus {
    /// They are equal.
    Applied,
    /// They will be equal once the entry with this nonce is applied.
    Proposed([u8; 16]),
    /// The state must be loaded before it is used.
    Stale,
}

/// The state machine of one data group.
pub struct DataMachine {
    pub(super) group: GroupId,
    pub(super) origin: Origin,
    pub(super) partitions: u16,
    pub(super) groups: u16,
    pub(super) state_store: Arc<dyn StateStore>,
    /// Lock order: `state` before `applied`.
    pub(super) state: Mutex<WorkingState>,
    pub(super) applied: Mutex<AppliedState>,
    /// The version vectors of `applied`, for readers, who must not wait while a batch is written. Changed after the
    /// batch.
    vectors: Mutex<VectorsByPartition>,
    /// The ownerships and routes of `applied`, which every request reads. Changed after `vectors`.
    pub(super) ownerships: ArcSwap<OwnershipTable>,
    pub(super) ownership_changed: watch::Sender<()>,
    pub(super) observer: Arc<dyn MachineObserver>,
    pub(super) changed: watch::Sender<u64>,
    pub(super) lease_assigned: watch::Sender<u64>,
    platform_changed: watch::Sender<()>,
    /// The index of the last entry that is being applied, or was.
    pub(super) applying_index: AtomicU64,
    /// See [`consensus::StateMachine::last_change_index`]; 0 until the first entry after a start or a snapshot is applied.
    pub(super) last_change_index: AtomicU64,
    /// See [`DataMachine::erased_bytes`].
    pub(super) erased_bytes: AtomicU64,
    /// The states at the last marks, by their index in the log: see [`crate::checksum`].
    pub(super) mark_snapshots: Mutex<BTreeMap<u64, Arc<dyn StateStore>>>,
    defect: PlantedDefect,
    pub(super) chunk_sizes: ChunkSizes,
}

/// Executes the commands of one entry. Each kind of command adds its methods in its own module.
pub(super) struct Executor<'a> {
    pub(super) machine: &'a DataMachine,
    pub(super) state: &'a mut WorkingState,
    pub(super) view: &'a mut StateView,
    pub(super) wall_ms: u64,
    pub(super) feature_version: FeatureVersion,
    /// The index of the entry and of the current command.
    pub(super) partial_entry: PartialEntry,
    /// Encodes the Raft position before this entry, for early flushes; `None` during an evaluation, which cannot flush.
    pub(super) raft_position: Option<&'a dyn Fn() -> Vec<u8>>,
    /// Whether a caller on this node waits for the results.
    pub(super) is_awaited: bool,
    /// The total stored size of the records read by this entry, in bytes.
    pub(super) read_bytes: usize,
}

impl DataMachine {
    pub fn open(
        group: GroupId,
        origin: Origin,
        partitions: u16,
        state_store: Arc<dyn StateStore>,
        log_writer: AuditLogWriter,
        observer: Arc<dyn MachineObserver>,
    ) -> io::Result<Self> {
        let state_store = ChunkedStore::wrap(state_store, keys::CHUNKED);
        let groups = log_writer.groups();
        let state = WorkingState {
            status: WorkingStateStatus::Stale,
            values: GroupValues::default(),
            partial_entry: PartialEntry::default(),
            bucket_sums: BTreeMap::new(),
            table_states: BTreeMap::new(),
            fences: BTreeMap::new(),
            recent_events: None,
            log_writer,
        };
        let changed = watch::Sender::new(0);
        let lease_assigned = watch::Sender::new(0);
        let applied = AppliedState::load(&*state_store)?;
        let vectors = Mutex::new(applied.values.vectors());
        let ownerships = ArcSwap::new(Arc::clone(&applied.values.ownerships));
        let applied = Mutex::new(applied);
        let state = Mutex::new(state);
        Ok(Self {
            group,
            origin,
            partitions,
            groups,
            state_store,
            state,
            applied,
            vectors,
            ownerships,
            ownership_changed: watch::Sender::new(()),
            observer,
            changed,
            lease_assigned,
            platform_changed: watch::Sender::new(()),
            applying_index: AtomicU64::new(0),
            last_change_index: AtomicU64::new(0),
            erased_bytes: AtomicU64::new(0),
            mark_snapshots: Mutex::default(),
            defect: PlantedDefect::NONE,
            chunk_sizes: ChunkSizes::default(),
        })
    }

    /// Plants a bug. **For tests only.**
    #[must_use]
    pub fn with_defect(self, defect: PlantedDefect) -> Self {
        Self { defect, ..self }
    }

    /// Overrides the default sizes, for tests.
    #[must_use]
    pub fn with_sizes(self, sizes: ChunkSizes) -> Self {
        Self { chunk_sizes: sizes, ..self }
    }

    /// Whether a test has planted this bug. Always false in the product.
    #[inline]
    pub fn has_defect(&self, defect: Defect) -> bool {
        self.defect.has(defect)
    }

    /// Reloads the state from the applied one and drops its caches, unless they are equal already.
    pub(super) fn refresh(&self, state: &mut WorkingState) -> io::Result<()> {
        if state.status == WorkingStateStatus::Applied {
            return Ok(());
        }
        state.log_writer.reload(&*self.state_store)?;
        state.partial_entry = match self.state_store.get(keys::META, keys::META_PARTIAL_ENTRY)? {
            Some(bytes) => decode_row(&bytes)?,
            None => PartialEntry::default(),
        };
        state.values = self.applied.lock().values.clone();
        state.bucket_sums.clear();
        state.table_states.clear();
        state.fences.clear();
        state.recent_events = None;
        state.status = WorkingStateStatus::Applied;
        Ok(())
    }

    pub const fn group(&self) -> GroupId {
        self.group
    }
    /// Notifies after every applied batch.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }
    /// Notifies after records of the platform's own tenant may have changed.
    pub fn subscribe_platform(&self) -> watch::Receiver<()> {
        self.platform_changed.subscribe()
    }
    /// Notifies after a leased task was assigned.
    pub fn subscribe_leases(&self) -> watch::Receiver<u64> {
        self.lease_assigned.subscribe()
    }
    /// The state store, for reads that need no ordering.
    pub fn read_store(&self) -> Arc<dyn StateStore> {
        Arc::clone(&self.state_store)
    }
    /// The last applied change of each origin in a partition; none unless it is open.
    pub fn vector(&self, partition: PartitionId) -> VersionVector {
        self.vectors.lock().get(&partition).cloned().unwrap_or_default()
    }
    /// The vectors of all open partitions that have changes.
    pub fn vectors(&self) -> VectorsByPartition {
        Arc::clone(&self.vectors.lock())
    }
    /// The last applied position of each origin in each open partition, with the hash chain's head.
    pub fn positions(&self) -> BTreeMap<PartitionId, BTreeMap<Origin, AppliedPosition>> {
        self.applied.lock().values.open_positions().map(|(partition, origins)| (*partition, origins.clone())).collect()
    }
    /// The changes that other regions have made durable.
    pub fn region_progress(&self) -> RegionProgress {
        self.applied.lock().values.progress.clone()
    }
    /// Loads the applied values again, after the whole state was replaced.
    pub(super) fn load_applied(&self) -> io::Result<()> {
        let mut applied = self.applied.lock();
        *applied = AppliedState::load(&*self.state_store)?;
        self.publish(&applied.values);
        self.platform_changed.send_replace(());
        Ok(())
    }

    /// Replaces the copies of the applied values that readers use.
    fn publish(&self, values: &GroupValues) {
        *self.vectors.lock() = values.vectors();
        self.ownerships.store(Arc::clone(&values.ownerships));
        self.ownership_changed.send_replace(());
    }

    /// Writes a batch to the state store.
    pub(super) fn write(&self, batch: Batch) -> io::Result<()> {
        // The lock is held while the store and the applied values change, so that readers can see the two in agreement.
        let mut applied = self.applied.lock();
        let dirty = applied.apply_batch(&batch)?;
        applied.tap.take_if(|tap| !tap.record(&batch));
        if dirty.has_records
            || dirty.has_ownerships
            || !dirty.partitions.is_empty()
            || self.last_change_index.load(SeqCst) == 0
        {
            self.last_change_index.store(self.applying_index.load(SeqCst), SeqCst);
        }
        self.state_store.write(batch)?;
        if dirty.has_ownerships {
            self.publish(&applied.values);
        } else if !dirty.partitions.is_empty() {
            let changed = dirty.partitions.iter().map(|partition| (*partition, applied.values.vector(*partition)));
            Arc::make_mut(&mut self.vectors.lock()).extend(changed);
        }
        drop(applied);
        if dirty.has_platform_records {
            self.platform_changed.send_replace(());
        }
        if dirty.has_lease_assignment {
            self.lease_assigned.send_modify(|count| *count += 1);
        }
        Ok(())
    }

    /// The latest time stamp of this group.
    pub fn hlc(&self) -> Hlc {
        self.applied.lock().values.scalars.hlc
    }
    /// The number of the next ingested event.
    pub fn next_event(&self) -> u64 {
        self.applied.lock().values.scalars.next_event
    }
    /// The size and the root hash of the audit log.
    pub fn audit_head(&self) -> (u64, [u8; 32]) {
        let applied = self.applied.lock();
        (applied.frontier.size(), *applied.frontier.root().as_bytes())
    }
}

impl Executor<'_> {
    pub(super) fn execute(&mut self, command: Command) -> io::Result<Outcome> {
        // These names are labels of a metric, and must not change with the names of the variants.
        let kind = match &command {
            Command::Write(write) if write.counts_as_v2() => "exact",
            Command::Transact(_) | Command::Write(_) | Command::Diff(_) => "transact",
            Command::Read(_) => "read",
            Command::Audit(_) => "note",
            Command::Replicate { .. } => "foreign",
            Command::Acknowledge { .. } => "progress",
            Command::Ingest(_) => "ingest",
            Command::AssignLease { .. } => "assign",
            Command::ClaimLease { .. } => "claim",
            Command::Checkpoint(_) => "report",
            Command::Index(_) => "index",
            Command::WriteV2(_) => "exact",
            Command::ReadAudits(_) => "views",
            Command::Copy(_) => "copy",
            Command::Snapshot(_) => "snapshot",
            Command::Purge(_) => "forget",
            Command::Fence(..) => "fence",
            Command::StockHandover(_) => "hand",
            Command::Move(_) => "tenure",
            Command::Residence(_) => "residence",
            Command::Guarded(_) => "guarded",
            Command::IndexListens => "index-listens",
        };
        self.machine.observer.on_command(self.machine.group, kind);
        if self.feature_version >= replay::THIRD && !self.owns_command_target(&command) {
            return Ok(Outcome::Moved);
        }
        if let Some(deferred) = self.residence_deferral(&command)? {
            return Ok(deferred);
        }
        match command {
            Command::Transact(transaction) => self.transact(transaction, &WriteConstraints::default()),
            Command::Read(read) => self.read(read),
            Command::Audit(draft) => {
                self.audit(&draft);
                Ok(Outcome::Done)
            }
            Command::Replicate { changes, .. } => self.apply_replicated(changes),
            Command::Acknowledge { region, vectors } => self.store_acknowledgement(region, &vectors),
            Command::Ingest(ingest) => self.ingest(ingest),
            Command::AssignLease { task, to } => self.assign_lease(&task, to),
            Command::ClaimLease { task, epoch, boot_id } => self.claim_lease(&task, epoch, boot_id),
            Command::Checkpoint(checkpoint) => self.apply_checkpoint(checkpoint),
            Command::Index(command) => self.execute_index(command),
            Command::WriteV2(write_v2) => self.execute_write_v2(write_v2),
            Command::ReadAudits(batch) => self.audit_reads(&batch),
            Command::Copy(copy) => self.execute_copy(copy),
            Command::Snapshot(command) => self.execute_snapshot(command),
            Command::Purge(command) => self.execute_purge(command),
            Command::Write(write) => self.execute_write(write),
            Command::Fence(tenant, fence) => self.raise_fence(tenant, fence),
            Command::StockHandover(handover) => self.hand_over_stock(handover),
            Command::Move(command) => self.execute_move(command),
            Command::Residence(command) => self.execute_residence(command),
            Command::Guarded(command) => self.execute_guarded(command),
            Command::IndexListens => self.backfill_listens(),
            Command::Diff(diff) => self.execute_diff(diff),
        }
    }

    pub(super) fn next_event(&self) -> u64 {
        self.state.values.scalars.next_event
    }

    pub(super) fn append_event(&mut self, event: Vec<u8>) {
        self.view.put(keys::EVENT, keys::number(self.state.values.scalars.next_event), event);
        self.state.values.scalars.next_event += 1;
    }

    /// Advances the group's clock and returns the stamp for a change of records that were last changed at `last_changed`.
    pub(super) fn tick(&mut self, last_changed: Hlc) -> Hlc {
        let last = self.state.values.scalars.hlc;
        self.state.values.scalars.hlc = if self.feature_version >= replay::SECOND {
            stamp::next_after(last, last_changed, self.wall_ms)
        } else {
            stamp::next(last, self.wall_ms)
        };
        self.state.values.scalars.hlc
    }

    pub(super) fn audit(&mut self, draft: &AuditDraft) {
        let hlc = self.audit_time();
        self.index_if_listen(draft);
        self.state.log_writer.append(self.view, draft, hlc);
    }

    /// Returns the time of an audit log entry that is written now.
    pub(super) fn audit_time(&self) -> Hlc {
        let last = self.state.values.scalars.hlc;
        if self.feature_version >= replay::SECOND {
            stamp::current_time(last, self.wall_ms)
        } else {
            last.max(Hlc::new(self.wall_ms, 0))
        }
    }

    /// Returns a record, including pending writes.
    pub(super) fn load_record(&self, tenant: TenantId, table: TableId, key: &str) -> io::Result<Option<Record>> {
        self.view.get(keys::DATA, &keys::record(tenant, table, key))?.as_deref().map(decode_row).transpose()
    }

    /// Returns the last position of an origin in a partition.
    pub(super) fn position(&self, partition: PartitionId, origin: Origin) -> AppliedPosition {
        self.state.values.position(partition, origin)
    }

    /// Merges an operation into its record and stores the record, its hash and any conflicts.
    pub(super) fn merge_op(
        &mut self,
        writer: WriteContext<'_>,
        op: &Op,
        old: Option<&Record>,
    ) -> io::Result<replication::MergeOutcome> {
        let merged = merge(old, writer, op);
        if let Some(version_times) = self.replace_record(writer.tenant, op.table, &op.key, old, Some(&merged.record))? {
            self.put_image_note(writer, op, old, &merged.record, version_times);
        }
        self.put_conflicts(writer.tenant, &merged.conflicts);
        let record_ref = RecordRef { tenant: writer.tenant, table: op.table, key: &op.key };
        self.put_slot_conflicts(record_ref, (old, &merged.record), |a, b| {
            [a, b].contains(&writer.stamp) && !(writer.had_seen(a) && writer.had_seen(b))
        })?;
        self.put_deletion_note(writer, op, &merged.touched);
        Ok(merged)
    }

    /// Replaces a record, or removes its row, and updates all that is derived from it. Returns its versions, if any.
    pub(super) fn replace_record(
        &mut self,
        tenant: TenantId,
        table: TableId,
        key: &str,
        old: Option<&Record>,
        new: Option<&Record>,
    ) -> io::Result<Option<VersionTimes>> {
        self.save_preimage(tenant, table, key, old)?;
        let empty = Record::default();
        let record = new.unwrap_or(&empty);
        self.index_record(tenant, table, key, old, record)?;
        let mut version_times = None;
        match new {
            Some(new) => {
                self.view.put(keys::DATA, keys::record(tenant, table, key), encode(new));
                self.raise_last_field(tenant, table, new)?;
                version_times = self.put_version(tenant, table, key, old, new)?;
            }
            None => self.view.delete(keys::DATA, keys::record(tenant, table, key)),
        }
        let delta = convergence::sum_delta(tenant, table, key, old, new);
        self.add_to_bucket(
            tenant.partition(self.machine.partitions),
            convergence::bucket_index(tenant, table, key),
            delta,
        )?;
        Ok(version_times)
    }

    pub(super) fn put_conflicts(&mut self, tenant: TenantId, conflicts: &[Conflict]) {
        for conflict in conflicts {
            // The key orders conflicts newest first, as they are listed.
            let newest_first = u64::MAX - self.state.values.scalars.hlc.bits();
            let id = [newest_first.to_be_bytes().as_slice(), &conflict.id.bytes()].concat();
            self.view.put(keys::CONFLICT, keys::conflict(tenant, &id), encode(conflict));
            self.machine.observer.on_conflict(self.machine.group);
        }
    }

    /// Stores the conflicts between writes under different merge rules, as far as this region knows the rules.
    pub(super) fn put_slot_conflicts(
        &mut self,
        record_ref: RecordRef<'_>,
        records: (Option<&Record>, &Record),
        are_concurrent: impl Fn(Stamp, Stamp) -> bool,
    ) -> io::Result<()> {
        let table_state = self.table_state(record_ref.tenant, record_ref.table)?;
        if self.feature_version >= since::SLOT_CONFLICTS && !table_state.evolved.is_empty() {
            self.put_conflicts(
                record_ref.tenant,
                &evolve::new_slot_conflicts(record_ref, records, &table_state.evolved, are_concurrent),
            );
        }
        Ok(())
    }

    pub(super) fn add_to_bucket(
        &mut self,
        partition: PartitionId,
        bucket: u16,
        delta: convergence::DigestSum,
    ) -> io::Result<()> {
        let row = keys::bucket(partition, bucket);
        let sum = match self.state.bucket_sums.entry((partition, bucket)) {
            Entry::Occupied(occupied) => occupied.into_mut(),
            Entry::Vacant(vacant) => {
                let stored = self.view.get(keys::BUCKET, &row)?.and_then(|bytes| bytes.try_into().ok());
                vacant.insert(stored.map_or(convergence::DigestSum::ZERO, convergence::DigestSum::from_bytes))
            }
        };
        *sum = sum.plus(delta);
        self.view.put(keys::BUCKET, row, sum.to_bytes());
        Ok(())
    }

    /// Appends a change to the change log and advances its origin's position.
    pub(super) fn append_change(&mut self, change: &Change) {
        let header = &change.header;
        let position = AppliedPosition { sequence: header.sequence, chain: change.chain };
        self.view.put(keys::CHANGE, keys::change(header.partition, header.origin, header.sequence), change.encode());
        self.view.put(keys::META, keys::chain_head(header.partition, header.origin), encode(&position));
        self.state.values.positions.entry(header.partition).or_default().insert(header.origin, position);
    }
}
