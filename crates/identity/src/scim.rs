//! SCIM 2.0 (RFC 7643, RFC 7644): users as a directory describes them, with filters and patches.
//!
//! Unsupported attributes are ignored, because directories send all that they have. Nothing here gives a role or
//! sets a password.

mod error;
mod filter;
mod path;
mod schema;

pub use error::ScimError;
pub use filter::Filter;
pub use path::project;
pub use schema::{PAGE_MAX, discovery_document, list_response};

use crate::account::PERSON_BYTES_MAX;
use crate::profile::is_email;
use crate::{Login, LoginError};
use error::scim_error;
use schema::{CORE_SCHEMA, ENTERPRISE_SCHEMA, USER, get_member};
use serde_json::{Value, json};

/// The highest number of operations of a patch.
const OPERATIONS_MAX: usize = 100;

/// The checked attributes of a user, under the names of the standard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryUser(Value);

impl DirectoryUser {
    pub fn parse(document: &Value) -> Result<Self, ScimError> {
        let user = Self(USER.parse_value(document)?);
        if user.user_name().trim().is_empty() {
            return Err(scim_error("invalidValue", "userName is required"));
        }
        Ok(user)
    }

    /// Returns the user after all operations of a `PatchOp`.
    pub fn apply_patch(&self, patch: &Value) -> Result<Self, ScimError> {
        let operations =
            get_member(patch, "Operations").as_array().filter(|list| (1..=OPERATIONS_MAX).contains(&list.len()));
        let syntax_error = || scim_error("invalidSyntax", format!("Operations must have 1 to {OPERATIONS_MAX} items"));
        let mut document = self.0.clone();
        for operation in operations.ok_or_else(syntax_error)? {
            path::apply_operation(&mut document, operation)?;
        }
        Self::parse(&document)
    }

    pub const fn attributes(&self) -> &Value {
        &self.0
    }

    /// The name at the identity provider.
    pub fn user_name(&self) -> &str {
        self.0["userName"].as_str().unwrap_or_default()
    }

    /// The id at the identity provider.
    pub fn external_id(&self) -> Option<&str> {
        self.0["externalId"].as_str()
    }

    /// Whether the person may log in, if the directory says so.
    pub fn is_active(&self) -> Option<bool> {
        self.0["active"].as_bool()
    }

    /// The id of the superior.
    pub fn manager(&self) -> Option<&str> {
        self.0[ENTERPRISE_SCHEMA]["manager"]["value"].as_str()
    }

    /// Returns the primary e-mail address, or else the first.
    pub fn email(&self) -> Option<&str> {
        let emails = self.0["emails"].as_array()?;
        emails.iter().find(|email| email["primary"] == true).or(emails.first())?["value"]
            .as_str()
            .filter(|text| is_email(text))
    }

    /// Returns the best name for the person that fits an account.
    pub fn person_name(&self) -> String {
        let part = |name: &str| self.0["name"][name].as_str().unwrap_or_default();
        let joined = format!("{} {}", part("givenName"), part("familyName"));
        let names = [self.0["displayName"].as_str().unwrap_or_default(), part("formatted"), &joined, self.user_name()];
        let name = names.into_iter().map(str::trim).find(|name| !name.is_empty()).unwrap_or_default();
        name[..name.floor_char_boundary(PERSON_BYTES_MAX)].to_owned()
    }

    /// Returns a login that was never given out: `acme-carol-ng` for `Carol.Ng@…` of `acme`, then `acme-carol-ng-2`.
    pub fn generate_login(&self, tenant: &str, is_taken: impl Fn(&str) -> bool) -> Result<Login, ScimError> {
        const NUMBER_BYTES: usize = 8;
        let name = self.user_name().split('@').next().unwrap_or_default().to_ascii_lowercase();
        let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let invalid = |error: LoginError| scim_error("invalidValue", format!("userName: {error}"));
        if let Err(error @ LoginError::Reserved { .. }) = Login::parse(&name) {
            return Err(invalid(error));
        }
        let base_login: String =
            format!("{tenant}-{name}").chars().take(model::limit::NAME_BYTES_MAX - NUMBER_BYTES).collect();
        let mut logins =
            std::iter::once(base_login.clone()).chain((2..u32::MAX).map(|number| format!("{base_login}-{number}")));
        Login::parse(&logins.find(|login| !is_taken(login)).unwrap_or_default()).map_err(invalid)
    }

    /// Returns the resource with this id. `base` is the URL of the SCIM service.
    pub fn to_resource(&self, id: &str, base: &str) -> Value {
        let mut resource = self.0.clone();
        resource["schemas"] = if self.0[ENTERPRISE_SCHEMA].is_null() {
            json!([CORE_SCHEMA])
        } else {
            json!([CORE_SCHEMA, ENTERPRISE_SCHEMA])
        };
        resource["id"] = json!(id);
        resource["meta"] = json!({"resourceType": "User", "location": format!("{base}/Users/{id}")});
        resource
    }
}
