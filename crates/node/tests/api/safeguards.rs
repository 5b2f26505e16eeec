//! The safeguards of a safe cluster: grants, budgets, agreed retention and the baseline.

use crate::fixture::{Client, RECORD, RECORDS};
use crate::globex::{Globex, INITIAL_PASSWORD, assert_refused, expect_ok, new_service_account, new_user};
use crate::transfers::{CARD, export, put_attested_entry, start_with_recipients};
use controls::signed_report::sign;
use model::duration::DAY_MS;
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::time::Duration;

pub async fn enable_safeguard(client: &Client, safeguard: &str) {
    put_attested_entry(client, "platform", ("safeguard", safeguard), "").await;
}

async fn start_with_grants_safeguard() -> Globex {
    let globex = Globex::start_strict().await;
    let mut policy = globex.policy().await;
    policy["groups"]["admins"] = json!({"owner": "olga", "roles": [{"role": "tenant-admin"}]});
    globex.send_with_approval("ada", "PUT /v1/access/concept", policy).await;
    enable_safeguard(&globex.client, "grants").await;
    globex
}

#[tokio::test(start_paused = true)]
async fn revoking_admin_grant_removes_admin_rights() {
    let globex = start_with_grants_safeguard().await;
    let appoint =
        |actor| globex.send(actor, "POST /v1/users", new_user("nia", "globex", json!([{"role": "tenant-admin"}])));
    assert_refused(&appoint("ada").await, 403, "needs a grant");
    for login in ["ada", "hal"] {
        globex.grant(login, "admins").await;
    }
    assert_refused(&appoint("carol").await, 403, "only a tenant's first administrator");
    let recover = |login| globex.client.topics.accounts.recover_administrator(login, INITIAL_PASSWORD.into());
    for login in ["ada", "hal"] {
        assert!(recover("ada").await.is_err());
        globex.send_ok(login, "GET /v1/access/people", Null).await;
        expect_ok(
            &globex
                .decide("olga", &globex.send_ok(login, "GET /v1/access/requests", Null).await["accesses"][0], "revoke")
                .await,
        );
        assert_eq!(globex.send(login, "GET /v1/access/people", Null).await.status, 403);
    }
    assert!(recover("sue").await.is_err());
    recover("ada").await.unwrap();
    assert!(globex.client.node.control().user("ada").unwrap().grants[0].role.is_administrator());
}

#[tokio::test(start_paused = true)]
async fn owner_cannot_approve_access_for_own_service_account() {
    let globex = start_with_grants_safeguard().await;
    let mut account = new_service_account("dialler", json!([{"role": "soc"}]));
    assert_refused(&globex.send("hal", "POST /v1/programs", account.clone()).await, 403, "--service-account dialler");
    account["grants"] = json!([]);
    let created = globex.send_with_approval("hal", "POST /v1/programs", account).await;
    let secret = created["secret"].as_str().unwrap();
    let until_ms = globex.client.node.now_ms() + DAY_MS;
    let request = |actor, group| {
        let body =
            json!({"group": group, "purpose": "work", "why": "x", "until_ms": until_ms, "service_account": "dialler"});
        globex.send(actor, "POST /v1/access/requests", body)
    };
    assert_refused(&request("ada", "calls").await, 422, "you own no");
    assert_refused(&request("hal", "admins").await, 422, "for people");
    let grant = expect_ok(&request("hal", "calls").await);
    assert_eq!([&grant["login"], &grant["steps"][0]["by"]], ["dialler", "hal"]);
    for (actor, act) in [("sue", "approve"), ("carl", "approve"), ("olga", "grant")] {
        assert_eq!(globex.read_record(secret, "calls").await, None);
        assert_refused(&globex.decide("hal", &grant, act).await, 403, "your own request");
        expect_ok(&globex.decide(actor, &grant, act).await);
    }
    assert!(globex.read_record(secret, "calls").await.is_some());
    expect_ok(&globex.decide("hal", &grant, "revoke").await);
    assert_eq!(globex.read_record(secret, "calls").await, None);
}

