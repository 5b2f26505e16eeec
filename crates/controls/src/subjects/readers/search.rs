//! Searches a part of one group's audit log, on a node that holds it. It checks no session's rights.

use super::targets::SearchTargets;
use crate::types::SubjectReader;
use audit::{AuditEvent, Detail};
use model::GroupId;
use replica::Node;
use replica::audit_log::holder::{Freshness, GroupLog};
use replica::audit_log::reads::wait_all_written;
use replica::audit_log::scan::{AuditRowKind, LogScan};
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::timeout;
use transport::Peer;

/// The time, and the number of readers, after which a search leaves the rest to the next one.
const TIME_MAX: Duration = Duration::from_secs(2);
const READERS_MAX: usize = 500;
/// The number of entries that are read without yielding.
const BATCH_ENTRIES: usize = 256;

#[derive(Serialize, Deserialize)]
pub(super) struct ReaderSearch {
    pub(super) targets: SearchTargets,
    pub(super) group: GroupId,
    /// The index of the first entry to read.
    pub(super) next: u64,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct ReaderSearchResult {
    pub(super) readers: Vec<SubjectReader>,
    /// The time of the first entry after those that are purged, if the search has met any.
    pub(super) purged_until_ms: Option<u64>,
    /// The entry to continue with; `None` at the end of the log.
    pub(super) next: Option<u64>,
}

impl Call for ReaderSearch {
    const NAME: &'static str = "subjects.readers";
    const TIMEOUT: Duration = Duration::from_secs(9);
    const CROSSES_REGIONS: bool = true;
    type Response = ReaderSearchResult;
}

struct ReaderSearcher {
    node: Arc<Node>,
    /// A search keeps a core busy, so a node runs one at a time.
    run_lock: Mutex<()>,
}

pub(in crate::subjects) fn register_calls(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(&Arc::new(ReaderSearcher { node: Arc::clone(node), run_lock: Mutex::new(()) }), handle_search);
}

async fn handle_search(searcher: Arc<ReaderSearcher>, peer: Peer, search: ReaderSearch) -> Option<ReaderSearchResult> {
    let node = &searcher.node;
    // The readers go only where the tenant's data may be.
    let tenant = node.control().tenant(&search.targets.tenant).filter(|tenant| tenant.allows_region(peer.region))?.id;
    let data = node.data_groups.get(&search.group).filter(|_| node.holds(search.group))?;
    let partition = node.tenant_partition(tenant);
    wait_all_written(node, TIME_MAX / 2).await;
    let log = GroupLog::open(node, search.group, Freshness::Committed).await.ok()?;
    if log.is_local() && !data.machine.owns(partition) && data.machine.generation(partition) == 0 {
        return Some(ReaderSearchResult::default());
    }
    let Ok(_guard) = timeout(TIME_MAX, searcher.run_lock.lock()).await else {
        return Some(ReaderSearchResult { next: Some(search.next), ..ReaderSearchResult::default() });
    };
    let result = search.run(node, &log).await;
    result.inspect_err(|error| tracing::warn!(%error, "the audit log cannot be searched for readers")).ok()
}

impl ReaderSearch {
    async fn run(&self, node: &Node, log: &GroupLog) -> io::Result<ReaderSearchResult> {
        let size = log.head.size;
        let deadline = node.world.clock.monotonic() + TIME_MAX;
        let mut result = ReaderSearchResult::default();
        let mut next = self.next;
        let decode = |leaf: &[u8]| AuditEvent::decode(leaf).map_err(io::Error::other);
        let control = node.control();
        let resource_prefix = format!("tenants/{}/tables/", self.targets.tenant);
        while next < size && result.readers.len() < READERS_MAX && node.world.clock.monotonic() < deadline {
            let leaves = log.scan(LogScan::forwards(AuditRowKind::Leaves, next..size, BATCH_ENTRIES), size).await?.rows;
            let (first, leaf) = leaves.first().ok_or(io::ErrorKind::UnexpectedEof)?;
            if *first > next {
                result.purged_until_ms = Some(decode(leaf)?.time_ms);
            }
            let mut other_listens = Vec::new();
            for (index, leaf) in leaves {
                next = index + 1;
                // Searching the text first is far faster than decoding it.
                if str::from_utf8(&leaf).is_ok_and(|text| !text.contains(&resource_prefix)) {
                    continue;
                }
                let event = decode(&leaf)?;
                let Some(read) = self.targets.match_read(&event, &resource_prefix) else {
                    other_listens.extend(self.targets.unmatched_listen(&event, &resource_prefix, &control));
                    continue;
                };
                let values = log.scan(LogScan::forwards(AuditRowKind::Details, index..next, 1), size).await?.rows;
                result.readers.extend(
                    read.into_reader(values.first().and_then(|(_, bytes)| Detail::decode(bytes).ok()), &control),
                );
            }
            result.readers.extend(self.targets.readers_of_purged(node, other_listens).await);
            SubjectReader::merge(&mut result.readers);
            tokio::task::yield_now().await;
        }
        Ok(ReaderSearchResult { next: (next < size).then_some(next), ..result })
    }
}
