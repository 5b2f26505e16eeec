//! Step 1: the store. Shows the control plane, sessions, replication, merging per field, and conflicts.

use super::state::{Demo, TABLE, TENANT, format_ms};
use crate::auth::Session;
use crate::client::{ApiResponse, Endpoint, api_request};
use crate::setup::{AGENT, MANAGER, TestUser};
use anyhow::{Context as _, Result, bail};
use holdfast_client::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// The time that a change may take to reach the other regions.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of attempts to make two regions write the same field concurrently.
const CONFLICT_ATTEMPTS_MAX: usize = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

const BORIS: TestUser = TestUser {
    login: "boris",
    name: "Boris Boston",
    roles: &["agent"],
    initial_password: "First-Key-4713-Valley",
    password: "Osprey-43-Lagoon",
};
const CHEN: TestUser = TestUser {
    login: "chen",
    name: "Chen Changi",
    roles: &["agent"],
    initial_password: "First-Key-4714-Desert",
    password: "Heron-44-Monsoon",
};

/// Runs the step. Returns the session of the tenant's administrator.
pub(super) async fn run(demo: &mut Demo) -> Result<Session> {
    demo.expect_login_audit(demo.api.admin.request_id.clone());
    let manager = create_tenant_and_users(demo).await?;
    demo.api.wait_for_table(&demo.agents[0].clone(), TENANT, TABLE).await?;
    show_replication(demo).await?;
    show_field_merge(demo).await?;
    show_conflict(demo).await?;
    Ok(manager)
}

async fn create_tenant_and_users(demo: &mut Demo) -> Result<Session> {
    let (tenant, created) = demo.api.create_tenant(TENANT, 1).await?;
    demo.group = demo.cluster.description().group(tenant).get().to_string();
    demo.expect_audit(created.request_id, &["tenant.create"], "success", None);
    let mut enrolled = vec![demo.api.enrol(&demo.api.admin, MANAGER, TENANT).await?];
    let manager = enrolled[0].session.clone();
    let mut fields = crate::workload::table_fields().as_array().cloned().unwrap_or_default();
    fields.extend([json!({"name": "customer", "kind": "text"}), json!({"name": "state", "kind": "text"})]);
    fields.push(json!({"name": "calls", "kind": "int", "merge": "counter"}));
    let created = demo.api.create_table(&manager, TENANT, TABLE, &Value::Array(fields)).await?;
    demo.expect_audit(created.request_id, &["table.create"], "success", None);
    for user in [AGENT, BORIS, CHEN] {
        enrolled.push(demo.api.enrol(&manager, user, TENANT).await?);
    }
    for account in enrolled {
        account.login_request_ids.into_iter().for_each(|request_id| demo.expect_login_audit(request_id));
        account
            .change_request_ids
            .into_iter()
            .for_each(|request_id| demo.expect_audit(request_id, &["user."], "success", None));
        demo.agents.push(account.session);
    }
    // The first account administers the tenant and may not access its records.
    demo.agents.remove(0);
    demo.print(format!("tenant {TENANT} in all regions, of class 1; table {TABLE} with text, int and counter fields"));
    demo.print("tessa (tenant-admin, with one-time codes), olga, boris and chen (agents): created, passwords changed, logged in");
    Ok(manager)
}

/// Writes a record in each region and reads it in all others with the writer's token.
async fn show_replication(demo: &mut Demo) -> Result<()> {
    let mut slowest = Duration::ZERO;
    for region in 0..demo.api.regions.len() {
        let key = format!("o-{}", demo.api.regions[region]);
        let fields = json!({"fields": {"customer": "Fen Limited", "state": "new", "value": 12_900}});
        let written = create_record(demo, region, &key, &fields).await?;
        let consistency_token = written.consistency_token.context("write response has no consistency token")?;
        for other in (0..demo.api.regions.len()).filter(|other| *other != region) {
            let started = Instant::now();
            let response = read_record(demo, other, &key, Some(&consistency_token)).await?;
            slowest = slowest.max(started.elapsed());
            if response.body["fields"]["value"] != 12_900 {
                demo.report_failure(format!("{} reads {} of {key}", demo.api.regions[other], response.body["fields"]));
            }
        }
    }
    demo.record_measurement("read_in_other_region_ms", slowest.as_millis());
    demo.print(format!(
        "a record written in each region was read in both others with the writer's token, within {}",
        format_ms(slowest)
    ));
    Ok(())
}

async fn show_field_merge(demo: &mut Demo) -> Result<()> {
    let key = "o-shared";
    let created = create_record(demo, 0, key, &json!({"fields": {"customer": "Fen Limited", "state": "new"}})).await?;
    for region in 1..demo.api.regions.len() {
        read_record(demo, region, key, created.consistency_token.as_deref()).await?;
    }
    let first_patch = json!({"set": {"state": "paid"}});
    let second_patch = json!({"set": {"customer": "Fen & Sons"}, "increment": {"calls": 2}});
    patch_concurrently(demo, key, &first_patch, &second_patch).await?;
    let is_merged =
        |fields: &Value| fields["state"] == "paid" && fields["customer"] == "Fen & Sons" && fields["calls"] == 2;
    let elapsed = wait_for_agreement(demo, key, is_merged).await?;
    demo.print(format!(
        "eu changed its state and us its customer at once: both survive in all regions, after {}",
        format_ms(elapsed)
    ));
    Ok(())
}

