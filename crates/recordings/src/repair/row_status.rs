//! Looks up the rows of a node's files, to decide which files are still needed.
//!
//! Invariant: only a linearizable read or a confirmed control plane reports a blob as deleted, and a row counts as
//! missing only where all rows of the tenant have arrived.

use super::placement::BucketId;
use crate::archive::FileRow;
use crate::row::{Blob, Row, UploadedPart, Version};
use blobs::{BlobName, Id};
use machine::control::ControlState;
use machine::control::destroy::DiscardedData;
use machine::data::DataMachine;
use machine::keys;
use model::codec::decode;
use model::{PartitionId, Record, RegionId, TenantId, VersionVector};
use replica::Node;
use replica::backlog::ARCHIVE_BUCKET;
use replica::call::{Call, CallRegistry};
use replica::wait::wait_for_index;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use transport::Peer;

/// New variants go last.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum RowStatus {
    Live(Blob),
    /// The row has a tombstone, its bucket or tenant is destroyed, or this region has left the tenant.
    Deleted,
    /// There is no row. It may yet be committed, if the file is young.
    Missing,
    /// The row may yet arrive in a snapshot or a copy, or cannot be decoded.
    Undecided,
}

#[derive(Serialize, Deserialize)]
struct ReadRowStatus(BucketId, Vec<Id>);

impl Call for ReadRowStatus {
    const NAME: &'static str = "recordings.consult";
    type Response = Vec<RowStatus>;
}

/// Asks for the blobs of live rows, with the times of their uploads.
#[derive(Serialize, Deserialize)]
struct ReadUploads(BucketId, Vec<Id>);

impl Call for ReadUploads {
    const NAME: &'static str = "recordings.uploads";
    type Response = Vec<Option<(Blob, u64)>>;
}

pub(super) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, ReadRowStatus(bucket, ids)| async move {
        read_rows(&node, bucket, ids, classify_record).await
    });
    calls.register(node, |node, _: Peer, ReadUploads(bucket, ids)| async move {
        read_rows(&node, bucket, ids, |record, _| blob_with_upload_time(record?)).await
    });
}

/// Maps the record of each id. `map_record` also learns whether all rows of the tenant have arrived.
async fn read_rows<T>(
    node: &Node,
    (tenant, bucket): BucketId,
    ids: Vec<Id>,
    map_record: fn(Option<&Record>, bool) -> T,
) -> Option<Vec<T>> {
    let data_group = node.tenant_group(tenant);
    let location = node.tenant_location(tenant);
    node.serves(tenant).then_some(())?;
    wait_for_index(data_group, data_group.group.read_index().await?).await.ok()?;
    let was_complete = has_all_rows(node, tenant).ok()?;
    let machine = Arc::clone(&data_group.machine);
    let read = move || -> io::Result<Vec<Option<Record>>> {
        ids.into_iter().map(|id| read_record(&machine, BlobName { id, tenant, bucket })).collect()
    };
    let records = replica::wait::run_blocking(read).await.ok()?.ok()?;
    let is_complete = was_complete && has_all_rows(node, tenant).ok()?;
    let is_in_place =
        node.tenant_location(tenant) == location && data_group.machine.is_open_in_store(node.tenant_partition(tenant));
    is_in_place.then(|| records.iter().map(|record| map_record(record.as_ref(), is_complete)).collect())
}

fn blob_with_upload_time(record: &Record) -> Option<(Blob, u64)> {
    let row = Row::from_record(record).ok().filter(|_| record.exists())?;
    let (Row::Version(Version { created_ms, .. }) | Row::Part(UploadedPart { created_ms, .. })) = row else {
        return None;
    };
    Some((row.blob()?.1.clone(), created_ms))
}

fn classify_record(record: Option<&Record>, is_complete: bool) -> RowStatus {
    match record {
        None if is_complete => RowStatus::Missing,
        None => RowStatus::Undecided,
        // A record that a snapshot has delivered only in part proves nothing, except with a tombstone.
        Some(record) if !record.exists() && record.tombstone.is_some() => RowStatus::Deleted,
        Some(record) if !record.exists() && is_complete => RowStatus::Missing,
        Some(record) => {
            let row = Row::from_record(record).ok();
            row.as_ref().and_then(Row::blob).map_or(RowStatus::Undecided, |(_, blob)| RowStatus::Live(blob.clone()))
        }
    }
}

/// Reads the record of a blob from this node's state, also if it is only a tombstone.
pub(super) fn read_record(machine: &DataMachine, name: BlobName) -> io::Result<Option<Record>> {
    let row = machine.read_store().get(keys::DATA, &keys::record(name.tenant, name.bucket, &name.id.to_string()))?;
    row.map(|row| decode(&row).map_err(io::Error::other)).transpose()
}

