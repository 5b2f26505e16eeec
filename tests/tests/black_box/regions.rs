//! Two regions that both accept writes: reading one's writes in the other region, conflicts, durability, logout.

use crate::client::Client;
use crate::harness::{TestCluster, wait_until};
use crate::people::{self, TestTenant, record_path};
use reqwest::Method;
use serde_json::{Value, json};

/// The platform's administrator, and one agent's session in each of the two regions.
struct RegionClients {
    admin: Client,
    eu: Client,
    us: Client,
}

async fn create_clients(cluster: &TestCluster) -> RegionClients {
    let admin = people::login_first_admin(cluster, &cluster.client("eu-1")).await;
    let eu = TestTenant::create(&admin, "acme").await.agent;
    let us = cluster.client("us-1").with_token(eu.token.as_deref().unwrap());
    wait_until("the tenant is known in us", async || {
        (us.get("/v1/tenants/acme/tables/contacts").await.status == 200).then_some(())
    })
    .await;
    RegionClients { admin, eu, us }
}

/// Waits until both regions have the same record, whose fields satisfy `predicate`, and returns it.
async fn wait_until_converged(clients: &RegionClients, key: &str, predicate: impl Fn(&Value) -> bool) -> Value {
    wait_until("the regions agree", async || {
        let eu = clients.eu.get(&record_path("acme", key)).await.assert_status(200).json();
        let us = clients.us.get(&record_path("acme", key)).await;
        let us: Value = (us.status == 200).then(|| us.json())?;
        (eu == us && predicate(&eu["fields"])).then_some(eu)
    })
    .await
}

#[tokio::test]
async fn concurrent_writes_in_two_regions_converge() {
    let cluster = TestCluster::start("eu,us", "1").await;
    let clients = create_clients(&cluster).await;

    // A session sees in one region everything that it has seen in the other.
    for round in 0..5 {
        let path = record_path("acme", &format!("seen-{round}"));
        let written = clients.eu.put(&path, json!({"fields": {"name": "a"}})).await.assert_status(201);
        let token = written.header("holdfast-session").to_owned();
        // A region that has not caught up yet returns 425, and never an older value.
        wait_until("us has the write of eu", async || {
            let read =
                clients.us.request(Method::GET, &format!("{path}?level=session")).header("holdfast-session", &token);
            let response = read.send().await;
            (response.status != 425).then(|| response.assert_status(200))
        })
        .await;
    }
    clients.us.get(&format!("{}?level=session", record_path("acme", "seen-0"))).await.assert_problem(422, "invalid");

    // If different fields are written concurrently, both writes survive. If the same field is, one wins and the other
    // is listed.
    let mut listed = Vec::new();
    for round in 0..20 {
        let key = format!("both-{round}");
        let path = record_path("acme", &key);
        clients.eu.put(&path, json!({"fields": {"name": "a", "city": "a", "visits": 0}})).await.assert_status(201);
        wait_until_converged(&clients, &key, |_| true).await;
        let eu_patch = json!({"set": {"name": "of eu"}, "increment": {"visits": 1}});
        let us_patch = json!({"set": {"city": "of us", "name": "of us"}, "increment": {"visits": 10}});
        let (first, second) = tokio::join!(clients.eu.patch(&path, eu_patch), clients.us.patch(&path, us_patch));
        first.assert_status(200);
        second.assert_status(200);
        let merged = wait_until_converged(&clients, &key, |fields| fields["visits"] == 11).await;
        assert_eq!(merged["fields"]["city"], "of us");
        let conflicts = clients.eu.get("/v1/tenants/acme/conflicts").await.assert_status(200).json();
        let is_name_conflict = |entry: &&Value| entry["key"] == key.as_str() && entry["field"] == "name";
        if let Some(conflict) = conflicts["conflicts"].as_array().unwrap().iter().find(is_name_conflict) {
            listed.push((merged["fields"]["name"].clone(), conflict.clone()));
            break;
        }
    }
    let (winner, conflict) = listed.first().expect("twenty writes at once are concurrent at least once");
    assert_eq!(&conflict["won"], winner, "{conflict:#}");
    let loser = if winner == "of eu" { "of us" } else { "of eu" };
    assert_eq!(conflict["lost"], loser);
    assert_ne!(conflict["won_region"], conflict["lost_region"]);

    // Equal version vectors have equal hashes, and both regions reach them.
    let us_admin = cluster.client("us-1").with_token(clients.admin.token.as_deref().unwrap());
    wait_until("the hashes are equal", async || {
        let partitions = async |client: &Client| {
            client.get("/v1/cluster/convergence").await.assert_status(200).json()["partitions"].clone()
        };
        (partitions(&clients.admin).await == partitions(&us_admin).await).then_some(())
    })
    .await;
    cluster.assert_no_panic();
}

