//! The nodes that may have a blob, nearest first. Copies are equal, so each segment can come from another one.
//!
//! Invariant: another region is a source only if the blob may be transferred from there, and never for the archive.

use super::Copies;
use super::wire::{self, BlobRequest, CopyError, ReportSuspect, with_timeout};
use crate::error::{Error, Result};
use blobs::BlobName;
use bytes::BytesMut;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use model::{NodeId, RegionId};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use transport::Link;

/// The time after which a download also tries a second node. The link takes several seconds to notice a dead one.
const HEDGE_DELAY: Duration = Duration::from_millis(750);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadPurpose {
    /// A client waits.
    Listen,
    /// The whole file is read, for example for a backup.
    Export,
    /// The local copy is to be made or replaced.
    Fetch,
}

pub(super) struct BlobSources {
    pub(super) copies: Arc<Copies>,
    pub(super) name: BlobName,
    pub(super) purpose: ReadPurpose,
    /// The size of the file.
    size: u64,
    order: Mutex<Vec<NodeId>>,
    reported: Mutex<BTreeSet<NodeId>>,
}

impl BlobSources {
    pub(super) fn new(copies: &Arc<Copies>, name: BlobName, size: u64, purpose: ReadPurpose) -> Self {
        let shared = &copies.shared;
        let local_id = shared.node.local.id;
        let local_region = shared.node.region.id;
        let mut order = shared.candidates(name, local_region);
        if purpose == ReadPurpose::Fetch {
            order.retain(|node| *node != local_id);
        } else if shared.is_holder(name, local_id) {
            order.sort_by_key(|node| *node != local_id);
        }
        for region in source_regions(copies, name) {
            if region != local_region && !name.is_archive() && shared.may_transfer(name, region, local_region) {
                order.extend(shared.candidates(name, region));
            }
        }
        Self { copies: Arc::clone(copies), name, purpose, size, order: Mutex::new(order), reported: Mutex::default() }
    }

    /// Returns a segment, unverified, with its source. Asks each node but the `skipped` ones at most once.
    pub(super) async fn read(&self, range: Range<u64>, skipped: &[NodeId]) -> Result<(NodeId, BytesMut)> {
        let mut tried = skipped.to_vec();
        let mut pending = Vec::new();
        let mut reads = FuturesUnordered::new();
        loop {
            if let Some(source) = self.next_untried(&tried) {
                tried.push(source);
                pending.push(source);
                reads.push(self.read_from(source, range.clone()));
            }
            let may_hedge = self.purpose == ReadPurpose::Listen && pending.len() == 1;
            let response = tokio::select! {
                biased;
                response = reads.next() => response,
                () = tokio::time::sleep(HEDGE_DELAY), if may_hedge => continue,
            };
            let Some((source, result)) = response else {
                return Err(Error::unavailable("no intact copy of the recording can be reached; retry later"));
            };
            match result {
                Ok(bytes) => {
                    if pending[0] != source {
                        self.record_failure(pending[0], CopyError::Unreachable);
                    }
                    return Ok((source, bytes));
                }
                Err(failure) => self.record_failure(source, failure),
            }
            pending.retain(|other| *other != source);
        }
    }

    /// Records a failure, so that this reader tries the node last and repair learns of a bad copy.
    pub(super) fn record_failure(&self, source: NodeId, failure: CopyError) {
        let shared = &self.copies.shared;
        self.demote(source);
        match failure {
            CopyError::Unreachable => shared.record_reachability(source, false),
            CopyError::Damaged => {
                shared.node.metrics.damaged_reads.inc();
                // Two nodes without an intact copy would keep each other fetching.
                if self.purpose != ReadPurpose::Fetch {
                    self.report_suspect(source);
                }
            }
            CopyError::Missing if self.purpose != ReadPurpose::Fetch && shared.is_holder(self.name, source) => {
                self.report_suspect(source);
            }
            CopyError::Missing | CopyError::Refused | CopyError::DiskFull => {}
        }
    }

    pub(super) fn demote(&self, source: NodeId) {
        self.order.lock().sort_by_key(|node| *node == source);
    }

    /// Asks a node to check its copy, and does not wait.
    pub(super) fn report_suspect(&self, source: NodeId) {
        let shared = Arc::clone(&self.copies.shared);
        let name = self.name;
        if !self.reported.lock().insert(source) {
            return;
        }
        if source == shared.node.local.id {
            return shared.add_suspect(name);
        }
        self.copies.spawn(async move {
            let _ = shared.node.call(source, &ReportSuspect(name)).await;
        });
    }

    fn next_untried(&self, tried: &[NodeId]) -> Option<NodeId> {
        self.order.lock().iter().copied().find(|node| !tried.contains(node))
    }

    async fn read_from(&self, source: NodeId, range: Range<u64>) -> (NodeId, Result<BytesMut, CopyError>) {
        let shared = &self.copies.shared;
        let name = self.name;
        let size = self.size;
        if source == shared.node.local.id {
            return (source, with_timeout(shared.read_local(name, size, range)).await);
        }
        // A task of its own takes the bytes off the connection, even while the client does not read.
        let mut task = JoinSet::new();
        task.spawn(read_remote(Arc::clone(&shared.node.world.link), source, name, size, range));
        (source, task.join_next().await.and_then(|joined| joined.ok()).unwrap_or(Err(CopyError::Unreachable)))
    }
}

/// Returns the regions of a blob's tenant, and then those that it is leaving, which may still have the bytes.
fn source_regions(copies: &Copies, name: BlobName) -> Vec<RegionId> {
    let control = copies.shared.node.control();
    let allowed = control.tenants.get(&name.tenant).into_iter().flat_map(|tenant| tenant.allowed_regions.iter());
    let leaving =
        control.topology.residences.get(&name.tenant).into_iter().flat_map(|residence| residence.leaving.iter());
    allowed.chain(leaving).copied().collect()
}

async fn read_remote(
    link: Arc<dyn Link>,
    source: NodeId,
    name: BlobName,
    size: u64,
    range: Range<u64>,
) -> Result<BytesMut, CopyError> {
    let length = range.end - range.start;
    let mut stream = wire::open(&*link, source, &BlobRequest::Read { name, size, range }).await?;
    let bytes = wire::receive(&mut *stream).await?;
    // Without the stream the buffer has one owner, and is not copied.
    drop(stream);
    if bytes.len() as u64 == length { Ok(bytes.into()) } else { Err(CopyError::Refused) }
}
