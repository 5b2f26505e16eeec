//! Rebuilds the state of a group from backups.
//!
//! The rows of a full backup ([`Rebuild::put_full_state`]) are stored as they are; convergence hashes and the audit
//! log's tree are recomputed, so that they can be compared with the manifest. The changes of increments
//! ([`Rebuild::put_increment`]) are merged like those of another region. Nothing is proposed: the state belongs to no
//! group yet.
//!
//! A checkpoint is the position reached in the backups.
//!
//! Invariant: hashes and the tree's frontier are stored only together with a checkpoint, and all other writes are
//! idempotent, so an interrupted rebuild can resume from its last checkpoint.

use crate::backups::dump::{self, Summary};
use crate::command::Outcome;
use crate::compat::Edition;
use crate::data::{Basis, Begun, DataMachine, Observer, Step};
use crate::keys;
use crate::state::derived::Derived;
use crate::state::log_writer::AuditLogWriter;
use crate::state::ownership::{Ownerships, Route};
use crate::state::values::{Scalars, frontier};
use crate::view::{View, stored};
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
pub struct Rebuild {
    machine: DataMachine,
    rows: Rows,
    /// The changes that are not merged yet, and the size of those that came since the last merge.
    changes: BTreeMap<PartitionId, BTreeMap<Origin, VecDeque<Change>>>,
    changes_bytes: usize,
    /// The region that wrote the increment.
    here: Origin,
    /// The point in time to restore; later changes are left out.
    until: Option<Hlc>,
    /// The tenants that left the region after that time. Their changes that arrived later have no content, and are left
    /// out so that the region pulls them again.
    pub left: BTreeSet<TenantId>,
    /// The group's clock before the increment, and in each partition since. It dates versions and conflicts.
    began: Hlc,
    clocks: BTreeMap<PartitionId, Hlc>,
    reached: Summary,
}

/// Stores the rows of a backup, and recomputes convergence hashes and the audit log's tree from them.
pub struct Rows {
    space: Arc<dyn StateStore>,
    partitions: Option<u16>,
    frontier: Frontier,
    hlc: Hlc,
    event_next: u64,
    sums: BTreeMap<(PartitionId, u16), DigestSum>,
    batch: Batch,
}

impl Rows {
    /// Resumes from the content of a state store. `partitions` is `None` for the control group, which has no records.
    pub fn new(space: Arc<dyn StateStore>, partitions: Option<u16>) -> io::Result<Self> {
        let known = space.get(keys::META, keys::META_FRONTIER)?.as_deref().map(frontier).transpose()?;
        let (frontier, hlc) = known.unwrap_or((Frontier::new(), Hlc::ZERO));
        let event_next = scalars(&*space)?.event_next;
        Ok(Self { space, partitions, frontier, hlc, event_next, sums: BTreeMap::new(), batch: Batch::default() })
    }

