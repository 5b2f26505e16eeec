//! Account recovery for the only administrator of a tenant, or of the platform, who can no longer log in.
//!
//! The caller has proved access to a node's machine, and has no session. No route may lead here.

use super::Accounts;
use super::credentials::NewPassword;
use api::ApiResult;
use api::problem::Problem;
use identity::totp::TotpSecret;
use identity::{Account, Grant};
use machine::control::{ControlCommand, ControlOutcome, ControlState};
use machine::draft::AuditDraft;
use replica::auth::session::service_account_owner;

impl Accounts {
    /// Replaces the password and the second factor of a tenant's only enabled administrator, ends the account's
    /// sessions and its lockout, and returns the `otpauth://` URI of the new secret. Refusals are audited too.
    pub async fn recover_administrator(&self, login: &str, password: String) -> ApiResult<String> {
        // A stale copy of the accounts may lack a second administrator.
        if self.node.confirmed_now_ms().await.is_none() {
            return Err(Problem::conflict("no majority of all nodes can be reached; nothing was changed"));
        }
        let control = self.node.control();
        let target = control.user(login).filter(|account| service_account_owner(&control, account).is_none()).cloned();
        let draft = AuditDraft {
            tenant: target.as_ref().and_then(|account| self.node.tenant_name(account.tenant)),
            resource: Some(format!("users/{}", login.chars().take(model::limit::NAME_BYTES_MAX).collect::<String>())),
            node: self.node.local.id,
            ..AuditDraft::new(audit::Action::UserRecover)
        };
        let Some(stored) = target else { return Err(self.refuse_recovery(draft, "there is no such user").await) };
        let now_ms = self.node.world.clock.wall_ms();
        let lapsed_grant = lapsed_role(&control, &stored, now_ms);
        if let Some(reason) = refusal_reason(&control, &stored, now_ms).filter(|_| lapsed_grant.is_none()) {
            return Err(self.refuse_recovery(draft, reason).await);
        }
        let password = self.hash_password(NewPassword::from_administrator(password, login)).await?;
        let secret = TotpSecret::generate(&*self.node.world.entropy);
        let uri = secret.uri(login, &format!("Holdfast {}", self.node.cluster().name));
        // The lockout ends first: a failure after the next step would lose the new secret.
        self.reset_lockout(&stored, AuditDraft { action: audit::Action::UserUnlock, ..draft.clone() }).await?;
        // A new secret also removes the passkeys and the recovery codes.
        let totp = Some(secret);
        let epoch = stored.epoch + 1;
        let mut account = Account { password, totp, must_change: true, epoch, ..Account::clone(&stored) };
        account.grants.extend(lapsed_grant);
        match self.node.submit_control(&ControlCommand::UpdateUser { account, draft }).await? {
            ControlOutcome::User(_) => Ok(uri),
            _ => Err(Problem::conflict("the account was changed concurrently: run the command again")),
        }
    }

    async fn refuse_recovery(&self, draft: AuditDraft, reason: &str) -> Problem {
        let entry = ControlCommand::Audit(AuditDraft { refused: Some(reason.to_owned()), ..draft });
        self.node.submit_control(&entry).await.err().unwrap_or_else(|| Problem::forbidden(reason))
    }
}

/// Returns the reason why an account cannot be recovered. Otherwise the machine's operator could take over approvers
/// and readers, or one administrator after another.
fn refusal_reason(control: &ControlState, account: &Account, now_ms: u64) -> Option<&'static str> {
    let administrators: Vec<_> = control.administrators(account.tenant, now_ms).collect();
    if !administrators.contains(&account.id) {
        Some("this is no enabled administrator: an administrator resets the account with `holdfast users change`")
    } else if administrators.len() > 1 {
        Some("the tenant has another administrator, who resets the account with `holdfast users change`")
    } else {
        None
    }
}

/// Returns the administrator's role that an account once had by a grant, if its tenant has no administrator left.
fn lapsed_role(control: &ControlState, account: &Account, now_ms: u64) -> Option<Grant> {
    if account.disabled
        || !control.was_grants_safeguard_enabled()
        || control.administrators(account.tenant, now_ms).next().is_some()
    {
        return None;
    }
    let access_grants = control
        .access
        .for_user(account.id)
        .filter(|access_grant| access_grant.was_granted() && !access_grant.is_emergency);
    let roles = access_grants
        .flat_map(|access_grant| control.access.signed_roles(access_grant))
        .filter(|role| role.actions.is_none());
    roles.map(|role| role.grant.clone()).find(|grant| grant.role.is_administrator())
}
