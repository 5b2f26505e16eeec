//! Access requests on the command line: a joiner requests a group, three people decide, and a revocation ends her
//! sessions.

use crate::client::Client;
use crate::harness::{TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, TestTenant, record_path};
use serde_json::{Value, json};

const ACCESS_POLICY: &str = r#"
version = 0

[roles.clerk]
like = "agent"
actions = ["record.read", "record.write"]

[groups.support]
owner = "acme-olga"
roles = [{ role = "clerk", tables = ["contacts:name"] }]
purposes = ["support"]
emergency_hours = 1

[offices]
cto = [{ holder = "acme-carl" }]
"#;

#[tokio::test]
async fn access_request_is_granted_only_after_three_approvals() {
    let cluster = TestCluster::start("eu", "1").await;
    let anonymous = cluster.client("eu-1");
    let admin = people::login_first_admin(&cluster, &anonymous).await;
    let TestTenant { admin: tenant_admin, agent } = TestTenant::create(&admin, "acme").await;
    agent.put(&record_path("acme", "k"), json!({"fields": {"name": "Grace", "city": "Bern"}})).await.assert_status(201);
    let mut staff = Vec::new();
    for name in ["acme-carol", "acme-sue", "acme-carl", "acme-olga"] {
        staff.push(people::create_user(&tenant_admin, name, "acme", json!([])).await);
    }
    let [carol, sue, carl, olga] = &staff[..] else { panic!("four people") };

    let ca_path = cluster.path("ca.pem");
    let run = |client: &Client, arguments: &[&str]| {
        let token = client.token.clone().unwrap();
        let remote = ["--api", anonymous.base_url(), "--ca", &ca_path, "--token", &token, "--json"];
        holdfast(&[&["access"], arguments, &remote].concat())
    };
    let run_ok = |client: &Client, arguments: &[&str]| -> Value {
        let output = run(client, arguments);
        assert!(output.status.success(), "{arguments:?}: {}", output_text(&output));
        serde_json::from_slice(&output.stdout).unwrap()
    };
    let run_refused = |client: &Client, arguments: &[&str], message: &str| {
        let output = run(client, arguments);
        assert!(
            !output.status.success() && output_text(&output).contains(message),
            "{arguments:?}: {}",
            output_text(&output)
        );
    };
    let file = cluster.path("concept.toml");
    std::fs::write(&file, ACCESS_POLICY).unwrap();
    assert_eq!(run_ok(&tenant_admin, &["concept", "--apply", &file])["version"], 1);
    run_refused(&tenant_admin, &["concept", "--apply", &file], "409");
    run_refused(carol, &["concept", "--apply", &file], "403");
    let attestation = "identity=passport, seen by Tina";
    run_ok(&tenant_admin, &["people", "acme-carol", "--superior", "acme-sue", "--attest", attestation]);

    carol.get(&record_path("acme", "k")).await.assert_problem(404, "not-found");
    let request = ["request", "support", "--purpose", "support", "--why", "I join the help desk"];
    run_refused(carol, &["request", "support", "--purpose", "fun", "--why", "x"], "purpose");
    let created = run_ok(carol, &[&request[..], &["--for", "7d"]].concat());
    let id = created["id"].to_string();
    let changed = run_ok(carol, &[&["change", &id], &request[1..]].concat());
    assert_eq!(changed["until_ms"], created["until_ms"], "a change without --for keeps the end");
    run_refused(carol, &["approve", &id], "you cannot approve your own");
    run_refused(carl, &["approve", &id], "the superior has to sign it first");
    assert_eq!(run_ok(sue, &["waiting"])["accesses"][0]["login"], "acme-carol");
    run_refused(sue, &["approve", &id, "--hash", &"0".repeat(64)], "read it again");
    let fetched = run_ok(sue, &["show", &id])["hash"].as_str().unwrap().to_owned();
    run_ok(sue, &["approve", &id, "--hash", &fetched, "--why", "she begins on Monday"]);
    run_ok(carl, &["approve", &id]);
    run_refused(sue, &["grant", &id], "the owner of the group");
    let granted = run_ok(olga, &["grant", &id]);
    assert_eq!(granted["stage"], "active");
    assert_eq!(run_ok(olga, &["all"])["accesses"][0]["login"], "acme-carol", "an owner lists her group's members");

    let fetched = carol.get(&record_path("acme", "k")).await.assert_status(200).json();
    assert_eq!(fetched["fields"], json!({"name": "Grace"}));
    carol.patch(&record_path("acme", "k"), json!({"set": {"name": "Hopper"}})).await.assert_status(200);
    run_ok(olga, &["revoke", &id, "--why", "she has left"]);
    carol.get("/v1/me").await.assert_problem(401, "session-revoked");
    let new_session = people::login(&anonymous, "acme-carol", people::CHOSEN_PASSWORD, None).await;
    new_session.get(&record_path("acme", "k")).await.assert_problem(404, "not-found");

    // In an emergency she gets the grant at once, and the group's owner reviews it afterwards.
    let emergency = run_ok(&new_session, &[&request[..], &["--emergency"]].concat());
    new_session.get(&record_path("acme", "k")).await.assert_status(200);
    let emergency = emergency["id"].to_string();
    run_refused(&new_session, &["review", "--keep", &emergency], "you cannot approve your own");
    assert_eq!(run_ok(olga, &["review"])["accesses"][0]["id"].to_string(), emergency);
    run_ok(olga, &["review", "--keep", &emergency]);

    // An auditor finds each step with the hash that it signed. His direct role needs the policy's attestation too.
    let auditor = people::create_user(&tenant_admin, "acme-otto", "acme", json!([{"role": "auditor"}])).await;
    auditor.get("/v1/audit/entries").await.assert_problem(403, "forbidden");
    run_ok(&tenant_admin, &["people", "acme-otto", "--attest", attestation]);
    let hash = format!("sha256:{}", granted["hash"].as_str().unwrap());
    for (action, count) in [("access.edit", 1), ("access.approve", 2), ("access.grant", 1), ("access.revoke", 1)] {
        let list = auditor.get(&format!("/v1/audit/entries?action={action}")).await.assert_status(200).json();
        let signed =
            list["entries"].as_array().unwrap().iter().filter(|entry| entry["event"]["fields"][0] == hash.as_str());
        assert_eq!(signed.count(), count, "{action}: {list:#}");
    }
    // The auditor also looks through the failed logins of the week.
    anonymous
        .post("/v1/sessions", json!({"login": "acme-sue", "password": "Wrong-Horse-7-Battery"}))
        .await
        .assert_status(401);
    let review = wait_until("the failed login is on the list", async || {
        let review = run_ok(&auditor, &["logs", "failed-logins"]);
        (review["items"][0]["user"] == "acme-sue").then_some(review)
    });
    let review = review.await;
    let review_id = format!("{}-{}", review["until_ms"], review["hash"].as_str().unwrap());
    run_refused(sue, &["logs", "failed-logins"], "403");
    run_ok(&auditor, &["logs", "failed-logins", "--sign", &review_id, "--open", "1=she was on holiday"]);
    run_refused(&auditor, &["logs", "failed-logins", "--sign", &review_id], "until_ms");

    let bob = people::create_user(&admin, "bolt-bob", "platform", json!([])).await;
    assert!(!run(&bob, &["show", &id]).status.success(), "another tenant's grant is not visible");
}
