//! Executes the commands that move a partition, and keeps all other commands away from partitions that are not open.
//!
//! Invariant: the generation of an ownership never decreases, its stage changes only as `OwnershipStage::may_become`
//! allows, and a target opens a partition only if its records' hashes match those of the source.

use crate::command::partition::{MoveAttempt, MoveCommand, MoveOutcome, SealedPartition};
use crate::command::remove::{EraseCommand, PurgeCommand};
use crate::command::snapshot::SnapshotCommand;
use crate::command::{Command, IndexCommand, Outcome};
use crate::data::Executor;
use crate::keys;
use crate::state::ownership::{ImportProgress, Ownership, OwnershipStage, PartitionRoute};
use crate::state::rows::{self, RowOwner, RowRange, row_owner};
use crate::view::decode_row;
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

impl Executor<'_> {
    pub(crate) fn owns_partition(&self, partition: PartitionId) -> bool {
        self.machine.is_open(partition, self.state.values.ownerships.rows.get(&partition))
    }

    /// Returns whether a row belongs to an open partition, or to no partition at all.
    pub(crate) fn owns_row(&self, keyspace: Keyspace, key: &[u8]) -> bool {
        let partition = row_owner(keyspace, key).and_then(|owner| owner.partition(self.machine.partitions));
        partition.is_none_or(|partition| self.owns_partition(partition))
    }

    /// Returns whether the partitions of a command are open. Commands that may span partitions check each part later.
    pub(crate) fn owns_command_target(&self, command: &Command) -> bool {
        let owns = |tenant: TenantId| self.owns_partition(tenant.partition(self.machine.partitions));
        match command {
            Command::Transact(_)
            | Command::Read(_)
            | Command::WriteV2(_)
            | Command::Write(_)
            | Command::Diff(_)
            | Command::Fence(..)
            | Command::StockHandover(_)
            | Command::Guarded(_)
            | Command::Residence(_) => owns(command.tenant()),
            Command::Index(command) => owns(index_command_tenant(command)),
            Command::Copy(copy) => owns(copy.tenant),
            Command::Snapshot(SnapshotCommand::Merge { chunk, .. }) => self.owns_partition(chunk.partition),
            Command::Snapshot(SnapshotCommand::Adopt { partition, .. }) => self.owns_partition(*partition),
            Command::Purge(purge) => match purge {
                PurgeCommand::Changes(limits) => limits.iter().all(|(partition, ..)| self.owns_partition(*partition)),
                PurgeCommand::Tombstones { partition, .. } => self.owns_partition(*partition),
                PurgeCommand::Conflicts(tenant, _) | PurgeCommand::Erase(EraseCommand::Tenant(tenant)) => owns(*tenant),
                PurgeCommand::Records(expired) | PurgeCommand::Expire(expired) => owns(expired.tenant),
                PurgeCommand::ExpireByField(expired, _) => owns(expired.tenant),
                PurgeCommand::WriteOffStock(stock) => owns(stock.tenant),
                PurgeCommand::Erase(EraseCommand::DeletedRecords(rows)) => {
                    rows.iter().all(|key| self.owns_row(keys::DATA, key))
                }
                PurgeCommand::Erase(EraseCommand::Rows(rows)) => {
                    rows.iter().all(|(keyspace, key)| self.owns_row(Keyspace(*keyspace), key))
                }
                PurgeCommand::RetainEvents { .. }
                | PurgeCommand::Erase(EraseCommand::AuditKeyLists(_))
                | PurgeCommand::Events(_)
                | PurgeCommand::IdempotencyRows(_)
                | PurgeCommand::Versions(_)
                | PurgeCommand::AuditEntries(..) => true,
            },
            // Checkpoints write only to the platform's tenant, which never moves.
            Command::Audit(_)
            | Command::ReadAudits(_)
            | Command::IndexListens
            | Command::Replicate { .. }
            | Command::Acknowledge { .. }
            | Command::Ingest(_)
            | Command::AssignLease { .. }
            | Command::ClaimLease { .. }
            | Command::Checkpoint(_)
            | Command::Move(_) => true,
        }
    }

    pub(crate) fn execute_move(&mut self, command: MoveCommand) -> io::Result<Outcome> {
        Ok(Outcome::Move(match command {
            MoveCommand::Start { partition, from, generation, epoch } => {
                self.start_import(partition, from, generation, epoch, false)
            }
            MoveCommand::Resume { partition, from, generation, epoch } => {
                self.start_import(partition, from, generation, epoch, true)
            }
            MoveCommand::Import { attempt, sequence, bytes, is_last } => {
                self.import_chunk(attempt, sequence, &bytes, is_last)?
            }
            MoveCommand::Seal(attempt) => self.seal_partition(attempt),
            MoveCommand::Open(attempt, sealed) => self.open_partition(attempt, sealed)?,
            MoveCommand::Abort(attempt) => self.abort_import(attempt),
            MoveCommand::Unseal(attempt) => self.unseal_partition(attempt),
            MoveCommand::Release(attempt) => self.release_partition(attempt)?,
            MoveCommand::Route { partition, group, generation } => self.put_route(partition, group, generation),
        }))
    }

    fn ownership(&self, partition: PartitionId) -> Ownership {
        self.state.values.ownerships.ownership(partition, self.machine.group, self.machine.groups)
    }

    fn put_ownership(&mut self, partition: PartitionId, ownership: Ownership) {
        // Each command checks the current row first, so not even a late or wrong one can violate these.
        let old = self.ownership(partition);
        assert!(old.stage.may_become(&ownership.stage), "invalid stage transition: {old:?} to {ownership:?}");
        assert!(old.generation <= ownership.generation, "generation decreased: {old:?} to {ownership:?}");
        self.view.put(keys::META, keys::ownership(partition), encode(&ownership));
        Arc::make_mut(&mut self.state.values.ownerships).rows.insert(partition, ownership);
    }

    fn start_import(
        &mut self,
        partition: PartitionId,
        from: GroupId,
        generation: u64,
        epoch: u64,
        is_resume: bool,
    ) -> MoveOutcome {
        let old = self.ownership(partition);
        let mut tenants = BTreeSet::new();
        match &old.stage {
            OwnershipStage::Open | OwnershipStage::Sealed(_) => return MoveOutcome::Refused,
            OwnershipStage::Importing(previous) if is_resume => {
                let (keyspace, from, to) = pending_chunk_range(partition);
                self.view.delete_range(keyspace, from, to);
                tenants.clone_from(&previous.tenants);
            }
            OwnershipStage::Importing(previous) => self.discard_import(previous),
            OwnershipStage::Gone => {}
        }
        // Either group may have had the partition in a later generation than the other knows of.
        let generation = generation.max(old.generation) + 1;
        let number = old.last_attempt + 1;
        let attempt = MoveAttempt { partition, from, to: self.machine.group, generation, number };
        let stage = OwnershipStage::Importing(ImportProgress { attempt, epoch, next_sequence: 0, tenants });
        self.put_ownership(partition, Ownership { last_attempt: number, stage, ..old });
        MoveOutcome::Started(attempt)
    }

    fn import_chunk(
        &mut self,
        attempt: MoveAttempt,
        sequence: u64,
        bytes: &[u8],
        is_last: bool,
    ) -> io::Result<MoveOutcome> {
        let Ownership { generation, last_attempt, stage: OwnershipStage::Importing(mut import) } =
            self.ownership(attempt.partition)
        else {
            return Ok(MoveOutcome::Refused);
        };
        if import.attempt != attempt || sequence > import.next_sequence {
            return Ok(MoveOutcome::Refused);
        }
        // A lower number is a repetition, which gets the same outcome.
        if sequence == import.next_sequence {
            if !is_last {
                // Kept in the state, not in memory, so that every replica has it after a restart or a snapshot.
                self.view.put(keys::AUXILIARY, keys::import_chunk(attempt.partition, sequence), bytes);
            } else if !self.import_batch(&mut import, bytes)? {
                return Ok(MoveOutcome::Refused);
            }
            import.next_sequence += 1;
            self.put_ownership(
                attempt.partition,
                Ownership { generation, last_attempt, stage: OwnershipStage::Importing(import) },
            );
        }
        Ok(MoveOutcome::Imported(self.state.log_writer.head().0))
    }

    /// Writes the batch that ends with this chunk. Returns false, and writes nothing, if it is invalid.
    fn import_batch(&mut self, import: &mut ImportProgress, last_chunk: &[u8]) -> io::Result<bool> {
        let partition = import.attempt.partition;
        let partitions = self.machine.partitions;
        let (keyspace, from, to) = pending_chunk_range(partition);
        let pending_chunks = self.view.scan(keyspace, Bound::Included(&from), Bound::Excluded(&to), usize::MAX)?;
        let bytes: Vec<&[u8]> = pending_chunks.iter().map(|(_, chunk)| chunk.as_slice()).chain([last_chunk]).collect();
        let Ok(batch) = Batch::decode(bytes.concat()) else { return Ok(false) };
        let checked = batch.writes().map(|write| check_imported_row(write, partition, partitions));
        let Some(checked) = checked.collect::<Option<Vec<_>>>() else { return Ok(false) };
        pending_chunks.into_iter().for_each(|(key, _)| self.view.delete(keyspace, key));
        for ((keyspace, key, update), (owner, sum)) in batch.writes().zip(checked) {
            if let RowOwner::Tenant(tenant) = owner {
                import.tenants.insert(tenant);
            }
            // The hashes are computed here and not copied, so that `open_partition` finds a record that was lost.
            if keyspace == keys::DATA {
                let (tenant, table, record_key) = keys::parse_record(key);
                let old = convergence::row_sum(
                    tenant,
                    table,
                    record_key,
                    self.load_record(tenant, table, record_key)?.as_ref(),
                );
                self.add_to_bucket(partition, convergence::bucket_index(tenant, table, record_key), sum.minus(old))?;
            }
            match update {
                Update::Put(value) if owner == RowOwner::Shared => self.import_erasure(key, value)?,
                // Other partitions of this group may need a shared row, so none is deleted.
                _ if owner == RowOwner::Shared => {}
                Update::Put(value) => self.view.put(keyspace, key, value),
                Update::Delete => self.view.delete(keyspace, key),
                Update::DeleteTo(to) => self.view.delete_range(keyspace, key.to_vec(), to.to_vec()),
            }
        }
        Ok(true)
    }

    /// Merges a row of an erasure. It may be an older copy of one that this group has for another partition.
    fn import_erasure(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        match self.view.get(keys::AUXILIARY, key)? {
            None => self.view.put(keys::AUXILIARY, key, value),
            Some(existing) if key.starts_with(b"Z") => {
                let mut fences: Vec<VersionVector> = decode_row(&existing)?;
                let mut imported: Vec<VersionVector> = decode(value).unwrap_or_default();
                imported.retain(|fence| !fences.contains(fence));
                fences.extend(imported);
                self.view.put(keys::AUXILIARY, key, encode(&fences));
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn open_partition(&mut self, attempt: MoveAttempt, sealed: SealedPartition) -> io::Result<MoveOutcome> {
        let partition = attempt.partition;
        let old = self.ownership(attempt.partition);
        // A repetition must get the same outcome, also if the partition has moved on since.
        if old.generation >= attempt.generation {
            return Ok(MoveOutcome::Opened);
        }
        if !matches!(&old.stage, OwnershipStage::Importing(import) if import.attempt == attempt && import.next_sequence == sealed.chunk_count)
        {
            return Ok(MoveOutcome::Refused);
        }
        let (keyspace, from, to) = rows::bucket_range(partition);
        let buckets =
            self.view.scan(keyspace, Bound::Included(&from), Bound::Excluded(&to), convergence::BUCKET_COUNT)?;
        let sums = buckets.into_iter().filter_map(|(_, sum)| sum.try_into().ok()).map(DigestSum::from_bytes);
        if sums.fold(DigestSum::ZERO, DigestSum::plus) != sealed.sum {
            return Ok(MoveOutcome::HashMismatch);
        }
        let values = &mut self.state.values;
        values.scalars.hlc = stamp::observe(values.scalars.hlc, sealed.hlc);
        for (origin, position) in sealed.positions {
            self.view.put(keys::META, keys::chain_head(partition, origin), encode(&position));
            values.positions.entry(partition).or_default().insert(origin, position);
        }
        if let Some(merged_vector) = sealed.merged_vector {
            self.view.put(keys::META, keys::merged_vector(partition), encode(&merged_vector));
            values.merged_vectors.insert(partition, merged_vector);
        }
        for (region, transfer) in sealed.transfers {
            self.view.put(keys::META, keys::transfer(partition, region), transfer);
        }
        for (region, vector) in sealed.progress {
            let vectors = values.progress.entry(region).or_default();
            vectors.insert(partition, vector);
            self.view.put(keys::META, keys::progress(region), encode(vectors));
        }
        self.put_ownership(partition, Ownership { generation: attempt.generation, stage: OwnershipStage::Open, ..old });
        self.clear_caches(partition);
        Ok(MoveOutcome::Opened)
    }

    fn abort_import(&mut self, attempt: MoveAttempt) -> MoveOutcome {
        let mut ownership = self.ownership(attempt.partition);
        // The partition may have moved on since; its generation here never falls.
        if ownership.generation >= attempt.generation {
            return MoveOutcome::Opened;
        }
        // A late abort spares the import of a later attempt.
        if let OwnershipStage::Importing(import) = &ownership.stage
            && import.attempt.number <= attempt.number
        {
            self.discard_import(import);
            ownership.stage = OwnershipStage::Gone;
        }
        ownership.last_attempt = ownership.last_attempt.max(attempt.number);
        self.put_ownership(attempt.partition, ownership);
        MoveOutcome::Aborted
    }

    fn discard_import(&mut self, import: &ImportProgress) {
        let tenant_ranges = import.tenants.iter().flat_map(|tenant| rows::tenant_ranges(*tenant));
        self.delete_partition(
            import.attempt.partition,
            tenant_ranges.chain([pending_chunk_range(import.attempt.partition)]).collect(),
        );
    }

    fn seal_partition(&mut self, attempt: MoveAttempt) -> MoveOutcome {
        let old = self.ownership(attempt.partition);
        let may_move = attempt.from == self.machine.group
            && attempt.to != attempt.from
            && attempt.generation > old.generation
            && attempt.partition != TenantId::PLATFORM.partition(self.machine.partitions);
        match old.stage {
            OwnershipStage::Sealed(sealed) if sealed == attempt => MoveOutcome::Done,
            OwnershipStage::Open if may_move => {
                self.put_ownership(attempt.partition, Ownership { stage: OwnershipStage::Sealed(attempt), ..old });
                MoveOutcome::Done
            }
            _ => MoveOutcome::Refused,
        }
    }

    fn unseal_partition(&mut self, attempt: MoveAttempt) -> MoveOutcome {
        let old = self.ownership(attempt.partition);
        if old.stage != OwnershipStage::Sealed(attempt) {
            return MoveOutcome::Refused;
        }
        self.put_ownership(attempt.partition, Ownership { stage: OwnershipStage::Open, ..old });
        MoveOutcome::Done
    }

    fn release_partition(&mut self, attempt: MoveAttempt) -> io::Result<MoveOutcome> {
        let partition = attempt.partition;
        let old = self.ownership(attempt.partition);
        if old.stage != OwnershipStage::Sealed(attempt) {
            return Ok(if old.generation >= attempt.generation { MoveOutcome::Done } else { MoveOutcome::Refused });
        }
        // The seal was applied before the target opened, so no write of the partition is pending.
        let tenant_ranges =
            rows::occupied_tenant_ranges(&*self.machine.state_store, partition, self.machine.partitions)?;
        self.delete_partition(partition, tenant_ranges);
        let values = &mut self.state.values;
        for origin in values.positions.remove(&partition).unwrap_or_default().into_keys() {
            self.view.delete(keys::META, keys::chain_head(partition, origin));
        }
        if values.merged_vectors.remove(&partition).is_some() {
            self.view.delete(keys::META, keys::merged_vector(partition));
        }
        for (region, vectors) in &mut values.progress {
            if vectors.remove(&partition).is_some() {
                self.view.put(keys::META, keys::progress(*region), encode(vectors));
            }
        }
        let key = |region| keys::transfer(partition, RegionId::new(region));
        let from = key(0);
        let to = key(u16::MAX);
        for (key, _) in self.view.scan(keys::META, Bound::Included(&from), Bound::Included(&to), usize::MAX)? {
            self.view.delete(keys::META, key);
        }
        self.put_ownership(partition, Ownership { generation: attempt.generation, stage: OwnershipStage::Gone, ..old });
        Ok(MoveOutcome::Done)
    }

    /// Deletes `ranges`, and all ranges whose keys begin with the partition's id.
    fn delete_partition(&mut self, partition: PartitionId, ranges: Vec<RowRange>) {
        let all_ranges =
            ranges.into_iter().chain(rows::partition_ranges(partition)).chain([rows::bucket_range(partition)]);
        all_ranges.for_each(|(keyspace, from, to)| self.view.delete_range(keyspace, from, to));
        self.clear_caches(partition);
    }

    fn clear_caches(&mut self, partition: PartitionId) {
        let partitions = self.machine.partitions;
        self.state.bucket_sums.retain(|(owner, _), _| *owner != partition);
        self.state.table_states.retain(|(tenant, _), _| tenant.partition(partitions) != partition);
        self.state.fences.retain(|(tenant, _), _| tenant.partition(partitions) != partition);
    }

    fn put_route(&mut self, partition: PartitionId, group: GroupId, generation: u64) -> MoveOutcome {
        let old = self.state.values.ownerships.route(partition, self.machine.groups);
        if old.is_superseded_by(group, generation) {
            let former = old.former.into_iter().chain([old.group]).filter(|former| *former != group).collect();
            let route = PartitionRoute { group, generation, former };
            self.view.put(keys::META, keys::route(partition), encode(&route));
            Arc::make_mut(&mut self.state.values.ownerships).routes.insert(partition, route);
        }
        MoveOutcome::Done
    }
}

fn index_command_tenant(command: &IndexCommand) -> TenantId {
    match command {
        IndexCommand::Define { tenant, .. } | IndexCommand::Build { tenant, .. } => *tenant,
        IndexCommand::Versioned(_, command) => index_command_tenant(command),
    }
}

/// Returns the range of the chunks of a batch whose last chunk has not arrived.
fn pending_chunk_range(partition: PartitionId) -> RowRange {
    (keys::AUXILIARY, keys::import_chunk(partition, 0), keys::import_chunk(partition, u64::MAX))
}

/// Returns the owner of an imported row, and its hash if it is a record. Returns `None` if it must not be written.
fn check_imported_row(
    (keyspace, key, update): Write<'_>,
    partition: PartitionId,
    partitions: u16,
) -> Option<(RowOwner, DigestSum)> {
    let owner = row_owner(keyspace, key).filter(|owner| owner.moves_with(partition, partitions))?;
    match update {
        Update::DeleteTo(_) if keyspace == keys::DATA => None,
        Update::Put(value) if keyspace == keys::DATA => {
            let (tenant, table, record_key) = keys::parse_record(key);
            let record = decode::<Record>(value).ok()?;
            Some((owner, convergence::row_sum(tenant, table, record_key, Some(&record))))
        }
        _ => Some((owner, DigestSum::ZERO)),
    }
}
