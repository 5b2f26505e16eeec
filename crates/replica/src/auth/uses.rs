//! The permissions that were used recently. Requests only add to a set; `iam::access` stores it periodically.

use identity::{Action, Resource, Session};
use model::UserId;
use parking_lot::Mutex;
use std::collections::BTreeSet;

/// The maximum size of the set. Further uses are dropped until it has been stored.
const USES_MAX: usize = 100_000;

pub type PermissionUse = (UserId, Action, Resource);

/// The permissions that were used on this node since the set was last stored.
#[derive(Default)]
pub struct PermissionUses(pub Mutex<BTreeSet<PermissionUse>>);

impl PermissionUses {
    pub fn record(&self, session: &Session, action: Action, resource: Resource) {
        let mut uses = self.0.lock();
        if uses.len() < USES_MAX {
            uses.insert((session.user(), action, resource));
        }
    }
}
