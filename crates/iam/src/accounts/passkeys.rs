//! Passkeys: logins with them, their enrolment and their removal.
//!
//! Challenges are signed and not stored. Each names its purpose, and the region, client address and time of its issue.

use super::Accounts;
use super::credentials::{LoginProofError, int_field};
use super::service_accounts::next_profile;
use crate::types::{
    EnrolledPasskey, LoginResponse, NewPasskey, PasskeyList, PasskeyLogin, PasskeyOptions, PasskeyView,
};
use api::ApiResult;
use api::problem::Problem;
use api::types::{Caller, Requester};
use identity::challenge::{ChallengeContext, ChallengePurpose};
use identity::passkey::{PASSKEYS_MAX, Passkey, VerifiedPasskey};
use identity::{Account, RecoveryCode};
use machine::command::{RecordSelection, WriteCondition};
use machine::control::{ControlCommand, platform};
use machine::draft::AuditDraft;
use model::{FieldId, MergeRule, UserId, Value};
use replica::auth::session::service_account_owner;
use replica::problems::starting_problem;

const NAME_CHARACTERS_MAX: usize = 64;
/// The fields of the table of used passkeys.
const CHALLENGE_MS_FIELD: FieldId = FieldId::new(1);
const COUNTER_FIELD: FieldId = FieldId::new(2);
const CHALLENGE_USED: &str = "the challenge was used, or a later one was: start again";
const WRONG_PURPOSE: &str = "the challenge was issued for something else";

impl Accounts {
    pub async fn passkey_login_options(&self, caller: &Caller) -> ApiResult<PasskeyOptions> {
        let challenge = self.issue_challenge(caller, ChallengePurpose::Login)?;
        Ok(PasskeyOptions { public_key: self.login_methods()?.relying_party.request_options(&challenge) })
    }

    /// Starts a session that counts as having a second factor. Failures are audited.
    pub async fn passkey_login(&self, caller: &Caller, request: PasskeyLogin) -> ApiResult<LoginResponse> {
        let control = self.node.control();
        let context = self.challenge_context(caller);
        let keys = self.node.session_keys().ok_or_else(starting_problem)?;
        let account = request.credential.user().and_then(|user| control.effective_account(user, context.at_ms));
        let profile = account.as_ref().map(|account| control.profile(account.id)).unwrap_or_default();
        let verified = self.login_methods()?.relying_party.verify(&request.credential, &profile.passkeys);
        // Anybody can name an account, so a failure is attributed to it only after the signature is verified.
        let (verified, account) = match verified.and_then(|verified| Ok((verified, account.ok_or("no account")?))) {
            Ok(pair) => pair,
            Err(reason) => return Err(self.refuse_proof(caller, None, "passkey", reason).await),
        };
        let method = format!("passkey:{}", verified.passkey.id());
        let draft = self.login_draft(caller, Some(&account), &method);
        let result = match keys.verify_challenge(&verified.challenge, context) {
            Ok(_) if account.disabled => Err(LoginProofError::Refused("the account is disabled")),
            Ok(challenge) if challenge.purpose == ChallengePurpose::Login => {
                self.use_passkey(account.id, &verified, challenge.issued.at_ms, &draft).await
            }
            Ok(_) => Err(LoginProofError::Refused(WRONG_PURPOSE)),
            Err(reason) => Err(LoginProofError::Refused(reason)),
        };
        match result {
            Ok(()) => self.start_session(caller, &account, true, draft).await,
            Err(LoginProofError::Refused(reason)) => {
                Err(self.refuse_proof(caller, Some(&account), &method, reason).await)
            }
            Err(LoginProofError::Failed(problem)) => Err(problem),
        }
    }

    pub async fn passkey_enrolment_options(&self, requester: &Requester) -> ApiResult<PasskeyOptions> {
        self.authorize_factor_change(requester).await?;
        let challenge = self.issue_challenge(&requester.caller, ChallengePurpose::Enrolment(requester.session.id()))?;
        let relying_party = &self.login_methods()?.relying_party;
        let profile = self.node.control().profile(requester.session.user());
        let public_key = relying_party.creation_options(
            &challenge,
            &self.node.cluster().name,
            requester.session.account(),
            &profile.passkeys,
        );
        Ok(PasskeyOptions { public_key })
    }

    pub async fn add_passkey(&self, requester: &Requester, request: NewPasskey) -> ApiResult<EnrolledPasskey> {
        self.authorize_factor_change(requester).await?;
        let NewPasskey { name, credential } = request;
        if !(1..=NAME_CHARACTERS_MAX).contains(&name.chars().count()) || name.contains(char::is_control) {
            return Err(Problem::invalid("name", format!("1 to {NAME_CHARACTERS_MAX} printable characters")));
        }
        let keys = self.node.session_keys().ok_or_else(starting_problem)?;
        let context = self.challenge_context(&requester.caller);
        let invalid = |reason: &str| Problem::invalid("credential", reason);
        let VerifiedPasskey { passkey, challenge, .. } =
            self.login_methods()?.relying_party.register(credential, name, context.at_ms).map_err(invalid)?;
        if keys.verify_challenge(&challenge, context).map_err(invalid)?.purpose
            != ChallengePurpose::Enrolment(requester.session.id())
        {
            return Err(invalid(WRONG_PURPOSE));
        }
        let mut profile = next_profile(&self.node.control(), requester.session.user());
        let view = passkey_view(&passkey);
        if profile.passkeys.iter().any(|enrolled| enrolled.id() == view.id) {
            return Err(Problem::conflict("this passkey is enrolled already"));
        }
        if profile.passkeys.len() >= PASSKEYS_MAX {
            return Err(Problem::conflict(format!("an account has at most {PASSKEYS_MAX} passkeys: remove one")));
        }
        profile.passkeys.push(passkey);
        let mut recovery_codes = Vec::new();
        if profile.recovery_codes.is_empty() {
            (recovery_codes, profile.recovery_codes) = RecoveryCode::generate_set(&*self.node.world.entropy);
        }
        let draft = self.passkey_draft(requester, &view.id, "added");
        self.update_own_account(&ControlCommand::UpsertUser {
            account: self.stored_account(&requester.session)?,
            profile,
            draft,
        })
        .await?;
        Ok(EnrolledPasskey { passkey: view, recovery_codes })
    }

