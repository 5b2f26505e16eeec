//! A cache of effective accounts, because computing their rights costs more than all other checks of a request.
//!
//! It never serves an outdated one: an entry holds for one version of the control plane, and until the next time at
//! which a grant, an attestation or the password expires.

use identity::Account;
use machine::control::ControlState;
use model::UserId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The maximum number of entries. When it is reached, the cache is cleared.
const ACCOUNTS_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct AccountCache(Mutex<BTreeMap<UserId, CachedAccount>>);

struct CachedAccount {
    control_version: u64,
    valid_ms: Range<u64>,
    account: Arc<Account>,
}

impl AccountCache {
    /// Returns the same as [`ControlState::effective_account`].
    pub fn get(&self, control: &ControlState, user: UserId, now_ms: u64) -> Option<Arc<Account>> {
        let is_valid =
            |entry: &&CachedAccount| entry.control_version == control.version && entry.valid_ms.contains(&now_ms);
        if let Some(entry) = self.0.lock().get(&user).filter(is_valid) {
            return Some(Arc::clone(&entry.account));
        }
        let account = control.effective_account(user, now_ms)?;
        let valid_ms = now_ms..control.effective_until_ms(&account, now_ms);
        let mut entries = self.0.lock();
        if entries.len() >= ACCOUNTS_MAX {
            entries.clear();
        }
        entries
            .insert(user, CachedAccount { control_version: control.version, valid_ms, account: Arc::clone(&account) });
        Some(account)
    }
}
