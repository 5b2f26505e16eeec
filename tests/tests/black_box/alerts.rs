//! Alerts as a tenant's own analysts see them.

use crate::harness::{TestCluster, wait_until};
use crate::people::{create_user, login_first_admin};
use serde_json::{Value, json};

const PACKS: &str = r#"
[[pack]]
name = "platform"
folders = ["platform"]

[[pack]]
name = "shared"
folders = ["shared"]
tenants = ["*"]
"#;

fn rule_yaml(name: &str) -> String {
    format!(
        "title: {name}\nname: {name}\nlevel: high\nlogsource: {{product: vault}}\n\
         detection: {{opened: {{kind: opened}}, condition: opened}}\n"
    )
}

fn opened_event(tenant: &str) -> String {
    json!({"product": "vault", "kind": "opened", "user": {"name": format!("{tenant}-ann")},
        "metadata": {"tenant_uid": tenant}})
    .to_string()
}

/// Returns the alerts that a session sees, as pairs of rule and tenant.
fn rules_and_tenants(list: &Value) -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let alerts = list["alerts"].as_array().into_iter().flatten();
    let mut pairs: Vec<_> = alerts.map(|alert| (text(&alert["rule"]), text(&alert["tenant"]))).collect();
    pairs.sort();
    pairs
}

#[tokio::test]
async fn analysts_see_only_their_tenants_alerts() {
    let folder = tempfile::tempdir().unwrap();
    for pack in ["platform", "shared"] {
        std::fs::create_dir(folder.path().join(pack)).unwrap();
        std::fs::write(folder.path().join(format!("{pack}/rules.yml")), rule_yaml(pack)).unwrap();
    }
    std::fs::write(folder.path().join("packs.toml"), PACKS).unwrap();
    let rules = folder.path().display().to_string();
    let cluster = TestCluster::start_with(&["--regions", "eu", "--nodes", "1", "--rules", &rules]).await;
    let admin = login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let mut analysts = Vec::new();
    for tenant in ["acme", "bolt"] {
        admin.post("/v1/tenants", json!({"name": tenant})).await.assert_status(201);
        let analyst = create_user(&admin, &format!("{tenant}-sam"), tenant, json!([{"role": "soc"}])).await;
        let request =
            analyst.request(reqwest::Method::POST, "/v1/events").body("application/x-ndjson", opened_event(tenant));
        request.send().await.assert_status(202);
        analysts.push((tenant, analyst));
    }
    let pair = |rule: &str, tenant: &str| (rule.to_owned(), tenant.to_owned());
    let alerts = wait_until("all alerts", async || {
        let list = admin.get("/v1/alerts").await.assert_status(200).json();
        let vault_alerts =
            rules_and_tenants(&list).into_iter().filter(|(rule, _)| rule == "platform" || rule == "shared");
        let vault_alerts: Vec<_> = vault_alerts.collect();
        (vault_alerts.len() >= 4).then_some((list, vault_alerts))
    });
    let (list, alerts) = alerts.await;
    let expected = vec![
        pair("platform", "platform"),
        pair("platform", "platform"),
        pair("shared", "acme"),
        pair("shared", "bolt"),
    ];
    assert_eq!(alerts, expected);
    for (tenant, analyst) in &analysts {
        assert_eq!(
            rules_and_tenants(&analyst.get("/v1/alerts").await.assert_status(200).json()),
            [pair("shared", tenant)]
        );
        assert_eq!(rules_and_tenants(&analyst.get("/v1/alerts?tenant=platform").await.assert_status(200).json()), []);
        for alert in list["alerts"].as_array().unwrap() {
            let response = analyst.get(&format!("/v1/alerts/{}", alert["id"].as_str().unwrap())).await;
            if alert["tenant"] == *tenant {
                assert_eq!(response.assert_status(200).json()["entities"][0], format!("user:{tenant}-ann"));
            } else {
                response.assert_problem(404, "not-found");
            }
        }
        let rules = analyst.get("/v1/detection/rules").await.assert_status(200).json();
        let ids: Vec<_> = rules["rules"].as_array().unwrap().iter().map(|rule| &rule["id"]).collect();
        assert_eq!(ids, ["shared"], "the platform's rules are hidden from tenants");
        analyst.get("/v1/detection").await.assert_problem(403, "forbidden");
        analyst.get("/v1/incidents").await.assert_problem(403, "forbidden");
    }
    cluster.assert_no_panic();
}
