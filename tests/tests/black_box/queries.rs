//! Random filters, orders and counts give the same results as SQLite. `queries.py` has the comparison.

use crate::harness::{TestCluster, wait_until};
use crate::people::{self, TestTenant};
use serde_json::json;
use tokio::process::Command;

const TABLES: &str = "/v1/tenants/acme/tables";

#[tokio::test]
async fn random_record_queries_return_same_results_as_sqlite() {
    let cluster = TestCluster::start("eu", "1").await;
    let TestTenant { admin, agent } =
        TestTenant::create(&people::login_first_admin(&cluster, &cluster.client("eu-1")).await, "acme").await;
    let fields = [("queue", "text"), ("at", "int"), ("score", "float"), ("name", "text"), ("phones", "list")];
    let fields = fields.map(|(name, kind)| json!({"name": name, "kind": kind}));
    let indexes = json!([
        ["queue", "at desc"],
        ["at"],
        ["score desc", "queue"],
        ["name"],
        ["fold(name)"],
        ["each(phones)", "at"],
        ["words(name)"],
    ]);
    admin.post(TABLES, json!({"name": "calls", "fields": fields, "indexes": indexes})).await.assert_status(201);
    wait_until("the indexes are ready", async || {
        let table = agent.get(&format!("{TABLES}/calls")).await.json();
        table["indexes"].as_array()?.iter().all(|index| index["ready"] == true).then_some(())
    })
    .await;
    let mut python = Command::new("python3");
    python.args(["-B", "tests/black_box/queries.py"]).env("HOLDFAST_API", agent.base_url()).kill_on_drop(true);
    python.env("HOLDFAST_CA", cluster.path("ca.pem")).env("HOLDFAST_TOKEN", agent.token.as_deref().unwrap());
    let compared = python.output().await.expect("there is Python");
    assert!(compared.status.success(), "{}", String::from_utf8_lossy(&compared.stderr));
}
