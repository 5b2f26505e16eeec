//! Login and logout, and requests on the current user: description, password and second factor.
//!
//! A `LoginAttempt` counts failures towards a lockout. The effective account is the stored one with the roles of its
//! groups.

use super::credentials::NewPassword;
use super::{Accounts, open_sessions};
use crate::types::{
    ChangePassword, ChangeSecondFactor, Login, LoginResponse, Me, PasswordChangeResponse, RecoveryCodes,
};
use crate::view::{held_roles, user_view};
use api::ApiResult;
use api::problem::{AuthFailure, Problem};
use api::types::{Caller, Requester};
use identity::password::is_similar;
use identity::totp::TotpSecret;
use identity::{Account, Profile, RecoveryCode, Session};
use machine::command::WriteCondition;
use machine::control::{ControlCommand, ControlOutcome, platform};
use machine::draft::AuditDraft;
use model::{FieldId, MergeRule, TenantId, Value};
use replica::auth::confirmation::CutOffPolicy;
use replica::auth::session::{cut_off_problem, service_account_owner};
use replica::problems::{control_submit_problem, starting_problem};
use std::ops::Range;
use std::sync::Arc;

/// The only field of the table of revoked sessions.
const UNTIL_MS_FIELD: FieldId = FieldId::new(1);
/// The warning about a new password that differs little from the one before. In strict mode it is a refusal.
const SIMILAR_PASSWORD: &str = "the new password is too similar to the current one";

fn concurrent_change_error() -> Problem {
    Problem::conflict("the account was changed concurrently: log in again")
}

impl Accounts {
    /// Starts a session that is bound to `caller.address`. Audits failures, and refuses attempts during a lockout.
    pub async fn login(&self, caller: &Caller, request: Login) -> ApiResult<LoginResponse> {
        let control = self.node.control();
        let account = control.user(&request.login);
        let account =
            account.and_then(|account| control.effective_account(account.id, self.node.world.clock.wall_ms()));
        // Service accounts have no password: their names are answered like unknown ones.
        let account = account.filter(|account| service_account_owner(&control, account).is_none());
        let draft = AuditDraft {
            user: Some(request.login.chars().take(model::limit::NAME_BYTES_MAX).collect()),
            ..self.login_draft(caller, account.as_deref(), "password")
        };
        let attempt = self.new_attempt(&request.login, account.clone(), caller.address, draft.clone())?;
        let is_password_valid = self.verify_password(&attempt, request.password).await?;
        let is_disabled = account.as_ref().is_some_and(|account| account.disabled);
        let Some(account) = account.filter(|_| is_password_valid && !is_disabled) else {
            let reason = if is_disabled { "account disabled" } else { "credentials" };
            return Err(self.fail_attempt(&attempt, reason, AuthFailure::CredentialsRefused).await);
        };
        let has_second_factor = self.verify_second_factor(&attempt, &account, request.totp.as_deref()).await?;
        self.start_session(caller, &account, has_second_factor, draft).await
    }

    /// Ends the session: on this node immediately, elsewhere after replication.
    pub async fn logout(&self, requester: &Requester) -> ApiResult<()> {
        // Another region may be extending a service account's secret concurrently, so the revocation must outlast that.
        let is_service_account = self.node.control().profile(requester.session.user()).service_account.is_some();
        let until_ms = requester.session.expires_ms()
            + if is_service_account { identity::service_account::LIFETIME_MS_MAX } else { 0 };
        let writes = vec![(UNTIL_MS_FIELD, MergeRule::Max, Value::Int(until_ms.cast_signed()))];
        let draft = self.node.caller_draft(requester, audit::Action::Logout);
        self.node
            .store_record(
                platform::REVOCATIONS,
                requester.session.id().to_string(),
                WriteCondition::Always,
                writes,
                Vec::new(),
                draft,
            )
            .await
    }

