//! Holdfast under load: one region of three nodes, with clients over HTTPS with keep-alive.

use crate::alerts::AlertWatcher;
use crate::cluster::{LocalCluster, socket_address};
use crate::load::{KeyValueClient, LoadOperation, Product};
use crate::process::{fetch_metrics, sum_samples};
use crate::tenants::{self, BenchTenant, FIELD, TABLE};

use crate::http_connection::{HttpConnection, HttpResponse, Protocol, tls_client_config};
pub use crate::tenants::INDEXED_TABLE;
use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, StatusCode};
use http_body_util::Full;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

/// The query for reads of a node's own state, which may be old.
pub const LOCAL_READ_QUERY: &str = "?level=local";
/// The header with the consistency token.
const SESSION_HEADER: &str = "holdfast-session";
/// The product's name in reports.
pub const NAME: &str = "Holdfast";
/// Its name without encryption of its disks.
pub const NAME_PLAIN: &str = "Holdfast, plain disks";
/// Its name if reads ask for `/healthz` instead of a record, which shows what HTTPS and the clients cost.
pub const NAME_EMPTY: &str = "Holdfast, empty responses";

/// Its names without rules, without an archive, and with clients that ignore the leader.
pub const NAME_NO_RULES: &str = "Holdfast, no rules";
pub const NAME_NO_ARCHIVE: &str = "Holdfast, no archive";
pub const NAME_SPREAD: &str = "Holdfast, clients spread";

/// A cluster with tenants.
pub struct Holdfast {
    name: &'static str,
    cluster: LocalCluster,
    /// A session of the platform's administrator.
    admin: holdfast_client::Cluster,
    tenants: Vec<BenchTenant>,
    ca_certificate: Vec<u8>,
    alerts: AlertWatcher,
}

impl Holdfast {
    /// Starts one region of three nodes and creates `tenant_count` tenants.
    pub async fn start(
        name: &'static str,
        binary: &Path,
        folder: &Path,
        tenant_count: usize,
        rules: Option<&Path>,
    ) -> Result<Self> {
        let mut cluster = LocalCluster::init(binary, folder, "eu", 3, rules.filter(|_| name != NAME_NO_RULES))?;
        match name {
            NAME_PLAIN => cluster.disable_disk_encryption()?,
            NAME_NO_ARCHIVE => cluster.append_config("\n[archive]\nenabled = false\n")?,
            _ => {}
        }
        cluster.start().await?;
        Ok(Self { name, ..Self::from_cluster(cluster, tenant_count).await? })
    }

    /// Creates tenants in a running cluster.
    pub async fn from_cluster(cluster: LocalCluster, tenant_count: usize) -> Result<Self> {
        let (admin, tenants) = tenants::create(&cluster, tenant_count).await?;
        let ca_certificate = cluster.read_ca_certificate()?;
        let alerts = AlertWatcher::start(&admin).await?;
        Ok(Self { name: NAME, cluster, admin, tenants, ca_certificate, alerts })
    }

    /// Returns the cluster.
    pub fn cluster(&self) -> &LocalCluster {
        &self.cluster
    }

    /// Returns the cluster, to stop and start it.
    pub fn into_cluster(self) -> LocalCluster {
        self.cluster
    }

    /// Sends a request as the platform's administrator.
    pub async fn admin_send(&self, method: Method, path: &str, body: &serde_json::Value) -> Result<()> {
        self.admin.send(holdfast_client::Request::new(method, path).json(body)).await?;
        Ok(())
    }

    /// Sends a request without a body as the platform's administrator, and returns the response.
    pub async fn admin_fetch(&self, method: Method, path: &str) -> Result<serde_json::Value> {
        Ok(self.admin.send(holdfast_client::Request::new(method, path)).await?.json()?)
    }

    /// Returns the credentials for S3 of the first tenant's user.
    pub async fn s3_credentials(&self) -> Result<serde_json::Value> {
        let user = self.admin.with_token(&self.tenants[0].token);
        Ok(user.send(holdfast_client::Request::new(Method::POST, "/v1/s3-credentials")).await?.json()?)
    }

    /// Changes the settings of a bucket of the first tenant.
    pub async fn change_bucket(&self, bucket: &str, changes: &serde_json::Value) -> Result<()> {
        let BenchTenant { name: tenant, token, .. } = &self.tenants[0];
        let request = holdfast_client::Request::new(Method::PATCH, format!("/v1/tenants/{tenant}/buckets/{bucket}"));
        self.admin.with_token(token).send(request.json(changes)).await?;
        Ok(())
    }

