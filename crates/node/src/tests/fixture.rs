//! A test environment for tasks: one node in memory with virtual time.

use crate::start::{DiskState, RunningNode, StartParams};
use crate::{TopicSettings, Topics};
use api::types::{Caller, Requester};
use bytes::Bytes;
use detection::rollout::RolloutLimits;
use detection::rules::RuleSet;
use detection::{Alert, RawEvent, SourceKind};
use iam::types::Login;
use identity::password::{HashCost, PasswordHash};
use identity::token::KeyId;
use identity::{Account, Grant, Role, SessionKey};
use keyring::SigningKey;
use machine::command::{Command, DedupKey, IngestCommand, RecordSelection};
use machine::control::platform;
use machine::draft::AuditDraft;
use model::cluster::Cluster;
use model::codec::encode;
use model::entropy::Entropy;
use model::time::Clock;
use model::{NodeId, TenantId, UserId, Value};
use pipeline::sink::Sink;
use pipeline::transform::enrich::CountryLookup;
use replica::Node;
use replica::audit_log::journal::MemoryJournalStore;
use replica::world::World;
use siem::ingest::event_log::LoggedEvent;
use siem::rules::snapshot::RuleSnapshot;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage::MemoryEngine;
use tokio::sync::watch;
use tokio::time::Instant;
use transport::{MemoryNetwork, Peer};

/// The start of every test, in milliseconds since 1970.
pub(crate) const START_MS: u64 = 1_767_225_600_000;
/// The longest virtual time that a test waits for a condition.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const PASSWORD: &str = "Unlikely-horse-7-battery";
/// A cluster of one region with one node.
pub const CLUSTER: &str = r#"
name = "test"
environment = "development"
partitions = 4
groups = 1
detection_shards = 1
[[regions]]
id = 1
name = "eu"
[[regions.nodes]]
id = 1
name = "eu-1"
link = "127.0.0.1:1"
api = "127.0.0.1:2"
metrics = "127.0.0.1:3"
"#;

/// A clock that follows the virtual time of a test.
pub(crate) struct PausedClock(pub(crate) Instant);

impl Clock for PausedClock {
    fn wall_ms(&self) -> u64 {
        START_MS + u64::try_from(self.0.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
}

/// Deterministic entropy that never returns the same bytes twice.
#[derive(Default)]
pub(crate) struct CountingEntropy(AtomicU64);

impl Entropy for CountingEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.0.fetch_add(1, Ordering::Relaxed).to_be_bytes());
        hasher.finalize_xof().fill(bytes);
    }
}

/// The settings in which the nodes of tests differ.
#[derive(Default)]
pub(crate) struct FixtureOptions {
    pub(crate) rules: Arc<RuleSet>,
    pub(crate) limits: RolloutLimits,
    pub(crate) country_lookup: Option<Arc<CountryLookup>>,
    pub(crate) sinks: Vec<Arc<dyn Sink>>,
    /// The first account. Without one the cluster is not set up.
    pub(crate) first_account: Option<Account>,
    pub(crate) defect: Option<model::Defect>,
}

/// The running node.
pub struct NodeFixture {
    pub(crate) node: Arc<Node>,
    pub(crate) topics: Arc<Topics>,
    /// Publishes the rules to the node.
    pub(crate) rules: watch::Sender<RuleSnapshot>,
    running: RunningNode,
}

impl NodeFixture {
    pub(crate) async fn start(rules: &str, limits: RolloutLimits) -> Self {
        Self::with_options(FixtureOptions { rules: parse_rules(rules), limits, ..FixtureOptions::default() }).await
    }

    pub(crate) async fn with_options(options: FixtureOptions) -> Self {
        let cluster = Arc::new(Cluster::parse(CLUSTER).unwrap());
        let mut params = start_params(&cluster, 1, &MemoryNetwork::new(7), Instant::now(), MemoryEngine::auto_sync());
        let rules = watch::channel(RuleSnapshot { limits: options.limits, ..RuleSnapshot::new(options.rules) }).0;
        let FixtureOptions { country_lookup, sinks, .. } = options;
        params.settings = TopicSettings { rules: rules.subscribe(), country_lookup, sinks, ..params.settings };
        params.bootstrap = options.first_account.map(bootstrap_with);
        params.defect = options.defect.into();
        let running = RunningNode::start(params).await.unwrap();
        Self { node: Arc::clone(&running.node), topics: Arc::clone(&running.topics), rules, running }
    }

    /// Publishes other rules, with an empty forecast.
    pub(crate) fn change_rules(&self, text: &str) {
        self.rules
            .send_modify(|snapshot| (snapshot.rules, snapshot.forecast) = (parse_rules(text), Some(Arc::default())));
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.node.world.clock.wall_ms()
    }

    /// Appends events to the region's log, received now.
    pub(crate) async fn ingest(&self, lines: impl IntoIterator<Item = String>) {
        self.ingest_at(self.now_ms(), lines).await;
    }

    /// Appends events to the region's log, received at the given time.
    pub(crate) async fn ingest_at(&self, received_ms: u64, lines: impl IntoIterator<Item = String>) {
        let event = |line: String| {
            let raw = RawEvent { source: SourceKind::Ndjson, received_ms, position: None, bytes: Bytes::from(line) };
            encode(&LoggedEvent { raw, tenant: None })
        };
        let command = IngestCommand { events: lines.into_iter().map(event).collect(), ..empty_ingest() };
        self.node.propose(self.node.home_group_id(), &Command::Ingest(command)).await.unwrap();
    }

