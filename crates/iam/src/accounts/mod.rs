//! Accounts: users, service accounts, logins, second factors, single sign-on and provisioning.
//!
//! Start with `sessions` (login) and `credentials` (passwords, codes, lockout). `routes` only maps HTTP to handlers.
//! `open_sessions` is a background task.

mod access_keys;
mod credentials;
pub mod hashing;
pub mod leaked;
pub mod logins;
mod oidc;
pub mod open_sessions;
mod passkeys;
mod provider;
mod recovery;
pub mod routes;
mod scim;
mod service_accounts;
mod sessions;
mod users;

use crate::access::Workflow;
use api::ApiResult;
use hashing::Hashing;
use identity::password::HashCost;
use leaked::Leaked;
use logins::Logins;
use replica::Node;
use replica::problems::starting_problem;
use std::sync::{Arc, OnceLock};

/// The handlers of requests for accounts and sessions.
pub struct Accounts {
    node: Arc<Node>,
    workflow: Arc<Workflow>,
    /// The lifetime of sessions.
    session_ms: u64,
    hashing: Hashing,
    /// The operator's list of leaked passwords, if there is one.
    pub leaked: OnceLock<Arc<Leaked>>,
    /// The settings of passkeys and identity providers. Simulated nodes have none.
    pub logins: OnceLock<Logins>,
    /// The URL of this node's S3 endpoint, if it has one.
    pub s3_url: OnceLock<String>,
}

impl Accounts {
    fn logins(&self) -> ApiResult<&Logins> {
        self.logins.get().ok_or_else(starting_problem)
    }

    pub fn new(node: Arc<Node>, workflow: Arc<Workflow>, session_ms: u64, cost: HashCost) -> Self {
        Self {
            node,
            workflow,
            session_ms,
            hashing: Hashing::new(cost),
            leaked: Default::default(),
            logins: Default::default(),
            s3_url: Default::default(),
        }
    }
}