    /// Replaces the quota of a tenant.
    pub async fn set_quota(&self, tenant: usize, quota: &serde_json::Value) -> Result<()> {
        let path = format!("/v1/tenants/{}", self.tenants[tenant].name);
        self.admin_send(Method::PATCH, &path, &serde_json::json!({ "quota": quota })).await
    }

    /// Turns `combine_reads` on in all tables if the operation needs it. The setting is not reverted.
    pub async fn set_up_for(&self, operation: LoadOperation) -> Result<()> {
        for tenant in (0..self.tenants.len()).filter(|_| operation == LoadOperation::CombinedRead) {
            let path = format!("/v1/tenants/{}/tables/{TABLE}", self.tenants[tenant].name);
            let mut client = self.connect(0, tenant, Protocol::Http1).await?;
            let response = client.send(Method::PATCH, &path, r#"{"combine_reads":true}"#.into()).await?;
            if response.status != StatusCode::OK {
                bail!("PATCH {path}: {} {}", response.status, String::from_utf8_lossy(&response.body));
            }
        }
        Ok(())
    }

    /// Returns the number of the region's Raft groups that hold the tenants.
    pub fn groups_used(&self) -> usize {
        self.tenants.iter().map(|tenant| self.cluster.description.group(tenant.id)).collect::<BTreeSet<_>>().len()
    }

    /// Opens a client of one node for one tenant.
    pub async fn connect(&self, node: usize, tenant: usize, protocol: Protocol) -> Result<HoldfastClient> {
        let nodes = self.cluster.nodes();
        let address = socket_address(&nodes.get(node % nodes.len()).context("the cluster has no nodes")?.api)?;
        let tls = tls_client_config(&self.ca_certificate, protocol)?;
        let connection = HttpConnection::open(address, Some(tls), protocol).await?;
        Ok(HoldfastClient { connection, target: self.target(address, tenant)?, durability: None, level: "" })
    }

    /// Asks `node` for the leader and opens a client of the leader, as the client libraries do.
    async fn connect_to_leader(&self, node: usize, tenant: usize) -> Result<HoldfastClient> {
        let mut client = self.connect(node, tenant, Protocol::Http1).await?;
        let response = client.record_request(Method::GET, "none", Bytes::new()).await?;
        let Some(url) = response.headers.get("holdfast-leader") else { return Ok(client) };
        let leader = self.cluster.nodes().iter().position(|candidate| *url == format!("https://{}", candidate.api));
        self.connect(leader.context("the leader's URL matches no node")?, tenant, Protocol::Http1).await
    }

    /// Sums a metric over the nodes.
    async fn sum_metric(&self, name: &str, label: &str) -> Result<f64> {
        let mut total = 0.0;
        for node in self.cluster.nodes() {
            total += sum_samples(&fetch_metrics(&node.metrics.to_string()).await?, name, label);
        }
        Ok(total)
    }

    fn target(&self, address: SocketAddr, tenant: usize) -> Result<Arc<RequestTarget>> {
        let tenant = &self.tenants[tenant % self.tenants.len()];
        Ok(Arc::new(RequestTarget {
            // HTTP/2 needs the authority in the URI.
            base_url: format!("https://{address}"),
            tenant_path: format!("/v1/tenants/{}", tenant.name),
            records_path: format!("/v1/tenants/{}/tables/{TABLE}/records", tenant.name),
            reads_healthz: self.name == NAME_EMPTY,
            host: HeaderValue::from_str(&address.to_string())?,
            authorization: HeaderValue::from_str(&format!("Bearer {}", tenant.token))?,
        }))
    }
}

impl Product for Holdfast {
    type Client = HoldfastClient;

    fn name(&self) -> &'static str {
        self.name
    }

