//! Login, authentication of requests, and logout.

use super::credentials::NewPassword;
use super::program::owner_of;
use super::recheck::Checked;
use crate::logins::Honoured;
use crate::node::Node;
use crate::problems::{RETRY_AFTER, failed_in_control, starting};
use api::core::Answer;
use api::problem::{Problem, Unauthenticated, Unavailable};
use api::types::{Caller, ChangePassword, ChangeSecondFactor, LoggedIn, Login, Me, PasswordChanged, RecoveryCodes};
use identity::password::is_like;
use identity::totp::TotpSecret;
use identity::{Account, Profile, RecoveryCode, Session, SessionError};
use machine::command::{Condition, Select};
use machine::control::{ControlCommand, ControlOutcome, platform};
use machine::draft::AuditDraft;
use model::{FieldId, Merge, TenantId, Value};
use std::sync::Arc;

/// The only field of the table of revoked sessions.
const UNTIL_MS: FieldId = FieldId::new(1);
/// The warning about a new password that differs little from the one before.
const SIMILAR: &str = "the new password is like the one before, so whoever knows that one can guess it";

fn changed_meanwhile() -> Problem {
    Problem::conflict("the account has changed in the meantime; log in again")
}

fn cut_off() -> Problem {
    let detail = "this region is cut off, and cannot confirm any account: use another; nothing was done";
    Problem::unavailable(Unavailable::NoQuorum, detail, RETRY_AFTER)
}

#[async_trait::async_trait]
impl api::core::Sessions for Node {
    async fn login(&self, caller: &Caller, request: Login) -> Answer<LoggedIn> {
        let control = self.control();
        let account = control.user(&request.login);
        let account = account.and_then(|account| control.standing(account.id, self.world.clock.wall_ms()));
        // Programs have no password: their names are answered like unknown ones.
        let account = account.filter(|account| owner_of(&control, account).is_none());
        let draft = AuditDraft {
            user: Some(request.login.chars().take(model::limit::NAME_BYTES_MAX).collect()),
            ..self.login_draft(caller, account.as_deref(), "password")
        };
        let attempt = self.attempt(&request.login, account.clone(), caller.address, draft.clone())?;
        let is_right = self.is_password(&attempt, request.password).await?;
        let is_disabled = account.as_ref().is_some_and(|account| account.disabled);
        let Some(account) = account.filter(|_| is_right && !is_disabled) else {
            let why = if is_disabled { "account disabled" } else { "credentials" };
            return Err(self.refuse(&attempt, why, Unauthenticated::CredentialsRefused).await);
        };
        let second_factor = self.second_factor(&attempt, &account, request.totp.as_deref()).await?;
        self.begin(caller, &account, second_factor, draft).await
    }

