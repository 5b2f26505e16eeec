//! Tests for incidents, mutes, the escalation policy and tickets.

use crate::fixture::{Client, START_MS, TestResponse, wait_until};
use detection::{Alert, Entity, EntityKind, EventId, EventSummary, RuleReference, SemanticHash, Severity};
use machine::command::WriteCondition;
use machine::control::platform::ALERTS;
use machine::draft::AuditDraft;
use serde_json::{Value, json};

const TOMORROW_MS: u64 = START_MS + 86_400_000;

/// Stores an alert whose rule and user are named after this number. Returns the alert's id and the id of the incident
/// that it opens.
pub async fn raise_alert(client: &Client, number: u8, severity: Severity) -> (String, String) {
    raise_alert_in(client, "platform", number, severity).await
}

pub async fn raise_alert_in(client: &Client, tenant: &str, number: u8, severity: Severity) -> (String, String) {
    let event = EventSummary {
        id: EventId::from_bytes([number; 16]),
        time_ms: client.node.now_ms(),
        class_uid: 3002,
        activity_id: 1,
        text: "login failed".into(),
        entities: [Entity { kind: EntityKind::User, name: format!("user{number}").into() }].into(),
    };
    let id = format!("rule{number}").into();
    let semantic_hash = SemanticHash::from_bytes([number; 32]);
    let rule = RuleReference { id, title: "Failed login".into(), semantic_hash, tags: Vec::new() };
    let alert = Alert::new(tenant.into(), rule, severity, Default::default(), vec![event]);
    let id = alert.id.to_string();
    let draft = AuditDraft::new(audit::Action::AlertRaised);
    client.node.store_json(ALERTS, id.clone(), WriteCondition::Absent, &alert, draft).await.unwrap();
    let path = format!("/v1/alerts/{id}");
    (id, wait_until(async || client.get(&path).await.json()["incident"].as_str().map(str::to_owned)).await)
}

/// Starts a node with an incident, and returns its id.
async fn start_with_incident() -> (Client, String) {
    let client = Client::start("carol").await;
    let (_, incident) = raise_alert(&client, 1, Severity::High).await;
    (client, incident)
}

/// Returns carol's last entry in the history of an incident.
fn last_history_entry(incident: &TestResponse) -> Value {
    assert_eq!(incident.status, 200, "{}", incident.text());
    incident.json()["history"].as_array().unwrap().iter().rfind(|note| note["actor"] == "carol").unwrap().clone()
}

#[tokio::test(start_paused = true)]
async fn incident_can_be_acknowledged_assigned_and_closed() {
    let (client, id) = start_with_incident().await;
    let post = async |action: &str, body: Value| client.post(&format!("/v1/incidents/{id}/{action}"), body).await;
    assert_eq!(client.get("/v1/incidents?status=open&limit=5").await.json()["incidents"][0]["status"], "new");
    assert_eq!(last_history_entry(&post("acknowledge", json!({})).await)["act"], "acknowledged");
    assert_eq!(last_history_entry(&post("assign", json!({"assignee": "bob"})).await)["text"], "bob");
    assert_eq!(last_history_entry(&post("comments", json!({"text": "seen"})).await)["act"], "commented");
    assert_eq!(post("close", json!({"cause": "c"})).await.problem_type(), "invalid");
    assert_eq!(post("close", json!({"cause": "c", "actions": " "})).await.problem_type(), "invalid");
    let closed = post("close", json!({"cause": "c", "actions": "a"})).await;
    assert_eq!((&last_history_entry(&closed)["act"], &closed.json()["id"]), (&json!("closed"), &json!(id)));
    assert_eq!(client.get("/v1/incidents/a%20b").await.problem_type(), "not-found");
}

