//! The state of this region's data groups: from this node's replicas, or else from a node that holds the group.

use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use futures::future::join_all;
use model::{GroupId, PartitionId, RegionId, VersionVector};
use replica::call::{Call, CallRegistry};
use replica::problems::{RETRY_AFTER, internal_problem};
use replica::{DataGroup, Node};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use transport::Peer;

/// The version vector and the hash of a partition.
type PartitionDigestRow = (PartitionId, VersionVector, [u8; 32]);

/// A group, as one of its replicas sees it.
#[derive(Serialize, Deserialize)]
pub(super) struct GroupReport {
    pub status: consensus::GroupStatus,
    /// The age of the oldest change that each other region has not made durable.
    pub exposed_ms: Vec<(RegionId, u64)>,
}

#[derive(Serialize, Deserialize)]
struct ReadGroupReport(GroupId);

impl Call for ReadGroupReport {
    const NAME: &'static str = "group.status";
    const TIMEOUT: Duration = Duration::from_secs(1);
    type Response = GroupReport;
}

#[derive(Serialize, Deserialize)]
struct ReadDigests(GroupId);

impl Call for ReadDigests {
    const NAME: &'static str = "group.digests";
    type Response = Vec<PartitionDigestRow>;
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, ReadGroupReport(group)| async move { local_report(&node, group) });
    calls.register(node, |node, _: Peer, ReadDigests(group)| async move { node.read_held(group, local_digests)?.ok() });
}

/// Returns a report on each data group, or `None` if no node that holds it responds.
pub(super) async fn fetch_reports(node: &Node) -> BTreeMap<GroupId, Option<GroupReport>> {
    let requests: Vec<_> = node.data_groups.keys().map(|group| fetch_report(node, *group)).collect();
    let reports = join_all(requests).await;
    node.data_groups.keys().copied().zip(reports).collect()
}

/// Returns the digests of the partitions that a group has.
pub(super) async fn fetch_digests(node: &Node, group: GroupId) -> ApiResult<Vec<PartitionDigestRow>> {
    if let Some(local) = node.read_held(group, local_digests) {
        return local.map_err(|error| internal_problem("the hashes cannot be read", &error));
    }
    node.call_other_holder(group, &ReadDigests(group)).await.map_err(|_| {
        let detail = format!("no node that holds group {} can be reached: retry", group.get());
        Problem::unavailable(UnavailableReason::NoQuorum, detail, RETRY_AFTER)
    })
}

async fn fetch_report(node: &Node, group: GroupId) -> Option<GroupReport> {
    if let Some(local) = local_report(node, group) {
        return Some(local);
    }
    node.call_other_holder(group, &ReadGroupReport(group)).await.ok()
}

fn local_report(node: &Node, group: GroupId) -> Option<GroupReport> {
    node.read_held(group, |data_group| GroupReport {
        status: data_group.group.status(),
        exposed_ms: node.replication_lag_ms(data_group),
    })
}

fn local_digests(data_group: &DataGroup) -> io::Result<Vec<PartitionDigestRow>> {
    let mut digests = data_group.machine.digests()?;
    digests.retain(|(partition, ..)| data_group.machine.owns(*partition));
    Ok(digests)
}
