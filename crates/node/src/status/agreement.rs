//! The findings about differences between regions, and between the nodes' copies of the control plane.
//!
//! Invariant: two hashes are compared only if both copies have applied the same changes, so lag is never reported as a
//! difference. A busy partition waits for a later check.

use super::finding::Findings;
use crate::settings::nodes::ask_all;
use crate::types::StatusLevel::Critical;
use model::{Origin, PartitionId, VersionVector};
use replica::call::Call;
use replica::{Node, defects};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const NEXT: &str = "see 'Snapshots and clones' in the manual";

#[derive(Serialize, Deserialize)]
pub(super) struct ReadHashes;

impl Call for ReadHashes {
    const NAME: &'static str = "status.hashes";
    const TIMEOUT: Duration = Duration::from_secs(5);
    const CROSSES_REGIONS: bool = true;
    type Response = Vec<(Subject, [u8; 32])>;
}

/// A state that must have the same hash on every node.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Subject {
    /// The control plane at a position of its log.
    Control(Option<Vec<u8>>),
    /// The changes of an origin up to a number.
    Changes(PartitionId, Origin, u64),
    /// The records after these changes, with the tenants that the control plane has at a position.
    Records(PartitionId, Vec<(Origin, u64)>, Option<Vec<u8>>),
}

/// Returns the hashes of this node's control plane, and of the partitions that it leads.
pub(super) async fn hashes(node: Arc<Node>) -> Option<Vec<(Subject, [u8; 32])>> {
    let read = move || {
        let control = node.control();
        let (position, hash) = node.control.machine.checksum()?;
        let mut all = vec![(Subject::Control(position.clone()), hash)];
        // A tenant that comes or goes changes the hash, and not the vector.
        let is_partial = |tenant: &&Arc<model::Tenant>| {
            !tenant.allows_region(node.region.id) || control.topology.residences.contains_key(&tenant.id)
        };
        let partial =
            BTreeSet::from_iter(control.tenants.values().filter(is_partial).map(|one| node.tenant_partition(one.id)));
        for data in node.held_groups().filter(|data| data.group.is_leader()) {
            for (partition, origins) in data.machine.positions() {
                let changes = |(origin, last): (Origin, replication::AppliedPosition)| {
                    (Subject::Changes(partition, origin, last.sequence), *last.chain.bytes())
                };
                all.extend(origins.into_iter().map(changes));
            }
            let records = |(partition, vector, hash): (_, VersionVector, _)| {
                (Subject::Records(partition, vector.iter().collect(), position.clone()), hash)
            };
            all.extend(data.machine.digests()?.into_iter().filter(|(id, ..)| !partial.contains(id)).map(records));
        }
        std::io::Result::Ok(all)
    };
    replica::wait::run_blocking(read).await.ok()?.ok()
}

/// Compares the hashes of the nodes that respond. The others have findings of their own.
pub(super) async fn examine(node: &Node, found: &mut Findings) {
    let mut first = BTreeMap::new();
    let mut differences = BTreeSet::new();
    let responses = ask_all(node, &ReadHashes).await;
    for (region, name, hashes) in &responses {
        for (subject, hash) in hashes.iter().flatten() {
            let (one_region, one, known) = *first.entry(subject).or_insert((region, name, hash));
            differences.extend((known != hash).then(|| match subject {
                Subject::Control(_) => format!("{one} and {name} have different copies of the control plane"),
                Subject::Changes(_, origin, _) => {
                    let of = node.region_name(origin.region);
                    format!("regions {one_region} and {region} have different pasts of region {of}")
                }
                Subject::Records(..) => {
                    format!("regions {one_region} and {region} have different records after the same changes")
                }
            }));
        }
    }
    if !node.home_group().machine.has_defect(defects::REGIONS_UNCOMPARED) {
        differences.iter().for_each(|text| found.add(Critical, "copies", text, NEXT));
    }
}
