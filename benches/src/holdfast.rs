//! Holdfast under load: one region of three nodes, with clients over HTTPS with keep-alive.

use crate::alerts::Alerts;
use crate::cluster::{Lab, local};
use crate::load::{Client, Operation, Product};
use crate::process::{metrics, sample};
use crate::tenancy::{self, FIELD, TABLE, Tenancy};

pub use crate::tenancy::INDEXED;
use crate::wire::{Answer, Connection, Protocol, trust};
use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, StatusCode};
use http_body_util::Full;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

/// The query for reads of a node's own state, which may be old.
pub const LOCAL: &str = "?level=local";
/// The header with the consistency token.
const SESSION: &str = "holdfast-session";
/// The product's name in reports.
pub const NAME: &str = "Holdfast";
/// Its name without encryption of its disks.
pub const PLAIN: &str = "Holdfast, plain disks";
/// Its name if reads ask for `/healthz` instead of a record, which shows what HTTPS and the clients cost.
pub const EMPTY: &str = "Holdfast, empty responses";

/// Its names without rules, without an archive, and with clients that ignore the leader.
pub const NO_RULES: &str = "Holdfast, no rules";
pub const NO_ARCHIVE: &str = "Holdfast, no archive";
pub const SPREAD: &str = "Holdfast, clients spread";

/// A cluster with tenants.
pub struct Holdfast {
    name: &'static str,
    lab: Lab,
    /// A session of the platform's administrator.
    admin: holdfast_client::Cluster,
    tenancies: Vec<Tenancy>,
    authority: Vec<u8>,
    alerts: Alerts,
}

impl Holdfast {
    /// Starts one region of three nodes and creates `tenants` tenants.
    pub async fn start(
        name: &'static str,
        binary: &Path,
        folder: &Path,
        tenants: usize,
        rules: Option<&Path>,
    ) -> Result<Self> {
        let mut lab = Lab::init(binary, folder, "eu", 3, rules.filter(|_| name != NO_RULES))?;
        match name {
            PLAIN => lab.leave_disks_plain()?,
            NO_ARCHIVE => lab.configure("\n[archive]\nenabled = false\n")?,
            _ => {}
        }
        lab.start().await?;
        Ok(Self { name, ..Self::over(lab, tenants).await? })
    }

    /// Creates tenants in a running cluster.
    pub async fn over(lab: Lab, tenants: usize) -> Result<Self> {
        let (admin, tenancies) = tenancy::create(&lab, tenants).await?;
        let authority = lab.authority()?;
        let alerts = Alerts::watch(&admin).await?;
        Ok(Self { name: NAME, lab, admin, tenancies, authority, alerts })
    }

    /// Returns the cluster.
    pub fn lab(&self) -> &Lab {
        &self.lab
    }

    /// Returns the cluster, to stop and start it.
    pub fn into_lab(self) -> Lab {
        self.lab
    }

    /// Sends a request as the platform's administrator.
    pub async fn administer(&self, method: Method, path: &str, body: &serde_json::Value) -> Result<()> {
        self.admin.send(holdfast_client::Request::new(method, path).json(body)).await?;
        Ok(())
    }

    /// Sends a request without a body as the platform's administrator, and returns the response.
    pub async fn ask(&self, method: Method, path: &str) -> Result<serde_json::Value> {
        Ok(self.admin.send(holdfast_client::Request::new(method, path)).await?.json()?)
    }

    /// Returns the credentials for S3 of the first tenant's user.
    pub async fn s3_credentials(&self) -> Result<serde_json::Value> {
        let user = self.admin.with_token(&self.tenancies[0].token);
        Ok(user.send(holdfast_client::Request::new(Method::POST, "/v1/s3-credentials")).await?.json()?)
    }

    /// Changes the settings of a bucket of the first tenant.
    pub async fn change_bucket(&self, bucket: &str, changes: &serde_json::Value) -> Result<()> {
        let Tenancy { tenant, token, .. } = &self.tenancies[0];
        let request = holdfast_client::Request::new(Method::PATCH, format!("/v1/tenants/{tenant}/buckets/{bucket}"));
        self.admin.with_token(token).send(request.json(changes)).await?;
        Ok(())
    }

