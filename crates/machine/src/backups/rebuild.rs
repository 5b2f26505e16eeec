//! Rebuilds the state of a group from backups.
//!
//! The rows of a full backup ([`GroupRebuilder::put_full_backup_row`]) are stored as they are; convergence hashes and the audit
//! log's tree are recomputed, so that they can be compared with the manifest. The changes of increments
//! ([`GroupRebuilder::put_increment_row`]) are merged like those of another region. Nothing is proposed: the state belongs to no
//! group yet.
//!
//! A checkpoint is the position reached in the backups.
//!
//! Invariant: hashes and the tree's frontier are stored only together with a checkpoint, and all other writes are
//! idempotent, so an interrupted rebuild can resume from its last checkpoint.

use crate::backups::dump::{self, StateSummary};
use crate::command::Outcome;
use crate::compat::FeatureVersion;
use crate::data::{DataMachine, Executor, MachineObserver, PartialEntry, WorkingStateStatus};
use crate::keys;
use crate::state::log_writer::AuditLogWriter;
use crate::state::ownership::{OwnershipTable, PartitionRoute};
use crate::state::table_state::TableState;
use crate::state::values::{Scalars, decode_frontier};
use crate::view::{StateView, decode_row};
use audit::merkle::leaf_hash;
use audit::{Frontier, Hash};
use consensus::StateMachine as _;
use model::codec::encode;
use model::{GroupId, Hlc, Origin, PartitionId, Record, TableId, TenantId, VersionVector};
use replication::convergence::{self, DigestSum};
use replication::{Change, ChangeContent};
use std::collections::{BTreeMap, BTreeSet, VecDeque, btree_map};
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::batch::{Update, Write};
use storage::{Batch, StateStore};

/// The size at which rows are written and changes merged, in bytes. Smaller in tests.
const BATCH_BYTES: usize = if cfg!(test) { 256 } else { 4 << 20 };

/// A data group whose state is being rebuilt.
pub struct GroupRebuilder {
    machine: DataMachine,
    loader: RowLoader,
    /// The changes that are not merged yet, and the size of those that came since the last merge.
    changes: BTreeMap<PartitionId, BTreeMap<Origin, VecDeque<Change>>>,
    changes_bytes: usize,
    /// The region that wrote the increment.
    source_origin: Origin,
    /// The point in time to restore; later changes are left out.
    until: Option<Hlc>,
    /// The tenants that left the region after that time. Their changes that arrived later have no content, and are left
    /// out so that the region pulls them again.
    pub departed_tenants: BTreeSet<TenantId>,
    /// The group's clock before the increment. `clocks` has each partition's clock since then, which supplies the times
    /// of versions and conflicts.
    start_hlc: Hlc,
    clocks: BTreeMap<PartitionId, Hlc>,
    summary: StateSummary,
}

/// Stores the rows of a backup, and recomputes convergence hashes and the audit log's tree from them.
pub struct RowLoader {
    state_store: Arc<dyn StateStore>,
    partitions: Option<u16>,
    frontier: Frontier,
    hlc: Hlc,
    next_event: u64,
    sums: BTreeMap<(PartitionId, u16), DigestSum>,
    batch: Batch,
}

impl RowLoader {
    /// Resumes from the content of a state store. `partitions` is `None` for the control group, which has no records.
    pub fn new(state_store: Arc<dyn StateStore>, partitions: Option<u16>) -> io::Result<Self> {
        let stored_frontier =
            state_store.get(keys::META, keys::META_FRONTIER)?.as_deref().map(decode_frontier).transpose()?;
        let (frontier, hlc) = stored_frontier.unwrap_or((Frontier::new(), Hlc::ZERO));
        let next_event = load_scalars(&*state_store)?.next_event;
        Ok(Self { state_store, partitions, frontier, hlc, next_event, sums: BTreeMap::new(), batch: Batch::default() })
    }

