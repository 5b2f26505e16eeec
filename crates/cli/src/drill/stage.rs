//! The cluster as one drill sees it: its nodes, those that get the fault, and the table of the drills' tenant.

use super::plan::{Drill, Pace};
use crate::connection::{Client, query};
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

pub const STATUS: &str = "/v1/cluster/status";
pub const NODES: &str = "/v1/nodes";
/// The interval between two checks of a condition.
pub const PAUSE: Duration = Duration::from_millis(200);
/// The timeout of such a check.
pub const LOOK: Duration = Duration::from_secs(10);

pub struct Stage<'a> {
    pub drill: &'a Drill,
    pub pace: Pace,
    pub target: RecoveryTarget,
    /// The client of the person who runs the drill.
    pub admin: &'a Client,
    pub access: DrillAccess,
    /// The active nodes in the tenant's regions.
    pub nodes: Vec<ListedNode>,
    /// The nodes that get the fault; at least one.
    pub struck: Vec<ListedNode>,
}

/// The records of a drill that a node has with the right value.
pub struct Intact {
    pub keys: BTreeSet<String>,
    /// The time of the latest of them by the cluster's clock, in Unix milliseconds.
    pub latest_ms: u64,
}

#[derive(Deserialize)]
struct Page {
    records: Vec<Row>,
    next_page_token: Option<String>,
}

#[derive(Deserialize)]
struct Row {
    key: String,
    updated_ms: u64,
    fields: Value,
}

impl<'a> Stage<'a> {
    /// Obtains access to the tenant, and waits until every node serves it.
    pub async fn set(admin: &'a Client, drill: &'a Drill, pace: Pace, target: RecoveryTarget) -> Result<Self> {
        let access: DrillAccess = admin.trigger("/v1/bia/drills/access").await?.read()?;
        let writer = admin.with(&access.secret);
        let NodeList { nodes, .. } = within(LOOK, async || writer.read::<NodeList>(NODES).await).await?;
        let mut stage = Self { drill, pace, target, admin, access, nodes, struck: Vec::new() };
        let status = stage.ready().await.context("the cluster is not healthy, so no fault is injected")?;
        stage.struck = choose(drill, &stage.nodes, &status, Some(&stage.access.group))?;
        Ok(stage)
    }

    /// Waits until every node is ready and serves the table.
    pub async fn ready(&self) -> Result<ClusterStatus> {
        within(self.drill.limit.0, async || {
            let status: ClusterStatus = self.admin.within(LOOK).read(STATUS).await?;
            for node in &self.nodes {
                let is_ready =
                    status.nodes.iter().any(|one| one.node == node.name && one.answers && one.not_ready.is_none());
                ensure!(is_ready, "{} is not ready", node.name);
                let path = format!("{}?limit=1", self.records());
                self.writer(node)?.get(&path).await.with_context(|| node.name.clone())?;
            }
            Ok(status)
        })
        .await
    }

    /// Returns a client of one node with the secret of the drills' service account.
    pub fn writer(&self, node: &ListedNode) -> Result<Client> {
        Ok(self.admin.at(&node.url)?.with(&self.access.secret).within(LOOK))
    }

    fn records(&self) -> String {
        format!("/v1/tenants/{}/tables/{}/records", self.access.tenant, self.access.table)
    }

    /// Reads the records whose keys begin with `prefix`. The right value of a record is its key.
    pub async fn intact(&self, node: &ListedNode, prefix: &str) -> Result<Intact> {
        let client = self.writer(node)?.retrying();
        let mut token = None;
        let mut intact = Intact { keys: BTreeSet::new(), latest_ms: 0 };
        loop {
            let parameters =
                [("prefix", Some(prefix.to_owned())), ("limit", Some("500".into())), ("page_token", token)];
            let page: Page = client.read(&query(&self.records(), parameters)).await?;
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
pub fn put(access: &DrillAccess, records: &[(String, Value)]) -> Request {
    let put = |(key, value): &(String, Value)| {
        let fields = json!({"value": value});
        json!({"op": "put", "table": access.table, "key": key, "fields": fields, "overwrite": true})
    };
    let operations: Vec<Value> = records.iter().map(put).collect();
    Request::new(Method::POST, format!("/v1/tenants/{}/transactions", access.tenant))
        .json(&json!({"operations": operations}))
}

/// Repeats an attempt until it succeeds. After the limit, returns its last error.
pub async fn within<T>(limit: Duration, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let until = Instant::now() + limit;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < until => tokio::time::sleep(PAUSE).await,
            result => return result.with_context(|| format!("after {limit:?}")),
        }
    }
}

/// Returns the nodes that get the fault: a region, the named node, or the leader of a group. Without the group, as in a
/// dry run, any node of the region stands for its leader.
pub fn choose(
    drill: &Drill,
    nodes: &[ListedNode],
    status: &ClusterStatus,
    group: Option<&String>,
) -> Result<Vec<ListedNode>> {
    let name = &drill.name;
    let region = &drill.region;
    let mut struck: Vec<ListedNode> = nodes.iter().filter(|node| node.region == *region).cloned().collect();
    ensure!(
        !struck.is_empty(),
        "{name}: the tenant of drills has no node in '{region}': if that region is new, name it with the others in \
         `holdfast tenants move holdfast-drills --regions …`"
    );
    if !drill.strikes_region() {
        let is_chosen = |node: &ListedNode| match (&drill.node, group) {
            (Some(named), _) => node.name == *named,
            (None, Some(group)) => status.nodes.iter().any(|one| one.node == node.name && one.leads.contains(group)),
            (None, None) => true,
        };
        struck = struck.into_iter().filter(is_chosen).take(1).collect();
    }
    match (struck.len(), &drill.node) {
        (0, Some(named)) => bail!("{name}: '{named}' is not an active node of {region}"),
        (0, None) => bail!("{name}: the tenant of drills has no leader in {region}: try again, or name a `node`"),
        (count, _) if count == nodes.len() && drill.disruption != Disruption::LogicalCorruption => {
            bail!("{name}: it would strike every node, and none would be left to recover")
        }
        _ => Ok(struck),
    }
}
