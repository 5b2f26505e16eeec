//! Authentication with passwords and one-time codes, and lockout after failures.
//!
//! Responses must not reveal which logins exist: an unknown login takes as much time as an existing one and is locked
//! after as many failures. So a successful login clears failures only if they all came from its own address. Each
//! region counts failures in its own rows of a replicated platform table, each written together with an audit log
//! entry. A lockout considers the rows of all regions.

use super::Accounts;
use super::hashing::HashingSlot;
use api::ApiResult;
use api::problem::{AuthFailure, Problem, Violation};
use identity::lockout::{FailureCount, LockedOutError, LockoutPolicy, LoginFailures, counting_address};
use identity::password::{self, PasswordHash};
use identity::totp::{TotpError, TotpSecret, TotpStep};
use identity::{Account, Profile, RecoveryCode, Session};
use keyring::Secret;
use machine::command::{Command, ReadResult, RecordSelection, WriteCondition};
use machine::control::{ControlCommand, ControlOutcome, platform};
use machine::draft::AuditDraft;
use model::{FieldId, FieldState, MergeRule, Record, RegionId, TenantId, UserId, Value};
use replica::problems::{control_submit_problem, starting_problem, submit_problem};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The fields of a row of failures: their total, how many of them are cleared, and the times of the latest one and of
/// the first one in the current window.
const FAILED_FIELD: FieldId = FieldId::new(1);
const CLEARED_FIELD: FieldId = FieldId::new(2);
const LAST_MS_FIELD: FieldId = FieldId::new(3);
const SINCE_MS_FIELD: FieldId = FieldId::new(4);
/// In a shared row, the hash of the address or unknown login whose failures the row currently counts. In an account's
/// row, the hash of the address from which the failures came. Earlier releases did not write this field.
const OWNER_FIELD: FieldId = FieldId::new(5);
/// The [`OWNER_FIELD`] of an account's failures from several addresses. No hash is negative.
const MULTIPLE_OWNERS: i64 = -1;
/// The only field of the table of one-time codes.
const TOTP_STEP_FIELD: FieldId = FieldId::new(1);
/// The number of rows in which failures of addresses are counted, and also those of unknown logins. Attackers can
/// choose both freely. Hashing them to a fixed number of rows limits the storage that they can use. A row counts for
/// the last of them that failed, so that nobody is locked out for another's failures.
const SHARED_ROWS: u32 = 1 << 20;
/// The time after a login in which its session may change passkeys, or a password that must be changed, without
/// further proof. It is short, so that a stolen token gets no lasting access.
const RECENT_LOGIN_MS: u64 = 10 * 60 * 1000;

/// An account, login or address whose failures are counted.
struct LockoutKey {
    key: String,
    /// The value of [`OWNER_FIELD`], if the row is shared.
    owner: Option<i64>,
    policy: LockoutPolicy,
    /// The reason in the audit log for refusing an attempt during a lockout.
    audit_reason: &'static str,
}

pub(super) struct NewPassword<'a> {
    pub plaintext: String,
    pub login: &'a str,
    /// The name of the request's member that has the password, for violations.
    pub member: &'static str,
    /// The current password, if the same person chose it.
    pub current: Option<&'a str>,
    /// The passwords that are not accepted again.
    pub history: Vec<PasswordHash>,
}

impl<'a> NewPassword<'a> {
    /// Describes a password that an administrator gives to somebody, who must change it.
    pub const fn from_administrator(plaintext: String, login: &'a str) -> Self {
        Self { plaintext, login, member: "password", current: None, history: Vec::new() }
    }
}

