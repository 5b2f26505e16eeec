//! The permissions that were used recently. Requests only add to a set; `iam::access` stores it periodically.

use identity::{Action, Resource, Session};
use model::UserId;
use parking_lot::Mutex;
use std::collections::BTreeSet;

/// The maximum size of the set. Further uses are dropped until it has been stored.
const USES_MAX: usize = 100_000;

pub type Use = (UserId, Action, Resource);

/// The permissions that were used on this node since the set was last stored.
#[derive(Default)]
pub struct Uses(pub Mutex<BTreeSet<Use>>);

impl Uses {
    pub fn note(&self, session: &Session, action: Action, resource: Resource) {
        let mut uses = self.0.lock();
        if uses.len() < USES_MAX {
            uses.insert((session.user(), action, resource));
        }
    }
}
