//! Finishes the operations that the fourth release left open, and writes new data. Each step adds its effects to the
//! state that a restore must bring back.

use super::Expected;
use crate::backups::{done, run};
use crate::bed::{Bed, until};
use crate::people::record;
use crate::released::expected::{Read, Recording, Tokens, available, listen, read, sha256};
use crate::released::{Age, client, clients, visit_in_both};
use reqwest::Method;
use serde_json::{Value, json};

pub async fn make(bed: &Bed, expected: &mut Expected, tokens: &Tokens) {
    apply_plan(bed, expected, tokens).await;
    lift_restriction_for_a_while(bed, expected, tokens).await;
    restore_lost_tenant(bed, expected, tokens).await;
    visit_in_both(&clients(bed, &tokens["ann"]), "c-open").await;
    let contacts = read(&mut expected.reads, "/v1/tenants/acme/tables/contacts/records?limit=500");
    let visited = contacts.answer["records"].as_array_mut().unwrap().iter_mut().find(|one| one["key"] == "c-open");
    let visited = visited.unwrap();
    visited["fields"]["visits"] = json!(7);
    *visited = json!({"key": "c-open", "fields": visited["fields"]});
}

/// Sends the same charge for three accounts, of which only `quiet` has learned that it is unusual.
pub async fn exceed_baseline(bed: &Bed, tokens: &Tokens) {
    let sam = client(bed, "eu-1").with(&tokens["sam"]);
    // A baseline is judged once a later event has moved the host's watermark.
    let charges = [(51, "steady"), (52, "newcomer"), (53, "quiet"), (59, "later")].map(|(minute, account)| {
        let time = format!("2027-01-04T15:{minute}:00Z");
        format!("{}\n", json!({"product": "billing", "host": "bill-2", "time": time, "account": account, "cost": 150}))
    });
    sam.ask(Method::POST, "/v1/events").body("application/x-ndjson", charges.concat()).send().await.is(202);
    let accounts = until("the charge raises an alert", async || {
        let alerts = sam.get("/v1/alerts?rule=own_baseline").await.is(200).json();
        let accounts = alerts["alerts"].as_array().unwrap().iter().map(|alert| alert["group"]["account"].clone());
        Some(accounts.collect::<Vec<Value>>()).filter(|accounts| accounts.len() > 1)
    });
    assert_eq!(accounts.await, ["quiet", "calm"]);
}

/// Approves the open plan of `strictco`, and applies its file again.
async fn apply_plan(bed: &Bed, expected: &mut Expected, tokens: &Tokens) {
    let [sue, stan] = ["sue", "stan"].map(|login| client(bed, "eu-1").with(&tokens[login]));
    available(|| sue.ask(Method::POST, "/v1/access/proposals/2").json(&json!({"approve": true}))).await.is(200);
    let applied = done(&run(bed, &stan, &["apply", &bed.path("strictco.toml"), "--yes"]));
    assert!(applied.contains("Made 2 of 2 changes"), "{applied}");
    let plan = &mut read(&mut expected.reads, "/v1/access/proposals").answer["proposals"][0];
    plan["stage"] = json!("done");
    plan["decided_by"] = json!("sue");
    plan["waits_for_you"] = json!(false);
    read(&mut expected.reads, "/v1/tenants/strictco/tables").may_grow = true;
    expected.reads.push(Read::new("stan", "/v1/tenants/strictco/tables/planned", &json!({"name": "planned"})));
}

/// Checks in both regions that a restricted recording is intact, and restricts it again.
async fn lift_restriction_for_a_while(bed: &Bed, expected: &mut Expected, tokens: &Tokens) {
    let tina = client(bed, "eu-1").with(&tokens["tina"]);
    let agents = clients(bed, &tokens["ann"]);
    let step = async |step: &str, status: u16| {
        tina.post("/v1/subject-requests/r-restricted", json!({ "step": step })).await.is(200);
        for agent in &agents {
            let is_known = async || (agent.get(&record("acme", "c-restricted")).await.status == status).then_some(());
            until(&format!("both regions know the step {step}"), is_known).await;
        }
    };
    step("lift", 200).await;
    for agent in &agents {
        let bytes = listen(agent, "/v1/tenants/acme/buckets/plain/recording/content?name=restricted.wav").await;
        assert_eq!(sha256(&bytes), expected.restricted_sha256, "{}", agent.base());
    }
    step("restrict", 403).await;
    read(&mut expected.reads, "/v1/subject-requests").may_grow = true;
}

/// Brings back the table and the bucket that `gapco` has lacked since `us` lost its disk.
async fn restore_lost_tenant(bed: &Bed, expected: &mut Expected, tokens: &Tokens) {
    let gary = client(bed, "us-1").with(&tokens["gary"]);
    let restore = ["restore", "tenant", "gapco", "--yes", "--at", &expected.before_loss, "--region", "four/us"];
    let key = bed.path("backup.key");
    let location = bed.path("backups");
    let from = ["--identity", &key, "--location", &location, "--signer", &expected.signers["us"]];
    done(&run(bed, &gary, &[&restore[..], &from].concat()));

    read(&mut expected.reads, "/v1/tenants/gapco/missing").answer["lost"] = json!([]);
    let records = expected.gapco.notes.iter().map(|(key, fields)| json!({"key": key, "fields": fields}));
    let path = "/v1/tenants/gapco/tables/notes/records";
    let us = vec!["us".to_owned()];
    let notes = read(&mut expected.reads, path);
    notes.status = None;
    notes.answer = json!({"records": records.collect::<Value>()});
    let answer = available(|| gary.ask(Method::GET, path)).await;
    assert!(notes.holds(&answer, Age::Fresh), "{}", answer.text);
    let path = "/v1/tenants/gapco/buckets/voicemail/recording/content?name=before.wav".to_owned();
    let recording = Recording { r#as: "gary".into(), path, r#in: us, size: 400, sha256: expected.gapco.sha256.clone() };
    recording.plays(&gary, tokens).await;
    expected.recordings.push(recording);
}