    /// Stores a row.
    pub fn put(&mut self, (keyspace, key, value): Write<'_>) -> io::Result<()> {
        let Some(value) = value.value() else { return Err(invalid("backup contains a deletion")) };
        match keyspace {
            keys::META if key == keys::META_FRONTIER => {
                // Only the time is taken; the frontier is recomputed from the entries.
                (_, self.hlc) = frontier(value)?;
                return Ok(());
            }
            keys::META if key == keys::META_SCALARS => self.event_next = stored::<Scalars>(value)?.event_next,
            keys::AUDIT_LEAF => self.append(key, leaf_hash(value))?,
            // The leaf hash of a truncated entry. Its key is the level (one byte) and the index.
            keys::AUDIT_NODE => {
                let hash = Hash::from_slice(value).ok_or_else(|| invalid("damaged audit log hash in backup"))?;
                self.append(key.get(1..).unwrap_or_default(), hash)?;
            }
            keys::EVENT => {
                let number = u64::from_be_bytes(key.try_into().map_err(|_| invalid("invalid event key in backup"))?);
                self.event_next = self.event_next.max(number + 1);
            }
            keys::DATA => self.add(key, value)?,
            // The derived state of a table. A restore abandons unfinished copies.
            keys::DUTY if key.starts_with(b"x") => {
                self.batch.put(keyspace, key, encode(&Derived { copying: None, ..stored(value)? }));
                return Ok(());
            }
            _ => {}
        }
        self.batch.put(keyspace, key, value);
        if self.batch.as_bytes().len() >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    /// Appends an entry to the tree of the audit log.
    fn append(&mut self, number: &[u8], hash: Hash) -> io::Result<()> {
        let index = u64::from_be_bytes(number.try_into().map_err(|_| invalid("invalid audit log key in backup"))?);
        if index != self.frontier.size() {
            return Err(invalid("audit log entry missing from backup"));
        }
        let batch = &mut self.batch;
        self.frontier.append(hash, |node, hash| batch.put(keys::AUDIT_NODE, node.to_key(), hash.as_bytes()));
        Ok(())
    }

    /// Adds a record to the sum of its bucket.
    fn add(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        let Some(partitions) = self.partitions else { return Ok(()) };
        let (tenant, table, name) = keys::parse_record(key);
        let record: Record = stored(value)?;
        let bucket = (tenant.partition(partitions), convergence::bucket_index(tenant, table, name));
        let sum = match self.sums.entry(bucket) {
            btree_map::Entry::Occupied(known) => known.into_mut(),
            btree_map::Entry::Vacant(new) => {
                let row = self.space.get(keys::BUCKET, &keys::bucket(bucket.0, bucket.1))?;
                new.insert(row.and_then(|row| row.try_into().ok()).map_or(DigestSum::ZERO, DigestSum::from_bytes))
            }
        };
        *sum = sum.plus(convergence::row_sum(tenant, table, name, Some(&record)));
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.space.write(std::mem::take(&mut self.batch))
    }

    /// Stores what was computed from the rows so far, atomically with a checkpoint.
    pub fn settle(&mut self, mark: Option<&[u8]>) -> io::Result<()> {
        // The scalars that are read below may be among these rows.
        self.flush()?;
        mark.into_iter().for_each(|mark| self.batch.put(keys::META, keys::META_MARK, mark));
        for ((partition, bucket), sum) in std::mem::take(&mut self.sums) {
            self.batch.put(keys::BUCKET, keys::bucket(partition, bucket), sum.to_bytes());
        }
        self.batch.put(keys::META, keys::META_FRONTIER, encode(&(self.frontier.encode(), self.hlc)));
        if self.partitions.is_some() {
            let scalars = Scalars { event_next: self.event_next, ..scalars(&*self.space)? };
            self.batch.put(keys::META, keys::META_SCALARS, encode(&scalars));
        }
        self.flush()
    }

    /// Removes all objects of the control plane, before a backup that has them all.
    pub fn clear_objects(&mut self) {
        self.batch.delete_range(keys::DATA, [0], [u8::MAX]);
    }
}

fn scalars(space: &dyn StateStore) -> io::Result<Scalars> {
    Ok(space.get(keys::META, keys::META_SCALARS)?.as_deref().map(stored).transpose()?.unwrap_or_default())
}

/// A rebuild records no metrics.
struct Silent;

impl Observer for Silent {
    fn command(&self, _: GroupId, _: &'static str) {}
    fn foreign(&self, _: GroupId, _: Origin, _: Hlc) {}
    fn conflict(&self, _: GroupId) {}
}

impl Rebuild {
    /// Begins with an empty state store, or resumes one with a [checkpoint](Self::marked). `origin` must have no
    /// changes yet.
    pub fn new(
        group: GroupId,
        origin: Origin,
        partitions: u16,
        space: Arc<dyn StateStore>,
        log_writer: AuditLogWriter,
    ) -> io::Result<Self> {
        let machine = DataMachine::open(group, origin, partitions, Arc::clone(&space), log_writer, Arc::new(Silent))?;
        let rows = Rows::new(space, Some(partitions))?;
        let (changes, clocks, reached) = Default::default();
        Ok(Self {
            machine,
            rows,
            changes,
            changes_bytes: 0,
            here: origin,
            until: None,
            left: BTreeSet::new(),
            began: Hlc::ZERO,
            clocks,
            reached,
        })
    }

