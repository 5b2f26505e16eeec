//! Service accounts: accounts of application services.

use super::Grant;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A service account to create.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = NewProgram)]
pub struct NewServiceAccount {
    /// The name, unique among the logins of the cluster.
    #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$", example = "acme-billing")]
    pub name: String,
    /// The name of the service account's tenant; the platform if absent.
    #[serde(default)]
    pub tenant: Option<String>,
    /// The login of the person who is responsible for it; the caller if absent.
    #[serde(default)]
    pub owner: Option<String>,
    /// The roles: `agent` and `reader` with the tables that the service account needs, `soc` or `auditor`.
    #[schema(min_items = 1, max_items = 16)]
    pub grants: Vec<Grant>,
    /// The time at which the service account expires, at most a year from now, which is the default.
    #[serde(default, deserialize_with = "api::number::optional_timestamp")]
    pub expires_ms: Option<u64>,
    /// The networks from which the service account connects, such as `10.1.0.0/16`; any if empty.
    #[serde(default)]
    #[schema(max_items = 16)]
    pub networks: Vec<String>,
}

/// Changes of a service account. Everything that is absent stays.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[schema(min_properties = 1, example = json!({"disabled": true}))]
#[schema(as = ProgramChanges)]
pub struct ServiceAccountChanges {
    /// The login of the person who is responsible for it.
    pub owner: Option<String>,
    /// The roles, instead of those before.
    #[schema(min_items = 1, max_items = 16)]
    pub grants: Option<Vec<Grant>>,
    /// The time at which the service account expires, at most a year from now.
    #[serde(deserialize_with = "api::number::optional_timestamp")]
    pub expires_ms: Option<u64>,
    /// The networks from which the service account connects; any if empty.
    #[schema(max_items = 16)]
    pub networks: Option<Vec<String>>,
    /// Whether the service account is disabled.
    pub disabled: Option<bool>,
    /// Confirms in a review that the service account and its roles are still needed.
    // Nodes of the second release refuse this member, so it is sent only when it is set.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reviewed: bool,
    /// Extends the service account to `expires_ms`, by default a year from now, and its present secret with it. The
    /// secret and its credentials for S3 stay the same.
    // Earlier releases refuse this member too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub extend: bool,
}

/// A service account.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ProgramView)]
pub struct ServiceAccountView {
    /// The name.
    pub name: String,
    /// The name of the service account's tenant; `null` for the platform.
    pub tenant: Option<String>,
    /// The login of the person who is responsible for it.
    pub owner: String,
    /// Whether that person's account is disabled: the service account needs another owner.
    pub owner_disabled: bool,
    /// The roles.
    pub grants: Vec<Grant>,
    /// The time at which the service account expires, in Unix milliseconds.
    pub expires_ms: u64,
    /// The time at which the newest secret expires, in Unix milliseconds.
    pub secret_expires_ms: u64,
    /// The networks from which the service account connects; any if empty.
    pub networks: Vec<String>,
    /// Whether the service account is disabled.
    pub disabled: bool,
    /// Whether its owner has left or was replaced after leaving, and nobody has fetched a new secret since.
    #[serde(default)]
    pub needs_new_secret: bool,
    /// The time at which its next review is due, in Unix milliseconds; `null` if it is disabled.
    #[serde(default)]
    pub review_due_ms: Option<u64>,
    /// The roles that do not count now, each with the reason.
    #[serde(default)]
    pub withheld: Vec<String>,
    /// The tag of this version, for `If-Match` of a change.
    #[serde(default)]
    pub etag: String,
}

/// A new secret of a service account.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct NewSecret {
    /// The service account.
    #[serde(flatten)]
    pub program: ServiceAccountView,
    /// The secret, which the service account sends as its bearer token. It is shown only here.
    #[schema(example = "hfp_acme-billing_mZ1dO0Qe")]
    pub secret: String,
}

/// A list of service accounts.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = ProgramList)]
pub struct ServiceAccountList {
    /// The service accounts, by name.
    pub programs: Vec<ServiceAccountView>,
}