/// The failure of a login with a passkey or at an identity provider.
pub(super) enum LoginProofError {
    /// The proof is invalid. The caller audits the reason.
    Refused(&'static str),
    /// The proof could not be checked.
    Failed(Problem),
}

impl From<Problem> for LoginProofError {
    fn from(problem: Problem) -> Self {
        Self::Failed(problem)
    }
}

pub(super) struct LoginAttempt {
    account: Option<Arc<Account>>,
    address: IpAddr,
    draft: AuditDraft,
    /// The account, or the login if there is no such account, and the address.
    lockouts: [LockoutKey; 2],
}

impl Accounts {
    /// Creates an attempt to log in from an address. `draft` is the audit draft.
    pub(super) fn new_attempt(
        &self,
        login: &str,
        account: Option<Arc<Account>>,
        address: IpAddr,
        draft: AuditDraft,
    ) -> ApiResult<LoginAttempt> {
        let secret = self.row_secret()?;
        let lockout = |(key, owner), policy, audit_reason| LockoutKey { key, owner, policy, audit_reason };
        let by_login = match &account {
            Some(account) => lockout((account_key(account.id), None), LockoutPolicy::ACCOUNT, "account locked"),
            None => lockout(shared_row(&secret, "login", login), LockoutPolicy::ACCOUNT, "login locked"),
        };
        let by_address = lockout(address_row(&secret, address), LockoutPolicy::ADDRESS, "address locked");
        Ok(LoginAttempt { account, address, draft, lockouts: [by_login, by_address] })
    }

    /// Returns the secret from which rows are derived, so that nobody can find out who shares a row with whom.
    fn row_secret(&self) -> ApiResult<Secret> {
        Ok(self.node.control().session_keys.first().ok_or_else(starting_problem)?.secret.derive("holdfast lockout 1"))
    }

    /// Returns whether the password is right. Refuses the attempt during a lockout.
    pub(super) async fn verify_password(&self, attempt: &LoginAttempt, plaintext: String) -> ApiResult<bool> {
        let account = attempt.account.clone();
        let check = move |cost| password::verify(&plaintext, account.as_ref().map(|account| &account.password), cost);
        self.hashing_slot(attempt).await?.run(check).await
    }

    /// Refuses the attempt during a lockout.
    pub(super) async fn check_lockout(&self, attempt: &LoginAttempt) -> ApiResult<()> {
        match self.active_lockout(attempt)? {
            Some(lock) => Err(self.refuse_locked(attempt, lock).await),
            None => Ok(()),
        }
    }

    /// Waits for a slot in which to hash a password. Refuses the attempt during a lockout.
    async fn hashing_slot(&self, attempt: &LoginAttempt) -> ApiResult<HashingSlot> {
        self.check_lockout(attempt).await?;
        let slot = self.hashing_pool.acquire().await?;
        // Check again, because other attempts may have failed while this one waited.
        let Some(lock) = self.active_lockout(attempt)? else { return Ok(slot) };
        drop(slot);
        Err(self.refuse_locked(attempt, lock).await)
    }

    fn active_lockout(&self, attempt: &LoginAttempt) -> ApiResult<Option<(&'static str, LockedOutError)>> {
        let now_ms = self.node.world.clock.wall_ms();
        for lockout in &attempt.lockouts {
            if let Err(locked) = self.load_failures(&lockout.key, lockout.owner)?.check(now_ms, &lockout.policy) {
                return Ok(Some((lockout.audit_reason, locked)));
            }
        }
        Ok(None)
    }

    async fn refuse_locked(&self, attempt: &LoginAttempt, (reason, locked): (&str, LockedOutError)) -> Problem {
        match self.audit_uncounted(attempt, reason).await {
            Ok(()) => Problem::TooManyRequests { retry_after: Duration::from_millis(locked.retry_after_ms) },
            Err(error) => error,
        }
    }

    /// Audits an attempt that does not count as a failure. Such attempts can be repeated without limit.
    async fn audit_uncounted(&self, attempt: &LoginAttempt, reason: &str) -> ApiResult<()> {
        let draft = AuditDraft { refused: Some(reason.into()), ..attempt.draft.clone() };
        let user = attempt.account.as_ref().map(|account| account.id);
        self.node.audit_repeatable_refusal(TenantId::PLATFORM, attempt.address, user, draft).await
    }

    /// Counts a failure for the account and for the address. Each count is committed together with its audit log entry.
    pub(super) async fn fail_attempt(&self, attempt: &LoginAttempt, reason: &str, cause: AuthFailure) -> Problem {
        let draft = AuditDraft { refused: Some(reason.into()), ..attempt.draft.clone() };
        // Probes fail on purpose, and must not lock their own accounts. No client has their addresses.
        if model::probe::is_probe(attempt.address) {
            let recorded = self.node.propose_and_apply(self.node.home_group_id(), &Command::Audit(draft)).await;
            return recorded.map_or_else(submit_problem, |_| Problem::Unauthenticated(cause));
        }
        let [by_login, by_address] = &attempt.lockouts;
        // One failure gets only one entry with its own action: the second entry only records that the address was
        // counted too.
        let results = tokio::join!(
            self.count_failure(by_login, by_address.owner, draft.clone()),
            self.count_failure(
                by_address,
                by_address.owner,
                AuditDraft { action: audit::Action::LoginCounted, ..draft }
            )
        );
        match results {
            (Ok(()), Ok(())) => Problem::Unauthenticated(cause),
            (Err(error), _) | (_, Err(error)) => error,
        }
    }

