//! The backlog of the repair of recordings, whose bytes travel outside Raft. The topic of recordings serves these
//! requests; changes of the topology and the cluster's status send them, and only if there is a bucket.
//!
//! Invariant: a region whose leader does not respond, or has not finished checking, never counts as having no missing
//! files.

use crate::Node;
use crate::call::Call;
use crate::holdings::AbsentFilesRequest;
use futures::future::join_all;
use machine::control::ControlState;
use machine::control::destroy::DiscardedData;
use model::{NodeId, RegionId, TableId, TenantId, VersionVector};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The age from which a file without a row is removed. No row is committed that late. A bucket keeps its tombstones for
/// the same time, so that a node that has missed a purge can distinguish a younger file of a purged row from a file
/// whose row has not been committed yet.
pub const ORPHAN_AGE_MS: u64 = model::duration::DAY_MS;

/// The bucket of a region's archive of events.
pub const ARCHIVE_BUCKET: (TenantId, TableId) = (TenantId::PLATFORM, model::bucket::ARCHIVE);

/// Returns whether any region may have blobs.
pub fn has_blobs(control: &ControlState) -> bool {
    control.has_shared_archive || control.table_details.values().any(|details| details.bucket.is_some())
}

/// Returns the buckets whose bytes a region keeps. They include dropped buckets, the buckets of deleted or arriving
/// tenants, and the bucket of the region's archive.
pub fn stored_buckets(control: &ControlState, region: RegionId) -> BTreeSet<(TenantId, TableId)> {
    let is_stored = |(tenant, table): &(TenantId, TableId)| {
        control.tenants.get(tenant).is_some_and(|owner| control.topology.replicates_to(owner, region))
            && !control.is_destroyed(DiscardedData::Tenant(*tenant))
            && !control.is_destroyed(DiscardedData::Table(*tenant, *table))
    };
    let bucket_tables = control.table_details.iter().filter(|(_, details)| details.bucket.is_some());
    bucket_tables
        .map(|(bucket, _)| *bucket)
        .filter(is_stored)
        .chain(control.has_shared_archive.then_some(ARCHIVE_BUCKET))
        .collect()
}

/// Returns the tenants of [`stored_buckets`]. The platform stands for the archive.
pub fn tenants_with_blobs(control: &ControlState, region: RegionId) -> BTreeSet<TenantId> {
    stored_buckets(control, region).into_iter().map(|(tenant, _)| tenant).collect()
}

/// Describes the blobs of a tenant, or the platform's archive, for messages.
pub fn describe_blobs(node: &Node, tenant: TenantId) -> String {
    match tenant {
        TenantId::PLATFORM => "the archive of events".into(),
        _ => format!("recordings of tenant {}", node.tenant_name(tenant).unwrap_or_default()),
    }
}

/// A number of files, with their size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileTotals {
    pub files: u64,
    pub bytes: u64,
}

impl FileTotals {
    pub const fn single(bytes: u64) -> Self {
        Self { files: 1, bytes }
    }

    pub const fn add(&mut self, other: Self) {
        self.files += other.files;
        self.bytes += other.bytes;
    }
}

/// The blobs that are not where they should be, as one region knows them. Times are in Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairBacklog {
    /// Whether rows have yet to be compared with files. The other members may then be too low.
    pub is_partial: bool,
    /// The number of rows that the unfinished comparisons have passed.
    pub checked_rows: u64,
    /// The blobs that fewer than a majority of their holders have, unless it is certain that no copy is left.
    pub below_majority: FileTotals,
    /// The blobs below a majority that can be repaired now: a node with a copy and a holder without one both respond.
    pub repairable: FileTotals,
    /// The time of the oldest blob below a majority that is not absent, by the region that took the upload.
    pub below_majority_since_ms: BTreeMap<RegionId, u64>,
    /// The number of blobs of which no responding node of any region has a copy.
    pub absent: u64,
    /// The number of recordings with an absent blob, by the region that took the upload.
    pub absent_recordings: BTreeMap<RegionId, u64>,
    /// The number of this region's blobs of which no other region of their tenant has a majority.
    pub unreplicated: u64,
    /// The time of the oldest of them.
    pub unreplicated_since_ms: Option<u64>,
}

