//! The cluster as one drill sees it: its nodes, those that get the fault, and the table of the drills' tenant.

use super::plan::{Drill, LoadConfig};
use crate::connection::{Client, with_query};
use anyhow::{Context as _, Result, bail, ensure};
use bia::{Disruption, RecoveryTarget};
use controls::types::DrillAccess;
use holdfast_client::{Method, Request};
use node::types::ClusterStatus;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use topology::types::{ListedNode, NodeList};

pub const STATUS_PATH: &str = "/v1/cluster/status";
pub const NODES_PATH: &str = "/v1/nodes";
/// The interval between two checks of a condition.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The timeout of one request to a node.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub struct DrillContext<'a> {
    pub drill: &'a Drill,
    pub load: LoadConfig,
    pub target: RecoveryTarget,
    /// The client of the person who runs the drill.
    pub admin: &'a Client,
    pub access: DrillAccess,
    /// The active nodes in the tenant's regions.
    pub nodes: Vec<ListedNode>,
    /// The nodes that get the fault; at least one.
    pub faulted_nodes: Vec<ListedNode>,
}

/// The records of a drill that a node has with the right value.
pub struct IntactRecords {
    pub keys: BTreeSet<String>,
    /// The time of the latest of them by the cluster's clock, in Unix milliseconds.
    pub latest_ms: u64,
}

#[derive(Deserialize)]
struct RecordPage {
    records: Vec<RecordRow>,
    next_page_token: Option<String>,
}

#[derive(Deserialize)]
struct RecordRow {
    key: String,
    updated_ms: u64,
    fields: Value,
}

impl<'a> DrillContext<'a> {
    /// Obtains access to the tenant, and waits until every node serves it.
    pub async fn prepare(
        admin: &'a Client,
        drill: &'a Drill,
        load: LoadConfig,
        target: RecoveryTarget,
    ) -> Result<Self> {
        let access: DrillAccess = admin.post_empty("/v1/bia/drills/access").await?.parse()?;
        let writer = admin.with_token(&access.secret);
        let NodeList { nodes, .. } =
            retry_for(REQUEST_TIMEOUT, async || writer.read::<NodeList>(NODES_PATH).await).await?;
        let mut context = Self { drill, load, target, admin, access, nodes, faulted_nodes: Vec::new() };
        let status = context.wait_until_ready().await.context("the cluster is not healthy, so no fault is injected")?;
        context.faulted_nodes = choose_faulted_nodes(drill, &context.nodes, &status, Some(&context.access.group))?;
        Ok(context)
    }

    /// Waits until every node is ready and serves the table.
    pub async fn wait_until_ready(&self) -> Result<ClusterStatus> {
        retry_for(self.drill.limit.0, async || {
            let status: ClusterStatus = self.admin.with_timeout(REQUEST_TIMEOUT).read(STATUS_PATH).await?;
            for node in &self.nodes {
                let is_ready = status
                    .nodes
                    .iter()
                    .any(|other| other.node == node.name && other.answers && other.not_ready.is_none());
                ensure!(is_ready, "{} is not ready", node.name);
                let path = format!("{}?limit=1", self.records_path());
                self.node_client(node)?.get(&path).await.with_context(|| node.name.clone())?;
            }
            Ok(status)
        })
        .await
    }

    /// Returns a client of one node with the secret of the drills' service account.
    pub fn node_client(&self, node: &ListedNode) -> Result<Client> {
        Ok(self.admin.with_nodes(&node.url)?.with_token(&self.access.secret).with_timeout(REQUEST_TIMEOUT))
    }

    fn records_path(&self) -> String {
        format!("/v1/tenants/{}/tables/{}/records", self.access.tenant, self.access.table)
    }

    /// Reads the records whose keys begin with `prefix`. The right value of a record is its key.
    pub async fn read_intact(&self, node: &ListedNode, prefix: &str) -> Result<IntactRecords> {
        let client = self.node_client(node)?.with_retries();
        let mut token = None;
        let mut intact = IntactRecords { keys: BTreeSet::new(), latest_ms: 0 };
        loop {
            let parameters =
                [("prefix", Some(prefix.to_owned())), ("limit", Some("500".into())), ("page_token", token)];
            let page: RecordPage = client.read(&with_query(&self.records_path(), parameters)).await?;
            for row in page.records.into_iter().filter(|row| row.fields["value"] == row.key.as_str()) {
                intact.latest_ms = intact.latest_ms.max(row.updated_ms);
                intact.keys.insert(row.key);
            }
            token = page.next_page_token;
            if token.is_none() {
                return Ok(intact);
            }
        }
    }
}

/// Returns a request that gives keys their values. It can be repeated in any region.
pub fn put_request(access: &DrillAccess, records: &[(String, Value)]) -> Request {
    let put = |(key, value): &(String, Value)| {
        let fields = json!({"value": value});
        json!({"op": "put", "table": access.table, "key": key, "fields": fields, "overwrite": true})
    };
    let operations: Vec<Value> = records.iter().map(put).collect();
    Request::new(Method::POST, format!("/v1/tenants/{}/transactions", access.tenant))
        .json(&json!({"operations": operations}))
}

/// Repeats an attempt until it succeeds. After the limit, returns its last error.
pub async fn retry_for<T>(timeout: Duration, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
            result => return result.with_context(|| format!("after {timeout:?}")),
        }
    }
}

/// Returns the nodes that get the fault: a region, the named node, or the leader of a group. Without the group, as in a
/// dry run, any node of the region stands for its leader.
pub fn choose_faulted_nodes(
    drill: &Drill,
    nodes: &[ListedNode],
    status: &ClusterStatus,
    group: Option<&String>,
) -> Result<Vec<ListedNode>> {
    let name = &drill.name;
    let region = &drill.region;
    let mut faulted: Vec<ListedNode> = nodes.iter().filter(|node| node.region == *region).cloned().collect();
    ensure!(
        !faulted.is_empty(),
        "{name}: the tenant of drills has no node in '{region}': if that region is new, name it with the others in \
         `holdfast tenants move holdfast-drills --regions …`"
    );
    if !drill.targets_region() {
        let is_chosen = |node: &ListedNode| match (&drill.node, group) {
            (Some(node_name), _) => node.name == *node_name,
            (None, Some(group)) => {
                status.nodes.iter().any(|other| other.node == node.name && other.leads.contains(group))
            }
            (None, None) => true,
        };
        faulted = faulted.into_iter().filter(is_chosen).take(1).collect();
    }
    match (faulted.len(), &drill.node) {
        (0, Some(node_name)) => bail!("{name}: '{node_name}' is not an active node of {region}"),
        (0, None) => bail!("{name}: the tenant of drills has no leader in {region}: try again, or name a `node`"),
        (count, _) if count == nodes.len() && drill.disruption != Disruption::LogicalCorruption => {
            bail!("{name}: it would strike every node, and none would be left to recover")
        }
        _ => Ok(faulted),
    }
}
