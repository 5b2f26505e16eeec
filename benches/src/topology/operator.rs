//! Acts as a cluster's operator: starts three nodes per region, fills them with records, and changes the topology
//! through the API.

use crate::alerts::AlertWatcher;
use crate::cluster::LocalCluster;
use crate::load::{VALUE_BYTES, generate_value};
use crate::proxy::DelayProxy;
use crate::tenants::{self, BenchTenant, FIELD, TABLE};
use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use holdfast_client::{Cluster, Kind, Method, Request};
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::Path;
use std::time::{Duration, Instant};

/// The size of a record's value, and the number of records in a transaction.
const RECORD_BYTES: usize = 2_000;
const RECORDS_PER_TRANSACTION: usize = 50;
/// The number of transactions in flight while a tenant is filled.
const FILL_CONCURRENCY: usize = 4;
/// The time of a round trip between regions.
pub const ROUND_TRIP: Duration = Duration::from_millis(80);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3_600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The number of attempts to start a change, which conflicts while the nodes themselves change the topology.
const ATTEMPTS_MAX: usize = 8;

/// A node as `holdfast cluster nodes --json` shows it.
#[derive(Debug, Deserialize)]
pub struct NodeView {
    pub name: String,
    state: String,
    pub groups: Vec<u16>,
    pub holds: Vec<u16>,
    pub leads: Vec<u16>,
    pub record_bytes: Option<u64>,
}

#[derive(Debug, Deserialize)]
struct RegionView {
    nodes: Vec<NodeView>,
}

#[derive(Debug, Deserialize)]
struct TopologyView {
    regions: Vec<RegionView>,
    running: Option<Value>,
    waiting: Vec<String>,
    stalled: bool,
}

pub struct Operator {
    pub cluster: LocalCluster,
    pub tenants: Vec<BenchTenant>,
    pub alerts: AlertWatcher,
    admin: Cluster,
    _proxies: Vec<DelayProxy>,
}

impl Operator {
    pub async fn start(
        binary: &Path,
        folder: &Path,
        rules: Option<&Path>,
        (regions, groups): (&str, u16),
        tenant_count: usize,
    ) -> Result<Self> {
        let mut cluster = LocalCluster::init_with_groups(binary, folder, regions, 3, rules, groups)?;
        let round_trip = if regions.contains(',') { ROUND_TRIP } else { Duration::ZERO };
        let proxies = cluster.delay_regions(round_trip).await?;
        cluster.start().await?;
        let (admin, tenants) = tenants::create(&cluster, tenant_count).await?;
        let alerts = AlertWatcher::start(&admin).await?;
        let mut operator = Self { cluster, tenants, alerts, admin: admin.within(REQUEST_TIMEOUT), _proxies: proxies };
        // Only the measured change may run.
        operator.apply_change(&json!({"type": "set_healing", "enabled": false})).await?;
        operator.wait_until_settled().await?;
        Ok(operator)
    }

    /// Returns a tenant's client, which first contacts one of the first three nodes.
    pub fn client(&self, tenant: &BenchTenant, number: usize) -> Result<Cluster> {
        let node = format!("https://{}", self.cluster.nodes()[number % 3].api);
        Ok(self.admin.at(&node)?.with_token(&tenant.token))
    }

    /// Writes records whose values have this size together.
    pub async fn fill(&self, tenant: &BenchTenant, size_mb: f64) -> Result<()> {
        let client = self.client(tenant, 0)?;
        let count = (size_mb * 1e6) as usize / RECORD_BYTES;
        let path = format!("/v1/tenants/{}/transactions", tenant.name);
        let put = |number: usize| {
            const PARTS: usize = RECORD_BYTES / VALUE_BYTES;
            let text: String = (number * PARTS..(number + 1) * PARTS).map(generate_value).collect();
            json!({"op": "put", "table": TABLE, "key": format!("{number:010}"), "fields": {FIELD: text}})
        };
        let write = |first: usize| {
            let operations: Vec<Value> = (first..count.min(first + RECORDS_PER_TRANSACTION)).map(put).collect();
            let client = client.copy();
            let body = json!({"operations": operations});
            let request = Request::new(Method::POST, path.as_str()).json(&body);
            async move { client.send(request).await.map(drop) }
        };
        let writes = futures::stream::iter((0..count).step_by(RECORDS_PER_TRANSACTION))
            .map(write)
            .buffer_unordered(FILL_CONCURRENCY);
        writes.try_collect::<()>().await.with_context(|| format!("cannot write the records of {}", tenant.name))
    }

    async fn post(&self, path: &str, body: &Value) -> Result<Value, holdfast_client::Error> {
        self.admin.send(Request::new(Method::POST, path).json(body)).await?.json()
    }

    /// Adds a node to the region, and waits until it is ready.
    pub async fn add_node(&mut self, name: &str) -> Result<()> {
        let invitation = self.post("/v1/topology/tokens", &json!({"name": name, "region": "eu"})).await?;
        self.cluster.join(name, invitation["token"].as_str().context("join response has no token")?)?;
        self.wait_until_settled().await?;
        self.cluster.wait_until_ready().await
    }

    /// Plans and applies a change, and waits until it has finished. Returns its start time, which excludes the
    /// planning.
    pub async fn apply_change(&mut self, change: &Value) -> Result<Instant> {
        let mut attempts = 1;
        loop {
            let plan = self.post("/v1/topology/plans", change).await.with_context(|| change.to_string())?;
            let started = Instant::now();
            if plan["steps"][0].is_null() {
                return Ok(started);
            }
            match self.post("/v1/topology/changes", &json!({"epoch": plan["epoch"], "change": change})).await {
                Ok(_) => return self.wait_until_settled().await.map(|_| started),
                Err(error) if error.kind() == Some(Kind::Conflict) && attempts < ATTEMPTS_MAX => attempts += 1,
                Err(error) => return Err(error).with_context(|| change.to_string()),
            }
        }
    }

    /// Returns the nodes, once no change runs, none joins, and each has deleted the replicas that it has lost.
    pub async fn wait_until_settled(&mut self) -> Result<Vec<NodeView>> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        let home_group = self.cluster.description.home_group().get();
        let is_settled = |node: &NodeView| {
            node.state != "joining"
                && node.holds.iter().all(|group| *group == home_group || node.groups.contains(group))
        };
        loop {
            self.cluster.check_no_exits()?;
            let view: TopologyView = self.admin.send(Request::get("/v1/topology")).await?.json()?;
            let nodes: Vec<NodeView> = view.regions.into_iter().flat_map(|region| region.nodes).collect();
            if view.running.is_none() && nodes.iter().all(is_settled) {
                return Ok(nodes);
            }
            ensure!(!view.stalled && Instant::now() < deadline, "the change waits for {:?}: {nodes:?}", view.waiting);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