#[tokio::test(start_paused = true)]
async fn stricter_account_rules_apply_when_roles_require_grants() {
    let globex = start_with_grants_safeguard().await;
    globex.send_ok("ada", "POST /v1/users", new_user("nia", "globex", json!([]))).await;
    let mut duplicate = new_user("nia2", "globex", json!([]));
    duplicate["person"] = json!("NG, Nia");
    assert_refused(&globex.send("ada", "POST /v1/users", duplicate).await, 403, "has the account nia");
    for (login, days) in [("ivy", 90), ("carl", 90), ("mia", 180)] {
        let control = globex.client.node.control();
        let now_ms = globex.client.node.now_ms();
        let account = control.effective_account(control.user(login).unwrap().id, now_ms).unwrap();
        let password = control.user("nia").unwrap().password.clone();
        let expires_ms =
            control.password_expires_ms(&identity::Account { password, ..identity::Account::clone(&account) }).unwrap();
        assert_eq!((expires_ms - now_ms).div_ceil(DAY_MS), days, "{login}");
    }
    globex.send_ok("ivy", "GET /v1/audit/entries?action=record.put", Null).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let review = globex.send_ok("ivy", "GET /v1/access/logs/access-log", Null).await;
    let decisions = vec![json!({"fine": true}); review["items"].as_array().unwrap().len()];
    let signed = json!({"until_ms": review["until_ms"], "hash": review["hash"], "decisions": decisions});
    assert_refused(&globex.send("ivy", "POST /v1/access/logs/access-log", signed).await, 403, "your own accesses");
}

#[tokio::test(start_paused = true)]
async fn sessions_stay_revoked_after_tenant_restore() {
    use machine::control::{ControlCommand, erasure::ErasureChange};
    let alice = Client::start("alice").await;
    let acme = alice.node.control().tenant("acme").unwrap().id;
    for change in [ErasureChange::Tenant(acme), ErasureChange::Undelete(acme)] {
        let draft = machine::draft::AuditDraft::new(audit::Action::TenantDelete);
        alice.node.propose_control(&ControlCommand::Erase { change, draft }).await.unwrap();
        assert_eq!(alice.get("/v1/me").await.status, 401);
    }
    expect_ok(&alice.as_user("alice").get("/v1/me").await);
}

#[tokio::test(start_paused = true)]
async fn reads_beyond_record_quota_of_account_are_refused() {
    let alice = start_with_recipients().await;
    enable_safeguard(&alice, "budgets").await;
    put_attested_entry(&alice, "acme", ("budget", "alice"), "records=3").await;
    let token = expect_ok(&alice.get(&format!("{RECORDS}?limit=1")).await)["next_page_token"].clone();
    let second = alice.get(&format!("{RECORDS}?limit=1&page_token={}", token.as_str().unwrap())).await;
    assert_eq!(expect_ok(&second)["records"][0]["fields"]["b"], "paid with [masked card]");
    assert!(alice.get(RECORD).await.text().contains(CARD));
    for path in [RECORD, RECORDS, &format!("{RECORDS}?prefix=k"), &format!("{RECORD}/versions")] {
        assert_refused(&alice.get(path).await, 403, "budget of 3 records");
    }
    let auditor = alice.add_user("ida", "acme", identity::Grant::unrestricted(identity::Role::Auditor)).await;
    put_attested_entry(&alice, "acme", ("application", "ida"), "purpose=work").await;
    put_attested_entry(&alice, "acme", ("budget", "ida"), "records=1").await;
    let log = auditor.get("/v1/audit/entries?action=record.put").await.text();
    assert!(log.contains("[masked card]") && log.contains("beyond your budget") && !log.contains(CARD), "{log}");
    let sql = alice.post("/v1/tenants/acme/sql", json!({"sql": "SELECT b FROM calls"})).await;
    assert_refused(&sql, 403, "budget of 3 records");
    expect_ok(&export(&alice, RECORDS, "bank").await);
    tokio::time::sleep(Duration::from_secs(200)).await;
    assert_eq!([alice.get(RECORD).await.status, alice.get(RECORD).await.status], [200, 403]);
}

