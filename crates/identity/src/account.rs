//! Accounts: one for each person, with credentials and grants, as stored by the control plane.

use crate::password::PasswordHash;
use crate::role::{GRANTS_MAX, Grant, Role};
use crate::totp::{TotpSecret, TotpStep};
use model::{TenantId, UserId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// The size limit of a person's name, in bytes.
pub const PERSON_BYTES_MAX: usize = 128;

/// Logins that name a function instead of a person. They are also refused with digits, `-` or `_` appended.
const RESERVED_LOGINS: &[&str] = &[
    "admin",
    "administrator",
    "adm",
    "root",
    "superuser",
    "su",
    "sysadmin",
    "system",
    "support",
    "helpdesk",
    "service",
    "services",
    "servicedesk",
    "operator",
    "operators",
    "ops",
    "soc",
    "security",
    "info",
    "office",
    "sales",
    "team",
    "group",
    "shared",
    "common",
    "guest",
    "anonymous",
    "nobody",
    "everyone",
    "user",
    "users",
    "test",
    "tester",
    "default",
    "postmaster",
    "webmaster",
    "hostmaster",
    "abuse",
    "noreply",
    "mail",
    "backup",
    "audit",
    "auditor",
    "agent",
    "reader",
    "platform",
    "tenant",
    "holdfast",
    "api",
    "bot",
    "daemon",
    "oracle",
    "postgres",
];

/// The validated name that a person logs in with.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Login(String);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// The login is not a valid name.
    #[error(transparent)]
    InvalidName(#[from] model::schema::SchemaError),
    #[error("'{login}' names a function; an account belongs to one person")]
    Reserved { login: String },
}

impl Login {
    /// Checks that a login is a valid name according to the data model and is not reserved.
    pub fn parse(login: &str) -> Result<Self, LoginError> {
        model::schema::check_name(login)?;
        if is_reserved(login) {
            return Err(LoginError::Reserved { login: login.to_owned() });
        }
        Ok(Self(login.to_owned()))
    }
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether the login names a function after the tenant's name, as `acme-admin` does. Released versions
    /// accepted such logins, so only strict mode refuses them.
    pub fn is_generic_for_tenant(&self, tenant: &str) -> bool {
        self.0.strip_prefix(tenant).is_some_and(|rest| is_reserved(rest.trim_start_matches(['-', '_'])))
    }
}

fn is_reserved(login: &str) -> bool {
    RESERVED_LOGINS.contains(&login.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-' || c == '_'))
}

impl TryFrom<String> for Login {
    type Error = LoginError;
    fn try_from(login: String) -> Result<Self, LoginError> {
        Self::parse(&login)
    }
}
impl From<Login> for String {
    fn from(login: Login) -> Self {
        login.0
    }
}
impl fmt::Display for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// An account. Failed logins are counted elsewhere, see [`crate::lockout`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The id, never reused.
    pub id: UserId,
    /// The login, unique in the cluster, also among deleted accounts.
    pub login: Login,
    /// The name of the person who owns the account.
    pub person: String,
    /// The only tenant whose data the account can access.
    pub tenant: TenantId,
    /// The roles that the account has of its own. An account without any asks for access, see [`crate::access`].
    pub grants: Vec<Grant>,
    pub password: PasswordHash,
    /// The secret of the second factor, if one is enrolled.
    pub totp: Option<TotpSecret>,
    /// Not used: the node stores the time step of the last accepted one-time code in a separate record.
    pub totp_last: Option<TotpStep>,
    /// Whether the password must be changed, because someone else chose it. Nothing else is allowed before.
    pub must_change: bool,
    /// Whether the account is disabled: it cannot log in, and its sessions are void.
    pub disabled: bool,
    /// Increased when the password, second factor, grants or `must_change` change. Sessions of earlier epochs are void,
    /// and a cached [`Capability`](crate::Capability) is valid for one epoch only.
    pub epoch: u32,
    /// Whether the account needs a second factor whatever its roles, as people do in strict mode. It is never stored.
    #[serde(skip)]
    pub is_factor_required: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccountError {
    #[error("a person's name has 1 to {PERSON_BYTES_MAX} bytes and no control characters")]
    InvalidPersonName,
    #[error("an account has at most {GRANTS_MAX} grants, not {count}")]
    TooManyGrants { count: usize },
    /// The role exists only in the platform's own tenant, so that operators of the platform cannot access customers'
    /// data.
    #[error("role '{role}' exists only in the platform's tenant")]
    PlatformOnlyRole { role: Role },
}

impl Account {
    pub fn roles(&self) -> BTreeSet<Role> {
        self.grants.iter().map(|grant| grant.role).collect()
    }
    /// Returns whether the person's name suggests that several people share the account.
    pub fn has_shared_name(&self) -> bool {
        let shared_words = ["shared", "shift", "agents", "everybody", "everyone", "helpdesk", "hotline"];
        self.person
            .to_lowercase()
            .split(|letter: char| !letter.is_alphabetic())
            .any(|word| shared_words.contains(&word))
    }

    /// Whether strict mode or one of its roles needs a second factor.
    pub fn needs_second_factor(&self) -> bool {
        self.is_factor_required || self.grants.iter().any(|grant| grant.role.needs_second_factor())
    }
    /// Returns what is left of the account after its tenant was erased: the login, which nobody can have again.
    #[must_use]
    pub fn to_erased(&self) -> Self {
        Self {
            person: String::new(),
            grants: Vec::new(),
            password: PasswordHash::none(),
            totp: None,
            totp_last: None,
            disabled: true,
            epoch: self.epoch + 1,
            ..self.clone()
        }
    }
    /// Checks the rules that involve several fields. Called when an account is created or changed.
    pub fn validate(&self) -> Result<(), AccountError> {
        if self.person.trim().is_empty()
            || self.person.len() > PERSON_BYTES_MAX
            || self.person.chars().any(char::is_control)
        {
            return Err(AccountError::InvalidPersonName);
        }
        if self.grants.len() > GRANTS_MAX {
            return Err(AccountError::TooManyGrants { count: self.grants.len() });
        }
        if self.tenant != TenantId::PLATFORM && self.roles().contains(&Role::PlatformAdmin) {
            return Err(AccountError::PlatformOnlyRole { role: Role::PlatformAdmin });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_rejects_reserved_and_malformed_names() {
        for valid in ["carol", "carol2", "mary-ann", "badminton", "rooty", "soccer"] {
            assert_eq!(Login::parse(valid).unwrap().as_str(), valid);
        }
        for reserved in ["admin", "admin1", "root", "root_0", "support-2", "system", "test99", "info"] {
            assert_eq!(Login::parse(reserved), Err(LoginError::Reserved { login: reserved.into() }));
        }
        for malformed in ["", "Carol", "1carol", "carol@example", "cärol", &"c".repeat(65)] {
            assert!(matches!(Login::parse(malformed), Err(LoginError::InvalidName(_))), "{malformed}");
        }
        assert!(serde_json::from_str::<Login>("\"root\"").is_err(), "stored logins are checked too");
    }

    #[test]
    fn account_validates_person_name_and_grants() {
        let account = |person: &str, tenant, grants: Vec<Grant>| Account {
            id: UserId::new(1),
            login: Login::parse("carol").unwrap(),
            person: person.into(),
            tenant: TenantId::new(tenant),
            grants,
            password: serde_json::from_str("\"\"").unwrap(),
            totp: None,
            totp_last: None,
            is_factor_required: false,
            must_change: false,
            disabled: false,
            epoch: 0,
        };
        let check = |person: &str, tenant, roles: &[Role]| {
            account(person, tenant, roles.iter().copied().map(Grant::unrestricted).collect()).validate()
        };
        assert_eq!(check("Carol Ng", 5, &[Role::TenantAdmin, Role::Agent]), Ok(()));
        assert_eq!(check("Carol Ng", 0, &[Role::PlatformAdmin]), Ok(()));
        assert_eq!(check(" ", 5, &[Role::Agent]), Err(AccountError::InvalidPersonName));
        assert_eq!(check("Carol\nNg", 5, &[Role::Agent]), Err(AccountError::InvalidPersonName));
        assert_eq!(check("Carol Ng", 5, &[]), Ok(()), "an account may have no roles");
        assert_eq!(check("Carol Ng", 5, &[Role::Agent; 17]), Err(AccountError::TooManyGrants { count: 17 }));
        let role = Role::PlatformAdmin;
        assert_eq!(check("Carol Ng", 5, &[role]), Err(AccountError::PlatformOnlyRole { role }));
    }
}
