//! Takes the cut of a fenced region: the last of its changes that each survivor has. Also finds the changes of which
//! only headers have survived.
//!
//! Invariant: the cut is taken only once no group pulls from the region. Content then moves only between the survivors,
//! so a change that none of its tenant's regions has stays lost, in whatever order they are queried.

use super::positions::{self, PartitionVectors, count_missing, join_vectors, last_sequence, originating_in};
use super::roster;
use crate::plan::{ClusterFacts, WaitResult, wait_if_any};
use crate::service::TopologyService;
use futures::future::join_all;
use machine::control::retention::RetentionKind;
use machine::data::DataMachine;
use model::topology::{Cuts, MissingChanges, RegionLosses, is_beyond_cuts};
use model::{Origin, PartitionId, RegionId, TenantId, Topology};
use replica::Node;
use replica::call::{Call, CallRegistry};
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;
use transport::Peer;

/// The number of headers that are read of one partition and origin. Losses among later ones are not counted.
const HEADERS_MAX: usize = 20_000;
const PAGE_CHANGES: usize = 256;
const CONCURRENT_CALLS: usize = 32;

/// Asks for the headers after `after` up to `last`, as far as the change log has them. A node that lacks `last` refuses.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct TailRequest {
    pub partition: PartitionId,
    pub origin: Origin,
    pub after: u64,
    pub last: u64,
}

/// The part of a change's header that tells what is lost.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct HeaderSummary {
    pub sequence: u64,
    pub tenant: TenantId,
    pub at_ms: u64,
}

impl Call for TailRequest {
    const NAME: &'static str = "regions.tail";
    const TIMEOUT: Duration = Duration::from_secs(20);
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<HeaderSummary>;
}

/// The changes of a fenced region that the others have.
pub(super) struct RegionCut {
    pub cuts: Cuts,
    /// The headers of the changes that some of them lack, and of the last one.
    pub tails: Vec<(TailRequest, Vec<HeaderSummary>)>,
}

pub(super) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, handle_tail_request);
}

async fn handle_tail_request(node: Arc<Node>, _: Peer, tail: TailRequest) -> Option<Vec<HeaderSummary>> {
    let group = node.partition_group_id(tail.partition);
    let machine = Arc::clone(&node.data_groups.get(&group).filter(|_| node.holds(group))?.machine);
    if !machine.owns(tail.partition) || machine.vector(tail.partition).get(tail.origin) < tail.last {
        return None;
    }
    replica::wait::run_blocking(move || read_headers(&machine, tail)).await.ok()?.ok()
}

fn read_headers(
    machine: &DataMachine,
    TailRequest { partition, origin, mut after, last }: TailRequest,
) -> io::Result<Vec<HeaderSummary>> {
    let mut headers: Vec<HeaderSummary> = Vec::new();
    while after < last {
        if headers.len() >= HEADERS_MAX {
            after = last - 1;
        }
        let (page, _) = machine.changes_from(partition, origin, Bound::Excluded(after), false, PAGE_CHANGES)?;
        after = page.last().map_or(last, |change| change.header.sequence);
        for header in page.iter().map(|change| &change.header).filter(|header| header.sequence <= last) {
            headers.push(HeaderSummary {
                sequence: header.sequence,
                tenant: header.tenant,
                at_ms: header.hlc.wall_ms(),
            });
        }
    }
    Ok(headers)
}

/// Returns the changes of a region that each of `survivors` has, once they have stopped pulling from it.
pub(super) async fn fetch_cuts(
    service: &TopologyService,
    facts: ClusterFacts<'_>,
    region: RegionId,
    survivors: &[RegionId],
) -> WaitResult<Cuts> {
    let positions = positions::fetch_regions(service, facts, survivors, Some(region)).await?;
    Ok(positions.iter().map(|(survivor, vectors)| (*survivor, originating_in(vectors, region))).collect())
}

/// Returns requests for the headers that some survivors lack, or for the last header if all survivors have the same
/// changes. Each request is paired with a region that has those headers.
fn tail_requests(cuts: &Cuts) -> Vec<(RegionId, TailRequest)> {
    let mut tails = Vec::new();
    for (partition, vector) in join_vectors(cuts.values()) {
        for (origin, last) in vector.iter() {
            let common = cuts.values().map(|cut| last_sequence(cut, partition, origin)).min().unwrap_or(0);
            let tail = TailRequest { partition, origin, after: common.min(last.saturating_sub(1)), last };
            let holder = cuts.iter().find(|(_, cut)| last_sequence(cut, partition, origin) == last);
            tails.extend(holder.map(|(region, _)| (*region, tail)));
        }
    }
    tails
}

