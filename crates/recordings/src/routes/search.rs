//! Searches the audit logs of a tenant's regions for the listens to one version. It checks no session's rights.
//!
//! Entries stay in the log that got them, so each group that has ever had the tenant is searched, on one of its nodes.
//! Only the entries that are not in the [index](machine::listens) yet are scanned.

use super::listen_index::{
    BATCH_ENTRIES, SEARCH_TIME_MAX, current_and_former_regions, read_index, serve_listened_versions,
};
use crate::types::{Listen, ListenList};
use audit::{AuditEvent, Detail, Outcome};
use blobs::Id;
use futures::future::join_all;
use machine::listens as index;
use model::duration::MINUTE_MS;
use model::{GroupId, RegionId, Tenant, TenantId};
use replica::Node;
use replica::audit_log::holder::{Freshness, GroupLog};
use replica::audit_log::scan::{AuditRowKind, LogScan};
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use transport::Peer;

/// The number of listeners after which the search of one log ends, as incomplete.
const LISTENERS_MAX: usize = 10_000;
/// The time after which a region counts as unreachable, whichever of its nodes are still to be tried.
const REGION_TIMEOUT: Duration = Duration::from_secs(12);
/// The time by which the clock that dated a version may have been ahead of that of a log.
const CLOCK_SKEW_MS_MAX: u64 = 10 * MINUTE_MS;
/// The number of logs that a node searches at once. A search that gets no permit in time ends as incomplete.
const SEARCHES_MAX: usize = 2;

struct ListenSearcher {
    node: Arc<Node>,
    permits: Semaphore,
}

/// Searches the log of one group, from its end back to the upload or to a time.
#[derive(Serialize, Deserialize)]
struct SearchListens {
    tenant: TenantId,
    group: GroupId,
    version: Id,
    from_ms: u64,
}

impl Call for SearchListens {
    const NAME: &'static str = "recordings.listens";
    const TIMEOUT: Duration = Duration::from_secs(6);
    const CROSSES_REGIONS: bool = true;
    type Response = ListenSearchResult;
}

