//! Store keys are replaced while a region serves, and erased data is in no file when its keys are destroyed.

use crate::client::Client;
use crate::encryption::paths_containing;
use crate::harness::{TestCluster, holdfast, output_text, wait_until};
use crate::people::{self, TestTenant, record_path};
use reqwest::Method;
use serde_json::{Value, json};
use std::path::Path;

const ROTATIONS: &str = "/v1/keys/rotations";
/// Has no repetitions, so that compression leaves it searchable in the files.
const SECRET: &str = "Zq7-Xw93_Kv51.Jy";

/// Waits until this many nodes have done their part of the last rotation, and returns all nodes.
async fn wait_for_rotation(admin: &Client, count: usize) -> Vec<Value> {
    wait_until(&format!("{count} nodes have replaced their keys"), async || {
        let nodes = admin.get(ROTATIONS).await.json()["rotations"][0]["nodes"].as_array()?.clone();
        (nodes.iter().filter(|node| !node["done_ms"].is_null()).count() == count).then_some(nodes)
    })
    .await
}

fn store_keys(cluster: &TestCluster, node: &str) -> Value {
    let status = holdfast(&["keys", "status", "--config", &cluster.config_path(node), "--json"]);
    assert!(status.status.success(), "{}", output_text(&status));
    serde_json::from_slice::<Value>(&status.stdout).unwrap()["store_keys"].clone()
}

#[tokio::test]
async fn key_rotation_purges_erased_data_despite_node_outage() {
    // The first node is not encrypted, so that the test sees what the files of a node have.
    let disable_encryption = |cluster: &TestCluster| {
        let text = std::fs::read_to_string(cluster.config_path("eu-1")).unwrap();
        std::fs::write(cluster.config_path("eu-1"), text.replace("root = \"root.key\"\n", "")).unwrap();
    };
    let mut cluster = TestCluster::start_configured(&["--regions", "eu", "--nodes", "3"], disable_encryption).await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    let TestTenant { admin: owner, agent } = TestTenant::create(&admin, "acme").await;
    admin
        .request(Method::PATCH, "/v1/retention")
        .json(&json!({"logs": {"changes": 1}}))
        .send()
        .await
        .assert_status(200);
    agent.put(&record_path("acme", "c-1"), json!({"fields": {"name": SECRET}})).await.assert_status(201);
    agent.put(&record_path("acme", "c-2"), json!({"fields": {"name": "stays"}})).await.assert_status(201);
    owner.post(ROTATIONS, json!({})).await.assert_problem(403, "forbidden");
    owner.get(ROTATIONS).await.assert_problem(403, "forbidden");

    let old_keys = store_keys(&cluster, "eu-2");
    assert!(holdfast(&["keys", "rotate", "--config", &cluster.config_path("eu-2")]).status.success());
    admin.post(ROTATIONS, json!({})).await.assert_status(202);
    let nodes = wait_for_rotation(&admin, 3).await;
    assert_eq!((&nodes[1]["destroyed"], json!([nodes[1]["key"]])), (&old_keys, store_keys(&cluster, "eu-2")));
    assert!(nodes[0]["key"].is_null(), "{nodes:?}");

    let data = cluster.path("nodes/eu-1/data");
    assert!(!paths_containing(Path::new(&data), SECRET).is_empty());
    owner.post("/v1/tenants/acme/erasures", json!({"records": {"contacts": ["c-1"]}})).await.assert_status(202);
    cluster.kill("eu-3");
    let before = store_keys(&cluster, "eu-3");
    wait_for_rotation(&admin, 2).await;
    cluster.restart("eu-3").await;
    assert_eq!(wait_for_rotation(&admin, 3).await[2]["destroyed"], before);
    let erasure = owner.get("/v1/erasures").await.assert_status(200).json();
    assert!(erasure["erasures"][0]["regions"][0]["keys_destroyed_ms"].is_null(), "one node had no key: {erasure}");

    ["eu-1", "eu-2", "eu-3"].into_iter().for_each(|node| cluster.kill(node));
    assert_eq!(paths_containing(Path::new(&data), SECRET), [""; 0]);
    cluster.spawn("eu-2", &[]);
    cluster.restart("eu-3").await;
    cluster
        .client("eu-3")
        .with_token(agent.token.as_deref().unwrap())
        .get(&record_path("acme", "c-2"))
        .await
        .assert_status(200);
    cluster.assert_no_panic();
}
