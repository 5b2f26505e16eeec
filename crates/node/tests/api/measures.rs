//! Tests for the state of the measures: each kind of check can fail, and missing results do not count as passed.

use crate::fixture::{BEGIN_MS, Client};
use crate::globex::{Globex, accepted};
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

async fn measure(client: &Client, id: &str) -> Value {
    accepted(&client.get(&format!("/v1/controls/{id}")).await)["measure"].clone()
}

async fn check(client: &Client, id: &str, name: &str) -> Value {
    let measure = measure(client, id).await;
    measure["checks"].as_array().unwrap().iter().find(|check| check["name"] == name).unwrap().clone()
}

/// Stores an observation as it is, also one of an earlier time.
async fn observe(client: &Client, name: &str, subject: &str, is_passed: bool, at_ms: u64) {
    let found = Observation { name: name.into(), subject: subject.into(), is_passed, detail: "seen".into(), at_ms };
    let key = format!("{name}/{subject}");
    client.node.store_json(OBSERVATIONS, key, WriteCondition::Always, &found, draft()).await.unwrap();
}

/// Changes the platform's register without anybody's approval.
async fn register(client: &Client, change: RegisterChange) {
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

async fn keep_audit_log(carol: &Client, days: u64) {
    accepted(&carol.json("PATCH", "/v1/retention", &[], json!({"logs": {"audit-log": days * 86_400}})).await);
}

#[tokio::test(start_paused = true)]
async fn a_fresh_cluster_has_no_evidence_and_a_next_step_for_each_measure() {
    let carol = Client::start("carol").await;
    let all = accepted(&carol.get("/v1/controls").await);
    assert_eq!(
        (all["measures"].as_array().unwrap().len(), &all["sample"], &all["tenant"]),
        (134, &json!(false), &Null)
    );
    for measure in all["measures"].as_array().unwrap() {
        let mut checks = measure["checks"].as_array().unwrap().iter();
        let needs_evidence = checks.any(|check| check["kind"] == "probe" || check["kind"] == "attestation");
        assert!(!needs_evidence || measure["state"] != "satisfied", "{measure}");
        assert_eq!(measure["next"].is_null(), measure["state"] == "satisfied", "{measure}");
    }
    let explained = accepted(&carol.get("/v1/controls/6.4").await);
    assert_eq!(explained["probes"][0]["name"], "audit-log-access");
    assert!(explained["probes"][0]["steps"].to_string().contains("/v1/audit/entries"), "{explained}");
    assert_eq!(carol.get("/v1/controls/tom-99").await.status, 404);

    assert_eq!(check(&carol, "tom-6.2", "retention-periods").await["state"], "missing");
    let period = json!({"tables": [{"tenant": "acme", "table": "calls", "days": 30}]});
    accepted(&carol.json("PATCH", "/v1/retention", &[], period).await);
    assert_eq!(check(&carol, "tom-6.2", "retention-periods").await["state"], "passed");
    accepted(&carol.send("DELETE", "/v1/tenants/acme", &[], "").await);
    let without = check(&carol, "tom-6.2", "retention-periods").await;
    assert_eq!(
        (&without["state"], &without["detail"]),
        (&json!("missing"), &json!("no customer's tenant holds data yet"))
    );
}

// Invariant (access): No measure is satisfied without recent results.
#[tokio::test(start_paused = true)]
async fn a_measure_holds_only_while_each_region_has_recent_results() {
    let network = MemoryNetwork::new(7);
    let [alice, _us] = Client::start_regions(&network, ["eu", "us"]).await;
    for (id, name) in [("tom-6.3.3", "probe.unlogged-change"), ("tom-8.0.c", "replication")] {
        for (region, is_passed, at_ms, state) in [
            ("eu", true, BEGIN_MS, "no-evidence"),
            ("us", true, BEGIN_MS, "satisfied"),
            ("us", true, BEGIN_MS - DAY_MS, "no-evidence"),
            ("eu", false, BEGIN_MS, "failed"),
        ] {
            observe(&alice, name, region, is_passed, at_ms).await;
            assert_eq!(measure(&alice, id).await["state"], state, "{name} in {region}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn evidence_counts_by_its_date_and_tenants_see_no_names_of_the_provider() {
    const NAME: &str = "process/subject=incident-management/review";
    let carol = Client::start("carol").await;
    let process =
        EntryContent { is_sample: true, ..entry("process", "night-watch", ("subject", "incident-management")) };
    register(&carol, RegisterChange::Put(process.clone())).await;
    for (days_ago, is_passed, state) in [(400, true, "missing"), (2, true, "passed"), (1, false, "failed")] {
        let topic = "review".to_owned();
        let dated_ms = BEGIN_MS - days_ago * DAY_MS;
        let evidence = Evidence { topic, is_passed, dated_ms, expires_ms: u64::MAX, ..Evidence::default() };
        register(&carol, RegisterChange::Attest(process.key(), evidence)).await;
        let found = check(&carol, "tom-10.2", NAME).await;
        assert_eq!(
            (&found["state"], &found["at_ms"], &found["sample"]),
            (&json!(state), &json!(dated_ms), &json!(true))
        );
    }
    accepted(&carol.post("/v1/tenants", json!({"name": "initech"})).await);
    let whole = carol.get("/v1/controls").await;
    let own = carol.of("alice").get("/v1/controls").await;
    assert_eq!((&own.json()["tenant"], &own.json()["sample"]), (&json!("acme"), &json!(true)));
    assert!(whole.text().contains("night-watch") && whole.text().contains("initech"));
    for name in ["night-watch", "initech", "carol"] {
        assert!(!own.text().contains(name), "{name}");
    }
    assert_eq!(check(&carol.of("alice"), "tom-10.2", NAME).await["state"], "failed");
    assert_eq!(carol.of("alice").get("/v1/controls?tenant=initech").await.status, 404);
    assert_eq!(carol.of("bob").get("/v1/controls").await.status, 403);
}

#[tokio::test(start_paused = true)]
async fn an_exception_needs_an_approver_and_is_never_green() {
    let globex = Globex::start().await;
    let carol = globex.client.of("carol");
    let until_ms = BEGIN_MS + 30 * DAY_MS;
    let unapproved = entry("exception", "tom-8.0.c", ("decision", "not-applicable"));
    register(&carol, RegisterChange::Put(EntryContent { expires_ms: Some(until_ms), ..unapproved })).await;
    let fields = json!({"decision": "risk-accepted", "reason": "One region is agreed"});
    let body = json!({"title": "One region", "fields": fields, "expires_ms": until_ms});
    globex.with_approval("ada", "PUT /v1/registers/exception/tom-8.0.c", body).await;
    let own = measure(&globex.client.of("ivy"), "tom-8.0.c").await;
    assert_eq!(own["state"], "risk-accepted");
    assert_eq!(
        own["exception"],
        json!({"reason": "One region is agreed", "author": "ada", "approver": "olga", "until_ms": until_ms})
    );
    for other in [carol, globex.client.of("alice")] {
        assert_eq!(measure(&other, "tom-8.0.c").await["state"], "failed");
    }
}

#[tokio::test(start_paused = true)]
async fn a_break_is_audited_once_and_stays_as_a_gap() {
    let carol = Client::start("carol").await;
    let breaks = async || {
        let list = accepted(&carol.get("/v1/audit/entries?action=control.break").await);
        list["entries"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|one| one["event"]["resource"] == "controls/tom-6.0.c")
            .count()
    };
    let acme = carol.node.control().tenant("acme").cloned().unwrap();
    let gaps = || {
        let all = carol.topics.assessor.gaps(Some(&*acme), BEGIN_MS..u64::MAX).unwrap();
        all.into_iter().filter(|gap| gap.id == "tom-6.0.c").collect::<Vec<_>>()
    };
    carol.node.propose_control(&ControlCommand::CreateProbeTenant { draft: draft() }).await.unwrap();
    next_assessment().await;
    assert!(carol.node.metrics.render().contains("holdfast_measures{state=\"failed\"}"));
    assert_eq!(breaks().await, 0);
    for days in [30, 30, 1_096] {
        keep_audit_log(&carol, days).await;
        next_assessment().await;
    }
    let all = gaps();
    let failed: Vec<_> = all.iter().filter(|gap| gap.state == MeasureState::Failed).collect();
    assert_eq!((failed.len(), breaks().await), (1, 1), "{all:?}");
    assert_eq!(failed[0].detail, "audit-retention: `audit-log` is kept for 30 days");
    assert!(failed[0].until_ms.is_some());
    let entries = accepted(&carol.get("/v1/audit/entries?action=control.break").await);
    assert_eq!(entries["entries"][0]["event"]["user"], "holdfast:controls", "without an actor it joins any incident");
    assert_eq!((all[0].from_ms, all[0].detail.as_str()), (BEGIN_MS, "nothing was assessed"));
}
