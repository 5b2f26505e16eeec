//! Builds and reads the [index of listens](machine::listens). It checks no session's rights.

use crate::rows::BucketRows;
use audit::{AuditEvent, Detail};
use blobs::Id;
use futures::future::join_all;
use machine::command::Command;
use machine::listens as index;
use model::{GroupId, RegionId, Tenant, TenantId};
use replica::Node;
use replica::audit_log::holder::{Freshness, GroupLog, unreachable_error};
use replica::audit_log::scan::{AuditRowKind, LogScan};
use replica::call::Call;
use replica::node::DataGroup;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use transport::Peer;

/// The time after which the search of one log ends, as incomplete.
pub(super) const SEARCH_TIME_MAX: Duration = Duration::from_secs(2);
/// The number of entries that are read without yielding.
pub(super) const BATCH_ENTRIES: usize = 512;

/// Looks for the versions of a bucket that have listens, by their name or by one id.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct FindListenedVersions {
    tenant: TenantId,
    group: GroupId,
    /// The resource of the bucket's rows, without a key.
    resource: String,
    /// The time at which an earlier bucket of this name was dropped.
    from_ms: u64,
    /// The hash of the name, which itself must not reach a region that the tenant has left.
    name_hash: [u8; 32],
    /// The prefix of the index under which the listens are.
    prefix: Vec<u8>,
    has_id: bool,
}

impl Call for FindListenedVersions {
    const NAME: &'static str = "recordings.heard";
    const CROSSES_REGIONS: bool = true;
    /// The ids, and whether the index is complete.
    type Response = (BTreeSet<Id>, bool);
}

/// Indexes the listens from before an upgrade or a restore, in the groups that this node leads.
pub(crate) async fn index_listens(node: &Node) {
    let is_due = |data: &DataGroup| {
        data.group.is_leader() && index::indexed_from(&*data.machine.read_store()).is_ok_and(|from| from > 0)
    };
    loop {
        for group in node.data_groups.keys().copied().collect::<Vec<_>>() {
            while node.read_held(group, is_due) == Some(true)
                && node.propose(group, &Command::IndexListens).await.is_ok()
            {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        tokio::time::sleep(node.world.until_next_tick(Duration::from_secs(10))).await;
    }
}

/// Returns the versions of a name that have listens, and the regions that may know of more.
pub(super) async fn listened_versions(
    rows: &BucketRows<'_>,
    (bucket, with_deleted): (&str, bool),
    name: &str,
    id: Option<Id>,
) -> (BTreeSet<Id>, BTreeSet<String>) {
    let node = rows.node;
    let tenant = rows.tenant.id;
    let mut calls = Vec::new();
    let dropped_ms = node
        .control()
        .dropped_tables(tenant)
        .filter(|(dropped, _)| !with_deleted && dropped.name == bucket && dropped.id < rows.table)
        .map(|(_, at_ms)| at_ms)
        .max();
    for region in current_and_former_regions(node, &rows.tenant) {
        // The tenant may have been in any group.
        for group in node.data_groups.keys().copied() {
            let request = FindListenedVersions {
                tenant,
                group,
                resource: format!("tenants/{}/tables/{bucket}/records/", rows.tenant.name),
                from_ms: dropped_ms.unwrap_or(0),
                name_hash: hash_name(name),
                prefix: id.map_or_else(|| index::name_prefix(name), |id| index::version_prefix(&id.to_string())),
                has_id: id.is_some(),
            };
            calls.push(async move {
                (
                    region,
                    tokio::time::timeout(FindListenedVersions::TIMEOUT, node.call_region(region, group, &request))
                        .await,
                )
            });
        }
    }
    let mut versions = BTreeSet::new();
    let mut incomplete = BTreeSet::new();
    for (region, response) in join_all(calls).await {
        let (ids, is_complete) = response.ok().flatten().unwrap_or_default();
        versions.extend(ids);
        incomplete.extend((!is_complete).then(|| node.region_name(region)));
    }
    (versions, incomplete)
}

fn hash_name(name: &str) -> [u8; 32] {
    blake3::hash(name.as_bytes()).into()
}

pub(super) async fn serve_listened_versions(
    node: Arc<Node>,
    peer: Peer,
    request: FindListenedVersions,
) -> Option<(BTreeSet<Id>, bool)> {
    (node.control().tenants.get(&request.tenant)?.allows_region(peer.region) && node.holds(request.group))
        .then_some(())?;
    let log = GroupLog::open(&node, request.group, Freshness::Committed).await.ok()?;
    let mut ids = BTreeSet::new();
    let on_listen = |event: AuditEvent, detail: Option<Detail>| {
        // An erasure removes the name, and leaves the id.
        let has_name = detail
            .and_then(|detail| detail.new)
            .map_or(request.has_id, |new| new["recording"]["name"].as_str().map(hash_name) == Some(request.name_hash));
        let id = event.resource.and_then(|resource| Id::parse(resource.strip_prefix(&request.resource)?));
        ids.extend(id.filter(|_| has_name && event.time_ms >= request.from_ms));
        true
    };
    let end = read_index(&node, request.group, &log, &request.prefix, on_listen).await.ok()?;
    Some((ids, end.is_some_and(|end| end <= log.head.first_index)))
}

/// Passes the indexed listens with a prefix to `on_listen`, until that returns `false` or the time is up. If it has
/// passed all of them, returns the position below which entries are not indexed.
pub(super) async fn read_index(
    node: &Node,
    group: GroupId,
    log: &GroupLog,
    prefix: &[u8],
    mut on_listen: impl FnMut(AuditEvent, Option<Detail>) -> bool,
) -> io::Result<Option<u64>> {
    let result = node.read_held(group, |data| index::indexed_from(&*data.machine.read_store()));
    let size = log.head.size;
    let deadline = node.world.clock.monotonic() + SEARCH_TIME_MAX;
    let from = result.ok_or_else(|| unreachable_error(group))??.min(size);
    let mut end = size;
    while node.world.clock.monotonic() < deadline {
        let result = node.read_held(group, |data| index::find(&*data.machine.read_store(), prefix, end, BATCH_ENTRIES));
        let mut positions = result.ok_or_else(|| unreachable_error(group))??;
        positions.retain(|position| *position >= from.max(log.head.first_index));
        let Some(oldest) = positions.last() else { return Ok(Some(from)) };
        end = *oldest;
        for position in positions {
            let read_entry = |part| log.scan(LogScan::forwards(part, position..position + 1, 1), size);
            let Some((_, leaf)) = read_entry(AuditRowKind::Leaves).await?.rows.pop() else { continue };
            let detail =
                read_entry(AuditRowKind::Details).await?.rows.pop().and_then(|(_, bytes)| Detail::decode(&bytes).ok());
            if !on_listen(AuditEvent::decode(&leaf).map_err(io::Error::other)?, detail) {
                return Ok(None);
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(None)
}

/// Returns the tenant's current regions, and its former regions that are still in the cluster.
pub(super) fn current_and_former_regions(node: &Node, tenant: &Tenant) -> BTreeSet<RegionId> {
    let topology = node.topology();
    let residence = topology.residences.get(&tenant.id);
    let former = residence.into_iter().flat_map(|residence| residence.former.union(&residence.leaving));
    let former = former.filter(|region| topology.cluster.region(**region).is_some());
    former.chain(&tenant.allowed_regions).copied().collect()
}