    /// Replaces the quota of a tenant.
    pub async fn limit(&self, tenancy: usize, quota: &serde_json::Value) -> Result<()> {
        let path = format!("/v1/tenants/{}", self.tenancies[tenancy].tenant);
        self.administer(Method::PATCH, &path, &serde_json::json!({ "quota": quota })).await
    }

    /// Turns `combine_reads` on in all tables if the operation needs it. The setting is not reverted.
    pub async fn set_up_for(&self, operation: Operation) -> Result<()> {
        for tenancy in (0..self.tenancies.len()).filter(|_| operation == Operation::CombinedRead) {
            let path = format!("/v1/tenants/{}/tables/{TABLE}", self.tenancies[tenancy].tenant);
            let mut client = self.client(0, tenancy, Protocol::Http1).await?;
            let answer = client.send(Method::PATCH, &path, r#"{"combine_reads":true}"#.into()).await?;
            if answer.status != StatusCode::OK {
                bail!("PATCH {path}: {} {}", answer.status, String::from_utf8_lossy(&answer.body));
            }
        }
        Ok(())
    }

    /// Returns the number of the region's Raft groups that hold the tenants.
    pub fn groups_used(&self) -> usize {
        self.tenancies.iter().map(|tenancy| self.lab.description.group(tenancy.id)).collect::<BTreeSet<_>>().len()
    }

    /// Opens a client of one node for one tenant.
    pub async fn client(&self, node: usize, tenancy: usize, protocol: Protocol) -> Result<HoldfastClient> {
        let nodes = self.lab.nodes();
        let address = local(&nodes.get(node % nodes.len()).context("the cluster has no nodes")?.api)?;
        let tls = trust(&self.authority, protocol)?;
        let connection = Connection::open(address, Some(tls), protocol).await?;
        Ok(HoldfastClient { connection, target: self.target(address, tenancy)?, durability: None, level: "" })
    }

    /// Opens a client of the node that this one names as the leader, as the client libraries do.
    async fn client_of_leader(&self, node: usize, tenancy: usize) -> Result<HoldfastClient> {
        let mut client = self.client(node, tenancy, Protocol::Http1).await?;
        let answer = client.ask(Method::GET, "none", Bytes::new()).await?;
        let Some(url) = answer.headers.get("holdfast-leader") else { return Ok(client) };
        let leader = self.lab.nodes().iter().position(|one| *url == format!("https://{}", one.api));
        self.client(leader.context("the leader's URL matches no node")?, tenancy, Protocol::Http1).await
    }

    /// Sums a metric over the nodes.
    async fn total(&self, name: &str, label: &str) -> Result<f64> {
        let mut total = 0.0;
        for node in self.lab.nodes() {
            total += sample(&metrics(&node.metrics.to_string()).await?, name, label);
        }
        Ok(total)
    }

    fn target(&self, address: SocketAddr, tenancy: usize) -> Result<Arc<Target>> {
        let tenancy = &self.tenancies[tenancy % self.tenancies.len()];
        Ok(Arc::new(Target {
            // HTTP/2 needs the authority in the URI.
            base: format!("https://{address}"),
            tenant: format!("/v1/tenants/{}", tenancy.tenant),
            records: format!("/v1/tenants/{}/tables/{TABLE}/records", tenancy.tenant),
            is_empty: self.name == EMPTY,
            host: HeaderValue::from_str(&address.to_string())?,
            authorization: HeaderValue::from_str(&format!("Bearer {}", tenancy.token))?,
        }))
    }
}

impl Product for Holdfast {
    type Client = HoldfastClient;

    fn name(&self) -> &'static str {
        self.name
    }

    async fn clients(&self, count: usize, sharing: usize) -> Result<Vec<HoldfastClient>> {
        let protocol = if sharing > 1 { Protocol::Http2 } else { Protocol::Http1 };
        let mut clients: Vec<HoldfastClient> = Vec::with_capacity(count);
        for i in 0..count {
            let tenancy = self.store_of(i);
            let shared = clients.last().filter(|_| i % sharing != 0).and_then(|last| last.connection.share());
            clients.push(match shared {
                Some(connection) => {
                    let address = local(&self.lab.nodes()[i / sharing % self.lab.nodes().len()].api)?;
                    HoldfastClient { connection, target: self.target(address, tenancy)?, durability: None, level: "" }
                }
                // A shared connection serves tenants with different leaders.
                None if sharing > 1 || self.name == SPREAD => self.client(i / sharing, tenancy, protocol).await?,
                None => self.client_of_leader(i, tenancy).await?,
            });
        }
        Ok(clients)
    }