    /// Stores a row.
    pub fn put(&mut self, (keyspace, key, value): Write<'_>) -> io::Result<()> {
        let Some(value) = value.value() else { return Err(invalid_backup("backup contains a deletion")) };
        match keyspace {
            keys::META if key == keys::META_FRONTIER => {
                // Only the time is taken; the frontier is recomputed from the entries.
                (_, self.hlc) = decode_frontier(value)?;
                return Ok(());
            }
            keys::META if key == keys::META_SCALARS => self.next_event = decode_row::<Scalars>(value)?.next_event,
            keys::AUDIT_LEAF => self.append_audit_leaf(key, leaf_hash(value))?,
            // The leaf hash of a truncated entry. Its key is the level (one byte) and the index.
            keys::AUDIT_NODE => {
                let hash = Hash::from_slice(value).ok_or_else(|| invalid_backup("damaged audit log hash in backup"))?;
                self.append_audit_leaf(key.get(1..).unwrap_or_default(), hash)?;
            }
            keys::EVENT => {
                let number =
                    u64::from_be_bytes(key.try_into().map_err(|_| invalid_backup("invalid event key in backup"))?);
                self.next_event = self.next_event.max(number + 1);
            }
            keys::DATA => self.add_record_hash(key, value)?,
            // The derived state of a table. A restore abandons unfinished copies.
            keys::AUXILIARY if key.starts_with(b"x") => {
                self.batch.put(keyspace, key, encode(&TableState { copy_progress: None, ..decode_row(value)? }));
                return Ok(());
            }
            _ => {}
        }
        self.batch.put(keyspace, key, value);
        if self.batch.as_bytes().len() >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    /// Appends an entry to the tree of the audit log.
    fn append_audit_leaf(&mut self, number: &[u8], hash: Hash) -> io::Result<()> {
        let index =
            u64::from_be_bytes(number.try_into().map_err(|_| invalid_backup("invalid audit log key in backup"))?);
        if index != self.frontier.size() {
            return Err(invalid_backup("audit log entry missing from backup"));
        }
        let batch = &mut self.batch;
        self.frontier.append(hash, |node, hash| batch.put(keys::AUDIT_NODE, node.to_key(), hash.as_bytes()));
        Ok(())
    }

    /// Adds a record to the sum of its bucket.
    fn add_record_hash(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        let Some(partitions) = self.partitions else { return Ok(()) };
        let (tenant, table, record_key) = keys::parse_record(key);
        let record: Record = decode_row(value)?;
        let bucket = (tenant.partition(partitions), convergence::bucket_index(tenant, table, record_key));
        let sum = match self.sums.entry(bucket) {
            btree_map::Entry::Occupied(occupied) => occupied.into_mut(),
            btree_map::Entry::Vacant(vacant) => {
                let row = self.state_store.get(keys::BUCKET, &keys::bucket(bucket.0, bucket.1))?;
                vacant.insert(row.and_then(|row| row.try_into().ok()).map_or(DigestSum::ZERO, DigestSum::from_bytes))
            }
        };
        *sum = sum.plus(convergence::row_sum(tenant, table, record_key, Some(&record)));
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.state_store.write(std::mem::take(&mut self.batch))
    }

    /// Stores what was computed from the rows so far, atomically with a checkpoint.
    pub fn commit(&mut self, checkpoint: Option<&[u8]>) -> io::Result<()> {
        // The scalars that are read below may be among these rows.
        self.flush()?;
        checkpoint
            .into_iter()
            .for_each(|checkpoint| self.batch.put(keys::META, keys::META_RESTORE_CHECKPOINT, checkpoint));
        for ((partition, bucket), sum) in std::mem::take(&mut self.sums) {
            self.batch.put(keys::BUCKET, keys::bucket(partition, bucket), sum.to_bytes());
        }
        self.batch.put(keys::META, keys::META_FRONTIER, encode(&(self.frontier.encode(), self.hlc)));
        if self.partitions.is_some() {
            let scalars = Scalars { next_event: self.next_event, ..load_scalars(&*self.state_store)? };
            self.batch.put(keys::META, keys::META_SCALARS, encode(&scalars));
        }
        self.flush()
    }

    /// Removes all objects of the control plane, before a backup that has them all.
    pub fn clear_objects(&mut self) {
        self.batch.delete_range(keys::DATA, [0], [u8::MAX]);
    }
}

fn load_scalars(state_store: &dyn StateStore) -> io::Result<Scalars> {
    Ok(state_store.get(keys::META, keys::META_SCALARS)?.as_deref().map(decode_row).transpose()?.unwrap_or_default())
}

/// A rebuild records no metrics.
struct NoopObserver;

impl MachineObserver for NoopObserver {
    fn on_command(&self, _: GroupId, _: &'static str) {}
    fn on_replicated(&self, _: GroupId, _: Origin, _: Hlc) {}
    fn on_conflict(&self, _: GroupId) {}
}

impl GroupRebuilder {
    /// Begins with an empty state store, or resumes from the store's [checkpoint](Self::last_checkpoint). `origin` must
    /// have no changes yet.
    pub fn new(
        group: GroupId,
        origin: Origin,
        partitions: u16,
        state_store: Arc<dyn StateStore>,
        log_writer: AuditLogWriter,
    ) -> io::Result<Self> {
        let machine =
            DataMachine::open(group, origin, partitions, Arc::clone(&state_store), log_writer, Arc::new(NoopObserver))?;
        let loader = RowLoader::new(state_store, Some(partitions))?;
        let (changes, clocks, summary) = Default::default();
        Ok(Self {
            machine,
            loader,
            changes,
            changes_bytes: 0,
            source_origin: origin,
            until: None,
            departed_tenants: BTreeSet::new(),
            start_hlc: Hlc::ZERO,
            clocks,
            summary,
        })
    }

