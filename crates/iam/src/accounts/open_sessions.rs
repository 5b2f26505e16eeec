//! The open sessions of people, which are listed so that the end of each is in the audit log, once.
//!
//! A login stores a record of the platform together with its audit log entry. The leader of the home group, in the
//! region where the session began, deletes the record together with the entry `session.end`. Deleting a missing record
//! writes no entry, so retries and two leaders do no harm. Requests never read the list: tokens are checked without it.

use api::ApiResult;
use identity::{Account, IssuedToken};
use machine::command::{Command, RecordSelection, WriteCondition};
use machine::control::{ControlState, platform};
use machine::draft::AuditDraft;
use machine::retention::cleanup::{ExpiredRecords, PurgeCommand};
use model::limit::TRANSACTION_OPERATIONS_MAX;
use model::{Hlc, RegionId, SessionId, TenantId, UserId};
use replica::Node;
use replica::platform::decode_record;
use replica::problems::submit_problem;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The pause between two passes through the region's sessions.
const PASS_INTERVAL: Duration = Duration::from_secs(5);
/// The pause between two pages of one pass.
const PAGE_INTERVAL: Duration = Duration::from_millis(20);
/// The number of sessions in a page: as many as one command can delete.
const PAGE_SESSIONS_MAX: u32 = TRANSACTION_OPERATIONS_MAX as u32;

/// The record of a session. It replicates to all regions and is not erased with a tenant, so it has no names.
#[derive(Serialize, Deserialize)]
struct OpenSession {
    id: SessionId,
    user: UserId,
    /// The epoch in the token, which also counts the grants that the user has lost.
    epoch: u32,
    /// The epoch of the account as it was stored.
    stored_epoch: u32,
    expires_ms: u64,
    #[serde(default)]
    address: Option<String>,
}

impl OpenSession {
    /// Returns the reason why the session has ended, apart from a logout.
    fn end_reason(&self, control: &ControlState, now_ms: u64) -> Option<&'static str> {
        if now_ms >= self.expires_ms {
            return Some("expired");
        }
        // This node may lag behind the one that issued the token: an unknown account or an older epoch ends nothing.
        let stored = control.users.get(&self.user)?;
        if control.is_deleted(stored.tenant) {
            Some("tenant-deleted")
        } else if control.effective_account(self.user, now_ms)?.epoch <= self.epoch {
            None
        } else if stored.disabled {
            Some("account-disabled")
        } else if stored.epoch > self.stored_epoch {
            Some("account-changed")
        } else {
            Some("access-ended")
        }
    }
}

/// Writes the audit log entry of a login, and lists its session in the same commit. `account` is the effective one.
pub(super) async fn record_start(
    node: &Node,
    account: &Account,
    issued: &IssuedToken,
    draft: AuditDraft,
) -> ApiResult<()> {
    let control = node.control();
    let session = OpenSession {
        id: issued.session,
        user: account.id,
        epoch: account.epoch,
        stored_epoch: control.users.get(&account.id).map_or(account.epoch, |stored| stored.epoch),
        expires_ms: issued.expires_ms,
        address: draft.address.clone(),
    };
    let key = format!("{}/{}", node.region.id.get(), issued.session);
    node.store_json(platform::SESSIONS, key, WriteCondition::Always, &session, draft).await
}

/// Audits the ends of this region's sessions until the node stops. The first region also does so for regions that are
/// gone. Acts only while this node leads the home group.
pub async fn run(node: Arc<Node>) {
    // The regions that the current pass has yet to finish, and the position in the last of them.
    let mut regions: Vec<RegionId> = Vec::new();
    let mut after: Option<String> = None;
    loop {
        tokio::time::sleep(if regions.is_empty() { PASS_INTERVAL } else { PAGE_INTERVAL }).await;
        if !node.home_group().group.is_leader() {
            regions = Vec::new();
            after = None;
            continue;
        }
        if regions.is_empty() {
            regions = node.represented_regions();
        }
        let Some(region) = regions.pop() else { continue };
        after = sweep_page(&node, region, after).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "the end of a session could not be recorded; retrying");
            None
        });
        if after.is_some() {
            regions.push(region);
        }
    }
}

