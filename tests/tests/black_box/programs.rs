//! Service accounts: applications that authenticate with secrets of their own.

use crate::bed::{Bed, holdfast, said};
use crate::people::{self, Tenant, record};
use reqwest::Method;
use serde_json::json;

#[tokio::test]
async fn a_service_works_with_a_secret_of_its_own() {
    let bed = Bed::start("eu", "1").await;
    let anyone = bed.client("eu-1");
    let admin = people::first(&bed, &anyone).await;
    let Tenant { admin: runs, agent } = Tenant::create(&admin, "acme").await;
    agent.put(&record("acme", "k"), json!({"fields": {"name": "Grace", "city": "Bern"}})).await.is(201);

    // As an administrator of the tenant, from the command line.
    let authority = bed.path("ca.pem");
    let token = runs.token.clone().unwrap();
    let programs = |arguments: &[&str]| {
        let remote = ["--api", anyone.base(), "--ca", &authority, "--token", &token];
        let output = holdfast(&[&["programs"], arguments, &remote].concat());
        assert!(output.status.success(), "{}", said(&output));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let create = ["create", "acme-billing", "--tenant", "acme", "--role", "agent", "--table", "contacts:name"];
    let first = programs(&create);
    assert!(first.starts_with("hfp_acme-billing_"), "{first}");
    assert!(programs(&["list"]).contains("agent(contacts:name)"));

    let service = anyone.with(&first);
    let seen = service.get(&record("acme", "k")).await.is(200).json();
    assert_eq!(seen["fields"], json!({"name": "Grace"}), "the other fields are hidden");
    service.patch(&record("acme", "k"), json!({"set": {"name": "Hopper"}})).await.is(200);
    service.patch(&record("acme", "k"), json!({"set": {"city": "Basel"}})).await.problem(422, "invalid");
    service.post("/v1/programs", json!({"name": "more", "grants": []})).await.problem(403, "forbidden");
    bed.client_from("eu-1", "127.0.0.2").with(&first).get(&record("acme", "k")).await.is(200);

    // The tables limit every role that takes them, and a refusal names the missing role.
    let create = "create acme-report --tenant acme --role auditor --role reader --table contacts";
    let reads = programs(&create.split(' ').collect::<Vec<_>>());
    assert!(programs(&["list"]).contains("auditor(contacts), reader(contacts)"));
    let write = anyone.with(&reads).patch(&record("acme", "k"), json!({"set": {"name": "Ada"}})).await;
    let detail = write.problem(403, "forbidden").json()["detail"].take();
    assert_eq!(detail, "'record.write' is not allowed: it needs the role `agent` for the table");
    programs(&["change", "acme-report", "--role", "agent", "--table", "acme/contacts:city"]);
    assert!(programs(&["list"]).contains("agent(contacts:city)"));
    let refused = service
        .ask(Method::DELETE, &record("acme", "k"))
        .header("if-match", "*")
        .send()
        .await
        .problem(403, "forbidden");
    assert!(refused.text.contains("the role `agent` for all fields of the table"), "{}", refused.text);

    // The account rotates its own secret, and the previous one stays valid for a while.
    let made = service.ask(Method::POST, "/v1/programs/acme-billing/secret").send().await.is(201).json();
    let second = anyone.with(made["secret"].as_str().unwrap());
    for secret in [&service, &second] {
        secret.get(&record("acme", "k")).await.is(200);
    }
    // There is no password, and no account of a person of this name.
    let guess = json!({"login": "acme-billing", "password": people::CHOSEN});
    anyone.post("/v1/sessions", guess).await.problem(401, "credentials-refused");
    let change = runs.ask(Method::PATCH, "/v1/users/acme-billing").json(&json!({"disabled": false}));
    assert!(change.send().await.status.is_client_error());

    programs(&["disable", "acme-billing"]);
    for secret in [&service, &second] {
        secret.get(&record("acme", "k")).await.problem(401, "session-revoked");
    }
    let other = json!({"name": "acme-x", "tenant": "acme", "grants": [{"role": "tenant-admin"}]});
    runs.post("/v1/programs", other).await.problem(422, "invalid");
    let whole = json!({"name": "acme-x", "tenant": "acme", "grants": [{"role": "reader"}]});
    runs.post("/v1/programs", whole).await.problem(422, "invalid");
}