    /// Begins an increment that the region `source_origin` has written. Changes that were made after `until` are left out.
    pub fn start_increment(&mut self, source_origin: Origin, until: Option<Hlc>) {
        assert!(self.changes.is_empty(), "the previous increment must end with a checkpoint");
        self.source_origin = source_origin;
        self.until = until;
        self.start_hlc = self.machine.hlc();
        self.clocks.clear();
    }

    /// Sets the number of days for which the next changes of a table keep earlier versions.
    pub fn set_history_days(&mut self, tenant: TenantId, table: TableId, history_days: u16) -> io::Result<()> {
        Self::with_executor(&self.machine, |executor| {
            let table_state = TableState { history_days, ..TableState::clone(&*executor.table_state(tenant, table)?) };
            executor.put_table_state(tenant, table, table_state);
            Ok(())
        })
    }

    /// Changes the state outside of any log.
    fn with_executor(
        machine: &DataMachine,
        update: impl FnOnce(&mut Executor<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut state = machine.state.lock();
        let mut view = StateView::new(Arc::clone(&machine.state_store));
        machine.refresh(&mut state)?;
        // No entry will confirm these writes, so the next step loads the state again.
        state.status = WorkingStateStatus::Stale;
        let feature_version = FeatureVersion::NEWEST;
        let partial_entry = PartialEntry::default();
        let position = Some(&Vec::new as _);
        let state = &mut *state;
        let view = &mut view;
        update(&mut Executor {
            machine,
            state,
            view,
            wall_ms: 0,
            feature_version,
            partial_entry,
            raft_position: position,
            is_awaited: false,
            read_bytes: 0,
        })?;
        state.save(view);
        machine.write(view.take_batch())
    }

    /// Stores a row of a full backup.
    pub fn put_full_backup_row(&mut self, row: Write<'_>) -> io::Result<()> {
        self.loader.put(row)
    }

    /// Stores a row of an increment. Changes are queued, and merged in batches.
    pub fn put_increment_row(&mut self, (keyspace, key, value): Write<'_>) -> io::Result<()> {
        let (keys::CHANGE, Update::Put(value)) = (keyspace, value) else {
            return self.loader.put((keyspace, key, value));
        };
        let change: Change = decode_row(value)?;
        let is_withheld = matches!(change.content, ChangeContent::Withheld(_))
            && self.departed_tenants.contains(&change.header.tenant);
        if self.until.is_some_and(|until| change.header.hlc > until || is_withheld) {
            return Ok(());
        }
        self.changes
            .entry(change.header.partition)
            .or_default()
            .entry(change.header.origin)
            .or_default()
            .push_back(change);
        self.changes_bytes += value.len();
        if self.changes_bytes >= BATCH_BYTES { self.merge_queued() } else { Ok(()) }
    }

    /// Merges queued changes in the order of the region that wrote the backup (`dump::next_origin`), until no queued
    /// change has all its dependencies applied. Each partition is replayed with its own clock; the group keeps the
    /// latest clock.
    fn merge_queued(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.changes_bytes) == 0 {
            return Ok(());
        }
        Self::with_executor(&self.machine, |executor| {
            let mut latest = executor.state.values.scalars.hlc;
            for (partition, origins) in &mut self.changes {
                let clock = self.clocks.entry(*partition).or_insert(self.start_hlc);
                executor.state.values.scalars.hlc = *clock;
                let mut applied = executor.state.values.vector(*partition);
                // An interrupted attempt may have merged some already.
                origins.values_mut().for_each(|queue| {
                    queue.retain(|queued| queued.header.sequence > applied.get(queued.header.origin))
                });
                while let Some(origin) = dump::next_origin(
                    origins.values().filter_map(|queue| Some(&queue.front()?.header)),
                    &applied,
                    self.source_origin,
                ) && let Some(change) = origins.get_mut(&origin).and_then(VecDeque::pop_front)
                {
                    applied.raise(origin, change.header.sequence);
                    let has_content = matches!(change.content, ChangeContent::Body(_));
                    if let Outcome::Applied { refused: Some(reason), .. } =
                        executor.apply_replicated(vec![(change, has_content)])?
                    {
                        return Err(invalid_backup(&format!("cannot apply change from backup: {reason}")));
                    }
                }
                *clock = executor.state.values.scalars.hlc;
                latest = latest.max(*clock);
            }
            executor.state.values.scalars.hlc = latest;
            Ok(())
        })
    }

