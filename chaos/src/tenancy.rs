//! The setup for a run: a tenant, its table, and the users whose sessions are used.

use crate::access::{Authenticator, Pass, change_password, login};
use crate::client::{Answer, Client, Endpoint, call, endpoints};
use crate::cluster::Lab;
use crate::process::POLL;
use anyhow::{Context as _, Result, bail};
use holdfast_client::Method;
use model::TenantId;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// The time until changes of the control plane must have reached every node.
const EVERYWHERE_WITHIN: Duration = Duration::from_secs(20);

/// A user to create.
#[derive(Clone, Copy, Debug)]
pub struct Person {
    pub login: &'static str,
    pub name: &'static str,
    pub roles: &'static [&'static str],
    /// The password that the administrator sets.
    pub first_password: &'static str,
    /// The password that the user sets.
    pub password: &'static str,
}

/// The user who administers the tenant's tables and accounts.
pub const MANAGER: Person = Person {
    login: "tessa",
    name: "Tessa Tenant",
    roles: &["tenant-admin"],
    first_password: "First-Key-4711-Garden",
    password: "Juniper+77+Lantern",
};
/// The user who works with the tenant's records.
pub const AGENT: Person = Person {
    login: "olga",
    name: "Olga Operator",
    roles: &["agent"],
    first_password: "First-Key-4712-Meadow",
    password: "Kestrel-42-Harbour",
};

/// A new account after its first logins.
#[derive(Debug)]
pub struct Enrolled {
    /// The session.
    pub pass: Pass,
    /// The server's ids of the login requests.
    pub logins: Vec<String>,
    /// The server's ids of the requests that created the account and changed its password.
    pub changes: Vec<String>,
}

/// A client of a cluster's API, logged in as the platform administrator.
pub struct Site {
    /// The client at 127.0.0.1.
    pub client: Client,
    /// The API endpoints of all nodes.
    pub endpoints: Vec<Endpoint>,
    /// The names of the regions.
    pub regions: Vec<String>,
    /// The platform administrator's session.
    pub admin: Pass,
}

impl Site {
    /// Logs the first administrator in.
    pub async fn enter(lab: &Lab) -> Result<Self> {
        let client = Client::new(&lab.authority()?, None)?;
        let endpoints = endpoints(lab);
        let bootstrap = lab.bootstrap()?;
        let mut device = Authenticator::new(&bootstrap.totp)?;
        let endpoint = endpoints.first().context("the cluster has no nodes")?;
        let admin = login(&client, endpoint, &bootstrap.login, &bootstrap.password, Some(&mut device)).await?;
        let regions = lab.description().regions.iter().map(|region| region.name.clone()).collect();
        Ok(Self { client, endpoints, regions, admin })
    }

    /// Returns the endpoint for administration.
    pub fn front(&self) -> &Endpoint {
        &self.endpoints[0]
    }

    /// Returns the first endpoint of a region.
    pub fn endpoint(&self, region: usize) -> &Endpoint {
        self.endpoints.iter().find(|endpoint| endpoint.region == region).unwrap_or(&self.endpoints[0])
    }

    /// Creates an account, logs in, changes the password, and logs in again.
    pub async fn enrol(&self, by: &Pass, person: Person, tenant: &str) -> Result<Enrolled> {
        let endpoint = self.front();
        let body = json!({
            "login": person.login, "person": person.name, "tenant": tenant, "password": person.first_password,
            "grants": Vec::from_iter(person.roles.iter().map(|role| json!({"role": role}))),
        });
        let created = self.client.must(endpoint, &call(Method::POST, "/v1/users", &by.token).json(&body)).await?;
        let mut device = created.body["totp_uri"].as_str().map(Authenticator::from_uri).transpose()?;
        self.known(by, person.login).await?;
        let first = login(&self.client, endpoint, person.login, person.first_password, device.as_mut()).await?;
        let passwords = (person.first_password, person.password);
        let changed = change_password(&self.client, endpoint, &first, passwords, device.as_mut()).await?;
        let pass = login(&self.client, endpoint, person.login, person.password, device.as_mut()).await?;
        Ok(Enrolled {
            logins: vec![first.request, pass.request.clone()],
            changes: vec![created.request, changed.request],
            pass,
        })
    }

    /// Waits until the administration endpoint has the account. An earlier login would count as a failed one.
    async fn known(&self, by: &Pass, login: &str) -> Result<()> {
        let deadline = Instant::now() + EVERYWHERE_WITHIN;
        loop {
            let answer = self.client.must(self.front(), &call(Method::GET, "/v1/users", &by.token)).await?;
            let users = answer.body["users"].as_array().cloned().unwrap_or_default();
            if users.iter().any(|user| user["login"] == login) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                bail!("the account '{login}' is not known at {} after {EVERYWHERE_WITHIN:?}", self.front().node);
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Creates a tenant whose data may be in all regions.
    pub async fn create_tenant(&self, name: &str, class: u8) -> Result<(TenantId, Answer)> {
        let body = json!({"name": name, "continuity_class": class});
        let call = call(Method::POST, "/v1/tenants", &self.admin.token).json(&body);
        let answer = self.client.must(self.front(), &call).await?;
        let id = answer.body["id"].as_u64().context("the created tenant has no id")?;
        Ok((TenantId::new(id), answer))
    }

    /// Creates a table, as the tenant's own administrator.
    pub async fn create_table(&self, by: &Pass, tenant: &str, table: &str, fields: &Value) -> Result<Answer> {
        let body = json!({"name": table, "fields": fields});
        let call = call(Method::POST, format!("/v1/tenants/{tenant}/tables"), &by.token).json(&body);
        self.client.must(self.front(), &call).await
    }

    /// Waits until a session can use a table at every node.
    pub async fn everywhere(&self, pass: &Pass, tenant: &str, table: &str) -> Result<Duration> {
        let began = Instant::now();
        for endpoint in &self.endpoints {
            loop {
                let call = call(Method::GET, format!("/v1/tenants/{tenant}/tables/{table}"), &pass.token);
                let problem = match self.client.send(endpoint, &call).await {
                    Ok(answer) if answer.is_success() => break,
                    Ok(answer) => answer.problem(),
                    Err(error) => error.to_string(),
                };
                if began.elapsed() >= EVERYWHERE_WITHIN {
                    bail!("{} does not know table {table} after {EVERYWHERE_WITHIN:?}: {problem}", endpoint.node);
                }
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(began.elapsed())
    }
}
