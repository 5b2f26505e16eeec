//! Searches the audit logs of a tenant's regions for the listens to one version. It checks no session's rights.
//!
//! Entries stay in the log that got them, so each group that has ever had the tenant is searched, on one of its nodes.
//! Only the entries that are not in the [index](machine::listens) yet are scanned.

use super::indexed::{BATCH_ENTRIES, SEARCH_TIME_MAX, read_index, regions, serve_heard};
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
const REGION_TIME_MAX: Duration = Duration::from_secs(12);
/// The time by which the clock that dated a version may have been ahead of that of a log.
const SKEW_MS: u64 = 10 * MINUTE_MS;
/// The number of logs that a node searches at once. A search that gets no permit in time ends as incomplete.
const SEARCHES_MAX: usize = 2;

struct Searcher {
    node: Arc<Node>,
    turns: Semaphore,
}

/// Searches the log of one group, from its end back to the upload or to a time.
#[derive(Serialize, Deserialize)]
struct Search {
    tenant: TenantId,
    group: GroupId,
    version: Id,
    from_ms: u64,
}

impl Call for Search {
    const NAME: &'static str = "recordings.listens";
    const TIMEOUT: Duration = Duration::from_secs(6);
    const CROSSES_REGIONS: bool = true;
    type Response = Found;
}

#[derive(Default, Serialize, Deserialize)]
struct Found {
    listeners: BTreeMap<Listener, Requests>,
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
struct Requests {
    first_ms: u64,
    last_ms: u64,
    count: u64,
    bytes: u64,
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, serve_heard);
    calls.register(&Arc::new(Searcher { node: Arc::clone(node), turns: Semaphore::new(SEARCHES_MAX) }), serve);
}