    async fn count_failure(&self, lockout: &LockoutKey, address: Option<i64>, draft: AuditDraft) -> ApiResult<()> {
        let key = region_row_key(&lockout.key, self.node.region.id);
        let (stored, owner) = self.load_count(&key)?.unwrap_or_default();
        let current = if has_other_owner(owner, lockout.owner) { stored.reset() } else { stored };
        let next = current.after_failure(self.node.world.clock.wall_ms(), &lockout.policy);
        let changes = [
            (CLEARED_FIELD, MergeRule::Max, stored.cleared, next.cleared),
            (SINCE_MS_FIELD, MergeRule::Lww, stored.window_start_ms, next.window_start_ms),
            (LAST_MS_FIELD, MergeRule::Max, stored.last_ms, next.last_ms),
        ];
        let changed = changes.into_iter().filter(|(_, _, old, new)| old != new);
        let mut writes: Vec<_> =
            changed.map(|(field, merge, _, new)| (field, merge, Value::Int(new.cast_signed()))).collect();
        let source = if next.uncleared() == 1 || owner == address { address } else { Some(MULTIPLE_OWNERS) };
        writes.extend(
            lockout
                .owner
                .or(source)
                .filter(|new| owner != Some(*new))
                .map(|new| (OWNER_FIELD, MergeRule::Lww, Value::Int(new))),
        );
        self.node
            .store_record(platform::LOGIN_FAILURES, key, WriteCondition::Always, writes, vec![(FAILED_FIELD, 1)], draft)
            .await
    }

    /// Records an unlocking, and clears the account's failures in all regions.
    pub(super) async fn reset_lockout(&self, account: &Account, draft: AuditDraft) -> ApiResult<()> {
        self.clear_failures(account, None, &draft).await?;
        self.node.write_audit(TenantId::PLATFORM, draft).await
    }

    /// Clears the account's failures in each region, or only in those where all came from the address `only_from`.
    /// Clearing names the number of known failures, so that concurrent ones remain.
    pub(super) async fn clear_failures(
        &self,
        account: &Account,
        only_from: Option<IpAddr>,
        cause: &AuditDraft,
    ) -> ApiResult<()> {
        let key = account_key(account.id);
        let secret = self.row_secret()?;
        let failures = self.load_failures(&key, only_from.and_then(|address| address_row(&secret, address).1))?;
        let uncleared: Vec<_> = failures.counts().filter(|(_, count)| count.uncleared() > 0).collect();
        for (region, count) in uncleared {
            let writes = vec![(CLEARED_FIELD, MergeRule::Max, Value::Int(count.reset().cleared.cast_signed()))];
            let draft = AuditDraft { action: audit::Action::LoginCounted, ..cause.clone() };
            self.node
                .store_record(
                    platform::LOGIN_FAILURES,
                    region_row_key(&key, region),
                    WriteCondition::Always,
                    writes,
                    Vec::new(),
                    draft,
                )
                .await?;
        }
        Ok(())
    }

    /// Returns the failures of `owner` that are counted under a key in all regions, as far as they are known here.
    fn load_failures(&self, key: &str, owner: Option<i64>) -> ApiResult<LoginFailures> {
        let mut counts = Vec::new();
        for region in &self.node.cluster().regions {
            let row = self
                .load_count(&region_row_key(key, region.id))?
                .filter(|(_, stored)| !has_other_owner(*stored, owner));
            counts.extend(row.map(|(count, _)| (region.id, count)));
        }
        Ok(counts.into_iter().collect())
    }