#[tokio::test(start_paused = true)]
async fn records_expire_per_processing_agreement_unless_table_is_exempt() {
    let alice = start_with_recipients().await;
    let agree = async |extra_terms: &str| {
        put_attested_entry(
            &alice,
            "acme",
            ("agreement", "dpa"),
            &format!("purposes=work categories=contact,payment regions=eu {extra_terms}"),
        )
        .await
    };
    agree("retention=1d kept_tables=calls").await;
    enable_safeguard(&alice, "retention").await;
    tokio::time::advance(Duration::from_millis(2 * DAY_MS)).await;
    tokio::time::sleep(Duration::from_secs(1_200)).await;
    expect_ok(&alice.as_user("alice").get(RECORD).await);
    agree("retention=1d").await;
    tokio::time::sleep(Duration::from_secs(1_200)).await;
    assert_eq!(alice.as_user("alice").get(RECORD).await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn later_recording_stays_playable_after_first_recording_expires() {
    let alice = start_with_recipients().await;
    let bucket = "/v1/tenants/acme/buckets/sound";
    expect_ok(&alice.post("/v1/tenants/acme/buckets", json!({"name": "sound"})).await);
    put_attested_entry(&alice, "acme", ("categories", "sound"), "*=contact").await;
    enable_safeguard(&alice, "retention").await;
    // The agreement says 30 days. The first upload makes the tenant's key.
    for name in ["first", "second"] {
        let recording = json!({"name": name, "content": "AAAA"});
        expect_ok(&alice.as_user("alice").post(&format!("{bucket}/recordings"), recording).await);
        tokio::time::advance(Duration::from_millis(20 * DAY_MS)).await;
        tokio::time::sleep(Duration::from_secs(1_200)).await;
    }
    let play = async |name| alice.as_user("alice").get(&format!("{bucket}/recording/content?name={name}")).await.status;
    assert_eq!([play("first").await, play("second").await], [404, 200]);
}

#[tokio::test(start_paused = true)]
async fn empty_tenant_affects_no_compliance_measure() {
    let carol = Client::start("carol").await;
    expect_ok(&carol.send("POST", "/v1/controls/setup", &[], "").await);
    expect_ok(&carol.post("/v1/tenants", json!({"name": "third", "continuity_class": 3})).await);
    assert!(!carol.get("/v1/controls").await.text().contains("third:"));
    carol.add_user("tom", "third", identity::Grant::unrestricted(identity::Role::Agent)).await;
    assert!(carol.get("/v1/controls").await.text().contains("third:"));
}

#[tokio::test(start_paused = true)]
async fn release_requires_signed_test_reports_for_the_same_binary() {
    let carol = Client::start("carol").await;
    let [key, unknown_key] = [1, 2].map(|byte| keyring::SigningKey::from_seed(keyring::Secret::from_bytes([byte; 32])));
    let fields = json!({"fields": {"key": key.verifying_key().to_base64()}});
    expect_ok(&carol.send_json("PUT", "/v1/registers/tester/ci", &[], fields).await);
    enable_safeguard(&carol, "baseline").await;
    let binary_hash = "ab".repeat(32);
    let test_report = "test result: ok. 3 passed; 0 failed\n";
    let drill = sign(include_str!("../../../controls/tests/drills/region-kill.json"), "drill", &binary_hash, &key);
    let staging = sign(&test_report.repeat(2), "staging", &binary_hash, &key);
    let valid_qa = sign(test_report, "qa", &binary_hash, &key);
    for (qa, status, reason) in [
        (test_report.to_owned(), 422, "is not signed"),
        (valid_qa.replacen('3', "4", 1), 422, "was changed"),
        (format!("{valid_qa}{test_report}"), 422, "damaged"),
        (staging.clone(), 422, "for the stage qa"),
        (sign(test_report, "qa", &"cd".repeat(32), &key), 422, "another program"),
        (sign(test_report, "qa", &binary_hash, &unknown_key), 422, "no registered tester"),
        (valid_qa.replace('\n', "\r\n"), 403, "nobody else may sign a release off"),
    ] {
        let release: Value =
            json!({"version": "1", "sha256": binary_hash, "qa": qa, "staging": staging, "drills": [drill]});
        assert_refused(&carol.post("/v1/releases", release).await, status, reason);
    }
}
