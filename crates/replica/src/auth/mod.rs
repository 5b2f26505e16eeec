//! Authentication and authorisation, which every request passes: [`session`] verifies the caller, and [`authorize`]
//! decides what it may do. Accounts and grants are managed in the crate `iam`.

pub mod authorize;
pub mod confirmation;
pub mod quota;
pub mod session;
pub mod uses;

use confirmation::Confirmation;
use identity::{Capability, Policy, SessionKeys};
use model::UserId;
use parking_lot::Mutex;
use quota::Usage;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, OnceLock};
use uses::Uses;

/// The built-in policies, checked once for all nodes of a simulation.
pub static POLICY: LazyLock<Arc<Policy>> = LazyLock::new(|| Arc::new(Policy::builtin()));

/// The caches and counters of one node.
#[derive(Default)]
pub struct Auth {
    /// The traffic of tenants that have a quota.
    pub usage: Usage,
    pub uses: Uses,
    /// The age of this node's copy of the accounts. Without it, all sessions are honoured.
    pub confirmation: OnceLock<Confirmation>,
    /// By user, epoch of the account, second factor, and whether the password must be changed.
    capabilities: Mutex<BTreeMap<(UserId, u32, bool, bool), Arc<Capability>>>,
    /// The keys, and the version of the control plane that they are from.
    session_keys: Mutex<Option<(u64, Arc<SessionKeys>)>>,
}
