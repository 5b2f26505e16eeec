//! Takes the cut of a fenced region: the last of its changes that each survivor has. Also finds the changes of which
//! only headers have survived.
//!
//! Invariant: the cut is taken only once no group pulls from the region. Content then moves only between the survivors,
//! so a change that none of its tenant's regions has stays lost, in whatever order they are queried.

use super::positions::{self, Vectors, behind, furthest, last_of, made_by};
use super::roster;
use crate::manager::Manager;
use crate::plan::{Awaited, Facts, require};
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
const CALLS_AT_ONCE: usize = 32;

/// Asks for the headers after `after` up to `last`, as far as the change log has them. A node that lacks `last` refuses.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Tail {
    pub partition: PartitionId,
    pub origin: Origin,
    pub after: u64,
    pub last: u64,
}

/// The part of a change's header that tells what is lost.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Seen {
    pub sequence: u64,
    pub tenant: TenantId,
    pub at_ms: u64,
}

impl Call for Tail {
    const NAME: &'static str = "regions.tail";
    const TIMEOUT: Duration = Duration::from_secs(20);
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<Seen>;
}

/// The changes of a fenced region that the others have.
pub(super) struct Cut {
    pub cuts: Cuts,
    /// The headers of the changes that some of them lack, and of the last one.
    pub tails: Vec<(Tail, Vec<Seen>)>,
}

pub(super) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, answer);
}

async fn answer(node: Arc<Node>, _: Peer, tail: Tail) -> Option<Vec<Seen>> {
    let group = node.partition_group_id(tail.partition);
    let machine = Arc::clone(&node.data_groups.get(&group).filter(|_| node.holds(group))?.machine);
    if !machine.owns(tail.partition) || machine.vector(tail.partition).get(tail.origin) < tail.last {
        return None;
    }
    replica::wait::run_blocking(move || read(&machine, tail)).await.ok()?.ok()
}

fn read(machine: &DataMachine, Tail { partition, origin, mut after, last }: Tail) -> io::Result<Vec<Seen>> {
    let mut headers: Vec<Seen> = Vec::new();
    while after < last {
        if headers.len() >= HEADERS_MAX {
            after = last - 1;
        }
        let (page, _) = machine.changes_from(partition, origin, Bound::Excluded(after), false, PAGE_CHANGES)?;
        after = page.last().map_or(last, |change| change.header.sequence);
        for header in page.iter().map(|change| &change.header).filter(|header| header.sequence <= last) {
            headers.push(Seen { sequence: header.sequence, tenant: header.tenant, at_ms: header.hlc.wall_ms() });
        }
    }
    Ok(headers)
}

/// Returns the changes of a region that each of `survivors` has, once they have stopped pulling from it.
pub(super) async fn cuts(
    manager: &Manager,
    facts: Facts<'_>,
    region: RegionId,
    survivors: &[RegionId],
) -> Awaited<Cuts> {
    let all = positions::of_regions(manager, facts, survivors, Some(region)).await?;
    Ok(all.iter().map(|(survivor, vectors)| (*survivor, made_by(vectors, region))).collect())
}

/// Returns requests for the headers that not all survivors have, or else for the last one, each with a region that has
/// them.
fn tails(cuts: &Cuts) -> Vec<(RegionId, Tail)> {
    let mut tails = Vec::new();
    for (partition, vector) in furthest(cuts.values()) {
        for (origin, last) in vector.iter() {
            let least = cuts.values().map(|cut| last_of(cut, partition, origin)).min().unwrap_or(0);
            let tail = Tail { partition, origin, after: least.min(last.saturating_sub(1)), last };
            let holder = cuts.iter().find(|(_, cut)| last_of(cut, partition, origin) == last);
            tails.extend(holder.map(|(region, _)| (*region, tail)));
        }
    }
    tails
}

