//! Service accounts: applications that authenticate with secrets of their own.

use crate::harness::{TestCluster, holdfast, output_text};
use crate::people::{self, TestTenant, record_path};
use reqwest::Method;
use serde_json::json;

#[tokio::test]
async fn service_account_can_be_managed_from_command_line() {
    let cluster = TestCluster::start("eu", "1").await;
    let anonymous = cluster.client("eu-1");
    let admin = people::login_first_admin(&cluster, &anonymous).await;
    let TestTenant { admin: tenant_admin, agent } = TestTenant::create(&admin, "acme").await;
    agent.put(&record_path("acme", "k"), json!({"fields": {"name": "Grace", "city": "Bern"}})).await.assert_status(201);

    // As an administrator of the tenant, from the command line.
    let ca_path = cluster.path("ca.pem");
    let token = tenant_admin.token.clone().unwrap();
    let run = |arguments: &[&str]| {
        let connection = ["--api", anonymous.base_url(), "--ca", &ca_path, "--token", &token];
        let output = holdfast(&[&["programs"], arguments, &connection].concat());
        assert!(output.status.success(), "{}", output_text(&output));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let create = ["create", "acme-billing", "--tenant", "acme", "--role", "agent", "--table", "contacts:name"];
    let first_secret = run(&create);
    assert!(first_secret.starts_with("hfp_acme-billing_"), "{first_secret}");
    assert!(run(&["list"]).contains("agent(contacts:name)"));

    let service = anonymous.with_token(&first_secret);
    let visible = service.get(&record_path("acme", "k")).await.assert_status(200).json();
    assert_eq!(visible["fields"], json!({"name": "Grace"}), "the other fields are hidden");
    service.patch(&record_path("acme", "k"), json!({"set": {"name": "Hopper"}})).await.assert_status(200);
    service.patch(&record_path("acme", "k"), json!({"set": {"city": "Basel"}})).await.assert_problem(422, "invalid");
    service.post("/v1/programs", json!({"name": "more", "grants": []})).await.assert_problem(403, "forbidden");
    cluster
        .client_from("eu-1", "127.0.0.2")
        .with_token(&first_secret)
        .get(&record_path("acme", "k"))
        .await
        .assert_status(200);

    // The tables limit every role that takes them, and a refusal names the missing role.
    let create = "create acme-report --tenant acme --role auditor --role reader --table contacts";
    let reader_secret = run(&create.split(' ').collect::<Vec<_>>());
    assert!(run(&["list"]).contains("auditor(contacts), reader(contacts)"));
    let write =
        anonymous.with_token(&reader_secret).patch(&record_path("acme", "k"), json!({"set": {"name": "Ada"}})).await;
    let detail = write.assert_problem(403, "forbidden").json()["detail"].take();
    assert_eq!(detail, "'record.write' is not allowed: it needs the role `agent` for the table");
    run(&["change", "acme-report", "--role", "agent", "--table", "acme/contacts:city"]);
    assert!(run(&["list"]).contains("agent(contacts:city)"));
    let refused = service
        .request(Method::DELETE, &record_path("acme", "k"))
        .header("if-match", "*")
        .send()
        .await
        .assert_problem(403, "forbidden");
    assert!(refused.text.contains("the role `agent` for all fields of the table"), "{}", refused.text);

    // The account rotates its own secret, and the previous one stays valid for a while.
    let rotated =
        service.request(Method::POST, "/v1/programs/acme-billing/secret").send().await.assert_status(201).json();
    let second = anonymous.with_token(rotated["secret"].as_str().unwrap());
    for client in [&service, &second] {
        client.get(&record_path("acme", "k")).await.assert_status(200);
    }
    // There is no password, and no account of a person of this name.
    let guess = json!({"login": "acme-billing", "password": people::CHOSEN_PASSWORD});
    anonymous.post("/v1/sessions", guess).await.assert_problem(401, "credentials-refused");
    let change = tenant_admin.request(Method::PATCH, "/v1/users/acme-billing").json(&json!({"disabled": false}));
    assert!(change.send().await.status.is_client_error());

    run(&["disable", "acme-billing"]);
    for client in [&service, &second] {
        client.get(&record_path("acme", "k")).await.assert_problem(401, "session-revoked");
    }
    let admin_account = json!({"name": "acme-x", "tenant": "acme", "grants": [{"role": "tenant-admin"}]});
    tenant_admin.post("/v1/programs", admin_account).await.assert_problem(422, "invalid");
    let unscoped_account = json!({"name": "acme-x", "tenant": "acme", "grants": [{"role": "reader"}]});
    tenant_admin.post("/v1/programs", unscoped_account).await.assert_problem(422, "invalid");
}