/// Returns the changes whose effects have come or are coming in snapshots of other regions, and not in the change log.
pub(super) fn snapshot_changes(machine: &DataMachine, partition: PartitionId) -> io::Result<VersionVector> {
    let mut changes = VersionVector::new();
    for transfer in machine.transfers(partition)?.values() {
        transfer.positions.iter().for_each(|(origin, position)| changes.raise(*origin, position.sequence));
    }
    Ok(changes)
}

fn has_all_rows(node: &Node, tenant: TenantId) -> io::Result<bool> {
    let machine = &node.tenant_group(tenant).machine;
    let partition = node.tenant_partition(tenant);
    let local_region = node.region.id;
    let is_filling =
        node.topology().residences.get(&tenant).is_some_and(|residence| residence.filling.contains(&local_region));
    Ok(!is_filling
        && machine.presence(tenant)?.is_none_or(|presence| presence.role.has_full_copy())
        && machine.vector(partition).covers(&snapshot_changes(machine, partition)?))
}

/// Returns whether the bucket is destroyed, or its tenant has left this region. A region becomes a former one only when
/// the tenant's other regions have its bytes, or when its copy is given up.
fn is_gone(control: &ControlState, (tenant, bucket): BucketId, local_region: RegionId) -> bool {
    let has_left =
        control.topology.residences.get(&tenant).is_some_and(|residence| residence.former.contains(&local_region))
            && control.tenants.get(&tenant).is_some_and(|owner| !control.topology.replicates_to(owner, local_region));
    has_left
        || control.is_destroyed(DiscardedData::Tenant(tenant))
        || control.is_destroyed(DiscardedData::Table(tenant, bucket))
}

/// Returns the statuses of a few hundred blobs at most. Those of a bucket that cannot be read now are left out.
pub(super) async fn load_statuses(node: &Node, names: &[BlobName]) -> BTreeMap<BlobName, RowStatus> {
    let mut statuses = BTreeMap::new();
    for (bucket, names) in group_by_bucket(names) {
        if bucket == ARCHIVE_BUCKET {
            let to_status = |row: Option<FileRow>| row.map_or(RowStatus::Missing, |row| RowStatus::Live(row.blob()));
            statuses.extend(load_archive_rows(node, names).await.into_iter().map(|(name, row)| (name, to_status(row))));
            continue;
        }
        if is_gone(&node.control(), bucket, node.region.id) {
            // A node that has rejoined passes through earlier states of the control plane.
            if node.confirmed_now_ms().await.is_some() && is_gone(&node.control(), bucket, node.region.id) {
                statuses.extend(names.into_iter().map(|name| (name, RowStatus::Deleted)));
            }
            continue;
        }
        let request = ReadRowStatus(bucket, names.iter().map(|name| name.id).collect());
        if let Ok(response) = node.call_holder(node.tenant_group_id(bucket.0), &request).await {
            statuses.extend(names.into_iter().zip(response));
        }
    }
    statuses
}

/// Returns the rows of files of the archive; nothing if this node cannot read the latest state.
async fn load_archive_rows(node: &Node, names: Vec<BlobName>) -> Vec<(BlobName, Option<FileRow>)> {
    if !replica::wait::wait_caught_up(&node.home_group().group).await {
        return Vec::new();
    }
    let state_store = node.home_group().machine.read_store();
    let read = move || names.into_iter().map(|name| Ok((name, FileRow::read(&*state_store, name.id)?))).collect();
    replica::wait::run_blocking(read).await.ok().and_then(io::Result::ok).unwrap_or_default()
}

/// Like [`load_statuses`], but returns only live blobs, each with the time from which its age counts, and its owner.
pub(super) async fn load_uploads(node: &Node, names: &[BlobName]) -> BTreeMap<BlobName, (Blob, u64, TenantId)> {
    let mut uploads = BTreeMap::new();
    for (bucket, names) in group_by_bucket(names) {
        if bucket == ARCHIVE_BUCKET {
            let rows = load_archive_rows(node, names).await.into_iter().filter_map(|(_, row)| row);
            uploads.extend(
                rows.map(|row| (row.blob_name(), (row.blob(), row.hour_start_ms(), row.owner(&node.control())))),
            );
            continue;
        }
        let request = ReadUploads(bucket, names.iter().map(|name| name.id).collect());
        if !is_gone(&node.control(), bucket, node.region.id)
            && let Ok(response) = node.call_holder(node.tenant_group_id(bucket.0), &request).await
        {
            let live = names.into_iter().zip(response).filter_map(|(name, upload)| Some((name, upload?)));
            uploads.extend(live.map(|(name, (blob, created_ms))| (name, (blob, created_ms, name.tenant))));
        }
    }
    uploads
}

fn group_by_bucket(names: &[BlobName]) -> BTreeMap<BucketId, Vec<BlobName>> {
    let mut buckets = BTreeMap::<BucketId, Vec<BlobName>>::new();
    for name in names {
        buckets.entry((name.tenant, name.bucket)).or_default().push(*name);
    }
    buckets
}
