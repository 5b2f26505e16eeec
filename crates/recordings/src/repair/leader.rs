//! From rows to files, on the leader of a tenant's group: follows the change log for new and deleted blobs, and makes a
//! pass over all rows of a bucket whenever rows or files may have changed in another way.
//!
//! Invariant: every blob in a bucket is queued from the change log or found by a pass. Any break in the followed
//! changes invalidates the passes of the partition, and its backlog is partial until a new one has finished.

use super::outbox::{RepairMessage, RepairOutbox};
use super::placement::{BucketId, SlotPlacement};
use super::queue::{PassBasis, RepairEntry, RepairQueue};
use super::reconcile::{BATCH_BLOBS_MAX, BlobReconciler, RepairTask};
use super::row_status::{read_record, snapshot_changes};
use crate::archive::{ArchiveHead, FileRow, JournalEntry};
use crate::row::Row;
use blobs::placement::holders;
use blobs::{BlobName, Id};
use futures::FutureExt as _;
use machine::command::RecordSelection;
use machine::control::gaps::GapChange;
use machine::control::{ControlCommand, ControlState};
use machine::draft::AuditDraft;
use machine::regions::residence::{FillProgress, RegionRole};
use model::{GroupId, PartitionId, RegionId, TenantId, VersionVector};
use parking_lot::Mutex;
use replica::Node;
use replica::backlog::{self, ARCHIVE_BUCKET, BacklogRequest, BacklogScope, RepairBacklog};
use replica::wait::run_blocking;
use replication::Change;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

/// The time for which changes are collected into a batch.
const BATCH_DELAY: Duration = Duration::from_millis(200);
/// The time that an upload of this region has to write its last copy, and to reach another region.
const LOCAL_UPLOAD_DELAY: Duration = Duration::from_secs(1);
const BATCH_CHANGES_MAX: usize = 256;
const BATCH_TASKS_MAX: usize = 512;
/// The pause after each page of a pass.
const PAGE_DELAY: Duration = Duration::from_millis(10);
/// The time for which a request about one tenant waits for its blobs.
const TENANT_BACKLOG_TIMEOUT: Duration = Duration::from_secs(2);

type PassPage = (usize, Vec<RepairEntry>, Option<String>);

/// The facts about a partition that change when rows come or go without the change log.
#[derive(PartialEq, Eq)]
struct PartitionSource {
    /// The group, the partition's generation there, and the number of deletions of the replica.
    replica_version: (GroupId, u64, u64),
    snapshot_changes: VersionVector,
    is_snapshot_applied: bool,
}

#[derive(Default)]
struct LeaderState {
    /// The epoch of `placement`.
    epoch: Option<u64>,
    placement: SlotPlacement,
    /// The partitions with buckets that this node leads, with the changes that it has followed.
    partitions: BTreeMap<PartitionId, (PartitionSource, VersionVector)>,
    /// The last commit of the archive that this node has followed as the leader.
    archive_epoch: Option<u64>,
    queue: RepairQueue,
    /// The blobs that are left out because their loss is accepted, and the version of the control plane that says so.
    abandoned: (BTreeSet<BlobName>, u64),
}

pub(super) struct RepairLeader {
    node: Arc<Node>,
    reconciler: Arc<BlobReconciler>,
    outbox: Arc<RepairOutbox>,
    state: Mutex<LeaderState>,
    pass_ready: Notify,
    task_ready: Notify,
}

impl RepairLeader {
    pub(super) fn new(reconciler: Arc<BlobReconciler>, outbox: Arc<RepairOutbox>) -> Self {
        let node = Arc::clone(&reconciler.node);
        let state = Mutex::default();
        Self { node, reconciler, outbox, state, pass_ready: Notify::new(), task_ready: Notify::new() }
    }

    /// Runs until the node stops.
    pub(super) async fn run(&self) {
        futures::join!(self.follow_changes(), self.run_tasks(), self.run_passes());
    }

    /// Schedules a new comparison of all rows with files.
    pub(super) fn recheck(&self) {
        let mut state = self.state.lock();
        state.queue.invalidate_passes(|_| true);
        state.queue.make_all_due();
        self.pass_ready.notify_one();
        self.task_ready.notify_one();
    }