#[tokio::test]
async fn write_waits_for_requested_remote_durability_and_reports_it() {
    let mut cluster = TestCluster::start("eu,us", "1").await;
    let clients = create_clients(&cluster).await;
    let put = async |key: &str| {
        let request =
            clients.eu.request(Method::PUT, &record_path("acme", key)).header("holdfast-durability", "remote:1");
        request.json(&json!({"fields": {"name": "a"}})).send().await
    };
    let durability = async |token: &str| {
        let request = clients.eu.request(Method::GET, "/v1/tenants/acme/durability").header("holdfast-session", token);
        request.send().await.assert_status(200).json()
    };
    let written = put("safe").await.assert_status(201);
    assert_eq!(written.json()["durable"], "as_asked");
    assert_eq!(durability(written.header("holdfast-session")).await, json!({"durable_in": ["us"], "pending_in": []}));
    // The record reached the other region before the response, so a loss of the first region would not lose it.
    clients.us.get(&format!("{}?level=local", record_path("acme", "safe"))).await.assert_status(200);
    let impossible =
        clients.eu.request(Method::PUT, &record_path("acme", "x")).header("holdfast-durability", "remote:2");
    impossible.json(&json!({"fields": {"name": "a"}})).send().await.assert_problem(422, "invalid");

    cluster.kill("us-1");
    let waiting = put("alone").await.assert_status(202);
    assert_eq!(waiting.json()["durable"], "locally");
    assert_eq!(waiting.header("location"), "/v1/tenants/acme/durability");
    let token = waiting.header("holdfast-session").to_owned();
    assert_eq!(durability(&token).await, json!({"durable_in": [], "pending_in": ["us"]}));
    // A transaction that writes nothing has nothing to wait for.
    let check = json!({"operations": [{"op": "check", "table": "contacts", "key": "alone", "if_match": "*"}]});
    let checked =
        clients.eu.request(Method::POST, "/v1/tenants/acme/transactions").header("holdfast-durability", "remote:1");
    assert_eq!(checked.json(&check).send().await.assert_status(200).json()["durable"], "as_asked");
    // Writing data needs no other region. Only the control plane needs a majority of all nodes.
    clients.eu.put(&record_path("acme", "more"), json!({"fields": {"name": "a"}})).await.assert_status(201);
    clients.eu.get(&record_path("acme", "more")).await.assert_status(200);

    cluster.restart("us-1").await;
    wait_until("the region has caught up", async || {
        (durability(&token).await["durable_in"] == json!(["us"])).then_some(())
    })
    .await;
    wait_until("the record is there", async || {
        (clients.us.get(&record_path("acme", "alone")).await.status == 200).then_some(())
    })
    .await;
    cluster.assert_no_panic();
}

#[tokio::test]
async fn login_and_logout_apply_in_every_region() {
    let cluster = TestCluster::start("eu,us", "1").await;
    let clients = create_clients(&cluster).await;
    clients.us.get("/v1/me").await.assert_status(200);
    clients.eu.request(Method::DELETE, "/v1/sessions/current").send().await.assert_status(204);
    clients.eu.get("/v1/me").await.assert_problem(401, "session-revoked");
    wait_until("us knows of the logout", async || {
        (clients.us.get("/v1/me").await.problem_type() == "session-revoked").then_some(())
    })
    .await;
}

#[tokio::test]
async fn tenant_data_stays_in_allowed_regions() {
    let cluster = TestCluster::start("eu,us", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    admin
        .post("/v1/tenants", json!({"name": "pinned", "allowed_regions": ["mars"]}))
        .await
        .assert_problem(422, "invalid");
    admin.post("/v1/tenants", json!({"name": "pinned", "allowed_regions": ["eu"]})).await.assert_status(201);
    let tenant_admin = people::create_user(&admin, "pinned-tina", "pinned", json!([{"role": "tenant-admin"}])).await;
    let table = json!({"name": "contacts", "fields": [{"name": "name", "kind": "text"}]});
    tenant_admin.post("/v1/tenants/pinned/tables", table).await.assert_status(201);
    let eu = people::create_user(&tenant_admin, "pinned-ann", "pinned", json!([{"role": "agent"}])).await;
    eu.put(&record_path("pinned", "k"), json!({"fields": {"name": "stays"}})).await.assert_status(201);
    let us = cluster.client("us-1").with_token(eu.token.as_deref().unwrap());
    wait_until("the tenant is known in us", async || (us.get("/v1/me").await.status == 200).then_some(())).await;
    let refused = wait_until("the refusal", async || {
        let response = us.get(&record_path("pinned", "k")).await;
        (response.status == 403).then_some(response)
    });
    let refused = refused.await.assert_problem(403, "forbidden");
    assert!(refused.text.contains("eu") && !refused.text.contains("stays"), "{}", refused.text);
    // The tenant's events stay in its regions too.
    let soc = people::create_user(&tenant_admin, "pinned-sam", "pinned", json!([{"role": "soc"}])).await;
    let send = |client: &Client| {
        let request = client.request(Method::POST, "/v1/events");
        request.body("application/x-ndjson", json!({"message": "stays"}).to_string()).send()
    };
    send(&soc).await.assert_status(202);
    let us_soc = cluster.client("us-1").with_token(soc.token.as_deref().unwrap());
    wait_until("the person is known in us", async || (us_soc.get("/v1/me").await.status == 200).then_some(())).await;
    let refused = send(&us_soc).await.assert_problem(403, "forbidden");
    assert!(refused.text.contains("use eu"), "{}", refused.text);
}
