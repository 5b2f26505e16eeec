//! Tests for the state of the measures: each kind of check can fail, and missing results do not count as passed.

use crate::fixture::{Client, START_MS};
use crate::globex::{Globex, expect_ok};
use controls::types::MeasureState;
use machine::command::WriteCondition;
use machine::control::platform::OBSERVATIONS;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use model::TenantId;
use model::duration::DAY_MS;
use model::register::{EntryContent, Evidence, RegisterChange};
use replica::observation::Observation;
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::time::Duration;
use transport::MemoryNetwork;

fn draft() -> AuditDraft {
    AuditDraft::new(audit::Action::ConfigUpdate)
}

async fn get_measure(client: &Client, id: &str) -> Value {
    expect_ok(&client.get(&format!("/v1/controls/{id}")).await)["measure"].clone()
}

async fn get_check(client: &Client, id: &str, name: &str) -> Value {
    let measure = get_measure(client, id).await;
    measure["checks"].as_array().unwrap().iter().find(|check| check["name"] == name).unwrap().clone()
}

/// Stores an observation as it is, also one of an earlier time.
async fn store_observation(client: &Client, name: &str, subject: &str, is_passed: bool, at_ms: u64) {
    let observation =
        Observation { name: name.into(), subject: subject.into(), is_passed, detail: "seen".into(), at_ms };
    let key = format!("{name}/{subject}");
    client.node.store_json(OBSERVATIONS, key, WriteCondition::Always, &observation, draft()).await.unwrap();
}

/// Changes the platform's register without anybody's approval.
async fn change_register(client: &Client, change: RegisterChange) {
    let command = ControlCommand::Register { tenant: TenantId::PLATFORM, changes: vec![change], draft: draft() };
    assert_eq!(client.node.propose_control(&command).await.unwrap(), ControlOutcome::Done);
}

fn entry(kind: &str, id: &str, (field, value): (&str, &str)) -> EntryContent {
    EntryContent {
        kind: kind.into(),
        id: id.into(),
        fields: [(field.into(), value.into())].into(),
        ..EntryContent::default()
    }
}

/// Advances the virtual time beyond the next assessment.
async fn next_assessment() {
    tokio::time::sleep(Duration::from_secs(62)).await;
}

async fn set_audit_retention(carol: &Client, days: u64) {
    expect_ok(&carol.send_json("PATCH", "/v1/retention", &[], json!({"logs": {"audit-log": days * 86_400}})).await);
}

#[tokio::test(start_paused = true)]
async fn new_cluster_satisfies_no_measure_that_needs_evidence() {
    let carol = Client::start("carol").await;
    let controls = expect_ok(&carol.get("/v1/controls").await);
    assert_eq!(
        (controls["measures"].as_array().unwrap().len(), &controls["sample"], &controls["tenant"]),
        (134, &json!(false), &Null)
    );
    for measure in controls["measures"].as_array().unwrap() {
        let mut checks = measure["checks"].as_array().unwrap().iter();
        let needs_evidence = checks.any(|check| check["kind"] == "probe" || check["kind"] == "attestation");
        assert!(!needs_evidence || measure["state"] != "satisfied", "{measure}");
        assert_eq!(measure["next"].is_null(), measure["state"] == "satisfied", "{measure}");
    }
    let details = expect_ok(&carol.get("/v1/controls/6.4").await);
    assert_eq!(details["probes"][0]["name"], "audit-log-access");
    assert!(details["probes"][0]["steps"].to_string().contains("/v1/audit/entries"), "{details}");
    assert_eq!(carol.get("/v1/controls/tom-99").await.status, 404);

    assert_eq!(get_check(&carol, "tom-6.2", "retention-periods").await["state"], "missing");
    let period = json!({"tables": [{"tenant": "acme", "table": "calls", "days": 30}]});
    expect_ok(&carol.send_json("PATCH", "/v1/retention", &[], period).await);
    assert_eq!(get_check(&carol, "tom-6.2", "retention-periods").await["state"], "passed");
    expect_ok(&carol.send("DELETE", "/v1/tenants/acme", &[], "").await);
    let without_tenants = get_check(&carol, "tom-6.2", "retention-periods").await;
    assert_eq!(
        (&without_tenants["state"], &without_tenants["detail"]),
        (&json!("missing"), &json!("no customer's tenant holds data yet"))
    );
}