    pub(super) async fn serve_backlog(&self, request: &BacklogRequest) -> Option<BTreeMap<TenantId, RepairBacklog>> {
        (self.node.control().topology.epoch >= request.epoch).then_some(())?;
        let deadline = Instant::now() + TENANT_BACKLOG_TIMEOUT;
        loop {
            let by_tenant = self.backlog_by_tenant(&request.scope)?;
            let is_catching_up = |backlog: &RepairBacklog| !backlog.is_partial && backlog.below_majority.files > 0;
            if !matches!(request.scope, BacklogScope::Tenant(..))
                || !by_tenant.values().any(is_catching_up)
                || Instant::now() >= deadline
            {
                return Some(by_tenant);
            }
            sleep(BATCH_DELAY / 2).await;
        }
    }

    fn backlog_by_tenant(&self, scope: &BacklogScope) -> Option<BTreeMap<TenantId, RepairBacklog>> {
        self.step().ok()?;
        let node = &self.node;
        let mut state = self.state.lock();
        let control = node.control();
        let abandoned = state.queue.remove_abandoned(|name| control.is_file_loss_accepted(name.tenant, name.id.0));
        state.abandoned.0.extend(abandoned);
        let mut by_tenant = state.queue.backlog_by_tenant(scope);
        by_tenant.retain(|tenant, _| node.tenant_group(*tenant).group.has_live_leader());
        if let BacklogScope::Tenant(tenant, changes) = scope {
            let followed = state.partitions.get(&node.tenant_partition(*tenant));
            let has_all = followed.is_some_and(|(source, seen)| source.is_snapshot_applied && seen.covers(changes));
            by_tenant.retain(|other, _| other == tenant);
            by_tenant.values_mut().for_each(|backlog| backlog.is_partial |= !has_all);
        }
        Some(by_tenant)
    }

    /// Returns the backlog of all tenants that this node leads.
    pub(super) fn total_backlog(&self) -> RepairBacklog {
        let by_tenant = self.state.lock().queue.backlog_by_tenant(&BacklogScope::All);
        let mut sum = RepairBacklog::default();
        by_tenant.values().for_each(|backlog| sum.add(backlog));
        sum
    }

    pub(super) fn incomplete_count(&self) -> u64 {
        self.state.lock().queue.incomplete_count()
    }

    pub(super) fn missing_files(&self, tenant: TenantId) -> Vec<([u8; 16], String)> {
        let state = self.state.lock();
        let names = state.queue.unavailable_blobs().filter(|name| name.tenant == tenant);
        names.map(|name| (name.id.0, name.path())).collect()
    }

    pub(super) fn is_settled(&self) -> bool {
        self.step().is_ok_and(|has_more| !has_more) && self.state.lock().queue.is_settled()
    }

    async fn follow_changes(&self) {
        let mut leadership_watchers = Vec::new();
        let mut changes = vec![self.node.control.machine.subscribe()];
        loop {
            for data_group in self.node.data_groups.values().skip(leadership_watchers.len()) {
                leadership_watchers.push(data_group.group.watch_leadership());
                changes.push(data_group.machine.subscribe());
            }
            changes.iter_mut().for_each(|changes| changes.mark_unchanged());
            match self.step() {
                Ok(true) => tokio::task::yield_now().await,
                Ok(false) => {
                    let mut wakeups =
                        vec![self.node.data_groups.wait_for_more_than(leadership_watchers.len()).map(Ok).boxed()];
                    for changes in &mut changes {
                        wakeups.push(changes.changed().boxed());
                    }
                    for leadership in &mut leadership_watchers {
                        wakeups.push(leadership.changed().boxed());
                    }
                    let _ = futures::future::select_all(wakeups).await;
                    sleep(BATCH_DELAY).await;
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot read bucket changes; retrying");
                    sleep(BATCH_DELAY).await;
                }
            }
        }
    }