    /// Begins an increment that the region `here` has written. Changes that were made after `until` are left out.
    pub fn begin(&mut self, here: Origin, until: Option<Hlc>) {
        assert!(self.changes.is_empty(), "the previous increment must end with a checkpoint");
        self.here = here;
        self.until = until;
        self.began = self.machine.hlc();
        self.clocks.clear();
    }

    /// Sets the number of days for which the next changes of a table keep earlier versions.
    pub fn keep_versions(&mut self, tenant: TenantId, table: TableId, history_days: u16) -> io::Result<()> {
        Self::step(&self.machine, |step| {
            let derived = Derived { history_days, ..Derived::clone(&*step.derived(tenant, table)?) };
            step.put_derived(tenant, table, derived);
            Ok(())
        })
    }

    /// Changes the state outside of any log.
    fn step(machine: &DataMachine, work: impl FnOnce(&mut Step<'_>) -> io::Result<()>) -> io::Result<()> {
        let mut state = machine.state.lock();
        let mut view = View::new(Arc::clone(&machine.space));
        machine.refresh(&mut state)?;
        // No entry will confirm these writes, so the next step loads the state again.
        state.basis = Basis::Unknown;
        let edition = Edition::NEWEST;
        let begun = Begun::default();
        let position = Some(&Vec::new as _);
        let state = &mut *state;
        let view = &mut view;
        work(&mut Step {
            machine,
            state,
            view,
            wall_ms: 0,
            edition,
            begun,
            position,
            is_awaited: false,
            read_bytes: 0,
        })?;
        state.save(view);
        machine.write(view.take_batch())
    }

    /// Stores a row of a full backup.
    pub fn put_full_state(&mut self, row: Write<'_>) -> io::Result<()> {
        self.rows.put(row)
    }

    /// Stores a row of an increment. Changes are queued, and merged in batches.
    pub fn put_increment(&mut self, (keyspace, key, value): Write<'_>) -> io::Result<()> {
        let (keys::CHANGE, Update::Put(value)) = (keyspace, value) else {
            return self.rows.put((keyspace, key, value));
        };
        let change: Change = stored(value)?;
        let is_bare = matches!(change.content, ChangeContent::Withheld(_)) && self.left.contains(&change.header.tenant);
        if self.until.is_some_and(|until| change.header.hlc > until || is_bare) {
            return Ok(());
        }
        self.changes
            .entry(change.header.partition)
            .or_default()
            .entry(change.header.origin)
            .or_default()
            .push_back(change);
        self.changes_bytes += value.len();
        if self.changes_bytes >= BATCH_BYTES { self.merge() } else { Ok(()) }
    }

    /// Merges queued changes in the order of the region that wrote the backup (`next_of`), until none has its
    /// dependencies applied. Each partition is replayed with its own clock; the group keeps the latest.
    fn merge(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.changes_bytes) == 0 {
            return Ok(());
        }
        Self::step(&self.machine, |step| {
            let mut latest = step.state.values.scalars.hlc;
            for (partition, origins) in &mut self.changes {
                let clock = self.clocks.entry(*partition).or_insert(self.began);
                step.state.values.scalars.hlc = *clock;
                let mut applied = step.state.values.vector(*partition);
                // An interrupted attempt may have merged some already.
                origins
                    .values_mut()
                    .for_each(|all| all.retain(|one| one.header.sequence > applied.get(one.header.origin)));
                while let Some(origin) =
                    dump::next_of(origins.values().filter_map(|all| Some(&all.front()?.header)), &applied, self.here)
                    && let Some(change) = origins.get_mut(&origin).and_then(VecDeque::pop_front)
                {
                    applied.raise(origin, change.header.sequence);
                    let has_content = matches!(change.content, ChangeContent::Body(_));
                    if let Outcome::Taken { refused: Some(reason), .. } = step.foreign(vec![(change, has_content)])? {
                        return Err(invalid(&format!("cannot apply change from backup: {reason}")));
                    }
                }
                *clock = step.state.values.scalars.hlc;
                latest = latest.max(*clock);
            }
            step.state.values.scalars.hlc = latest;
            Ok(())
        })
    }