    /// Changes the password of the session's own user. Earlier sessions become void.
    pub async fn change_password(
        &self,
        requester: &Requester,
        request: ChangePassword,
    ) -> ApiResult<PasswordChangeResponse> {
        let account = Arc::clone(requester.session.account());
        let login = account.login.as_str();
        let draft = self.node.caller_draft(requester, audit::Action::PasswordChange);
        // Count failures here too, so that a stolen token cannot be used to guess the password.
        let attempt = self.new_attempt(login, Some(Arc::clone(&account)), requester.caller.address, draft.clone())?;
        if !self.verify_password(&attempt, request.current.clone()).await? {
            return Err(self.fail_attempt(&attempt, "credentials", AuthFailure::CredentialsRefused).await);
        }
        // Check the new password before the one-time code, which can be used only once.
        let history = self.node.control().profile(account.id).password_history.clone();
        let warnings = Vec::from_iter(is_similar(&request.new, &request.current).then(|| SIMILAR_PASSWORD.to_owned()));
        if !warnings.is_empty() && self.node.control().is_strict(account.tenant) {
            return Err(Problem::invalid(
                "new",
                format!("{SIMILAR_PASSWORD}: change at least a third of its characters"),
            ));
        }
        let current = Some(&*request.current);
        let new_password = NewPassword { plaintext: request.new, login, member: "new", current, history };
        let password = self.hash_password(new_password).await?;
        // A forced change completes the login, so the login's code counts for it, and another one is ignored.
        if !(account.must_change && requester.session.has_second_factor() && self.is_recent_login(&requester.session)) {
            self.reverify_second_factor(&attempt, &requester.session, request.totp.as_deref()).await?;
        }
        let changed = Account { password, must_change: false, ..self.next_account(&requester.session)? };
        self.update_own_account(&ControlCommand::UpdateUser { account: changed, draft }).await?;
        Ok(PasswordChangeResponse { warnings, session: None })
    }

    /// Replaces the session that has just changed its user's password. The new one has the same times, so that it
    /// prolongs no proof of a second factor. Returns `None` if the user has to log in instead.
    pub async fn session_after_password_change(&self, requester: &Requester) -> Option<LoginResponse> {
        let old_session = &requester.session;
        let account = self.node.control().effective_account(old_session.user(), self.node.world.clock.wall_ms());
        // Any further change of the account has ended the new session too.
        let account = account.filter(|account| account.epoch == old_session.account().epoch + 1)?;
        let draft = self.login_draft(&requester.caller, Some(&*account), "password-change");
        let lifetime_ms = old_session.issued_ms()..old_session.expires_ms();
        let issued =
            self.issue_token(&requester.caller, &account, old_session.has_second_factor(), lifetime_ms, draft).await;
        issued.inspect_err(|error| tracing::warn!(%error, "no session was issued after a change of a password")).ok()
    }

    /// Enrols a second factor for the session's own user, or replaces it. Earlier sessions become void.
    pub async fn change_second_factor(
        &self,
        requester: &Requester,
        request: ChangeSecondFactor,
    ) -> ApiResult<RecoveryCodes> {
        let account = Arc::clone(requester.session.account());
        let draft = self.node.caller_draft(requester, audit::Action::FactorChange);
        let attempt = self.new_attempt(
            account.login.as_str(),
            Some(Arc::clone(&account)),
            requester.caller.address,
            draft.clone(),
        )?;
        // An account of single sign-on has no password to confirm, so a recent login is required instead.
        if account.password.is_none() {
            self.authorize_factor_change(requester).await?;
            self.check_lockout(&attempt).await?;
        } else if !self.verify_password(&attempt, request.current).await? {
            return Err(self.fail_attempt(&attempt, "credentials", AuthFailure::CredentialsRefused).await);
        }
        let secret = TotpSecret::from_base32(&request.secret);
        let secret = secret.ok_or_else(|| Problem::invalid("secret", "20 random bytes in base32"))?;
        let code_check = secret.check(&request.code, self.node.world.clock.wall_ms(), None);
        code_check.map_err(|error| Problem::invalid("code", format!("{error}; it must be one of the new secret")))?;
        self.reverify_second_factor(&attempt, &requester.session, request.totp.as_deref()).await?;
        let (recovery_codes, recovery_hashes) = RecoveryCode::generate_set(&*self.node.world.entropy);
        let current_profile = self.node.control().profile(account.id);
        let profile = Profile {
            version: current_profile.version + 1,
            recovery_codes: recovery_hashes,
            ..Profile::clone(&current_profile)
        };
        let changed = Account { totp: Some(secret), ..self.next_account(&requester.session)? };
        self.update_own_account(&ControlCommand::UpsertUser { account: changed, profile, draft }).await?;
        Ok(RecoveryCodes { recovery_codes })
    }

    pub async fn me(&self, requester: &Requester) -> ApiResult<Me> {
        let control = self.node.control();
        let login = requester.session.account().login.as_str();
        let requests = control.register(requester.session.tenant()).open_entries("request");
        let subject_requests = requests.filter(|request| request.content.owner == login).count() as u64;
        Ok(Me {
            user: user_view(&self.node, requester.session.account()),
            address: requester.caller.address.to_canonical().to_string(),
            expires_ms: requester.session.expires_ms(),
            must_change_password: requester.session.account().must_change,
            access_waiting: self.workflow.count_waiting_requests(&requester.session),
            permissions: self.node.permissions(&requester.session),
            roles: held_roles(&self.node, requester.session.user()),
            proposals_waiting: self.workflow.count_waiting_proposals(&requester.session),
            subject_requests,
            needs_second_factor: requester.session.account().needs_second_factor()
                && !requester.session.has_second_factor(),
        })
    }

