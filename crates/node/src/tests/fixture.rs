//! A test environment for tasks: one node in memory with virtual time.

use crate::start::{Disk, Running, Start};
use crate::{Settings, Topics};
use bytes::Bytes;
use detection::rollout::RolloutLimits;
use detection::rules::RuleSet;
use detection::{Alert, RawEvent, SourceKind};
use identity::{Account, SessionKey};
use keyring::SigningKey;
use machine::command::{Command, DedupKey, Ingest, Select};
use machine::control::platform;
use machine::draft::AuditDraft;
use model::cluster::Cluster;
use model::codec::encode;
use model::entropy::Entropy;
use model::time::Clock;
use model::{NodeId, RegionId, TenantId, Value};
use pipeline::sink::Sink;
use pipeline::transform::enrich::Addresses;
use replica::Node;
use replica::audit_log::journal::MemoryJournals;
use replica::world::World;
use siem::ingest::event_log::Taken;
use siem::rules::snapshot::RuleSnapshot;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage::MemoryEngine;
use tokio::sync::watch;
use tokio::time::Instant;
use transport::{MemoryNetwork, Peer};

/// The start of every test, in milliseconds since 1970.
pub(crate) const BEGIN_MS: u64 = 1_767_225_600_000;
/// The longest virtual time that a test waits for a condition.
const PATIENCE: Duration = Duration::from_secs(120);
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
pub(crate) struct Virtual(pub(crate) Instant);

impl Clock for Virtual {
    fn wall_ms(&self) -> u64 {
        BEGIN_MS + u64::try_from(self.0.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
}

/// Deterministic entropy that never returns the same bytes twice.
#[derive(Default)]
pub(crate) struct Counted(AtomicU64);

impl Entropy for Counted {
    fn fill(&self, bytes: &mut [u8]) {
        let mut reader = blake3::Hasher::new();
        reader.update(&self.0.fetch_add(1, Ordering::Relaxed).to_be_bytes());
        reader.finalize_xof().fill(bytes);
    }
}

/// The settings in which the nodes of tests differ.
#[derive(Default)]
pub(crate) struct FixtureOptions {
    pub(crate) rules: Arc<RuleSet>,
    pub(crate) limits: RolloutLimits,
    pub(crate) addresses: Option<Arc<Addresses>>,
    pub(crate) sinks: Vec<Arc<dyn Sink>>,
    pub(crate) bootstrap: Option<(SessionKey, Account)>,
    pub(crate) defect: Option<machine::Defect>,
}

/// The running node.
pub struct Fixture {
    pub(crate) node: Arc<Node>,
    pub(crate) topics: Arc<Topics>,
    /// Publishes the rules to the node.
    pub(crate) rules: watch::Sender<RuleSnapshot>,
    running: Running,
}

impl Fixture {
    pub(crate) async fn start(rules: &str, limits: RolloutLimits) -> Self {
        Self::with_options(FixtureOptions { rules: rules_of(rules), limits, ..FixtureOptions::default() }).await
    }

    pub(crate) async fn with_options(with: FixtureOptions) -> Self {
        let cluster = Arc::new(Cluster::parse(CLUSTER).unwrap());
        let zone = cluster.node(NodeId::new(1)).unwrap().1.zone.clone();
        let entropy = Arc::new(Counted::default());
        let link = MemoryNetwork::new(7).join(Peer { node: NodeId::new(1), region: RegionId::new(1), zone });
        let world = World {
            background: tokio::runtime::Handle::current(),
            clock: Arc::new(Virtual(Instant::now())),
            entropy: Arc::clone(&entropy) as _,
            engine: Arc::new(MemoryEngine::auto_sync()),
            link,
        };
        let rules = watch::channel(RuleSnapshot::of(with.rules)).0;
        let start = Start {
            cluster,
            name: "eu-1".into(),
            world,
            timing: consensus::Timing::default(),
            audit_key: SigningKey::generate(&*entropy),
            settings: Settings {
                session_ms: 86_400_000,
                password_cost: identity::password::Cost::Cheap,
                rules: rules.subscribe(),
                limits: with.limits,
                addresses: with.addresses,
                sinks: with.sinks,
                backup: None,
                pipeline_tasks: Vec::new(),
            },
            journals: Arc::new(MemoryJournals::default()),
            disk: Disk::New,
            bootstrap: with.bootstrap,
            defect: with.defect.into(),
            sizes: machine::Sizes::default(),
        };
        let running = Running::start(start).await.unwrap();
        Self { node: Arc::clone(&running.node), topics: Arc::clone(&running.topics), rules, running }
    }

    /// Publishes other rules, with an empty forecast.
    pub(crate) fn change_rules(&self, text: &str) {
        self.rules.send_replace(RuleSnapshot { rules: rules_of(text), forecast: Some(Arc::default()) });
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.node.world.clock.wall_ms()
    }

    /// Appends events to the region's log, received now.
    pub(crate) async fn ingest(&self, lines: impl IntoIterator<Item = String>) {
        self.ingest_of(self.now_ms(), lines).await;
    }

    /// Appends events to the region's log, received at the given time.
    pub(crate) async fn ingest_of(&self, received_ms: u64, lines: impl IntoIterator<Item = String>) {
        let event = |line: String| {
            let raw = RawEvent { source: SourceKind::Ndjson, received_ms, position: None, bytes: Bytes::from(line) };
            encode(&Taken { raw, tenant: None })
        };
        let command = Ingest { events: lines.into_iter().map(event).collect(), ..ingest() };
        self.node.propose(self.node.cluster.home(), &Command::Ingest(command)).await.unwrap();
    }

    /// Returns the stored alerts, at most 1,000.
    pub(crate) fn alerts(&self) -> Vec<Alert> {
        let select = Select::Range { from: String::new(), to: None, after: None, limit: 1_000 };
        let machine = &self.node.home().machine;
        let records = machine.read_local(TenantId::PLATFORM, platform::ALERTS, &select).unwrap().records;
        let alert = |(_, record): (String, model::Record)| {
            let mut texts = record.visible().filter_map(|(_, state)| match state.value() {
                Value::Text(text) => serde_json::from_str::<Alert>(&text).ok(),
                _ => None,
            });
            texts.next()
        };
        records.into_iter().filter_map(alert).collect()
    }

    /// Returns the number of stored alerts of a rule.
    pub(crate) fn alerts_of(&self, rule: &str) -> usize {
        self.alerts().iter().filter(|alert| &*alert.rule.id == rule).count()
    }

    /// Waits until a condition holds, and panics after [`PATIENCE`].
    #[track_caller]
    pub(crate) fn until(&self, what: impl Fn(&Self) -> bool) -> impl Future<Output = ()> {
        let caller = std::panic::Location::caller();
        async move {
            let begin = Instant::now();
            while !what(self) {
                assert!(begin.elapsed() < PATIENCE, "it does not come: {caller}");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }

    pub(crate) async fn stop(self) {
        self.running.stop().await;
    }
}

fn ingest() -> Ingest {
    Ingest { events: Vec::new(), door: DedupKey::Open, draft: AuditDraft::new(audit::Action::Ingest) }
}

/// Parses the rules of one file.
pub fn rules_of(text: &str) -> Arc<RuleSet> {
    let (rules, errors) = detection::rules::load_texts(vec![("a.yml".into(), text.to_owned())]);
    assert!(errors.is_empty(), "{errors:?}");
    Arc::new(rules)
}
