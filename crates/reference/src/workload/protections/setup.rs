//! The protected tenant at the beginning of a run.

use crate::route::ApiCall;
use crate::workload::run::{PROTECTED_TENANT, ProtectedTenant, RunState};
use crate::workload::setup::{create_named_user, create_user};
use crate::{Node, Random, Route};
use serde_json::{Value, json};

pub const TABLES: [&str; 2] = ["cases", "copy"];
/// The keys of the records. Each is also the reference of a data subject's request.
pub const KEYS: [&str; 4] = ["ann", "ben", "cem", "dora"];
/// The value of the field `card`, whose category the agreement never names.
pub const CARD: &str = "number-of-a-card";
const AGREEMENT_DURATION_MS: u64 = 300 * 86_400_000;
/// The networks of the clients of the simulator and of the drills.
const NETWORKS: [&str; 3] = ["192.0.2.0/24", "127.0.0.0/8", "10.0.0.0/8"];

pub async fn create_tenant(run: &mut RunState) -> Result<(), String> {
    let node = run.first_node(0);
    run.must_send(
        node,
        &Route::CreateTenant.call(&[]).bearer(&run.admin_token).json(json!({"name": PROTECTED_TENANT})),
    )
    .await?;
    let admin = create_user(run, &run.admin_token, PROTECTED_TENANT, "tenant-admin").await?;
    let approver = create_named_user(run, &admin, PROTECTED_TENANT, ("approver", "tenant-admin")).await?;
    let agent = create_user(run, &admin, PROTECTED_TENANT, "agent").await?;
    let expires_ms = run.cluster.unix_ms() + AGREEMENT_DURATION_MS;
    run.protected = ProtectedTenant {
        admin_token: admin,
        approver_token: approver,
        agent_token: agent,
        agreement_expires_ms: expires_ms,
        ..ProtectedTenant::default()
    };
    populate(run, node).await?;
    run.protected.service_account_secret = create_service_account(run, node).await?;
    // A node that serves the service account has everything before it.
    for node in run.nodes(run.serving_regions()) {
        run.must_send(
            node,
            &Route::Get.call(&[PROTECTED_TENANT, TABLES[1], KEYS[0]]).bearer(&run.protected.service_account_secret),
        )
        .await?;
    }
    Ok(())
}

async fn populate(run: &RunState, node: Node) -> Result<(), String> {
    let send = async |call: ApiCall| run.must_send(node, &call.bearer(&run.protected.admin_token)).await;
    let fields = ["topic", "phone", "card"].map(|name| json!({"name": name, "kind": "text"}));
    let table = json!({"name": TABLES[0], "fields": fields, "history_days": 1});
    send(Route::CreateTable.call(&[PROTECTED_TENANT]).json(table)).await?;
    for key in KEYS {
        let put = Route::Put.call(&[PROTECTED_TENANT, TABLES[0], key]).bearer(&run.protected.agent_token);
        run.must_send(node, &put.json(json!({"fields": {"topic": "t", "phone": "p", "card": CARD}}))).await?;
        send(Route::OpenRequest.call(&[]).json(json!({"id": key, "right": "restriction"}))).await?;
        send(Route::TakeStep.call(&[key]).json(json!({"step": "add", "records": {TABLES[0]: [key]}}))).await?;
    }
    send(register_call("categories", TABLES[0], json!({"*": "traffic", "phone": "contact", "card": "payment"})))
        .await?;
    send(register_call("application", &format!("{PROTECTED_TENANT}-agent"), json!({"purpose": "support"}))).await?;
    send(agreement_call(run, false)).await?;
    send(Route::CopyTable.call(&[PROTECTED_TENANT, TABLES[0]]).json(json!({"name": TABLES[1]}))).await.map(drop)
}

/// Creates the service account as soon as the copy is there, and returns its secret.
async fn create_service_account(run: &RunState, node: Node) -> Result<String, String> {
    let name = format!("{PROTECTED_TENANT}-desk");
    let admin = &run.protected.admin_token;
    let grants = json!([{"role": "agent", "tables": {TABLES[0]: null, TABLES[1]: null}}]);
    let body = json!({"name": name, "tenant": PROTECTED_TENANT, "grants": grants, "networks": NETWORKS});
    let created = run.must_send(node, &Route::CreateServiceAccount.call(&[]).bearer(admin).json(body)).await?;
    run.must_send(node, &register_call("application", &name, json!({"purpose": "support"})).bearer(admin)).await?;
    Ok(created.body["secret"].as_str().unwrap_or_default().to_owned())
}

fn register_call(kind: &str, id: &str, fields: Value) -> ApiCall {
    Route::Register.call(&[kind, id]).json(json!({"title": id, "fields": fields}))
}

pub fn agreement_call(run: &RunState, is_limited: bool) -> ApiCall {
    let regions: Vec<String> = run.serving_regions().into_iter().map(|region| run.region_name(region)).collect();
    let limits = if is_limited { "support: traffic" } else { "support: traffic, contact" };
    let fields = json!({"purposes": "support", "categories": "traffic, contact", "limits": limits, "regions": regions.join(",")});
    let body = json!({"title": "DPA", "fields": fields, "expires_ms": run.protected.agreement_expires_ms});
    Route::Register.call(&["agreement", "dpa"]).json(body)
}

/// Draws a node, a table and a key.
pub fn random_target(run: &RunState, random: &mut Random) -> (Node, &'static str, &'static str) {
    let nodes = run.nodes(run.serving_regions());
    (nodes[random.index(nodes.len())], TABLES[random.index(TABLES.len())], KEYS[random.index(KEYS.len())])
}
