//! Sessions and users.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use utoipa::ToSchema;

/// Credentials to begin a session.
#[derive(Clone, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Login {
    /// The user's login.
    pub login: String,
    /// The password.
    pub password: String,
    /// The six-digit one-time code or a recovery code, for users with a second factor.
    #[serde(default)]
    pub totp: Option<String>,
}

impl fmt::Debug for Login {
    /// Omits the secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("login", &self.login).finish_non_exhaustive()
    }
}

/// A new session.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[schema(as = LoggedIn)]
pub struct LoginResponse {
    /// The bearer token: valid in every region, from this client address only.
    pub token: String,
    /// The time at which the session ends, in Unix milliseconds.
    pub expires_ms: u64,
    /// Whether the password must be changed before anything else is allowed.
    pub must_change_password: bool,
    /// The user.
    pub user: UserView,
}

impl fmt::Debug for LoginResponse {
    /// Omits the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoggedIn").field("login", &self.user.login).finish_non_exhaustive()
    }
}

/// A change of one's own password.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangePassword {
    /// The current password.
    pub current: String,
    /// The new password: at least 12 characters of four classes, neither known from leaks nor an earlier one.
    #[schema(min_length = 12, max_length = 256, example = "Better-Zebra-9-Stapler")]
    pub new: String,
    /// The six-digit one-time code, for users with a second factor. It is ignored if the password must be changed, and
    /// the session began with a second factor in the last ten minutes.
    #[serde(default)]
    pub totp: Option<String>,
}

/// The result of a change of one's own password.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = PasswordChanged)]
pub struct PasswordChangeResponse {
    /// The weaknesses of the new password, for its user. It is in force all the same.
    pub warnings: Vec<String>,
    /// The session that replaces the request's, and ends when that would have. If it is absent, log in again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<LoginResponse>,
}

/// A second factor for one's own user.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeSecondFactor {
    /// The current password.
    pub current: String,
    /// The new secret, 20 random bytes in base32, which the authenticator has too.
    #[schema(pattern = "^[A-Za-z2-7]{32}$", example = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ")]
    pub secret: String,
    /// A six-digit code of the new secret, as proof that the authenticator works.
    pub code: String,
    /// A code of the current second factor, or a recovery code, for users who have one.
    #[serde(default)]
    pub totp: Option<String>,
}

/// New recovery codes. Earlier ones are void.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct RecoveryCodes {
    /// The codes. Each replaces one code of the second factor. They are shown only here.
    pub recovery_codes: Vec<String>,
}

/// The current session.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Me {
    /// The user.
    pub user: UserView,
    /// The client address that the session is bound to.
    pub address: String,
    /// The time at which the session ends, in Unix milliseconds.
    pub expires_ms: u64,
    /// Whether the password must be changed before anything else is allowed.
    pub must_change_password: bool,
    /// The number of requests for access that wait for the user.
    pub access_waiting: u64,
    /// The actions that the session may take in its own tenant, such as `event.search`; those on tables if it may take
    /// them on at least one. Clients use them to avoid requests that would be denied.
    pub permissions: Vec<String>,
    /// All roles that the user was given, directly or by requests, also those that are withheld.
    #[serde(default)]
    pub roles: Vec<HeldRole>,
    /// The number of proposals that the user can approve.
    #[serde(default)]
    pub proposals_waiting: u64,
    /// The number of open requests of data subjects that the user owns.
    #[serde(default)]
    pub subject_requests: u64,
    /// Whether the session may do nothing but enrol a second factor, or log in again with one.
    #[serde(default)]
    pub needs_second_factor: bool,
}

/// A role that an account was given.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct HeldRole {
    /// The name of the role or of the custom role.
    pub role: String,
    /// The tables, such as `invoices`, or `contacts:name,city` for some of the fields; `null` for all.
    pub tables: Option<Vec<String>>,
    /// The number of the access that grants it; `null` if it was assigned directly.
    pub access: Option<u64>,
    /// The reason why it does not count now.
    pub withheld: Option<String>,
}

