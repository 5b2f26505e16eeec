//! Nodes in memory with virtual time, and clients that send requests to their routers without a socket.
//!
//! The tenant `acme` has the table `calls`, and the users alice and bob, who manage its tables and records. carol
//! administers, monitors and audits the platform. The fuzz target `requests` and the example `controls_cost` include
//! this file.

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{MatchedPath, Request};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use identity::password::{HashCost, PasswordHash};
use identity::{Account, Grant, Role, SessionKey};
use machine::control::ControlCommand;
use model::cluster::Cluster;
use model::time::Clock;
use model::{TenantId, UserId};
use node::{RunningNode, StartParams, TopicSettings, Topics};
use replica::Node;
use replica::world::{SystemEntropy, World};
use serde_json::{Value, json};
use siem::ingest::intake::Intake;
use siem::rules::snapshot::RuleSnapshot;
use std::any::Any;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::time::Instant;
use tower::ServiceExt as _;
use transport::MemoryNetwork;

pub const CLIENT_ADDRESS: &str = "192.0.2.1";
pub const PASSWORD: &str = "Unlikely-horse-7-battery";
pub const RECORDS: &str = "/v1/tenants/acme/tables/calls/records";
pub const RECORD: &str = "/v1/tenants/acme/tables/calls/records/k";
/// The time at which a node starts: 2026-12-18T00:00:00Z.
pub const START_MS: u64 = 1_797_552_000_000;
/// The detection rules of every node.
pub const RULES: &str = "\
{title: First, id: r0, logsource: {product: p}, detection: {s: {x: 0}, condition: s}}
---
{title: Second, id: r1, logsource: {product: p}, detection: {s: {x: 1}, condition: s}}
---
{title: Third, id: r2, correlation: {type: event_count, rules: [r0], group-by: [y], timespan: 1m, condition: {gte: 2}}}
";
const SESSION_MS: u64 = 86_400_000;
/// The longest virtual time that a test waits for a condition.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// The OpenAPI document.
pub static OPENAPI: LazyLock<Value> = LazyLock::new(|| serde_json::to_value(node::http::ROUTES.document()).unwrap());

/// A client of one node.
#[derive(Clone)]
pub struct Client {
    pub node: Arc<Node>,
    pub topics: Arc<Topics>,
    /// The node's data folder.
    pub data_dir: PathBuf,
    pub address: IpAddr,
    pub bearer: Option<String>,
    router: Router,
    clock: Arc<VirtualClock>,
    /// Keeps the node running until its last client is dropped.
    _running: Arc<dyn Any>,
}

/// A response with its complete body.
pub struct TestResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub bytes: Vec<u8>,
}

impl TestResponse {
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.bytes).expect("the response is JSON")
    }

    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).unwrap_or_else(|| panic!("no {name} in {}", self.text())).to_str().unwrap()
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes).into_owned()
    }

    /// Returns the last part of the problem's type.
    pub fn problem_type(&self) -> String {
        assert_eq!(self.header("content-type"), "application/problem+json", "{}", self.text());
        let document = self.json();
        assert_eq!(document["status"], self.status.as_u16());
        document["type"].as_str().unwrap().strip_prefix(api::TYPE_BASE).unwrap().to_owned()
    }
}

impl Client {
    /// Starts a cluster of one node, and returns a client with a session of this user.
    pub async fn start(login: &str) -> Self {
        let [client] = Self::start_regions(&MemoryNetwork::new(7), ["eu"]).await;
        client.as_user(login)
    }

    /// Starts a cluster with one node in each region, and returns a client of alice for each.
    pub async fn start_regions<const N: usize>(network: &MemoryNetwork, regions: [&str; N]) -> [Self; N] {
        Self::start_with_defect(network, regions, model::PlantedDefect::NONE).await
    }

    /// Like [`Client::start_regions`], with a defect in every node.
    pub async fn start_with_defect<const N: usize>(
        network: &MemoryNetwork,
        regions: [&str; N],
        defect: model::PlantedDefect,
    ) -> [Self; N] {
        let (rules, errors) = detection::rules::load_texts(vec![("rules.yml".into(), RULES.to_owned())]);
        assert!(errors.is_empty(), "{errors:?}");
        Self::start_with_rules(network, regions, defect, RuleSnapshot::new(rules)).await
    }

