//! Authentication of requests: verifies the session, applies the quota, and records refusals.
//!
//! A token is a user's signed session or a service account's secret. Both are checked against the *effective account*
//! (its current roles and password expiry) and the revocations. If no majority of all nodes has confirmed this node's
//! copy of the accounts for [`CONFIRMATION_TTL`], the node is *cut off*, and accepts only the sessions configured for that.
//! An access key stands for the token that it was made from, and passes the same checks.

use super::confirmation::{AccountConfirmation, CutOffPolicy};
use super::quota::QuotaExceededError;
use crate::defects;
use crate::node::Node;
use crate::problems::{RETRY_AFTER, starting_problem};
use api::ApiResult;
use api::problem::{AuthFailure, Problem, UnavailableReason};
use api::types::{Caller, Requester};
use identity::access_key::{AccessKeyId, SERVICE_ACCOUNT_PREFIX};
use identity::lockout::counting_address;
use identity::service_account::{self, PREFIX};
use identity::session::TokenOwner;
use identity::{Account, Session, SessionError, SessionKeys};
use machine::command::RecordSelection;
use machine::control::{ControlState, platform};
use machine::draft::AuditDraft;
use model::{SessionId, TenantId, UserId};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;

/// The delay before a request beyond its quota is refused. A client that ignores `Retry-After` then sends few requests.
const REFUSAL_DELAY: Duration = Duration::from_millis(100);
/// The time for which a check stays valid if nothing is written: sessions and grants also expire by the clock.
const CHECK_TTL: Duration = Duration::from_millis(100);
/// The pause between two [confirmations](super::confirmation), and the time limit of one.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(5);
/// The time for which a confirmation is valid: less than the minute within which a disabled user must lose access.
const CONFIRMATION_TTL: Duration = Duration::from_secs(50);
/// The time after which a node that is cut off accepts no session, with the safeguard `baseline`.
const CUT_OFF_TIME_MAX: Duration = Duration::from_secs(3_600);

impl Node {
    /// Checks a caller's token or access key against the current accounts and revocations.
    fn verify_credential(&self, caller: &Caller, keys: &SessionKeys) -> Result<Session, SessionError> {
        let control = self.control();
        let now_ms = self.world.clock.wall_ms();
        let is_revoked = |session: SessionId| {
            let key = RecordSelection::Key(session.to_string());
            // If the revocations cannot be read, treat the session as revoked.
            !self.platform_records(platform::REVOCATIONS, &key).is_ok_and(|page| page.records.is_empty())
        };
        let account = |user: UserId| self.auth.accounts.get(&control, user, now_ms);
        let with_profile = |user: UserId| Some((account(control.account(user)?.id)?, control.profile(user)));
        let token = caller.bearer.as_deref().unwrap_or_default();
        let verify = |address| match &caller.access_key {
            Some(id) => {
                let id = AccessKeyId::parse(id).ok_or(SessionError::Malformed)?;
                id.signed_session(keys, address, now_ms, is_revoked, with_profile)
            }
            None if token.starts_with(PREFIX) => {
                let find = |name: &str| with_profile(control.user(name)?.id);
                service_account::verify(token, address, now_ms, is_revoked, find)
            }
            None => keys.verify(token, address, now_ms, is_revoked, account),
        };
        if !is_service_account(caller) {
            return match verify(caller.address) {
                Err(_) if self.home_group().machine.has_defect(defects::ADDRESS_IGNORED) => {
                    verify(counting_address(caller.address))
                }
                result => result,
            };
        }
        let session = verify(caller.address)?;
        let user = session.user();
        let tenant = session.tenant();
        // Outside strict mode, a secret that a leaver may know works until it expires.
        if control.is_strict(tenant)
            && control.is_exposed(user, session.id())
            && !(caller.is_scim && control.may_only_disable(user, session.id(), now_ms))
        {
            return Err(SessionError::Revoked(TokenOwner { session: session.id(), user, tenant }));
        }
        Ok(session)
    }

