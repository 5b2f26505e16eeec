//! Passkeys: logins with them, their enrolment and their removal.
//!
//! Challenges are signed and not stored. Each names its purpose, and the region, client address and time of its issue.

use super::Accounts;
use super::credentials::{LoginProofError, number};
use super::service_accounts::next_profile;
use crate::types::{EnrolledPasskey, LoggedIn, NewPasskey, PasskeyList, PasskeyLogin, PasskeyOptions, PasskeyView};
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
const CHALLENGE_MS: FieldId = FieldId::new(1);
const COUNTER: FieldId = FieldId::new(2);
const USED: &str = "the challenge was used, or a later one was: start again";
const OTHER_PURPOSE: &str = "the challenge was issued for something else";

impl Accounts {
    pub async fn passkey_login_options(&self, caller: &Caller) -> ApiResult<PasskeyOptions> {
        let challenge = self.challenge(caller, ChallengePurpose::Login)?;
        Ok(PasskeyOptions { public_key: self.logins()?.party.request_options(&challenge) })
    }

    /// Starts a session that counts as having a second factor. Failures are audited.
    pub async fn passkey_login(&self, caller: &Caller, request: PasskeyLogin) -> ApiResult<LoggedIn> {
        let control = self.node.control();
        let now = self.occasion(caller);
        let keys = self.node.session_keys().ok_or_else(starting_problem)?;
        let account = request.credential.user().and_then(|user| control.effective_account(user, now.at_ms));
        let profile = account.as_ref().map(|account| control.profile(account.id)).unwrap_or_default();
        let verified = self.logins()?.party.verify(&request.credential, &profile.passkeys);
        // Anybody can name an account, so a failure is attributed to it only after the signature is verified.
        let (verified, account) = match verified.and_then(|verified| Ok((verified, account.ok_or("no account")?))) {
            Ok(both) => both,
            Err(why) => return Err(self.refuse_proof(caller, None, "passkey", why).await),
        };
        let method = format!("passkey:{}", verified.passkey.id());
        let draft = self.login_draft(caller, Some(&account), &method);
        let used = match keys.verify_challenge(&verified.challenge, now) {
            Ok(_) if account.disabled => Err(LoginProofError::Refused("the account is disabled")),
            Ok(challenge) if challenge.purpose == ChallengePurpose::Login => {
                self.use_passkey(account.id, &verified, challenge.issued.at_ms, &draft).await
            }
            Ok(_) => Err(LoginProofError::Refused(OTHER_PURPOSE)),
            Err(why) => Err(LoginProofError::Refused(why)),
        };
        match used {
            Ok(()) => self.begin_session(caller, &account, true, draft).await,
            Err(LoginProofError::Refused(why)) => Err(self.refuse_proof(caller, Some(&account), &method, why).await),
            Err(LoginProofError::Failed(problem)) => Err(problem),
        }
    }

    pub async fn passkey_options(&self, who: &Requester) -> ApiResult<PasskeyOptions> {
        self.may_change_factors(who).await?;
        let challenge = self.challenge(&who.caller, ChallengePurpose::Enrolment(who.session.id()))?;
        let party = &self.logins()?.party;
        let profile = self.node.control().profile(who.session.user());
        let public_key =
            party.creation_options(&challenge, &self.node.cluster().name, who.session.account(), &profile.passkeys);
        Ok(PasskeyOptions { public_key })
    }

