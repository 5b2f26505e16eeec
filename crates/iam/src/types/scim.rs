//! Provisioning with SCIM.

use identity::scim::User;

/// An account as a directory sees it.
#[derive(Clone, Debug)]
pub struct ScimUser {
    /// The login, which is its `id`.
    pub login: String,
    /// The attributes.
    pub user: User,
}

/// The change of an account by a directory.
#[derive(Clone, Debug)]
pub enum ScimChange {
    /// Replaces all attributes.
    Replace(User),
    /// Applies a `PatchOp`.
    Patch(serde_json::Value),
}
