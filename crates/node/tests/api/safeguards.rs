//! The safeguards of a safe cluster: grants, budgets, agreed retention and the baseline.

use crate::fixture::{Client, RECORD, RECORDS};
use crate::globex::{GIVEN, Globex, accepted, assert_refused, new_program, new_user};
use crate::transfers::{CARD, export, instructed, put};
use controls::signed_report::sign;
use model::duration::DAY_MS;
use serde_json::Value::Null;
use serde_json::{Value, json};
use std::time::Duration;

pub async fn turn_on(client: &Client, safeguard: &str) {
    put(client, "platform", ("safeguard", safeguard), "").await;
}

async fn with_grants() -> Globex {
    let globex = Globex::strict().await;
    let mut policy = globex.policy().await;
    policy["groups"]["admins"] = json!({"owner": "olga", "roles": [{"role": "tenant-admin"}]});
    globex.with_approval("ada", "PUT /v1/access/concept", policy).await;
    turn_on(&globex.client, "grants").await;
    globex
}

#[tokio::test(start_paused = true)]
async fn an_administrator_s_role_ends_with_its_grant_and_only_the_last_one_is_recovered() {
    let globex = with_grants().await;
    let appoint = |by| globex.send(by, "POST /v1/users", new_user("nia", "globex", json!([{"role": "tenant-admin"}])));
    assert_refused(&appoint("ada").await, 403, "needs a grant");
    for login in ["ada", "hal"] {
        globex.grant(login, "admins").await;
    }
    assert_refused(&appoint("carol").await, 403, "only a tenant's first administrator");
    let recover = |login| globex.client.topics.accounts.recover_administrator(login, GIVEN.into());
    for login in ["ada", "hal"] {
        assert!(recover("ada").await.is_err());
        globex.ok(login, "GET /v1/access/people", Null).await;
        accepted(
            &globex
                .decide("olga", &globex.ok(login, "GET /v1/access/requests", Null).await["accesses"][0], "revoke")
                .await,
        );
        assert_eq!(globex.send(login, "GET /v1/access/people", Null).await.status, 403);
    }
    assert!(recover("sue").await.is_err());
    recover("ada").await.unwrap();
    assert!(globex.client.node.control().user("ada").unwrap().grants[0].role.is_administrator());
}