    /// Returns the stored alerts, at most 1,000.
    pub(crate) fn alerts(&self) -> Vec<Alert> {
        let select = RecordSelection::Range { from: String::new(), to: None, after: None, limit: 1_000 };
        let machine = &self.node.home_group().machine;
        let records = machine.read_local(TenantId::PLATFORM, platform::ALERTS, &select).unwrap().records;
        let alert = |(_, record): (String, model::Record)| {
            let mut texts = record.visible_fields().filter_map(|(_, state)| match state.value() {
                Value::Text(text) => serde_json::from_str::<Alert>(&text).ok(),
                _ => None,
            });
            texts.next()
        };
        records.into_iter().filter_map(alert).collect()
    }

    /// Returns the number of stored alerts of a rule.
    pub(crate) fn alert_count(&self, rule: &str) -> usize {
        self.alerts().iter().filter(|alert| &*alert.rule.id == rule).count()
    }

    /// Waits until a condition holds, and panics after [`WAIT_TIMEOUT`].
    #[track_caller]
    pub(crate) fn wait_until(&self, condition: impl Fn(&Self) -> bool) -> impl Future<Output = ()> {
        let caller = std::panic::Location::caller();
        async move {
            let started = Instant::now();
            while !condition(self) {
                assert!(started.elapsed() < WAIT_TIMEOUT, "timed out waiting for the condition at {caller}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }

    /// Logs a user in, as soon as the cluster is set up.
    pub(crate) async fn log_in(&self, login: &str) -> Requester {
        let caller = log_in(&self.topics, login).await;
        self.node.authenticate(caller).await.unwrap()
    }

    pub(crate) async fn stop(self) {
        self.running.stop().await;
    }
}

pub(crate) fn empty_ingest() -> IngestCommand {
    IngestCommand { events: Vec::new(), dedup: DedupKey::Off, draft: AuditDraft::new(audit::Action::Ingest) }
}

/// Parses the rules of one file.
pub fn parse_rules(text: &str) -> Arc<RuleSet> {
    let (rules, errors) = detection::rules::load_texts(vec![("a.yml".into(), text.to_owned())]);
    assert!(errors.is_empty(), "{errors:?}");
    Arc::new(rules)
}

/// Returns the parameters of a node with a new disk. Its clock shows [`START_MS`] at `started`.
pub(crate) fn start_params(
    cluster: &Arc<Cluster>,
    id: u64,
    network: &MemoryNetwork,
    started: Instant,
    disk: MemoryEngine,
) -> StartParams {
    let (region, member) = cluster.node(NodeId::new(id)).unwrap();
    let link = network.join(Peer { node: member.id, region: region.id, zone: member.zone.clone() });
    let background = tokio::runtime::Handle::current();
    let entropy = Arc::new(CountingEntropy::default());
    StartParams {
        topology: Arc::clone(cluster).into(),
        cluster: Arc::clone(cluster),
        name: member.name.clone(),
        audit_key: SigningKey::generate(&*entropy),
        world: World {
            detection: background.clone(),
            background,
            clock: Arc::new(PausedClock(started)),
            entropy,
            engine: Arc::new(disk),
            link,
        },
        timing: consensus::Timing::default(),
        settings: TopicSettings {
            session_lifetime_ms: 86_400_000,
            password_cost: HashCost::Cheap,
            rules: watch::channel(RuleSnapshot::new(Arc::default())).1,
            country_lookup: None,
            sinks: Vec::new(),
            backup: None,
            blobs: Some(Arc::new(blobs::files::MemoryFiles::new(Arc::new(PausedClock(started))))),
            has_root_key: true,
            data_dir: None,
        },
        journals: Arc::new(MemoryJournalStore::default()),
        disk: DiskState::New,
        bootstrap: None,
        defect: model::PlantedDefect::NONE,
        sizes: machine::ChunkSizes::default(),
    }
}

pub(crate) fn bootstrap_with(first_account: Account) -> (SessionKey, Account) {
    (SessionKey::generate(KeyId::FIRST, &CountingEntropy::default()), first_account)
}

/// Returns an account with [`PASSWORD`].
pub(crate) fn new_account(login: &str, tenant: TenantId, roles: &[Role]) -> Account {
    Account {
        id: UserId::new(0),
        login: identity::Login::parse(login).unwrap(),
        person: login.into(),
        tenant,
        grants: roles.iter().copied().map(Grant::unrestricted).collect(),
        password: PasswordHash::new(PASSWORD, HashCost::Cheap, &CountingEntropy::default()),
        totp: None,
        totp_last: None,
        is_factor_required: false,
        must_change: false,
        disabled: false,
        epoch: 1,
    }
}

/// Returns a caller with a new session.
pub(crate) async fn log_in(topics: &Topics, login: &str) -> Caller {
    let caller = Caller::new(Ipv4Addr::LOCALHOST.into(), None);
    let request = || Login { login: login.into(), password: PASSWORD.into(), totp: None };
    let token = wait_for("a login", async || topics.accounts.login(&caller, request()).await.ok()).await.token;
    Caller { bearer: Some(token), ..caller }
}

/// Repeats a check in virtual time until it returns a value.
pub(crate) async fn wait_for<T>(description: &str, mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(3_600);
    loop {
        if let Some(value) = check().await {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for: {description}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
