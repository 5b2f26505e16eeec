//! Executes the commands that move a partition, and keeps all other commands away from partitions that are not open.
//!
//! Invariant: the generation of an ownership never decreases, its stage changes only as `OwnershipStage::may_become`
//! allows, and a target opens a partition only if its records' hashes match those of the source.

use crate::command::partition::{Closing, Move, MoveCommand, MoveOutcome};
use crate::command::remove::{EraseCommand, PurgeCommand};
use crate::command::snapshot::SnapshotCommand;
use crate::command::{Command, IndexCommand, Outcome};
use crate::data::Step;
use crate::keys;
use crate::state::ownership::{Import, Ownership, Route, Stage};
use crate::state::rows::{self, Owner, Range, owner_of};
use crate::view::stored;
use model::codec::{decode, encode};
use model::{GroupId, PartitionId, Record, RegionId, TenantId, VersionVector};
use replication::convergence::{self, DigestSum};
use replication::stamp;
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use storage::batch::{Update, Write};
use storage::{Batch, Keyspace};

impl Step<'_> {
    pub(crate) fn owns_partition(&self, partition: PartitionId) -> bool {
        self.machine.is_open(partition, self.state.values.ownerships.rows.get(&partition))
    }

    /// Returns whether a row is of an open partition, or of none.
    pub(crate) fn owns_row(&self, keyspace: Keyspace, key: &[u8]) -> bool {
        let partition = owner_of(keyspace, key).and_then(|owner| owner.partition(self.machine.partitions));
        partition.is_none_or(|partition| self.owns_partition(partition))
    }

    /// Returns whether the partitions of a command are open. Commands that may span partitions check each part later.
    pub(crate) fn owns_subject(&self, command: &Command) -> bool {
        let owns = |tenant: TenantId| self.owns_partition(tenant.partition(self.machine.partitions));
        match command {
            Command::Transact(_)
            | Command::Read(_)
            | Command::Exact(_)
            | Command::Write(_)
            | Command::Compare(_)
            | Command::Fence(..)
            | Command::Handover(_)
            | Command::Guarded(_)
            | Command::Residence(_) => owns(command.tenant()),
            Command::Index(command) => owns(indexed(command)),
            Command::Copy(copy) => owns(copy.tenant),
            Command::Snapshot(SnapshotCommand::Join { piece, .. }) => self.owns_partition(piece.partition),
            Command::Snapshot(SnapshotCommand::Adopt { partition, .. }) => self.owns_partition(*partition),
            Command::Purge(purge) => match purge {
                PurgeCommand::Changes(upto) => upto.iter().all(|(partition, ..)| self.owns_partition(*partition)),
                PurgeCommand::Deletions { partition, .. } => self.owns_partition(*partition),
                PurgeCommand::Conflicts(tenant, _) | PurgeCommand::Erase(EraseCommand::Tenant(tenant)) => owns(*tenant),
                PurgeCommand::Records(expired) | PurgeCommand::Expire(expired) => owns(expired.tenant),
                PurgeCommand::Due(expired, _) => owns(expired.tenant),
                PurgeCommand::Overdrawn(stock) => owns(stock.tenant),
                PurgeCommand::Erase(EraseCommand::Remains(rows)) => {
                    rows.iter().all(|key| self.owns_row(keys::DATA, key))
                }
                PurgeCommand::Erase(EraseCommand::Rows(rows)) => {
                    rows.iter().all(|(keyspace, key)| self.owns_row(Keyspace(*keyspace), key))
                }
                PurgeCommand::Needs { .. }
                | PurgeCommand::Erase(EraseCommand::Lists(_))
                | PurgeCommand::Events(_)
                | PurgeCommand::Requests(_)
                | PurgeCommand::Versions(_)
                | PurgeCommand::Entries(..) => true,
            },
            // Checkpoints write only to the platform's tenant, which never moves.
            Command::Audit(_)
            | Command::ReadAudits(_)
            | Command::IndexListens
            | Command::Foreign { .. }
            | Command::Progress { .. }
            | Command::Ingest(_)
            | Command::Assign { .. }
            | Command::Claim { .. }
            | Command::Report(_)
            | Command::Move(_) => true,
        }
    }

    pub(crate) fn execute_move(&mut self, command: MoveCommand) -> io::Result<Outcome> {
        Ok(Outcome::Move(match command {
            MoveCommand::Begin { partition, from, generation, epoch } => {
                self.begin_import(partition, from, generation, epoch, false)
            }
            MoveCommand::Resume { partition, from, generation, epoch } => {
                self.begin_import(partition, from, generation, epoch, true)
            }
            MoveCommand::Import { attempt, sequence, bytes, is_last } => {
                self.import_piece(attempt, sequence, &bytes, is_last)?
            }
            MoveCommand::Seal(attempt) => self.seal_partition(attempt),
            MoveCommand::Open(attempt, closing) => self.open_partition(attempt, closing)?,
            MoveCommand::Abort(attempt) => self.abort_import(attempt),
            MoveCommand::Unseal(attempt) => self.unseal_partition(attempt),
            MoveCommand::Release(attempt) => self.release_partition(attempt)?,
            MoveCommand::Route { partition, group, generation } => self.put_route(partition, group, generation),
        }))
    }

    fn ownership_of(&self, partition: PartitionId) -> Ownership {
        self.state.values.ownerships.ownership(partition, self.machine.group, self.machine.groups)
    }

    fn put_ownership(&mut self, partition: PartitionId, ownership: Ownership) {
        // Each command checks the current row first, so not even a late or wrong one can violate these.
        let old = self.ownership_of(partition);
        assert!(old.stage.may_become(&ownership.stage), "invalid stage transition: {old:?} to {ownership:?}");
        assert!(old.generation <= ownership.generation, "generation decreased: {old:?} to {ownership:?}");
        self.view.put(keys::META, keys::ownership(partition), encode(&ownership));
        Arc::make_mut(&mut self.state.values.ownerships).rows.insert(partition, ownership);
    }

    fn begin_import(
        &mut self,
        partition: PartitionId,
        from: GroupId,
        generation: u64,
        epoch: u64,
        resumes: bool,
    ) -> MoveOutcome {
        let old = self.ownership_of(partition);
        let mut tenants = BTreeSet::new();
        match &old.stage {
            Stage::Open | Stage::Sealed(_) => return MoveOutcome::Refused,
            Stage::Importing(earlier) if resumes => {
                let (keyspace, from, to) = pieces(partition);
                self.view.delete_range(keyspace, from, to);
                tenants.clone_from(&earlier.tenants);
            }
            Stage::Importing(earlier) => self.discard_import(earlier),
            Stage::Gone => {}
        }
        // Either group may have had the partition in a later generation than the other knows of.
        let generation = generation.max(old.generation) + 1;
        let number = old.last_attempt + 1;
        let attempt = Move { partition, from, to: self.machine.group, generation, number };
        let stage = Stage::Importing(Import { attempt, epoch, next: 0, tenants });
        self.put_ownership(partition, Ownership { last_attempt: number, stage, ..old });
        MoveOutcome::Begun(attempt)
    }

    fn import_piece(&mut self, attempt: Move, sequence: u64, bytes: &[u8], is_last: bool) -> io::Result<MoveOutcome> {
        let Ownership { generation, last_attempt, stage: Stage::Importing(mut import) } =
            self.ownership_of(attempt.partition)
        else {
            return Ok(MoveOutcome::Refused);
        };
        if import.attempt != attempt || sequence > import.next {
            return Ok(MoveOutcome::Refused);
        }
        // A lower number is a repetition, which gets the same outcome.
        if sequence == import.next {
            if !is_last {
                // Kept in the state, not in memory, so that every replica has it after a restart or a snapshot.
                self.view.put(keys::DUTY, keys::import_piece(attempt.partition, sequence), bytes);
            } else if !self.import_batch(&mut import, bytes)? {
                return Ok(MoveOutcome::Refused);
            }
            import.next += 1;
            self.put_ownership(
                attempt.partition,
                Ownership { generation, last_attempt, stage: Stage::Importing(import) },
            );
        }
        Ok(MoveOutcome::Imported(self.state.log_writer.head().0))
    }

    /// Writes the batch that ends with this chunk. Returns false, and writes nothing, if it is invalid.
    fn import_batch(&mut self, import: &mut Import, last: &[u8]) -> io::Result<bool> {
        let partition = import.attempt.partition;
        let partitions = self.machine.partitions;
        let (keyspace, from, to) = pieces(partition);
        let earlier = self.view.scan(keyspace, Bound::Included(&from), Bound::Excluded(&to), usize::MAX)?;
        let bytes: Vec<&[u8]> = earlier.iter().map(|(_, piece)| piece.as_slice()).chain([last]).collect();
        let Ok(batch) = Batch::decode(bytes.concat()) else { return Ok(false) };
        let checked = batch.writes().map(|write| check(write, partition, partitions));
        let Some(checked) = checked.collect::<Option<Vec<_>>>() else { return Ok(false) };
        earlier.into_iter().for_each(|(key, _)| self.view.delete(keyspace, key));
        for ((keyspace, key, update), (owner, sum)) in batch.writes().zip(checked) {
            if let Owner::Tenant(tenant) = owner {
                import.tenants.insert(tenant);
            }
            // The hashes are computed here and not copied, so that `open_partition` finds a record that was lost.
            if keyspace == keys::DATA {
                let (tenant, table, name) = keys::parse_record(key);
                let old = convergence::row_sum(tenant, table, name, self.load(tenant, table, name)?.as_ref());
                self.add_to_bucket(partition, convergence::bucket_index(tenant, table, name), sum.minus(old))?;
            }
            match update {
                Update::Put(value) if owner == Owner::Shared => self.import_erasure(key, value)?,
                // Other partitions of this group may need a shared row, so none is deleted.
                _ if owner == Owner::Shared => {}
                Update::Put(value) => self.view.put(keyspace, key, value),
                Update::Delete => self.view.delete(keyspace, key),
                Update::DeleteTo(to) => self.view.delete_range(keyspace, key.to_vec(), to.to_vec()),
            }
        }
        Ok(true)
    }

    /// Merges a row of an erasure. It may be an older copy of one that this group has for another partition.
    fn import_erasure(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        match self.view.get(keys::DUTY, key)? {
            None => self.view.put(keys::DUTY, key, value),
            Some(known) if key.starts_with(b"Z") => {
                let mut fences: Vec<VersionVector> = stored(&known)?;
                let mut imported: Vec<VersionVector> = decode(value).unwrap_or_default();
                imported.retain(|fence| !fences.contains(fence));
                fences.extend(imported);
                self.view.put(keys::DUTY, key, encode(&fences));
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn open_partition(&mut self, attempt: Move, closing: Closing) -> io::Result<MoveOutcome> {
        let partition = attempt.partition;
        let old = self.ownership_of(attempt.partition);
        // A repetition must get the same outcome, also if the partition has moved on since.
        if old.generation >= attempt.generation {
            return Ok(MoveOutcome::Opened);
        }
        if !matches!(&old.stage, Stage::Importing(import) if import.attempt == attempt && import.next == closing.pieces)
        {
            return Ok(MoveOutcome::Refused);
        }
        let (keyspace, from, to) = rows::buckets(partition);
        let buckets =
            self.view.scan(keyspace, Bound::Included(&from), Bound::Excluded(&to), convergence::BUCKET_COUNT)?;
        let sums = buckets.into_iter().filter_map(|(_, sum)| sum.try_into().ok()).map(DigestSum::from_bytes);
        if sums.fold(DigestSum::ZERO, DigestSum::plus) != closing.sum {
            return Ok(MoveOutcome::Differs);
        }
        let values = &mut self.state.values;
        values.scalars.hlc = stamp::observe(values.scalars.hlc, closing.hlc);
        for (origin, position) in closing.positions {
            self.view.put(keys::META, keys::chain(partition, origin), encode(&position));
            values.positions.entry(partition).or_default().insert(origin, position);
        }
        if let Some(joined) = closing.joined {
            self.view.put(keys::META, keys::joined(partition), encode(&joined));
            values.joined.insert(partition, joined);
        }
        for (region, transfer) in closing.transfers {
            self.view.put(keys::META, keys::transfer(partition, region), transfer);
        }
        for (region, vector) in closing.progress {
            let known = values.progress.entry(region).or_default();
            known.insert(partition, vector);
            self.view.put(keys::META, keys::progress(region), encode(known));
        }
        self.put_ownership(partition, Ownership { generation: attempt.generation, stage: Stage::Open, ..old });
        self.clear_caches(partition);
        Ok(MoveOutcome::Opened)
    }

    fn abort_import(&mut self, attempt: Move) -> MoveOutcome {
        let mut ownership = self.ownership_of(attempt.partition);
        // The partition may have moved on since; its generation here never falls.
        if ownership.generation >= attempt.generation {
            return MoveOutcome::Opened;
        }
        // A late abort spares the import of a later attempt.
        if let Stage::Importing(import) = &ownership.stage
            && import.attempt.number <= attempt.number
        {
            self.discard_import(import);
            ownership.stage = Stage::Gone;
        }
        ownership.last_attempt = ownership.last_attempt.max(attempt.number);
        self.put_ownership(attempt.partition, ownership);
        MoveOutcome::Aborted
    }

    fn discard_import(&mut self, import: &Import) {
        let of_tenants = import.tenants.iter().flat_map(|tenant| rows::of_tenant(*tenant));
        self.delete_partition(import.attempt.partition, of_tenants.chain([pieces(import.attempt.partition)]).collect());
    }

    fn seal_partition(&mut self, attempt: Move) -> MoveOutcome {
        let old = self.ownership_of(attempt.partition);
        let may_move = attempt.from == self.machine.group
            && attempt.to != attempt.from
            && attempt.generation > old.generation
            && attempt.partition != TenantId::PLATFORM.partition(self.machine.partitions);
        match old.stage {
            Stage::Sealed(known) if known == attempt => MoveOutcome::Done,
            Stage::Open if may_move => {
                self.put_ownership(attempt.partition, Ownership { stage: Stage::Sealed(attempt), ..old });
                MoveOutcome::Done
            }
            _ => MoveOutcome::Refused,
        }
    }

    fn unseal_partition(&mut self, attempt: Move) -> MoveOutcome {
        let old = self.ownership_of(attempt.partition);
        if old.stage != Stage::Sealed(attempt) {
            return MoveOutcome::Refused;
        }
        self.put_ownership(attempt.partition, Ownership { stage: Stage::Open, ..old });
        MoveOutcome::Done
    }

    fn release_partition(&mut self, attempt: Move) -> io::Result<MoveOutcome> {
        let partition = attempt.partition;
        let old = self.ownership_of(attempt.partition);
        if old.stage != Stage::Sealed(attempt) {
            return Ok(if old.generation >= attempt.generation { MoveOutcome::Done } else { MoveOutcome::Refused });
        }
        // The seal was applied before the target opened, so no write of the partition is pending.
        let of_tenants = rows::of_tenants_in(&*self.machine.space, partition, self.machine.partitions)?;
        self.delete_partition(partition, of_tenants);
        let values = &mut self.state.values;
        for origin in values.positions.remove(&partition).unwrap_or_default().into_keys() {
            self.view.delete(keys::META, keys::chain(partition, origin));
        }
        if values.joined.remove(&partition).is_some() {
            self.view.delete(keys::META, keys::joined(partition));
        }
        for (region, known) in &mut values.progress {
            if known.remove(&partition).is_some() {
                self.view.put(keys::META, keys::progress(*region), encode(known));
            }
        }
        let key = |region| keys::transfer(partition, RegionId::new(region));
        let from = key(0);
        let to = key(u16::MAX);
        for (key, _) in self.view.scan(keys::META, Bound::Included(&from), Bound::Included(&to), usize::MAX)? {
            self.view.delete(keys::META, key);
        }
        self.put_ownership(partition, Ownership { generation: attempt.generation, stage: Stage::Gone, ..old });
        Ok(MoveOutcome::Done)
    }

    /// Deletes some ranges, and those that the partition's own number names.
    fn delete_partition(&mut self, partition: PartitionId, ranges: Vec<Range>) {
        let all = ranges.into_iter().chain(rows::of_partition(partition)).chain([rows::buckets(partition)]);
        all.for_each(|(keyspace, from, to)| self.view.delete_range(keyspace, from, to));
        self.clear_caches(partition);
    }

    fn clear_caches(&mut self, partition: PartitionId) {
        let partitions = self.machine.partitions;
        self.state.sums.retain(|(owner, _), _| *owner != partition);
        self.state.derived.retain(|(tenant, _), _| tenant.partition(partitions) != partition);
        self.state.fences.retain(|(tenant, _), _| tenant.partition(partitions) != partition);
    }

    fn put_route(&mut self, partition: PartitionId, group: GroupId, generation: u64) -> MoveOutcome {
        let old = self.state.values.ownerships.route(partition, self.machine.groups);
        if old.yields_to(group, generation) {
            let former = old.former.into_iter().chain([old.group]).filter(|former| *former != group).collect();
            let route = Route { group, generation, former };
            self.view.put(keys::META, keys::route(partition), encode(&route));
            Arc::make_mut(&mut self.state.values.ownerships).routes.insert(partition, route);
        }
        MoveOutcome::Done
    }
}

fn indexed(command: &IndexCommand) -> TenantId {
    match command {
        IndexCommand::Define { tenant, .. } | IndexCommand::Build { tenant, .. } => *tenant,
        IndexCommand::Versioned(_, command) => indexed(command),
    }
}

/// Returns the range of the chunks of a batch whose last chunk has not arrived.
fn pieces(partition: PartitionId) -> Range {
    (keys::DUTY, keys::import_piece(partition, 0), keys::import_piece(partition, u64::MAX))
}

/// Returns the owner of an imported row, and its hash if it is a record. Returns `None` if it must not be written.
fn check((keyspace, key, update): Write<'_>, partition: PartitionId, partitions: u16) -> Option<(Owner, DigestSum)> {
    let owner = owner_of(keyspace, key).filter(|owner| owner.moves_with(partition, partitions))?;
    match update {
        Update::DeleteTo(_) if keyspace == keys::DATA => None,
        Update::Put(value) if keyspace == keys::DATA => {
            let (tenant, table, name) = keys::parse_record(key);
            let record = decode::<Record>(value).ok()?;
            Some((owner, convergence::row_sum(tenant, table, name, Some(&record))))
        }
        _ => Some((owner, DigestSum::ZERO)),
    }
}