    /// Creates the audit draft of a login that has not succeeded yet.
    pub(super) fn login_draft(&self, caller: &Caller, account: Option<&Account>, method: &str) -> AuditDraft {
        AuditDraft {
            user: account.map(|account| account.login.as_str().to_owned()),
            address: Some(caller.address.to_canonical().to_string()),
            request_id: Some(format!("{:032x}", caller.request_id)),
            tenant: account.and_then(|account| self.node.tenant_name(account.tenant)),
            fields: vec![method.to_owned()],
            node: self.node.local.id,
            ..AuditDraft::new(if self.node.home_group().machine.has_defect(crate::defects::LOGIN_UNRECORDED) {
                audit::Action::Denied
            } else {
                audit::Action::LoginFailed
            })
        }
    }

    /// Audits a refused login whose proof cannot be guessed, and so counts for no lockout.
    pub(super) async fn refuse_proof(
        &self,
        caller: &Caller,
        account: Option<&Account>,
        method: &str,
        reason: &'static str,
    ) -> Problem {
        let draft = AuditDraft { refused: Some(reason.into()), ..self.login_draft(caller, account, method) };
        match self
            .node
            .audit_repeatable_refusal(TenantId::PLATFORM, caller.address, account.map(|account| account.id), draft)
            .await
        {
            Ok(()) => Problem::Unauthenticated(AuthFailure::ProofRefused(reason)),
            Err(error) => error,
        }
    }

    /// Returns the session's stored account for its next epoch, which ends all its sessions.
    pub(super) fn next_account(&self, session: &Session) -> ApiResult<Account> {
        self.stored_account(session).map(|stored| Account { epoch: stored.epoch + 1, ..stored })
    }

    /// Returns the session's account as it is stored: without the roles of its groups and the effect of an expired
    /// password, which the session's copy has. Fails if the account has changed since the session was verified.
    pub(super) fn stored_account(&self, session: &Session) -> ApiResult<Account> {
        let control = self.node.control();
        let effective = control.effective_account(session.user(), self.node.world.clock.wall_ms());
        let is_same = effective.is_some_and(|effective| effective.epoch == session.account().epoch);
        let stored = control.users.get(&session.user()).filter(|_| is_same).ok_or_else(concurrent_change_error)?;
        Ok(Account::clone(stored))
    }

    pub(super) async fn update_own_account(&self, command: &ControlCommand) -> ApiResult<()> {
        match self.node.propose_control(command).await.map_err(control_submit_problem)? {
            ControlOutcome::User(_) => Ok(()),
            _ => Err(concurrent_change_error()),
        }
    }

    /// Starts a session after a successful authentication.
    pub(super) async fn start_session(
        &self,
        caller: &Caller,
        account: &Arc<Account>,
        has_second_factor: bool,
        draft: AuditDraft,
    ) -> ApiResult<LoginResponse> {
        let now_ms = self.node.world.clock.wall_ms();
        self.issue_token(
            caller,
            account,
            has_second_factor,
            now_ms..now_ms.saturating_add(self.session_lifetime_ms),
            draft,
        )
        .await
    }

    /// Issues a token and records the login, unless this node is cut off and honours no sessions.
    async fn issue_token(
        &self,
        caller: &Caller,
        account: &Account,
        has_second_factor: bool,
        lifetime_ms: Range<u64>,
        draft: AuditDraft,
    ) -> ApiResult<LoginResponse> {
        let keys = self.node.session_keys().ok_or_else(starting_problem)?;
        if self.node.accepted_sessions() == CutOffPolicy::None {
            return Err(self.node.refuse_unconfirmed(caller, account, draft, cut_off_problem()).await);
        }
        let id = identity::session::generate_id(self.node.region.id, &*self.node.world.entropy);
        let Range { start, end } = lifetime_ms;
        let issued = keys.issue(account, caller.address, has_second_factor, start, end.saturating_sub(start), id);
        let draft = AuditDraft { action: audit::Action::Login, session: Some(id), ..draft };
        self.clear_failures(account, Some(caller.address), &draft).await?;
        open_sessions::record_start(&self.node, account, &issued, draft).await?;
        Ok(LoginResponse {
            token: issued.token,
            expires_ms: issued.expires_ms,
            must_change_password: account.must_change,
            user: user_view(&self.node, account),
        })
    }
}
