//! The cluster that the first release stored.

use super::{
    ClusterAge, increment_in_both_regions, login_everywhere, region_clients, start_release, verify_audit_logs,
    wait_for_convergence,
};
use crate::client::Client;
use crate::encryption::{paths_containing, write_key};
use crate::harness::{TestCluster, holdfast, wait_until};
use crate::people::{TotpCodes, record_path};
use reqwest::Method;
use serde_json::{Value, json};
use std::path::Path;

/// A time shortly after it was written, at which it still remembers its idempotency key.
pub const FRESH_TIME: &str = "2026-12-18 02:00:00 UTC";
const RECORDS: &str = "/v1/tenants/acme/tables/contacts/records?limit=100";

pub async fn check_upgrade(age: ClusterAge) {
    let mut cluster = start_release("259cb90", age).await;
    let read_file = |name: &str| std::fs::read_to_string(cluster.path(name)).unwrap();
    let bootstrap: toml::Table = read_file("bootstrap.toml").parse().unwrap();
    let ada = login_everywhere(
        &cluster,
        "ada",
        bootstrap["password"].as_str().unwrap(),
        &mut bootstrap["totp"].as_str().map(TotpCodes::new),
    )
    .await;
    let mut codes = read_file("tina").split_whitespace().last().map(TotpCodes::new);
    let tina = login_everywhere(&cluster, "tina", "Better-Horse-7-Battery", &mut codes).await;
    let ann = region_clients(&cluster, &login_everywhere(&cluster, "ann", "Better-Horse-8-Battery", &mut None).await);
    for region in region_clients(&cluster, &tina) {
        let table = region.get("/v1/tenants/acme/tables/contacts").await.assert_status(200).json();
        let fields = table["fields"].as_array().unwrap().iter().map(|field| json!([field["name"], field["merge"]]));
        let expected = json!([["name", "lww"], ["city", "lww"], ["visits", "counter"], ["best", "max"]]);
        assert_eq!(fields.collect::<Value>(), expected);
    }
    for region in &ann {
        assert_all_records(region).await;
    }
    if age == ClusterAge::Fresh {
        let body = r#"{"fields":{"name":"Person 2","city":"Zürich","visits":2,"best":2}}"#;
        let retry = ann[0].request(Method::PUT, &record_path("acme", "e-2")).header("idempotency-key", "e2");
        let retry = retry.body("application/json", body).send().await;
        assert_eq!(retry.header("idempotency-replayed"), "true", "{}", retry.text);
    }
    verify_audit_logs(&cluster, &ada);
    increment_in_both_regions(&ann, "e-1").await;
    wait_for_convergence(&cluster, &ada).await;
    crate::settings::import_settings(&cluster, &cluster.client("eu-1").with_token(&ada)).await;
    check_enabling_encryption(&mut cluster, &ann[0]).await;
    cluster.assert_no_panic();
}

async fn assert_all_records(region: &Client) {
    let page = region.get(RECORDS).await.assert_status(200).json();
    let keys: Vec<&str> =
        page["records"].as_array().unwrap().iter().map(|item| item["key"].as_str().unwrap()).collect();
    let mut expected: Vec<String> =
        (1..20).map(|n| format!("e-{n}")).chain((1..=20).map(|n| format!("u-{n}"))).collect();
    expected.sort();
    assert_eq!(keys, expected);
    let unchanged = region.get(&record_path("acme", "e-2")).await.assert_status(200).json();
    assert_eq!(unchanged["fields"], json!({"name": "Person 2", "city": "Zürich", "visits": 2, "best": 2}));
    let merged = region.get(&record_path("acme", "e-1")).await.assert_status(200).json();
    assert_eq!((&merged["fields"]["visits"], &merged["fields"]["city"]), (&json!(21), &json!("Boston")));
    region.get(&record_path("acme", "e-20")).await.assert_problem(404, "not-found");
    let conflicts = region.get("/v1/tenants/acme/conflicts").await.assert_status(200).json();
    assert!(conflicts["conflicts"].as_array().is_some_and(|conflicts| !conflicts.is_empty()), "{conflicts:#}");
}

/// Gives eu a root key, with which its data becomes encrypted while it serves.
async fn check_enabling_encryption(cluster: &mut TestCluster, eu: &Client) {
    let data = cluster.path("nodes/eu-1/data");
    assert!(!paths_containing(Path::new(&data), "Boston").is_empty());
    assert!(cluster.stop("eu-1").await.success());
    let config = cluster.config_path("eu-1");
    let text = std::fs::read_to_string(&config).unwrap().replace("[keys]\n", "[keys]\nroot = \"root.key\"\n");
    std::fs::write(&config, text).unwrap();
    write_key(&cluster.path("nodes/eu-1/root.key"), 'A');
    cluster.restart("eu-1").await;
    wait_until("all data is encrypted", async || {
        let status = holdfast(&["keys", "status", "--config", &config, "--json"]);
        let status: Value = serde_json::from_slice(&status.stdout).ok()?;
        (status["plain_bytes"] == 0 && status["encrypted_bytes"] != 0).then_some(())
    })
    .await;
    assert_eq!(eu.get(RECORDS).await.assert_status(200).json()["records"].as_array().map(Vec::len), Some(39));
    assert!(cluster.stop("eu-1").await.success());
    assert_eq!(paths_containing(Path::new(&data), "Boston"), [""; 0]);
}
