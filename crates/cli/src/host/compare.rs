//! `holdfast cluster compare`: polls the version vector and convergence hash of each partition in each region, and has
//! each region compare its replicas.
//!
//! Invariant: hashes are compared only between full copies that have applied the same changes, so lag is never reported
//! as different data.

use crate::connection::{Client, Remote};
use anyhow::bail;
use futures::future::join_all;
use node::types::{Convergence, Endpoints, PartitionHash as Partition, RegionEndpoints, ReplicaComparison};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum number of unequal partitions that are listed.
const SHOWN_MAX: usize = 10;

/// The state of one partition, by region name; `None` if the region has nothing of it.
type PartitionCopies = BTreeMap<String, Option<Partition>>;

#[derive(Clone, Debug, PartialEq, Eq)]
enum PartitionComparison {
    Equal,
    /// Some regions lack changes that others have. The value is the number of missing changes by region.
    Lagging(BTreeMap<String, u64>),
    /// These regions have the same changes, but different data.
    Different(BTreeSet<String>),
}

pub(super) async fn run(remote: &Remote, within_seconds: u64, checks_files: bool) -> anyhow::Result<()> {
    // Nodes that were added may have certificates of another authority.
    let client = remote.connect().await?.discover().await;
    let endpoints: Endpoints = client.read("/v1/endpoints").await?;
    for region in endpoints.regions.iter().filter(|_| checks_files) {
        client.with_nodes(&region.api.join(","))?.post_empty("/v1/cluster/convergence").await?;
    }
    let replicas = compare_replicas(&client, &endpoints.regions).await;
    let deadline = Instant::now() + Duration::from_secs(within_seconds);
    let mut equal: BTreeSet<u16> = BTreeSet::new();
    let mut complete: BTreeSet<String> = BTreeSet::new();
    loop {
        let regions = join_all(endpoints.regions.iter().map(|region| fetch_convergence(&client, region, ""))).await;
        let responses: Vec<Convergence> = regions.into_iter().collect::<anyhow::Result<_>>()?;
        let regions = responses.iter().map(|response| (response.region.clone(), response.partitions.clone())).collect();
        let compared = compare_partitions(&regions);
        // While clients write, partitions become equal at different times. Each needs to be equal only once.
        equal.extend(
            compared.iter().filter(|(_, comparison)| **comparison == PartitionComparison::Equal).map(|(id, _)| *id),
        );
        let unequal: BTreeMap<u16, PartitionComparison> =
            compared.into_iter().filter(|(id, _)| !equal.contains(id)).collect();
        // Files are copied after their rows, so a region's files count as complete only once all partitions are equal.
        complete.extend(
            responses
                .iter()
                .filter(|response| unequal.is_empty() && response.lacking.is_empty())
                .map(|response| response.region.clone()),
        );
        let incomplete = responses.iter().filter(|response| !complete.contains(&response.region));
        let missing: Vec<String> = incomplete
            .flat_map(|response| response.lacking.iter().map(|reason| format!("region {}: {reason}", response.region)))
            .collect();
        let has_diverged = !replicas.different.is_empty()
            || unequal.values().any(|comparison| matches!(comparison, PartitionComparison::Different(_)));
        // Waiting helps only regions that lag: different data after the same changes is final.
        if unequal.is_empty() && missing.is_empty() || has_diverged || Instant::now() >= deadline {
            return report(remote.json, regions.len(), equal.len(), &unequal, &missing, &replicas);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Asks each region to compare its replicas. A node of an earlier release refuses the request.
async fn compare_replicas(client: &Client, regions: &[RegionEndpoints]) -> ReplicaComparison {
    let responses = join_all(regions.iter().map(|region| fetch_convergence(client, region, "?replicas=true"))).await;
    let mut merged = ReplicaComparison::default();
    for (region, response) in regions.iter().zip(responses) {
        let with_region = |line: String| format!("region {}: {line}", region.name);
        let Some(replicas) = response.ok().and_then(|convergence| convergence.replicas) else {
            merged.unchecked.push(with_region("no node has compared its replicas".into()));
            continue;
        };
        merged.different.extend(replicas.different.into_iter().map(with_region));
        merged.unchecked.extend(replicas.unchecked.into_iter().map(with_region));
    }
    merged
}

/// Returns the partitions of a region, from the first of its nodes that answers.
async fn fetch_convergence(client: &Client, region: &RegionEndpoints, query: &str) -> anyhow::Result<Convergence> {
    let mut last_error = anyhow::anyhow!("it has no nodes");
    for api in &region.api {
        match client.with_nodes(api)?.read::<Convergence>(&format!("/v1/cluster/convergence{query}")).await {
            Ok(convergence) => return Ok(convergence),
            Err(error) => last_error = error,
        }
    }
    Err(last_error.context(format!("region {} does not respond", region.name)))
}

fn compare_partitions(regions: &BTreeMap<String, Vec<Partition>>) -> BTreeMap<u16, PartitionComparison> {
    let ids: BTreeSet<u16> = regions.values().flatten().map(|partition| partition.partition).collect();
    let copies = |id: u16| -> PartitionCopies {
        let find = |copies: &Vec<Partition>| copies.iter().find(|partition| partition.partition == id).cloned();
        regions.iter().map(|(name, copies)| (name.clone(), find(copies))).collect()
    };
    ids.into_iter().map(|id| (id, compare_copies(&copies(id)))).collect()
}

/// Compares the version vectors first: the hashes are comparable only if all regions have applied the same changes.
fn compare_copies(copies: &PartitionCopies) -> PartitionComparison {
    let mut highest: BTreeMap<&String, u64> = BTreeMap::new();
    for (origin, sequence) in copies.values().flatten().flat_map(|partition| &partition.vector) {
        let max = highest.entry(origin).or_default();
        *max = (*max).max(*sequence);
    }
    let missing_count = |partition: &Option<Partition>| -> u64 {
        let applied =
            |origin: &String| partition.as_ref().and_then(|copy| copy.vector.get(origin)).copied().unwrap_or(0);
        highest.iter().map(|(origin, sequence)| sequence - applied(origin)).sum()
    };
    let missing: BTreeMap<String, u64> =
        copies.iter().map(|(name, copy)| (name.clone(), missing_count(copy))).filter(|(_, count)| *count > 0).collect();
    if !missing.is_empty() {
        return PartitionComparison::Lagging(missing);
    }
    // A region that may not hold all data of a partition has another hash, so only full copies are compared.
    let full_copies = copies.iter().filter_map(|(name, copy)| Some((name, copy.as_ref().filter(|copy| copy.whole)?)));
    let hashes: BTreeMap<&String, BTreeSet<String>> = full_copies.fold(BTreeMap::new(), |mut hashes, (name, copy)| {
        hashes.entry(&copy.hash).or_insert_with(BTreeSet::new).insert(name.clone());
        hashes
    });
    if hashes.len() > 1 {
        PartitionComparison::Different(hashes.into_values().flatten().collect())
    } else {
        PartitionComparison::Equal
    }
}

fn report(
    json: bool,
    regions: usize,
    equal: usize,
    unequal: &BTreeMap<u16, PartitionComparison>,
    missing: &[String],
    replicas: &ReplicaComparison,
) -> anyhow::Result<()> {
    let is_equal = unequal.is_empty() && missing.is_empty() && replicas.different.is_empty();
    if json {
        let described = unequal.iter().map(|(id, comparison)| {
            let (state, regions_json) = match comparison {
                PartitionComparison::Equal => ("equal", serde_json::Value::Null),
                PartitionComparison::Lagging(missing) => ("on_the_way", serde_json::json!(missing)),
                PartitionComparison::Different(regions) => ("different", serde_json::json!(regions)),
            };
            serde_json::json!({"partition": id, "state": state, "regions": regions_json})
        });
        let not_equal: Vec<_> = described.collect();
        let result = serde_json::json!({
            "equal": is_equal, "partitions_equal": equal, "not_equal": not_equal, "lacking": missing, "replicas": replicas
        });
        println!("{result:#}");
    } else if is_equal {
        println!("Equal: {regions} regions hold the same in {equal} partitions.");
    } else {
        replicas.different.iter().chain(missing).for_each(|line| println!("{}", crate::terminal::show::sanitise(line)));
        for (id, comparison) in unequal.iter().take(SHOWN_MAX) {
            match comparison {
                PartitionComparison::Equal => {}
                PartitionComparison::Lagging(missing) => {
                    let names: Vec<String> =
                        missing.iter().map(|(name, count)| format!("{name} lacks {count}")).collect();
                    println!("partition {id}: changes are on their way: {}", names.join(", "));
                }
                PartitionComparison::Different(regions) => {
                    let names: Vec<&str> = regions.iter().map(String::as_str).collect();
                    println!("partition {id}: DIFFERENT in {}, after the same changes", names.join(" and "));
                }
            }
        }
    }
    for line in replicas.unchecked.iter().filter(|_| !json) {
        eprintln!("Not compared: {}", crate::terminal::show::sanitise(line));
    }
    anyhow::ensure!(replicas.different.is_empty(), "not equal: see 'Snapshots and clones' in the manual");
    if unequal.is_empty() {
        anyhow::ensure!(is_equal, "not equal: data is missing");
        return Ok(());
    }
    bail!("not equal: {} of {} partitions", unequal.len(), unequal.len() + equal)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copies(regions: &[(&str, u64, &str, bool)]) -> PartitionCopies {
        let partition = |sequence, hash: &str, whole| Partition {
            partition: 1,
            hash: hash.into(),
            vector: BTreeMap::from([("r1.0".into(), sequence)]),
            whole,
        };
        let to_entry = |(name, sequence, hash, whole): &(&str, u64, &str, bool)| {
            ((*name).to_owned(), (*sequence > 0).then(|| partition(*sequence, hash, *whole)))
        };
        regions.iter().map(to_entry).collect()
    }

    #[test]
    fn regions_with_same_changes_must_have_equal_hashes() {
        assert_eq!(compare_copies(&copies(&[("eu", 3, "a", true), ("us", 3, "a", true)])), PartitionComparison::Equal);
        let different = compare_copies(&copies(&[("eu", 3, "a", true), ("us", 3, "b", true), ("ap", 3, "a", true)]));
        assert_eq!(different, PartitionComparison::Different(["ap", "eu", "us"].map(str::to_owned).into()));
    }

    #[test]
    fn region_comparison_reports_missing_changes_as_lag() {
        let missing = |name: &str, count| PartitionComparison::Lagging(BTreeMap::from([(name.to_owned(), count)]));
        assert_eq!(compare_copies(&copies(&[("eu", 5, "a", true), ("us", 3, "b", true)])), missing("us", 2));
        assert_eq!(
            compare_copies(&copies(&[("eu", 5, "a", true), ("us", 0, "", true)])),
            missing("us", 5),
            "nothing is there"
        );
    }

    #[test]
    fn partial_partition_copy_is_compared_by_version_vector_only() {
        assert_eq!(compare_copies(&copies(&[("eu", 3, "a", true), ("us", 3, "b", false)])), PartitionComparison::Equal);
    }
}