#[tokio::test(start_paused = true)]
async fn an_owner_requests_for_a_service_account_and_approves_nothing_of_it() {
    let globex = with_grants().await;
    let mut new = new_program("dialler", json!([{"role": "soc"}]));
    assert_refused(&globex.send("hal", "POST /v1/programs", new.clone()).await, 403, "--service-account dialler");
    new["grants"] = json!([]);
    let created = globex.with_approval("hal", "POST /v1/programs", new).await;
    let secret = created["secret"].as_str().unwrap();
    let until_ms = globex.client.node.now_ms() + DAY_MS;
    let request = |by, group| {
        let body =
            json!({"group": group, "purpose": "work", "why": "x", "until_ms": until_ms, "service_account": "dialler"});
        globex.send(by, "POST /v1/access/requests", body)
    };
    assert_refused(&request("ada", "calls").await, 422, "you own no");
    assert_refused(&request("hal", "admins").await, 422, "for people");
    let access = accepted(&request("hal", "calls").await);
    assert_eq!([&access["login"], &access["steps"][0]["by"]], ["dialler", "hal"]);
    for (by, act) in [("sue", "approve"), ("carl", "approve"), ("olga", "grant")] {
        assert_eq!(globex.read(secret, "calls").await, None);
        assert_refused(&globex.decide("hal", &access, act).await, 403, "your own request");
        accepted(&globex.decide(by, &access, act).await);
    }
    assert!(globex.read(secret, "calls").await.is_some());
    accepted(&globex.decide("hal", &access, "revoke").await);
    assert_eq!(globex.read(secret, "calls").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_person_has_one_account_and_an_auditor_a_critical_password_and_another_reviewer() {
    let globex = with_grants().await;
    globex.ok("ada", "POST /v1/users", new_user("nia", "globex", json!([]))).await;
    let mut twin = new_user("nia2", "globex", json!([]));
    twin["person"] = json!("NG, Nia");
    assert_refused(&globex.send("ada", "POST /v1/users", twin).await, 403, "has the account nia");
    for (login, days) in [("ivy", 90), ("carl", 90), ("mia", 180)] {
        let control = globex.client.node.control();
        let now_ms = globex.client.node.now_ms();
        let account = control.effective_account(control.user(login).unwrap().id, now_ms).unwrap();
        let password = control.user("nia").unwrap().password.clone();
        let end_ms =
            control.password_expires_ms(&identity::Account { password, ..identity::Account::clone(&account) }).unwrap();
        assert_eq!((end_ms - now_ms).div_ceil(DAY_MS), days, "{login}");
    }
    globex.ok("ivy", "GET /v1/audit/entries?action=record.put", Null).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let review = globex.ok("ivy", "GET /v1/access/logs/access-log", Null).await;
    let decisions = vec![json!({"fine": true}); review["items"].as_array().unwrap().len()];
    let signed = json!({"until_ms": review["until_ms"], "hash": review["hash"], "decisions": decisions});
    assert_refused(&globex.send("ivy", "POST /v1/access/logs/access-log", signed).await, 403, "your own accesses");
}

#[tokio::test(start_paused = true)]
async fn sessions_stay_ended_in_a_restored_tenant() {
    use machine::control::{ControlCommand, erasure::ErasureChange};
    let alice = Client::start("alice").await;
    let acme = alice.node.control().tenant("acme").unwrap().id;
    for change in [ErasureChange::Tenant(acme), ErasureChange::Undelete(acme)] {
        let draft = machine::draft::AuditDraft::new(audit::Action::TenantDelete);
        alice.node.propose_control(&ControlCommand::Erase { change, draft }).await.unwrap();
        assert_eq!(alice.get("/v1/me").await.status, 401);
    }
    accepted(&alice.of("alice").get("/v1/me").await);
}

#[tokio::test(start_paused = true)]
async fn lists_are_masked_and_a_spent_budget_leaves_only_exports_until_it_refills() {
    let alice = instructed().await;
    turn_on(&alice, "budgets").await;
    put(&alice, "acme", ("budget", "alice"), "records=3").await;
    let token = accepted(&alice.get(&format!("{RECORDS}?limit=1")).await)["next_page_token"].clone();
    let second = alice.get(&format!("{RECORDS}?limit=1&page_token={}", token.as_str().unwrap())).await;
    assert_eq!(accepted(&second)["records"][0]["fields"]["b"], "paid with [masked card]");
    assert!(alice.get(RECORD).await.text().contains(CARD));
    for path in [RECORD, RECORDS, &format!("{RECORDS}?prefix=k"), &format!("{RECORD}/versions")] {
        assert_refused(&alice.get(path).await, 403, "budget of 3 records");
    }
    let auditor = alice.add_user("ida", "acme", identity::Grant::unrestricted(identity::Role::Auditor)).await;
    put(&alice, "acme", ("application", "ida"), "purpose=work").await;
    put(&alice, "acme", ("budget", "ida"), "records=1").await;
    let log = auditor.get("/v1/audit/entries?action=record.put").await.text();
    assert!(log.contains("[masked card]") && log.contains("beyond your budget") && !log.contains(CARD), "{log}");
    let sql = alice.post("/v1/tenants/acme/sql", json!({"sql": "SELECT b FROM calls"})).await;
    assert_refused(&sql, 403, "budget of 3 records");
    accepted(&export(&alice, RECORDS, "bank").await);
    tokio::time::sleep(Duration::from_secs(200)).await;
    assert_eq!([alice.get(RECORD).await.status, alice.get(RECORD).await.status], [200, 403]);
}

#[tokio::test(start_paused = true)]
async fn the_agreement_purges_all_tables_but_the_kept_ones() {
    let alice = instructed().await;
    let agree = async |more: &str| {
        put(
            &alice,
            "acme",
            ("agreement", "dpa"),
            &format!("purposes=work categories=contact,payment regions=eu {more}"),
        )
        .await
    };
    agree("retention=1d kept_tables=calls").await;
    turn_on(&alice, "retention").await;
    tokio::time::advance(Duration::from_millis(2 * DAY_MS)).await;
    tokio::time::sleep(Duration::from_secs(1_200)).await;
    accepted(&alice.of("alice").get(RECORD).await);
    agree("retention=1d").await;
    tokio::time::sleep(Duration::from_secs(1_200)).await;
    assert_eq!(alice.of("alice").get(RECORD).await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn a_recording_still_plays_when_the_first_one_has_reached_the_agreed_age() {
    let alice = instructed().await;
    let bucket = "/v1/tenants/acme/buckets/sound";
    accepted(&alice.post("/v1/tenants/acme/buckets", json!({"name": "sound"})).await);
    put(&alice, "acme", ("categories", "sound"), "*=contact").await;
    turn_on(&alice, "retention").await;
    // The agreement says 30 days. The first upload makes the tenant's key.
    for name in ["first", "second"] {
        let recording = json!({"name": name, "content": "AAAA"});
        accepted(&alice.of("alice").post(&format!("{bucket}/recordings"), recording).await);
        tokio::time::advance(Duration::from_millis(20 * DAY_MS)).await;
        tokio::time::sleep(Duration::from_secs(1_200)).await;
    }
    let play = async |name| alice.of("alice").get(&format!("{bucket}/recording/content?name={name}")).await.status;
    assert_eq!([play("first").await, play("second").await], [404, 200]);
}

#[tokio::test(start_paused = true)]
async fn a_tenant_without_data_changes_no_measure() {
    let carol = Client::start("carol").await;
    accepted(&carol.send("POST", "/v1/controls/setup", &[], "").await);
    accepted(&carol.post("/v1/tenants", json!({"name": "third", "continuity_class": 3})).await);
    assert!(!carol.get("/v1/controls").await.text().contains("third:"));
    carol.add_user("tom", "third", identity::Grant::unrestricted(identity::Role::Agent)).await;
    assert!(carol.get("/v1/controls").await.text().contains("third:"));
}

#[tokio::test(start_paused = true)]
async fn a_release_needs_reports_that_a_tester_has_signed_for_its_program() {
    let carol = Client::start("carol").await;
    let [key, stranger] = [1, 2].map(|byte| keyring::SigningKey::from_seed(keyring::Secret::from_bytes([byte; 32])));
    let fields = json!({"fields": {"key": key.verifying_key().to_base64()}});
    accepted(&carol.json("PUT", "/v1/registers/tester/ci", &[], fields).await);
    turn_on(&carol, "baseline").await;
    let program = "ab".repeat(32);
    let tests = "test result: ok. 3 passed; 0 failed\n";
    let drill = sign(include_str!("../../../controls/tests/drills/region-kill.json"), "drill", &program, &key);
    let staging = sign(&tests.repeat(2), "staging", &program, &key);
    let good = sign(tests, "qa", &program, &key);
    for (qa, status, why) in [
        (tests.to_owned(), 422, "is not signed"),
        (good.replacen('3', "4", 1), 422, "was changed"),
        (format!("{good}{tests}"), 422, "damaged"),
        (staging.clone(), 422, "for the stage qa"),
        (sign(tests, "qa", &"cd".repeat(32), &key), 422, "another program"),
        (sign(tests, "qa", &program, &stranger), 422, "no registered tester"),
        (good.replace('\n', "\r\n"), 403, "nobody else may sign a release off"),
    ] {
        let release: Value =
            json!({"version": "1", "sha256": program, "qa": qa, "staging": staging, "drills": [drill]});
        assert_refused(&carol.post("/v1/releases", release).await, status, why);
    }
}
