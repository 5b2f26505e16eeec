//! Accounts: users, service accounts, logins, second factors, single sign-on and provisioning.
//!
//! Start with `sessions` (login) and `credentials` (passwords, codes, lockout). `routes` only maps HTTP to handlers.
//! `open_sessions` is a background task.

mod access_keys;
mod credentials;
pub mod hashing;
pub mod leaked_passwords;
pub mod login_methods;
mod oidc;
mod oidc_provider;
pub mod open_sessions;
mod passkeys;
mod recovery;
pub mod routes;
mod scim;
mod service_accounts;
mod sessions;
mod users;

use crate::access::AccessWorkflow;
use api::ApiResult;
use hashing::HashingPool;
use identity::password::HashCost;
use leaked_passwords::LeakedPasswords;
use login_methods::LoginMethods;
use replica::Node;
use replica::problems::starting_problem;
use std::sync::{Arc, OnceLock};

/// The handlers of requests for accounts and sessions.
pub struct Accounts {
    node: Arc<Node>,
    workflow: Arc<AccessWorkflow>,
    /// The lifetime of sessions.
    session_lifetime_ms: u64,
    hashing_pool: HashingPool,
    /// The operator's list of leaked passwords, if there is one.
    pub leaked_passwords: OnceLock<Arc<LeakedPasswords>>,
    /// The settings of passkeys and identity providers. Simulated nodes have none.
    pub login_methods: OnceLock<LoginMethods>,
    /// The URL of this node's S3 endpoint, if it has one.
    pub s3_url: OnceLock<String>,
}

impl Accounts {
    fn login_methods(&self) -> ApiResult<&LoginMethods> {
        self.login_methods.get().ok_or_else(starting_problem)
    }

    pub fn new(node: Arc<Node>, workflow: Arc<AccessWorkflow>, session_lifetime_ms: u64, cost: HashCost) -> Self {
        Self {
            node,
            workflow,
            session_lifetime_ms,
            hashing_pool: HashingPool::new(cost),
            leaked_passwords: Default::default(),
            login_methods: Default::default(),
            s3_url: Default::default(),
        }
    }
}
