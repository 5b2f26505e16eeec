//! Sessions, users, tenants and tables.

use model::{FieldKind, Merge};
use serde::{Deserialize, Serialize};
use serde_json::Value;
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
#[derive(Clone, Serialize, ToSchema)]
pub struct LoggedIn {
    /// The bearer token: valid in every region, from this client address only.
    pub token: String,
    /// The time at which the session ends, in Unix milliseconds.
    pub expires_ms: u64,
    /// Whether the password must be changed before anything else is allowed.
    pub must_change_password: bool,
    /// The user.
    pub user: UserView,
}

/// A change of one's own password.
#[derive(Clone, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangePassword {
    /// The current password.
    pub current: String,
    /// The new password: at least 12 characters of four classes, neither known from leaks nor an earlier one.
    #[schema(min_length = 12, max_length = 256, example = "Better-Zebra-9-Stapler")]
    pub new: String,
    /// The six-digit one-time code, for users with a second factor.
    #[serde(default)]
    pub totp: Option<String>,
}

/// The result of a change of one's own password.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct PasswordChanged {
    /// The weaknesses of the new password, for its user. It is in force all the same.
    pub warnings: Vec<String>,
}

/// A second factor for one's own user.
#[derive(Clone, Deserialize, ToSchema)]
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
#[derive(Clone, Serialize, ToSchema)]
pub struct RecoveryCodes {
    /// The codes. Each replaces one code of the second factor. They are shown only here.
    pub recovery_codes: Vec<String>,
}

/// The current session.
#[derive(Clone, Debug, Serialize, ToSchema)]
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
}

/// A role held by a user, optionally restricted to tables and, in each, to fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    /// The role's name.
    #[schema(schema_with = crate::openapi::words::role)]
    pub role: String,
    /// The permitted tables by name, each with the names of its permitted fields or `null` for all of them. If absent,
    /// the role covers all tables of the user's tenant.
    #[serde(default)]
    pub tables: Option<BTreeMap<String, Option<Vec<String>>>>,
}

/// A user to create.
#[derive(Clone, Deserialize, ToSchema)]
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
#[derive(Clone, Default, PartialEq, Eq, Deserialize, ToSchema)]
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
    /// Whether the person has left: the account ends for good, with all its access and credentials.
    pub left: bool,
    /// The change request that this carries out, such as `CHG-1042`: at most 64 letters, digits, `-`, `_` and `.`.
    /// Without one, granting a privileged role raises an alert.
    #[schema(pattern = "^[A-Za-z0-9_.-]{1,64}$", example = "CHG-1042")]
    pub change: Option<String>,
}

/// A user.
#[derive(Clone, Debug, Serialize, ToSchema)]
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
    /// The address for notifications about access.
    pub email: Option<String>,
    /// The person's name at the tenant's identity provider.
    pub sso_name: Option<String>,
    /// Whether the person has left, so that the account has ended for good.
    pub left: bool,
}

/// A newly created user.
#[derive(Clone, Serialize, ToSchema)]
pub struct CreatedUser {
    /// The user.
    #[serde(flatten)]
    pub user: UserView,
    /// The `otpauth://` URI for enrolling the second factor, for users that need one. It is shown only here.
    pub totp_uri: Option<String>,
}

/// A list of users.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct UserList {
    /// The users, by login.
    pub users: Vec<UserView>,
}

/// A tenant to create.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTenant {
    /// The name, unique in the cluster.
    #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "acme")]
    pub name: String,
    /// The names of the regions that may store its data; all regions if empty. The first one becomes the home region, in
    /// which its strong tables are written.
    #[serde(default)]
    pub allowed_regions: Vec<String>,
    /// The continuity class, from 0 (real time) to 3 (supporting).
    #[serde(default, deserialize_with = "crate::number::a_whole")]
    #[schema(maximum = 3)]
    pub continuity_class: u8,
}

/// The limits on the requests of a tenant's users. Each node counts for itself. Requests beyond them are refused with 429.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(example = json!({"requests_per_second": 500}))]
pub struct Quota {
    /// The number of requests in a second; no limit if absent.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::number::some_whole")]
    #[schema(minimum = 1, maximum = 1_000_000)]
    pub requests_per_second: Option<u32>,
    /// The size of requests and answers in a second, in bytes; no limit if absent.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::number::some_whole")]
    #[schema(minimum = 1_000, maximum = 1_000_000_000_000_u64)]
    pub bytes_per_second: Option<u64>,
}

/// Changes of a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(min_properties = 1)]
pub struct TenantChanges {
    /// The limits, instead of those before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota: Option<Quota>,
}

/// A tenant.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct TenantView {
    /// An opaque id that is never reused.
    pub id: u64,
    /// The name, unique in the cluster.
    pub name: String,
    /// The names of the regions that may store its data. The first one is the home region, in which its strong tables are
    /// written.
    pub allowed_regions: Vec<String>,
    /// The continuity class, from 0 (real time) to 3 (supporting).
    pub continuity_class: u8,
    /// The limits on the requests of its users.
    pub quota: Quota,
}

/// A list of tenants.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct TenantList {
    /// The tenants, by name.
    pub tenants: Vec<TenantView>,
}

