//! From events to an incident that users work on.

use crate::harness::{TestCluster, holdfast, output_text, rule_pack_path, wait_until};
use crate::incidents::SocLab;
use crate::people::{self, TestTenant, record_path};
use reqwest::Method;
use serde_json::{Value, json};

#[tokio::test]
async fn failed_logins_open_incident_that_analyst_closes() {
    let cluster = TestCluster::start_with(&["--regions", "eu", "--nodes", "1", "--rules", &rule_pack_path()]).await;
    let anonymous = cluster.client("eu-1");
    let admin = people::login_first_admin(&cluster, &anonymous).await;
    for _ in 0..6 {
        let bad_login = json!({"login": "mallory", "password": "Not-The-Password-1"});
        anonymous.post("/v1/sessions", bad_login).await.assert_problem(401, "credentials-refused");
    }
    let incident: Value = wait_until("an incident", async || {
        let list = admin.get("/v1/incidents").await.assert_status(200).json();
        list["incidents"].get(0).cloned()
    })
    .await;
    let id = incident["id"].as_str().unwrap();
    assert_eq!(incident["status"], "new");
    let alerts = admin.get("/v1/alerts").await.assert_status(200).json();
    let burst = |alert: &Value| alert["rule"] == "api_brute_force" && alert["incident"] == id;
    let burst = alerts["alerts"].as_array().unwrap().iter().find(|alert| burst(alert));
    let burst = burst.unwrap_or_else(|| panic!("{alerts:#}"));
    let details = admin.get(&format!("/v1/alerts/{}", burst["id"].as_str().unwrap())).await.assert_status(200).json();
    assert!(details["events"].as_array().is_some_and(|events| events.len() >= 5), "{details:#}");
    assert!(details["entities"].as_array().unwrap().contains(&json!("user:mallory")), "{details:#}");
    for (filter, expected) in [
        ("entity=user:Mallory&severity=medium&rule=api_brute_force", true),
        ("entity=user:somebody", false),
        ("from_ms=99999999999999", false),
        ("tenant=acme", false),
    ] {
        let result = admin.get(&format!("/v1/alerts?{filter}")).await.assert_status(200).json();
        let is_listed = result["alerts"].as_array().unwrap().iter().any(|alert| alert["id"] == burst["id"]);
        assert_eq!(is_listed, expected, "{filter}: {result:#}");
    }
    admin.get("/v1/alerts/0011").await.assert_problem(404, "not-found");
    let path = format!("/v1/incidents/{id}");
    let result = admin.get(&path).await.assert_status(200).json();
    assert!(result["events"].as_array().is_some_and(|events| !events.is_empty()), "{result:#}");

    admin.request(Method::POST, &format!("{path}/acknowledge")).send().await.assert_status(200);
    admin.post(&format!("{path}/assign"), json!({"assignee": cluster.first_admin.login})).await.assert_status(200);
    admin.post(&format!("{path}/comments"), json!({"text": "seen before"})).await.assert_status(200);
    admin.post(&format!("{path}/close"), json!({"cause": "a forgotten script"})).await.assert_problem(422, "invalid");
    let closed = admin
        .post(&format!("{path}/close"), json!({"cause": "a forgotten script", "actions": "stopped"}))
        .await
        .assert_status(200)
        .json();
    assert_eq!(closed["status"], "closed");
    let actions: Vec<&str> =
        closed["history"].as_array().unwrap().iter().filter_map(|note| note["act"].as_str()).collect();
    for action in ["acknowledged", "assigned", "commented", "closed"] {
        assert!(actions.contains(&action), "{action}: {actions:?}");
    }
    cluster.assert_no_panic();
}

#[tokio::test]
async fn repeated_reads_of_another_tenant_raise_alert() {
    let cluster = TestCluster::start_with(&["--regions", "eu", "--nodes", "1", "--rules", &rule_pack_path()]).await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    TestTenant::create(&admin, "acme").await;
    let bolt = TestTenant::create(&admin, "bolt").await;
    for number in 0..10 {
        bolt.agent.get(&record_path("acme", &format!("k{number}"))).await.assert_problem(404, "not-found");
    }
    wait_until("the alert", async || {
        let list = admin.get("/v1/alerts").await.assert_status(200).json();
        list["alerts"].as_array()?.iter().any(|alert| alert["rule"] == "cross_tenant_probe").then_some(())
    })
    .await;
    cluster.assert_no_panic();
}

#[tokio::test]
async fn event_batch_is_accepted_atomically() {
    let cluster = TestCluster::start_with(&["--regions", "eu", "--nodes", "1", "--rules", &rule_pack_path()]).await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let send =
        async |body: String| admin.request(Method::POST, "/v1/events").body("application/x-ndjson", body).send().await;
    let refused = send("{\"a\":1}\nnot json\n".into()).await.assert_problem(422, "invalid").json();
    assert_eq!(refused["violations"][0]["at"], "line 2");
    assert_eq!(send("{\"a\":1}\n{\"b\":2}\n".into()).await.json()["accepted"], 2);
}

