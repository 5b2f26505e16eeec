//! Retention: expired data is purged unless a legal hold keeps it. A follower that missed expired changes gets an
//! error, and a region gets a snapshot.

use crate::backups::{back_up, expect_failure, expect_success, start_with_backups};
use crate::client::Client;
use crate::harness::{TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, TestTenant};
use crate::restores::{restore_region, wipe_node};
use reqwest::Method;
use serde_json::{Value, json};

const TABLES: &str = "/v1/tenants/acme/tables";

pub async fn set_retention(admin: &Client, changes: Value) -> Value {
    admin.request(Method::PATCH, "/v1/retention").json(&changes).send().await.assert_status(200).json()
}

/// Requests the changes of the table `notes` since `position`.
async fn poll_changes(client: &Client, position: &str) -> crate::client::TestResponse {
    client
        .request(Method::GET, &format!("{TABLES}/notes/changes?wait=0"))
        .header("holdfast-session", position)
        .send()
        .await
}

async fn create_notes_table(tenant_admin: &Client) {
    let table = json!({"name": "notes", "fields": [{"name": "text", "kind": "text"}]});
    tenant_admin.post(TABLES, table).await.assert_status(201);
}

#[tokio::test]
async fn expired_data_is_purged_unless_on_hold() {
    let cluster = TestCluster::start("eu", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let TestTenant { admin: tenant_admin, agent } = TestTenant::create(&admin, "acme").await;
    create_notes_table(&tenant_admin).await;
    agent.get("/v1/retention").await.assert_problem(403, "forbidden");
    let invalid = json!({"logs": {"changes": 0, "audit": 1}, "tables": [{"tenant": "acme", "table": "x", "days": 1}]});
    let problem =
        admin.request(Method::PATCH, "/v1/retention").json(&invalid).send().await.assert_problem(422, "invalid").json();
    assert_eq!(problem["violations"].as_array().map(Vec::len), Some(3), "{problem:#}");
    set_retention(
        &admin,
        json!({"logs": {"changes": 1, "dropped-tables": 1}, "holds": [{"tenant": "acme", "reason": "7"}]}),
    )
    .await;

    let note_path = |key: &str| format!("{TABLES}/notes/records/{key}");
    let position = agent.put(&note_path("a"), json!({"fields": {"text": "first"}})).await.assert_status(201);
    let position = position.header("holdfast-session").to_owned();
    agent.put(&note_path("b"), json!({"fields": {"text": "second"}})).await.assert_status(201);
    tenant_admin.request(Method::DELETE, &format!("{TABLES}/notes")).send().await.assert_status(204);
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    tenant_admin.post(&format!("{TABLES}/notes/restore"), json!({})).await.assert_problem(404, "not-found");
    let auditor = people::create_user(&tenant_admin, "otto", "acme", json!([{"role": "auditor"}])).await;
    let entries = async || {
        let entries = auditor.get("/v1/audit/entries?limit=500").await.assert_status(200).json();
        let entries = entries["entries"].as_array().expect("there is a list");
        entries.iter().filter(|entry| entry["event"]["action"] == "record.expire").count()
    };
    assert_eq!(entries().await, 0, "the tenant is under a legal hold");

    let settings = set_retention(&admin, json!({"holds": [{"tenant": "acme"}]})).await;
    assert_eq!(settings["holds"], json!([]));
    wait_until("the records of the dropped table are deleted", async || (entries().await == 1).then_some(())).await;
    create_notes_table(&tenant_admin).await;
    wait_until("changes expire", async || {
        (poll_changes(&agent, &position).await.problem_type() == "changes-gone").then_some(())
    })
    .await;
    let written = agent.put(&note_path("a"), json!({"fields": {"text": "third"}})).await.assert_status(201);
    poll_changes(&agent, written.header("holdfast-session")).await.assert_status(200);

    // Each of these requests is an entry of the audit log.
    for _ in 0..300 {
        admin.get("/v1/retention").await.assert_status(200);
    }
    set_retention(&admin, json!({"logs": {"audit-log": 1}})).await;
    wait_until("old entries of the audit log are purged", async || {
        let logs = admin.get("/v1/audit/logs").await.assert_status(200).json();
        let mut logs = logs["logs"].as_array().expect("there is a list").iter();
        logs.any(|log| log["first"].as_u64() >= Some(256)).then_some(())
    })
    .await;
    let ca_path = cluster.path("ca.pem");
    let token = admin.token.clone().unwrap();
    let verified = holdfast(&["audit", "verify", "--api", admin.base_url(), "--ca", &ca_path, "--token", &token]);
    assert!(verified.status.success() && output_text(&verified).contains("have expired"), "{}", output_text(&verified));
    cluster.assert_no_panic();
}

#[tokio::test]
async fn lagging_region_catches_up_by_snapshot() {
    let mut cluster = start_with_backups("eu,us", "1").await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let TestTenant { admin: tenant_admin, agent } = TestTenant::create(&admin, "acme").await;
    create_notes_table(&tenant_admin).await;
    set_retention(&admin, json!({"logs": {"changes": 1, "missing-changes": 2, "deletions": 1}})).await;
    let us_agent = cluster.client("us-1").with_token(agent.token.as_deref().unwrap());
    let note_path = |key: &str| format!("{TABLES}/notes/records/{key}");
    let text = |text: &str| json!({"fields": {"text": text}});
    agent.put(&note_path("old"), text("first")).await.assert_status(201);
    agent.put(&note_path("gone"), text("first")).await.assert_status(201);
    wait_until("the other region has it", async || {
        (us_agent.get(&note_path("gone")).await.status == 200).then_some(())
    })
    .await;

    let us_admin = cluster.client("us-1").with_token(admin.token.as_deref().unwrap());
    back_up(&cluster, &us_admin);
    cluster.stop("us-1").await;
    let missed = agent
        .put(&note_path("missed"), text("meanwhile"))
        .await
        .assert_status(201)
        .header("holdfast-session")
        .to_owned();
    for number in 0..50 {
        agent.put(&note_path(&format!("n{number}")), text("meanwhile")).await.assert_status(201);
    }
    agent.request(Method::DELETE, &note_path("gone")).header("if-match", "*").send().await.assert_status(204);
    wait_until("changes expire", async || {
        (poll_changes(&agent, &missed).await.problem_type() == "changes-gone").then_some(())
    })
    .await;
    cluster.restart("us-1").await;
    wait_until("the other region has the missed writes", async || {
        (us_agent.get(&note_path("n49")).await.status == 200).then_some(())
    })
    .await;
    wait_until("the deletion came too", async || (us_agent.get(&note_path("gone")).await.status == 404).then_some(()))
        .await;
    us_agent.put(&note_path("new"), text("later")).await.assert_status(201);
    wait_until("replication continues", async || (agent.get(&note_path("new")).await.status == 200).then_some(()))
        .await;
    assert_eq!(us_agent.get(&note_path("old")).await.assert_status(200).json()["fields"]["text"], "first");
    let hashes = async |client: &Client| {
        client.get("/v1/cluster/convergence").await.assert_status(200).json()["partitions"].clone()
    };
    wait_until("the regions are equal", async || (hashes(&admin).await == hashes(&us_admin).await).then_some(())).await;

    back_up(&cluster, &us_admin);
    let listed = expect_success(&holdfast(&["backups", "list", "--config", &cluster.config_path("us-1"), "--json"]));
    let listed: Vec<Value> = serde_json::from_str(&listed).unwrap();
    let after_gap = listed.iter().skip(1).find(|backup| backup["continues"] == false).unwrap();
    let in_gap = model::Value::Time(after_gap["moment_ms"].as_i64().unwrap() - 1).to_text_json();
    wipe_node(&mut cluster, "us-1");
    let options = ["--at", in_gap.as_str().unwrap(), "--accept-gap"];
    expect_failure(&restore_region(&cluster, "us-1", &options[..2]), "choose a time up to");
    assert!(expect_success(&restore_region(&cluster, "us-1", &options)).contains("have a gap"));
    cluster.assert_no_panic();
}
