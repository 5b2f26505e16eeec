//! From rows to files, on the leader of a tenant's group: follows the change log for new and deleted blobs, and makes a
//! pass over all rows of a bucket whenever rows or files may have changed in another way.
//!
//! Invariant: every blob in a bucket is queued from the change log or found by a pass. Any break in the followed
//! changes invalidates the passes of the partition, and its backlog is partial until a new one has finished.

use super::chores::{Chores, Tidy};
use super::fate::{joined, record};
use super::mend::{BATCH, Mender, Need};
use super::placement::{Bucket, Placement};
use super::queue::{Basis, Entry, Queue};
use crate::archive::{FileRow, Head, Journal};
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
const GATHER: Duration = Duration::from_millis(200);
/// The time that an upload of this region has to write its last copy, and to reach another region.
const OWN_UPLOAD_WAIT: Duration = Duration::from_secs(1);
const CHANGES_AT_ONCE: usize = 256;
const ATTEMPTS_AT_ONCE: usize = 512;
/// The pause after each page of a pass.
const PAGE_PAUSE: Duration = Duration::from_millis(10);
/// The time for which a request about one tenant waits for its blobs.
const TENANT_WAIT: Duration = Duration::from_secs(2);

type Page = (usize, Vec<Entry>, Option<String>);

/// The facts about a partition that change when rows come or go without the change log.
#[derive(PartialEq, Eq)]
struct Source {
    /// The group, the partition's generation there, and the number of deletions of the replica.
    place: (GroupId, u64, u64),
    joined: VersionVector,
    is_joined: bool,
}

#[derive(Default)]
struct State {
    /// The epoch of `placement`.
    epoch: Option<u64>,
    placement: Placement,
    /// The partitions with buckets that this node leads, with the changes that it has followed.
    partitions: BTreeMap<PartitionId, (Source, VersionVector)>,
    /// The last commit of the archive that this node has followed as the leader.
    archive_epoch: Option<u64>,
    queue: Queue,
    /// The blobs that are left out because their loss is accepted, and the version of the control plane that says so.
    given_up: (BTreeSet<BlobName>, u64),
}

pub(super) struct Leader {
    node: Arc<Node>,
    mender: Arc<Mender>,
    chores: Arc<Chores>,
    state: Mutex<State>,
    may_pass: Notify,
    may_attempt: Notify,
}

impl Leader {
    pub(super) fn new(mender: Arc<Mender>, chores: Arc<Chores>) -> Self {
        let node = Arc::clone(&mender.node);
        let state = Mutex::default();
        Self { node, mender, chores, state, may_pass: Notify::new(), may_attempt: Notify::new() }
    }

    /// Runs until the node stops.
    pub(super) async fn run(&self) {
        futures::join!(self.follow(), self.attempt(), self.make_passes());
    }

    /// Schedules a new comparison of all rows with files.
    pub(super) fn check_again(&self) {
        let mut state = self.state.lock();
        state.queue.void(|_| true);
        state.queue.hurry();
        self.may_pass.notify_one();
        self.may_attempt.notify_one();
    }

    pub(super) async fn backlog(&self, request: &BacklogRequest) -> Option<BTreeMap<TenantId, RepairBacklog>> {
        (self.node.control().topology.epoch >= request.epoch).then_some(())?;
        let deadline = Instant::now() + TENANT_WAIT;
        loop {
            let found = self.arrears(&request.scope)?;
            let is_near = |arrears: &RepairBacklog| !arrears.is_partial && arrears.below_majority.files > 0;
            if !matches!(request.scope, BacklogScope::Tenant(..))
                || !found.values().any(is_near)
                || Instant::now() >= deadline
            {
                return Some(found);
            }
            sleep(GATHER / 2).await;
        }
    }

    fn arrears(&self, scope: &BacklogScope) -> Option<BTreeMap<TenantId, RepairBacklog>> {
        self.step().ok()?;
        let node = &self.node;
        let mut state = self.state.lock();
        let control = node.control();
        let forgotten = state.queue.forget_absent(|name| control.is_file_abandoned(name.tenant, name.id.0));
        state.given_up.0.extend(forgotten);
        let mut all = state.queue.arrears(scope);
        all.retain(|tenant, _| node.tenant_group(*tenant).group.has_live_leader());
        if let BacklogScope::Tenant(tenant, changes) = scope {
            let followed = state.partitions.get(&node.tenant_partition(*tenant));
            let has_all = followed.is_some_and(|(source, seen)| source.is_joined && seen.covers(changes));
            all.retain(|other, _| other == tenant);
            all.values_mut().for_each(|arrears| arrears.is_partial |= !has_all);
        }
        Some(all)
    }

