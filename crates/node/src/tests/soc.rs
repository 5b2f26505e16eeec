//! A test environment: one node of one region in memory, with a logged-in analyst and sinks.

use super::fixture::{self, FixtureOptions, new_account, wait_for};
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

type DeliveryResult = Result<(), SinkError>;

type RespondFn = Box<dyn FnMut(&Notification) -> DeliveryResult + Send>;

/// A sink whose responses the test sets.
pub(super) struct ScriptedSink {
    name: &'static str,
    can_page: bool,
    respond: Mutex<RespondFn>,
    accepted: Mutex<Vec<Notification>>,
}

impl ScriptedSink {
    pub(super) fn new(
        name: &'static str,
        respond: impl FnMut(&Notification) -> DeliveryResult + Send + 'static,
    ) -> Arc<Self> {
        let respond: RespondFn = Box::new(respond);
        Arc::new(Self { name, can_page: true, respond: Mutex::new(respond), accepted: Mutex::default() })
    }
    /// Creates a sink that accepts every notification and reaches no person.
    pub(super) fn file() -> Arc<Self> {
        let respond: RespondFn = Box::new(|_| Ok(()));
        Arc::new(Self { name: "file", can_page: false, respond: Mutex::new(respond), accepted: Mutex::default() })
    }
    pub(super) fn respond_with(&self, respond: impl FnMut(&Notification) -> DeliveryResult + Send + 'static) {
        *self.respond.lock() = Box::new(respond);
    }
    /// Returns the accepted notifications about a topic.
    pub(super) fn accepted(&self, topic: Topic) -> Vec<Notification> {
        self.accepted.lock().iter().filter(|notification| notification.topic == topic).cloned().collect()
    }
    /// Returns the recipients of the accepted pages, in order.
    pub(super) fn paged_recipients(&self) -> Vec<String> {
        self.accepted(Topic::Page).into_iter().flat_map(|notification| notification.to).collect()
    }
}

#[async_trait]
impl Sink for ScriptedSink {
    fn name(&self) -> &str {
        self.name
    }
    fn accepts(&self, _: &Notification) -> bool {
        true
    }
    fn can_page(&self) -> bool {
        self.can_page
    }
    async fn deliver(&self, notifications: &[Notification]) -> (usize, DeliveryResult) {
        for (index, notification) in notifications.iter().enumerate() {
            if let Err(refused) = (self.respond.lock())(notification) {
                return (index, Err(refused));
            }
            self.accepted.lock().push(notification.clone());
        }
        (notifications.len(), Ok(()))
    }
}

/// A running node.
pub(super) struct SocFixture {
    pub(super) node: Arc<Node>,
    pub(super) topics: Arc<Topics>,
    pub(super) requester: Requester,
    _fixture: fixture::NodeFixture,
}

impl SocFixture {
    pub(super) async fn start(sinks: Vec<Arc<dyn Sink>>) -> Self {
        let first_account = Some(new_account("carol", TenantId::PLATFORM, &[Role::Soc, Role::Auditor]));
        let fixture =
            fixture::NodeFixture::with_options(FixtureOptions { sinks, first_account, ..FixtureOptions::default() })
                .await;
        let node = Arc::clone(&fixture.node);
        wait_for("the cluster is set up", async || {
            (!node.control().session_keys.is_empty() && node.home_group().group.is_leader()).then_some(())
        })
        .await;
        let requester = fixture.log_in("carol").await;
        Self { node, topics: Arc::clone(&fixture.topics), requester, _fixture: fixture }
    }

    pub(super) async fn apply_policy(&self, text: &str) -> Vec<String> {
        let request = ApplyPolicy { text: text.into(), why: None };
        let precondition = Precondition::Differs(Vec::new());
        let applied = self.topics.incidents.apply_escalation_policy(&self.requester, request, precondition).await;
        applied.unwrap().warnings
    }

    /// Stores an alert about a user, and returns the incident that it joins.
    pub(super) async fn raise_alert(&self, number: u8, user: &str, severity: Severity) -> IncidentId {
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
        wait_for("the alert is filed", async || {
            self.topics.incidents.cache.read(|engine| engine.incidents().incident_of_alert(alert.id)).await.unwrap()
        })
        .await
    }

    pub(super) async fn apply_action(&self, id: IncidentId, action: IncidentAction) -> IncidentView {
        self.try_apply_action(id, action).await.unwrap()
    }

    pub(super) async fn try_apply_action(
        &self,
        id: IncidentId,
        action: IncidentAction,
    ) -> api::ApiResult<IncidentView> {
        let id = id.to_string();
        self.topics.incidents.act_on_incident(&self.requester, &id, action, Precondition::Unstated).await
    }

    /// Returns the texts of an incident's history entries of one kind.
    pub(super) async fn history_texts(&self, id: IncidentId, kind: &str) -> Vec<String> {
        let view = self.topics.incidents.get_incident(&self.requester, &id.to_string()).await.unwrap();
        view.history.into_iter().filter(|entry| entry.act == kind).map(|entry| entry.text).collect()
    }

    /// Returns the number of pages with the given outcome.
    pub(super) fn page_count(&self, outcome: &str) -> u64 {
        self.node.metrics.pages.with_label_values(&[outcome]).get()
    }
}
