//! Tests for reviews of logs, for the tenant of an audit entry, and for the alerts that a tenant sees.

use crate::fixture::{Client, RECORD, wait_until};
use detection::{Alert, Entity, EntityKind, EventId, EventSummary, RuleReference, SemanticHash, Severity};
use identity::{Account, Grant, Login, Role};
use machine::command::WriteCondition;
use machine::control::ControlCommand;
use machine::control::platform::ALERTS;
use machine::draft::AuditDraft;
use model::{TenantId, UserId};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const FAILED_LOGINS: &str = "/v1/access/logs/failed-logins";

/// Creates an account with a role, and returns a client of it.
async fn create_user(client: &Client, login: &str, tenant: &str, role: Role) -> Client {
    let control = client.node.control();
    let account = Account {
        id: UserId::new(0),
        login: Login::parse(login).unwrap(),
        tenant: control.tenant(tenant).unwrap().id,
        grants: vec![Grant::unrestricted(role)],
        ..Account::clone(control.user("bob").unwrap())
    };
    let create = ControlCommand::CreateUser { account, draft: AuditDraft::new(audit::Action::UserCreate) };
    client.node.propose_control(&create).await.unwrap();
    client.as_user(login)
}

/// Starts a node with the second tenant `bolt`, and returns carol's client.
async fn start() -> Client {
    let carol = Client::start("carol").await;
    assert_eq!(carol.post("/v1/tenants", json!({"name": "bolt"})).await.status, 201);
    carol
}

/// Returns the resources of the entries that an auditor finds, in alphabetical order.
async fn audited_resources(auditor: &Client, query: &str) -> Vec<String> {
    let list = auditor.get(&format!("/v1/audit/entries?{query}")).await.json();
    let entries = list["entries"].as_array().unwrap().iter();
    let mut resources: Vec<String> = entries.map(|entry| entry["event"]["resource"].as_str().unwrap().into()).collect();
    resources.sort();
    resources
}

/// Stores an alert of the platform with one event of each of these tenants, and returns its id.
async fn raise_alert(client: &Client, tag: &str, tenants: &[&str], group: Option<(&str, &str)>) -> String {
    let event = |(number, tenant): (u8, &&str)| EventSummary {
        id: EventId::from_bytes([number; 16]),
        time_ms: client.node.now_ms(),
        class_uid: 6003,
        activity_id: 99,
        text: String::new(),
        entities: [Entity { kind: EntityKind::Tenant, name: (*tenant).into() }].into(),
    };
    let id = format!("{tag}-{}", tenants.join("-")).into();
    let semantic_hash = SemanticHash::from_bytes([1; 32]);
    let rule = RuleReference { id, title: "Emergency".into(), semantic_hash, tags: vec![tag.into()] };
    let key: BTreeMap<String, String> = group.into_iter().map(|(field, value)| (field.into(), value.into())).collect();
    let alert = Alert::new("platform".into(), rule, Severity::High, key, (0_u8..).zip(tenants).map(event));
    let id = alert.id.to_string();
    let draft = AuditDraft::new(audit::Action::AlertRaised);
    client.node.store_json(ALERTS, id.clone(), WriteCondition::Absent, &alert, draft).await.unwrap();
    id
}

async fn sign_review(auditor: &Client, review: &Value) -> crate::fixture::TestResponse {
    let decisions = vec![json!({"fine": true}); review["items"].as_array().unwrap().len()];
    let request = json!({"until_ms": review["until_ms"], "hash": review["hash"], "decisions": decisions});
    auditor.post(FAILED_LOGINS, request).await
}