    /// Returns the backlog of all tenants that this node leads.
    pub(super) fn own_arrears(&self) -> RepairBacklog {
        let all = self.state.lock().queue.arrears(&BacklogScope::All);
        let mut sum = RepairBacklog::default();
        all.values().for_each(|arrears| sum.add(arrears));
        sum
    }

    pub(super) fn incomplete(&self) -> u64 {
        self.state.lock().queue.incomplete()
    }

    pub(super) fn absent_files(&self, tenant: TenantId) -> Vec<([u8; 16], String)> {
        let state = self.state.lock();
        let names = state.queue.absent().filter(|name| name.tenant == tenant);
        names.map(|name| (name.id.0, name.path())).collect()
    }

    pub(super) fn is_settled(&self) -> bool {
        self.step().is_ok_and(|has_more| !has_more) && self.state.lock().queue.is_settled()
    }

    async fn follow(&self) {
        let mut roles = Vec::new();
        let mut changes = vec![self.node.control.machine.subscribe()];
        loop {
            for data in self.node.data_groups.values().skip(roles.len()) {
                roles.push(data.group.watch_leadership());
                changes.push(data.machine.subscribe());
            }
            changes.iter_mut().for_each(|changes| changes.mark_unchanged());
            match self.step() {
                Ok(true) => tokio::task::yield_now().await,
                Ok(false) => {
                    let mut any = vec![self.node.data_groups.wait_for_more_than(roles.len()).map(Ok).boxed()];
                    for changes in &mut changes {
                        any.push(changes.changed().boxed());
                    }
                    for role in &mut roles {
                        any.push(role.changed().boxed());
                    }
                    let _ = futures::future::select_all(any).await;
                    sleep(GATHER).await;
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot read bucket changes; retrying");
                    sleep(GATHER).await;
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
            let placement = Placement::of(&control.topology, node.region.id);
            if placement != state.placement {
                state.queue.void(|_| true);
            }
            state.epoch = Some(control.topology.epoch);
            state.placement = placement;
            state.queue.hurry();
            self.may_attempt.notify_one();
        }
        if std::mem::replace(&mut state.given_up.1, control.version) != control.version {
            // A file that has come back in another region is needed in this one too.
            let back = state.given_up.0.extract_if(.., |name| !control.is_file_abandoned(name.tenant, name.id.0));
            let tenants = BTreeSet::from_iter(back.map(|name| name.tenant));
            if !tenants.is_empty() {
                state.queue.void(|tenant| tenants.contains(&tenant));
            }
        }
        let mut buckets = BTreeMap::new();
        let mut partitions = BTreeSet::new();
        for (tenant, bucket) in backlog::stored_buckets(&control, node.region.id) {
            if !node.tenant_group(tenant).group.is_leader() || !node.serves(tenant) {
                continue;
            }
            if (tenant, bucket) == ARCHIVE_BUCKET {
                buckets.insert(ARCHIVE_BUCKET, Basis { regions: Vec::new(), copied: Some(VersionVector::new()) });
            } else {
                buckets.insert((tenant, bucket), basis(node, &control, tenant)?);
                partitions.insert(node.tenant_partition(tenant));
            }
        }
        state.queue.watch(buckets);
        state.partitions.retain(|partition, _| partitions.contains(partition));
        self.read_journal(state)?;
        let mut has_more = false;
        for partition in partitions {
            has_more |= self.read_changes(state, partition)?;
        }
        if state.queue.next_pass().is_some() {
            self.may_pass.notify_one();
        }
        Ok(has_more)
    }

    /// Queues the new files of the archive, whose last copy their writer has not waited for.
    fn read_journal(&self, state: &mut State) -> io::Result<()> {
        if !state.queue.has_bucket(ARCHIVE_BUCKET) {
            state.archive_epoch = None;
            return Ok(());
        }
        let space = self.node.home_group().machine.read_store();
        let last = Head::read(&*space)?.map_or(0, |head| head.epoch);
        // A new leader makes a pass.
        for epoch in state.archive_epoch.unwrap_or(last) + 1..=last {
            let Some(journal) = Journal::read(&*space, epoch)? else {
                state.queue.void(|tenant| tenant == ARCHIVE_BUCKET.0);
                break;
            };
            for id in journal.added {
                let Some(mut entry) = FileRow::read(&*space, id)?.map(|row| self.archive_entry(&row)) else { continue };
                entry.need.found.has_majority = true;
                entry.due = entry.due + OWN_UPLOAD_WAIT;
                state.queue.add(Entry { change: Some((self.node.region.origin(), epoch)), ..entry });
                self.may_attempt.notify_one();
            }
            journal.removed.into_iter().for_each(|id| state.queue.remove(BlobName::in_archive(id)));
        }
        state.archive_epoch = Some(last);
        Ok(())
    }

    fn archive_entry(&self, row: &FileRow) -> Entry {
        let need = Need::new(row.name(), row.blob(), true);
        let since_ms = crate::archive::Label(row.id).written_ms();
        let region = self.node.region.id;
        Entry { need, recording: row.id, region, since_ms, change: None, attempts: 0, due: Instant::now() }
    }

    fn read_changes(&self, state: &mut State, partition: PartitionId) -> io::Result<bool> {
        let data = &self.node.data_groups[&self.node.partition_group_id(partition)];
        let vector = data.machine.vector(partition);
        let joined = joined(&data.machine, partition)?;
        let place = (data.group.id(), data.machine.generation(partition), data.group.deletion_count());
        let source = Source { place, is_joined: vector.covers(&joined), joined };
        let followed = state.partitions.get(&partition).filter(|(known, _)| *known == source);
        let Some(mut seen) = followed.map(|(_, seen)| seen.clone()) else {
            self.skip_to(state, partition, source, vector);
            return Ok(false);
        };
        let mut tidy = Tidy::default();
        for (origin, last) in vector.clone().iter() {
            let after = seen.get(origin);
            if after >= last {
                continue;
            }
            let at = Bound::Excluded(after);
            let (changes, _) = data.machine.changes_from(partition, origin, at, false, CHANGES_AT_ONCE)?;
            if changes.is_empty() || !changes.iter().zip(after + 1..).all(|(one, next)| one.header.sequence == next) {
                self.skip_to(state, partition, source, vector);
                return Ok(false);
            }
            for change in &changes {
                self.note(&mut state.queue, change, &mut tidy.deleted)?;
                seen.raise(origin, change.header.sequence);
            }
        }
        if !tidy.deleted.is_empty() {
            self.chores.tell_all(&tidy);
        }
        let has_more = !seen.covers(&vector);
        state.partitions.insert(partition, (source, seen));
        Ok(has_more)
    }

    /// Continues from `vector`. Passes find the blobs of the skipped changes, and sweeps their deletions.
    fn skip_to(&self, state: &mut State, partition: PartitionId, source: Source, vector: VersionVector) {
        state.partitions.insert(partition, (source, vector));
        state.queue.void(|tenant| self.node.tenant_partition(tenant) == partition);
        self.chores.tell_all(&Tidy { slots: (0..=u8::MAX).collect(), ..Tidy::default() });
    }

    fn note(&self, queue: &mut Queue, change: &Change, deleted: &mut Vec<BlobName>) -> io::Result<()> {
        let header = &change.header;
        let tenant = change.header.tenant;
        for op in change.body().into_iter().flat_map(|body| &body.ops) {
            let Some(id) = queue.has_bucket((tenant, op.table)).then(|| Id::parse(&op.key)).flatten() else { continue };
            let name = BlobName { id, tenant, bucket: op.table };
            let Some(row) = Row::of_op(op) else {
                // A deletion may have lost against a concurrent write.
                if self.is_deleted(name)? {
                    queue.remove(name);
                    deleted.push(name);
                }
                continue;
            };
            let Some(mut entry) = self.entry(name, &row, Some(header.origin.region)) else { continue };
            entry.since_ms = header.hlc.wall_ms();
            entry.change = Some((header.origin, header.sequence));
            if entry.region == self.node.region.id {
                entry.need.found.has_majority = true;
                entry.due = entry.due + OWN_UPLOAD_WAIT;
            }
            queue.add(entry);
            self.may_attempt.notify_one();
        }
        Ok(())
    }

    fn is_deleted(&self, name: BlobName) -> io::Result<bool> {
        let machine = &self.node.tenant_group(name.tenant).machine;
        if name.is_archive() {
            return Ok(FileRow::read(&*machine.read_store(), name.id)?.is_none());
        }
        let is_deleted = record(machine, name)?.is_none_or(|record| !record.exists());
        Ok(is_deleted && machine.is_open_in_store(self.node.tenant_partition(name.tenant)))
    }

    /// Returns the entry for the blob of a row. A part does not store its region; without `writer` it counts as local.
    fn entry(&self, name: BlobName, row: &Row, writer: Option<RegionId>) -> Option<Entry> {
        let here = self.node.region.id;
        let blob = row.blob()?.1.clone();
        let (recording, region, since_ms) = match row {
            Row::Version(version) | Row::Erasing(version, _) => (version.id, version.region, version.created_ms),
            Row::Part(part) => (part.upload, writer.unwrap_or(here), part.created_ms),
            _ => return None,
        };
        let is_alone = self.node.control().tenants.get(&name.tenant).is_some_and(|of| of.allowed_regions == [here]);
        let need = Need::new(name, blob, region != here || is_alone);
        Some(Entry { need, recording, region, since_ms, change: None, attempts: 0, due: Instant::now() })
    }

    async fn attempt(&self) {
        loop {
            let mut needs = self.state.lock().queue.due(ATTEMPTS_AT_ONCE);
            if needs.is_empty() {
                let next = self.state.lock().queue.next_attempt();
                wait(next, &self.may_attempt).await;
                continue;
            }
            // The change log may omit a deletion, or have it before the row.
            for gone in needs.extract_if(.., |need| self.is_deleted(need.name).unwrap_or(false)) {
                self.state.lock().queue.remove(gone.name);
            }
            let epoch = self.node.topology().epoch;
            let round = self.state.lock().queue.round();
            self.mender.mend(&mut needs, true).await;
            self.mender.leak(&needs).await;
            // A recheck that was requested meanwhile may be about files that are back, so those stay due.
            if self.state.lock().queue.round() != round {
                needs.retain(|need| !need.found.is_absent);
            }
            if self.node.topology().epoch == epoch {
                self.relieve_stand_ins(&needs);
                for need in needs {
                    self.state.lock().queue.settle(need);
                }
                // The queue may have room for a pass again.
                self.may_pass.notify_one();
            }
            sleep(PAGE_PAUSE).await;
        }
    }

    /// Asks the nodes that may have stored a fallback copy for a holder to sweep its slot, now that the holder has one.
    fn relieve_stand_ins(&self, needs: &[Need]) {
        let topology = self.node.topology();
        let here = self.node.region.id;
        let repaired = needs.iter().filter(|need| need.was_lacking && need.found.is_complete);
        let repaired: BTreeSet<u8> = repaired.map(|need| need.name.slot()).collect();
        for node in topology.nodes_in(here) {
            let is_foreign = |slot: &u8| !holders(&topology, here, *slot).contains(&node);
            let slots: BTreeSet<u8> = repaired.iter().copied().filter(is_foreign).collect();
            if !slots.is_empty() {
                self.chores.tell(node, &Tidy { slots, ..Tidy::default() });
            }
        }
    }

    async fn make_passes(&self) {
        loop {
            let next = self.state.lock().queue.next_pass();
            let Some((_, bucket)) = next.filter(|(due, _)| *due <= Instant::now()) else {
                wait(next.map(|(due, _)| due), &self.may_pass).await;
                continue;
            };
            let round = self.state.lock().queue.begin_pass(bucket);
            if let Some(round) = round {
                let passed = self.pass(bucket, round).await;
                let passed = passed.inspect_err(|error| tracing::warn!(%error, "cannot read bucket; retrying"));
                self.state.lock().queue.end_pass((bucket, round), passed.is_ok());
            }
        }
    }

    /// Returns the number of rows in a page, their blobs, and the key after which the next page begins. It goes by the
    /// keys of rows, because a bucket may not have its index.
    async fn page(&self, (tenant, bucket): Bucket, after: Option<String>) -> io::Result<Page> {
        let machine = Arc::clone(&self.node.tenant_group(tenant).machine);
        let ended = |problem: api::problem::Problem| io::Error::other(problem.to_string());
        if (tenant, bucket) == ARCHIVE_BUCKET {
            let from = after.as_deref().and_then(Id::parse).map_or(Bound::Unbounded, Bound::Excluded);
            let rows =
                run_blocking(move || FileRow::page(&*machine.read_store(), from, BATCH)).await.map_err(ended)??;
            let more = rows.get(BATCH - 1).map(|last| last.id.to_string());
            return Ok((rows.len(), rows.iter().map(|row| self.archive_entry(row)).collect(), more));
        }
        let select = RecordSelection::Range { from: String::new(), to: None, after, limit: BATCH as u32 };
        let page = run_blocking(move || machine.read_local(tenant, bucket, &select)).await.map_err(ended)??;
        let mut entries = Vec::<Entry>::new();
        for (key, record) in &page.records {
            match (Id::parse(key), Row::of_record(record)) {
                (Some(id), Ok(row)) => entries.extend(self.entry(BlobName { id, tenant, bucket }, &row, None)),
                (_, Err(error)) => tracing::error!(%error, %tenant, key, "cannot decode bucket row"),
                (None, Ok(_)) => {}
            }
        }
        Ok((page.records.len(), entries, page.next_cursor))
    }

    async fn pass(&self, bucket: Bucket, round: u64) -> io::Result<()> {
        let mut after = None;
        loop {
            sleep(PAGE_PAUSE).await;
            let (rows, entries, more) = self.page(bucket, after).await?;
            let mut needs: Vec<Need> = entries.iter().map(|entry| entry.need.clone()).collect();
            self.mender.persist(&mut needs).await;
            self.end_acceptances(&mut needs).await?;
            self.relieve_stand_ins(&needs);
            let left = self.left(entries, needs);
            if !left.is_empty() {
                self.may_attempt.notify_one();
            }
            let counts = self.state.lock().queue.add_page((bucket, round), rows, left);
            after = more;
            if !counts || after.is_none() {
                return Ok(());
            }
        }
    }

    /// Ends the accepted loss of each blob that is back and intact, so that a second loss is reported.
    async fn end_acceptances(&self, needs: &mut [Need]) -> io::Result<()> {
        let node = &self.node;
        let control = self.node.control();
        let is_back =
            |need: &&mut Need| !need.found.is_absent && control.is_file_abandoned(need.name.tenant, need.name.id.0);
        for need in needs.iter_mut().filter(is_back) {
            // A node that has restarted no longer knows that its copy is damaged.
            self.mender.verify(std::slice::from_ref(need)).await;
            self.mender.persist(std::slice::from_mut(need)).await;
            let Some(tenant) = node.tenant_name(need.name.tenant).filter(|_| need.found.has_majority) else { continue };
            let draft = AuditDraft {
                resource: Some(format!("tenants/{tenant}/missing")),
                tenant: Some(tenant),
                values: Some((None, Some(serde_json::json!({"found": need.name.id.to_string()}).to_string()))),
                node: node.local.id,
                ..AuditDraft::new(audit::Action::TenantRecover)
            };
            let change = GapChange::FileRecovered { tenant: need.name.tenant, file: need.name.id.0 };
            let ended = node.submit_control(&ControlCommand::Gaps { change, draft }).await;
            ended.map_err(|problem| io::Error::other(format!("cannot clear an accepted loss: {problem}")))?;
        }
        Ok(())
    }

    /// Returns the entries of a page that are not done. Only for those is the region of the upload worth reading.
    fn left(&self, entries: Vec<Entry>, needs: Vec<Need>) -> Vec<Entry> {
        let is_given_up = |need: &Need| {
            need.found.is_absent && self.node.control().is_file_abandoned(need.name.tenant, need.name.id.0)
        };
        let mut left = Vec::new();
        let mut regions = BTreeMap::new();
        for (entry, need) in entries.into_iter().zip(needs).filter(|(_, need)| !need.is_done()) {
            if is_given_up(&need) {
                self.state.lock().given_up.0.insert(need.name);
                continue;
            }
            let owner = BlobName { id: entry.recording, ..need.name };
            let region = *regions.entry(owner).or_insert_with(|| self.region_of(owner).unwrap_or(entry.region));
            left.push(Entry { need, region, ..entry });
        }
        left
    }

    fn region_of(&self, name: BlobName) -> Option<RegionId> {
        let found = record(&self.node.tenant_group(name.tenant).machine, name).ok()??;
        match Row::of_record(&found).ok()? {
            Row::Version(version) | Row::Erasing(version, _) => Some(version.region),
            Row::Upload(upload) => Some(upload.region),
            _ => None,
        }
    }
}

fn basis(node: &Node, control: &ControlState, tenant: TenantId) -> io::Result<Basis> {
    let regions = control.tenants.get(&tenant).map(|owner| owner.allowed_regions.clone()).unwrap_or_default();
    let copied = match node.tenant_group(tenant).machine.presence(tenant)? {
        Some(own)
            if own.role.has_full_copy() || matches!(own.role, RegionRole::Filling(FillProgress { next: None, .. })) =>
        {
            Some(own.copied_vector)
        }
        Some(_) => None,
        None => regions.contains(&node.region.id).then(VersionVector::new),
    };
    Ok(Basis { regions, copied })
}

async fn wait(until: Option<Instant>, notify: &Notify) {
    match until {
        Some(until) => timeout_at(until, notify.notified()).await.unwrap_or(()),
        None => notify.notified().await,
    }
}
