//! Finishes the operations that the fourth release left open, and writes new data. Each step adds its effects to the
//! state that a restore must bring back.

use super::FourthReleaseState;
use crate::backups::{expect_success, run_as};
use crate::harness::{TestCluster, wait_until};
use crate::people::record_path;
use crate::released::expected::{
    StoredRead, StoredRecording, Tokens, download_recording, find_read, send_when_available, sha256,
};
use crate::released::{ClusterAge, increment_in_both_regions, node_client, region_clients};
use reqwest::Method;
use serde_json::{Value, json};

pub async fn apply_all(cluster: &TestCluster, expected: &mut FourthReleaseState, tokens: &Tokens) {
    apply_plan(cluster, expected, tokens).await;
    check_restricted_data(cluster, expected, tokens).await;
    restore_lost_tenant(cluster, expected, tokens).await;
    increment_in_both_regions(&region_clients(cluster, &tokens["ann"]), "c-open").await;
    let contacts = find_read(&mut expected.reads, "/v1/tenants/acme/tables/contacts/records?limit=500");
    let visited = contacts.answer["records"].as_array_mut().unwrap().iter_mut().find(|item| item["key"] == "c-open");
    let visited = visited.unwrap();
    visited["fields"]["visits"] = json!(7);
    *visited = json!({"key": "c-open", "fields": visited["fields"]});
}

/// Sends the same charge for three accounts, of which only `quiet` has learned that it is unusual.
pub async fn exceed_baseline(cluster: &TestCluster, tokens: &Tokens) {
    let sam = node_client(cluster, "eu-1").with_token(&tokens["sam"]);
    // A baseline is judged once a later event has moved the host's watermark.
    let charges = [(51, "steady"), (52, "newcomer"), (53, "quiet"), (59, "later")].map(|(minute, account)| {
        let time = format!("2027-01-04T15:{minute}:00Z");
        format!("{}\n", json!({"product": "billing", "host": "bill-2", "time": time, "account": account, "cost": 150}))
    });
    sam.request(Method::POST, "/v1/events")
        .body("application/x-ndjson", charges.concat())
        .send()
        .await
        .assert_status(202);
    let accounts = wait_until("the charge raises an alert", async || {
        let alerts = sam.get("/v1/alerts?rule=own_baseline").await.assert_status(200).json();
        let accounts = alerts["alerts"].as_array().unwrap().iter().map(|alert| alert["group"]["account"].clone());
        Some(accounts.collect::<Vec<Value>>()).filter(|accounts| accounts.len() > 1)
    });
    assert_eq!(accounts.await, ["quiet", "calm"]);
}

/// Approves the open plan of `strictco`, and applies its file again.
async fn apply_plan(cluster: &TestCluster, expected: &mut FourthReleaseState, tokens: &Tokens) {
    let [sue, stan] = ["sue", "stan"].map(|login| node_client(cluster, "eu-1").with_token(&tokens[login]));
    send_when_available(|| sue.request(Method::POST, "/v1/access/proposals/2").json(&json!({"approve": true})))
        .await
        .assert_status(200);
    let applied = expect_success(&run_as(cluster, &stan, &["apply", &cluster.path("strictco.toml"), "--yes"]));
    assert!(applied.contains("Made 2 of 2 changes"), "{applied}");
    let plan = &mut find_read(&mut expected.reads, "/v1/access/proposals").answer["proposals"][0];
    plan["stage"] = json!("done");
    plan["decided_by"] = json!("sue");
    plan["waits_for_you"] = json!(false);
    find_read(&mut expected.reads, "/v1/tenants/strictco/tables").may_grow = true;
    expected.reads.push(StoredRead::new("stan", "/v1/tenants/strictco/tables/planned", &json!({"name": "planned"})));
}

/// Checks in both regions that a restricted recording is intact, and restricts it again.
async fn check_restricted_data(cluster: &TestCluster, expected: &mut FourthReleaseState, tokens: &Tokens) {
    let tina = node_client(cluster, "eu-1").with_token(&tokens["tina"]);
    let agents = region_clients(cluster, &tokens["ann"]);
    let step = async |step: &str, status: u16| {
        tina.post("/v1/subject-requests/r-restricted", json!({ "step": step })).await.assert_status(200);
        for agent in &agents {
            let is_known =
                async || (agent.get(&record_path("acme", "c-restricted")).await.status == status).then_some(());
            wait_until(&format!("both regions know the step {step}"), is_known).await;
        }
    };
    step("lift", 200).await;
    for agent in &agents {
        let bytes =
            download_recording(agent, "/v1/tenants/acme/buckets/plain/recording/content?name=restricted.wav").await;
        assert_eq!(sha256(&bytes), expected.restricted_sha256, "{}", agent.base_url());
    }
    step("restrict", 403).await;
    find_read(&mut expected.reads, "/v1/subject-requests").may_grow = true;
}

/// Brings back the table and the bucket that `gapco` has lacked since `us` lost its disk.
async fn restore_lost_tenant(cluster: &TestCluster, expected: &mut FourthReleaseState, tokens: &Tokens) {
    let gary = node_client(cluster, "us-1").with_token(&tokens["gary"]);
    let restore = ["restore", "tenant", "gapco", "--yes", "--at", &expected.before_loss, "--region", "four/us"];
    let key = cluster.path("backup.key");
    let location = cluster.path("backups");
    let source_options = ["--identity", &key, "--location", &location, "--signer", &expected.signers["us"]];
    expect_success(&run_as(cluster, &gary, &[&restore[..], &source_options].concat()));

    find_read(&mut expected.reads, "/v1/tenants/gapco/missing").answer["lost"] = json!([]);
    let records = expected.gapco.notes.iter().map(|(key, fields)| json!({"key": key, "fields": fields}));
    let path = "/v1/tenants/gapco/tables/notes/records";
    let us = vec!["us".to_owned()];
    let notes = find_read(&mut expected.reads, path);
    notes.status = None;
    notes.answer = json!({"records": records.collect::<Value>()});
    let response = send_when_available(|| gary.request(Method::GET, path)).await;
    assert!(notes.matches(&response, ClusterAge::Fresh), "{}", response.text);
    let path = "/v1/tenants/gapco/buckets/voicemail/recording/content?name=before.wav".to_owned();
    let recording =
        StoredRecording { r#as: "gary".into(), path, r#in: us, size: 400, sha256: expected.gapco.sha256.clone() };
    recording.assert_content(&gary, tokens).await;
    expected.recordings.push(recording);
}