/// A table to create.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"name": "contacts", "fields": [{"name": "city", "kind": "text"}]}))]
pub struct NewTable {
    /// The name, unique in the tenant.
    #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "contacts")]
    pub name: String,
    /// The fields of the table.
    #[schema(min_items = 1, max_items = 256)]
    pub fields: Vec<FieldSpec>,
    /// Indexes, each a list of fields.
    #[serde(default)]
    #[schema(max_items = 16)]
    pub indexes: Vec<Vec<String>>,
    /// Indexes whose values are unique.
    #[serde(default)]
    #[schema(max_items = 16)]
    pub unique_indexes: Vec<Vec<String>>,
    /// Whether all writes take effect in the tenant's home region. Unique indexes need it, and switch it on.
    #[serde(default)]
    pub strong: bool,
    /// The number of days for which earlier versions of records are kept.
    #[serde(default, deserialize_with = "crate::number::a_whole")]
    #[schema(maximum = 3650)]
    pub history_days: u16,
    /// Whether a session's reads by key share entries of the audit log, as the records of a query do.
    #[serde(default)]
    pub combine_reads: bool,
}

/// Changes of a table: all are made, or none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(min_properties = 1, example = json!({"add_fields": [{"name": "email", "kind": "text"}], "add_indexes": [["city", "name"]]}))]
pub struct TableChanges {
    /// Fields to add. Existing records do not have them yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 256)]
    pub add_fields: Vec<FieldSpec>,
    /// Fields that get another type, merge rule or other rules, described as a whole. Stored values are converted when they
    /// are read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 256)]
    pub change_fields: Vec<FieldSpec>,
    /// Fields to rename: their present names, with the new ones.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub rename_fields: BTreeMap<String, String>,
    /// Fields to remove. Their values are hidden for good, also if a new field gets the same name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 256)]
    pub retire_fields: Vec<String>,
    /// Indexes to add, each a list of fields. Lists of records can be filtered and sorted by them once they are ready.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 16)]
    pub add_indexes: Vec<Vec<String>>,
    /// Indexes to add whose values are unique, or existing ones to make so.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 16)]
    pub add_unique_indexes: Vec<Vec<String>>,
    /// Indexes to drop.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 16)]
    pub drop_indexes: Vec<Vec<String>>,
    /// Whether all writes take effect in the tenant's home region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strong: Option<bool>,
    /// The number of days for which earlier versions of records are kept; 0 for none.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::number::some_whole")]
    #[schema(maximum = 3650)]
    pub history_days: Option<u16>,
    /// Whether a session's reads by key share entries of the audit log, as the records of a query do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub combine_reads: Option<bool>,
}

/// An index of a table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct IndexView {
    /// The names of its fields, the most significant first.
    pub fields: Vec<String>,
    /// Whether all records of this region are in it.
    pub ready: bool,
    /// Whether its values are unique.
    pub unique: bool,
}

/// A field of a table. All members after `merge` are rules for what clients write; stored values are never refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FieldSpec {
    /// The name, unique in the table.
    #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "city")]
    pub name: String,
    /// The type of the values.
    #[schema(schema_with = crate::openapi::words::kind)]
    pub kind: FieldKind,
    /// The rule for merging concurrent writes: `lww`, `counter`, `max` or `min`.
    #[serde(default)]
    #[schema(schema_with = crate::openapi::words::merge)]
    pub merge: Merge,
    /// Whether a record needs a value.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub required: bool,
    /// The smallest value. A counter can have 0, and then never falls below it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minimum: Option<Value>,
    /// The largest value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maximum: Option<Value>,
    /// The least number of characters of a text, of bytes, of items of a list or of members of a map.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::number::some_whole")]
    pub min_length: Option<u32>,
    /// The greatest number of them.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "crate::number::some_whole")]
    pub max_length: Option<u32>,
    /// A regular expression that a whole text must match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 1024, example = "[A-Z]{2}[0-9]+")]
    pub pattern: Option<String>,
    /// The only values; any if empty.
    #[serde(rename = "enum", default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 256)]
    pub allowed: Vec<Value>,
    /// The value that new records get if they do not name the field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<Value>,
    /// The name of the table whose records the field names by their keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "companies")]
    pub references: Option<String>,
}

/// A table.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct TableView {
    /// An opaque id that is never reused in the tenant.
    pub id: u32,
    /// The name, unique in the tenant.
    pub name: String,
    /// The schema version, increased by every change.
    pub version: u32,
    /// The fields of the table.
    pub fields: Vec<FieldSpec>,
    /// The indexes of the table.
    pub indexes: Vec<IndexView>,
    /// Whether all writes take effect in the tenant's home region.
    pub strong: bool,
    /// The number of days for which earlier versions of records are kept.
    pub history_days: u16,
    /// Whether a session's reads by key share entries of the audit log, as the records of a query do.
    pub combine_reads: bool,
    /// In the response to a change: the regions that may not enforce its constraints yet.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pending_regions: Vec<String>,
}

/// A list of tables.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct TableList {
    /// The tables, by name.
    pub tables: Vec<TableView>,
    /// Dropped tables that can be restored, for those who may do so.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dropped: Vec<DroppedTable>,
    /// Copies that do not have all records yet, for those who may make some.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub copying: Vec<TableCopy>,
}

/// A copy of a table to make.
#[derive(Clone, Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewCopy {
    /// The name of the new table, unique in the tenant.
    #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "contacts-before")]
    pub name: String,
}

/// A copy of a table that is being made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct TableCopy {
    /// The name that it will have.
    pub name: String,
    /// The name of the table that is copied; `null` if that was dropped meanwhile.
    pub from: Option<String>,
    /// The number of records that it has; `null` before it begins, and outside of the tenant's home region.
    pub records: Option<u64>,
}

/// A dropped table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct DroppedTable {
    /// The name that it had.
    pub name: String,
    /// The time at which it was dropped, in Unix milliseconds.
    pub dropped_ms: u64,
}
