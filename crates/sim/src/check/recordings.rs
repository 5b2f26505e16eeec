//! Checks of the files of recordings: they have no plaintext, and are on the nodes that should have them.

use super::evidence::all_rows;
use crate::world::SimWorld;
use blobs::BlobName;
use machine::keys::{self, KEYSPACES};
use model::codec::decode;
use model::{NodeId, Record, TenantId};
use recordings::archive::FileRow;
use recordings::row::{Blob, Row};
use reference::PLAINTEXT_MARKER;
use replica::Node;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use storage::Keyspace;

/// The files of every machine.
type FilesByNode = BTreeMap<NodeId, BTreeMap<BlobName, Vec<u8>>>;

/// Returns the first violation in a cluster at rest. `purged` has the ids of versions whose files must be gone.
pub fn find_violation(world: &SimWorld, purged: &[String]) -> Option<String> {
    let files: FilesByNode =
        world.node_ids().into_iter().map(|id| (id, world.blob_contents(id).into_iter().collect())).collect();
    files_stay_in_their_regions(world)
        .or_else(|| keys_stay_in_their_regions(world))
        .or_else(|| no_disk_has_plaintext(world, &files))
        .or_else(|| every_holder_has_its_copy(world, &files))
        .or_else(|| no_purged_file_is_left(world, &files, purged))
}

/// Describes a node whose repair has work left. Files that were lost with a region or in a restore never arrive, so
/// nothing is expected while any row has no file; the workload checks whether their loss was allowed.
pub async fn find_pending_repair(world: &SimWorld) -> Option<String> {
    let existing: BTreeSet<BlobName> = world.node_ids().into_iter().flat_map(|id| world.blob_names(id)).collect();
    if world.running_nodes().flat_map(|node| live_blobs(&node)).any(|(name, _)| !existing.contains(&name)) {
        return None;
    }
    let handles: Vec<_> = world.handles.lock().values().cloned().collect();
    for handle in handles {
        if !handle.topics.recordings.repair.is_settled().await {
            return Some(format!("files: the repair of {} does not end", handle.topics.node.local.name));
        }
    }
    None
}

/// Returns whether a row names a file that no machine has, and whose loss nobody has accepted.
pub fn has_lost_file(world: &SimWorld) -> bool {
    let existing: BTreeSet<BlobName> = world.node_ids().into_iter().flat_map(|id| world.blob_names(id)).collect();
    world.running_nodes().any(|node| {
        let is_lost =
            |name: &BlobName| !existing.contains(name) && !node.control().is_file_loss_accepted(name.tenant, name.id.0);
        live_blobs(&node).iter().any(|(name, _)| is_lost(name))
    })
}

/// Returns the files that the rows on a node name.
pub fn referenced_files(world: &SimWorld, id: NodeId) -> Vec<BlobName> {
    world
        .running_nodes()
        .filter(|node| node.local.id == id)
        .flat_map(|node| live_blobs(&node))
        .map(|(name, _)| name)
        .collect()
}

fn is_forbidden(node: &Node, tenant: TenantId) -> bool {
    node.control().tenants.get(&tenant).is_some_and(|tenant| !tenant.allows_region(node.region.id))
}

fn has_bucket(node: &Node) -> bool {
    node.control().table_details.values().any(|details| details.bucket.is_some())
}

/// Checks that no node has a file of a tenant that its region may not store. This holds whenever no tenant moves.
// Invariant (recordings): Only a tenant's regions have the files of its recordings.
pub fn files_stay_in_their_regions(world: &SimWorld) -> Option<String> {
    world.running_nodes().filter(|node| has_bucket(node)).find_map(|node| {
        let name = world.blob_names(node.local.id).into_iter().find(|name| is_forbidden(&node, name.tenant))?;
        Some(format!("files: {} has {name}, whose tenant may not be stored there", node.local.name))
    })
}

/// Checks that no node has an encryption key of a tenant that its region may not store. The names of recordings are
/// ordinary values, which the `residency` check covers.
// Invariant (recordings): Only a tenant's regions have the keys of its recordings.
fn keys_stay_in_their_regions(world: &SimWorld) -> Option<String> {
    for node in world.running_nodes() {
        let control = node.control();
        for tenant in control.tenants.keys().filter(|tenant| is_forbidden(&node, **tenant)) {
            let prefix = keys::record(*tenant, recordings::keys::TABLE, "");
            let mut stored_rows =
                node.data_groups.values().flat_map(|data| all_rows(&*data.machine.read_store(), keys::DATA));
            if stored_rows.any(|(key, _)| key.starts_with(&prefix)) {
                return Some(format!("files: {} has a key of {tenant}, which may not be there", node.local.name));
            }
        }
    }
    None
}

