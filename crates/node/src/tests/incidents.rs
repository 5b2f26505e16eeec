//! Tests of incidents that are no longer in memory, and of commands that are refused.

use super::fixture::until;
use super::soc::Fixture;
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

impl Fixture {
    /// Returns the refused operations in the audit log, each with its reason.
    fn refusals(&self) -> Vec<(String, String)> {
        let space = self.node.home_group().machine.read_store();
        let leaves = space.scan(keys::AUDIT_LEAF, Bound::Unbounded, Bound::Unbounded, false, usize::MAX).unwrap();
        let leaves = leaves.iter().map(|(_, leaf)| AuditEvent::decode(leaf).unwrap());
        leaves.filter_map(|leaf| Some((leaf.action.as_str().to_owned(), leaf.reason?))).collect()
    }
}

fn close() -> IncidentAction {
    IncidentAction::Close(Close { cause: Some("a drill".into()), actions: Some("none".into()), verdict: None })
}

#[tokio::test(start_paused = true)]
async fn an_incident_that_memory_has_forgotten_can_be_opened_again() {
    let fixture = Fixture::start(Vec::new()).await;
    fixture.topics.incidents.cache.reset(1).await;
    let old = fixture.happens(1, "mallory", Severity::High).await;
    fixture.operation(old, close()).await;
    fixture.happens(2, "trudy", Severity::High).await;
    let is_known = fixture.topics.incidents.cache.read(|desk| desk.get(old).is_some()).await.unwrap();
    assert!(!is_known, "the closed incident is evicted");
    let closed = IncidentFilter { statuses: [IncidentStatus::Closed].into(), ..IncidentFilter::default() };
    assert_eq!(fixture.topics.incidents.list_incidents(&fixture.who, &closed).await.unwrap().total, 1);
    let again = SetStatus { status: IncidentStatus::InProgress, why: Some("it was not over".into()) };
    let view = fixture.operation(old, IncidentAction::SetStatus(again)).await;
    assert_eq!((view.summary.status, view.history.len()), (IncidentStatus::InProgress, 3));
    let is_known = fixture.topics.incidents.cache.read(|desk| desk.get(old).is_some()).await.unwrap();
    assert!(is_known, "the reopened incident is cached again");
}

#[tokio::test(start_paused = true)]
async fn of_two_changes_with_one_version_the_log_takes_one() {
    let fixture = Fixture::start(Vec::new()).await;
    let id = fixture.happens(1, "mallory", Severity::High).await.to_string();
    // Another node has a cache of its own.
    let rules = tokio::sync::watch::channel(Default::default()).1;
    let other = Incidents::new(Arc::clone(&fixture.node), rules, Arc::clone(&fixture.topics.search), Vec::new());
    let etag = other.get_incident(&fixture.who, &id).await.unwrap().etag;
    let assign = async |incidents: &Incidents, assignee: &str| {
        let action = IncidentAction::Assign(Assign { assignee: assignee.into() });
        incidents.act_on_incident(&fixture.who, &id, action, Precondition::Matches(vec![etag.clone()])).await
    };
    let results = tokio::join!(assign(&fixture.topics.incidents, "ann"), assign(&other, "bob"));
    let ((Ok(_), Err(refused)) | (Err(refused), Ok(_))) = results else { panic!("{results:?}") };
    assert!(matches!(refused, Problem::PreconditionFailed { .. }), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn what_somebody_tried_in_vain_is_in_the_audit_log() {
    let fixture = Fixture::start(Vec::new()).await;
    let id = fixture.happens(1, "mallory", Severity::High).await;
    fixture.operation(id, IncidentAction::Assign(Assign { assignee: "ann".into() })).await;
    assert!(fixture.try_act(id, IncidentAction::Assign(Assign { assignee: "ann".into() })).await.is_err());
    let none = IncidentAction::Close(Close::default());
    assert!(fixture.try_act(id, none).await.is_err());
    let refusals = fixture.refusals();
    let of_acts: Vec<&str> =
        refusals.iter().filter(|(action, _)| action == "incident.update").map(|(_, why)| why.as_str()).collect();
    assert_eq!(of_acts.len(), 2, "{refusals:?}");
    assert_eq!(of_acts[0], "nothing would change");
}

#[tokio::test(start_paused = true)]
async fn an_alert_that_no_incident_can_hold_is_told_and_keeps_no_other_from_its_own() {
    let fixture = Fixture::start(Vec::new()).await;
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
    fixture.happens(1, "mallory", Severity::High).await;
    let told = |stored: &StoredAlert| &*stored.alert.rule.id == COVERAGE_DEGRADED;
    until("the alert", async || (load_alerts(&fixture.node, told).unwrap().len() == 1).then_some(())).await;
}
