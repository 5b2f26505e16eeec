//! The permissions that were used lately. Requests only add to a set; `iam::access` stores it.

use identity::{Action, Resource, Session};
use model::UserId;
use parking_lot::Mutex;
use std::collections::BTreeSet;

/// The highest number of different uses of a round. Further ones count when they are repeated.
const USES_MAX: usize = 100_000;

/// One use of a permission.
pub type Use = (UserId, Action, Resource);

/// The permissions that were used on this node since the last round.
#[derive(Default)]
pub struct Uses(pub Mutex<BTreeSet<Use>>);

impl Uses {
    /// Notes that a session was permitted an action.
    pub fn note(&self, session: &Session, action: Action, resource: Resource) {
        let mut uses = self.0.lock();
        if uses.len() < USES_MAX {
            uses.insert((session.user(), action, resource));
        }
    }
}
