//! Tracks the last use of each grant, so that reviews can propose to end unused ones.
//!
//! Requests only add the permission that they used to a set in memory. A task finds the grants that give it, and stores
//! at most one timestamp a day for each, which replicates to all regions.

use api::ApiResult;
use identity::access::AccessGrant;
use identity::{Account, Subject};
use machine::command::WriteCondition;
use machine::control::{ControlState, platform};
use machine::draft::AuditDraft;
use replica::Node;
use replica::audit_log::record::platform_draft;
use replica::auth::POLICY;
use replica::auth::uses::PermissionUse;
use std::sync::Arc;
use std::time::Duration;

const FLUSH_INTERVAL: Duration = Duration::from_secs(60);
/// The age from which a stored use is replaced.
const PRECISION_MS: u64 = 24 * 60 * 60 * 1000;

/// Returns the time of the last use of a grant in any region, to the day, in Unix milliseconds.
pub(crate) fn last_used_ms(node: &Node, access_grant: &AccessGrant) -> Option<u64> {
    node.json_record(platform::GRANT_USES, &access_grant.id.to_string()).ok()?.map(|(_, used_ms)| used_ms)
}

/// Stores uses until the node stops.
pub async fn run(node: Arc<Node>) {
    loop {
        tokio::time::sleep(FLUSH_INTERVAL).await;
        let mut uses = std::mem::take(&mut *node.auth.permission_uses.0.lock());
        while let Some(&permission_use) = uses.first() {
            if store_use(&node, permission_use).await.is_err() {
                // The region has no quorum: the next round tries again.
                node.auth.permission_uses.0.lock().append(&mut uses);
            }
            uses.remove(&permission_use);
            tokio::task::yield_now().await;
        }
    }
}

async fn store_use(node: &Node, permission_use: PermissionUse) -> ApiResult<()> {
    let control = node.control();
    let now_ms = node.now_ms();
    let needs_update = |access_grant: &AccessGrant| {
        let is_stale = || last_used_ms(node, access_grant).is_none_or(|used_ms| used_ms + PRECISION_MS <= now_ms);
        access_grant.is_active(now_ms) && is_stale() && grant_permits(&control, access_grant, permission_use, now_ms)
    };
    let access_grants: Vec<Arc<AccessGrant>> =
        control.access.for_user(permission_use.0).filter(|access_grant| needs_update(access_grant)).cloned().collect();
    for access_grant in access_grants {
        let draft = platform_draft(node, audit::Action::AccessUse, format!("access/{}", access_grant.id));
        let draft = AuditDraft { tenant: node.tenant_name(access_grant.tenant), user: None, ..draft };
        node.store_json(platform::GRANT_USES, access_grant.id.to_string(), WriteCondition::Always, &now_ms, draft)
            .await?;
    }
    Ok(())
}

/// Returns whether the roles of this grant alone permit a use, assuming a session with a second factor.
fn grant_permits(
    control: &ControlState,
    access_grant: &AccessGrant,
    (user, action, resource): PermissionUse,
    now_ms: u64,
) -> bool {
    control.account(user).is_some_and(|account| {
        let roles = control.roles(account, now_ms).into_iter();
        let granted_roles = roles.filter(|role| {
            role.withheld.is_none() && role.access_grant.is_some_and(|source| source.id == access_grant.id)
        });
        let restricted_account = Account {
            grants: granted_roles.map(|role| role.grant).collect(),
            must_change: false,
            ..Account::clone(account)
        };
        POLICY.decide(Subject::new(&restricted_account, true), action, resource).is_ok()
    })
}
