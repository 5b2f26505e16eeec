//! A test environment: one node of one region in memory, with a logged-in analyst and sinks.

use super::fixture::{self, FixtureOptions, account, until};
use crate::Topics;
use api::types::{Precondition, Requester};
use async_trait::async_trait;
use detection::{Alert, Entity, EntityKind, EventId, EventSummary, IncidentId, RuleReference, SemanticHash, Severity};
use identity::Role;
use machine::command::WriteCondition;
use machine::control::platform;
use machine::draft::AuditDraft;
use model::TenantId;
use parking_lot::Mutex;
use pipeline::sink::{Notification, Sink, SinkError, Topic};
use replica::Node;
use siem::types::{ApplyPolicy, IncidentAction, IncidentView};
use std::collections::BTreeMap;
use std::sync::Arc;

type ApiResult = Result<(), SinkError>;

type Script = Box<dyn FnMut(&Notification) -> ApiResult + Send>;

/// A sink whose responses the test sets.
pub(super) struct Scripted {
    name: &'static str,
    calls: bool,
    answer: Mutex<Script>,
    taken: Mutex<Vec<Notification>>,
}

impl Scripted {
    pub(super) fn new(
        name: &'static str,
        answer: impl FnMut(&Notification) -> ApiResult + Send + 'static,
    ) -> Arc<Self> {
        let answer: Script = Box::new(answer);
        Arc::new(Self { name, calls: true, answer: Mutex::new(answer), taken: Mutex::default() })
    }
    /// Creates a sink that accepts every notification and reaches no person.
    pub(super) fn file() -> Arc<Self> {
        let answer: Script = Box::new(|_| Ok(()));
        Arc::new(Self { name: "file", calls: false, answer: Mutex::new(answer), taken: Mutex::default() })
    }
    pub(super) fn answers(&self, answer: impl FnMut(&Notification) -> ApiResult + Send + 'static) {
        *self.answer.lock() = Box::new(answer);
    }
    /// Returns the accepted notifications about a topic.
    pub(super) fn taken(&self, topic: Topic) -> Vec<Notification> {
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
    fn accepts(&self, _: &Notification) -> bool {
        true
    }
    fn can_page(&self) -> bool {
        self.calls
    }
    async fn deliver(&self, notices: &[Notification]) -> (usize, ApiResult) {
        for (index, notice) in notices.iter().enumerate() {
            if let Err(refused) = (self.answer.lock())(notice) {
                return (index, Err(refused));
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
    pub(super) who: Requester,
    _fixture: fixture::Fixture,
}

impl Fixture {
    pub(super) async fn start(sinks: Vec<Arc<dyn Sink>>) -> Self {
        let first = Some(account("carol", TenantId::PLATFORM, &[Role::Soc, Role::Auditor]));
        let fixture =
            fixture::Fixture::with_options(FixtureOptions { sinks, first, ..FixtureOptions::default() }).await;
        let node = Arc::clone(&fixture.node);
        until("the cluster is set up", async || {
            (!node.control().session_keys.is_empty() && node.home_group().group.is_leader()).then_some(())
        })
        .await;
        let who = fixture.log_in("carol").await;
        Self { node, topics: Arc::clone(&fixture.topics), who, _fixture: fixture }
    }

    pub(super) async fn policy(&self, text: &str) -> Vec<String> {
        let request = ApplyPolicy { text: text.into(), why: None };
        let known = Precondition::Differs(Vec::new());
        let applied = self.topics.incidents.apply_escalation_policy(&self.who, request, known).await;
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
        self.node
            .store_json(platform::ALERTS, alert.id.to_string(), WriteCondition::Absent, &alert, draft)
            .await
            .unwrap();
        until("the alert is filed", async || {
            self.topics.incidents.cache.read(|engine| engine.incidents().incident_of_alert(alert.id)).await.unwrap()
        })
        .await
    }

    pub(super) async fn operation(&self, id: IncidentId, action: IncidentAction) -> IncidentView {
        self.try_act(id, action).await.unwrap()
    }

    pub(super) async fn try_act(&self, id: IncidentId, action: IncidentAction) -> api::ApiResult<IncidentView> {
        let id = id.to_string();
        self.topics.incidents.act_on_incident(&self.who, &id, action, Precondition::Unstated).await
    }

    /// Returns the texts of an incident's history entries of one kind.
    pub(super) async fn operations(&self, id: IncidentId, kind: &str) -> Vec<String> {
        let view = self.topics.incidents.get_incident(&self.who, &id.to_string()).await.unwrap();
        view.history.into_iter().filter(|note| note.act == kind).map(|note| note.text).collect()
    }

    /// Returns the number of pages with the given outcome.
    pub(super) fn pages(&self, what: &str) -> u64 {
        self.node.metrics.pages.with_label_values(&[what]).get()
    }
}