    /// Merges and stores everything so far, together with a checkpoint from which a rebuild can resume.
    pub fn mark(&mut self, mark: &[u8]) -> io::Result<()> {
        self.merge()?;
        // With `until`, unmerged changes are no error: after a clock jump, a change can have an earlier stamp than one
        // that it depends on, which is then left out.
        let is_left = std::mem::take(&mut self.changes).values().flat_map(BTreeMap::values).any(|all| !all.is_empty());
        if is_left && self.until.is_none() {
            return Err(invalid("change in backup depends on a missing change"));
        }
        self.rows.settle(Some(mark))?;
        // The loader bypasses the machine, whose values in memory are stale now.
        self.machine.reload()
    }

    pub fn marked(&self) -> io::Result<Option<Vec<u8>>> {
        self.rows.space.get(keys::META, keys::META_MARK)
    }

    /// Returns the summary that the state has reached with the last checkpoint.
    pub fn reached(&mut self) -> io::Result<&Summary> {
        self.reached = self.machine.summary(&self.reached)?;
        Ok(&self.reached)
    }

    pub fn machine(&self) -> &DataMachine {
        &self.machine
    }
}

/// Makes a rebuilt state ready for its region. It cannot be compared with its backups or continued afterwards.
pub fn finish(space: &dyn StateStore) -> io::Result<()> {
    let mut batch = Batch::default();
    batch.delete(keys::META, keys::META_MARK);
    batch.delete(keys::META, keys::META_BEGUN);
    // Drop the progress of snapshots from other regions: their sources may no longer have that data.
    batch.delete_range(keys::META, b"m", b"n");
    // Drop the roles of moved tenants: the region finds out again whether it has to copy, serve or erase each.
    batch.delete_range(keys::DUTY, b"h", b"i");
    // Groups are backed up one after another, so a route may be ahead of them. Its partition's group corrects it.
    for (partition, route) in Ownerships::load(space)?.routes {
        batch.put(keys::META, keys::route(partition), encode(&Route { generation: 0, ..route }));
    }
    // Append each `keys::erasure` row (prefix `z`) to its `keys::earlier_erasure` list, so that erasures can run again.
    dump::rows(space, keys::DUTY, Bound::Included(b"z"), Bound::Excluded(b"{"), |key, value| {
        let earlier = keys::earlier_erasure(key.last_chunk().map_or(0, |id| u64::from_be_bytes(*id)));
        let known = space.get(keys::DUTY, &earlier)?.as_deref().map(stored).transpose()?;
        let fences: Vec<VersionVector> = [known.unwrap_or_default(), vec![stored(value)?]].concat();
        batch.put(keys::DUTY, earlier, encode(&fences));
        batch.delete(keys::DUTY, key);
        Ok(())
    })?;
    space.write(batch)
}

/// Returns the digest of the control plane's objects, and passes them to `emit`.
pub fn objects(space: &dyn StateStore, mut emit: impl FnMut(Write<'_>) -> io::Result<()>) -> io::Result<[u8; 32]> {
    let mut hasher = blake3::Hasher::new();
    dump::rows(space, keys::DATA, Bound::Unbounded, Bound::Unbounded, |key, value| {
        for part in [key, value] {
            hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
        }
        emit((keys::DATA, key, Update::Put(value)))
    })?;
    Ok(*hasher.finalize().as_bytes())
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_owned())
}
