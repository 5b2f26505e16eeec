//! The protected tenant at the beginning of a run.

use crate::route::Call;
use crate::workload::run::{PROTECTED, Protected, Run};
use crate::workload::setup::{named_person, person};
use crate::{Node, Random, Route};
use serde_json::{Value, json};

pub const TABLES: [&str; 2] = ["cases", "copy"];
/// The keys of the records. Each is also the reference of a data subject's request.
pub const KEYS: [&str; 4] = ["ann", "ben", "cem", "dora"];
/// The value of the field `card`, whose category the agreement never names.
pub const CARD: &str = "number-of-a-card";
const AGREEMENT_MS: u64 = 300 * 86_400_000;
/// The networks of the clients of the simulator and of the drills.
const NETWORKS: [&str; 3] = ["192.0.2.0/24", "127.0.0.0/8", "10.0.0.0/8"];

pub async fn create(run: &mut Run) -> Result<(), String> {
    let node = run.first_node(0);
    run.must_send(node, &Route::CreateTenant.call(&[]).bearer(&run.admin).json(json!({"name": PROTECTED}))).await?;
    let admin = person(run, &run.admin, PROTECTED, "tenant-admin").await?;
    let approver = named_person(run, &admin, PROTECTED, ("approver", "tenant-admin")).await?;
    let agent = person(run, &admin, PROTECTED, "agent").await?;
    let expires_ms = run.cluster.unix_ms() + AGREEMENT_MS;
    run.protected = Protected { admin, approver, agent, expires_ms, ..Protected::default() };
    fill(run, node).await?;
    run.protected.program = program(run, node).await?;
    // A node that serves the service account has everything before it.
    for node in run.nodes(run.serving()) {
        run.must_send(node, &Route::Get.call(&[PROTECTED, TABLES[1], KEYS[0]]).bearer(&run.protected.program)).await?;
    }
    Ok(())
}

async fn fill(run: &Run, node: Node) -> Result<(), String> {
    let send = async |call: Call| run.must_send(node, &call.bearer(&run.protected.admin)).await;
    let fields = ["topic", "phone", "card"].map(|name| json!({"name": name, "kind": "text"}));
    let table = json!({"name": TABLES[0], "fields": fields, "history_days": 1});
    send(Route::CreateTable.call(&[PROTECTED]).json(table)).await?;
    for key in KEYS {
        let put = Route::Put.call(&[PROTECTED, TABLES[0], key]).bearer(&run.protected.agent);
        run.must_send(node, &put.json(json!({"fields": {"topic": "t", "phone": "p", "card": CARD}}))).await?;
        send(Route::OpenRequest.call(&[]).json(json!({"id": key, "right": "restriction"}))).await?;
        send(Route::TakeStep.call(&[key]).json(json!({"step": "add", "records": {TABLES[0]: [key]}}))).await?;
    }
    send(entry("categories", TABLES[0], json!({"*": "traffic", "phone": "contact", "card": "payment"}))).await?;
    send(entry("application", &format!("{PROTECTED}-agent"), json!({"purpose": "support"}))).await?;
    send(agreement(run, false)).await?;
    send(Route::CopyTable.call(&[PROTECTED, TABLES[0]]).json(json!({"name": TABLES[1]}))).await.map(drop)
}

/// Creates the service account as soon as the copy is there, and returns its secret.
async fn program(run: &Run, node: Node) -> Result<String, String> {
    let name = format!("{PROTECTED}-desk");
    let admin = &run.protected.admin;
    let grants = json!([{"role": "agent", "tables": {TABLES[0]: null, TABLES[1]: null}}]);
    let body = json!({"name": name, "tenant": PROTECTED, "grants": grants, "networks": NETWORKS});
    let created = run.must_send(node, &Route::CreateServiceAccount.call(&[]).bearer(admin).json(body)).await?;
    run.must_send(node, &entry("application", &name, json!({"purpose": "support"})).bearer(admin)).await?;
    Ok(created.body["secret"].as_str().unwrap_or_default().to_owned())
}

fn entry(kind: &str, id: &str, fields: Value) -> Call {
    Route::Register.call(&[kind, id]).json(json!({"title": id, "fields": fields}))
}

pub fn agreement(run: &Run, is_limited: bool) -> Call {
    let regions: Vec<String> = run.serving().into_iter().map(|region| run.region_name(region)).collect();
    let limits = if is_limited { "support: traffic" } else { "support: traffic, contact" };
    let fields = json!({"purposes": "support", "categories": "traffic, contact", "limits": limits, "regions": regions.join(",")});
    let body = json!({"title": "DPA", "fields": fields, "expires_ms": run.protected.expires_ms});
    Route::Register.call(&["agreement", "dpa"]).json(body)
}

/// Draws a node, a table and a key.
pub fn draw(run: &Run, random: &mut Random) -> (Node, &'static str, &'static str) {
    let nodes = run.nodes(run.serving());
    (nodes[random.index(nodes.len())], TABLES[random.index(TABLES.len())], KEYS[random.index(KEYS.len())])
}