    /// Delays or refuses a request if its tenant has used up its quota.
    pub(super) async fn enforce_quota(&self, requester: &Requester) -> ApiResult<()> {
        let tenant = requester.session.tenant();
        let Some(quota) = self.control().quotas.get(&tenant).copied() else { return Ok(()) };
        let QuotaExceededError { limit, retry_after } =
            match self.auth.quota_usage.admit(self.world.clock.monotonic(), tenant, quota) {
                Ok(Duration::ZERO) => return Ok(()),
                Ok(wait) => {
                    self.metrics.quota_wait_seconds.inc_by(wait.as_secs_f64());
                    tokio::time::sleep(wait).await;
                    return Ok(());
                }
                Err(exceeded) => exceeded,
            };
        let draft = self.caller_draft(requester, audit::Action::QuotaExceeded);
        let draft = AuditDraft { refused: Some(format!("more than {limit}")), ..draft };
        self.audit_repeatable_refusal(tenant, requester.caller.address, Some(requester.session.user()), draft).await?;
        tokio::time::sleep(REFUSAL_DELAY).await;
        let detail = format!("the tenant's quota is used up: its users may send {limit} to each node");
        Err(Problem::OverQuota { detail, retry_after })
    }

    /// Verifies [`Caller::credential`] for `caller.address`, and applies the tenant's quota.
    ///
    /// A session whose password must be changed is accepted here. Authorisation then refuses it with
    /// [`Problem::MustChangePassword`], except for `me`, `change_password`, `change_second_factor` and `logout`.
    pub async fn authenticate(&self, caller: Caller) -> ApiResult<Requester> {
        let mut requester = Requester { session: self.verify_session(&caller).await?, caller };
        // Only a quota makes a request wait here. The session may end meanwhile, so it is verified again if necessary.
        let snapshot =
            self.control().quotas.contains_key(&requester.session.tenant()).then(|| AuthSnapshot::take(self));
        self.enforce_quota(&requester).await?;
        if snapshot.is_some_and(|snapshot| snapshot.is_outdated(self)) {
            requester.session = Box::pin(self.verify_session(&requester.caller)).await?;
        }
        // The bytes of the request and its response count against this tenant's quota.
        requester.caller.traffic.charge_to(requester.session.tenant());
        Ok(requester)
    }

    /// Verifies a caller's token against the current state. Uses no quota, so a request may call it repeatedly.
    pub async fn verify_session(&self, caller: &Caller) -> ApiResult<Session> {
        caller.credential().ok_or(Problem::unauthenticated())?;
        let keys = self.session_keys().ok_or_else(starting_problem)?;
        match self.verify_credential(caller, &keys) {
            Ok(session) => {
                if let Some(problem) = self.unconfirmed_problem(&session) {
                    let requester = Requester { caller: caller.clone(), session };
                    let draft = self.caller_draft(&requester, audit::Action::SessionRefused);
                    return Err(self.refuse_unconfirmed(caller, requester.session.account(), draft, problem).await);
                }
                Ok(session)
            }
            Err(error) => Err(self.refuse_session(caller, &error).await),
        }
    }