// Invariant (access): No measure is satisfied without recent results.
#[tokio::test(start_paused = true)]
async fn measure_needs_recent_results_from_every_region() {
    let network = MemoryNetwork::new(7);
    let [alice, _us] = Client::start_regions(&network, ["eu", "us"]).await;
    for (id, name) in [("tom-6.3.3", "probe.unlogged-change"), ("tom-8.0.c", "replication")] {
        for (region, is_passed, at_ms, state) in [
            ("eu", true, START_MS, "no-evidence"),
            ("us", true, START_MS, "satisfied"),
            ("us", true, START_MS - DAY_MS, "no-evidence"),
            ("eu", false, START_MS, "failed"),
        ] {
            store_observation(&alice, name, region, is_passed, at_ms).await;
            assert_eq!(get_measure(&alice, id).await["state"], state, "{name} in {region}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn compliance_measure_uses_latest_evidence() {
    const NAME: &str = "process/subject=incident-management/review";
    let carol = Client::start("carol").await;
    let process =
        EntryContent { is_sample: true, ..entry("process", "night-watch", ("subject", "incident-management")) };
    change_register(&carol, RegisterChange::Put(process.clone())).await;
    for (days_ago, is_passed, state) in [(400, true, "missing"), (2, true, "passed"), (1, false, "failed")] {
        let topic = "review".to_owned();
        let dated_ms = START_MS - days_ago * DAY_MS;
        let evidence = Evidence { topic, is_passed, dated_ms, expires_ms: u64::MAX, ..Evidence::default() };
        change_register(&carol, RegisterChange::Attest(process.key(), evidence)).await;
        let result = get_check(&carol, "tom-10.2", NAME).await;
        assert_eq!(
            (&result["state"], &result["at_ms"], &result["sample"]),
            (&json!(state), &json!(dated_ms), &json!(true))
        );
    }
    expect_ok(&carol.post("/v1/tenants", json!({"name": "initech"})).await);
    let platform_view = carol.get("/v1/controls").await;
    let tenant_view = carol.as_user("alice").get("/v1/controls").await;
    assert_eq!((&tenant_view.json()["tenant"], &tenant_view.json()["sample"]), (&json!("acme"), &json!(true)));
    assert!(platform_view.text().contains("night-watch") && platform_view.text().contains("initech"));
    for name in ["night-watch", "initech", "carol"] {
        assert!(!tenant_view.text().contains(name), "{name}");
    }
    assert_eq!(get_check(&carol.as_user("alice"), "tom-10.2", NAME).await["state"], "failed");
    assert_eq!(carol.as_user("alice").get("/v1/controls?tenant=initech").await.status, 404);
    assert_eq!(carol.as_user("bob").get("/v1/controls").await.status, 403);
}

#[tokio::test(start_paused = true)]
async fn risk_exception_needs_approval_and_never_marks_measure_satisfied() {
    let globex = Globex::start().await;
    let carol = globex.client.as_user("carol");
    let until_ms = START_MS + 30 * DAY_MS;
    let unapproved = entry("exception", "tom-8.0.c", ("decision", "not-applicable"));
    change_register(&carol, RegisterChange::Put(EntryContent { expires_ms: Some(until_ms), ..unapproved })).await;
    let fields = json!({"decision": "risk-accepted", "reason": "One region is agreed"});
    let body = json!({"title": "One region", "fields": fields, "expires_ms": until_ms});
    globex.send_with_approval("ada", "PUT /v1/registers/exception/tom-8.0.c", body).await;
    let tenant_view = get_measure(&globex.client.as_user("ivy"), "tom-8.0.c").await;
    assert_eq!(tenant_view["state"], "risk-accepted");
    assert_eq!(
        tenant_view["exception"],
        json!({"reason": "One region is agreed", "author": "ada", "approver": "olga", "until_ms": until_ms})
    );
    for other in [carol, globex.client.as_user("alice")] {
        assert_eq!(get_measure(&other, "tom-8.0.c").await["state"], "failed");
    }
}

#[tokio::test(start_paused = true)]
async fn failing_measure_is_recorded_once_as_compliance_gap() {
    let carol = Client::start("carol").await;
    let break_count = async || {
        let list = expect_ok(&carol.get("/v1/audit/entries?action=control.break").await);
        list["entries"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|entry| entry["event"]["resource"] == "controls/tom-6.0.c")
            .count()
    };
    let acme = carol.node.control().tenant("acme").cloned().unwrap();
    let gaps = || {
        let all_gaps = carol.topics.assessor.gaps(Some(&*acme), START_MS..u64::MAX).unwrap();
        all_gaps.into_iter().filter(|gap| gap.id == "tom-6.0.c").collect::<Vec<_>>()
    };
    carol.node.propose_control(&ControlCommand::CreateProbeTenant { draft: draft() }).await.unwrap();
    next_assessment().await;
    assert!(carol.node.metrics.render().contains("holdfast_measures{state=\"failed\"}"));
    assert_eq!(break_count().await, 0);
    for days in [30, 30, 1_096] {
        set_audit_retention(&carol, days).await;
        next_assessment().await;
    }
    let all_gaps = gaps();
    let failed: Vec<_> = all_gaps.iter().filter(|gap| gap.state == MeasureState::Failed).collect();
    assert_eq!((failed.len(), break_count().await), (1, 1), "{all_gaps:?}");
    assert_eq!(failed[0].detail, "audit-retention: `audit-log` is kept for 30 days");
    assert!(failed[0].until_ms.is_some());
    let entries = expect_ok(&carol.get("/v1/audit/entries?action=control.break").await);
    assert_eq!(entries["entries"][0]["event"]["user"], "holdfast:controls", "without an actor it joins any incident");
    assert_eq!((all_gaps[0].from_ms, all_gaps[0].detail.as_str()), (START_MS, "nothing was assessed"));
}