    fn stores(&self) -> usize {
        self.tenancies.len()
    }

    fn store_of(&self, client: usize) -> usize {
        // The tenant does not follow from the node's number. Otherwise, with as many tenants as nodes, each tenant
        // would use only one node.
        client / self.lab.nodes().len() % self.tenancies.len()
    }

    fn processes(&self) -> Vec<u32> {
        self.lab.processes()
    }

    async fn syncs(&self) -> Result<f64> {
        self.total("holdfast_log_writes", "what=\"syncs\"").await
    }

    async fn paced_seconds(&self) -> Result<f64> {
        self.total("holdfast_detection_backpressure_seconds_total", "").await
    }

    async fn check_alerts(&self) -> Result<()> {
        // Only the standard configuration of this build is checked for false alerts.
        if self.name == NAME { self.alerts.check().await } else { Ok(()) }
    }
}

/// The destination of a client's requests.
#[derive(Clone)]
struct Target {
    base: String,
    tenant: String,
    records: String,
    /// See [`EMPTY`].
    is_empty: bool,
    host: HeaderValue,
    authorization: HeaderValue,
}

pub struct HoldfastClient {
    connection: Connection,
    target: Arc<Target>,
    /// The durability that writes wait for (`Holdfast-Durability`); `region` if it is not set.
    pub durability: Option<HeaderValue>,
    /// The consistency level of reads (`?level=…`); linearizable if it is empty.
    pub level: &'static str,
}

impl HoldfastClient {
    async fn ask(&mut self, method: Method, key: &str, body: Bytes) -> Result<Answer> {
        let target = &self.target;
        let path = format!("{}/{key}{}", target.records, self.level);
        self.send(method, &path, body).await
    }

    async fn send(&mut self, method: Method, path: &str, body: Bytes) -> Result<Answer> {
        self.send_after(method, path, body, None).await
    }

    async fn send_after(
        &mut self,
        method: Method,
        path: &str,
        body: Bytes,
        after: Option<&HeaderValue>,
    ) -> Result<Answer> {
        let target = &self.target;
        let base = if matches!(self.connection, Connection::Two(_)) { target.base.as_str() } else { "" };
        let mut request = Request::builder().method(&method).uri(format!("{base}{path}"));
        if base.is_empty() {
            request = request.header("host", target.host.clone());
        }
        request = request.header("authorization", target.authorization.clone());
        if !body.is_empty() {
            request = request.header("content-type", "application/json");
        }
        if method == Method::PATCH {
            request = request.header("if-match", "*");
        }
        if let Some(token) = after {
            request = request.header(SESSION, token.clone());
        }
        if let Some(durability) = &self.durability {
            request = request.header("holdfast-durability", durability.clone());
        }
        self.connection.send(request.body(Full::new(body))?).await
    }

    /// Sends a request for a path below the tenant's, such as `/sql`.
    pub async fn request(&mut self, method: Method, path: &str, body: Bytes) -> Result<Answer> {
        let path = format!("{}{path}", self.target.tenant);
        self.send(method, &path, body).await
    }

    async fn page(&mut self, from: &str, count: usize) -> Result<Bytes> {
        let path = format!("{}?from={from}&limit={count}", self.target.records);
        self.send(Method::GET, &path, Bytes::new()).await?.accepted()
    }

    /// Works with another table of the same tenant from now on.
    pub fn use_table(&mut self, table: &str) {
        let records = self.target.records.replace(&format!("/{TABLE}/"), &format!("/{table}/"));
        Arc::make_mut(&mut self.target).records = records;
    }

    /// Waits for the changes after a consistency token. Returns the keys of their records, and the next token.
    pub async fn changes(&mut self, after: Option<&HeaderValue>) -> Result<(Vec<String>, HeaderValue)> {
        let path = self.target.records.replace("/records", "/changes");
        let answer = self.send_after(Method::GET, &path, Bytes::new(), after).await?;
        let list: serde_json::Value = serde_json::from_slice(&answer.body).context("malformed list of changes")?;
        let changes = list["changes"].as_array().with_context(|| format!("changes: {} {list}", answer.status))?;
        let keys = changes.iter().filter_map(|change| change["key"].as_str().map(str::to_owned)).collect();
        let next = answer.headers.get(SESSION).context("the list of changes has no consistency token")?;
        Ok((keys, next.clone()))
    }