    /// Brings the state in line with the control plane and the groups, and reads some changes. Returns whether there
    /// are more.
    fn step(&self) -> io::Result<bool> {
        let node = &*self.node;
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let control = node.control();
        if state.epoch != Some(control.topology.epoch) {
            let placement = SlotPlacement::from_topology(&control.topology, node.region.id);
            if placement != state.placement {
                state.queue.invalidate_passes(|_| true);
            }
            state.epoch = Some(control.topology.epoch);
            state.placement = placement;
            state.queue.make_all_due();
            self.task_ready.notify_one();
        }
        if std::mem::replace(&mut state.abandoned.1, control.version) != control.version {
            // A file that has come back in another region is needed in this one too.
            let recovered =
                state.abandoned.0.extract_if(.., |name| !control.is_file_loss_accepted(name.tenant, name.id.0));
            let tenants = BTreeSet::from_iter(recovered.map(|name| name.tenant));
            if !tenants.is_empty() {
                state.queue.invalidate_passes(|tenant| tenants.contains(&tenant));
            }
        }
        let mut buckets = BTreeMap::new();
        let mut partitions = BTreeSet::new();
        for (tenant, bucket) in backlog::stored_buckets(&control, node.region.id) {
            if !node.tenant_group(tenant).group.is_leader() || !node.serves(tenant) {
                continue;
            }
            if (tenant, bucket) == ARCHIVE_BUCKET {
                buckets.insert(ARCHIVE_BUCKET, PassBasis { regions: Vec::new(), copied: Some(VersionVector::new()) });
            } else {
                buckets.insert((tenant, bucket), pass_basis(node, &control, tenant)?);
                partitions.insert(node.tenant_partition(tenant));
            }
        }
        state.queue.set_buckets(buckets);
        state.partitions.retain(|partition, _| partitions.contains(partition));
        self.read_journal(state)?;
        let mut has_more = false;
        for partition in partitions {
            has_more |= self.read_changes(state, partition)?;
        }
        if state.queue.next_pass().is_some() {
            self.pass_ready.notify_one();
        }
        Ok(has_more)
    }

    /// Queues the new files of the archive, whose last copy their writer has not waited for.
    fn read_journal(&self, state: &mut LeaderState) -> io::Result<()> {
        if !state.queue.has_bucket(ARCHIVE_BUCKET) {
            state.archive_epoch = None;
            return Ok(());
        }
        let state_store = self.node.home_group().machine.read_store();
        let last = ArchiveHead::read(&*state_store)?.map_or(0, |head| head.epoch);
        // A new leader makes a pass.
        for epoch in state.archive_epoch.unwrap_or(last) + 1..=last {
            let Some(journal) = JournalEntry::read(&*state_store, epoch)? else {
                state.queue.invalidate_passes(|tenant| tenant == ARCHIVE_BUCKET.0);
                break;
            };
            for id in journal.added {
                let Some(mut entry) = FileRow::read(&*state_store, id)?.map(|row| self.archive_entry(&row)) else {
                    continue;
                };
                entry.task.health.has_majority = true;
                entry.due += LOCAL_UPLOAD_DELAY;
                state.queue.add(RepairEntry { change: Some((self.node.region.origin(), epoch)), ..entry });
                self.task_ready.notify_one();
            }
            journal.removed.into_iter().for_each(|id| state.queue.remove(BlobName::in_archive(id)));
        }
        state.archive_epoch = Some(last);
        Ok(())
    }

    fn archive_entry(&self, row: &FileRow) -> RepairEntry {
        let task = RepairTask::new(row.blob_name(), row.blob(), true);
        let since_ms = crate::archive::FileLabel(row.id).written_ms();
        let region = self.node.region.id;
        RepairEntry { task, recording: row.id, region, since_ms, change: None, attempts: 0, due: Instant::now() }
    }

    fn read_changes(&self, state: &mut LeaderState, partition: PartitionId) -> io::Result<bool> {
        let data_group = &self.node.data_groups[&self.node.partition_group_id(partition)];
        let vector = data_group.machine.vector(partition);
        let snapshot_vector = snapshot_changes(&data_group.machine, partition)?;
        let replica_version =
            (data_group.group.id(), data_group.machine.generation(partition), data_group.group.deletion_count());
        let source = PartitionSource {
            replica_version,
            is_snapshot_applied: vector.covers(&snapshot_vector),
            snapshot_changes: snapshot_vector,
        };
        let followed = state.partitions.get(&partition).filter(|(known, _)| *known == source);
        let Some(mut seen) = followed.map(|(_, seen)| seen.clone()) else {
            self.skip_to(state, partition, source, vector);
            return Ok(false);
        };
        let mut message = RepairMessage::default();
        for (origin, last) in vector.clone().iter() {
            let after = seen.get(origin);
            if after >= last {
                continue;
            }
            let from = Bound::Excluded(after);
            let (changes, _) = data_group.machine.changes_from(partition, origin, from, false, BATCH_CHANGES_MAX)?;
            if changes.is_empty() || !changes.iter().zip(after + 1..).all(|(entry, next)| entry.header.sequence == next)
            {
                self.skip_to(state, partition, source, vector);
                return Ok(false);
            }
            for change in &changes {
                self.queue_change(&mut state.queue, change, &mut message.deleted)?;
                seen.raise(origin, change.header.sequence);
            }
        }
        if !message.deleted.is_empty() {
            self.outbox.broadcast(&message);
        }
        let has_more = !seen.covers(&vector);
        state.partitions.insert(partition, (source, seen));
        Ok(has_more)
    }

