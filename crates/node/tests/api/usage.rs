//! Tests for the sizes of tenants and their slow requests.

use crate::fixture::{Client, RECORD, RECORDS};
use axum::body::Body;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn cluster_usage_report_is_operator_only_and_omits_record_keys() {
    let alice = Client::start("alice").await;
    alice.create_table("empty").await;
    let slow_body = Body::from_stream(futures::stream::once(async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        std::io::Result::Ok(r#"{"fields": {"a": 1}}"#)
    }));
    let slow =
        alice.send("PUT", &format!("{RECORDS}/hidden"), &[("content-type", "application/json")], slow_body).await;
    assert!(slow.status.is_success() && alice.put_record(RECORD, &[]).await.status.is_success());

    assert_eq!(alice.get("/v1/cluster/usage").await.status, 403);
    let usage = alice.as_user("carol").get("/v1/cluster/usage").await.json();
    assert_eq!(usage["slow"][0]["id"], slow.header("holdfast-request"), "{usage}");
    assert!(!usage.to_string().contains("hidden"));
    let tables = &usage["tenants"][0]["tables"];
    assert!(tables["calls"].as_u64() > Some(0) && tables["empty"] == 0, "{usage}");
    let entries = alice.as_user("carol").get("/v1/audit/entries?tenant=acme&action=view").await;
    assert!(entries.text().contains("tenants/acme/usage"));
}