/// Returns the listens to a version that was created at a time.
pub(super) async fn listens(node: &Node, tenant: &Tenant, version: Id, created_ms: u64) -> ListenList {
    let mut all = ask_regions(node, tenant, version, created_ms.saturating_sub(SKEW_MS)).await;
    // Only the entry of the upload shows that the version's date is right, and that no listen is older.
    if all.iter().all(|(_, found, is_reached)| *is_reached && found.is_complete && !found.has_upload) {
        all = ask_regions(node, tenant, version, 0).await;
    }
    let mut listens = Vec::new();
    let mut unreachable_regions = Vec::new();
    let mut incomplete_regions = Vec::new();
    for (region, Found { listeners, is_complete, .. }, is_reached) in all {
        if !is_reached {
            unreachable_regions.push(region.clone());
        } else if !is_complete {
            incomplete_regions.push(region.clone());
        }
        for (Listener { account, address, session, via }, Requests { first_ms, last_ms, count, bytes }) in listeners {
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

async fn ask_regions(node: &Node, tenant: &Tenant, version: Id, from_ms: u64) -> Vec<(String, Found, bool)> {
    let search = |group| Search { tenant: tenant.id, group, version, from_ms };
    let mut asking = Vec::new();
    for region in regions(node, tenant) {
        asking.push(ask_region(node, region, node.data_groups.keys().copied().map(search).collect()));
    }
    join_all(asking).await
}

/// Returns a region's name, the findings of its logs, and whether all of them were reached.
async fn ask_region(node: &Node, region: RegionId, searches: Vec<Search>) -> (String, Found, bool) {
    let mut asking = Vec::new();
    for search in &searches {
        asking.push(tokio::time::timeout(REGION_TIME_MAX, node.call_region(region, search.group, search)));
    }
    let mut all = Found { is_complete: true, ..Found::default() };
    let mut is_reached = true;
    for response in join_all(asking).await {
        let Ok(Some(found)) = response else {
            is_reached = false;
            continue;
        };
        all.is_complete &= found.is_complete;
        all.has_upload |= found.has_upload;
        for (listener, requests) in found.listeners {
            all.add(listener, requests);
        }
    }
    (node.region_name(region), all, is_reached)
}

async fn serve(searcher: Arc<Searcher>, peer: Peer, search: Search) -> Option<Found> {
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
        return Some(Found { is_complete: true, ..Found::default() });
    }
    let Ok(Ok(_turn)) = tokio::time::timeout(SEARCH_TIME_MAX, searcher.turns.acquire()).await else {
        return Some(Found::default());
    };
    let found = search.run(&node, &log, &tenant.name).await;
    found.inspect_err(|error| tracing::warn!(%error, "cannot search the audit log for listens")).ok()
}

impl Search {
    async fn run(&self, node: &Node, log: &GroupLog, tenant: &str) -> io::Result<Found> {
        let head = log.head;
        let deadline = node.world.clock.monotonic() + SEARCH_TIME_MAX;
        let mut found = Found::default();
        let suffix = format!("/records/{}", self.version);
        let note = |event: AuditEvent, detail| {
            if event.outcome == Outcome::Success && event.tenant.as_deref() == Some(tenant) {
                found.note(event, detail);
            }
            found.listeners.len() < LISTENERS_MAX
        };
        let mut end =
            match read_index(node, self.group, log, &index::version_prefix(&self.version.to_string()), note).await? {
                Some(end) if end > head.first_index => end,
                end => return Ok(Found { is_complete: end.is_some(), ..found }),
            };
        while found.listeners.len() < LISTENERS_MAX && node.world.clock.monotonic() < deadline {
            let leaves = log
                .scan(LogScan::backwards(AuditRowKind::Leaves, head.first_index..end, BATCH_ENTRIES), head.size)
                .await?
                .rows;
            let Some((oldest, oldest_leaf)) = leaves.last() else {
                // Entries that have expired may have had listens too.
                return Ok(Found { is_complete: head.first_index == 0, ..found });
            };
            for (index, leaf) in &leaves {
                let Some(event) = entry_about(leaf, tenant, &suffix) else { continue };
                if event.action == audit::Action::RecordingPut {
                    return Ok(Found { is_complete: true, has_upload: event.time_ms >= self.from_ms, ..found });
                }
                let details =
                    log.scan(LogScan::forwards(AuditRowKind::Details, *index..*index + 1, 1), head.size).await?.rows;
                found.note(event, details.first().and_then(|(_, bytes)| Detail::decode(bytes).ok()));
            }
            if AuditEvent::decode(oldest_leaf).is_ok_and(|event| event.time_ms < self.from_ms) {
                return Ok(Found { is_complete: true, ..found });
            }
            end = *oldest;
            tokio::task::yield_now().await;
        }
        Ok(found)
    }
}

/// Decodes an entry if it is a listen to, or the upload of, the resource with this suffix. Searching its text first is
/// far faster.
fn entry_about(leaf: &[u8], tenant: &str, suffix: &str) -> Option<AuditEvent> {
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

impl Found {
    fn note(&mut self, event: AuditEvent, detail: Option<Detail>) {
        let values = detail.and_then(|detail| detail.new).unwrap_or_default();
        let position = |name: &str| values["recording"][name].as_u64().unwrap_or(0);
        let via = values["recording"]["via"].as_str().map(str::to_owned);
        let AuditEvent { user, address, session, time_ms, .. } = event;
        let bytes = position("to").saturating_sub(position("from"));
        let listener = Listener { account: user.unwrap_or_default(), address, session, via };
        self.add(listener, Requests { first_ms: time_ms, last_ms: time_ms, count: 1, bytes });
    }

    fn add(&mut self, listener: Listener, more: Requests) {
        let all = self.listeners.entry(listener).or_insert(Requests { count: 0, bytes: 0, ..more });
        all.first_ms = all.first_ms.min(more.first_ms);
        all.last_ms = all.last_ms.max(more.last_ms);
        all.count = all.count + more.count;
        all.bytes = all.bytes.saturating_add(more.bytes);
    }
}
