//! Store keys are replaced while a region serves, and erased data is in no file when its keys are destroyed.

use crate::bed::{Bed, holdfast, said, until};
use crate::client::Client;
use crate::encryption::places;
use crate::people::{self, Tenant, record};
use reqwest::Method;
use serde_json::{Value, json};
use std::path::Path;

const ROTATIONS: &str = "/v1/keys/rotations";
/// Has no repetitions, so that compression leaves it searchable in the files.
const SECRET: &str = "Zq7-Xw93_Kv51.Jy";

/// Waits until this many nodes have done their part of the last rotation, and returns all nodes.
async fn done(admin: &Client, count: usize) -> Vec<Value> {
    until(&format!("{count} nodes have replaced their keys"), async || {
        let nodes = admin.get(ROTATIONS).await.json()["rotations"][0]["nodes"].as_array()?.clone();
        (nodes.iter().filter(|node| !node["done_ms"].is_null()).count() == count).then_some(nodes)
    })
    .await
}

fn store_keys(bed: &Bed, node: &str) -> Value {
    let status = holdfast(&["keys", "status", "--config", &bed.config(node), "--json"]);
    assert!(status.status.success(), "{}", said(&status));
    serde_json::from_slice::<Value>(&status.stdout).unwrap()["store_keys"].clone()
}

#[tokio::test]
async fn erased_data_leaves_all_files_and_a_node_that_was_down_destroys_its_key_later() {
    // The first node is not encrypted, so that the test sees what the files of a node have.
    let plain = |bed: &Bed| {
        let text = std::fs::read_to_string(bed.config("eu-1")).unwrap();
        std::fs::write(bed.config("eu-1"), text.replace("root = \"root.key\"\n", "")).unwrap();
    };
    let mut bed = Bed::start_changed(&["--regions", "eu", "--nodes", "3"], plain).await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    let Tenant { admin: owner, agent } = Tenant::create(&admin, "acme").await;
    admin.ask(Method::PATCH, "/v1/retention").json(&json!({"logs": {"changes": 1}})).send().await.is(200);
    agent.put(&record("acme", "c-1"), json!({"fields": {"name": SECRET}})).await.is(201);
    agent.put(&record("acme", "c-2"), json!({"fields": {"name": "stays"}})).await.is(201);
    owner.post(ROTATIONS, json!({})).await.problem(403, "forbidden");
    owner.get(ROTATIONS).await.problem(403, "forbidden");

    let first = store_keys(&bed, "eu-2");
    assert!(holdfast(&["keys", "rotate", "--config", &bed.config("eu-2")]).status.success());
    admin.post(ROTATIONS, json!({})).await.is(202);
    let nodes = done(&admin, 3).await;
    assert_eq!((&nodes[1]["destroyed"], json!([nodes[1]["key"]])), (&first, store_keys(&bed, "eu-2")));
    assert!(nodes[0]["key"].is_null(), "{nodes:?}");

    let data = bed.path("nodes/eu-1/data");
    assert!(!places(Path::new(&data), SECRET).is_empty());
    owner.post("/v1/tenants/acme/erasures", json!({"records": {"contacts": ["c-1"]}})).await.is(202);
    bed.kill("eu-3");
    let before = store_keys(&bed, "eu-3");
    done(&admin, 2).await;
    bed.restart("eu-3").await;
    assert_eq!(done(&admin, 3).await[2]["destroyed"], before);
    let erasure = owner.get("/v1/erasures").await.is(200).json();
    assert!(erasure["erasures"][0]["regions"][0]["keys_destroyed_ms"].is_null(), "one node had no key: {erasure}");

    ["eu-1", "eu-2", "eu-3"].into_iter().for_each(|node| bed.kill(node));
    assert_eq!(places(Path::new(&data), SECRET), [""; 0]);
    bed.spawn("eu-2", &[]);
    bed.restart("eu-3").await;
    bed.client("eu-3").with(agent.token.as_deref().unwrap()).get(&record("acme", "c-2")).await.is(200);
    bed.assert_no_panic();
}
