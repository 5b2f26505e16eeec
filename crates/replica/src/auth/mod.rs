//! Authentication and authorisation, which every request passes: [`session`] verifies the caller, and [`authorize`]
//! decides what it may do. Accounts and grants are managed in the crate `iam`.

mod access_keys;
mod account_cache;
pub mod authorize;
pub mod confirmation;
pub mod quota;
pub mod session;
pub mod uses;

use account_cache::AccountCache;
use confirmation::AccountConfirmation;
use identity::{Capability, Policy, SessionKeys};
use model::UserId;
use parking_lot::Mutex;
use quota::QuotaUsage;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, OnceLock};
use uses::PermissionUses;

/// The built-in Cedar policies, which say what each role may do. They are static so that a process validates them only
/// once, even if it simulates many nodes.
pub static POLICY: LazyLock<Arc<Policy>> = LazyLock::new(|| Arc::new(Policy::builtin()));

/// The state that one node keeps in memory to check requests. Other nodes have their own.
#[derive(Default)]
pub struct AuthState {
    /// The requests and bytes that each tenant with a quota may still use. Requests beyond that wait or are refused.
    pub quota_usage: QuotaUsage,
    /// The permissions that users have exercised on this node, until `iam::access` stores them.
    pub permission_uses: PermissionUses,
    /// The time at which this node last knew its copy of the accounts to be current, and the sessions that it accepts
    /// once that is too long ago: a node that is cut off cannot learn that an account was disabled.
    ///
    /// It is set from the configuration when the node starts on a real machine. While unset, no session is refused for
    /// that reason.
    pub confirmation: OnceLock<AccountConfirmation>,
    /// A cache of each caller's account with the roles that count now.
    accounts: AccountCache,
    /// A cache of each caller's permissions, so that a request need not evaluate [`POLICY`]. [`authorize`] fills it,
    /// and clears it when it is full.
    capabilities: Mutex<BTreeMap<CapabilityKey, Arc<Capability>>>,
    /// A cache of the keys that sign and verify session tokens, with the version of the control plane's state from
    /// which they were read. They are read again when that version changes. `None` until the first use.
    session_keys: Mutex<Option<(u64, Arc<SessionKeys>)>>,
}

/// The facts by which permissions are cached, in this order:
/// 1. The user.
/// 2. The account's epoch, a counter that rises when its password, second factor or grants change.
/// 3. Whether the session was opened with a second factor.
/// 4. Whether the password must be changed first. A password can expire without a new epoch.
type CapabilityKey = (UserId, u32, bool, bool);