    /// Merges and stores everything so far, together with a checkpoint from which a rebuild can resume.
    pub fn checkpoint(&mut self, checkpoint: &[u8]) -> io::Result<()> {
        self.merge_queued()?;
        // With `until`, unmerged changes are no error: after a clock jump, a change can have an earlier stamp than one
        // that it depends on, which is then left out.
        let has_unmerged =
            std::mem::take(&mut self.changes).values().flat_map(BTreeMap::values).any(|queue| !queue.is_empty());
        if has_unmerged && self.until.is_none() {
            return Err(invalid_backup("change in backup depends on a missing change"));
        }
        self.loader.commit(Some(checkpoint))?;
        // The loader bypasses the machine, whose values in memory are stale now.
        self.machine.reload()
    }

    pub fn last_checkpoint(&self) -> io::Result<Option<Vec<u8>>> {
        self.loader.state_store.get(keys::META, keys::META_RESTORE_CHECKPOINT)
    }

    /// Returns the summary that the state has reached with the last checkpoint.
    pub fn summary(&mut self) -> io::Result<&StateSummary> {
        self.summary = self.machine.summary(&self.summary)?;
        Ok(&self.summary)
    }

    pub fn machine(&self) -> &DataMachine {
        &self.machine
    }
}

/// Makes a rebuilt state ready for its region. It cannot be compared with its backups or continued afterwards.
pub fn finish(state_store: &dyn StateStore) -> io::Result<()> {
    let mut batch = Batch::default();
    batch.delete(keys::META, keys::META_RESTORE_CHECKPOINT);
    batch.delete(keys::META, keys::META_PARTIAL_ENTRY);
    // Drop the progress of snapshots from other regions: their sources may no longer have that data.
    batch.delete_range(keys::META, b"m", b"n");
    // Drop the roles of moved tenants: the region finds out again whether it has to copy, serve or erase each.
    batch.delete_range(keys::AUXILIARY, b"h", b"i");
    // Groups are backed up one after another, so a route may be newer than their backups. The group that owns the
    // partition corrects the route.
    for (partition, route) in OwnershipTable::load(state_store)?.routes {
        batch.put(keys::META, keys::route(partition), encode(&PartitionRoute { generation: 0, ..route }));
    }
    // Append each `keys::erasure` row (prefix `z`) to its `keys::earlier_erasure` list, so that erasures can run again.
    dump::for_each_row(state_store, keys::AUXILIARY, Bound::Included(b"z"), Bound::Excluded(b"{"), |key, value| {
        let earlier_key = keys::earlier_erasure(key.last_chunk().map_or(0, |id| u64::from_be_bytes(*id)));
        let existing = state_store.get(keys::AUXILIARY, &earlier_key)?.as_deref().map(decode_row).transpose()?;
        let fences: Vec<VersionVector> = [existing.unwrap_or_default(), vec![decode_row(value)?]].concat();
        batch.put(keys::AUXILIARY, earlier_key, encode(&fences));
        batch.delete(keys::AUXILIARY, key);
        Ok(())
    })?;
    state_store.write(batch)
}

/// Returns the digest of the control plane's objects, and passes them to `emit`.
pub fn emit_control_objects(
    state_store: &dyn StateStore,
    mut emit: impl FnMut(Write<'_>) -> io::Result<()>,
) -> io::Result<[u8; 32]> {
    let mut hasher = blake3::Hasher::new();
    dump::for_each_row(state_store, keys::DATA, Bound::Unbounded, Bound::Unbounded, |key, value| {
        for part in [key, value] {
            hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
        }
        emit((keys::DATA, key, Update::Put(value)))
    })?;
    Ok(*hasher.finalize().as_bytes())
}

fn invalid_backup(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_owned())
}
