//! The life cycle of an account, from joining to leaving, on the command line and in two regions.

use crate::client::Client;
use crate::harness::{TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, CHOSEN_PASSWORD, TestTenant, record_path};
use serde_json::{Value, json};

const ACCESS_POLICY: &str = r#"
needs = []
offices.cto = [{ holder = "acme-tina" }]
groups.support = { owner = "acme-ann", roles = [{ role = "reader", tables = ["contacts"] }], emergency_hours = 1 }
"#;
const REQUEST: &str = "access request support --purpose support --why joining";

// Invariant (sessions): A leaver is out in every region, and the login is never reused.
#[tokio::test]
async fn departed_user_loses_access_in_all_regions_with_audit_trail() {
    let cluster = TestCluster::start("eu,us", "1").await;
    let anonymous = cluster.client("eu-1");
    let admin = people::login_first_admin(&cluster, &anonymous).await;
    let TestTenant { admin: tina, agent: ann } = TestTenant::create(&admin, "acme").await;
    ann.put(&record_path("acme", "k"), json!({"fields": {"name": "Grace"}})).await.assert_status(201);
    let ca_path = cluster.path("ca.pem");
    let file = cluster.path("concept.toml");
    let run = |client: &Client, line: &str| {
        let mut arguments: Vec<&str> = line.split(' ').collect();
        arguments.extend(["--api", client.base_url(), "--ca", &ca_path, "--json"]);
        arguments.extend(client.token.iter().flat_map(|token| ["--token", token.as_str()]));
        holdfast(&arguments)
    };
    let run_ok = |client: &Client, line: &str| {
        let output = run(client, line);
        assert!(output.status.success(), "{line}: {}", output_text(&output));
        serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default()
    };
    let run_refused = |client: &Client, line: &str, message: &str| {
        let output = run(client, line);
        assert!(!output.status.success() && output_text(&output).contains(message), "{line}: {}", output_text(&output));
    };
    std::fs::write(&file, ACCESS_POLICY).unwrap();
    run_ok(&tina, &format!("access concept --apply {file}"));
    run_refused(&tina, "users create support --person Everybody", "names a function");
    let initial_password =
        run_ok(&tina, "users create acme-carol --person Carol")["password"].as_str().unwrap().to_owned();
    run_ok(&tina, "access people acme-carol --superior acme-ann");
    let change = format!("account password --login acme-carol --password {initial_password} --new");
    run_refused(&anonymous, &format!("{change} {initial_password}"), "422");
    run_ok(&anonymous, &format!("{change} {CHOSEN_PASSWORD}"));
    let login = format!("account login --login acme-carol --password {CHOSEN_PASSWORD}");
    let log_in = || anonymous.with_token(run_ok(&anonymous, &login)["token"].as_str().unwrap());
    wait_until("wrong passwords lock the account", async || {
        let response =
            anonymous.post("/v1/sessions", json!({"login": "acme-carol", "password": initial_password})).await;
        (response.status == 429).then_some(())
    })
    .await;
    run_ok(&tina, "users unlock acme-carol");

    let carol = log_in();
    assert_eq!(run_ok(&carol, &format!("{REQUEST} --draft"))["stage"], "draft");
    run_refused(&tina, "access show 1", "404");
    for (client, action) in
        [(&carol, "submit"), (&ann, "approve"), (&tina, "approve"), (&ann, "grant"), (&tina, "suspend")]
    {
        run_ok(client, &format!("access {action} 1"));
    }
    let export = "records export --table acme/contacts";
    run_refused(&log_in(), export, "table");
    run_refused(&log_in(), &format!("{REQUEST} --emergency"), "suspended");
    let hash = format!("sha256:{}", run_ok(&ann, "access resume 1")["hash"].as_str().unwrap());
    run_refused(&carol, export, "the session was revoked");
    let carol = log_in();
    let us_carol = cluster.client("us-1").with_token(carol.token.as_deref().unwrap());
    wait_until("she works in the other region", async || {
        output_text(&run(&us_carol, export)).contains("Grace").then_some(())
    })
    .await;

    run_ok(&tina, "users end acme-carol");
    run_refused(&carol, export, "the session was revoked");
    wait_until("us revokes her session", async || (us_carol.get("/v1/me").await.status == 401).then_some(())).await;
    run_refused(&us_carol.without_token(), &login, "401");
    assert_eq!(run_ok(&ann, "access show 1")["stage"], "revoked");
    run_refused(&tina, "users enable acme-carol", "permanently closed");
    run_refused(&tina, "users create acme-carol --person Another", "exists");

    let verified = run_ok(&admin, "audit verify --resource access/1");
    let events = verified["listed"].as_array().unwrap().iter().map(|entry| &entry["event"]);
    let signed: Vec<_> =
        events.filter(|event| event["fields"][0] == hash).filter_map(|event| event["action"].as_str()).collect();
    let actions = ["draft", "request", "approve", "approve", "grant", "suspend", "resume", "revoke"];
    assert_eq!(signed, actions.map(|action| format!("access.{action}")));
}

// Invariant (sessions): No password is sent without TLS.
#[test]
fn cli_login_refuses_unencrypted_http() {
    let cluster = TestCluster::init(&["--regions", "eu", "--nodes", "1"]);
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let api = format!("http://{}", listener.local_addr().unwrap());
    let ca_path = cluster.path("ca.pem");
    let output =
        holdfast(&["account", "login", "--api", &api, "--ca", &ca_path, "--login", "a", "--password", CHOSEN_PASSWORD]);
    assert!(!output.status.success() && output_text(&output).contains("https://"), "{}", output_text(&output));
    assert!(listener.accept().is_err(), "the command connected without TLS");
}
