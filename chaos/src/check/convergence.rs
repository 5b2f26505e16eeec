//! Checks that the replicas of all regions converge.
//!
//! Invariant: replicas with equal version vectors have equal contents, and once all faults are healed all vectors are
//! equal.

use super::Finding;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The state of one partition on one node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct PartitionDigest {
    /// The last applied change of each origin.
    pub vector: BTreeMap<String, u64>,
    /// The hash of all records with their merge state.
    pub hash: String,
}

/// The state of one node: a digest for each partition that has data.
pub type ReplicaDigests = BTreeMap<u64, PartitionDigest>;

/// Checks the replicas, by node name, after everything was healed.
pub fn check(replicas: &BTreeMap<String, ReplicaDigests>) -> Finding {
    let mut finding = Finding::new("replicas equal");
    let partitions: BTreeSet<u64> = replicas.values().flat_map(|replica| replica.keys().copied()).collect();
    for partition in partitions {
        let mut hashes_by_vector: BTreeMap<Option<&BTreeMap<String, u64>>, BTreeMap<&str, &str>> = BTreeMap::new();
        for (node, replica) in replicas {
            finding.examined += 1;
            let digest = replica.get(&partition);
            let hash = digest.map_or("nothing", |digest| &digest.hash);
            hashes_by_vector.entry(digest.map(|digest| &digest.vector)).or_default().insert(node, hash);
        }
        if hashes_by_vector.len() > 1 {
            let sides: Vec<String> =
                hashes_by_vector.iter().map(|(vector, nodes)| format!("{:?} have {vector:?}", nodes.keys())).collect();
            finding.add_violation(|| format!("partition {partition}: version vectors differ: {}", sides.join("; ")));
        }
        for nodes in hashes_by_vector.values() {
            if nodes.values().collect::<BTreeSet<_>>().len() > 1 {
                finding
                    .add_violation(|| format!("partition {partition}: equal vectors, different contents: {nodes:?}"));
            }
        }
    }
    finding
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(sequence: u64, hash: &str) -> ReplicaDigests {
        let digest = PartitionDigest { vector: BTreeMap::from([("1.0".into(), sequence)]), hash: hash.into() };
        BTreeMap::from([(7, digest)])
    }
    fn holds(replicas: &[(&str, ReplicaDigests)]) -> bool {
        check(&replicas.iter().map(|(name, replica)| ((*name).to_owned(), replica.clone())).collect()).holds()
    }

    #[test]
    fn convergence_checker_accepts_equal_replicas() {
        assert!(holds(&[("eu-1", replica(3, "aa")), ("us-1", replica(3, "aa"))]));
    }

    #[test]
    fn convergence_checker_detects_different_hashes_at_equal_versions() {
        assert!(!holds(&[("eu-1", replica(3, "aa")), ("us-1", replica(3, "ab"))]));
    }

    #[test]
    fn convergence_checker_detects_lagging_replica() {
        assert!(!holds(&[("eu-1", replica(3, "aa")), ("us-1", replica(2, "aa"))]));
        assert!(!holds(&[("eu-1", replica(3, "aa")), ("us-1", ReplicaDigests::new())]), "a partition is missing");
    }
}