#[tokio::test]
async fn every_node_reports_detection_status_and_rules() {
    let cluster = TestCluster::start_with(&["--regions", "eu", "--nodes", "3", "--rules", &rule_pack_path()]).await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let token = admin.token.clone().unwrap();
    for name in ["eu-1", "eu-2", "eu-3"] {
        let base = cluster.client(name).base_url().to_owned();
        let run_json = |subcommand: &str| {
            let output = holdfast(&[
                "detection",
                subcommand,
                "--api",
                &base,
                "--ca",
                &cluster.path("ca.pem"),
                "--token",
                &token,
                "--json",
            ]);
            assert!(output.status.success(), "{}", output_text(&output));
            serde_json::from_slice::<Value>(&output.stdout).unwrap()
        };
        // Every detection shard has a node.
        let status = wait_until("every shard", async || {
            let status = run_json("status");
            let is_healthy = |shard: &Value| shard["node"].is_string() && shard["report"]["has_same_rules"] == true;
            status["shards"].as_array().unwrap().iter().all(is_healthy).then_some(status)
        });
        let status = status.await;
        assert_eq!(status["node"], name);
        let list = run_json("rules");
        let list = list["rules"].as_array().unwrap();
        let totals = &status["rules"];
        let count = totals["rules"].as_u64().unwrap() + totals["correlations"].as_u64().unwrap();
        assert_eq!((list.len() as u64, list[0]["status"].as_str()), (count, Some("in charge")));
    }
    let views = admin.get("/v1/audit/entries?action=view").await.assert_status(200).json().to_string();
    assert!(views.contains("detection/rules"), "listing the rules is audited");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn promoted_detection_rule_raises_alerts_immediately() {
    let lab = SocLab::start("1").await;
    let rule = "title: The vault burns\nid: 5b0c8a4e-0d0b-4a86-9b38-0f6c1d1f2a01\nname: burns\nlevel: high\n\
                logsource: {product: laboratory}\ndetection: {selection: {kind: burns}, condition: selection}\n";
    lab.write_rules("burns.yml", rule);
    wait_until("the node has loaded the rule", async || {
        let (succeeded, text) = lab.run(&["detection", "charge", "burns", "--why", "it burns now"]);
        succeeded.then_some(text)
    })
    .await;
    let result = wait_until("the rule raises an alert", async || {
        lab.send_event("burns", "ann").await;
        let result = lab.soc.get("/v1/alerts?rule=burns").await.assert_status(200).json();
        result["alerts"].get(0).cloned()
    });
    assert_eq!(result.await["name"], "burns");
    let entries = lab.soc.get("/v1/audit/entries?action=rule.charge").await.assert_status(200).json();
    assert!(entries.to_string().contains("detection/rules/5b0c8a4e"), "{entries:#}");
    lab.cluster.assert_no_panic();
}

#[tokio::test]
async fn cross_region_correlation_raises_one_alert() {
    let cluster = TestCluster::start_with(&["--regions", "eu,us", "--nodes", "1", "--rules", &rule_pack_path()]).await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    for node in ["eu-1", "us-1"] {
        for _ in 0..4 {
            let bad_login = json!({"login": "mallory", "password": "Not-The-Password-1"});
            cluster.client(node).post("/v1/sessions", bad_login).await.assert_problem(401, "credentials-refused");
        }
    }
    let first_alert = |rule: &'static str| {
        let admin = &admin;
        async move || {
            let list = admin.get(&format!("/v1/alerts?rule={rule}")).await.assert_status(200).json();
            list["alerts"].get(0).cloned()
        }
    };
    let alert: Value = wait_until("the alert across regions", first_alert("api_account_tried_in_regions")).await;
    let details = admin.get(&format!("/v1/alerts/{}", alert["id"].as_str().unwrap())).await.assert_status(200).json();
    let entities = details["entities"].as_array().unwrap();
    for entity in ["user:mallory", "region:eu", "region:us"] {
        assert!(entities.contains(&json!(entity)), "{details:#}");
    }
    let all_alerts = admin.get("/v1/alerts?rule=api_account_tried_in_regions").await.assert_status(200).json();
    assert_eq!(all_alerts["alerts"].as_array().map(Vec::len), Some(1), "one alert, not one of each region");
    // Five from one address within five minutes would be a burst, but neither region saw five.
    let burst = admin.get("/v1/alerts?rule=api_brute_force").await.assert_status(200).json();
    assert_eq!(burst["alerts"].as_array().map(Vec::len), Some(0), "{burst:#}");
    cluster.assert_no_panic();
}