async fn fetch_tail(
    node: &Node,
    topology: &Topology,
    region: RegionId,
    tail: TailRequest,
) -> WaitResult<(TailRequest, Vec<HeaderSummary>)> {
    let headers = node.call_region(region, topology.partition_group(tail.partition), &tail).await;
    let no_response = || vec![format!("region {} has not listed the last changes yet", topology.region_name(region))];
    Ok((tail, headers.ok_or_else(no_response)?))
}

/// Returns a reason to wait for each region that lacks changes of `goal`.
pub(super) fn lag_waits(
    topology: &Topology,
    origin_region: RegionId,
    cuts: &Cuts,
    goal: impl Fn(RegionId) -> PartitionVectors,
) -> Vec<String> {
    let lags = cuts.iter().map(|(region, vectors)| (*region, count_missing(vectors, &goal(*region))));
    let describe = |(region, count): (RegionId, u64)| {
        format!(
            "region {} lacks {count} changes of {}",
            topology.region_name(region),
            topology.region_name(origin_region)
        )
    };
    lags.filter(|(_, count)| *count > 0).map(describe).collect()
}

impl RegionCut {
    pub async fn take(
        service: &TopologyService,
        facts: ClusterFacts<'_>,
        region: RegionId,
        survivors: &[RegionId],
    ) -> WaitResult<Self> {
        wait_if_any(roster::outdated_node_waits(facts, region))?;
        let cuts = fetch_cuts(service, facts, region, survivors).await?;
        let planned_requests = tail_requests(&cuts);
        let mut tails = Vec::new();
        for batch in planned_requests.chunks(CONCURRENT_CALLS) {
            let mut requests = Vec::new();
            for (holder, tail) in batch {
                requests.push(fetch_tail(&service.node, facts.topology, *holder, *tail));
            }
            for response in join_all(requests).await {
                tails.push(response?);
            }
        }
        Ok(Self { cuts, tails })
    }

    /// Returns whether the change logs no longer had some of the headers.
    pub fn lacks_headers(&self) -> bool {
        self.tails.iter().any(|(tail, headers)| headers.first().is_none_or(|first| first.sequence > tail.after + 1))
    }

    fn is_missing(&self, facts: ClusterFacts<'_>, tail: &TailRequest, summary: &HeaderSummary) -> bool {
        let tenant = facts.control.tenants.get(&summary.tenant);
        tenant.is_some_and(|tenant| is_beyond_cuts(&self.cuts, tenant, tail.partition, tail.origin, summary.sequence))
    }

    /// Returns the changes that a survivor can get from the others. A partition stops before a change whose content
    /// the survivor needs and nobody has.
    pub fn attainable_vectors(&self, facts: ClusterFacts<'_>, survivor: RegionId) -> PartitionVectors {
        let mut goal = join_vectors(self.cuts.values());
        for (tail, headers) in &self.tails {
            let next = self.cuts.get(&survivor).map_or(0, |cut| last_sequence(cut, tail.partition, tail.origin)) + 1;
            let is_needed = |summary: &HeaderSummary| {
                facts.control.tenants.get(&summary.tenant).is_some_and(|tenant| tenant.allows_region(survivor))
            };
            // Without the header it takes a snapshot, which may have to wait for the fenced region too.
            let header = headers.iter().find(|summary| summary.sequence == next);
            if next <= tail.last
                && header.is_none_or(|summary| is_needed(summary) && self.is_missing(facts, tail, summary))
            {
                goal.remove(&tail.partition);
            }
        }
        goal
    }

    pub fn losses(&self, facts: ClusterFacts<'_>, region: RegionId, fenced_ms: u64) -> RegionLosses {
        let unreplicated_tenants =
            roster::dependent_tenants(facts.control, region).0.iter().map(|tenant| tenant.id).collect();
        let mut losses = RegionLosses { fenced_ms, unreplicated_tenants, ..RegionLosses::default() };
        for (tail, headers) in &self.tails {
            for summary in headers {
                losses.last_replicated_ms = losses.last_replicated_ms.max(Some(summary.at_ms));
                if losses.unreplicated_tenants.contains(&summary.tenant) || !self.is_missing(facts, tail, summary) {
                    continue;
                }
                let empty = MissingChanges { count: 0, first_ms: summary.at_ms, last_ms: summary.at_ms };
                let missing = losses.missing.entry(summary.tenant).or_insert(empty);
                missing.count += 1;
                missing.first_ms = missing.first_ms.min(summary.at_ms);
                missing.last_ms = missing.last_ms.max(summary.at_ms);
            }
        }
        // A purged change may be later than an old one that is kept longer, as the platform's are.
        if self.tails.iter().any(|(_, headers)| headers.is_empty()) {
            let purged_ms = facts.now_ms.saturating_sub(facts.control.retention.period_ms(RetentionKind::Changes));
            losses.last_replicated_ms = losses.last_replicated_ms.filter(|last_ms| *last_ms >= purged_ms);
        }
        losses
    }
}
