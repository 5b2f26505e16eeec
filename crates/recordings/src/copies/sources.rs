//! The nodes that may have a blob, nearest first. Copies are equal, so each segment can come from another one.
//!
//! Invariant: another region is a source only if the blob may be transferred from there, and never for the archive.

use super::Copies;
use super::wire::{self, Failure, Request, Suspect, in_time};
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
pub(super) enum Purpose {
    /// A client waits.
    Listen,
    /// The whole file is wanted, as for a backup.
    Export,
    /// The local copy is to be made or replaced.
    Fetch,
}

pub(super) struct Sources {
    pub(super) copies: Arc<Copies>,
    pub(super) name: BlobName,
    pub(super) purpose: Purpose,
    /// The size of the file.
    size: u64,
    order: Mutex<Vec<NodeId>>,
    reported: Mutex<BTreeSet<NodeId>>,
}

impl Sources {
    pub(super) fn new(copies: &Arc<Copies>, name: BlobName, size: u64, purpose: Purpose) -> Self {
        let shared = &copies.shared;
        let own = shared.node.local.id;
        let here = shared.node.region.id;
        let mut order = shared.candidates(name, here);
        if purpose == Purpose::Fetch {
            order.retain(|node| *node != own);
        } else if shared.is_holder(name, own) {
            order.sort_by_key(|node| *node != own);
        }
        for region in regions_of(copies, name) {
            if region != here && !name.is_archive() && shared.may_travel(name, region, here) {
                order.extend(shared.candidates(name, region));
            }
        }
        Self { copies: Arc::clone(copies), name, purpose, size, order: Mutex::new(order), reported: Mutex::default() }
    }

    /// Returns a segment, unverified, with its source. Asks each node but the `skipped` ones at most once.
    pub(super) async fn read(&self, range: Range<u64>, skipped: &[NodeId]) -> Result<(NodeId, BytesMut)> {
        let mut tried = skipped.to_vec();
        let mut waiting = Vec::new();
        let mut running = FuturesUnordered::new();
        loop {
            if let Some(source) = self.next(&tried) {
                tried.push(source);
                waiting.push(source);
                running.push(self.ask(source, range.clone()));
            }
            let may_hedge = self.purpose == Purpose::Listen && waiting.len() == 1;
            let response = tokio::select! {
                biased;
                response = running.next() => response,
                () = tokio::time::sleep(HEDGE_DELAY), if may_hedge => continue,
            };
            let Some((source, result)) = response else {
                return Err(Error::unavailable("no intact copy of the recording can be reached; retry later"));
            };
            match result {
                Ok(bytes) => {
                    if waiting[0] != source {
                        self.failed(waiting[0], Failure::Lost);
                    }
                    return Ok((source, bytes));
                }
                Err(failure) => self.failed(source, failure),
            }
            waiting.retain(|other| *other != source);
        }
    }

    /// Records a failure, so that this reader tries the node last and repair learns of a bad copy.
    pub(super) fn failed(&self, source: NodeId, failure: Failure) {
        let shared = &self.copies.shared;
        self.demote(source);
        match failure {
            Failure::Lost => shared.observe(source, false),
            Failure::Damaged => {
                shared.node.metrics.damaged_reads.inc();
                // Two nodes without an intact copy would keep each other fetching.
                if self.purpose != Purpose::Fetch {
                    self.report(source);
                }
            }
            Failure::Absent if self.purpose != Purpose::Fetch && shared.is_holder(self.name, source) => {
                self.report(source);
            }
            Failure::Absent | Failure::Refused | Failure::Full => {}
        }
    }

    pub(super) fn demote(&self, source: NodeId) {
        self.order.lock().sort_by_key(|node| *node == source);
    }

    /// Asks a node to check its copy, and does not wait.
    pub(super) fn report(&self, source: NodeId) {
        let shared = Arc::clone(&self.copies.shared);
        let name = self.name;
        if !self.reported.lock().insert(source) {
            return;
        }
        if source == shared.node.local.id {
            return shared.suspect(name);
        }
        self.copies.spawn(async move {
            let _ = shared.node.call(source, &Suspect(name)).await;
        });
    }

    fn next(&self, tried: &[NodeId]) -> Option<NodeId> {
        self.order.lock().iter().copied().find(|node| !tried.contains(node))
    }

    async fn ask(&self, source: NodeId, range: Range<u64>) -> (NodeId, Result<BytesMut, Failure>) {
        let shared = &self.copies.shared;
        let name = self.name;
        let size = self.size;
        if source == shared.node.local.id {
            return (source, in_time(shared.read(name, size, range)).await);
        }
        // A task of its own takes the bytes off the connection, even while the client does not read.
        let mut task = JoinSet::new();
        task.spawn(read_remote(Arc::clone(&shared.node.world.link), source, name, size, range));
        (source, task.join_next().await.and_then(|joined| joined.ok()).unwrap_or(Err(Failure::Lost)))
    }
}

/// Returns the regions of a blob's tenant, and then those that it is leaving, which may still have the bytes.
fn regions_of(copies: &Copies, name: BlobName) -> Vec<RegionId> {
    let control = copies.shared.node.control();
    let allowed = control.tenants.get(&name.tenant).into_iter().flat_map(|tenant| tenant.allowed_regions.iter());
    let leaving = control.topology.residences.get(&name.tenant).into_iter().flat_map(|moved| moved.leaving.iter());
    allowed.chain(leaving).copied().collect()
}

async fn read_remote(
    link: Arc<dyn Link>,
    source: NodeId,
    name: BlobName,
    size: u64,
    range: Range<u64>,
) -> Result<BytesMut, Failure> {
    let length = range.end - range.start;
    let mut stream = wire::open(&*link, source, &Request::Read { name, size, range }).await?;
    let bytes = wire::receive(&mut *stream).await?;
    // Without the stream the buffer has one owner, and is not copied.
    drop(stream);
    if bytes.len() as u64 == length { Ok(bytes.into()) } else { Err(Failure::Refused) }
}
