//! A test environment: one node of one region in memory, with a logged-in analyst and sinks.

use super::fixture::{self, Counted, FixtureOptions};
use crate::Topics;
use api::types::{ApplyPolicy, Caller, IncidentAction, IncidentView, Login, Precondition, Traffic};
use async_trait::async_trait;
use detection::{Alert, Entity, EntityKind, EventId, EventSummary, IncidentId, RuleReference, SemanticHash, Severity};
use identity::password::{Cost, PasswordHash};
use identity::token::KeyId;
use identity::{Account, Grant, Role, Session, SessionKey};
use machine::command::Condition;
use machine::control::platform;
use machine::draft::AuditDraft;
use model::{TenantId, UserId};
use parking_lot::Mutex;
use pipeline::sink::{Notice, Refused, Sink, Topic};
use replica::Node;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub(super) const PASSWORD: &str = "Unlikely-horse-7-battery";
/// The longest virtual time that a test waits.
const PATIENCE: Duration = Duration::from_secs(3_600);

type ApiResult = Result<(), Refused>;

type Script = Box<dyn FnMut(&Notice) -> ApiResult + Send>;

/// A sink whose responses the test sets.
pub(super) struct Scripted {
    name: &'static str,
    calls: bool,
    answer: Mutex<Script>,
    taken: Mutex<Vec<Notice>>,
}

impl Scripted {
    pub(super) fn new(name: &'static str, answer: impl FnMut(&Notice) -> ApiResult + Send + 'static) -> Arc<Self> {
        let answer: Script = Box::new(answer);
        Arc::new(Self { name, calls: true, answer: Mutex::new(answer), taken: Mutex::default() })
    }
    /// Creates a sink that accepts every notification and reaches no person.
    pub(super) fn file() -> Arc<Self> {
        let answer: Script = Box::new(|_| Ok(()));
        Arc::new(Self { name: "file", calls: false, answer: Mutex::new(answer), taken: Mutex::default() })
    }
    pub(super) fn answers(&self, answer: impl FnMut(&Notice) -> ApiResult + Send + 'static) {
        *self.answer.lock() = Box::new(answer);
    }
    /// Returns the accepted notifications about a topic.
    pub(super) fn taken(&self, topic: Topic) -> Vec<Notice> {
        self.taken.lock().iter().filter(|notice| notice.topic == topic).cloned().collect()
    }
    /// Returns the recipients of the accepted pages, in order.
    pub(super) fn called(&self) -> Vec<String> {
        self.taken(Topic::Page).into_iter().flat_map(|notice| notice.to).collect()
    }
}

#[async_trait]
impl Sink for Scripted {
    fn name(&self) -> &str {
        self.name
    }
    fn wants(&self, _: &Notice) -> bool {
        true
    }
    fn calls_people(&self) -> bool {
        self.calls
    }
    async fn deliver(&self, notices: &[Notice]) -> (usize, ApiResult) {
        for (place, notice) in notices.iter().enumerate() {
            if let Err(refused) = (self.answer.lock())(notice) {
                return (place, Err(refused));
            }
            self.taken.lock().push(notice.clone());
        }
        (notices.len(), Ok(()))
    }
}

/// A running node.
pub(super) struct Fixture {
    pub(super) node: Arc<Node>,
    pub(super) topics: Arc<Topics>,
    pub(super) caller: Caller,
    pub(super) session: Session,
    _bed: fixture::Fixture,
}

impl Fixture {
    pub(super) async fn start(sinks: Vec<Arc<dyn Sink>>) -> Self {
        let entropy = Counted::default();
        let account = Account {
            id: UserId::new(0),
            login: identity::Login::parse("carol").unwrap(),
            person: "Carol".into(),
            tenant: TenantId::PLATFORM,
            grants: [Role::Soc, Role::Auditor].map(Grant::whole).into(),
            password: PasswordHash::new(PASSWORD, Cost::Cheap, &entropy),
            totp: None,
            totp_last: None,
            must_change: false,
            disabled: false,
            epoch: 1,
        };
        let bootstrap = Some((SessionKey::generate(KeyId::FIRST, &entropy), account));
        let bed =
            fixture::Fixture::with_options(FixtureOptions { sinks, bootstrap, ..FixtureOptions::default() }).await;
        let node = Arc::clone(&bed.node);
        until("the cluster is set up", async || {
            (!node.control().keys.is_empty() && node.home().group.is_leader()).then_some(())
        })
        .await;
        let address = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let mut caller = Caller { address, request: 7, trace: None, bearer: None, traffic: Traffic::default() };
        let login = || Login { login: "carol".into(), password: PASSWORD.into(), totp: None };
        let token = until("carol logs in", async || bed.topics.accounts.login(&caller, login()).await.ok()).await.token;
        caller.bearer = Some(token);
        let session = node.authenticate(&caller).await.unwrap();
        Self { node, topics: Arc::clone(&bed.topics), caller, session, _bed: bed }
    }

    pub(super) async fn policy(&self, text: &str) -> Vec<String> {
        let request = ApplyPolicy { text: text.into(), why: None };
        let known = Precondition::Differs(Vec::new());
        let applied = self.topics.incidents.apply_escalation_policy(&self.caller, &self.session, request, known).await;
        applied.unwrap().warnings
    }

    /// Stores an alert about a user, and returns the incident that it joins.
    pub(super) async fn happens(&self, number: u8, user: &str, severity: Severity) -> IncidentId {
        let now_ms = self.node.now_ms();
        let entity = Entity { kind: EntityKind::User, name: user.into() };
        let event = EventSummary {
            id: EventId::from_bytes([number; 16]),
            time_ms: now_ms,
            class_uid: 3002,
            activity_id: 1,
            text: "login failed".into(),
            entities: [entity].into(),
        };
        let rule = RuleReference {
            id: format!("rule{number}").into(),
            title: format!("Rule {number}").into(),
            semantic_hash: SemanticHash::from_bytes([number; 32]),
            tags: Vec::new(),
        };
        let alert = Alert::new("platform".into(), rule, severity, BTreeMap::new(), vec![event]);
        let draft = AuditDraft::new(audit::Action::AlertRaised);
        self.node.keep_json(platform::ALERTS, alert.id.to_string(), Condition::BeAbsent, &alert, draft).await.unwrap();
        until("the alert is filed", async || {
            self.topics.incidents.cache.look(|engine| engine.incidents().home(alert.id)).await.unwrap()
        })
        .await
    }

    pub(super) async fn operation(&self, id: IncidentId, action: IncidentAction) -> IncidentView {
        self.try_act(id, action).await.unwrap()
    }

    pub(super) async fn try_act(&self, id: IncidentId, action: IncidentAction) -> api::ApiResult<IncidentView> {
        let id = id.to_string();
        self.topics.incidents.act_on_incident(&self.caller, &self.session, &id, action, Precondition::Unstated).await
    }

    /// Returns the texts of an incident's history entries of one kind.
    pub(super) async fn operations(&self, id: IncidentId, kind: &str) -> Vec<String> {
        let view = self.topics.incidents.incident(&self.caller, &self.session, &id.to_string()).await.unwrap();
        view.history.into_iter().filter(|note| note.act == kind).map(|note| note.text).collect()
    }

    /// Returns the number of pages with the given outcome.
    pub(super) fn pages(&self, what: &str) -> u64 {
        self.node.metrics.pages.with_label_values(&[what]).get()
    }
}

/// Repeats a check in virtual time until it returns a value.
pub(super) async fn until<T>(what: &str, mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    let end = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = ask().await {
            return found;
        }
        assert!(Instant::now() < end, "never: {what}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