    /// Like [`Client::start_with_defect`], with other rules than [`RULES`].
    pub async fn start_with_rules<const N: usize>(
        network: &MemoryNetwork,
        regions: [&str; N],
        defect: model::PlantedDefect,
        rules: RuleSnapshot,
    ) -> [Self; N] {
        Self::start_with_groups(network, regions, 1, defect, rules).await
    }

    /// Like [`Client::start_with_rules`], with this number of data groups.
    pub async fn start_with_groups<const N: usize>(
        network: &MemoryNetwork,
        regions: [&str; N],
        groups: u16,
        defect: model::PlantedDefect,
        rules: RuleSnapshot,
    ) -> [Self; N] {
        let header = "name = 'test'\nenvironment = 'development'\npartitions = 4\ndetection_shards = 1\n";
        let region = |(id, name)| {
            let addresses = format!("link = '127.0.0.{id}:1'\napi = '127.0.0.{id}:2'\nmetrics = '127.0.0.{id}:3'");
            format!(
                "[[regions]]\nid = {id}\nname = '{name}'\n[[regions.nodes]]\nid = {id}\nname = '{name}-1'\n{addresses}\n"
            )
        };
        let cluster = format!("{header}groups = {groups}\n") + &(1..).zip(regions).map(region).collect::<String>();
        let cluster = Arc::new(Cluster::parse(&cluster).unwrap());
        let clock = Arc::new(VirtualClock(Instant::now(), AtomicU64::new(0)));
        let mut clients = Vec::new();
        for region in regions {
            let name = format!("{region}-1");
            clients.push(Self::start_node(&cluster, network, clock.clone(), name, defect, rules.clone()).await);
        }
        clients[0].populate().await;
        for client in &clients {
            let has_table = || client.node.control().tenant("acme").is_some_and(|acme| acme.table("calls").is_some());
            wait_until(async || (has_table() && client.node.home_group().group.is_leader()).then_some(())).await;
        }
        std::array::from_fn(|index| clients[index].as_user("alice"))
    }

    async fn start_node(
        cluster: &Arc<Cluster>,
        network: &MemoryNetwork,
        virtual_clock: Arc<VirtualClock>,
        name: String,
        defect: model::PlantedDefect,
        rules: RuleSnapshot,
    ) -> Self {
        let clock: Arc<dyn Clock> = virtual_clock.clone();
        let (region, member) = cluster.node_by_name(&name).unwrap();
        let link = network.join(transport::Peer { node: member.id, region: region.id, zone: member.zone.clone() });
        let background = tokio::runtime::Handle::current();
        let engine = Arc::new(storage::MemoryEngine::auto_sync());
        let (publisher, rules) = tokio::sync::watch::channel(rules);
        let settings = TopicSettings {
            session_lifetime_ms: SESSION_MS,
            password_cost: HashCost::Cheap,
            rules,
            country_lookup: None,
            sinks: Vec::new(),
            backup: None,
            blobs: Some(Arc::new(blobs::files::MemoryFiles::new(Arc::clone(&clock)))),
            has_root_key: true,
            data_dir: None,
        };
        let carol = new_account("carol", TenantId::PLATFORM, &[Role::PlatformAdmin, Role::Soc, Role::Auditor]);
        let start = StartParams {
            topology: Arc::clone(cluster).into(),
            cluster: Arc::clone(cluster),
            name,
            world: World {
                detection: background.clone(),
                background,
                clock: Arc::clone(&clock),
                entropy: Arc::new(SystemEntropy),
                engine,
                link,
            },
            timing: Default::default(),
            audit_key: keyring::SigningKey::generate(&SystemEntropy),
            settings,
            journals: Arc::new(replica::audit_log::journal::MemoryJournalStore::default()),
            disk: node::start::DiskState::New,
            bootstrap: Some((SessionKey::generate(identity::token::KeyId::FIRST, &SystemEntropy), carol)),
            defect,
            sizes: Default::default(),
        };
        let running = RunningNode::start(start).await.unwrap();
        let node = Arc::clone(&running.node);
        let topics = Arc::clone(&running.topics);
        let folder = tempfile::tempdir().unwrap();
        let cipher = encryption::FileCipher::plain();
        let config = Default::default();
        let data_dir = folder.path().to_owned();
        topics.open_archive(&Default::default(), None, Default::default()).await.unwrap();
        let gate = pipeline::gate::Gate::new(pipeline::gate::ExposureGateState::Open);
        let intake = Intake::load(&config, (&data_dir, &cipher), Arc::default(), &clock, &gate).unwrap();
        let pipeline = intake.start(&topics.ingestion, &topics.incidents.sinks).await.unwrap();
        let router = build_router(&topics, &[]);
        let _running = Arc::new((running, pipeline, publisher, folder));
        Self {
            node,
            topics,
            data_dir,
            address: CLIENT_ADDRESS.parse().unwrap(),
            bearer: None,
            router,
            clock: virtual_clock,
            _running,
        }
    }