    /// Writes a new record, and returns the response's status.
    pub async fn create(&mut self, key: &str, value: &str) -> Result<StatusCode> {
        let body = format!("{{\"fields\":{{\"{FIELD}\":\"{value}\"}}}}");
        Ok(self.ask(Method::PUT, key, body.into()).await?.status)
    }

    /// Writes new records in one transaction. Keys and values must need no escaping.
    pub async fn create_all(&mut self, records: &[(String, &str)]) -> Result<()> {
        let put = |(key, value): &(String, &str)| {
            format!(r#"{{"op":"put","table":"{TABLE}","key":"{key}","fields":{{"{FIELD}":"{value}"}}}}"#)
        };
        let body = format!(r#"{{"operations":[{}]}}"#, records.iter().map(put).collect::<Vec<_>>().join(","));
        let path = self.target.records.replace(&format!("/tables/{TABLE}/records"), "/transactions");
        let answer = self.send(Method::POST, &path, body.into()).await?;
        if !answer.status.is_success() {
            bail!("POST {path}: {} {}", answer.status, String::from_utf8_lossy(&answer.body));
        }
        Ok(())
    }

    /// Whether the record exists, at this client's consistency level.
    pub async fn sees(&mut self, key: &str) -> Result<bool> {
        let answer = self.ask(Method::GET, key, Bytes::new()).await?;
        match answer.status.as_u16() {
            200 => Ok(true),
            404 => Ok(false),
            _ => bail!("GET {key}: {} {}", answer.status, String::from_utf8_lossy(&answer.body)),
        }
    }
}

impl Client for HoldfastClient {
    async fn write(&mut self, key: &str, value: &str) -> Result<()> {
        let body = format!("{{\"fields\":{{\"{FIELD}\":\"{value}\"}}}}");
        let answer = self.ask(Method::PUT, key, body.into()).await?;
        // 202 means that the write is durable in this region, but not as far as requested.
        if !matches!(answer.status.as_u16(), 200 | 201 | 204) {
            bail!("PUT {key}: {} {}", answer.status, String::from_utf8_lossy(&answer.body));
        }
        Ok(())
    }

    async fn read(&mut self, key: &str, may_be_old: bool) -> Result<()> {
        if self.target.is_empty {
            let status = self.send(Method::GET, "/healthz", Bytes::new()).await?.status;
            return if status.is_success() { Ok(()) } else { bail!("GET /healthz: {status}") };
        }
        self.level = if may_be_old { LOCAL } else { "" };
        if self.sees(key).await? { Ok(()) } else { bail!("GET {key}: not found") }
    }

    async fn update(&mut self, key: &str, value: &str) -> Result<()> {
        let body = format!("{{\"set\":{{\"{FIELD}\":\"{value}\"}}}}");
        let answer = self.ask(Method::PATCH, key, body.into()).await?;
        if answer.status != StatusCode::OK {
            bail!("PATCH {key}: {} {}", answer.status, String::from_utf8_lossy(&answer.body));
        }
        Ok(())
    }

    async fn scan(&mut self, from: &str, count: usize) -> Result<()> {
        self.page(from, count).await.map(drop)
    }

    async fn list(&mut self, from: &str, count: usize) -> Result<Vec<(String, String)>> {
        let rows = rows_of(&self.page(from, count).await?, [FIELD])?;
        Ok(rows.into_iter().map(|(key, [value])| (key, value)).collect())
    }
}

/// Returns the keys in a page of records, each with the texts of these fields.
pub fn rows_of<const N: usize>(page: &[u8], fields: [&str; N]) -> Result<Vec<(String, [String; N])>> {
    let page: serde_json::Value = serde_json::from_slice(page)?;
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let records = page["records"].as_array().context("page has no records")?;
    Ok(records.iter().map(|one| (text(&one["key"]), fields.map(|field| text(&one["fields"][field])))).collect())
}