#[tokio::test(start_paused = true)]
async fn large_log_review_can_be_signed_off_in_parts() {
    let carol = Client::start("carol").await;
    for number in 0..510 {
        let draft = AuditDraft { user: Some(format!("u{number}")), ..AuditDraft::new(audit::Action::LoginFailed) };
        carol.node.write_audit(TenantId::PLATFORM, draft).await.unwrap();
        tokio::time::advance(Duration::from_millis(2)).await;
    }
    let oversized =
        wait_until(async || Some(carol.get(FAILED_LOGINS).await.json()).filter(|oversized| oversized["others"] == 10))
            .await;
    assert_eq!(sign_review(&carol, &oversized).await.status, 422);
    let first = carol.get(&format!("{FAILED_LOGINS}?until_ms={}", oversized["signable_until_ms"])).await.json();
    assert_eq!((first["items"].as_array().unwrap().len(), &first["cut"]), (500, &json!(false)));
    assert_eq!(sign_review(&carol, &first).await.status, 200);
    let rest = carol.get(FAILED_LOGINS).await.json();
    assert_eq!((&rest["from_ms"], rest["items"].as_array().unwrap().len()), (&first["until_ms"], 10));
    assert_eq!(sign_review(&carol, &rest).await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn overdue_log_review_starts_where_previous_review_ended() {
    let carol = Client::start("carol").await;
    let last_ms = carol.node.now_ms() - 10 * 7 * 86_400_000;
    let last = carol.get(&format!("{FAILED_LOGINS}?until_ms={last_ms}")).await.json();
    assert_eq!(sign_review(&carol, &last).await.status, 200);
    assert_eq!(carol.get(FAILED_LOGINS).await.json()["from_ms"], last_ms);
}

#[tokio::test(start_paused = true)]
async fn tenant_audit_log_shows_reads_and_denials_of_platform_staff() {
    let carol = start().await;
    let otto = create_user(&carol, "otto", "acme", Role::Auditor).await;
    let sam = create_user(&carol, "sam", "platform", Role::Soc).await;
    for path in ["/v1/tenants/acme", "/v1/tenants/bolt", "/v1/tenants"] {
        assert_eq!(carol.get(path).await.status, 200, "{path}");
    }
    assert_eq!(audited_resources(&otto, "actor=carol&action=view").await, ["tenants/acme"]);

    assert_eq!(sam.get(RECORD).await.status, 404);
    assert_eq!(sam.send_json("PATCH", "/v1/users/bob", &[], json!({"disabled": true})).await.status, 403);
    let user = json!({"login": "eve", "person": "Eve", "tenant": "acme", "password": "x", "grants": []});
    assert_eq!(sam.post("/v1/users", user).await.status, 403);
    assert_eq!(audited_resources(&otto, "actor=sam&action=denied").await, ["tenants/acme", "users/bob", "users/eve"]);

    assert_eq!(carol.send_json("PATCH", "/v1/users/bob", &[], json!({"unlock": true})).await.status, 200);
    assert_eq!(audited_resources(&otto, "actor=carol&action=user.unlock").await, ["users/bob"]);
}

#[tokio::test(start_paused = true)]
async fn tenant_audit_log_omits_actions_of_other_tenants_users() {
    let carol = start().await;
    let otto = create_user(&carol, "otto", "acme", Role::Auditor).await;
    let tom = create_user(&carol, "tom", "bolt", Role::TenantAdmin).await;
    assert_eq!(tom.get(RECORD).await.status, 404);
    assert_eq!(tom.send_json("PATCH", "/v1/users/bob", &[], json!({"disabled": true})).await.status, 403);
    assert!(audited_resources(&otto, "actor=tom").await.is_empty());
    assert_eq!(audited_resources(&carol, "actor=tom&tenant=bolt").await, ["tenants/acme", "users/bob"]);
}

#[tokio::test(start_paused = true)]
async fn tenant_audit_log_shows_platform_staff_viewing_alerts_and_erasures() {
    let carol = start().await;
    let otto = create_user(&carol, "otto", "acme", Role::Auditor).await;
    let id = raise_alert(&carol, "other", &["acme", "bolt"], Some(("src_endpoint.ip", "192.0.2.9"))).await;
    let erased = carol.as_user("alice").post("/v1/tenants/acme/erasures", json!({"records": {"calls": ["k"]}})).await;
    assert_eq!(erased.status, 202, "{}", erased.text());
    for path in ["/v1/alerts", &format!("/v1/alerts/{id}"), "/v1/erasures"] {
        assert_eq!(carol.get(path).await.status, 200, "{path}");
    }
    let expected = ["tenants/acme/alerts", &format!("tenants/acme/alerts/{id}"), "tenants/acme/erasures"];
    assert_eq!(audited_resources(&otto, "actor=carol&action=view").await, expected);
}

#[tokio::test(start_paused = true)]
async fn tenant_analyst_sees_only_alerts_shared_with_own_tenant() {
    let carol = start().await;
    let sue = create_user(&carol, "sue", "acme", Role::Soc).await;
    let visible = [
        raise_alert(&carol, "holdfast.shared", &["acme"], None).await,
        raise_alert(&carol, "holdfast.shared", &["acme", "acme"], Some(("metadata.tenant_uid", "acme"))).await,
    ];
    let hidden = [
        raise_alert(&carol, "other", &["acme"], None).await,
        raise_alert(&carol, "holdfast.shared", &["bolt"], None).await,
        raise_alert(&carol, "holdfast.shared", &["acme", "bolt"], None).await,
        raise_alert(&carol, "holdfast.shared", &["acme"], Some(("src_endpoint.ip", "192.0.2.9"))).await,
    ];
    let list = sue.get("/v1/alerts?tenant=acme").await.json();
    assert_eq!(list["alerts"].as_array().unwrap().len(), visible.len(), "{list:#}");
    let list = carol.get("/v1/alerts?tenant=acme").await.json();
    assert_eq!(list["alerts"].as_array().unwrap().len(), visible.len(), "the platform finds the same: {list:#}");
    assert_eq!(sue.get("/v1/alerts?tenant=bolt").await.json()["alerts"], json!([]));
    for id in visible {
        let path = format!("/v1/alerts/{id}");
        wait_until(async || carol.get(&path).await.json()["incident"].is_string().then_some(())).await;
        let alert = sue.get(&path).await.json();
        assert_eq!((&alert["tenant"], &alert["incident"]), (&json!("acme"), &Value::Null), "{alert:#}");
    }
    assert_ne!(carol.get("/v1/incidents?tenant=acme").await.json()["incidents"], json!([]));
    assert_eq!(carol.get("/v1/incidents?tenant=core").await.json()["incidents"], json!([]));
    for id in hidden {
        assert_eq!(sue.get(&format!("/v1/alerts/{id}")).await.status, 404);
    }
}

#[tokio::test(start_paused = true)]
async fn audit_log_verification_is_forbidden_to_tenant_auditor() {
    let otto = create_user(&Client::start("carol").await, "otto", "acme", Role::Auditor).await;
    for path in ["/v1/audit/logs", "/v1/audit/verification"] {
        let refused = otto.get(path).await;
        assert_eq!(refused.problem_type(), "forbidden");
        assert!(refused.text().contains("entries of all tenants"), "{}", refused.text());
    }
}

#[tokio::test(start_paused = true)]
async fn first_log_review_after_upgrade_or_restore_overlaps_previous_review() {
    let carol = Client::start("carol").await;
    let sign = async || {
        tokio::time::sleep(Duration::from_secs(5)).await;
        let review = carol.get(FAILED_LOGINS).await.json();
        let request = json!({"until_ms": review["until_ms"], "hash": review["hash"], "decisions": []});
        assert_eq!(carol.post(FAILED_LOGINS, request).await.status, 200);
        review["overlaps"].clone()
    };
    assert_eq!(sign().await, false);
    let log = (model::TenantId::PLATFORM, identity::access::LogKind::FailedLogins, carol.node.region.id);
    // An earlier release has stored no marks, and a restored log has other hashes.
    let mut restored = (*carol.node.control().access.review_marks[&log]).clone();
    restored.values_mut().for_each(|mark| mark.root = [1; 32]);
    for marks in [BTreeMap::new(), restored] {
        let until_ms = carol.node.now_ms();
        let draft = AuditDraft::new(audit::Action::LogsReview);
        carol.node.propose_control(&ControlCommand::SignMarkedLog { log, until_ms, marks, draft }).await.unwrap();
        assert_eq!(sign().await, true);
        assert_eq!(sign().await, false);
    }
}

#[tokio::test(start_paused = true)]
async fn listing_disclosures_returns_503_during_disclosure_log_flush() {
    let carol = Client::start("carol").await;
    let flush_guard = carol.node.lock_ledger().await;
    assert_eq!(carol.get("/v1/deliveries").await.status, 503);
    drop(flush_guard);
    assert_eq!(carol.get("/v1/deliveries").await.status, 200);
}