    /// Advances the wall clock of all nodes, without running their timers.
    pub async fn advance_wall_clock(&self, ms: u64) {
        self.clock.1.fetch_add(ms, Ordering::Relaxed);
        // A node believes its clock only once an entry of its log has that time.
        self.node.write_audit(TenantId::PLATFORM, machine::draft::AuditDraft::new(audit::Action::View)).await.unwrap();
    }

    async fn populate(&self) {
        wait_until(async || self.node.session_keys()).await;
        let created = self.as_user("carol").post("/v1/tenants", json!({"name": "acme", "continuity_class": 3})).await;
        assert_eq!(created.status, 201, "{}", created.text());
        let acme = self.node.control().tenant("acme").unwrap().id;
        // Users that the API creates would have to change their passwords first.
        for (login, roles) in [("alice", &[Role::Agent, Role::TenantAdmin][..]), ("bob", &[Role::Agent])] {
            let draft = machine::draft::AuditDraft::new(audit::Action::UserCreate);
            let create = ControlCommand::CreateUser { account: new_account(login, acme, roles), draft };
            self.node.propose_control(&create).await.unwrap();
        }
        self.as_user("alice").create_table("calls").await;
    }

    /// Creates a table of `acme` with the counter `a` and the text `b`.
    pub async fn create_table(&self, name: &str) {
        let fields = json!([{"name": "a", "kind": "int", "merge": "counter"}, {"name": "b", "kind": "text"}]);
        let created = self.post("/v1/tenants/acme/tables", json!({"name": name, "fields": fields})).await;
        assert_eq!(created.status, 201, "{}", created.text());
    }

    /// Creates a user of a tenant, and returns a client with a session of it.
    pub async fn add_user(&self, login: &str, tenant: &str, grant: Grant) -> Self {
        self.add_user_with(login, tenant, vec![grant]).await
    }

    /// Like [`Client::add_user`], with several grants.
    pub async fn add_user_with(&self, login: &str, tenant: &str, grants: Vec<Grant>) -> Self {
        let tenant = self.node.control().tenant(tenant).unwrap().id;
        let account = Account { grants, ..new_account(login, tenant, &[]) };
        let draft = machine::draft::AuditDraft::new(audit::Action::UserCreate);
        self.node.propose_control(&ControlCommand::CreateUser { account, draft }).await.unwrap();
        self.as_user(login)
    }

    /// Returns a grant of a role on tables of `acme`, each with its fields separated by commas.
    pub fn limited_grant(&self, role: Role, tables: &[(&str, &str)]) -> Grant {
        let acme = Arc::clone(self.node.control().tenant("acme").unwrap());
        let tables = tables.iter().map(|(name, fields)| {
            let table = acme.table(name).unwrap();
            (table.id, Some(fields.split(',').map(|field| table.field(field).unwrap().id).collect()))
        });
        Grant { tables: Some(tables.collect()), ..Grant::unrestricted(role) }
    }

    /// Waits until the indexes of the table at a path are ready.
    pub async fn wait_for_indexes(&self, table: &str) {
        let are_ready = |table: Value| table["indexes"].as_array().unwrap().iter().all(|index| index["ready"] == true);
        wait_until(async || are_ready(self.get(table).await.json()).then_some(())).await;
    }

    /// Returns a client with a new session of this user, as if logged in with a second factor.
    pub fn as_user(&self, login: &str) -> Self {
        let control = self.node.control();
        let now_ms = self.node.now_ms();
        let account = control.effective_account(control.user(login).unwrap().id, now_ms).unwrap();
        let id = identity::session::generate_id(self.node.region.id, &SystemEntropy);
        let issued = self.node.session_keys().unwrap().issue(&account, self.address, true, now_ms, SESSION_MS, id);
        Self { bearer: Some(issued.token), ..self.clone() }
    }

