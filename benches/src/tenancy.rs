//! Creates what a client needs before it can write: a tenant, a user, a session and a table.

use crate::cluster::{Lab, local};
use anyhow::{Context as _, Result};
use futures::{StreamExt as _, TryStreamExt as _};
use holdfast_client::{Cluster, Method, Request};
use identity::totp::{STEP_SECONDS, TotpSecret};
use model::TenantId;
use serde_json::{Value, json};
use std::time::{Duration, Instant, SystemTime};

/// The time within which a new account must reach the node that handles its requests.
const KNOWN_WITHIN: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(250);
/// The name of the measured table, which has one field.
pub const TABLE: &str = "items";
/// The name of a table with the same field and an index on it.
pub const INDEXED: &str = "indexed";
/// The name of the field.
pub const FIELD: &str = "value";

/// The number of tenants that get their user at once. Hashing passwords takes most of the time.
const AT_ONCE: usize = 3;

/// A tenant with a session that may write and read its records.
#[derive(Clone, Debug)]
pub struct Tenancy {
    /// The tenant's name.
    pub tenant: String,
    /// The tenant's id, which determines the Raft group of its records.
    pub id: TenantId,
    /// The session's bearer token.
    pub token: String,
}

/// Sends a request, and retries on 401 and 404, because new accounts and tables take time to reach every node.
async fn must(node: &Cluster, method: Method, path: &str, body: &Value) -> Result<Value> {
    let deadline = Instant::now() + KNOWN_WITHIN;
    loop {
        match node.send(Request::new(method.clone(), path).json(body)).await {
            Ok(answer) => return Ok(answer.json().unwrap_or_default()),
            Err(error) => {
                let may_come = error.status().is_some_and(|status| matches!(status.as_u16(), 401 | 404));
                if !may_come || Instant::now() > deadline {
                    return Err(error).with_context(|| format!("{method} {path}"));
                }
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn login(node: &Cluster, login: &str, password: &str, code: &str) -> Result<Cluster> {
    let body = json!({"login": login, "password": password, "totp": code});
    let session = must(node, Method::POST, "/v1/sessions", &body).await?;
    Ok(node.with_token(session["token"].as_str().context("login response has no token")?))
}

/// Creates `count` tenants, each with a table and a user that holds both roles that a bench needs. Returns the session of
/// the platform's administrator too.
pub async fn create(lab: &Lab, count: usize) -> Result<(Cluster, Vec<Tenancy>)> {
    let address = local(&lab.nodes().first().context("the cluster has no nodes")?.api)?;
    let node = Cluster::new(&format!("https://{address}"), Some(&lab.authority_path()))?;
    let admin = lab.bootstrap()?;
    let code = secret(&admin.totp)?.code(now_ms());
    let platform = login(&node, &admin.login, &admin.password, &code).await?;
    let mut ids = Vec::new();
    // One after the other, so that each gets the same id, and so the same group, in every run.
    for number in 1..=count {
        let made = must(&platform, Method::POST, "/v1/tenants", &json!({"name": name_of(number)})).await?;
        ids.push(TenantId::new(made["id"].as_u64().context("the created tenant has no id")?));
    }
    let furnish = async |(id, number)| one(&node, &platform, id, number).await.context(name_of(number));
    let tenancies =
        futures::stream::iter(ids.into_iter().zip(1..)).map(furnish).buffered(AT_ONCE).try_collect().await?;
    Ok((platform, tenancies))
}

fn name_of(number: usize) -> String {
    format!("customer{number}")
}

async fn one(node: &Cluster, admin: &Cluster, id: TenantId, number: usize) -> Result<Tenancy> {
    let tenant = name_of(number);
    let name = format!("grace{number}");
    let first = "Quiet-Harbour-Lamp-71";
    let password = "Amber-Window-Stone-38";
    let roles = json!([{"role": "tenant-admin"}, {"role": "agent"}]);
    let user = json!({"login": name, "person": "Grace Bench", "tenant": tenant, "password": first, "grants": roles});
    let created = must(admin, Method::POST, "/v1/users", &user).await?;
    let uri = created["totp_uri"].as_str().context("the created user has no TOTP URI")?;
    let text = uri.split_once("secret=").and_then(|(_, rest)| rest.split('&').next()).context("no TOTP secret")?;
    let secret = secret(text)?;
    // The server accepts the codes of the previous, the current and the next 30-second step, each once and in order.
    settle().await;
    let now = now_ms();
    let step = STEP_SECONDS * 1_000;
    let codes = [now - step, now, now + step].map(|at| secret.code(at));
    let session = login(node, &name, first, &codes[0]).await?;
    let change = json!({"current": first, "new": password, "totp": codes[1]});
    must(&session, Method::PUT, "/v1/me/password", &change).await?;
    let session = login(node, &name, password, &codes[2]).await?;
    let table = json!({"name": TABLE, "fields": [{"name": FIELD, "kind": "text", "merge": "lww"}]});
    must(&session, Method::POST, &format!("/v1/tenants/{tenant}/tables"), &table).await?;
    let indexed = json!({"name": INDEXED, "fields": [{"name": FIELD, "kind": "text"}], "indexes": [[FIELD]]});
    must(&session, Method::POST, &format!("/v1/tenants/{tenant}/tables"), &indexed).await?;
    Ok(Tenancy { tenant, id, token: session.token().unwrap_or_default().to_owned() })
}

/// Waits for the next 30-second step if the current one is about to end, because the codes are made for the current
/// one.
async fn settle() {
    const MARGIN_MS: u64 = 5_000;
    let left = STEP_SECONDS * 1_000 - now_ms() % (STEP_SECONDS * 1_000);
    if left < MARGIN_MS {
        tokio::time::sleep(Duration::from_millis(left + 10)).await;
    }
}

fn secret(text: &str) -> Result<TotpSecret> {
    TotpSecret::from_base32(text).context("not a base32 secret")
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