/// Closes the ended sessions of the page after a key. Returns the key after which the next page begins, if any.
async fn sweep_page(node: &Node, region: RegionId, after: Option<String>) -> ApiResult<Option<String>> {
    // Before the first round of clock requests, this node has only its own clock, which may be wrong.
    node.clocks.wait_first_poll().await;
    let region = region.get();
    // `0` is the character after `/`.
    let from = format!("{region}/");
    let to = Some(format!("{region}0"));
    let page = node
        .platform_records(platform::SESSIONS, &RecordSelection::Range { from, to, after, limit: PAGE_SESSIONS_MAX })?;
    let control = node.control();
    let now_ms = node.world.clock.wall_ms();
    let mut logged_out = Vec::new();
    for (key, record) in page.records {
        let Some((_, session)) = decode_record::<OpenSession>(&key, &record) else { continue };
        if is_logged_out(node, session.id)? {
            logged_out.push(key);
        } else if let Some(reason) = session.end_reason(&control, now_ms) {
            let account = control.users.get(&session.user);
            let draft = AuditDraft {
                tenant: account.and_then(|account| node.tenant_name(account.tenant)),
                user: account.map(|account| account.login.as_str().to_owned()),
                session: Some(session.id),
                address: session.address,
                fields: vec![reason.to_owned()],
                ..AuditDraft::new(audit::Action::SessionEnd)
            };
            delete_sessions(node, vec![key], draft).await?;
        }
    }
    // These sessions have their `logout`, so one entry for the removal of their records is enough.
    if !logged_out.is_empty() {
        let tenant = Some("platform".into());
        let resource = Some(format!("platform/{}", platform::SESSIONS.get()));
        let draft = AuditDraft { tenant, resource, ..AuditDraft::new(audit::Action::RecordExpire) };
        delete_sessions(node, logged_out, draft).await?;
    }
    Ok(page.next_cursor)
}

pub(super) fn is_logged_out(node: &Node, session: SessionId) -> ApiResult<bool> {
    Ok(!node.platform_records(platform::REVOCATIONS, &RecordSelection::Key(session.to_string()))?.records.is_empty())
}

/// Deletes records of sessions. The entry is written only if one of them still exists.
async fn delete_sessions(node: &Node, keys: Vec<String>, draft: AuditDraft) -> ApiResult<()> {
    let command = Command::Purge(PurgeCommand::Expire(ExpiredRecords {
        tenant: TenantId::PLATFORM,
        table: platform::SESSIONS,
        schema_version: 1,
        keys,
        before: Hlc::from_bits(u64::MAX),
        draft: AuditDraft { node: node.local.id, ..draft },
    }));
    node.propose(node.home_group_id(), &command).await.map(drop).map_err(submit_problem)
}

#[cfg(test)]
mod tests {
    use super::*;
    use identity::Login;
    use identity::password::PasswordHash;

    #[test]
    fn node_with_stale_account_data_does_not_end_session_early() {
        let mut control = ControlState::default();
        let user = UserId::new(1);
        let tenant = TenantId::PLATFORM;
        let session = |epoch| OpenSession {
            id: SessionId::new([0; 16]),
            user,
            epoch,
            stored_epoch: epoch,
            expires_ms: 99,
            address: None,
        };
        assert_eq!(session(1).end_reason(&control, 0), None);
        let account = Account {
            id: user,
            login: Login::parse("ann").unwrap(),
            person: "Ann".into(),
            tenant,
            grants: Vec::new(),
            password: PasswordHash::none(),
            totp: None,
            totp_last: None,
            is_factor_required: false,
            must_change: false,
            disabled: false,
            epoch: 1,
        };
        control.users.insert(user, Arc::new(account));
        assert_eq!([98, 99].map(|now_ms| session(2).end_reason(&control, now_ms)), [None, Some("expired")]);
    }
}