    pub async fn list_passkeys(&self, requester: &Requester) -> ApiResult<PasskeyList> {
        self.node.audit_view(requester, &format!("users/{}/passkeys", requester.session.account().login)).await?;
        Ok(PasskeyList {
            passkeys: self.node.control().profile(requester.session.user()).passkeys.iter().map(passkey_view).collect(),
        })
    }

    /// Removes a passkey. Earlier sessions become void.
    pub async fn remove_passkey(&self, requester: &Requester, id: &str) -> ApiResult<()> {
        self.authorize_factor_change(requester).await?;
        let mut profile = next_profile(&self.node.control(), requester.session.user());
        let index = profile.passkeys.iter().position(|enrolled| enrolled.id() == id);
        profile.passkeys.remove(index.ok_or(Problem::not_found("passkey"))?);
        if !profile.has_second_factor(requester.session.account()) {
            profile.recovery_codes.clear();
        }
        let draft = self.passkey_draft(requester, id, "removed");
        self.update_own_account(&ControlCommand::UpsertUser {
            account: self.next_account(&requester.session)?,
            profile,
            draft,
        })
        .await
    }

    pub(super) fn challenge_context(&self, caller: &Caller) -> ChallengeContext {
        ChallengeContext {
            region: self.node.region.id,
            address: caller.address.to_canonical(),
            at_ms: self.node.world.clock.wall_ms(),
        }
    }

    pub(super) fn issue_challenge(&self, caller: &Caller, purpose: ChallengePurpose) -> ApiResult<String> {
        Ok(self.node.session_keys().ok_or_else(starting_problem)?.issue_challenge(
            purpose,
            self.challenge_context(caller),
            &*self.node.world.entropy,
        ))
    }

    /// Checks that a session is a person's, and started recently with all factors of the account.
    pub(super) async fn authorize_factor_change(&self, requester: &Requester) -> ApiResult<()> {
        let control = self.node.control();
        let account: &Account = requester.session.account();
        let reason = if account.must_change {
            return Err(Problem::MustChangePassword);
        } else if service_account_owner(&control, account).is_some() {
            "service accounts have no second factor"
        } else if !self.is_recent_login(&requester.session) {
            "a login within the last ten minutes is required: log in again"
        } else if control.profile(account.id).has_second_factor(account) && !requester.session.has_second_factor() {
            "this needs a login with a second factor: log in again"
        } else {
            return Ok(());
        };
        Err(self.node.deny(requester, format!("users/{}", account.login), reason, Problem::forbidden(reason)).await)
    }

    /// Marks a challenge as used, together with all earlier ones, so that one record for each passkey is enough.
    async fn use_passkey(
        &self,
        user: UserId,
        verified: &VerifiedPasskey,
        challenge_ms: u64,
        draft: &AuditDraft,
    ) -> Result<(), LoginProofError> {
        let key = format!("{}/{}", user.get(), verified.passkey.id());
        let rows = self.node.platform_records(platform::PASSKEYS, &RecordSelection::Key(key.clone()))?;
        let record = rows.records.first().map(|(_, record)| record);
        let stored = |field| record.and_then(|record| int_field(record, field)).unwrap_or(0);
        let challenge_ms = challenge_ms.cast_signed();
        let counter = i64::from(verified.counter);
        if challenge_ms <= stored(CHALLENGE_MS_FIELD) {
            return Err(LoginProofError::Refused(CHALLENGE_USED));
        }
        // An authenticator without a signature counter always sends 0.
        if stored(COUNTER_FIELD) > 0 && counter <= stored(COUNTER_FIELD) {
            let reason = "the passkey's counter went back: the authenticator may have been copied";
            return Err(LoginProofError::Refused(reason));
        }
        let condition =
            record.map_or(WriteCondition::Absent, |record| WriteCondition::AtVersion(vec![record.version()]));
        let writes = vec![
            (CHALLENGE_MS_FIELD, MergeRule::Max, Value::Int(challenge_ms)),
            (COUNTER_FIELD, MergeRule::Max, Value::Int(counter)),
        ];
        let draft = AuditDraft { action: audit::Action::LoginCode, ..draft.clone() };
        match self.node.store_record(platform::PASSKEYS, key, condition, writes, Vec::new(), draft).await {
            Err(Problem::Conflict { .. }) => Err(LoginProofError::Refused(CHALLENGE_USED)),
            result => result.map_err(LoginProofError::Failed),
        }
    }

    fn passkey_draft(&self, requester: &Requester, id: &str, change: &str) -> AuditDraft {
        AuditDraft {
            resource: Some(format!("users/{}/passkeys/{id}", requester.session.account().login)),
            fields: vec![change.to_owned()],
            ..self.node.caller_draft(requester, audit::Action::FactorChange)
        }
    }
}

fn passkey_view(passkey: &Passkey) -> PasskeyView {
    PasskeyView { id: passkey.id(), name: passkey.name.clone(), created_ms: passkey.created_ms }
}
