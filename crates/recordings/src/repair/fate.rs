//! Looks up the rows of a node's files, to decide which files are still needed.
//!
//! Invariant: only a linearizable read or a confirmed control plane reports a blob as deleted, and a row counts as
//! missing only where all rows of the tenant have arrived.

use super::placement::Bucket;
use crate::archive::FileRow;
use crate::row::{Blob, Part, Row, Version};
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
pub(super) enum Fate {
    Live(Blob),
    /// The row has a tombstone, its bucket or tenant is destroyed, or this region has left the tenant.
    Deleted,
    /// There is no row. It may yet be committed, if the file is young.
    Missing,
    /// The row may yet arrive in a snapshot or a copy, or cannot be decoded.
    Undecided,
}

#[derive(Serialize, Deserialize)]
struct Consult(Bucket, Vec<Id>);

impl Call for Consult {
    const NAME: &'static str = "recordings.consult";
    type Response = Vec<Fate>;
}

/// Asks for the blobs of live rows, with the times of their uploads.
#[derive(Serialize, Deserialize)]
struct ReadUploads(Bucket, Vec<Id>);

impl Call for ReadUploads {
    const NAME: &'static str = "recordings.uploads";
    type Response = Vec<Option<(Blob, u64)>>;
}

pub(super) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls
        .register(node, |node, _: Peer, Consult(bucket, ids)| async move { read_rows(&node, bucket, ids, fate).await });
    calls.register(node, |node, _: Peer, ReadUploads(bucket, ids)| async move {
        read_rows(&node, bucket, ids, |record, _| upload(record?)).await
    });
}

/// Maps the record of each id. `map_record` also learns whether all rows of the tenant have arrived.
async fn read_rows<T>(
    node: &Node,
    (tenant, bucket): Bucket,
    ids: Vec<Id>,
    each: fn(Option<&Record>, bool) -> T,
) -> Option<Vec<T>> {
    let data = node.tenant_group(tenant);
    let place = node.tenant_location(tenant);
    node.serves(tenant).then_some(())?;
    wait_for_index(data, data.group.read_index().await?).await.ok()?;
    let was_whole = is_whole(node, tenant).ok()?;
    let machine = Arc::clone(&data.machine);
    let read = move || -> io::Result<Vec<Option<Record>>> {
        ids.into_iter().map(|id| record(&machine, BlobName { id, tenant, bucket })).collect()
    };
    let records = replica::wait::run_blocking(read).await.ok()?.ok()?;
    let is_complete = was_whole && is_whole(node, tenant).ok()?;
    let is_in_place =
        node.tenant_location(tenant) == place && data.machine.is_open_in_store(node.tenant_partition(tenant));
    is_in_place.then(|| records.iter().map(|record| each(record.as_ref(), is_complete)).collect())
}

fn upload(record: &Record) -> Option<(Blob, u64)> {
    let row = Row::of_record(record).ok().filter(|_| record.exists())?;
    let (Row::Version(Version { created_ms, .. }) | Row::Part(Part { created_ms, .. })) = row else { return None };
    Some((row.blob()?.1.clone(), created_ms))
}

fn fate(record: Option<&Record>, is_complete: bool) -> Fate {
    match record {
        None if is_complete => Fate::Missing,
        None => Fate::Undecided,
        // A record that a snapshot has delivered only in part proves nothing, except with a tombstone.
        Some(record) if !record.exists() && record.tombstone.is_some() => Fate::Deleted,
        Some(record) if !record.exists() && is_complete => Fate::Missing,
        Some(record) => {
            let row = Row::of_record(record).ok();
            row.as_ref().and_then(Row::blob).map_or(Fate::Undecided, |(_, blob)| Fate::Live(blob.clone()))
        }
    }
}

/// Reads the record of a blob from this node's state, also if it is only a tombstone.
pub(super) fn record(machine: &DataMachine, name: BlobName) -> io::Result<Option<Record>> {
    let row = machine.read_store().get(keys::DATA, &keys::record(name.tenant, name.bucket, &name.id.to_string()))?;
    row.map(|row| decode(&row).map_err(io::Error::other)).transpose()
}

/// Returns the changes whose effects have come or are coming in snapshots of other regions, and not in the change log.
pub(super) fn joined(machine: &DataMachine, partition: PartitionId) -> io::Result<VersionVector> {
    let mut joined = VersionVector::new();
    for transfer in machine.transfers(partition)?.values() {
        transfer.positions.iter().for_each(|(origin, at)| joined.raise(*origin, at.sequence));
    }
    Ok(joined)
}

