//! Stored events: kept for each tenant, found by search and hunt, and invisible to other tenants.

use crate::client::{Client, TestResponse};
use crate::harness::{TestCluster, holdfast, output_text, rule_pack_path, wait_until};
use crate::people::{self, create_user};
use reqwest::Method;
use serde_json::{Value, json};

async fn send_event(client: &Client, event: Value) -> TestResponse {
    client.request(Method::POST, "/v1/events").body("application/x-ndjson", event.to_string()).send().await
}

/// Returns the rows of the first search that claims to be complete.
async fn search_rows(client: &Client, body: Value) -> Vec<Value> {
    let job = wait_until("a complete search", async || {
        let job = client.post("/v1/events/search", body.clone()).await.assert_status(200).json();
        (!job["notes"].to_string().contains("search again")).then_some(job)
    })
    .await;
    assert!(job["state"] == "done" && job["rows"][0].is_object(), "{job:#}");
    job["rows"].as_array().unwrap().clone()
}

#[tokio::test]
async fn event_search_is_isolated_by_tenant() {
    let cluster = TestCluster::start_with(&["--regions", "eu", "--nodes", "1", "--rules", &rule_pack_path()]).await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    for tenant in ["acme", "bolt"] {
        admin.post("/v1/tenants", json!({"name": tenant})).await.assert_status(201);
    }
    let soc = json!([{"role": "soc"}, {"role": "auditor"}]);
    let acme = create_user(&admin, "acme-sam", "acme", soc.clone()).await;
    let bolt = create_user(&admin, "bolt-sue", "bolt", soc).await;
    let reader = create_user(&admin, "acme-rob", "acme", json!([{"role": "reader"}])).await;
    // An event that names another tenant is refused.
    let spoofed = json!({"user": {"name": "Zoe"}, "message": "opened the vault", "metadata": {"tenant_uid": "bolt"}});
    send_event(&acme, spoofed).await.assert_problem(422, "invalid");
    send_event(&acme, json!({"user": {"name": "Zoe"}, "message": "opened the vault"})).await.assert_status(202);
    send_event(&bolt, json!({"user": {"name": "Zoe"}, "message": "closed the vault"})).await.assert_status(202);

    let result = search_rows(&acme, json!({"query": "user:zoe"})).await;
    assert_eq!((result.len(), &result[0]["message"]), (1, &json!("opened the vault")), "{result:#?}");
    let result = search_rows(&bolt, json!({"sql": "SELECT message, tenant FROM events WHERE user_name = 'zoe'"})).await;
    assert_eq!(result, [json!({"message": "closed the vault", "tenant": "bolt"})]);
    // The platform's SOC sees the events of both tenants, and each tenant's audit log shows it. The platform's
    // administrator does not see them.
    let pat = create_user(&admin, "pat", "platform", json!([{"role": "soc"}])).await;
    let all_tenants = json!({"query": "vault user:zoe", "tenant": "*"});
    admin.post("/v1/events/search", all_tenants.clone()).await.assert_problem(403, "forbidden");
    admin.post("/v1/events/search", json!({"query": "", "tenant": "acme"})).await.assert_problem(403, "forbidden");
    admin.post("/v1/events/hunt", json!({"tenant": "*"})).await.assert_problem(403, "forbidden");
    assert_eq!(search_rows(&pat, all_tenants).await.len(), 2);
    for analyst in [&acme, &bolt] {
        let list = analyst.get("/v1/audit/entries?action=events.search&limit=500").await.assert_status(200).json();
        let by_pat = list["entries"].as_array().unwrap().iter().filter(|entry| entry["event"]["user"] == "pat");
        let logged: Vec<&Value> = by_pat.map(|entry| &entry["detail"]["new"]).collect();
        assert!(
            !logged.is_empty() && logged.iter().all(|search| search["tenant"] == "*" && search["query"].is_null()),
            "{logged:?}"
        );
    }
    // In the audit log, the SOC sees only entries of its own tenant that name no record. The response's notes say what
    // is left out.
    let eve = create_user(&admin, "acme-eve", "acme", json!([{"role": "soc"}])).await;
    let count_audit_events = |condition: &str| json!({"sql": format!("SELECT count(*) AS n FROM events WHERE source = 'audit' {condition}")});
    for client in [&eve, &pat] {
        let logins = search_rows(client, count_audit_events("AND operation = 'login'")).await;
        assert!(logins[0]["n"].as_u64() > Some(0), "{logins:?}");
        assert_eq!(search_rows(client, count_audit_events("AND resource LIKE '%/records/%'")).await, [json!({"n": 0})]);
        let result =
            client.post("/v1/events/search", json!({"query": "user:nobody-at-all"})).await.assert_status(200).json();
        assert!(result["notes"][0].as_str().unwrap().contains("the role auditor"), "{result:#}");
    }
    let acme_query = json!({"tenant": "acme", "sql": "SELECT count(*) AS n FROM events WHERE source = 'audit'"});
    assert_eq!(search_rows(&pat, acme_query).await, [json!({"n": 0})]);
    // A tenant's events include its own audit log.
    let logins = search_rows(&acme, json!({"query": "operation:login user:acme-sam"})).await;
    assert!(logins.iter().all(|row| row["tenant"] == "acme"));

    acme.post("/v1/events/search", json!({"query": "", "tenant": "bolt"})).await.assert_problem(404, "not-found");
    acme.post("/v1/events/search", json!({"query": "", "tenant": "*"})).await.assert_problem(404, "not-found");
    acme.post("/v1/events/hunt", json!({"tenant": "bolt"})).await.assert_problem(404, "not-found");
    reader.post("/v1/events/search", json!({"query": ""})).await.assert_problem(403, "forbidden");
    reader.get("/v1/events/archive").await.assert_problem(403, "forbidden");
    for sql in ["DROP TABLE events", "SELECT * FROM information_schema.tables", "SELECT * FROM '/etc/passwd'"] {
        acme.post("/v1/events/search", json!({"sql": sql})).await.assert_problem(422, "invalid");
    }

    // Only the owner of a job can see or delete it.
    let job = acme.post("/v1/events/search", json!({"query": "user:zoe"})).await.assert_status(200).json();
    let path = format!("/v1/events/jobs/{}", job["id"].as_str().unwrap());
    assert_eq!(acme.get(&path).await.assert_status(200).json()["rows"].as_array().unwrap().len(), 1);
    bolt.get(&path).await.assert_problem(404, "not-found");
    bolt.request(Method::DELETE, &path).send().await.assert_problem(404, "not-found");
    acme.request(Method::DELETE, &path).send().await.assert_status(204);
    acme.get(&path).await.assert_problem(404, "not-found");

    // The audit log has every search. The searched tenant sees it too.
    let list = acme.get("/v1/audit/entries?action=events.search&limit=500").await.assert_status(200).json();
    let entries = list["entries"].as_array().unwrap();
    assert!(entries.iter().any(|entry| entry["detail"]["new"]["query"] == "user:zoe"), "{list:#}");
    assert!(entries.iter().all(|entry| entry["event"]["tenant"] == "acme"));
    cluster.assert_no_panic();
}

