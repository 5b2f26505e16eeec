//! The setup for a run: a tenant, its table, and the users whose sessions are used.

use crate::auth::{Authenticator, Session, change_password, log_in};
use crate::client::{ApiClient, ApiResponse, Endpoint, api_request, node_endpoints};
use crate::cluster::LocalCluster;
use crate::process::POLL_INTERVAL;
use anyhow::{Context as _, Result, bail};
use holdfast_client::Method;
use model::TenantId;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// The time until changes of the control plane must have reached every node.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(20);

/// A user to create.
#[derive(Clone, Copy, Debug)]
pub struct TestUser {
    pub login: &'static str,
    pub name: &'static str,
    pub roles: &'static [&'static str],
    /// The password that the administrator sets.
    pub initial_password: &'static str,
    /// The password that the user sets.
    pub password: &'static str,
}

/// The user who administers the tenant's tables and accounts.
pub const MANAGER: TestUser = TestUser {
    login: "tessa",
    name: "Tessa Tenant",
    roles: &["tenant-admin"],
    initial_password: "First-Key-4711-Garden",
    password: "Juniper+77+Lantern",
};
/// The user who works with the tenant's records.
pub const AGENT: TestUser = TestUser {
    login: "olga",
    name: "Olga Operator",
    roles: &["agent"],
    initial_password: "First-Key-4712-Meadow",
    password: "Kestrel-42-Harbour",
};

/// A new account after its first logins.
#[derive(Debug)]
pub struct EnrolledUser {
    /// The session.
    pub session: Session,
    /// The server's ids of the login requests.
    pub login_request_ids: Vec<String>,
    /// The server's ids of the requests that created the account and changed its password.
    pub change_request_ids: Vec<String>,
}

/// A client of a cluster's API, logged in as the platform administrator.
pub struct ClusterApi {
    /// The client at 127.0.0.1.
    pub client: ApiClient,
    /// The API endpoints of all nodes.
    pub endpoints: Vec<Endpoint>,
    /// The names of the regions.
    pub regions: Vec<String>,
    /// The platform administrator's session.
    pub admin: Session,
}

impl ClusterApi {
    /// Logs the first administrator in.
    pub async fn connect(cluster: &LocalCluster) -> Result<Self> {
        let client = ApiClient::new(&cluster.read_ca_certificate()?, None)?;
        let endpoints = node_endpoints(cluster);
        let bootstrap = cluster.read_bootstrap()?;
        let mut authenticator = Authenticator::new(&bootstrap.totp)?;
        let endpoint = endpoints.first().context("the cluster has no nodes")?;
        let admin = log_in(&client, endpoint, &bootstrap.login, &bootstrap.password, Some(&mut authenticator)).await?;
        let regions = cluster.description().regions.iter().map(|region| region.name.clone()).collect();
        Ok(Self { client, endpoints, regions, admin })
    }

    /// Returns the endpoint for administration.
    pub fn admin_endpoint(&self) -> &Endpoint {
        &self.endpoints[0]
    }

    /// Returns the first endpoint of a region.
    pub fn region_endpoint(&self, region: usize) -> &Endpoint {
        self.endpoints.iter().find(|endpoint| endpoint.region == region).unwrap_or(&self.endpoints[0])
    }

    /// Creates an account, logs in, changes the password, and logs in again.
    pub async fn enrol(&self, admin: &Session, user: TestUser, tenant: &str) -> Result<EnrolledUser> {
        let endpoint = self.admin_endpoint();
        let body = json!({
            "login": user.login, "person": user.name, "tenant": tenant, "password": user.initial_password,
            "grants": Vec::from_iter(user.roles.iter().map(|role| json!({"role": role}))),
        });
        let created =
            self.client.send_ok(endpoint, &api_request(Method::POST, "/v1/users", &admin.token).json(&body)).await?;
        let mut authenticator = created.body["totp_uri"].as_str().map(Authenticator::from_uri).transpose()?;
        self.wait_for_account(admin, user.login).await?;
        let first_session =
            log_in(&self.client, endpoint, user.login, user.initial_password, authenticator.as_mut()).await?;
        let passwords = (user.initial_password, user.password);
        let changed =
            change_password(&self.client, endpoint, &first_session, passwords, authenticator.as_mut()).await?;
        let session = log_in(&self.client, endpoint, user.login, user.password, authenticator.as_mut()).await?;
        Ok(EnrolledUser {
            login_request_ids: vec![first_session.request_id, session.request_id.clone()],
            change_request_ids: vec![created.request_id, changed.request_id],
            session,
        })
    }

    /// Waits until the administration endpoint has the account. An earlier login would count as a failed one.
    async fn wait_for_account(&self, admin: &Session, login: &str) -> Result<()> {
        let deadline = Instant::now() + PROPAGATION_TIMEOUT;
        loop {
            let response = self
                .client
                .send_ok(self.admin_endpoint(), &api_request(Method::GET, "/v1/users", &admin.token))
                .await?;
            let users = response.body["users"].as_array().cloned().unwrap_or_default();
            if users.iter().any(|user| user["login"] == login) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                bail!(
                    "the account '{login}' is not known at {} after {PROPAGATION_TIMEOUT:?}",
                    self.admin_endpoint().node
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Creates a tenant whose data may be in all regions.
    pub async fn create_tenant(&self, name: &str, class: u8) -> Result<(TenantId, ApiResponse)> {
        let body = json!({"name": name, "continuity_class": class});
        let request = api_request(Method::POST, "/v1/tenants", &self.admin.token).json(&body);
        let response = self.client.send_ok(self.admin_endpoint(), &request).await?;
        let id = response.body["id"].as_u64().context("the created tenant has no id")?;
        Ok((TenantId::new(id), response))
    }

    /// Creates a table, as the tenant's own administrator.
    pub async fn create_table(
        &self,
        admin: &Session,
        tenant: &str,
        table: &str,
        fields: &Value,
    ) -> Result<ApiResponse> {
        let body = json!({"name": table, "fields": fields});
        let request = api_request(Method::POST, format!("/v1/tenants/{tenant}/tables"), &admin.token).json(&body);
        self.client.send_ok(self.admin_endpoint(), &request).await
    }

    /// Waits until a session can use a table at every node.
    pub async fn wait_for_table(&self, session: &Session, tenant: &str, table: &str) -> Result<Duration> {
        let started = Instant::now();
        for endpoint in &self.endpoints {
            loop {
                let request = api_request(Method::GET, format!("/v1/tenants/{tenant}/tables/{table}"), &session.token);
                let last_error = match self.client.send(endpoint, &request).await {
                    Ok(response) if response.is_success() => break,
                    Ok(response) => response.describe_problem(),
                    Err(error) => error.to_string(),
                };
                if started.elapsed() >= PROPAGATION_TIMEOUT {
                    bail!("{} does not know table {table} after {PROPAGATION_TIMEOUT:?}: {last_error}", endpoint.node);
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(started.elapsed())
    }
}