    async fn open_clients(&self, count: usize, sharing: usize) -> Result<Vec<HoldfastClient>> {
        let protocol = if sharing > 1 { Protocol::Http2 } else { Protocol::Http1 };
        let mut clients: Vec<HoldfastClient> = Vec::with_capacity(count);
        for i in 0..count {
            let tenant = self.keyspace_for_client(i);
            let shared = clients.last().filter(|_| i % sharing != 0).and_then(|last| last.connection.share());
            clients.push(match shared {
                Some(connection) => {
                    let address = socket_address(&self.cluster.nodes()[i / sharing % self.cluster.nodes().len()].api)?;
                    HoldfastClient { connection, target: self.target(address, tenant)?, durability: None, level: "" }
                }
                // A shared connection serves tenants with different leaders.
                None if sharing > 1 || self.name == NAME_SPREAD => self.connect(i / sharing, tenant, protocol).await?,
                None => self.connect_to_leader(i, tenant).await?,
            });
        }
        Ok(clients)
    }

    fn keyspace_count(&self) -> usize {
        self.tenants.len()
    }

    fn keyspace_for_client(&self, client: usize) -> usize {
        // The tenant does not follow from the node's number. Otherwise, with as many tenants as nodes, each tenant
        // would use only one node.
        client / self.cluster.nodes().len() % self.tenants.len()
    }

    fn pids(&self) -> Vec<u32> {
        self.cluster.pids()
    }

    async fn sync_count(&self) -> Result<f64> {
        self.sum_metric("holdfast_log_writes", "what=\"syncs\"").await
    }

    async fn backpressure_seconds(&self) -> Result<f64> {
        self.sum_metric("holdfast_detection_backpressure_seconds_total", "").await
    }

    async fn check_alerts(&self) -> Result<()> {
        // Only the standard configuration of this build is checked for false alerts.
        if self.name == NAME { self.alerts.check_no_false_alerts().await } else { Ok(()) }
    }
}

/// The destination of a client's requests.
#[derive(Clone)]
struct RequestTarget {
    base_url: String,
    tenant_path: String,
    records_path: String,
    /// See [`NAME_EMPTY`].
    reads_healthz: bool,
    host: HeaderValue,
    authorization: HeaderValue,
}

pub struct HoldfastClient {
    connection: HttpConnection,
    target: Arc<RequestTarget>,
    /// The durability that writes wait for (`Holdfast-Durability`); `region` if it is not set.
    pub durability: Option<HeaderValue>,
    /// The consistency level of reads (`?level=…`); linearizable if it is empty.
    pub level: &'static str,
}

impl HoldfastClient {
    async fn record_request(&mut self, method: Method, key: &str, body: Bytes) -> Result<HttpResponse> {
        let target = &self.target;
        let path = format!("{}/{key}{}", target.records_path, self.level);
        self.send(method, &path, body).await
    }

    async fn send(&mut self, method: Method, path: &str, body: Bytes) -> Result<HttpResponse> {
        self.send_with_token(method, path, body, None).await
    }

    async fn send_with_token(
        &mut self,
        method: Method,
        path: &str,
        body: Bytes,
        consistency_token: Option<&HeaderValue>,
    ) -> Result<HttpResponse> {
        let target = &self.target;
        let base = if matches!(self.connection, HttpConnection::Http2(_)) { target.base_url.as_str() } else { "" };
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
        if let Some(token) = consistency_token {
            request = request.header(SESSION_HEADER, token.clone());
        }
        if let Some(durability) = &self.durability {
            request = request.header("holdfast-durability", durability.clone());
        }
        self.connection.send(request.body(Full::new(body))?).await
    }

    /// Sends a request for a path below the tenant's, such as `/sql`.
    pub async fn tenant_request(&mut self, method: Method, path: &str, body: Bytes) -> Result<HttpResponse> {
        let path = format!("{}{path}", self.target.tenant_path);
        self.send(method, &path, body).await
    }

    async fn read_page(&mut self, from: &str, count: usize) -> Result<Bytes> {
        let path = format!("{}?from={from}&limit={count}", self.target.records_path);
        self.send(Method::GET, &path, Bytes::new()).await?.into_success_body()
    }

    /// Works with another table of the same tenant from now on.
    pub fn use_table(&mut self, table: &str) {
        let records = self.target.records_path.replace(&format!("/{TABLE}/"), &format!("/{table}/"));
        Arc::make_mut(&mut self.target).records_path = records;
    }