fn is_whole(node: &Node, tenant: TenantId) -> io::Result<bool> {
    let machine = &node.tenant_group(tenant).machine;
    let partition = node.tenant_partition(tenant);
    let here = node.region.id;
    let is_filling = node.topology().residences.get(&tenant).is_some_and(|of| of.filling.contains(&here));
    Ok(!is_filling
        && machine.presence(tenant)?.is_none_or(|presence| presence.role.has_full_copy())
        && machine.vector(partition).covers(&joined(machine, partition)?))
}

/// Returns whether the bucket is destroyed, or its tenant has left this region. A region becomes a former one only when
/// the tenant's other regions have its bytes, or when its copy is given up.
fn is_gone(control: &ControlState, (tenant, bucket): Bucket, here: RegionId) -> bool {
    let has_left = control.topology.residences.get(&tenant).is_some_and(|of| of.former.contains(&here))
        && control.tenants.get(&tenant).is_some_and(|owner| !control.topology.replicates_to(owner, here));
    has_left
        || control.is_destroyed(DiscardedData::Tenant(tenant))
        || control.is_destroyed(DiscardedData::Table(tenant, bucket))
}

/// Returns the statuses of a few hundred blobs at most. Those of a bucket that cannot be read now are left out.
pub(super) async fn ask(node: &Node, names: &[BlobName]) -> BTreeMap<BlobName, Fate> {
    let mut fates = BTreeMap::new();
    for (bucket, names) in by_bucket(names) {
        if bucket == ARCHIVE_BUCKET {
            let fate = |row: Option<FileRow>| row.map_or(Fate::Missing, |row| Fate::Live(row.blob()));
            fates.extend(archive_rows(node, names).await.into_iter().map(|(name, row)| (name, fate(row))));
            continue;
        }
        if is_gone(&node.control(), bucket, node.region.id) {
            // A node that has rejoined passes through earlier states of the control plane.
            if node.confirmed_now_ms().await.is_some() && is_gone(&node.control(), bucket, node.region.id) {
                fates.extend(names.into_iter().map(|name| (name, Fate::Deleted)));
            }
            continue;
        }
        let request = Consult(bucket, names.iter().map(|name| name.id).collect());
        if let Ok(found) = node.call_holder(node.tenant_group_id(bucket.0), &request).await {
            fates.extend(names.into_iter().zip(found));
        }
    }
    fates
}

/// Returns the rows of files of the archive; nothing if this node cannot read the latest state.
async fn archive_rows(node: &Node, names: Vec<BlobName>) -> Vec<(BlobName, Option<FileRow>)> {
    if !replica::wait::wait_caught_up(&node.home_group().group).await {
        return Vec::new();
    }
    let space = node.home_group().machine.read_store();
    let read = move || names.into_iter().map(|name| Ok((name, FileRow::read(&*space, name.id)?))).collect();
    replica::wait::run_blocking(read).await.ok().and_then(io::Result::ok).unwrap_or_default()
}

/// Like [`load_statuses`], but returns only live blobs, each with the time from which its age counts, and its owner.
pub(super) async fn ask_uploads(node: &Node, names: &[BlobName]) -> BTreeMap<BlobName, (Blob, u64, TenantId)> {
    let mut uploads = BTreeMap::new();
    for (bucket, names) in by_bucket(names) {
        if bucket == ARCHIVE_BUCKET {
            let rows = archive_rows(node, names).await.into_iter().filter_map(|(_, row)| row);
            uploads.extend(rows.map(|row| (row.name(), (row.blob(), row.since_ms(), row.owner(&node.control())))));
            continue;
        }
        let request = ReadUploads(bucket, names.iter().map(|name| name.id).collect());
        if !is_gone(&node.control(), bucket, node.region.id)
            && let Ok(found) = node.call_holder(node.tenant_group_id(bucket.0), &request).await
        {
            let live = names.into_iter().zip(found).filter_map(|(name, upload)| Some((name, upload?)));
            uploads.extend(live.map(|(name, (blob, created_ms))| (name, (blob, created_ms, name.tenant))));
        }
    }
    uploads
}

fn by_bucket(names: &[BlobName]) -> BTreeMap<Bucket, Vec<BlobName>> {
    let mut buckets = BTreeMap::<Bucket, Vec<BlobName>>::new();
    for name in names {
        buckets.entry((name.tenant, name.bucket)).or_default().push(*name);
    }
    buckets
}