    /// Continues from `vector`. Passes find the blobs of the skipped changes, and sweeps their deletions.
    fn skip_to(&self, state: &mut LeaderState, partition: PartitionId, source: PartitionSource, vector: VersionVector) {
        state.partitions.insert(partition, (source, vector));
        state.queue.invalidate_passes(|tenant| self.node.tenant_partition(tenant) == partition);
        self.outbox.broadcast(&RepairMessage { slots: (0..=u8::MAX).collect(), ..RepairMessage::default() });
    }

    fn queue_change(&self, queue: &mut RepairQueue, change: &Change, deleted: &mut Vec<BlobName>) -> io::Result<()> {
        let header = &change.header;
        let tenant = change.header.tenant;
        for op in change.body().into_iter().flat_map(|body| &body.ops) {
            let Some(id) = queue.has_bucket((tenant, op.table)).then(|| Id::parse(&op.key)).flatten() else { continue };
            let name = BlobName { id, tenant, bucket: op.table };
            let Some(row) = Row::from_op(op) else {
                // A deletion may have lost against a concurrent write.
                if self.is_deleted(name)? {
                    queue.remove(name);
                    deleted.push(name);
                }
                continue;
            };
            let Some(mut entry) = self.entry_for_row(name, &row, Some(header.origin.region)) else { continue };
            entry.since_ms = header.hlc.wall_ms();
            entry.change = Some((header.origin, header.sequence));
            if entry.region == self.node.region.id {
                entry.task.health.has_majority = true;
                entry.due += LOCAL_UPLOAD_DELAY;
            }
            queue.add(entry);
            self.task_ready.notify_one();
        }
        Ok(())
    }

    fn is_deleted(&self, name: BlobName) -> io::Result<bool> {
        let machine = &self.node.tenant_group(name.tenant).machine;
        if name.is_archive() {
            return Ok(FileRow::read(&*machine.read_store(), name.id)?.is_none());
        }
        let is_deleted = read_record(machine, name)?.is_none_or(|record| !record.exists());
        Ok(is_deleted && machine.is_open_in_store(self.node.tenant_partition(name.tenant)))
    }

    /// Returns the entry for the blob of a row. A part does not store its region; without `writer` it counts as local.
    fn entry_for_row(&self, name: BlobName, row: &Row, writer: Option<RegionId>) -> Option<RepairEntry> {
        let local_region = self.node.region.id;
        let blob = row.blob()?.1.clone();
        let (recording, region, since_ms) = match row {
            Row::Version(version) | Row::Erasing(version, _) => (version.id, version.region, version.created_ms),
            Row::Part(part) => (part.upload, writer.unwrap_or(local_region), part.created_ms),
            _ => return None,
        };
        let is_single_region = self
            .node
            .control()
            .tenants
            .get(&name.tenant)
            .is_some_and(|tenant| tenant.allowed_regions == [local_region]);
        let task = RepairTask::new(name, blob, region != local_region || is_single_region);
        Some(RepairEntry { task, recording, region, since_ms, change: None, attempts: 0, due: Instant::now() })
    }