    /// Returns the response to a valid session that this node does not accept, because it is cut off.
    fn unconfirmed_problem(&self, session: &Session) -> Option<Problem> {
        let is_local = || {
            session.started_in(self.region.id) || service_account_owner(&self.control(), session.account()).is_some()
        };
        match self.accepted_sessions() {
            CutOffPolicy::All => None,
            CutOffPolicy::Local => (!is_local()).then_some(Problem::Unauthenticated(AuthFailure::SessionUnconfirmed)),
            CutOffPolicy::None => Some(cut_off_problem()),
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
        self.audit_repeatable_refusal(account.tenant, caller.address, Some(account.id), draft)
            .await
            .err()
            .unwrap_or(problem)
    }

    async fn refuse_session(&self, caller: &Caller, error: &SessionError) -> Problem {
        // The session, user and tenant that the refused token names, if they are known.
        let owner = error.token_owner();
        let user = owner.and_then(|owner| self.control().users.get(&owner.user).cloned());
        let draft = AuditDraft {
            refused: Some(error.code().into()),
            tenant: owner.and_then(|owner| self.tenant_name(owner.tenant)),
            user: user.map(|account| account.login.as_str().to_owned()),
            session: owner.map(|owner| owner.session),
            address: Some(caller.address.to_canonical().to_string()),
            request_id: Some(format!("{:032x}", caller.request_id)),
            node: self.local.id,
            ..AuditDraft::new(audit::Action::SessionRefused)
        };
        let tenant = owner.map_or(TenantId::PLATFORM, |owner| owner.tenant);
        let is_secret = is_service_account(caller);
        match self.audit_repeatable_refusal(tenant, caller.address, owner.map(|owner| owner.user), draft).await {
            Ok(()) if is_secret && matches!(error, SessionError::Revoked(_) | SessionError::AccountDisabled(_)) => {
                Problem::Unauthenticated(AuthFailure::SecretRevoked)
            }
            Ok(()) => Problem::from(*error),
            Err(audit_error) => audit_error,
        }
    }

    /// Returns the sessions that this node accepts now. The only region of a cluster cannot be cut off.
    pub fn accepted_sessions(&self) -> CutOffPolicy {
        let Some(confirmation) = self
            .auth
            .confirmation
            .get()
            .filter(|_| self.known_topology.with(|topology| topology.cluster.regions.len() > 1))
        else {
            return CutOffPolicy::All;
        };
        let AccountConfirmation { when_cut_off, confirmed_at_ms, .. } = confirmation;
        let now = self.world.clock.monotonic();
        match now.saturating_sub(Duration::from_millis(confirmed_at_ms.load(Ordering::Relaxed))) {
            age if age < CONFIRMATION_TTL => CutOffPolicy::All,
            _ if confirmation.age(now) >= CUT_OFF_TIME_MAX
                && self.control().has_baseline()
                && self.can_be_outvoted() =>
            {
                CutOffPolicy::None
            }
            _ => *when_cut_off,
        }
    }

    /// Returns whether the other regions can revoke access without this one.
    fn can_be_outvoted(&self) -> bool {
        let topology = self.topology();
        let voters = &topology.layout.control;
        let local_nodes = topology.nodes_in(self.region.id);
        2 * voters.iter().filter(|voter| local_nodes.contains(voter)).count() < voters.len()
    }
}

/// Returns whether a caller's credential has the form of a service account's.
fn is_service_account(caller: &Caller) -> bool {
    let prefix = if caller.access_key.is_some() { SERVICE_ACCOUNT_PREFIX } else { PREFIX };
    caller.credential().is_some_and(|credential| credential.starts_with(prefix))
}

/// Returns the owner of a service account; `None` if the account belongs to a person.
pub fn service_account_owner(control: &ControlState, account: &Account) -> Option<UserId> {
    control.profile(account.id).service_account.as_ref().map(|service_account| service_account.owner)
}

/// The state and time of an access check. Testing whether it is outdated costs far less than checking again.
pub struct AuthSnapshot {
    control_version: u64,
    /// Signals changes of the platform's records, which include logouts.
    platform_changes: watch::Receiver<()>,
    taken_at: Duration,
}

impl AuthSnapshot {
    /// Notes the state on which a check is about to rely.
    pub fn take(node: &Node) -> Self {
        let platform_changes = node.home_group().machine.subscribe_platform();
        let taken_at = node.world.clock.monotonic();
        Self { control_version: node.control().version, platform_changes, taken_at }
    }

    pub fn is_outdated(&self, node: &Node) -> bool {
        node.control().version != self.control_version
            || self.platform_changes.has_changed().unwrap_or(true)
            || node.world.clock.monotonic() >= self.taken_at + CHECK_TTL
    }
}

/// Returns the problem of a node that accepts no session.
pub fn cut_off_problem() -> Problem {
    let detail = "this region is cut off, and cannot confirm any account: use another; nothing was done";
    Problem::unavailable(UnavailableReason::NoQuorum, detail, RETRY_AFTER)
}

/// Renews the confirmation until the node stops, and logs when the accepted sessions change. One region needs none.
pub async fn run_confirmation(node: Arc<Node>) {
    let Some(confirmation) = node.auth.confirmation.get() else { return };
    // An adopted cluster may get a second region at any time.
    let has_other_regions = node.cluster().regions.len() > 1;
    let _ = node.known_topology.subscribe().wait_for(|epoch| *epoch > 0 || has_other_regions).await;
    let mut previous = CutOffPolicy::All;
    loop {
        let started = node.world.clock.monotonic();
        if tokio::time::timeout(CONFIRM_INTERVAL, sync_control_plane(&node)).await == Ok(true) {
            confirmation.confirmed_at_ms.store((started.as_millis() as u64).max(1), Ordering::Relaxed);
        }
        let accepted = node.accepted_sessions();
        match accepted {
            _ if accepted == previous => {}
            CutOffPolicy::All => tracing::info!("accounts are confirmed again: all sessions are accepted"),
            _ => tracing::warn!(?accepted, "no majority of all nodes confirms the accounts: sessions are refused"),
        }
        previous = accepted;
        tokio::time::sleep(CONFIRM_INTERVAL).await;
    }
}

/// Waits until this node has every change of the control plane from before the call.
async fn sync_control_plane(node: &Node) -> bool {
    let group = &node.control.group;
    match group.read_index().await {
        Some(index) => group.wait_applied(index).await.is_ok(),
        None => false,
    }
}
