//! Profiles: the details of an account beside its login and roles. They are stored in a row of their own, so that the
//! row of an account keeps the format of the first release.

use crate::Account;
use crate::access::Attestation;
use crate::passkey::Passkey;
use crate::password::PasswordHash;
use crate::recovery::RecoveryCode;
use crate::service_account::ServiceAccount;
use model::UserId;
use model::duration::DAY_MS;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The time for which a password is valid: 180 days.
pub const PASSWORD_MS_MAX: u64 = 180 * DAY_MS;
/// The time for which the password of an account with a critical role is valid: 90 days.
pub const CRITICAL_PASSWORD_MS_MAX: u64 = 90 * DAY_MS;
/// The time before a password expires in which its user is warned.
pub const PASSWORD_WARNING_MS: u64 = 14 * DAY_MS;
/// The number of earlier passwords that are not accepted again.
pub const PASSWORD_HISTORY_MAX: usize = 4;
/// The size limit of a name at an identity provider, and of an e-mail address.
pub const NAME_BYTES_MAX: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// Increased by every change, so that of two changes at once only the first takes effect.
    pub version: u32,
    /// The time at which the password was set, in Unix milliseconds.
    pub password_set_ms: u64,
    /// The passwords before the current one, newest first.
    pub password_history: Vec<PasswordHash>,
    /// The recovery codes that were not used.
    pub recovery_codes: Vec<RecoveryCode>,
    /// The settings and secrets of a service account; `None` for a person.
    pub service_account: Option<ServiceAccount>,
    /// The person's superior, who signs requests for access.
    pub superior: Option<UserId>,
    /// The facts about the person that are on record, such as `identity` and `nda`.
    pub attestations: BTreeMap<String, Attestation>,
    /// The time of the last review of the service account, or of the roles that a person has directly, in Unix milliseconds.
    pub reviewed_ms: Option<u64>,
    /// The passkeys, oldest first.
    pub passkeys: Vec<Passkey>,
    /// The person's name at the tenant's identity provider, unique in the tenant whatever its case.
    pub sso_name: Option<String>,
    /// The address for notifications about access.
    pub email: Option<String>,
    /// Whether the person has left, so that the account is closed permanently.
    pub has_left: bool,
    /// The attributes that the tenant's directory wrote last, in JSON. `active` is false only while the directory
    /// alone has disabled the account.
    pub scim_attributes: Option<String>,
}

impl Profile {
    /// Returns whether the account has one-time codes or a passkey, so that its password alone is not enough.
    pub fn has_second_factor(&self, account: &Account) -> bool {
        account.totp.is_some() || !self.passkeys.is_empty()
    }

    /// Returns the words of the person's name, for detecting two enabled accounts of one person. Returns `None` for
    /// disabled accounts, service accounts, and accounts from SCIM, whose directory prevents duplicates itself.
    pub fn name_words(&self, account: &Account) -> Option<BTreeSet<String>> {
        let words = account.person.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty());
        (!account.disabled && self.service_account.is_none() && self.scim_attributes.is_none())
            .then(|| words.map(str::to_lowercase).collect())
    }

    /// Returns the names of the attestations that have not expired.
    pub fn valid_attestations(&self, now_ms: u64) -> BTreeSet<&str> {
        self.attestations.keys().map(String::as_str).filter(|name| self.is_attested(name, now_ms)).collect()
    }

    pub fn is_attested(&self, name: &str, now_ms: u64) -> bool {
        self.attestations
            .get(name)
            .is_some_and(|attestation| attestation.until_ms.is_none_or(|until_ms| now_ms < until_ms))
    }

    /// Returns the `externalId` that the tenant's directory wrote last: the person's id at the identity provider.
    pub fn external_id(&self) -> Option<String> {
        let attributes = self.parse_scim_attributes()?;
        let (_, id) = attributes.iter().find(|(name, _)| name.eq_ignore_ascii_case("externalId"))?;
        id.as_str().map(str::to_owned)
    }

    /// Returns whether the directory has disabled the account, and so may enable it again.
    pub fn is_disabled_by_directory(&self) -> bool {
        self.parse_scim_attributes()
            .is_some_and(|attributes| attributes.get("active").and_then(Value::as_bool) == Some(false))
    }

    /// Notes whether the directory has disabled the account. Does nothing if the directory has never written it.
    pub fn set_disabled_by_directory(&mut self, is_disabled: bool) {
        if let Some(mut attributes) = self.parse_scim_attributes() {
            attributes.insert("active".into(), Value::Bool(!is_disabled));
            self.scim_attributes = Some(Value::Object(attributes).to_string());
        }
    }

    fn parse_scim_attributes(&self) -> Option<Map<String, Value>> {
        serde_json::from_str(self.scim_attributes.as_deref()?).ok()
    }

    /// Returns the time at which a service account has to be reviewed, in Unix milliseconds. It has no password, so
    /// `password_set_ms` is the time of its creation.
    pub fn review_due_ms(&self) -> u64 {
        self.reviewed_ms.unwrap_or(self.password_set_ms).saturating_add(crate::access::REVIEW_INTERVAL_MS)
    }

    /// Returns the time at which the password of this account expires, in Unix milliseconds.
    pub fn password_expires_ms(&self, account: &Account) -> u64 {
        let is_critical = account.grants.iter().any(|grant| grant.role.is_administrator());
        self.password_set_ms.saturating_add(if is_critical { CRITICAL_PASSWORD_MS_MAX } else { PASSWORD_MS_MAX })
    }

    /// Returns the account and the next profile of a person who has left: the name stays, credentials and roles do not.
    pub fn after_leaving(&self, account: &Account) -> (Account, Self) {
        let profile = Self { version: self.version + 1, superior: self.superior, has_left: true, ..Self::default() };
        (Account { person: account.person.clone(), ..account.to_erased() }, profile)
    }

    /// Returns the profile after a change of the account.
    #[must_use]
    pub fn after_account_change(&self, before: &Account, account: &Account, now_ms: u64) -> Self {
        let mut next = Self { version: self.version + 1, ..self.clone() };
        if account.password != before.password {
            next.password_set_ms = now_ms;
            next.password_history.insert(0, before.password.clone());
            next.password_history.truncate(PASSWORD_HISTORY_MAX);
        }
        if account.totp != before.totp {
            next.recovery_codes.clear();
            // An administrator replaces the second factor when a device was lost.
            next.passkeys.clear();
        }
        next
    }
}

/// Returns whether a text can be a name at an identity provider.
pub fn is_valid_name(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control)
}

/// Returns whether a text looks like one e-mail address.
pub fn is_email(text: &str) -> bool {
    let is_valid_part = |part: &str| !part.is_empty() && !part.contains(['@', ' ', ',', '<', '>']);
    is_valid_name(text)
        && text.split_once('@').is_some_and(|(name, domain)| is_valid_part(name) && is_valid_part(domain))
}