    /// Returns the count in a row, and its owner.
    fn load_count(&self, row: &str) -> ApiResult<Option<(FailureCount, Option<i64>)>> {
        let ReadResult { records, .. } =
            self.node.platform_records(platform::LOGIN_FAILURES, &RecordSelection::Key(row.to_owned()))?;
        Ok(records.first().map(|(_, record)| {
            let [failed, cleared, window_start_ms, last_ms] =
                [FAILED_FIELD, CLEARED_FIELD, SINCE_MS_FIELD, LAST_MS_FIELD]
                    .map(|id| int_field(record, id).unwrap_or(0).max(0).cast_unsigned());
            (FailureCount { failed, cleared, window_start_ms, last_ms }, int_field(record, OWNER_FIELD))
        }))
    }

    /// Checks the second factor of an account if it has one, and returns whether it has. A wrong code counts as a
    /// failure.
    pub(super) async fn verify_second_factor(
        &self,
        attempt: &LoginAttempt,
        account: &Account,
        code: Option<&str>,
    ) -> ApiResult<bool> {
        if !self.node.control().profile(account.id).has_second_factor(account) {
            return Ok(false);
        }
        if let Some(code) = code.filter(|code| RecoveryCode::is_well_formed(code)) {
            return self.use_recovery_code(attempt, account, code).await;
        }
        // No code was given, or the account has only passkeys, which have their own login.
        let (Some(secret), Some(code)) = (&account.totp, code) else {
            self.audit_uncounted(attempt, "second factor missing").await?;
            let required_factor =
                if account.totp.is_some() { AuthFailure::MfaRequired } else { AuthFailure::PasskeyRequired };
            return Err(Problem::Unauthenticated(required_factor));
        };
        match self.use_totp_code(account.id, secret, code, &attempt.draft).await {
            Ok(()) => Ok(true),
            Err(Problem::Unauthenticated(cause)) => Err(self.fail_attempt(attempt, "second factor", cause).await),
            Err(error) => Err(error),
        }
    }

    /// Returns whether a session started within [`RECENT_LOGIN_MS`].
    pub(super) fn is_recent_login(&self, session: &Session) -> bool {
        self.node.world.clock.wall_ms() < session.issued_ms().saturating_add(RECENT_LOGIN_MS)
    }

    /// Checks the second factor before a change of credentials. For an account without one-time codes, the second
    /// factor used at the session's login counts.
    pub(super) async fn reverify_second_factor(
        &self,
        attempt: &LoginAttempt,
        session: &Session,
        code: Option<&str>,
    ) -> ApiResult<()> {
        if session.account().totp.is_none() && session.has_second_factor() {
            return Ok(());
        }
        self.verify_second_factor(attempt, session.account(), code).await.map(drop)
    }

    /// Accepts a recovery code in place of a one-time code, and removes it from the profile.
    async fn use_recovery_code(&self, attempt: &LoginAttempt, account: &Account, code: &str) -> ApiResult<bool> {
        let current_profile = self.node.control().profile(account.id);
        let Some(index) = current_profile.recovery_codes.iter().position(|stored_code| stored_code.matches(code))
        else {
            let now_ms = self.node.world.clock.wall_ms();
            return Err(self.fail_attempt(attempt, "recovery code", AuthFailure::CodeWrong { now_ms }).await);
        };
        let mut profile = Profile { version: current_profile.version + 1, ..Profile::clone(&current_profile) };
        profile.recovery_codes.remove(index);
        let remaining = profile.recovery_codes.len();
        let draft = AuditDraft {
            resource: Some(format!("users/{}/recovery-codes", account.login)),
            fields: vec![format!("{remaining} left")],
            ..AuditDraft { action: audit::Action::LoginCode, ..attempt.draft.clone() }
        };
        // Store the account as it is stored: `account` also has the roles of its groups.
        let stored = self.node.control().users.get(&account.id).map(|stored| Account::clone(stored));
        let account = stored.ok_or(Problem::not_found("user"))?;
        match self.node.propose_control(&ControlCommand::UpsertUser { account, profile, draft }).await {
            Ok(ControlOutcome::User(_)) => Ok(true),
            Ok(_) => Err(Problem::Unauthenticated(AuthFailure::CodeUsed)),
            Err(error) => Err(control_submit_problem(error)),
        }
    }

