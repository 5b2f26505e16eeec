//! Creates what a client needs before it can write: a tenant, a user, a session and a table.

use crate::cluster::{LocalCluster, socket_address};
use anyhow::{Context as _, Result};
use futures::{StreamExt as _, TryStreamExt as _};
use holdfast_client::{Cluster, Method, Request};
use identity::totp::{STEP_SECONDS, TotpSecret};
use model::TenantId;
use serde_json::{Value, json};
use std::time::{Duration, Instant, SystemTime};

/// The time within which a new account must reach the node that handles its requests.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The name of the measured table, which has one field.
pub const TABLE: &str = "items";
/// The name of a table with the same field and an index on it.
pub const INDEXED_TABLE: &str = "indexed";
/// The name of the field.
pub const FIELD: &str = "value";

/// The number of tenants that get their user at once. Hashing passwords takes most of the time.
const SETUP_CONCURRENCY: usize = 3;

/// A tenant with a session that may write and read its records.
#[derive(Clone, Debug)]
pub struct BenchTenant {
    /// The tenant's name.
    pub name: String,
    /// The tenant's id, which determines the Raft group of its records.
    pub id: TenantId,
    /// The session's bearer token.
    pub token: String,
}

/// Sends a request, and retries on 401 and 404, because new accounts and tables take time to reach every node.
async fn send_with_retries(node: &Cluster, method: Method, path: &str, body: &Value) -> Result<Value> {
    let deadline = Instant::now() + PROPAGATION_TIMEOUT;
    loop {
        match node.send(Request::new(method.clone(), path).json(body)).await {
            Ok(response) => return Ok(response.json().unwrap_or_default()),
            Err(error) => {
                let is_retryable = error.status().is_some_and(|status| matches!(status.as_u16(), 401 | 404));
                if !is_retryable || Instant::now() > deadline {
                    return Err(error).with_context(|| format!("{method} {path}"));
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn log_in(node: &Cluster, login: &str, password: &str, code: &str) -> Result<Cluster> {
    let body = json!({"login": login, "password": password, "totp": code});
    let session = send_with_retries(node, Method::POST, "/v1/sessions", &body).await?;
    Ok(node.with_token(session["token"].as_str().context("login response has no token")?))
}

/// Creates `count` tenants, each with a table and a user that holds both roles that a bench needs. Returns the session of
/// the platform's administrator too.
pub async fn create(cluster: &LocalCluster, count: usize) -> Result<(Cluster, Vec<BenchTenant>)> {
    let address = socket_address(&cluster.nodes().first().context("the cluster has no nodes")?.api)?;
    let node = Cluster::new(&format!("https://{address}"), Some(&cluster.ca_path()))?;
    let admin = cluster.read_bootstrap()?;
    let code = parse_totp_secret(&admin.totp)?.code(now_ms());
    let platform = log_in(&node, &admin.login, &admin.password, &code).await?;
    let mut ids = Vec::new();
    // One after the other, so that each gets the same id, and so the same group, in every run.
    for number in 1..=count {
        let created =
            send_with_retries(&platform, Method::POST, "/v1/tenants", &json!({"name": tenant_name(number)})).await?;
        ids.push(TenantId::new(created["id"].as_u64().context("the created tenant has no id")?));
    }
    let set_up = async |(id, number)| set_up_tenant(&node, &platform, id, number).await.context(tenant_name(number));
    let tenants =
        futures::stream::iter(ids.into_iter().zip(1..)).map(set_up).buffered(SETUP_CONCURRENCY).try_collect().await?;
    Ok((platform, tenants))
}

fn tenant_name(number: usize) -> String {
    format!("customer{number}")
}

async fn set_up_tenant(node: &Cluster, admin: &Cluster, id: TenantId, number: usize) -> Result<BenchTenant> {
    let name = tenant_name(number);
    let login = format!("grace{number}");
    let initial_password = "Quiet-Harbour-Lamp-71";
    let password = "Amber-Window-Stone-38";
    let roles = json!([{"role": "tenant-admin"}, {"role": "agent"}]);
    let user =
        json!({"login": login, "person": "Grace Bench", "tenant": name, "password": initial_password, "grants": roles});
    let created = send_with_retries(admin, Method::POST, "/v1/users", &user).await?;
    let uri = created["totp_uri"].as_str().context("the created user has no TOTP URI")?;
    let secret_base32 =
        uri.split_once("secret=").and_then(|(_, rest)| rest.split('&').next()).context("no TOTP secret")?;
    let secret = parse_totp_secret(secret_base32)?;
    // The server accepts the codes of the previous, the current and the next 30-second step, each once and in order.
    wait_for_fresh_totp_step().await;
    let current_ms = now_ms();
    let step_ms = STEP_SECONDS * 1_000;
    let codes = [current_ms - step_ms, current_ms, current_ms + step_ms].map(|time_ms| secret.code(time_ms));
    let session = log_in(node, &login, initial_password, &codes[0]).await?;
    let change = json!({"current": initial_password, "new": password, "totp": codes[1]});
    send_with_retries(&session, Method::PUT, "/v1/me/password", &change).await?;
    let session = log_in(node, &login, password, &codes[2]).await?;
    let table = json!({"name": TABLE, "fields": [{"name": FIELD, "kind": "text", "merge": "lww"}]});
    send_with_retries(&session, Method::POST, &format!("/v1/tenants/{name}/tables"), &table).await?;
    let indexed = json!({"name": INDEXED_TABLE, "fields": [{"name": FIELD, "kind": "text"}], "indexes": [[FIELD]]});
    send_with_retries(&session, Method::POST, &format!("/v1/tenants/{name}/tables"), &indexed).await?;
    Ok(BenchTenant { name, id, token: session.token().unwrap_or_default().to_owned() })
}

/// Waits for the next 30-second step if the current one is about to end, because the codes are made for the current
/// one.
async fn wait_for_fresh_totp_step() {
    const MARGIN_MS: u64 = 5_000;
    let remaining_ms = STEP_SECONDS * 1_000 - now_ms() % (STEP_SECONDS * 1_000);
    if remaining_ms < MARGIN_MS {
        tokio::time::sleep(Duration::from_millis(remaining_ms + 10)).await;
    }
}

fn parse_totp_secret(text: &str) -> Result<TotpSecret> {
    TotpSecret::from_base32(text).context("not a base32 secret")
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
