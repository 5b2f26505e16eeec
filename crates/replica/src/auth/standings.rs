//! A cache of the standings of accounts, because computing their rights costs more than all other checks of a request.
//!
//! It never serves an outdated one: an entry holds for one version of the control plane, and until the next time at
//! which an access, an attestation or the password expires.

use identity::Account;
use machine::control::Control;
use model::UserId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The maximum number of entries. When it is reached, the cache is cleared.
const STANDINGS_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct Standings(Mutex<BTreeMap<UserId, Entry>>);

struct Entry {
    control_version: u64,
    valid_ms: Range<u64>,
    account: Arc<Account>,
}

impl Standings {
    /// Returns the same as [`Control::standing`].
    pub fn get(&self, control: &Control, user: UserId, now_ms: u64) -> Option<Arc<Account>> {
        let is_valid = |entry: &&Entry| entry.control_version == control.version && entry.valid_ms.contains(&now_ms);
        if let Some(entry) = self.0.lock().get(&user).filter(is_valid) {
            return Some(Arc::clone(&entry.account));
        }
        let account = control.standing(user, now_ms)?;
        let valid_ms = now_ms..control.standing_changes_ms(&account, now_ms);
        let mut entries = self.0.lock();
        if entries.len() >= STANDINGS_MAX {
            entries.clear();
        }
        entries.insert(user, Entry { control_version: control.version, valid_ms, account: Arc::clone(&account) });
        Some(account)
    }
}