impl RepairBacklog {
    pub fn add(&mut self, other: &Self) {
        self.is_partial |= other.is_partial;
        self.checked_rows += other.checked_rows;
        self.below_majority.add(other.below_majority);
        self.repairable.add(other.repairable);
        for (region, since_ms) in &other.below_majority_since_ms {
            let oldest_ms = self.below_majority_since_ms.entry(*region).or_insert(*since_ms);
            *oldest_ms = (*oldest_ms).min(*since_ms);
        }
        self.absent += other.absent;
        for (region, count) in &other.absent_recordings {
            *self.absent_recordings.entry(*region).or_default() += count;
        }
        self.unreplicated += other.unreplicated;
        self.unreplicated_since_ms = self.unreplicated_since_ms.into_iter().chain(other.unreplicated_since_ms).min();
    }
}

/// Asks a node for the repair backlog of the tenants whose groups it leads. A response has counts and times only.
#[derive(Clone, Serialize, Deserialize)]
pub struct BacklogRequest {
    /// The epoch of the topology. A node that has not applied it refuses.
    pub epoch: u64,
    pub scope: BacklogScope,
}

/// The blobs that a request asks about. Under load some are always in transit, so waiting for all would never end. New
/// variants go last.
#[derive(Clone, Serialize, Deserialize)]
pub enum BacklogScope {
    All,
    /// The blobs that a scan of all rows has found.
    FullScan,
    /// The blobs of one tenant, up to this version. The node waits briefly for the changes of that version.
    Tenant(TenantId, VersionVector),
}

impl Call for BacklogRequest {
    const NAME: &'static str = "recordings.backlog";
    const TIMEOUT: Duration = Duration::from_secs(4);
    const CROSSES_REGIONS: bool = true;
    type Response = BTreeMap<TenantId, RepairBacklog>;
}

impl BacklogRequest {
    /// Asks nodes of one region. A tenant is missing in the result if its leader has not responded.
    pub async fn send(&self, node: &Node, nodes: Vec<NodeId>) -> BTreeMap<TenantId, RepairBacklog> {
        let mut calls = Vec::new();
        for target in nodes {
            calls.push(node.call(target, self));
        }
        join_all(calls).await.into_iter().flatten().flatten().collect()
    }
}

/// The files of a tenant of which a region finds no intact copy.
pub struct LostFiles {
    pub ids: BTreeSet<[u8; 16]>,
    /// False if the tenant's leader is silent or has not finished checking the files.
    pub is_complete: bool,
}

pub async fn find_lost_files(node: &Node, region: RegionId, tenant: TenantId) -> LostFiles {
    let control = node.control();
    let members = control.topology.nodes_in(region);
    // Asked first: a pass that has ended by now has put all that it found into the lists below.
    let backlog = BacklogRequest { epoch: 0, scope: BacklogScope::All }.send(node, members.clone()).await;
    let request = AbsentFilesRequest(tenant);
    let calls = Vec::from_iter(members.iter().map(|target| node.call(*target, &request)));
    let ids = BTreeSet::from_iter(join_all(calls).await.into_iter().flatten().flatten().map(|(id, _)| id));
    let is_complete = match backlog.get(&tenant) {
        Some(backlog) => !backlog.is_partial && backlog.absent <= ids.len() as u64,
        None => !tenants_with_blobs(&control, region).contains(&tenant),
    };
    LostFiles { ids, is_complete }
}

/// Asks a node for the files that it has yet to hand over or remove. One that has not applied this epoch refuses.
#[derive(Serialize, Deserialize)]
pub struct LeftoversRequest(pub u64);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftoverFiles {
    /// The number of slots whose files it has yet to compare with their rows.
    pub unchecked_slots: u16,
    /// The files that it is to give up, and that not all of their holders have.
    pub totals: FileTotals,
}

impl Call for LeftoversRequest {
    const NAME: &'static str = "recordings.leftovers";
    const TIMEOUT: Duration = Duration::from_secs(2);
    const CROSSES_REGIONS: bool = true;
    type Response = LeftoverFiles;
}
