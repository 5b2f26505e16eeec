//! Authentication of requests: verifies the session, applies the quota, and records refusals.

use super::confirmation::{Confirmation, Honoured};
use super::quota::Exceeded;
use crate::node::Node;
use crate::problems::{RETRY_AFTER, starting};
use api::ApiResult;
use api::problem::{Problem, Unauthenticated, Unavailable};
use api::types::Caller;
use identity::service_account::{self, PREFIX};
use identity::{Account, Session, SessionError};
use machine::command::Select;
use machine::control::{Control, platform};
use machine::draft::AuditDraft;
use model::{SessionId, TenantId, UserId};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;

/// The time after which a request beyond a quota is refused. A client that ignores `Retry-After` then sends few
/// requests, and takes little from other tenants.
const REFUSED_AFTER: Duration = Duration::from_millis(100);
/// The time for which a check counts if nothing is written: sessions and access also end by the clock.
const CHECK_LASTS: Duration = Duration::from_millis(100);
/// The pause between two confirmations, and the time limit of one.
const EVERY: Duration = Duration::from_secs(5);
/// The time for which a confirmation counts: less than the minute within which a leaver must be out.
const LASTS: Duration = Duration::from_secs(50);

impl Node {
    /// Verifies the token of a service account. Returns `None` if it is not one.
    pub(super) fn service_account_session(
        &self,
        caller: &Caller,
        token: &str,
        stands: impl Fn(SessionId) -> bool,
    ) -> Option<Result<Session, SessionError>> {
        token.starts_with(PREFIX).then(|| {
            let (control, now_ms) = (self.control(), self.world.clock.wall_ms());
            let find = |name: &str| {
                let id = control.user(name)?.id;
                Some((control.standing(id, now_ms)?, control.profile(id)))
            };
            service_account::verify(token, caller.address, now_ms, |session| !stands(session), find)
        })
    }

    /// Delays or refuses a request if its tenant has used up its quota.
    pub(super) async fn within_quota(&self, caller: &Caller, session: &Session) -> ApiResult<()> {
        let tenant = session.tenant();
        let Some(quota) = self.control().quotas.get(&tenant).copied() else { return Ok(()) };
        let Exceeded { limit, retry_after } = match self.auth.usage.admit(self.world.clock.monotonic(), tenant, quota) {
            Ok(Duration::ZERO) => return Ok(()),
            Ok(wait) => {
                self.metrics.turn_wait_seconds.inc_by(wait.as_secs_f64());
                tokio::time::sleep(wait).await;
                return Ok(());
            }
            Err(exceeded) => exceeded,
        };
        let draft = self.draft(caller, session, audit::Action::QuotaExceeded);
        let draft = AuditDraft { refused: Some(format!("more than {limit}")), ..draft };
        self.record_refusal(tenant, caller.address, Some(session.user()), draft).await?;
        tokio::time::sleep(REFUSED_AFTER).await;
        let detail = format!("the tenant's quota is used up: its users may send {limit} to each node");
        Err(Problem::OverQuota { detail, retry_after })
    }

    /// Verifies `caller.bearer` for `caller.address`. A missing bearer gives
    /// [`Problem::unauthenticated`](api::Problem::unauthenticated).
    ///
    /// A session whose password must be changed is an `Ok` here; methods other than `me`, `change_password`,
    /// `change_second_factor` and `logout` then return
    /// [`Problem::MustChangePassword`](api::Problem::MustChangePassword).
    pub async fn authenticate(&self, caller: &Caller) -> ApiResult<Session> {
        let mut session = self.verified(caller).await?;
        // Only a quota makes a request wait here.
        let checked = self.control().quotas.contains_key(&session.tenant()).then(|| Checked::now(self));
        self.within_quota(caller, &session).await?;
        if checked.is_some_and(|checked| checked.is_outdated(self)) {
            session = Box::pin(self.verified(caller)).await?;
        }
        caller.traffic.bear(session.tenant());
        Ok(session)
    }

    /// Returns the session of a caller as it stands now. Counts for no quota, so that a request may retry.
    pub async fn verified(&self, caller: &Caller) -> ApiResult<Session> {
        let token = caller.bearer.as_deref().ok_or(Problem::unauthenticated())?;
        let keys = self.session_keys().ok_or_else(starting)?;
        let (control, now_ms) = (self.control(), self.world.clock.wall_ms());
        let stands = |session: model::SessionId| {
            let key = Select::Key(session.to_string());
            // If the revocations cannot be read, treat the session as revoked.
            self.platform_records(platform::REVOCATIONS, &key).is_ok_and(|found| found.records.is_empty())
        };
        let of_person = || {
            let account = |user| control.standing(user, now_ms);
            keys.verify(token, caller.address, now_ms, |session| !stands(session), account)
        };
        match self.service_account_session(caller, token, stands).unwrap_or_else(of_person) {
            Ok(session) => {
                if let Some(problem) = self.unconfirmed(&session) {
                    let draft = self.draft(caller, &session, audit::Action::SessionRefused);
                    return Err(self.refuse_unconfirmed(caller, session.account(), draft, problem).await);
                }
                Ok(session)
            }
            Err(error) => Err(self.refuse_session(caller, &error).await),
        }
    }

