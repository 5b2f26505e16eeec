//! Incremental backups across the move of a partition or a tenant.
//!
//! Invariant: a restore to a point in time within such an increment leaves each partition in the group that had it in
//! the previous backup.

use crate::command::residence::{Fill, Presence, Role};
use crate::keys;
use crate::state::ownership::{Ownerships, Route};
use crate::state::rows::{Owner, owner_of};
use crate::view::stored;
use model::codec::encode;
use model::topology::Residence;
use model::{GroupId, PartitionId, RegionId, Tenant};
use std::io;
use storage::batch::{Update, Write};
use storage::{Batch, StateStore};

/// Passes the routes to `emit`: erasures must learn of all groups whose audit logs have values of a partition.
pub fn routes(space: &dyn StateStore, mut emit: impl FnMut(Write<'_>) -> io::Result<()>) -> io::Result<()> {
    let mut routes = Ownerships::load(space)?.routes.into_iter();
    routes.try_for_each(|(partition, route)| emit((keys::META, &keys::route(partition), Update::Put(&encode(&route)))))
}

/// Returns digests of the states of a moved tenant that a backup can represent. An increment can follow a backup if the
/// two share a digest. A complete copy of another region's tenant has two, "complete" and "absent", so it links the
/// backups before and after the hand-over.
///
/// The empty string stands for a tenant that was never moved, and for an unfinished copy, which a restore erases.
pub fn copy_of(
    space: &dyn StateStore,
    owner: &Tenant,
    residence: &Residence,
    here: RegionId,
) -> io::Result<Vec<String>> {
    let row = space.get(keys::DUTY, &keys::presence(owner.id))?;
    let presence: Presence = row.as_deref().map(stored).transpose()?.unwrap_or_default();
    let digest = |bytes: &[u8]| blake3::hash(bytes).to_string();
    let is_whole = presence.role.is_whole() || matches!(presence.role, Role::Filling(Fill { next: None, .. }));
    let whole =
        is_whole.then(|| if presence.copied.is_empty() { String::new() } else { digest(&encode(&presence.copied)) });
    if owner.allows_region(here) {
        return Ok(vec![whole.unwrap_or_else(|| digest(&encode(&presence)))]);
    }
    let absent =
        if residence.former.contains(&here) { digest(&encode(&(false, &residence.cut))) } else { String::new() };
    Ok(whole.filter(|_| row.is_some()).into_iter().chain([absent]).collect())
}

/// Returns the rows of an increment that `group` restores. `is_author` says whether that group wrote the increment.
pub fn share(rows: &Batch, group: GroupId, is_own: bool, place: impl Fn(PartitionId) -> GroupId) -> io::Result<Batch> {
    let mut share = Batch::default();
    for row @ (keyspace, key, update) in rows.writes() {
        let route = keys::parse_route(key).zip(update.value()).filter(|_| keyspace == keys::META);
        match (owner_of(keyspace, key), route) {
            (Some(Owner::Partition(partition)), _) if place(partition) != group => {}
            (None, _) if !is_own => {}
            (_, Some((partition, value))) => {
                let later = stored::<Route>(value)?;
                let group = place(partition);
                let former = later.former.into_iter().chain([later.group]).filter(|other| *other != group).collect();
                share.put(keyspace, key, encode(&Route { group, generation: 0, former }));
            }
            _ => share.push(row),
        }
    }
    Ok(share)
}
