//! The users who work with the tenant, and their API requests.

use crate::http::ClusterApi;
use crate::random::{Random, SeededEntropy};
use crate::setup::{self, PASSWORD};
use crate::world::{NodeHandles, SimWorld};
use identity::totp::TotpSecret;
use identity::{Account, Role};
use machine::control::ControlCommand;
use machine::draft::AuditDraft;
use model::duration::MINUTE_MS;
use reference::{Cluster as _, Node, Request, Response, SendResult};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

pub(super) const TENANT_PATH: &str = "/v1/tenants/acme";
/// The number of attempts, a second apart, of a request that must succeed.
const ATTEMPTS_MAX: usize = 90;

/// A user with a session.
pub(super) struct ApiUser {
    pub api: ClusterApi,
    pub handles: NodeHandles,
    pub token: String,
    /// The ids of the copied parts, each after its person's name. They have no marker.
    pub copied_parts: parking_lot::Mutex<Vec<(&'static str, String)>>,
    /// The ids of the copies that were made from the first bucket.
    pub payment_copies: parking_lot::Mutex<Vec<String>>,
    login: &'static str,
    totp: TotpSecret,
}

impl ApiUser {
    pub async fn create(world: &SimWorld, login: &'static str, tenant: &str, roles: &[Role]) -> Result<Self, String> {
        let node = world.any_node().ok_or("setup: no node")?;
        let tenant = node.control().tenant(tenant).ok_or("setup: no tenant")?.id;
        let entropy = SeededEntropy::new(Random::new(tenant.get(), 0));
        let totp = TotpSecret::generate(&entropy);
        let account = Account { totp: Some(totp.clone()), ..setup::new_account(login, tenant, roles, &entropy) };
        let command = ControlCommand::CreateUser { account, draft: AuditDraft::new(audit::Action::UserCreate) };
        node.propose_control(&command).await.map_err(|error| format!("setup: {error}"))?;
        let mut user = Self {
            api: ClusterApi::new(world),
            handles: Arc::clone(&world.handles),
            token: String::new(),
            copied_parts: Default::default(),
            payment_copies: Default::default(),
            totp,
            login,
        };
        user.log_in().await.map(|()| user)
    }

    pub async fn log_in(&mut self) -> Result<(), String> {
        // The first code may still be the current one, and is used up.
        let ahead_ms = if std::mem::take(&mut self.token).is_empty() { 0 } else { 30_000 };
        let body =
            json!({"login": self.login, "password": PASSWORD, "totp": self.totp.code(self.api.unix_ms() + ahead_ms)});
        let session = self.send_until_ok(0, "POST", "/v1/sessions", body).await?;
        self.token = session["token"].as_str().unwrap_or_default().to_owned();
        Ok(())
    }

    /// Sends a request once. A path without a leading slash is below the tenant's.
    pub async fn send(&self, region: usize, method: &'static str, path: &str, body: Value) -> Option<Response> {
        let mut headers =
            Vec::from_iter((!self.token.is_empty()).then(|| ("authorization", format!("Bearer {}", self.token))));
        match method {
            "PUT" if path.contains("/records/") => headers.push(("if-none-match", "*".into())),
            "PATCH" | "DELETE" if path.starts_with("tables/") => headers.push(("if-match", "*".into())),
            _ => {}
        }
        let path = if path.starts_with('/') { path.to_owned() } else { format!("{TENANT_PATH}/{path}") };
        let request = Request { method, path, headers, body: Some(body).filter(|body| !body.is_null()) };
        match self.api.send(Node { region, index: 0 }, &request).await {
            SendResult::Response(response) => Some(response),
            SendResult::NotSent | SendResult::NoResponse => {
                // Otherwise a whole history would pass while its node is down.
                tokio::time::sleep(Duration::from_secs(1)).await;
                None
            }
        }
    }

    /// Returns the first response to a `GET`, whatever its status. The node may still be starting after a fault.
    pub async fn get(&self, region: usize, path: &str) -> Result<Response, String> {
        for _ in 0..ATTEMPTS_MAX {
            if let Some(response) = self.send(region, "GET", path, Value::Null).await {
                return Ok(response);
            }
        }
        Err(format!("service: no response to {path}"))
    }

    pub async fn send_until_ok(
        &self,
        region: usize,
        method: &'static str,
        path: &str,
        body: Value,
    ) -> Result<Value, String> {
        self.send_until(region, (method, path, body), |_| true).await
    }

    /// Retries a request until it succeeds with the expected body.
    pub async fn send_until(
        &self,
        region: usize,
        (method, path, body): (&'static str, &str, Value),
        is_expected: impl Fn(&Value) -> bool,
    ) -> Result<Value, String> {
        let mut last_body = Value::Null;
        for _ in 0..ATTEMPTS_MAX {
            match self.send(region, method, path, body.clone()).await {
                Some(response) if response.status < 300 && is_expected(&response.body) => return Ok(response.body),
                response => last_body = response.map_or(last_body, |response| response.body),
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Err(format!("subject: {method} {path} {body} still gets {last_body}"))
    }

    /// Backs both regions up, with the files of their recordings. Returns whether a backup is dated in the future.
    pub async fn back_up(&self) -> Result<bool, String> {
        let mut is_misdated = false;
        for region in 0..2 {
            let requested_ms =
                self.send_until_ok(region, "POST", "/v1/backups", Value::Null).await?["requested_ms"].as_u64();
            let is_complete = |status: &Value| {
                status["last"]["moment_ms"].as_u64() >= requested_ms
                    && status["recordings"]["through"].as_u64() >= status["last"]["number"].as_u64()
            };
            let status = self.send_until(region, ("GET", "/v1/backups", Value::Null), is_complete).await?;
            is_misdated |= status["last"]["moment_ms"].as_u64() > Some(self.api.unix_ms() + MINUTE_MS);
        }
        Ok(is_misdated)
    }
}

pub(super) fn json_items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