    /// Marks a one-time code as used, so that it is accepted only once: in this region immediately, in others after
    /// replication.
    async fn use_totp_code(&self, user: UserId, secret: &TotpSecret, code: &str, draft: &AuditDraft) -> ApiResult<()> {
        let key = user.get().to_string();
        let rows = self.node.platform_records(platform::TOTP_STEPS, &RecordSelection::Key(key.clone()))?;
        let record = rows.records.first().map(|(_, record)| record);
        let last_step = record
            .and_then(|record| int_field(record, TOTP_STEP_FIELD))
            .map(|step| TotpStep::new(step.cast_unsigned()));
        let now_ms = self.node.world.clock.wall_ms();
        let step = secret.check(code, now_ms, last_step).map_err(|error| {
            Problem::Unauthenticated(match error {
                TotpError::WrongCode => AuthFailure::CodeWrong { now_ms },
                TotpError::Late { seconds } => AuthFailure::CodeLate { seconds },
                TotpError::Replayed => AuthFailure::CodeUsed,
            })
        })?;
        // If two logins use the same code at once, the precondition accepts only the first.
        let condition =
            record.map_or(WriteCondition::Absent, |record| WriteCondition::AtVersion(vec![record.version()]));
        let writes = vec![(TOTP_STEP_FIELD, MergeRule::Max, Value::Int(step.get().cast_signed()))];
        let draft = AuditDraft { action: audit::Action::LoginCode, ..draft.clone() };
        match self.node.store_record(platform::TOTP_STEPS, key, condition, writes, Vec::new(), draft).await {
            Err(Problem::Conflict { .. }) => Err(Problem::Unauthenticated(AuthFailure::CodeUsed)),
            result => result,
        }
    }

    /// Checks a new password against the rules and hashes it.
    pub(super) async fn hash_password(&self, new: NewPassword<'_>) -> ApiResult<PasswordHash> {
        let NewPassword { plaintext, login, member, current, history } = new;
        let mut broken_rules = password::check_policy(&plaintext, login).err().unwrap_or_default();
        if current == Some(plaintext.as_str()) {
            broken_rules.push(password::PasswordViolation::Reused);
        }
        let to_problem = |broken_rules: &[password::PasswordViolation]| {
            let violations =
                broken_rules.iter().map(|rule| Violation { at: member.into(), message: rule.to_string() }).collect();
            Problem::Invalid { violations }
        };
        if !broken_rules.is_empty() && !self.node.home_group().machine.has_defect(crate::defects::PASSWORD_UNCHECKED) {
            return Err(to_problem(&broken_rules));
        }
        let leaked = self.leaked_passwords.get().cloned();
        let entropy = Arc::clone(&self.node.world.entropy);
        let work = move |cost| {
            if leaked.is_some_and(|leaked| leaked.contains(&plaintext)) {
                return Err(password::PasswordViolation::Leaked);
            }
            if history.iter().any(|hash| password::verify(&plaintext, Some(hash), cost)) {
                return Err(password::PasswordViolation::Reused);
            }
            Ok(PasswordHash::new(&plaintext, cost, &*entropy))
        };
        self.hashing_pool.acquire().await?.run(work).await?.map_err(|broken_rules| to_problem(&[broken_rules]))
    }
}

fn account_key(user: UserId) -> String {
    format!("account/{}", user.get())
}

/// Returns the key under which failures of a freely chosen login or address are counted, and its [`OWNER_FIELD`].
fn shared_row(secret: &Secret, kind: &str, name: &str) -> (String, Option<i64>) {
    let hash = blake3::keyed_hash(secret.as_bytes(), name.as_bytes());
    let [a, b, c, d, .., owner_a, owner_b, owner_c, owner_d] = *hash.as_bytes();
    let owner = u32::from_be_bytes([owner_a, owner_b, owner_c, owner_d]);
    (format!("{kind}/{:05x}", u32::from_be_bytes([a, b, c, d]) % SHARED_ROWS), Some(owner.into()))
}

fn address_row(secret: &Secret, address: IpAddr) -> (String, Option<i64>) {
    shared_row(secret, "address", &counting_address(address).to_string())
}

fn has_other_owner(stored: Option<i64>, owner: Option<i64>) -> bool {
    stored.zip(owner).is_some_and(|(stored, owner)| stored != owner)
}

/// Returns the key of a region's own row.
fn region_row_key(key: &str, region: RegionId) -> String {
    format!("{key}/{}", region.get())
}

pub(super) fn int_field(record: &Record, field: FieldId) -> Option<i64> {
    match record.fields.get(&field).map(FieldState::value) {
        Some(Value::Int(number)) => Some(number),
        _ => None,
    }
}
