//! Provisioning with SCIM.

use identity::scim::DirectoryUser;

/// An account as a directory sees it.
#[derive(Clone, Debug)]
pub struct ScimUser {
    /// The login, which is its `id`.
    pub login: String,
    /// The attributes.
    pub user: DirectoryUser,
}

/// The change of an account by a directory.
#[derive(Clone, Debug)]
pub enum ScimChange {
    /// Replaces all attributes.
    Replace(DirectoryUser),
    /// Applies a `PatchOp`.
    Patch(serde_json::Value),
}
