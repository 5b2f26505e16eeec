//! The cluster that the first release stored.

use super::{Age, clients, converge, enter, start, verify_audit_logs, visit_in_both};
use crate::bed::{Bed, holdfast, until};
use crate::client::Client;
use crate::encryption::{places, write_key};
use crate::people::{Codes, record};
use reqwest::Method;
use serde_json::{Value, json};
use std::path::Path;

/// A time shortly after it was written, at which it still remembers its idempotency key.
pub const SOON: &str = "2026-12-18 02:00:00 UTC";
const RECORDS: &str = "/v1/tenants/acme/tables/contacts/records?limit=100";

pub async fn opens_whole(age: Age) {
    let mut bed = start("259cb90", age).await;
    let file = |name: &str| std::fs::read_to_string(bed.path(name)).unwrap();
    let first: toml::Table = file("bootstrap.toml").parse().unwrap();
    let ada =
        enter(&bed, "ada", first["password"].as_str().unwrap(), &mut first["totp"].as_str().map(Codes::new)).await;
    let mut codes = file("tina").split_whitespace().last().map(Codes::new);
    let tina = enter(&bed, "tina", "Better-Horse-7-Battery", &mut codes).await;
    let ann = clients(&bed, &enter(&bed, "ann", "Better-Horse-8-Battery", &mut None).await);
    for region in clients(&bed, &tina) {
        let table = region.get("/v1/tenants/acme/tables/contacts").await.is(200).json();
        let fields = table["fields"].as_array().unwrap().iter().map(|field| json!([field["name"], field["merge"]]));
        let wanted = json!([["name", "lww"], ["city", "lww"], ["visits", "counter"], ["best", "max"]]);
        assert_eq!(fields.collect::<Value>(), wanted);
    }
    for region in &ann {
        has_all_records(region).await;
    }
    if age == Age::Fresh {
        let body = r#"{"fields":{"name":"Person 2","city":"Zürich","visits":2,"best":2}}"#;
        let again = ann[0].ask(Method::PUT, &record("acme", "e-2")).header("idempotency-key", "e2");
        let again = again.body("application/json", body).send().await;
        assert_eq!(again.header("idempotency-replayed"), "true", "{}", again.text);
    }
    verify_audit_logs(&bed, &ada);
    visit_in_both(&ann, "e-1").await;
    converge(&bed, &ada).await;
    crate::settings::import(&bed, &bed.client("eu-1").with(&ada)).await;
    becomes_encrypted(&mut bed, &ann[0]).await;
    bed.assert_no_panic();
}

async fn has_all_records(region: &Client) {
    let all = region.get(RECORDS).await.is(200).json();
    let keys: Vec<&str> = all["records"].as_array().unwrap().iter().map(|one| one["key"].as_str().unwrap()).collect();
    let mut wanted: Vec<String> = (1..20).map(|n| format!("e-{n}")).chain((1..=20).map(|n| format!("u-{n}"))).collect();
    wanted.sort();
    assert_eq!(keys, wanted);
    let plain = region.get(&record("acme", "e-2")).await.is(200).json();
    assert_eq!(plain["fields"], json!({"name": "Person 2", "city": "Zürich", "visits": 2, "best": 2}));
    let both = region.get(&record("acme", "e-1")).await.is(200).json();
    assert_eq!((&both["fields"]["visits"], &both["fields"]["city"]), (&json!(21), &json!("Boston")));
    region.get(&record("acme", "e-20")).await.problem(404, "not-found");
    let lost = region.get("/v1/tenants/acme/conflicts").await.is(200).json();
    assert!(lost["conflicts"].as_array().is_some_and(|lost| !lost.is_empty()), "{lost:#}");
}

/// Gives eu a root key, with which its data becomes encrypted while it serves.
async fn becomes_encrypted(bed: &mut Bed, eu: &Client) {
    let data = bed.path("nodes/eu-1/data");
    assert!(!places(Path::new(&data), "Boston").is_empty());
    assert!(bed.stop("eu-1").await.success());
    let config = bed.config("eu-1");
    let text = std::fs::read_to_string(&config).unwrap().replace("[keys]\n", "[keys]\nroot = \"root.key\"\n");
    std::fs::write(&config, text).unwrap();
    write_key(&bed.path("nodes/eu-1/root.key"), 'A');
    bed.restart("eu-1").await;
    until("all data is encrypted", async || {
        let status = holdfast(&["keys", "status", "--config", &config, "--json"]);
        let status: Value = serde_json::from_slice(&status.stdout).ok()?;
        (status["plain_bytes"] == 0 && status["encrypted_bytes"] != 0).then_some(())
    })
    .await;
    assert_eq!(eu.get(RECORDS).await.is(200).json()["records"].as_array().map(Vec::len), Some(39));
    assert!(bed.stop("eu-1").await.success());
    assert_eq!(places(Path::new(&data), "Boston"), [""; 0]);
}
