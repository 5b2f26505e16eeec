//! Errors of SCIM requests.

/// The reason why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct ScimError {
    /// The `scimType`, such as `invalidValue`.
    pub kind: &'static str,
    /// The cause, for people.
    pub detail: String,
}

pub(super) fn scim_error(kind: &'static str, detail: impl Into<String>) -> ScimError {
    ScimError { kind, detail: detail.into() }
}