    /// Returns a client of a user who may access a path.
    pub fn authorised_for(&self, path: &str) -> Self {
        self.as_user(if path.starts_with("/v1/tenants/acme/") { "alice" } else { "carol" })
    }

    /// Returns the session as handlers get it.
    pub async fn principal(&self) -> api::types::Requester {
        let caller = api::types::Caller::new(self.address, self.bearer.clone());
        api::types::Requester { session: self.node.verify_session(&caller).await.unwrap(), caller }
    }

    /// Returns a client without a session.
    pub fn anonymous(&self) -> Self {
        Self { bearer: None, ..self.clone() }
    }

    /// Returns a client of a router that web pages of these origins may call.
    pub fn with_origins(&self, origins: &[&str]) -> Self {
        Self { router: build_router(&self.topics, origins), ..self.clone() }
    }

    /// Sends a request, with the client's session unless it has an `Authorization` header.
    pub async fn request(&self, mut request: Request) -> TestResponse {
        if let Some(token) = &self.bearer {
            request.headers_mut().entry("authorization").or_insert(format!("Bearer {token}").parse().unwrap());
        }
        request.extensions_mut().insert(api::ClientAddress(self.address));
        let (parts, body) = self.router.clone().oneshot(request).await.unwrap().into_parts();
        TestResponse {
            status: parts.status,
            headers: parts.headers,
            bytes: to_bytes(body, usize::MAX).await.unwrap().into(),
        }
    }

    pub async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Body>,
    ) -> TestResponse {
        let request = Request::builder().method(method).uri(path);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        self.request(request.body(body.into()).unwrap()).await
    }

    pub async fn send_json(&self, method: &str, path: &str, headers: &[(&str, &str)], body: Value) -> TestResponse {
        self.send(method, path, &[&[("content-type", "application/json")], headers].concat(), body.to_string()).await
    }

    pub async fn get(&self, path: &str) -> TestResponse {
        self.send("GET", path, &[], "").await
    }

    pub async fn post(&self, path: &str, body: Value) -> TestResponse {
        self.send_json("POST", path, &[], body).await
    }

    /// Writes the record at a path with `a` = 1.
    pub async fn put_record(&self, path: &str, headers: &[(&str, &str)]) -> TestResponse {
        self.send_json("PUT", path, headers, json!({"fields": {"a": 1}})).await
    }
}

/// Returns a runtime with virtual time.
pub fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap()
}

/// Repeats a check until it returns a value, and panics after [`WAIT_TIMEOUT`].
pub async fn wait_until<T>(mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Some(value) = check().await {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for the condition");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The start, and the milliseconds that were skipped.
struct VirtualClock(Instant, AtomicU64);

impl Clock for VirtualClock {
    fn wall_ms(&self) -> u64 {
        START_MS + self.0.elapsed().as_millis() as u64 + self.1.load(Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
}

fn new_account(login: &str, tenant: TenantId, roles: &[Role]) -> Account {
    Account {
        id: UserId::new(0),
        login: identity::Login::parse(login).unwrap(),
        person: login.into(),
        tenant,
        grants: roles.iter().copied().map(Grant::unrestricted).collect(),
        password: PasswordHash::new(PASSWORD, HashCost::Cheap, &SystemEntropy),
        totp: None,
        totp_last: None,
        is_factor_required: false,
        must_change: false,
        disabled: false,
        epoch: 1,
    }
}

fn build_router(topics: &Topics, origins: &[&str]) -> Router {
    node::http::router(topics, api::AllowedOrigins::parse(origins).unwrap()).0.layer(from_fn(assert_status_documented))
}

/// Panics on a response whose status the OpenAPI document does not list for the operation.
async fn assert_status_documented(request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>().map_or("", MatchedPath::as_str).replace("{*", "{");
    let method = request.method().to_string();
    let response = next.run(request).await;
    // Methods are case-sensitive: `PoST` is not the document's `post`.
    let key = if method == method.to_uppercase() { method.to_lowercase() } else { String::new() };
    let operation = &OPENAPI["paths"][&route][&key];
    let status = response.status();
    let is_documented = operation.is_null() || operation["responses"][status.as_str()].is_object();
    assert!(is_documented, "{method} {route} responds with {status}, which is not documented");
    response
}
