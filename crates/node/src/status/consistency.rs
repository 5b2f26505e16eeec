//! The findings about differences between regions, and between the nodes' copies of the control plane.
//!
//! Invariant: two hashes are compared only if both copies have applied the same changes, so lag is never reported as a
//! difference. A busy partition waits for a later check.

use super::finding::FindingSet;
use crate::settings::calls::call_all_nodes;
use crate::types::StatusLevel::Critical;
use model::{Origin, PartitionId, VersionVector};
use replica::call::Call;
use replica::{Node, defects};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const NEXT_STEP: &str = "see 'Snapshots and clones' in the manual";

#[derive(Serialize, Deserialize)]
pub(super) struct ReadHashes;

impl Call for ReadHashes {
    const NAME: &'static str = "status.hashes";
    const TIMEOUT: Duration = Duration::from_secs(5);
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<(HashSubject, [u8; 32])>;
}

/// A state that must have the same hash on every node.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum HashSubject {
    /// The control plane at a position of its log.
    Control(Option<Vec<u8>>),
    /// The changes of an origin up to a number.
    Changes(PartitionId, Origin, u64),
    /// The records after these changes, with the tenants that the control plane has at a position.
    Records(PartitionId, Vec<(Origin, u64)>, Option<Vec<u8>>),
}

/// Returns the hashes of this node's control plane, and of the partitions that it leads.
pub(super) async fn local_hashes(node: Arc<Node>) -> Option<Vec<(HashSubject, [u8; 32])>> {
    let read = move || {
        let control = node.control();
        let (position, hash) = node.control.machine.checksum()?;
        let mut hashes = vec![(HashSubject::Control(position.clone()), hash)];
        // Partitions with a tenant that is not stored here, or that moves between regions, are left out: such a tenant
        // changes the hash without changing the version vector.
        let is_partial = |tenant: &&Arc<model::Tenant>| {
            !tenant.allows_region(node.region.id) || control.topology.residences.contains_key(&tenant.id)
        };
        let partial = BTreeSet::from_iter(
            control.tenants.values().filter(is_partial).map(|tenant| node.tenant_partition(tenant.id)),
        );
        for data_group in node.held_groups().filter(|data_group| data_group.group.is_leader()) {
            for (partition, origins) in data_group.machine.positions() {
                let changes = |(origin, last): (Origin, replication::AppliedPosition)| {
                    (HashSubject::Changes(partition, origin, last.sequence), *last.chain.bytes())
                };
                hashes.extend(origins.into_iter().map(changes));
            }
            let records = |(partition, vector, hash): (_, VersionVector, _)| {
                (HashSubject::Records(partition, vector.iter().collect(), position.clone()), hash)
            };
            hashes.extend(
                data_group.machine.digests()?.into_iter().filter(|(id, ..)| !partial.contains(id)).map(records),
            );
        }
        std::io::Result::Ok(hashes)
    };
    replica::wait::run_blocking(read).await.ok()?.ok()
}

/// Compares the hashes of the nodes that respond. Other checks report the nodes that do not.
pub(super) async fn check(node: &Node, findings: &mut FindingSet) {
    let mut first_seen = BTreeMap::new();
    let mut differences = BTreeSet::new();
    let responses = call_all_nodes(node, &ReadHashes).await;
    for (region, name, hashes) in &responses {
        for (subject, hash) in hashes.iter().flatten() {
            let (first_region, first_name, first_hash) = *first_seen.entry(subject).or_insert((region, name, hash));
            differences.extend((first_hash != hash).then(|| match subject {
                HashSubject::Control(_) => {
                    format!("{first_name} and {name} have different copies of the control plane")
                }
                HashSubject::Changes(_, origin, _) => {
                    let origin_name = node.region_name(origin.region);
                    format!("regions {first_region} and {region} have different pasts of region {origin_name}")
                }
                HashSubject::Records(..) => {
                    format!("regions {first_region} and {region} have different records after the same changes")
                }
            }));
        }
    }
    if !node.home_group().machine.has_defect(defects::REGIONS_UNCOMPARED) {
        differences.iter().for_each(|text| findings.add(Critical, "copies", text, NEXT_STEP));
    }
}
