//! Queries a cluster for its leaders, the state of its replicas and its audit logs.

use crate::check::audit::AuditEntry;
use crate::check::convergence::{PartitionDigest, ReplicaDigests};
use crate::client::{ApiClient, Endpoint, api_request};
use crate::setup::ClusterApi;
use anyhow::{Context as _, Result, bail};
use holdfast_client::Method;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const PAGE_SIZE: usize = 500;
/// The limit of pages in a list. A list that never ends is a fault.
const PAGES_MAX: usize = 2_000;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The leader of a Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The node's name.
    pub node: String,
    pub term: u64,
}

/// Returns the leader of a group according to the first node of a region that responds. Skips the node `excluded_node`.
pub async fn find_leader(api: &ClusterApi, region: usize, group: &str, excluded_node: Option<&str>) -> Option<Leader> {
    for endpoint in api
        .endpoints
        .iter()
        .filter(|endpoint| endpoint.region == region && Some(endpoint.node.as_str()) != excluded_node)
    {
        let request = api_request(Method::GET, "/v1/cluster/status", &api.admin.token).within(Duration::from_secs(2));
        let Ok(response) = api.client.send(endpoint, &request).await else { continue };
        let groups = response.body["groups"].as_array().cloned().unwrap_or_default();
        let status = groups.iter().find(|status| status["group"] == group);
        let Some(status) = status else { continue };
        if let (Some(node), Some(term)) = (status["leader"].as_str(), status["term"].as_u64()) {
            return Some(Leader { node: node.to_owned(), term });
        }
    }
    None
}

/// Returns all items of a list, page by page.
async fn list_all(
    client: &ApiClient,
    endpoint: &Endpoint,
    token: &str,
    path: &str,
    member: &str,
) -> Result<Vec<Value>> {
    let mut items = Vec::new();
    let mut page_token: Option<String> = None;
    for _ in 0..PAGES_MAX {
        let separator = if path.contains('?') { '&' } else { '?' };
        let page = page_token.map(|token| format!("&page_token={token}")).unwrap_or_default();
        let request = api_request(Method::GET, format!("{path}{separator}limit={PAGE_SIZE}{page}"), token);
        let mut response = client.send_ok(endpoint, &request).await?;
        if let Some(Value::Array(page_items)) = response.body.get_mut(member).map(Value::take) {
            items.extend(page_items);
        }
        match response.body["next_page_token"].as_str() {
            Some(next) => page_token = Some(next.to_owned()),
            None => return Ok(items),
        }
    }
    bail!("{path} at {} has more than {PAGES_MAX} pages", endpoint.node)
}

/// Returns the current fields of records with a key prefix, by key, from the node's region.
pub async fn list_records(
    client: &ApiClient,
    endpoint: &Endpoint,
    token: &str,
    table_path: &str,
    prefix: &str,
) -> Result<BTreeMap<String, Value>> {
    let query = if prefix.is_empty() { String::new() } else { format!("?prefix={prefix}") };
    let items = list_all(client, endpoint, token, &format!("{table_path}/records{query}"), "records").await?;
    let entry = |mut item: Value| Some((item["key"].as_str()?.to_owned(), item["fields"].take()));
    Ok(items.into_iter().filter_map(entry).collect())
}

/// Returns the state of each node, by its name.
pub async fn read_replicas(api: &ClusterApi, endpoints: &[&Endpoint]) -> Result<BTreeMap<String, ReplicaDigests>> {
    let mut replicas = BTreeMap::new();
    for endpoint in endpoints {
        let request = api_request(Method::GET, "/v1/cluster/convergence", &api.admin.token);
        let response = api.client.send_ok(endpoint, &request).await?;
        let partitions = response.body["partitions"].as_array().context("convergence response has no partitions")?;
        let digest = |item: &Value| {
            let vector = serde_json::from_value(item["vector"].clone()).ok()?;
            Some((item["partition"].as_u64()?, PartitionDigest { vector, hash: item["hash"].as_str()?.to_owned() }))
        };
        let replica: Option<ReplicaDigests> = partitions.iter().map(digest).collect();
        replicas.insert(endpoint.node.clone(), replica.context("malformed partition digest")?);
    }
    Ok(replicas)
}

/// Waits until all replicas are equal. Returns their last state, and the time it took.
pub async fn wait_for_convergence(
    api: &ClusterApi,
    endpoints: &[&Endpoint],
    timeout: Duration,
) -> Result<(BTreeMap<String, ReplicaDigests>, Duration)> {
    let started = Instant::now();
    loop {
        let result = read_replicas(api, endpoints).await;
        let elapsed = started.elapsed();
        match result {
            Ok(replicas) if crate::check::convergence::check(&replicas).holds() || elapsed >= timeout => {
                return Ok((replicas, elapsed));
            }
            Err(error) if elapsed >= timeout => return Err(error),
            _ => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the audit log entries of all given regions since a time. Each region's log is read in that region.
pub async fn read_audit_entries(api: &ClusterApi, regions: &[usize], from_ms: u64) -> Result<Vec<AuditEntry>> {
    let mut entries: BTreeMap<(String, u64), AuditEntry> = BTreeMap::new();
    for region in regions {
        let path = format!("/v1/audit/entries?from_ms={from_ms}");
        let mut seen = BTreeMap::new();
        for item in list_all(&api.client, api.region_endpoint(*region), &api.admin.token, &path, "entries").await? {
            let entry = parse_audit_entry(&item).context("malformed audit entry")?;
            if seen.insert((entry.log.clone(), entry.index), ()).is_some() {
                bail!("entry {} of {} came on two pages", entry.index, entry.log);
            }
            // The control plane's log is the same in every region, so its entries replace each other.
            entries.insert((entry.log.clone(), entry.index), entry);
        }
    }
    Ok(entries.into_values().collect())
}

fn parse_audit_entry(item: &Value) -> Option<AuditEntry> {
    let event = &item["event"];
    let text = |name: &str| event[name].as_str().unwrap_or_default().to_owned();
    Some(AuditEntry {
        log: item["log"].as_str()?.to_owned(),
        index: item["index"].as_u64()?,
        action: text("action"),
        outcome: text("outcome"),
        resource: text("resource"),
        request_id: text("request_id"),
    })
}

/// Verifies a region's audit logs. Returns whether they are valid, their total number of entries, and the details.
pub async fn verify_audit_logs(api: &ClusterApi, region: usize) -> Result<(bool, u64, Value)> {
    let request = api_request(Method::GET, "/v1/audit/verification", &api.admin.token);
    let response = api.client.send_ok(api.region_endpoint(region), &request).await?;
    let logs = response.body["logs"].as_array().cloned().unwrap_or_default();
    let size = logs.iter().filter_map(|log| log["size"].as_u64()).sum();
    Ok((response.body["verified"].as_bool().unwrap_or(false), size, response.body["logs"].clone()))
}