#[derive(Default, Serialize, Deserialize)]
struct ListenSearchResult {
    listeners: BTreeMap<Listener, ListenStats>,
    is_complete: bool,
    /// Whether the entry of the upload was found, and is not older than the time at which the search was to end.
    has_upload: bool,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Listener {
    account: String,
    address: Option<String>,
    session: Option<String>,
    via: Option<String>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct ListenStats {
    first_ms: u64,
    last_ms: u64,
    count: u64,
    bytes: u64,
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, serve_listened_versions);
    calls.register(&Arc::new(ListenSearcher { node: Arc::clone(node), permits: Semaphore::new(SEARCHES_MAX) }), serve);
}

/// Returns the listens to a version that was created at a time.
pub(super) async fn find_listens(node: &Node, tenant: &Tenant, version: Id, created_ms: u64) -> ListenList {
    let mut results = search_regions(node, tenant, version, created_ms.saturating_sub(CLOCK_SKEW_MS_MAX)).await;
    // Only the entry of the upload shows that the version's date is right, and that no listen is older.
    if results.iter().all(|(_, result, is_reached)| *is_reached && result.is_complete && !result.has_upload) {
        results = search_regions(node, tenant, version, 0).await;
    }
    let mut listens = Vec::new();
    let mut unreachable_regions = Vec::new();
    let mut incomplete_regions = Vec::new();
    for (region, ListenSearchResult { listeners, is_complete, .. }, is_reached) in results {
        if !is_reached {
            unreachable_regions.push(region.clone());
        } else if !is_complete {
            incomplete_regions.push(region.clone());
        }
        for (Listener { account, address, session, via }, ListenStats { first_ms, last_ms, count, bytes }) in listeners
        {
            let region = region.clone();
            listens.push(Listen { account, address, session, via, region, first_ms, last_ms, requests: count, bytes });
        }
    }
    // The audit log of a removed region has left the cluster with it.
    let topology = node.topology();
    let former = topology.residences.get(&tenant.id).into_iter().flat_map(|residence| &residence.former);
    unreachable_regions.extend(
        former.filter(|region| topology.cluster.region(**region).is_none()).map(|region| node.region_name(*region)),
    );
    listens.sort_by_key(|listen| std::cmp::Reverse(listen.last_ms));
    ListenList { id: version.to_string(), listens, versions: Vec::new(), unreachable_regions, incomplete_regions }
}

async fn search_regions(
    node: &Node,
    tenant: &Tenant,
    version: Id,
    from_ms: u64,
) -> Vec<(String, ListenSearchResult, bool)> {
    let search = |group| SearchListens { tenant: tenant.id, group, version, from_ms };
    let mut calls = Vec::new();
    for region in current_and_former_regions(node, tenant) {
        calls.push(search_region(node, region, node.data_groups.keys().copied().map(search).collect()));
    }
    join_all(calls).await
}

/// Returns a region's name, the findings of its logs, and whether all of them were reached.
async fn search_region(
    node: &Node,
    region: RegionId,
    searches: Vec<SearchListens>,
) -> (String, ListenSearchResult, bool) {
    let mut calls = Vec::new();
    for search in &searches {
        calls.push(tokio::time::timeout(REGION_TIMEOUT, node.call_region(region, search.group, search)));
    }
    let mut merged = ListenSearchResult { is_complete: true, ..ListenSearchResult::default() };
    let mut is_reached = true;
    for response in join_all(calls).await {
        let Ok(Some(result)) = response else {
            is_reached = false;
            continue;
        };
        merged.is_complete &= result.is_complete;
        merged.has_upload |= result.has_upload;
        for (listener, stats) in result.listeners {
            merged.add(listener, stats);
        }
    }
    (node.region_name(region), merged, is_reached)
}

async fn serve(searcher: Arc<ListenSearcher>, peer: Peer, search: SearchListens) -> Option<ListenSearchResult> {
    let node = Arc::clone(&searcher.node);
    // Accounts and addresses of listeners go only where the tenant's data may be.
    let tenant = node.control().tenants.get(&search.tenant).cloned()?;
    if !tenant.allows_region(peer.region) || !node.holds(search.group) {
        return None;
    }
    let data = node.data_groups.get(&search.group)?;
    let partition = node.tenant_partition(tenant.id);
    let log = GroupLog::open(&node, search.group, Freshness::Committed).await.ok()?;
    if log.is_local() && !data.machine.owns(partition) && data.machine.generation(partition) == 0 {
        return Some(ListenSearchResult { is_complete: true, ..ListenSearchResult::default() });
    }
    let Ok(Ok(_permit)) = tokio::time::timeout(SEARCH_TIME_MAX, searcher.permits.acquire()).await else {
        return Some(ListenSearchResult::default());
    };
    let result = search.run(&node, &log, &tenant.name).await;
    result.inspect_err(|error| tracing::warn!(%error, "cannot search the audit log for listens")).ok()
}

impl SearchListens {
    async fn run(&self, node: &Node, log: &GroupLog, tenant: &str) -> io::Result<ListenSearchResult> {
        let head = log.head;
        let deadline = node.world.clock.monotonic() + SEARCH_TIME_MAX;
        let mut result = ListenSearchResult::default();
        let suffix = format!("/records/{}", self.version);
        let on_entry = |event: AuditEvent, detail| {
            if event.outcome == Outcome::Success && event.tenant.as_deref() == Some(tenant) {
                result.record(event, detail);
            }
            result.listeners.len() < LISTENERS_MAX
        };
        let mut end =
            match read_index(node, self.group, log, &index::version_prefix(&self.version.to_string()), on_entry).await?
            {
                Some(end) if end > head.first_index => end,
                end => return Ok(ListenSearchResult { is_complete: end.is_some(), ..result }),
            };
        while result.listeners.len() < LISTENERS_MAX && node.world.clock.monotonic() < deadline {
            let leaves = log
                .scan(LogScan::backwards(AuditRowKind::Leaves, head.first_index..end, BATCH_ENTRIES), head.size)
                .await?
                .rows;
            let Some((oldest, oldest_leaf)) = leaves.last() else {
                // Entries that have expired may have had listens too.
                return Ok(ListenSearchResult { is_complete: head.first_index == 0, ..result });
            };
            for (index, leaf) in &leaves {
                let Some(event) = decode_if_relevant(leaf, tenant, &suffix) else { continue };
                if event.action == audit::Action::RecordingPut {
                    return Ok(ListenSearchResult {
                        is_complete: true,
                        has_upload: event.time_ms >= self.from_ms,
                        ..result
                    });
                }
                let details =
                    log.scan(LogScan::forwards(AuditRowKind::Details, *index..*index + 1, 1), head.size).await?.rows;
                result.record(event, details.first().and_then(|(_, bytes)| Detail::decode(bytes).ok()));
            }
            if AuditEvent::decode(oldest_leaf).is_ok_and(|event| event.time_ms < self.from_ms) {
                return Ok(ListenSearchResult { is_complete: true, ..result });
            }
            end = *oldest;
            tokio::task::yield_now().await;
        }
        Ok(result)
    }
}

/// Decodes an entry if it is a listen to, or the upload of, the resource with this suffix. Searching its text first is
/// far faster.
fn decode_if_relevant(leaf: &[u8], tenant: &str, suffix: &str) -> Option<AuditEvent> {
    if !str::from_utf8(leaf).ok()?.contains(suffix) {
        return None;
    }
    AuditEvent::decode(leaf).ok().filter(|event| {
        matches!(event.action, audit::Action::RecordingListen | audit::Action::RecordingPut)
            && event.outcome == Outcome::Success
            && event.tenant.as_deref() == Some(tenant)
            && event.resource.as_ref().is_some_and(|resource| resource.ends_with(suffix))
    })
}

impl ListenSearchResult {
    fn record(&mut self, event: AuditEvent, detail: Option<Detail>) {
        let values = detail.and_then(|detail| detail.new).unwrap_or_default();
        let position = |name: &str| values["recording"][name].as_u64().unwrap_or(0);
        let via = values["recording"]["via"].as_str().map(str::to_owned);
        let AuditEvent { user, address, session, time_ms, .. } = event;
        let bytes = position("to").saturating_sub(position("from"));
        let listener = Listener { account: user.unwrap_or_default(), address, session, via };
        self.add(listener, ListenStats { first_ms: time_ms, last_ms: time_ms, count: 1, bytes });
    }

    fn add(&mut self, listener: Listener, stats: ListenStats) {
        let total = self.listeners.entry(listener).or_insert(ListenStats { count: 0, bytes: 0, ..stats });
        total.first_ms = total.first_ms.min(stats.first_ms);
        total.last_ms = total.last_ms.max(stats.last_ms);
        total.count += stats.count;
        total.bytes = total.bytes.saturating_add(stats.bytes);
    }
}