    /// Returns the response to a valid session that this node does not honour, because it is cut off.
    fn unconfirmed(&self, session: &Session) -> Option<Problem> {
        let is_local = || session.began_in(self.region.id) || owner_of(&self.control(), session.account()).is_some();
        match self.honoured() {
            Honoured::All => None,
            Honoured::Local => (!is_local()).then_some(Problem::Unauthenticated(Unauthenticated::SessionUnconfirmed)),
            Honoured::None => Some(cut_off()),
        }
    }

    /// Records that a session or login was refused because this node is cut off, and returns the problem.
    pub async fn refuse_unconfirmed(
        &self,
        caller: &Caller,
        account: &Account,
        draft: AuditDraft,
        problem: Problem,
    ) -> Problem {
        let draft =
            AuditDraft { action: audit::Action::SessionRefused, refused: Some("session-unconfirmed".into()), ..draft };
        self.record_refusal(account.tenant, caller.address, Some(account.id), draft).await.err().unwrap_or(problem)
    }

    async fn refuse_session(&self, caller: &Caller, error: &SessionError) -> Problem {
        let holder = error.holder();
        let user = holder.and_then(|holder| self.control().users.get(&holder.user).cloned());
        let draft = AuditDraft {
            refused: Some(error.code().into()),
            tenant: holder.and_then(|holder| self.tenant_name(holder.tenant)),
            user: user.map(|account| account.login.as_str().to_owned()),
            session: holder.map(|holder| holder.session),
            address: Some(caller.address.to_canonical().to_string()),
            request_id: Some(format!("{:032x}", caller.request)),
            node: self.local.id,
            ..AuditDraft::new(audit::Action::SessionRefused)
        };
        let tenant = holder.map_or(TenantId::PLATFORM, |holder| holder.tenant);
        match self.record_refusal(tenant, caller.address, holder.map(|holder| holder.user), draft).await {
            Ok(()) => Problem::from(*error),
            Err(unrecorded) => unrecorded,
        }
    }

    /// Returns the sessions that this node honours now. The only region of a cluster cannot be cut off.
    pub fn honoured(&self) -> Honoured {
        let Some(confirmation) = self.auth.confirmation.get().filter(|_| self.cluster.regions.len() > 1) else {
            return Honoured::All;
        };
        let Confirmation { when_cut_off, at_ms } = confirmation;
        let is_recent = self.world.clock.monotonic() < Duration::from_millis(at_ms.load(Ordering::Relaxed)) + LASTS;
        if is_recent { Honoured::All } else { *when_cut_off }
    }
}

/// Returns the owner of a service account; `None` if the account is that of a person.
pub fn owner_of(control: &Control, account: &Account) -> Option<UserId> {
    control.profile(account.id).program.as_ref().map(|program| program.owner)
}

/// The moment of a check. Telling whether it is outdated costs far less than checking again.
pub struct Checked {
    control_version: u64,
    /// Logouts are records of the platform.
    platform: watch::Receiver<()>,
    at: Duration,
}

impl Checked {
    /// Notes the state on which a check is about to rely.
    pub fn now(node: &Node) -> Self {
        let (platform, at) = (node.home().machine.platform_changes(), node.world.clock.monotonic());
        Self { control_version: node.control().version, platform, at }
    }

    /// Returns whether the check has to be repeated.
    pub fn is_outdated(&self, node: &Node) -> bool {
        node.control().version != self.control_version
            || self.platform.has_changed().unwrap_or(true)
            || node.world.clock.monotonic() >= self.at + CHECK_LASTS
    }
}

/// Returns the problem of a node that honours no session.
pub fn cut_off() -> Problem {
    let detail = "this region is cut off, and cannot confirm any account: use another; nothing was done";
    Problem::unavailable(Unavailable::NoQuorum, detail, RETRY_AFTER)
}

/// Confirms the accounts until the node stops.
pub async fn confirm(node: Arc<Node>) {
    let Some(confirmation) = node.auth.confirmation.get().filter(|_| node.cluster.regions.len() > 1) else { return };
    let mut before = Honoured::All;
    loop {
        let asked = node.world.clock.monotonic();
        if tokio::time::timeout(EVERY, is_current(&node)).await == Ok(true) {
            confirmation.at_ms.store(asked.as_millis() as u64, Ordering::Relaxed);
        }
        let honoured = node.honoured();
        match honoured {
            _ if honoured == before => {}
            Honoured::All => tracing::info!("accounts are confirmed again: all sessions are honoured"),
            _ => tracing::warn!(?honoured, "no majority of all nodes confirms the accounts: sessions are refused"),
        }
        before = honoured;
        tokio::time::sleep(EVERY).await;
    }
}

/// Waits until this node has every change of the control plane from before the call.
async fn is_current(node: &Node) -> bool {
    let group = &node.control.group;
    match group.read_index().await {
        Some(index) => group.wait_applied(index).await.is_ok(),
        // A leader of the first release does not know the request.
        None => group.is_led() && node.control.machine.is_past_first().is_ok_and(|is_past| !is_past),
    }
}
