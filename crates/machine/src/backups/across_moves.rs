//! Incremental backups across the move of a partition or a tenant.
//!
//! Invariant: a restore to a point in time within such an increment leaves each partition in the group that had it in
//! the previous backup.

use crate::command::residence::{FillProgress, RegionRole, TenantPresence};
use crate::keys;
use crate::state::ownership::{OwnershipTable, PartitionRoute};
use crate::state::rows::{RowOwner, row_owner};
use crate::view::decode_row;
use model::codec::encode;
use model::topology::Residence;
use model::{GroupId, PartitionId, RegionId, Tenant};
use std::io;
use storage::batch::{Update, Write};
use storage::{Batch, StateStore};

/// Passes the routes of partitions to `emit`. Backups need them because an erasure must find every group whose audit
/// log has values of a partition.
pub fn emit_routes(state_store: &dyn StateStore, mut emit: impl FnMut(Write<'_>) -> io::Result<()>) -> io::Result<()> {
    let mut routes = OwnershipTable::load(state_store)?.routes.into_iter();
    routes.try_for_each(|(partition, route)| emit((keys::META, &keys::route(partition), Update::Put(&encode(&route)))))
}

/// Returns digests of the states of a moved tenant that a backup can represent. An increment can follow a backup if the
/// two share a digest. A complete copy of another region's tenant has two, "complete" and "absent", so it links the
/// backups before and after the hand-over.
///
/// The empty string stands for a tenant that was never moved, and for an unfinished copy, which a restore erases.
pub fn tenant_copy_digests(
    state_store: &dyn StateStore,
    tenant: &Tenant,
    residence: &Residence,
    local_region: RegionId,
) -> io::Result<Vec<String>> {
    let row = state_store.get(keys::AUXILIARY, &keys::presence(tenant.id))?;
    let presence: TenantPresence = row.as_deref().map(decode_row).transpose()?.unwrap_or_default();
    let digest = |bytes: &[u8]| blake3::hash(bytes).to_string();
    let is_complete =
        presence.role.has_full_copy() || matches!(presence.role, RegionRole::Filling(FillProgress { next: None, .. }));
    let complete = is_complete.then(|| {
        if presence.copied_vector.is_empty() { String::new() } else { digest(&encode(&presence.copied_vector)) }
    });
    if tenant.allows_region(local_region) {
        return Ok(vec![complete.unwrap_or_else(|| digest(&encode(&presence)))]);
    }
    let absent = if residence.former.contains(&local_region) {
        digest(&encode(&(false, &residence.cut)))
    } else {
        String::new()
    };
    Ok(complete.filter(|_| row.is_some()).into_iter().chain([absent]).collect())
}

/// Returns the rows of an increment that `group` restores. `is_author` says whether that group wrote the increment.
pub fn rows_for_group(
    rows: &Batch,
    group: GroupId,
    is_author: bool,
    group_for: impl Fn(PartitionId) -> GroupId,
) -> io::Result<Batch> {
    let mut group_rows = Batch::default();
    for row @ (keyspace, key, update) in rows.writes() {
        let route = keys::parse_route(key).zip(update.value()).filter(|_| keyspace == keys::META);
        match (row_owner(keyspace, key), route) {
            (Some(RowOwner::Partition(partition)), _) if group_for(partition) != group => {}
            (None, _) if !is_author => {}
            (_, Some((partition, value))) => {
                let new_route = decode_row::<PartitionRoute>(value)?;
                let group = group_for(partition);
                let former =
                    new_route.former.into_iter().chain([new_route.group]).filter(|other| *other != group).collect();
                group_rows.put(keyspace, key, encode(&PartitionRoute { group, generation: 0, former }));
            }
            _ => group_rows.push(row),
        }
    }
    Ok(group_rows)
}