async fn ask(node: &Node, topology: &Topology, region: RegionId, tail: Tail) -> Awaited<(Tail, Vec<Seen>)> {
    let headers = node.call_region(region, topology.partition_group(tail.partition), &tail).await;
    let silent = || vec![format!("region {} has not listed the last changes yet", topology.region_name(region))];
    Ok((tail, headers.ok_or_else(silent)?))
}

/// Returns a reason to wait for each region that lacks changes of `goal`.
pub(super) fn lagging(
    topology: &Topology,
    of: RegionId,
    cuts: &Cuts,
    goal: impl Fn(RegionId) -> Vectors,
) -> Vec<String> {
    let lacking = cuts.iter().map(|(region, has)| (*region, behind(has, &goal(*region))));
    let in_words = |(region, count): (RegionId, u64)| {
        format!("region {} lacks {count} changes of {}", topology.region_name(region), topology.region_name(of))
    };
    lacking.filter(|(_, count)| *count > 0).map(in_words).collect()
}

impl Cut {
    pub async fn take(manager: &Manager, facts: Facts<'_>, region: RegionId, survivors: &[RegionId]) -> Awaited<Self> {
        require(roster::unaware(facts, region))?;
        let cuts = cuts(manager, facts, region, survivors).await?;
        let wanted = tails(&cuts);
        let mut tails = Vec::new();
        for some in wanted.chunks(CALLS_AT_ONCE) {
            let mut asked = Vec::new();
            for (holder, tail) in some {
                asked.push(ask(&manager.node, facts.topology, *holder, *tail));
            }
            for response in join_all(asked).await {
                tails.push(response?);
            }
        }
        Ok(Self { cuts, tails })
    }

    /// Returns whether the change logs no longer had some of the headers.
    pub fn lacks_headers(&self) -> bool {
        self.tails.iter().any(|(tail, headers)| headers.first().is_none_or(|first| first.sequence > tail.after + 1))
    }

    fn is_missing(&self, facts: Facts<'_>, tail: &Tail, seen: &Seen) -> bool {
        let tenant = facts.control.tenants.get(&seen.tenant);
        tenant.is_some_and(|tenant| is_beyond_cuts(&self.cuts, tenant, tail.partition, tail.origin, seen.sequence))
    }

    /// Returns the changes that a survivor can get from the others. A partition stops before a change whose content
    /// the survivor needs and nobody has.
    pub fn reachable(&self, facts: Facts<'_>, survivor: RegionId) -> Vectors {
        let mut goal = furthest(self.cuts.values());
        for (tail, headers) in &self.tails {
            let next = self.cuts.get(&survivor).map_or(0, |cut| last_of(cut, tail.partition, tail.origin)) + 1;
            let is_needed =
                |seen: &Seen| facts.control.tenants.get(&seen.tenant).is_some_and(|of| of.allows_region(survivor));
            // Without the header it takes a snapshot, which may have to wait for the fenced region too.
            let header = headers.iter().find(|seen| seen.sequence == next);
            if next <= tail.last && header.is_none_or(|seen| is_needed(seen) && self.is_missing(facts, tail, seen)) {
                goal.remove(&tail.partition);
            }
        }
        goal
    }

    pub fn losses(&self, facts: Facts<'_>, region: RegionId, fenced_ms: u64) -> RegionLosses {
        let only_there = roster::dependants(facts.control, region).0.iter().map(|tenant| tenant.id).collect();
        let mut losses = RegionLosses { fenced_ms, unreplicated_tenants: only_there, ..RegionLosses::default() };
        for (tail, headers) in &self.tails {
            for seen in headers {
                losses.last_replicated_ms = losses.last_replicated_ms.max(Some(seen.at_ms));
                if losses.unreplicated_tenants.contains(&seen.tenant) || !self.is_missing(facts, tail, seen) {
                    continue;
                }
                let none = MissingChanges { count: 0, first_ms: seen.at_ms, last_ms: seen.at_ms };
                let missing = losses.missing.entry(seen.tenant).or_insert(none);
                missing.count += 1;
                missing.first_ms = missing.first_ms.min(seen.at_ms);
                missing.last_ms = missing.last_ms.max(seen.at_ms);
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
