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
pub use schema::{PAGE_MAX, discovery, list};

use crate::account::PERSON_BYTES_MAX;
use crate::profile::is_email;
use crate::{Login, LoginError};
use error::refuse;
use schema::{CORE, ENTERPRISE, USER, member};
use serde_json::{Value, json};

/// The highest number of operations of a patch.
const OPERATIONS_MAX: usize = 100;

/// The checked attributes of a user, under the names of the standard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User(Value);

impl User {
    pub fn parse(document: &Value) -> Result<Self, ScimError> {
        let user = Self(USER.read(document)?);
        if user.user_name().trim().is_empty() {
            return Err(refuse("invalidValue", "userName is required"));
        }
        Ok(user)
    }

    /// Returns the user after all operations of a `PatchOp`.
    pub fn patched(&self, patch: &Value) -> Result<Self, ScimError> {
        let operations = member(patch, "Operations").as_array().filter(|all| (1..=OPERATIONS_MAX).contains(&all.len()));
        let rule = || refuse("invalidSyntax", format!("Operations must have 1 to {OPERATIONS_MAX} items"));
        let mut document = self.0.clone();
        for operation in operations.ok_or_else(rule)? {
            path::apply(&mut document, operation)?;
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
        self.0[ENTERPRISE]["manager"]["value"].as_str()
    }

    /// Returns the primary e-mail address, or else the first.
    pub fn email(&self) -> Option<&str> {
        let all = self.0["emails"].as_array()?;
        all.iter().find(|one| one["primary"] == true).or(all.first())?["value"].as_str().filter(|text| is_email(text))
    }

    /// Returns the best name for the person that fits an account.
    pub fn person(&self) -> String {
        let part = |name: &str| self.0["name"][name].as_str().unwrap_or_default();
        let joined = format!("{} {}", part("givenName"), part("familyName"));
        let names = [self.0["displayName"].as_str().unwrap_or_default(), part("formatted"), &joined, self.user_name()];
        let name = names.into_iter().map(str::trim).find(|name| !name.is_empty()).unwrap_or_default();
        name[..name.floor_char_boundary(PERSON_BYTES_MAX)].to_owned()
    }

    /// Returns a login that was never given out: `acme-carol-ng` for `Carol.Ng@…` of `acme`, then `acme-carol-ng-2`.
    pub fn login(&self, tenant: &str, is_taken: impl Fn(&str) -> bool) -> Result<Login, ScimError> {
        const NUMBER_BYTES: usize = 8;
        let name = self.user_name().split('@').next().unwrap_or_default().to_ascii_lowercase();
        let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let invalid = |error: LoginError| refuse("invalidValue", format!("userName: {error}"));
        if let Err(error @ LoginError::Reserved { .. }) = Login::parse(&name) {
            return Err(invalid(error));
        }
        let first: String =
            format!("{tenant}-{name}").chars().take(model::limit::NAME_BYTES_MAX - NUMBER_BYTES).collect();
        let mut logins = std::iter::once(first.clone()).chain((2..u32::MAX).map(|number| format!("{first}-{number}")));
        Login::parse(&logins.find(|login| !is_taken(login)).unwrap_or_default()).map_err(invalid)
    }

    /// Returns the resource with this id. `base` is the URL of the SCIM service.
    pub fn resource(&self, id: &str, base: &str) -> Value {
        let mut resource = self.0.clone();
        resource["schemas"] = if self.0[ENTERPRISE].is_null() { json!([CORE]) } else { json!([CORE, ENTERPRISE]) };
        resource["id"] = json!(id);
        resource["meta"] = json!({"resourceType": "User", "location": format!("{base}/Users/{id}")});
        resource
    }
}