    async fn authenticate(&self, caller: &Caller) -> Answer<Session> {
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

    async fn logout(&self, caller: &Caller, session: &Session) -> Answer<()> {
        let set = vec![(UNTIL_MS, Merge::Max, Value::Int(session.expires_ms().cast_signed()))];
        let draft = self.draft(caller, session, audit::Action::Logout);
        self.keep(platform::REVOCATIONS, session.id().to_string(), Condition::Nothing, set, Vec::new(), draft).await
    }

    async fn change_password(
        &self,
        caller: &Caller,
        session: &Session,
        request: ChangePassword,
    ) -> Answer<PasswordChanged> {
        let account = Arc::clone(session.account());
        let login = account.login.as_str();
        let draft = self.draft(caller, session, audit::Action::PasswordChange);
        // Count failures here too, so that a stolen token cannot be used to guess the password.
        let attempt = self.attempt(login, Some(Arc::clone(&account)), caller.address, draft.clone())?;
        if !self.is_password(&attempt, request.current.clone()).await? {
            return Err(self.refuse(&attempt, "credentials", Unauthenticated::CredentialsRefused).await);
        }
        // Check the new password before the one-time code, which can be used only once.
        let earlier = self.control().profile(account.id).earlier.clone();
        let warnings = Vec::from_iter(is_like(&request.new, &request.current).then(|| SIMILAR.to_owned()));
        let current = Some(&*request.current);
        let new = NewPassword { given: request.new, login, at: "new", current, earlier };
        let password = self.hash_password(new).await?;
        self.second_factor_again(&attempt, session, request.totp.as_deref()).await?;
        let changed = Account { password, must_change: false, ..self.next_account(session)? };
        self.keep_own(&ControlCommand::UpdateUser { account: changed, draft }).await?;
        Ok(PasswordChanged { warnings })
    }

    async fn change_second_factor(
        &self,
        caller: &Caller,
        session: &Session,
        request: ChangeSecondFactor,
    ) -> Answer<RecoveryCodes> {
        self.needs_new_nodes()?;
        let account = Arc::clone(session.account());
        let draft = self.draft(caller, session, audit::Action::FactorChange);
        let attempt =
            self.attempt(account.login.as_str(), Some(Arc::clone(&account)), caller.address, draft.clone())?;
        if account.password.is_none() {
            self.may_change_factors(caller, session).await?;
            self.unlocked(&attempt).await?;
        } else if !self.is_password(&attempt, request.current).await? {
            return Err(self.refuse(&attempt, "credentials", Unauthenticated::CredentialsRefused).await);
        }
        let secret = TotpSecret::from_base32(&request.secret);
        let secret = secret.ok_or_else(|| Problem::invalid("secret", "20 random bytes in base32"))?;
        let is_shown = secret.check(&request.code, self.world.clock.wall_ms(), None);
        is_shown.map_err(|error| Problem::invalid("code", format!("{error}; it must be one of the new secret")))?;
        self.second_factor_again(&attempt, session, request.totp.as_deref()).await?;
        let (recovery_codes, recovery) = RecoveryCode::draw(&*self.world.entropy);
        let known = self.control().profile(account.id);
        let profile = Profile { version: known.version + 1, recovery, ..Profile::clone(&known) };
        let changed = Account { totp: Some(secret), ..self.next_account(session)? };
        self.keep_own(&ControlCommand::KeepUser { account: changed, profile, draft }).await?;
        Ok(RecoveryCodes { recovery_codes })
    }

    async fn me(&self, caller: &Caller, session: &Session) -> Answer<Me> {
        Ok(Me {
            user: self.user_view(session.account()),
            address: caller.address.to_canonical().to_string(),
            expires_ms: session.expires_ms(),
            must_change_password: session.account().must_change,
            access_waiting: self.waiting_for(session),
            permissions: self.permissions(session),
        })
    }
}

impl Node {
    /// Returns the session of a caller as it stands now. Counts for no quota, so that a request may ask again.
    pub(super) async fn verified(&self, caller: &Caller) -> Answer<Session> {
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
        match self.program_session(caller, token, stands).unwrap_or_else(of_person) {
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

    /// Creates the audit draft of a login that has not succeeded yet.
    pub(super) fn login_draft(&self, caller: &Caller, account: Option<&Account>, method: &str) -> AuditDraft {
        AuditDraft {
            user: account.map(|account| account.login.as_str().to_owned()),
            address: Some(caller.address.to_canonical().to_string()),
            request_id: Some(format!("{:032x}", caller.request)),
            tenant: account.and_then(|account| self.tenant_name(account.tenant)),
            fields: vec![method.to_owned()],
            node: self.place.id,
            ..AuditDraft::new(audit::Action::LoginFailed)
        }
    }

    /// Audits a refused login whose proof cannot be guessed, and so counts for no lockout.
    pub(super) async fn refuse_proof(
        &self,
        caller: &Caller,
        account: Option<&Account>,
        method: &str,
        why: &'static str,
    ) -> Problem {
        let draft = AuditDraft { refused: Some(why.into()), ..self.login_draft(caller, account, method) };
        match self.record_refusal(TenantId::PLATFORM, caller.address, account.map(|account| account.id), draft).await {
            Ok(()) => Problem::Unauthenticated(Unauthenticated::ProofRefused(why)),
            Err(unrecorded) => unrecorded,
        }
    }

    /// Returns the session's stored account for its next epoch, which ends all its sessions.
    pub(super) fn next_account(&self, session: &Session) -> Answer<Account> {
        self.stored_account(session).map(|stored| Account { epoch: stored.epoch + 1, ..stored })
    }

    /// Returns the session's own account as it is stored. The one of the session may differ from it, because it says
    /// what stands now.
    pub(super) fn stored_account(&self, session: &Session) -> Answer<Account> {
        let control = self.control();
        let standing = control.standing(session.user(), self.world.clock.wall_ms());
        let is_same = standing.is_some_and(|standing| standing.epoch == session.account().epoch);
        let stored = control.users.get(&session.user()).filter(|_| is_same).ok_or_else(changed_meanwhile)?;
        Ok(Account::clone(stored))
    }

    pub(super) async fn keep_own(&self, command: &ControlCommand) -> Answer<()> {
        match self.propose_control(command).await.map_err(failed_in_control)? {
            ControlOutcome::User(_) => Ok(()),
            _ => Err(changed_meanwhile()),
        }
    }

    pub(super) async fn begin(
        &self,
        caller: &Caller,
        account: &Arc<Account>,
        second_factor: bool,
        draft: AuditDraft,
    ) -> Answer<LoggedIn> {
        let keys = self.session_keys().ok_or_else(starting)?;
        let now_ms = self.world.clock.wall_ms();
        if self.honoured() == Honoured::None {
            return Err(self.refuse_unconfirmed(caller, account, draft, cut_off()).await);
        }
        let id = identity::session::draw_id(self.region.id, &*self.world.entropy);
        let issued = keys.issue(account, caller.address, second_factor, now_ms, self.session_ms, id);
        self.succeed(account, AuditDraft { action: audit::Action::Login, session: Some(issued.session), ..draft })
            .await?;
        Ok(LoggedIn {
            token: issued.token,
            expires_ms: issued.expires_ms,
            must_change_password: account.must_change,
            user: self.user_view(account),
        })
    }

    /// Returns the answer to a valid session that this node does not honour, because it is cut off.
    fn unconfirmed(&self, session: &Session) -> Option<Problem> {
        let is_local = || session.began_in(self.region.id) || owner_of(&self.control(), session.account()).is_some();
        match self.honoured() {
            Honoured::All => None,
            Honoured::Local => (!is_local()).then_some(Problem::Unauthenticated(Unauthenticated::SessionUnconfirmed)),
            Honoured::None => Some(cut_off()),
        }
    }

    async fn refuse_unconfirmed(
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
            node: self.place.id,
            ..AuditDraft::new(audit::Action::SessionRefused)
        };
        let tenant = holder.map_or(TenantId::PLATFORM, |holder| holder.tenant);
        match self.record_refusal(tenant, caller.address, holder.map(|holder| holder.user), draft).await {
            Ok(()) => Problem::from(*error),
            Err(unrecorded) => unrecorded,
        }
    }
}
