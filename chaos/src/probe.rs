//! Queries a cluster for its leaders, the state of its replicas and its audit logs.

use crate::check::audit::Entry;
use crate::check::convergence::{Digest, Replica};
use crate::client::{Client, Endpoint, call};
use crate::tenancy::Site;
use anyhow::{Context as _, Result, bail};
use holdfast_client::Method;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const PAGE: usize = 500;
/// The limit of pages in a list. A list that never ends is a fault.
const PAGES_MAX: usize = 2_000;
const POLL: Duration = Duration::from_millis(200);

/// The leader of a Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The node's name.
    pub node: String,
    pub term: u64,
}

/// Returns the leader of a group according to the first node of a region that responds. Skips the node `not`.
pub async fn leader(site: &Site, region: usize, group: &str, not: Option<&str>) -> Option<Leader> {
    for endpoint in
        site.endpoints.iter().filter(|endpoint| endpoint.region == region && Some(endpoint.node.as_str()) != not)
    {
        let call = call(Method::GET, "/v1/cluster/status", &site.admin.token).within(Duration::from_secs(2));
        let Ok(answer) = site.client.send(endpoint, &call).await else { continue };
        let groups = answer.body["groups"].as_array().cloned().unwrap_or_default();
        let found = groups.iter().find(|one| one["group"] == group);
        let Some(found) = found else { continue };
        if let (Some(node), Some(term)) = (found["leader"].as_str(), found["term"].as_u64()) {
            return Some(Leader { node: node.to_owned(), term });
        }
    }
    None
}

/// Returns all items of a list, page by page.
async fn pages(client: &Client, endpoint: &Endpoint, token: &str, path: &str, member: &str) -> Result<Vec<Value>> {
    let mut items = Vec::new();
    let mut page_token: Option<String> = None;
    for _ in 0..PAGES_MAX {
        let separator = if path.contains('?') { '&' } else { '?' };
        let page = page_token.map(|token| format!("&page_token={token}")).unwrap_or_default();
        let call = call(Method::GET, format!("{path}{separator}limit={PAGE}{page}"), token);
        let mut answer = client.must(endpoint, &call).await?;
        if let Some(Value::Array(more)) = answer.body.get_mut(member).map(Value::take) {
            items.extend(more);
        }
        match answer.body["next_page_token"].as_str() {
            Some(next) => page_token = Some(next.to_owned()),
            None => return Ok(items),
        }
    }
    bail!("{path} at {} has more than {PAGES_MAX} pages", endpoint.node)
}

/// Returns the current fields of records with a key prefix, by key, from the node's region.
pub async fn records(
    client: &Client,
    endpoint: &Endpoint,
    token: &str,
    table: &str,
    prefix: &str,
) -> Result<BTreeMap<String, Value>> {
    let query = if prefix.is_empty() { String::new() } else { format!("?prefix={prefix}") };
    let items = pages(client, endpoint, token, &format!("{table}/records{query}"), "records").await?;
    let entry = |mut item: Value| Some((item["key"].as_str()?.to_owned(), item["fields"].take()));
    Ok(items.into_iter().filter_map(entry).collect())
}

/// Returns the state of each node, by its name.
pub async fn replicas(site: &Site, endpoints: &[&Endpoint]) -> Result<BTreeMap<String, Replica>> {
    let mut replicas = BTreeMap::new();
    for endpoint in endpoints {
        let call = call(Method::GET, "/v1/cluster/convergence", &site.admin.token);
        let answer = site.client.must(endpoint, &call).await?;
        let partitions = answer.body["partitions"].as_array().context("convergence response has no partitions")?;
        let digest = |item: &Value| {
            let vector = serde_json::from_value(item["vector"].clone()).ok()?;
            Some((item["partition"].as_u64()?, Digest { vector, hash: item["hash"].as_str()?.to_owned() }))
        };
        let replica: Option<Replica> = partitions.iter().map(digest).collect();
        replicas.insert(endpoint.node.clone(), replica.context("malformed partition digest")?);
    }
    Ok(replicas)
}

/// Waits until all replicas are equal. Returns their last state, and the time it took.
pub async fn converge(
    site: &Site,
    endpoints: &[&Endpoint],
    within: Duration,
) -> Result<(BTreeMap<String, Replica>, Duration)> {
    let began = Instant::now();
    loop {
        let found = replicas(site, endpoints).await;
        let elapsed = began.elapsed();
        match found {
            Ok(replicas) if crate::check::convergence::check(&replicas).holds() || elapsed >= within => {
                return Ok((replicas, elapsed));
            }
            Err(error) if elapsed >= within => return Err(error),
            _ => {}
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Returns the audit log entries of all given regions since a time. Each region's log is read in that region.
pub async fn audit(site: &Site, regions: &[usize], from_ms: u64) -> Result<Vec<Entry>> {
    let mut entries: BTreeMap<(String, u64), Entry> = BTreeMap::new();
    for region in regions {
        let path = format!("/v1/audit/entries?from_ms={from_ms}");
        let mut once = BTreeMap::new();
        for item in pages(&site.client, site.endpoint(*region), &site.admin.token, &path, "entries").await? {
            let entry = entry(&item).context("malformed audit entry")?;
            if once.insert((entry.log.clone(), entry.index), ()).is_some() {
                bail!("entry {} of {} came on two pages", entry.index, entry.log);
            }
            // The control plane's log is the same in every region, so its entries replace each other.
            entries.insert((entry.log.clone(), entry.index), entry);
        }
    }
    Ok(entries.into_values().collect())
}

fn entry(item: &Value) -> Option<Entry> {
    let event = &item["event"];
    let text = |name: &str| event[name].as_str().unwrap_or_default().to_owned();
    Some(Entry {
        log: item["log"].as_str()?.to_owned(),
        index: item["index"].as_u64()?,
        action: text("action"),
        outcome: text("outcome"),
        resource: text("resource"),
        request: text("request_id"),
    })
}

/// Verifies a region's audit logs. Returns whether they are valid, their total number of entries, and the details.
pub async fn verify(site: &Site, region: usize) -> Result<(bool, u64, Value)> {
    let call = call(Method::GET, "/v1/audit/verification", &site.admin.token);
    let answer = site.client.must(site.endpoint(region), &call).await?;
    let logs = answer.body["logs"].as_array().cloned().unwrap_or_default();
    let size = logs.iter().filter_map(|log| log["size"].as_u64()).sum();
    Ok((answer.body["verified"].as_bool().unwrap_or(false), size, answer.body["logs"].clone()))
}