    async fn run_tasks(&self) {
        loop {
            let mut tasks = self.state.lock().queue.due_tasks(BATCH_TASKS_MAX);
            if tasks.is_empty() {
                let next = self.state.lock().queue.next_attempt();
                wait_until_notified(next, &self.task_ready).await;
                continue;
            }
            // The change log may omit a deletion, or have it before the row.
            for deleted in tasks.extract_if(.., |task| self.is_deleted(task.name).unwrap_or(false)) {
                self.state.lock().queue.remove(deleted.name);
            }
            let epoch = self.node.topology().epoch;
            let generation = self.state.lock().queue.generation();
            self.reconciler.reconcile(&mut tasks, true).await;
            self.reconciler.leak_if_defective(&tasks).await;
            // A recheck that was requested meanwhile may be about files that are back, so those stay due.
            if self.state.lock().queue.generation() != generation {
                tasks.retain(|task| !task.health.is_unavailable);
            }
            if self.node.topology().epoch == epoch {
                self.release_fallback_copies(&tasks);
                for task in tasks {
                    self.state.lock().queue.record_attempt(task);
                }
                // The queue may have room for a pass again.
                self.pass_ready.notify_one();
            }
            sleep(PAGE_DELAY).await;
        }
    }

    /// Asks the nodes that may have stored a fallback copy for a holder to sweep its slot, now that the holder has one.
    fn release_fallback_copies(&self, tasks: &[RepairTask]) {
        let topology = self.node.topology();
        let local_region = self.node.region.id;
        let repaired = tasks.iter().filter(|task| task.was_incomplete && task.health.is_complete);
        let repaired: BTreeSet<u8> = repaired.map(|task| task.name.slot()).collect();
        for node in topology.nodes_in(local_region) {
            let is_foreign = |slot: &u8| !holders(&topology, local_region, *slot).contains(&node);
            let slots: BTreeSet<u8> = repaired.iter().copied().filter(is_foreign).collect();
            if !slots.is_empty() {
                self.outbox.enqueue(node, &RepairMessage { slots, ..RepairMessage::default() });
            }
        }
    }

    async fn run_passes(&self) {
        loop {
            let next = self.state.lock().queue.next_pass();
            let Some((_, bucket)) = next.filter(|(due, _)| *due <= Instant::now()) else {
                wait_until_notified(next.map(|(due, _)| due), &self.pass_ready).await;
                continue;
            };
            let generation = self.state.lock().queue.start_pass(bucket);
            if let Some(generation) = generation {
                let result = self.run_pass(bucket, generation).await;
                let result = result.inspect_err(|error| tracing::warn!(%error, "cannot read bucket; retrying"));
                self.state.lock().queue.finish_pass((bucket, generation), result.is_ok());
            }
        }
    }

    /// Returns the number of rows in a page, their blobs, and the key after which the next page begins. It goes by the
    /// keys of rows, because a bucket may not have its index.
    async fn read_page(&self, (tenant, bucket): BucketId, after: Option<String>) -> io::Result<PassPage> {
        let machine = Arc::clone(&self.node.tenant_group(tenant).machine);
        let to_io_error = |cause: api::problem::Problem| io::Error::other(cause.to_string());
        if (tenant, bucket) == ARCHIVE_BUCKET {
            let from = after.as_deref().and_then(Id::parse).map_or(Bound::Unbounded, Bound::Excluded);
            let rows = run_blocking(move || FileRow::read_page(&*machine.read_store(), from, BATCH_BLOBS_MAX))
                .await
                .map_err(to_io_error)??;
            let next_key = rows.get(BATCH_BLOBS_MAX - 1).map(|last| last.id.to_string());
            return Ok((rows.len(), rows.iter().map(|row| self.archive_entry(row)).collect(), next_key));
        }
        let select = RecordSelection::Range { from: String::new(), to: None, after, limit: BATCH_BLOBS_MAX as u32 };
        let page = run_blocking(move || machine.read_local(tenant, bucket, &select)).await.map_err(to_io_error)??;
        let mut entries = Vec::<RepairEntry>::new();
        for (key, record) in &page.records {
            match (Id::parse(key), Row::from_record(record)) {
                (Some(id), Ok(row)) => entries.extend(self.entry_for_row(BlobName { id, tenant, bucket }, &row, None)),
                (_, Err(error)) => tracing::error!(%error, %tenant, key, "cannot decode bucket row"),
                (None, Ok(_)) => {}
            }
        }
        Ok((page.records.len(), entries, page.next_cursor))
    }

