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
type Copies = BTreeMap<String, Option<Partition>>;

#[derive(Clone, Debug, PartialEq, Eq)]
enum Judgement {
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
        client.at(&region.api.join(","))?.trigger("/v1/cluster/convergence").await?;
    }
    let replicas = compare_replicas(&client, &endpoints.regions).await;
    let until = Instant::now() + Duration::from_secs(within_seconds);
    let mut equal: BTreeSet<u16> = BTreeSet::new();
    let mut complete: BTreeSet<String> = BTreeSet::new();
    loop {
        let regions = join_all(endpoints.regions.iter().map(|region| fetch(&client, region, ""))).await;
        let found: Vec<Convergence> = regions.into_iter().collect::<anyhow::Result<_>>()?;
        let regions = found.iter().map(|one| (one.region.clone(), one.partitions.clone())).collect();
        let judged = judge(&regions);
        // While clients write, partitions become equal at different times. Each needs to be equal only once.
        equal.extend(judged.iter().filter(|(_, judgement)| **judgement == Judgement::Equal).map(|(id, _)| *id));
        let unequal: BTreeMap<u16, Judgement> = judged.into_iter().filter(|(id, _)| !equal.contains(id)).collect();
        // Files follow their rows, so they count only once those are equal.
        complete.extend(
            found.iter().filter(|one| unequal.is_empty() && one.lacking.is_empty()).map(|one| one.region.clone()),
        );
        let incomplete = found.iter().filter(|one| !complete.contains(&one.region));
        let lacking: Vec<String> = incomplete
            .flat_map(|one| one.lacking.iter().map(|reason| format!("region {}: {reason}", one.region)))
            .collect();
        let has_diverged = !replicas.different.is_empty()
            || unequal.values().any(|judgement| matches!(judgement, Judgement::Different(_)));
        // Waiting helps only regions that lag: different data after the same changes is final.
        if unequal.is_empty() && lacking.is_empty() || has_diverged || Instant::now() >= until {
            return report(remote.json, regions.len(), equal.len(), &unequal, &lacking, &replicas);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Has each region compare its replicas. A node of an earlier release refuses that.
async fn compare_replicas(client: &Client, regions: &[RegionEndpoints]) -> ReplicaComparison {
    let responses = join_all(regions.iter().map(|region| fetch(client, region, "?replicas=true"))).await;
    let mut all = ReplicaComparison::default();
    for (region, response) in regions.iter().zip(responses) {
        let about = |line: String| format!("region {}: {line}", region.name);
        let Some(replicas) = response.ok().and_then(|found| found.replicas) else {
            all.unchecked.push(about("no node has compared its replicas".into()));
            continue;
        };
        all.different.extend(replicas.different.into_iter().map(about));
        all.unchecked.extend(replicas.unchecked.into_iter().map(about));
    }
    all
}

/// Returns the partitions of a region, from the first of its nodes that answers.
async fn fetch(client: &Client, region: &RegionEndpoints, query: &str) -> anyhow::Result<Convergence> {
    let mut failed = anyhow::anyhow!("it has no nodes");
    for api in &region.api {
        match client.at(api)?.read::<Convergence>(&format!("/v1/cluster/convergence{query}")).await {
            Ok(found) => return Ok(found),
            Err(error) => failed = error,
        }
    }
    Err(failed.context(format!("region {} does not respond", region.name)))
}

fn judge(regions: &BTreeMap<String, Vec<Partition>>) -> BTreeMap<u16, Judgement> {
    let all: BTreeSet<u16> = regions.values().flatten().map(|partition| partition.partition).collect();
    let copies = |id: u16| -> Copies {
        let find = |copies: &Vec<Partition>| copies.iter().find(|partition| partition.partition == id).cloned();
        regions.iter().map(|(name, copies)| (name.clone(), find(copies))).collect()
    };
    all.into_iter().map(|id| (id, judge_one(&copies(id)))).collect()
}

/// Compares the version vectors first: the hashes are comparable only if all regions have applied the same changes.
fn judge_one(copies: &Copies) -> Judgement {
    let mut highest: BTreeMap<&String, u64> = BTreeMap::new();
    for (origin, sequence) in copies.values().flatten().flat_map(|partition| &partition.vector) {
        let known = highest.entry(origin).or_default();
        *known = (*known).max(*sequence);
    }
    let lacks = |partition: &Option<Partition>| -> u64 {
        let has = |origin: &String| partition.as_ref().and_then(|one| one.vector.get(origin)).copied().unwrap_or(0);
        highest.iter().map(|(origin, sequence)| sequence - has(origin)).sum()
    };
    let lacking: BTreeMap<String, u64> =
        copies.iter().map(|(name, one)| (name.clone(), lacks(one))).filter(|(_, count)| *count > 0).collect();
    if !lacking.is_empty() {
        return Judgement::Lagging(lacking);
    }
    // A region that may not hold all data of a partition has another hash, so only full copies are compared.
    let whole = copies.iter().filter_map(|(name, one)| Some((name, one.as_ref().filter(|one| one.whole)?)));
    let hashes: BTreeMap<&String, BTreeSet<String>> = whole.fold(BTreeMap::new(), |mut hashes, (name, one)| {
        hashes.entry(&one.hash).or_insert_with(BTreeSet::new).insert(name.clone());
        hashes
    });
    if hashes.len() > 1 { Judgement::Different(hashes.into_values().flatten().collect()) } else { Judgement::Equal }
}

fn report(
    json: bool,
    regions: usize,
    equal: usize,
    unequal: &BTreeMap<u16, Judgement>,
    lacking: &[String],
    replicas: &ReplicaComparison,
) -> anyhow::Result<()> {
    let is_equal = unequal.is_empty() && lacking.is_empty() && replicas.different.is_empty();
    if json {
        let described = unequal.iter().map(|(id, judgement)| {
            let (state, of) = match judgement {
                Judgement::Equal => ("equal", serde_json::Value::Null),
                Judgement::Lagging(lacking) => ("on_the_way", serde_json::json!(lacking)),
                Judgement::Different(regions) => ("different", serde_json::json!(regions)),
            };
            serde_json::json!({"partition": id, "state": state, "regions": of})
        });
        let not_equal: Vec<_> = described.collect();
        let result = serde_json::json!({
            "equal": is_equal, "partitions_equal": equal, "not_equal": not_equal, "lacking": lacking, "replicas": replicas
        });
        println!("{result:#}");
    } else if is_equal {
        println!("Equal: {regions} regions hold the same in {equal} partitions.");
    } else {
        replicas.different.iter().chain(lacking).for_each(|line| println!("{}", crate::terminal::show::plain(line)));
        for (id, judgement) in unequal.iter().take(SHOWN_MAX) {
            match judgement {
                Judgement::Equal => {}
                Judgement::Lagging(lacking) => {
                    let names: Vec<String> =
                        lacking.iter().map(|(name, count)| format!("{name} lacks {count}")).collect();
                    println!("partition {id}: changes are on their way: {}", names.join(", "));
                }
                Judgement::Different(regions) => {
                    let names: Vec<&str> = regions.iter().map(String::as_str).collect();
                    println!("partition {id}: DIFFERENT in {}, after the same changes", names.join(" and "));
                }
            }
        }
    }
    for line in replicas.unchecked.iter().filter(|_| !json) {
        eprintln!("Not compared: {}", crate::terminal::show::plain(line));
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

    fn copies(regions: &[(&str, u64, &str, bool)]) -> Copies {
        let partition = |sequence, hash: &str, whole| Partition {
            partition: 1,
            hash: hash.into(),
            vector: BTreeMap::from([("r1.0".into(), sequence)]),
            whole,
        };
        let one = |(name, sequence, hash, whole): &(&str, u64, &str, bool)| {
            ((*name).to_owned(), (*sequence > 0).then(|| partition(*sequence, hash, *whole)))
        };
        regions.iter().map(one).collect()
    }

    #[test]
    fn the_same_changes_must_have_come_to_the_same() {
        assert_eq!(judge_one(&copies(&[("eu", 3, "a", true), ("us", 3, "a", true)])), Judgement::Equal);
        let different = judge_one(&copies(&[("eu", 3, "a", true), ("us", 3, "b", true), ("ap", 3, "a", true)]));
        assert_eq!(different, Judgement::Different(["ap", "eu", "us"].map(str::to_owned).into()));
    }

    #[test]
    fn what_is_on_its_way_is_no_difference_yet() {
        let lacking = |name: &str, count| Judgement::Lagging(BTreeMap::from([(name.to_owned(), count)]));
        assert_eq!(judge_one(&copies(&[("eu", 5, "a", true), ("us", 3, "b", true)])), lacking("us", 2));
        assert_eq!(
            judge_one(&copies(&[("eu", 5, "a", true), ("us", 0, "", true)])),
            lacking("us", 5),
            "nothing is there"
        );
    }

    #[test]
    fn a_region_that_may_hold_a_part_only_is_compared_by_changes_only() {
        assert_eq!(judge_one(&copies(&[("eu", 3, "a", true), ("us", 3, "b", false)])), Judgement::Equal);
    }
}