#[tokio::test]
async fn search_job_is_visible_only_to_owner_on_every_node() {
    let mut cluster = TestCluster::start("eu", "3").await;
    let platform_admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let mut analysts = Vec::new();
    for name in ["pat", "sam"] {
        analysts.push(create_user(&platform_admin, name, "platform", json!([{"role": "soc"}])).await);
    }
    let job = analysts[0].post("/v1/events/search", json!({"query": "user:pat"})).await.json();
    let path = format!("/v1/events/jobs/{}", job["id"].as_str().unwrap());
    let [owner, other] = [0, 1].map(|index| cluster.client("eu-3").with_token(analysts[index].token.as_ref().unwrap()));
    other.get(&path).await.assert_problem(404, "not-found");
    other.request(Method::DELETE, &path).send().await.assert_problem(404, "not-found");
    assert_eq!(owner.get(&path).await.assert_status(200).json()["question"], "user:pat");
    cluster.stop("eu-2").await;
    owner.request(Method::DELETE, &path).send().await.assert_status(204);
    let unknown = analysts[0].get(&path).await.assert_status(503).json();
    assert!(unknown["detail"].as_str().unwrap().contains("may have this job"), "{unknown:#}");
}

#[tokio::test]
async fn running_rules_on_archived_events_reproduces_live_alerts() {
    let mut cluster = TestCluster::start_with(&["--regions", "eu", "--nodes", "1", "--rules", &rule_pack_path()]).await;
    let anonymous = cluster.client("eu-1");
    let platform_admin = people::login_first_admin(&cluster, &anonymous).await;
    // The platform's administrator may not search what others did on it.
    let admin = create_user(&platform_admin, "pat", "platform", json!([{"role": "soc"}, {"role": "auditor"}])).await;
    for _ in 0..6 {
        let bad_login = json!({"login": "mallory", "password": "Not-The-Password-1"});
        anonymous.post("/v1/sessions", bad_login).await.assert_problem(401, "credentials-refused");
    }
    let is_brute_force =
        |alert: &&Value| alert["rule"] == "api_brute_force" || alert["rule"]["id"] == "api_brute_force";
    let live = wait_until("an alert", async || {
        let list = admin.get("/v1/alerts").await.assert_status(200).json();
        list["alerts"].as_array()?.iter().find(is_brute_force).cloned()
    })
    .await;
    let hunted = wait_until("a hunt finds the alert", async || {
        let job = admin.post("/v1/events/hunt", json!({"tenant": "*"})).await.assert_status(200).json();
        assert_eq!(job["state"], "done", "{job:#}");
        assert!(job["rows"][0].is_null() || job["rows_read"].as_u64() >= Some(6), "{job:#}");
        job["rows"].as_array()?.iter().find(is_brute_force).cloned()
    })
    .await;
    assert_eq!(hunted["id"], live["id"]);
    let custom_rule = "title: mine\nid: mine\nlogsource: {product: holdfast}\ndetection:\n  s: {api.operation: login.failed}\n  condition: s\n";
    // The burst is complete with the fifth login, and the sixth may reach the archive later.
    let job = wait_until("all logins in the archive", async || {
        let job =
            admin.post("/v1/events/hunt", json!({"tenant": "*", "rules": custom_rule})).await.assert_status(200).json();
        job["rows"].get(5).is_some().then_some(job)
    })
    .await;
    assert_eq!(job["rows"].as_array().unwrap().len(), 6, "{job:#}");
    admin.post("/v1/events/hunt", json!({"rules": "title: broken\n"})).await.assert_problem(422, "invalid");

    // After a kill and a restart, no event is stored twice.
    let count = json!({"tenant": "*", "sql": "SELECT count(*) AS n FROM events WHERE operation = 'login.failed'"});
    let before = search_rows(&admin, count.clone()).await;
    cluster.kill("eu-1");
    cluster.restart("eu-1").await;
    wait_until("the event count is unchanged", async || {
        (search_rows(&admin, count.clone()).await == before).then_some(())
    })
    .await;
    let data = cluster.path("nodes/eu-1/data");
    let checked = holdfast(&["events", "check", &data]);
    assert!(checked.status.success(), "{}", output_text(&checked));
    cluster.assert_no_panic();
}