#[tokio::test(start_paused = true)]
async fn incident_list_applies_filters_and_returns_304_if_unchanged() {
    let (client, id) = start_with_incident().await;
    raise_alert(&client, 2, Severity::High).await;
    let query = "status=new,on_hold&severity=low&priority=low&assignee=&entity=user:user1&text=login&sort=risk&limit=1";
    let list = client.get(&format!("/v1/incidents?{query}")).await;
    assert_eq!(list.json()["total"], 1);
    let poll =
        client.send("GET", &format!("/v1/incidents?{query}"), &[("if-none-match", list.header("etag"))], "").await;
    assert_eq!((poll.status.as_u16(), poll.bytes.len()), (304, 0));
    for invalid_query in ["status=acknowledged", "status=new,", "severity=worst", "entity=ann", "sort=age", "mood=bad"]
    {
        assert_eq!(
            client.get(&format!("/v1/incidents?{invalid_query}")).await.problem_type(),
            "invalid",
            "{invalid_query}"
        );
    }
    let timeline = client.get(&format!("/v1/incidents/{id}/timeline")).await.json();
    assert!(timeline["moments"].as_array().unwrap().iter().any(|entry| entry["kind"] == "act"), "{timeline}");
}

#[tokio::test(start_paused = true)]
async fn incident_action_with_stale_etag_returns_412() {
    let (client, id) = start_with_incident().await;
    let act = async |action: &str, etag: &str, body: Value| {
        client.send_json("POST", &format!("/v1/incidents/{id}/{action}"), &[("if-match", etag)], body).await
    };
    let fetched = client.get(&format!("/v1/incidents/{id}")).await;
    let close = json!({"cause": "c", "actions": "a"});
    assert_eq!(act("assign", fetched.header("etag"), json!({"assignee": "bob"})).await.status, 200);
    for outdated in [fetched.header("etag"), "\"old\""] {
        assert_eq!(act("close", outdated, close.clone()).await.problem_type(), "precondition-failed");
    }
    assert_eq!(act("close", "*", close).await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn incident_actions_validate_their_bodies() {
    let (client, id) = start_with_incident().await;
    let post = async |action: &str, body: Value| client.post(&format!("/v1/incidents/{id}/{action}"), body).await;
    let (alert, second) = raise_alert(&client, 2, Severity::High).await;
    let (_, third) = raise_alert(&client, 3, Severity::High).await;
    let valid = [
        ("assign", json!({"assignee": "bob"}), "assigned"),
        ("unassign", json!({}), "unassigned"),
        ("suppress", json!({"until_ms": TOMORROW_MS, "why": "known"}), "suppressed"),
        ("unsuppress", json!({}), "unsuppressed"),
        ("status", json!({"status": "on_hold", "why": "waiting"}), "status_set"),
        ("severity", json!({"severity": null}), "severity_set"),
        ("priority", json!({"priority": "critical"}), "priority_set"),
        ("post-mortem", json!({"text": "a script"}), "post_mortem_written"),
        ("clocks", json!({"clock": "processor_notice", "subject": "acme", "limit_hours": 12}), "clock_started"),
        ("clocks", json!({"clock": "gdpr_authority", "subject": "CNIL"}), "clock_started"),
        ("clocks/met", json!({"clock": "gdpr_authority", "subject": "CNIL", "reference": "1"}), "clock_met"),
        ("clocks/stopped", json!({"clock": "processor_notice", "subject": "acme", "why": "no"}), "clock_stopped"),
        ("merge", json!({"incidents": [second, third]}), "merged"),
    ];
    for (action, body, act) in valid {
        assert_eq!(last_history_entry(&post(action, body).await)["act"], act);
    }
    let split = last_history_entry(&post("split", json!({"alerts": [alert], "why": "another"})).await);
    let undone = last_history_entry(&post("undo", json!({"change": split["id"], "why": "wrong"})).await);
    assert_eq!((&split["act"], &undone["act"]), (&json!("split"), &json!("undone")));
    let invalid = [
        ("status", json!({"status": "acknowledged"})),
        ("severity", json!({"severity": "worst"})),
        ("post-mortem", json!({"text": " "})),
        ("merge", json!({"incidents": []})),
        ("split", json!({"alerts": [alert], "why": ""})),
        ("undo", json!({"change": "c1"})),
        ("suppress", json!({"until_ms": TOMORROW_MS})),
        ("clocks", json!({"clock": "gdpr", "subject": "x"})),
        ("clocks/met", json!({"clock": "gdpr_authority", "subject": "CNIL"})),
    ];
    for (action, body) in invalid {
        assert_eq!(post(action, body).await.problem_type(), "invalid", "{action}");
    }
}

#[tokio::test(start_paused = true)]
async fn alert_mute_can_be_created_listed_and_deleted() {
    let client = Client::start("carol").await;
    let created = client.post("/v1/mutes", json!({"rule": "r0", "until_ms": TOMORROW_MS, "why": "test"})).await;
    assert_eq!(created.status, 201);
    assert_eq!(client.get("/v1/mutes").await.json()["mutes"], json!([created.json()]));
    let path = format!("/v1/mutes/{}", created.json()["id"].as_str().unwrap());
    assert_eq!(client.send("DELETE", &path, &[], "").await.status, 204);
    assert_eq!(client.get("/v1/mutes").await.json()["mutes"], json!([]));
}

const POLICY: &str = r#"version = 1
[[person]]
login = "ann"
email = "ann@example.org"
[[policy]]
name = "all"
severity_min = "high"
[[policy.step]]
notify = ["person:ann"]
acknowledge_within = "10m"
"#;

#[tokio::test(start_paused = true)]
async fn replacing_escalation_policy_requires_current_etag() {
    let client = Client::start("carol").await;
    let put = async |headers: &[(&str, &str)], body: Value| {
        client.send_json("PUT", "/v1/escalation/policy", headers, body).await
    };
    assert_eq!(put(&[], json!({"text": POLICY})).await.status, 200);
    let fetched = client.get("/v1/escalation/policy").await;
    assert_eq!((fetched.json()["revision"].clone(), fetched.header("etag")), (json!(1), "\"1\""));
    assert_eq!(put(&[], json!({"text": POLICY})).await.problem_type(), "precondition-required");
    assert_eq!(put(&[("if-match", "\"1\"")], json!({"text": POLICY})).await.json()["revision"], 2);
    assert_eq!(put(&[("if-match", "\"1\"")], json!({"text": "x"})).await.problem_type(), "precondition-failed");
    assert_eq!(put(&[], json!({"text": ""})).await.problem_type(), "invalid");
    assert_eq!(client.get("/v1/escalation/on-call?at_ms=5").await.json()["at_ms"], 5);
    assert_eq!(client.get("/v1/escalations").await.json()["escalations"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn ticket_can_be_opened_updated_and_listed() {
    let (client, incident) = start_with_incident().await;
    let opened = client.post("/v1/tickets", json!({"incident": incident, "queue": "jira"})).await;
    assert_eq!((opened.status.as_u16(), opened.json()["sync"].clone()), (201, json!("pending")));
    let path = format!("/v1/tickets/{}", opened.json()["id"].as_str().unwrap());
    assert_eq!(client.get(&path).await.header("etag"), "\"1\"");
    let open_tickets = async || client.get("/v1/tickets?state=open&queue=jira&limit=3").await.json()["tickets"].take();
    assert_eq!(open_tickets().await[0]["id"], opened.json()["id"]);
    let patch = async |body: Value| client.send_json("PATCH", &path, &[], body).await;
    assert_eq!(patch(json!({"fields": {"project": "SOC"}})).await.json()["fields"], json!({"project": "SOC"}));
    let done = patch(json!({"state": "done", "fields": {"project": null}})).await.json();
    assert_eq!((&done["state"], &done["fields"]), (&json!("done"), &json!({})));
    assert_eq!(patch(json!({})).await.problem_type(), "invalid");
    assert_eq!(patch(json!({"status": "done"})).await.problem_type(), "invalid");
    assert_eq!(open_tickets().await, json!([]));
}