/// Checks that neither a file nor a row has bytes of a recording in the clear.
// Invariant (encryption): No file or row has plaintext of a recording.
fn no_disk_has_plaintext(world: &SimWorld, files: &FilesByNode) -> Option<String> {
    let has_plaintext =
        |bytes: &[u8]| bytes.windows(PLAINTEXT_MARKER.len()).any(|window| window == PLAINTEXT_MARKER.as_bytes());
    for node in world.running_nodes() {
        if let Some((name, _)) = files[&node.local.id].iter().find(|(_, bytes)| has_plaintext(bytes)) {
            return Some(format!("files: {} has plaintext in {name}", node.local.name));
        }
        for (keyspace, name) in (0..).map(Keyspace).zip(KEYSPACES) {
            let mut stored_rows =
                node.data_groups.values().flat_map(|data| all_rows(&*data.machine.read_store(), keyspace));
            if stored_rows.any(|(_, value)| has_plaintext(&value)) {
                return Some(format!("files: {} has plaintext in '{name}'", node.local.name));
            }
        }
    }
    None
}

/// Returns the blobs that a node's rows name, except those of deleted tenants.
fn live_blobs(node: &Node) -> Vec<(BlobName, Blob)> {
    let control = node.control();
    let mut blobs = Vec::new();
    let buckets = control.table_details.iter().filter(|(_, details)| details.bucket.is_some());
    for (&(tenant, bucket), _) in
        buckets.filter(|((tenant, _), _)| node.serves(*tenant) && !control.is_deleted(*tenant))
    {
        let prefix = keys::record(tenant, bucket, "");
        let state_store = node.tenant_group(tenant).machine.read_store();
        for (_, value) in all_rows(&*state_store, keys::DATA).into_iter().filter(|(key, _)| key.starts_with(&prefix)) {
            let record = decode::<Record>(&value).ok().filter(Record::exists);
            let row = record.and_then(|record| Row::from_record(&record).ok());
            let blob = row.as_ref().and_then(Row::blob);
            blobs.extend(blob.map(|(id, blob)| (BlobName { id, tenant, bucket }, blob.clone())));
        }
    }
    let archived =
        FileRow::read_page(&*node.home_group().machine.read_store(), Bound::Unbounded, usize::MAX).unwrap_or_default();
    blobs.extend(archived.iter().map(|row| (row.blob_name(), row.blob())));
    blobs
}

/// Checks that each blob with an intact copy anywhere is on all its holders. A damaged copy waits for its next reader.
// Invariant (recordings): After faults every blob is on all its holders again.
fn every_holder_has_its_copy(world: &SimWorld, files: &FilesByNode) -> Option<String> {
    let intact = |id: &NodeId, name: &BlobName, blob: &Blob| {
        files.get(id)?.get(name).map(|bytes| *blake3::hash(bytes).as_bytes() == blob.hash)
    };
    for node in world.running_nodes() {
        let topology = node.topology();
        for (name, blob) in live_blobs(&node) {
            for holder in blobs::placement::holders(&topology, node.region.id, name.slot()) {
                let defect = match intact(&holder, &name, &blob) {
                    Some(false) if !world.damaged_blobs.contains(&name) => "has a corrupt copy of",
                    None if files.keys().any(|id| intact(id, &name, &blob) == Some(true)) => "is missing",
                    _ => continue,
                };
                return Some(format!("files: {} {defect} {name}", topology.node_name(holder)));
            }
        }
    }
    None
}

/// Checks that the files of purged versions and of erased tenants are gone. Any other file without a row may stay for a
/// day, because its node cannot distinguish a missed purge from a row that has not arrived yet.
// Invariant (recordings): A purge in a healthy cluster removes all files of the version.
fn no_purged_file_is_left(world: &SimWorld, files: &FilesByNode, purged: &[String]) -> Option<String> {
    let control = world.newest_node()?.control();
    let is_erased = |tenant: TenantId| {
        let mut erasures = control.erasures.values().filter(|erasure| erasure.tenant == tenant);
        erasures.any(|erasure| {
            erasure.subject == machine::control::erasure::ErasureScope::Tenant && erasure.ended_ms.is_some()
        })
    };
    let is_purged = |name: &BlobName| purged.contains(&name.id.to_string()) || is_erased(name.tenant);
    let on_disk = files.iter().find_map(|(id, files)| {
        let name = files.keys().find(|name| is_purged(name))?;
        Some(format!("files: {id} still has {name}, which was purged"))
    });
    on_disk.or_else(|| {
        world.running_nodes().find_map(|node| {
            let is_unwanted = |name: &BlobName| is_purged(name) || is_forbidden(&node, name.tenant);
            let name = world.object_stores.get(&node.region.id)?.names().into_iter().find(is_unwanted)?;
            Some(format!("files: the object store of {} still has {name}", node.region.name))
        })
    })
}