    async fn run_pass(&self, bucket: BucketId, generation: u64) -> io::Result<()> {
        let mut after = None;
        loop {
            sleep(PAGE_DELAY).await;
            let (rows, entries, next_key) = self.read_page(bucket, after).await?;
            let mut tasks: Vec<RepairTask> = entries.iter().map(|entry| entry.task.clone()).collect();
            self.reconciler.reconcile_until_idle(&mut tasks).await;
            self.clear_accepted_losses(&mut tasks).await?;
            self.release_fallback_copies(&tasks);
            let unfinished = self.unfinished_entries(entries, tasks);
            if !unfinished.is_empty() {
                self.task_ready.notify_one();
            }
            let is_valid = self.state.lock().queue.add_page((bucket, generation), rows, unfinished);
            after = next_key;
            if !is_valid || after.is_none() {
                return Ok(());
            }
        }
    }

    /// Ends the accepted loss of each blob that is back and intact, so that a second loss is reported.
    async fn clear_accepted_losses(&self, tasks: &mut [RepairTask]) -> io::Result<()> {
        let node = &self.node;
        let control = self.node.control();
        let is_recovered = |task: &&mut RepairTask| {
            !task.health.is_unavailable && control.is_file_loss_accepted(task.name.tenant, task.name.id.0)
        };
        for task in tasks.iter_mut().filter(is_recovered) {
            // A node that has restarted no longer knows that its copy is damaged.
            self.reconciler.verify(std::slice::from_ref(task)).await;
            self.reconciler.reconcile_until_idle(std::slice::from_mut(task)).await;
            let Some(tenant) = node.tenant_name(task.name.tenant).filter(|_| task.health.has_majority) else {
                continue;
            };
            let draft = AuditDraft {
                resource: Some(format!("tenants/{tenant}/missing")),
                tenant: Some(tenant),
                values: Some((None, Some(serde_json::json!({"found": task.name.id.to_string()}).to_string()))),
                node: node.local.id,
                ..AuditDraft::new(audit::Action::TenantRecover)
            };
            let change = GapChange::FileRecovered { tenant: task.name.tenant, file: task.name.id.0 };
            let result = node.submit_control(&ControlCommand::Gaps { change, draft }).await;
            result.map_err(|cause| io::Error::other(format!("cannot clear an accepted loss: {cause}")))?;
        }
        Ok(())
    }

    /// Returns the entries of a page that still need repair, with the region of each upload. The region costs a read,
    /// so it is not looked up for finished entries.
    fn unfinished_entries(&self, entries: Vec<RepairEntry>, tasks: Vec<RepairTask>) -> Vec<RepairEntry> {
        let is_abandoned = |task: &RepairTask| {
            task.health.is_unavailable && self.node.control().is_file_loss_accepted(task.name.tenant, task.name.id.0)
        };
        let mut unfinished = Vec::new();
        let mut regions = BTreeMap::new();
        for (entry, task) in entries.into_iter().zip(tasks).filter(|(_, task)| !task.is_done()) {
            if is_abandoned(&task) {
                self.state.lock().abandoned.0.insert(task.name);
                continue;
            }
            let owner = BlobName { id: entry.recording, ..task.name };
            let region = *regions.entry(owner).or_insert_with(|| self.upload_region(owner).unwrap_or(entry.region));
            unfinished.push(RepairEntry { task, region, ..entry });
        }
        unfinished
    }

    fn upload_region(&self, name: BlobName) -> Option<RegionId> {
        let stored = read_record(&self.node.tenant_group(name.tenant).machine, name).ok()??;
        match Row::from_record(&stored).ok()? {
            Row::Version(version) | Row::Erasing(version, _) => Some(version.region),
            Row::Upload(upload) => Some(upload.region),
            _ => None,
        }
    }
}

fn pass_basis(node: &Node, control: &ControlState, tenant: TenantId) -> io::Result<PassBasis> {
    let regions = control.tenants.get(&tenant).map(|owner| owner.allowed_regions.clone()).unwrap_or_default();
    let copied = match node.tenant_group(tenant).machine.presence(tenant)? {
        Some(presence)
            if presence.role.has_full_copy()
                || matches!(presence.role, RegionRole::Filling(FillProgress { next: None, .. })) =>
        {
            Some(presence.copied_vector)
        }
        Some(_) => None,
        None => regions.contains(&node.region.id).then(VersionVector::new),
    };
    Ok(PassBasis { regions, copied })
}

async fn wait_until_notified(deadline: Option<Instant>, notify: &Notify) {
    match deadline {
        Some(deadline) => timeout_at(deadline, notify.notified()).await.unwrap_or(()),
        None => notify.notified().await,
    }
}
