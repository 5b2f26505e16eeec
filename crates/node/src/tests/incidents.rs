//! Tests of incidents that are no longer in memory, and of commands that are refused.

use super::fixture::wait_for;
use super::soc::SocFixture;
use api::problem::Problem;
use api::types::Precondition;
use audit::AuditEvent;
use detection::engine::COVERAGE_DEGRADED;
use detection::{Alert, EventSummary, RuleReference, SemanticHash, Severity};
use incidents::CHANGE_SIZE_BYTES_MAX;
use machine::command::WriteCondition;
use machine::control::platform;
use machine::draft::AuditDraft;
use machine::keys;
use siem::incidents::Incidents;
use siem::incidents::cache::{StoredAlert, load_alerts};
use siem::types::{Assign, Close, IncidentAction, IncidentFilter, IncidentStatus, SetStatus};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

impl SocFixture {
    /// Returns the refused operations in the audit log, each with its reason.
    fn refusals(&self) -> Vec<(String, String)> {
        let state_store = self.node.home_group().machine.read_store();
        let leaves = state_store.scan(keys::AUDIT_LEAF, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
        let leaves = leaves.iter().map(|(_, leaf)| AuditEvent::decode(leaf).unwrap());
        leaves.filter_map(|leaf| Some((leaf.action.as_str().to_owned(), leaf.reason?))).collect()
    }
}

fn close_action() -> IncidentAction {
    IncidentAction::Close(Close { cause: Some("a drill".into()), actions: Some("none".into()), verdict: None })
}

#[tokio::test(start_paused = true)]
async fn incident_evicted_from_cache_can_be_reopened() {
    let fixture = SocFixture::start(Vec::new()).await;
    fixture.topics.incidents.cache.reset(1).await;
    let old = fixture.raise_alert(1, "mallory", Severity::High).await;
    fixture.apply_action(old, close_action()).await;
    fixture.raise_alert(2, "trudy", Severity::High).await;
    let is_cached = fixture.topics.incidents.cache.read(|cached| cached.get(old).is_some()).await.unwrap();
    assert!(!is_cached, "the closed incident is evicted");
    let closed = IncidentFilter { statuses: [IncidentStatus::Closed].into(), ..IncidentFilter::default() };
    assert_eq!(fixture.topics.incidents.list_incidents(&fixture.requester, &closed).await.unwrap().total, 1);
    let reopen = SetStatus { status: IncidentStatus::InProgress, why: Some("it was not over".into()) };
    let view = fixture.apply_action(old, IncidentAction::SetStatus(reopen)).await;
    assert_eq!((view.summary.status, view.history.len()), (IncidentStatus::InProgress, 3));
    let is_cached = fixture.topics.incidents.cache.read(|cached| cached.get(old).is_some()).await.unwrap();
    assert!(is_cached, "the reopened incident is cached again");
}

#[tokio::test(start_paused = true)]
async fn second_concurrent_incident_change_with_same_etag_is_rejected() {
    let fixture = SocFixture::start(Vec::new()).await;
    let id = fixture.raise_alert(1, "mallory", Severity::High).await.to_string();
    // Another node has a cache of its own.
    let rules = tokio::sync::watch::channel(Default::default()).1;
    let other = Incidents::new(Arc::clone(&fixture.node), rules, Arc::clone(&fixture.topics.search), Vec::new());
    let etag = other.get_incident(&fixture.requester, &id).await.unwrap().etag;
    let assign = async |incidents: &Incidents, assignee: &str| {
        let action = IncidentAction::Assign(Assign { assignee: assignee.into() });
        incidents.act_on_incident(&fixture.requester, &id, action, Precondition::Matches(vec![etag.clone()])).await
    };
    let results = tokio::join!(assign(&fixture.topics.incidents, "ann"), assign(&other, "bob"));
    let ((Ok(_), Err(refused)) | (Err(refused), Ok(_))) = results else { panic!("{results:?}") };
    assert!(matches!(refused, Problem::PreconditionFailed { .. }), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn refused_incident_actions_are_audited() {
    let fixture = SocFixture::start(Vec::new()).await;
    let id = fixture.raise_alert(1, "mallory", Severity::High).await;
    fixture.apply_action(id, IncidentAction::Assign(Assign { assignee: "ann".into() })).await;
    assert!(fixture.try_apply_action(id, IncidentAction::Assign(Assign { assignee: "ann".into() })).await.is_err());
    let empty_close = IncidentAction::Close(Close::default());
    assert!(fixture.try_apply_action(id, empty_close).await.is_err());
    let refusals = fixture.refusals();
    let reasons: Vec<&str> =
        refusals.iter().filter(|(action, _)| action == "incident.update").map(|(_, reason)| reason.as_str()).collect();
    assert_eq!(reasons.len(), 2, "{refusals:?}");
    assert_eq!(reasons[0], "nothing would change");
}

#[tokio::test(start_paused = true)]
async fn oversized_alert_raises_coverage_warning_without_blocking_incident_grouping() {
    let fixture = SocFixture::start(Vec::new()).await;
    let rule = RuleReference {
        id: "huge".into(),
        title: "Huge".into(),
        semantic_hash: SemanticHash::from_bytes([1; 32]),
        tags: Vec::new(),
    };
    let tenant = "x".repeat(CHANGE_SIZE_BYTES_MAX).into();
    let huge = Alert::new(tenant, rule, Severity::High, BTreeMap::new(), Vec::<EventSummary>::new());
    let draft = AuditDraft::new(audit::Action::AlertRaised);
    fixture.node.store_json(platform::ALERTS, huge.id.to_string(), WriteCondition::Absent, &huge, draft).await.unwrap();
    fixture.raise_alert(1, "mallory", Severity::High).await;
    let is_degraded = |stored: &StoredAlert| &*stored.alert.rule.id == COVERAGE_DEGRADED;
    wait_for("the alert", async || (load_alerts(&fixture.node, is_degraded).unwrap().len() == 1).then_some(())).await;
}