async fn show_conflict(demo: &mut Demo) -> Result<()> {
    for attempt in 0..CONFLICT_ATTEMPTS_MAX {
        let key = format!("o-contested-{attempt}");
        let created = create_record(demo, 0, &key, &json!({"fields": {"state": "new"}})).await?;
        for region in 1..demo.api.regions.len() {
            read_record(demo, region, &key, created.consistency_token.as_deref()).await?;
        }
        patch_concurrently(demo, &key, &json!({"set": {"state": "shipped"}}), &json!({"set": {"state": "cancelled"}}))
            .await?;
        let elapsed = wait_for_agreement(demo, &key, |fields| fields["state"] != "new").await?;
        if let Some(conflict) = find_conflict(demo, &key).await? {
            let text = |name: &str| conflict[name].as_str().unwrap_or("?").to_owned();
            let winner = text("won");
            let loser = text("lost");
            demo.print(format!(
                "both changed the state at once: {winner} of {} won everywhere after {}; {loser} of {} is in the conflict list",
                text("won_region"),
                format_ms(elapsed),
                text("lost_region")
            ));
            demo.record_measurement("conflict", conflict);
            return Ok(());
        }
    }
    demo.report_failure(format!(
        "{CONFLICT_ATTEMPTS_MAX} concurrent changes of one field left nothing in the conflict list"
    ));
    Ok(())
}

/// Finds the record's entry in the conflict lists of the regions. Returns `None` if the writes were not concurrent.
async fn find_conflict(demo: &mut Demo, key: &str) -> Result<Option<Value>> {
    let request = api_request(Method::GET, format!("/v1/tenants/{TENANT}/conflicts"), &demo.agents[0].token);
    for region in 0..demo.api.regions.len() {
        let response = demo.api.client.send_ok(demo.api.region_endpoint(region), &request).await?;
        demo.expected_audit.push(crate::check::audit::ExpectedEntry {
            request_id: response.request_id,
            action_prefixes: &["record.view"],
            outcome: "success",
            resource_suffix: Some("/conflicts".into()),
        });
        let conflicts = response.body["conflicts"].as_array().cloned().unwrap_or_default();
        if let Some(conflict) = conflicts.into_iter().find(|entry| entry["key"] == key) {
            return Ok(Some(conflict));
        }
    }
    Ok(None)
}

async fn create_record(demo: &mut Demo, region: usize, key: &str, body: &Value) -> Result<ApiResponse> {
    let token = demo.agents[region % demo.agents.len()].token.clone();
    let request = api_request(Method::PUT, format!("{}/records/{key}", demo.table_path()), &token).json(body);
    let response = demo.api.client.send_ok(demo.api.region_endpoint(region), &request).await?;
    demo.expect_change_audit(response.request_id.clone(), key);
    Ok(response)
}

/// Reads a record. Waits until it has arrived.
async fn read_record(
    demo: &mut Demo,
    region: usize,
    key: &str,
    consistency_token: Option<&str>,
) -> Result<ApiResponse> {
    let token = demo.agents[region % demo.agents.len()].token.clone();
    let level = if consistency_token.is_some() { "session" } else { "linearizable" };
    let mut request = api_request(Method::GET, format!("{}/records/{key}?level={level}", demo.table_path()), &token);
    if let Some(consistency_token) = consistency_token {
        request = request.header("holdfast-session", consistency_token);
    }
    let started = Instant::now();
    loop {
        let endpoint = demo.api.region_endpoint(region).clone();
        match demo.api.client.send(&endpoint, &request).await {
            Ok(response) if response.is_success() => {
                demo.expect_view_audit(response.request_id.clone(), key);
                return Ok(response);
            }
            // The region has not received the record yet.
            Ok(response) if response.status == 425 && started.elapsed() < REPLICATION_TIMEOUT => {}
            Ok(response) => bail!("{key} cannot be read at {}: {}", endpoint.node, response.describe_problem()),
            Err(error) => bail!("{key} cannot be read at {}: {error}", endpoint.node),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Patches a record in the first two regions concurrently.
async fn patch_concurrently(demo: &mut Demo, key: &str, first_patch: &Value, second_patch: &Value) -> Result<()> {
    let path = format!("{}/records/{key}", demo.table_path());
    let patch_request = |region: usize, body: &Value| {
        api_request(Method::PATCH, path.clone(), &demo.agents[region % demo.agents.len()].token)
            .json(body)
            .header("if-match", "*")
    };
    let first = patch_request(0, first_patch);
    let second = patch_request(1, second_patch);
    let endpoints: [&Endpoint; 2] = [demo.api.region_endpoint(0), demo.api.region_endpoint(1)];
    let client = &demo.api.client;
    let (first, second) = tokio::join!(client.send_ok(endpoints[0], &first), client.send_ok(endpoints[1], &second));
    let first = first?.request_id;
    let second = second?.request_id;
    demo.expect_change_audit(first, key);
    demo.expect_change_audit(second, key);
    Ok(())
}

/// Waits until all regions return the same fields, and those are the expected ones.
async fn wait_for_agreement(demo: &mut Demo, key: &str, is_expected: impl Fn(&Value) -> bool) -> Result<Duration> {
    let started = Instant::now();
    loop {
        let mut region_fields = Vec::new();
        for region in 0..demo.api.regions.len() {
            region_fields.push(read_record(demo, region, key, None).await?.body["fields"].take());
        }
        let is_same = region_fields.windows(2).all(|pair| pair[0] == pair[1]);
        if is_same && is_expected(&region_fields[0]) {
            return Ok(started.elapsed());
        }
        if started.elapsed() >= REPLICATION_TIMEOUT {
            bail!("the regions do not agree on {key} after {REPLICATION_TIMEOUT:?}: {region_fields:?}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