    pub async fn add_passkey(&self, who: &Requester, request: NewPasskey) -> ApiResult<EnrolledPasskey> {
        self.may_change_factors(who).await?;
        let NewPasskey { name, credential } = request;
        if !(1..=NAME_CHARACTERS_MAX).contains(&name.chars().count()) || name.contains(char::is_control) {
            return Err(Problem::invalid("name", format!("1 to {NAME_CHARACTERS_MAX} printable characters")));
        }
        let keys = self.node.session_keys().ok_or_else(starting_problem)?;
        let now = self.occasion(&who.caller);
        let invalid = |why: &str| Problem::invalid("credential", why);
        let VerifiedPasskey { passkey, challenge, .. } =
            self.logins()?.party.register(credential, name, now.at_ms).map_err(invalid)?;
        if keys.verify_challenge(&challenge, now).map_err(invalid)?.purpose
            != ChallengePurpose::Enrolment(who.session.id())
        {
            return Err(invalid(OTHER_PURPOSE));
        }
        let mut profile = next_profile(&self.node.control(), who.session.user());
        let shown = view(&passkey);
        if profile.passkeys.iter().any(|known| known.id() == shown.id) {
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
        let draft = self.passkey_draft(who, &shown.id, "added");
        self.update_own(&ControlCommand::UpsertUser { account: self.stored_account(&who.session)?, profile, draft })
            .await?;
        Ok(EnrolledPasskey { passkey: shown, recovery_codes })
    }

    pub async fn passkeys(&self, who: &Requester) -> ApiResult<PasskeyList> {
        self.node.audit_view(who, &format!("users/{}/passkeys", who.session.account().login)).await?;
        Ok(PasskeyList {
            passkeys: self.node.control().profile(who.session.user()).passkeys.iter().map(view).collect(),
        })
    }

    /// Removes a passkey. Earlier sessions become void.
    pub async fn remove_passkey(&self, who: &Requester, id: &str) -> ApiResult<()> {
        self.may_change_factors(who).await?;
        let mut profile = next_profile(&self.node.control(), who.session.user());
        let index = profile.passkeys.iter().position(|known| known.id() == id);
        profile.passkeys.remove(index.ok_or(Problem::not_found("passkey"))?);
        if !profile.has_second_factor(who.session.account()) {
            profile.recovery_codes.clear();
        }
        let draft = self.passkey_draft(who, id, "removed");
        self.update_own(&ControlCommand::UpsertUser { account: self.next_account(&who.session)?, profile, draft }).await
    }

    pub(super) fn occasion(&self, caller: &Caller) -> ChallengeContext {
        ChallengeContext {
            region: self.node.region.id,
            address: caller.address.to_canonical(),
            at_ms: self.node.world.clock.wall_ms(),
        }
    }

    pub(super) fn challenge(&self, caller: &Caller, purpose: ChallengePurpose) -> ApiResult<String> {
        Ok(self.node.session_keys().ok_or_else(starting_problem)?.issue_challenge(
            purpose,
            self.occasion(caller),
            &*self.node.world.entropy,
        ))
    }

    /// Checks that a session is a person's, and started recently with all factors of the account.
    pub(super) async fn may_change_factors(&self, who: &Requester) -> ApiResult<()> {
        let control = self.node.control();
        let account: &Account = who.session.account();
        let why = if account.must_change {
            return Err(Problem::MustChangePassword);
        } else if service_account_owner(&control, account).is_some() {
            "service accounts have no second factor"
        } else if !self.is_recent(&who.session) {
            "a login within the last ten minutes is required: log in again"
        } else if control.profile(account.id).has_second_factor(account) && !who.session.has_second_factor() {
            "this needs a login with a second factor: log in again"
        } else {
            return Ok(());
        };
        Err(self.node.deny(who, format!("users/{}", account.login), why, Problem::forbidden(why)).await)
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
        let known = self.node.platform_records(platform::PASSKEYS, &RecordSelection::Key(key.clone()))?;
        let record = known.records.first().map(|(_, record)| record);
        let last = |field| record.and_then(|record| number(record, field)).unwrap_or(0);
        let challenge_ms = challenge_ms.cast_signed();
        let counter = i64::from(verified.counter);
        if challenge_ms <= last(CHALLENGE_MS) {
            return Err(LoginProofError::Refused(USED));
        }
        // An authenticator without a signature counter always sends 0.
        if last(COUNTER) > 0 && counter <= last(COUNTER) {
            let why = "the passkey's counter went back: the authenticator may have been copied";
            return Err(LoginProofError::Refused(why));
        }
        let condition =
            record.map_or(WriteCondition::Absent, |record| WriteCondition::AtVersion(vec![record.version()]));
        let set = vec![
            (CHALLENGE_MS, MergeRule::Max, Value::Int(challenge_ms)),
            (COUNTER, MergeRule::Max, Value::Int(counter)),
        ];
        let draft = AuditDraft { action: audit::Action::LoginCode, ..draft.clone() };
        match self.node.store_record(platform::PASSKEYS, key, condition, set, Vec::new(), draft).await {
            Err(Problem::Conflict { .. }) => Err(LoginProofError::Refused(USED)),
            done => done.map_err(LoginProofError::Failed),
        }
    }

    fn passkey_draft(&self, who: &Requester, id: &str, change: &str) -> AuditDraft {
        AuditDraft {
            resource: Some(format!("users/{}/passkeys/{id}", who.session.account().login)),
            fields: vec![change.to_owned()],
            ..self.node.caller_draft(who, audit::Action::FactorChange)
        }
    }
}

fn view(passkey: &Passkey) -> PasskeyView {
    PasskeyView { id: passkey.id(), name: passkey.name.clone(), created_ms: passkey.created_ms }
}