/// A role held by a user, optionally restricted to tables and, in each, to fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    /// The role's name.
    #[schema(schema_with = api::openapi::schemas::role)]
    pub role: String,
    /// The permitted tables by name, each with the names of its permitted fields or `null` for all of them. If absent,
    /// the role covers all tables of the user's tenant.
    #[serde(default)]
    pub tables: Option<BTreeMap<String, Option<Vec<String>>>>,
}

/// A user to create.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewUser {
    /// The login, unique in the cluster.
    #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "ann")]
    pub login: String,
    /// The person's name: an account belongs to one person.
    #[schema(min_length = 1, max_length = 128)]
    pub person: String,
    /// The name of the user's tenant; the platform if absent.
    #[serde(default)]
    pub tenant: Option<String>,
    /// The first password. It must be changed at the first login.
    #[schema(min_length = 12, max_length = 256, example = "Correct-Horse-7-Battery")]
    pub password: String,
    /// The roles of the user. Without any, the user asks for access.
    #[schema(max_items = 16)]
    pub grants: Vec<Grant>,
    /// The change request that this carries out, such as `CHG-1042`: at most 64 letters, digits, `-`, `_` and `.`.
    /// Without one, granting a privileged role raises an alert.
    #[serde(default)]
    #[schema(pattern = "^[A-Za-z0-9_.-]{1,64}$", example = "CHG-1042")]
    pub change: Option<String>,
}

/// Changes of a user. Everything that is absent stays. All sessions of the user end.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(min_properties = 1, example = json!({"disabled": true}))]
pub struct UserChanges {
    /// The person's name.
    #[schema(min_length = 1, max_length = 128)]
    pub person: Option<String>,
    /// The roles, instead of those before.
    #[schema(max_items = 16)]
    pub grants: Option<Vec<Grant>>,
    /// Whether the user is disabled, and can not log in.
    pub disabled: Option<bool>,
    /// A new password, which must be changed at the next login.
    #[schema(min_length = 12, max_length = 256, example = "Correct-Horse-7-Battery")]
    pub password: Option<String>,
    /// Whether the user gets a new second factor, because the old one was lost. All passkeys are removed.
    pub new_second_factor: bool,
    /// The address for notifications about access; empty for none.
    pub email: Option<String>,
    /// The person's name at the tenant's identity provider; empty for none. A first one takes the password away.
    pub sso_name: Option<String>,
    /// Whether the lockout after wrong passwords ends.
    pub unlock: bool,
    /// Whether the person has left: the account ends permanently, with all its access and credentials.
    pub left: bool,
    /// The change request that this carries out, such as `CHG-1042`: at most 64 letters, digits, `-`, `_` and `.`.
    /// Without one, granting a privileged role raises an alert.
    #[schema(pattern = "^[A-Za-z0-9_.-]{1,64}$", example = "CHG-1042")]
    pub change: Option<String>,
}

/// A user.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct UserView {
    /// The login, unique in the cluster.
    pub login: String,
    /// The person's name.
    pub person: String,
    /// The name of the user's tenant; `null` for the platform.
    pub tenant: Option<String>,
    /// The roles of the user.
    pub grants: Vec<Grant>,
    /// Whether logins need a one-time code or a passkey.
    pub mfa: bool,
    /// Whether the user is disabled, and can not log in.
    pub disabled: bool,
    /// The time at which the password expires, in Unix milliseconds. After it, the password opens only its own change.
    pub password_expires_ms: Option<u64>,
    /// The roles that the account has as a member of groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub group_roles: Vec<String>,
    /// The address for notifications about access.
    pub email: Option<String>,
    /// The person's name at the tenant's identity provider.
    pub sso_name: Option<String>,
    /// Whether the person has left, so that the account has ended permanently.
    pub left: bool,
    /// The roles that do not count now, each with the reason.
    #[serde(default)]
    pub withheld: Vec<String>,
    /// The tag of this version, for `If-Match` of a change.
    #[serde(default)]
    pub etag: String,
}

/// A newly created user.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct CreatedUser {
    /// The user.
    #[serde(flatten)]
    pub user: UserView,
    /// The `otpauth://` URI for enrolling the second factor, for users that need one. It is shown only here.
    pub totp_uri: Option<String>,
}

/// A list of users.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct UserList {
    /// The users, by login.
    pub users: Vec<UserView>,
}