    /// Waits for the changes after a consistency token. Returns the keys of their records, and the next token.
    pub async fn poll_changes(
        &mut self,
        consistency_token: Option<&HeaderValue>,
    ) -> Result<(Vec<String>, HeaderValue)> {
        let path = self.target.records_path.replace("/records", "/changes");
        let response = self.send_with_token(Method::GET, &path, Bytes::new(), consistency_token).await?;
        let list: serde_json::Value = serde_json::from_slice(&response.body).context("malformed list of changes")?;
        let changes = list["changes"].as_array().with_context(|| format!("changes: {} {list}", response.status))?;
        let keys = changes.iter().filter_map(|change| change["key"].as_str().map(str::to_owned)).collect();
        let next_token =
            response.headers.get(SESSION_HEADER).context("the list of changes has no consistency token")?;
        Ok((keys, next_token.clone()))
    }

    /// Writes a new record, and returns the response's status.
    pub async fn create(&mut self, key: &str, value: &str) -> Result<StatusCode> {
        let body = format!("{{\"fields\":{{\"{FIELD}\":\"{value}\"}}}}");
        Ok(self.record_request(Method::PUT, key, body.into()).await?.status)
    }

    /// Writes new records in one transaction. Keys and values must need no escaping.
    pub async fn create_all(&mut self, records: &[(String, &str)]) -> Result<()> {
        let put = |(key, value): &(String, &str)| {
            format!(r#"{{"op":"put","table":"{TABLE}","key":"{key}","fields":{{"{FIELD}":"{value}"}}}}"#)
        };
        let body = format!(r#"{{"operations":[{}]}}"#, records.iter().map(put).collect::<Vec<_>>().join(","));
        let path = self.target.records_path.replace(&format!("/tables/{TABLE}/records"), "/transactions");
        let response = self.send(Method::POST, &path, body.into()).await?;
        if !response.status.is_success() {
            bail!("POST {path}: {} {}", response.status, String::from_utf8_lossy(&response.body));
        }
        Ok(())
    }

    /// Whether the record exists, at this client's consistency level.
    pub async fn exists(&mut self, key: &str) -> Result<bool> {
        let response = self.record_request(Method::GET, key, Bytes::new()).await?;
        match response.status.as_u16() {
            200 => Ok(true),
            404 => Ok(false),
            _ => bail!("GET {key}: {} {}", response.status, String::from_utf8_lossy(&response.body)),
        }
    }
}

impl KeyValueClient for HoldfastClient {
    async fn write(&mut self, key: &str, value: &str) -> Result<()> {
        let body = format!("{{\"fields\":{{\"{FIELD}\":\"{value}\"}}}}");
        let response = self.record_request(Method::PUT, key, body.into()).await?;
        // 202 means that the write is durable in this region, but not as far as requested.
        if !matches!(response.status.as_u16(), 200 | 201 | 204) {
            bail!("PUT {key}: {} {}", response.status, String::from_utf8_lossy(&response.body));
        }
        Ok(())
    }

    async fn read(&mut self, key: &str, allow_stale: bool) -> Result<()> {
        if self.target.reads_healthz {
            let status = self.send(Method::GET, "/healthz", Bytes::new()).await?.status;
            return if status.is_success() { Ok(()) } else { bail!("GET /healthz: {status}") };
        }
        self.level = if allow_stale { LOCAL_READ_QUERY } else { "" };
        if self.exists(key).await? { Ok(()) } else { bail!("GET {key}: not found") }
    }

    async fn update(&mut self, key: &str, value: &str) -> Result<()> {
        let body = format!("{{\"set\":{{\"{FIELD}\":\"{value}\"}}}}");
        let response = self.record_request(Method::PATCH, key, body.into()).await?;
        if response.status != StatusCode::OK {
            bail!("PATCH {key}: {} {}", response.status, String::from_utf8_lossy(&response.body));
        }
        Ok(())
    }

    async fn scan(&mut self, from: &str, count: usize) -> Result<()> {
        self.read_page(from, count).await.map(drop)
    }

    async fn list(&mut self, from: &str, count: usize) -> Result<Vec<(String, String)>> {
        let rows = parse_rows(&self.read_page(from, count).await?, [FIELD])?;
        Ok(rows.into_iter().map(|(key, [value])| (key, value)).collect())
    }
}

/// Returns the keys in a page of records, each with the texts of these fields.
pub fn parse_rows<const N: usize>(page: &[u8], fields: [&str; N]) -> Result<Vec<(String, [String; N])>> {
    let page: serde_json::Value = serde_json::from_slice(page)?;
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let records = page["records"].as_array().context("page has no records")?;
    Ok(records
        .iter()
        .map(|record| (text(&record["key"]), fields.map(|field| text(&record["fields"][field]))))
        .collect())
}
