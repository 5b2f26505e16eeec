//! Acts as a cluster's operator: starts three nodes per region, fills them with records, and changes the topology
//! through the API.

use crate::alerts::Alerts;
use crate::cluster::Lab;
use crate::load::{VALUE_BYTES, value};
use crate::proxy::Proxy;
use crate::tenancy::{self, FIELD, TABLE, Tenancy};
use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _};
use holdfast_client::{Cluster, Kind, Method, Request};
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::Path;
use std::time::{Duration, Instant};

/// The size of a record's value, and the number of records in a transaction.
const RECORD_BYTES: usize = 2_000;
const RECORDS: usize = 50;
/// The number of transactions in flight while a tenant is filled.
const AT_ONCE: usize = 4;
/// The time of a round trip between regions.
pub const ROUND_TRIP: Duration = Duration::from_millis(80);
const REQUEST_WITHIN: Duration = Duration::from_secs(60);
const SETTLED_WITHIN: Duration = Duration::from_secs(3_600);
const POLL: Duration = Duration::from_millis(250);
/// The number of attempts to start a change, which conflicts while the nodes themselves change the topology.
const ATTEMPTS_MAX: usize = 8;

/// A node as `holdfast cluster nodes --json` shows it.
#[derive(Debug, Deserialize)]
pub struct Node {
    pub name: String,
    state: String,
    pub groups: Vec<u16>,
    pub holds: Vec<u16>,
    pub leads: Vec<u16>,
    pub record_bytes: Option<u64>,
}

#[derive(Debug, Deserialize)]
struct Region {
    nodes: Vec<Node>,
}

#[derive(Debug, Deserialize)]
struct View {
    regions: Vec<Region>,
    running: Option<Value>,
    waiting: Vec<String>,
    stalled: bool,
}

pub struct Operator {
    pub lab: Lab,
    pub tenancies: Vec<Tenancy>,
    pub alerts: Alerts,
    admin: Cluster,
    _proxies: Vec<Proxy>,
}

impl Operator {
    pub async fn start(
        binary: &Path,
        folder: &Path,
        rules: Option<&Path>,
        (regions, groups): (&str, u16),
        tenants: usize,
    ) -> Result<Self> {
        let mut lab = Lab::with_groups(binary, folder, regions, 3, rules, groups)?;
        let round_trip = if regions.contains(',') { ROUND_TRIP } else { Duration::ZERO };
        let proxies = lab.delay_regions(round_trip).await?;
        lab.start().await?;
        let (admin, tenancies) = tenancy::create(&lab, tenants).await?;
        let alerts = Alerts::watch(&admin).await?;
        let mut operator = Self { lab, tenancies, alerts, admin: admin.within(REQUEST_WITHIN), _proxies: proxies };
        // Only the measured change may run.
        operator.change(&json!({"type": "set_healing", "enabled": false})).await?;
        operator.settled().await?;
        Ok(operator)
    }

    /// Returns a tenant's client, which first contacts one of the first three nodes.
    pub fn client(&self, tenancy: &Tenancy, number: usize) -> Result<Cluster> {
        let node = format!("https://{}", self.lab.nodes()[number % 3].api);
        Ok(self.admin.at(&node)?.with_token(&tenancy.token))
    }

    /// Writes records whose values have this size together.
    pub async fn fill(&self, tenancy: &Tenancy, size_mb: f64) -> Result<()> {
        let client = self.client(tenancy, 0)?;
        let count = (size_mb * 1e6) as usize / RECORD_BYTES;
        let path = format!("/v1/tenants/{}/transactions", tenancy.tenant);
        let put = |number: usize| {
            const PARTS: usize = RECORD_BYTES / VALUE_BYTES;
            let text: String = (number * PARTS..(number + 1) * PARTS).map(value).collect();
            json!({"op": "put", "table": TABLE, "key": format!("{number:010}"), "fields": {FIELD: text}})
        };
        let write = |first: usize| {
            let operations: Vec<Value> = (first..count.min(first + RECORDS)).map(put).collect();
            let client = client.copy();
            let body = json!({"operations": operations});
            let request = Request::new(Method::POST, path.as_str()).json(&body);
            async move { client.send(request).await.map(drop) }
        };
        let writes = futures::stream::iter((0..count).step_by(RECORDS)).map(write).buffer_unordered(AT_ONCE);
        writes.try_collect::<()>().await.with_context(|| format!("cannot write the records of {}", tenancy.tenant))
    }

    async fn post(&self, path: &str, body: &Value) -> Result<Value, holdfast_client::Error> {
        self.admin.send(Request::new(Method::POST, path).json(body)).await?.json()
    }

    /// Adds a node to the region, and waits until it is ready.
    pub async fn add_node(&mut self, name: &str) -> Result<()> {
        let invitation = self.post("/v1/topology/tokens", &json!({"name": name, "region": "eu"})).await?;
        self.lab.join(name, invitation["token"].as_str().context("join response has no token")?)?;
        self.settled().await?;
        self.lab.ready().await
    }

    /// Plans and applies a change, and waits until it has finished. Returns its start time, which excludes the
    /// planning.
    pub async fn change(&mut self, change: &Value) -> Result<Instant> {
        let mut attempts = 1;
        loop {
            let plan = self.post("/v1/topology/plans", change).await.with_context(|| change.to_string())?;
            let began = Instant::now();
            if plan["steps"][0].is_null() {
                return Ok(began);
            }
            match self.post("/v1/topology/changes", &json!({"epoch": plan["epoch"], "change": change})).await {
                Ok(_) => return self.settled().await.map(|_| began),
                Err(error) if error.kind() == Some(Kind::Conflict) && attempts < ATTEMPTS_MAX => attempts += 1,
                Err(error) => return Err(error).with_context(|| change.to_string()),
            }
        }
    }

    /// Returns the nodes, once no change runs, none joins, and each has deleted the replicas that it has lost.
    pub async fn settled(&mut self) -> Result<Vec<Node>> {
        let deadline = Instant::now() + SETTLED_WITHIN;
        let home = self.lab.description.home_group().get();
        let is_settled = |node: &Node| {
            node.state != "joining" && node.holds.iter().all(|group| *group == home || node.groups.contains(group))
        };
        loop {
            self.lab.check()?;
            let view: View = self.admin.send(Request::get("/v1/topology")).await?.json()?;
            let nodes: Vec<Node> = view.regions.into_iter().flat_map(|region| region.nodes).collect();
            if view.running.is_none() && nodes.iter().all(is_settled) {
                return Ok(nodes);
            }
            ensure!(!view.stalled && Instant::now() < deadline, "the change waits for {:?}: {nodes:?}", view.waiting);
            tokio::time::sleep(POLL).await;
        }
    }
}
