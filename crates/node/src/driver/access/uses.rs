//! The last use of each access, from which reviews propose to end unused ones.
//!
//! Requests only add to a set in memory. A task finds the accesses behind it, and stores at most one time a day for
//! each, which replicates to all regions.

use crate::driver::detection::record::draft;
use crate::node::Node;
use api::core::Answer;
use identity::access::{Access, GroupRole};
use identity::{Account, Action, Resource, Session, Subject};
use machine::command::Condition;
use machine::control::{Control, platform};
use machine::draft::AuditDraft;
use model::UserId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The pause between two rounds of the task.
const EVERY: Duration = Duration::from_secs(60);
/// The age from which a stored use is replaced.
const PRECISION_MS: u64 = 24 * 60 * 60 * 1000;
/// The highest number of different uses of a round. Further ones count when they are repeated.
const USES_MAX: usize = 100_000;

type Use = (UserId, Action, Resource);

/// The permissions that were used on this node since the last round.
#[derive(Default)]
pub(crate) struct Uses(Mutex<BTreeSet<Use>>);

impl Uses {
    /// Notes that a session was permitted an action.
    pub fn note(&self, session: &Session, action: Action, resource: Resource) {
        let mut uses = self.0.lock();
        if uses.len() < USES_MAX {
            uses.insert((session.user(), action, resource));
        }
    }
}

impl Node {
    /// Returns the time of the last use of an access in any region, to the day, in Unix milliseconds.
    pub(crate) fn used_ms(&self, access: &Access) -> Option<u64> {
        self.json_record(platform::USES, &access.id.to_string()).ok()?.map(|(_, at_ms)| at_ms)
    }
}

/// Stores uses until the node stops.
pub(crate) async fn run(node: Arc<Node>) {
    loop {
        tokio::time::sleep(EVERY).await;
        let mut uses = std::mem::take(&mut *node.uses.0.lock());
        while let Some(&one) = uses.first() {
            if store(&node, one).await.is_err() {
                // The region has no quorum: the next round tries again.
                node.uses.0.lock().append(&mut uses);
            }
            uses.remove(&one);
            tokio::task::yield_now().await;
        }
    }
}

async fn store(node: &Node, used: Use) -> Answer<()> {
    let (control, now_ms) = (node.control(), node.now_ms());
    let is_news = |access: &Access| {
        let is_stale = || node.used_ms(access).is_none_or(|at_ms| at_ms + PRECISION_MS <= now_ms);
        access.is_active(now_ms) && is_stale() && permits(node, &control, access, used)
    };
    let accesses: Vec<Arc<Access>> = control.access.of(used.0).filter(|access| is_news(access)).cloned().collect();
    for access in accesses {
        let draft = draft(node, audit::Action::AccessUse, format!("access/{}", access.id));
        let draft = AuditDraft { tenant: node.tenant_name(access.tenant), user: None, ..draft };
        node.keep_json(platform::USES, access.id.to_string(), Condition::Nothing, &now_ms, draft).await?;
    }
    Ok(())
}

/// Returns whether an access alone permits a use.
fn permits(node: &Node, control: &Control, access: &Access, (user, action, resource): Use) -> bool {
    let concept = control.access.concept(access.tenant);
    concept.groups.get(&access.wish.group).zip(control.account(user)).is_some_and(|(group, account)| {
        let alone = Account {
            grants: group.roles.iter().map(GroupRole::narrowed).collect(),
            must_change: false,
            ..Account::clone(account)
        };
        node.policy.decide(Subject::new(&alone, true), action, resource).is_ok()
    })
}
