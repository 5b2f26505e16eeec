//! Consistency tokens: a version vector by which the client keeps track of the changes that it has seen.
//!
//! They are signed, so that nobody can make a replica wait for changes that do not exist.

use crate::SessionKeys;
use crate::token::{OpenError, TokenKind};
use model::{TenantId, VersionVector};
use serde::{Deserialize, Serialize};

/// The highest number of origins in a token's vector.
pub const ORIGINS_MAX: usize = 128;

/// The changes of one tenant's data that a client has seen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsistencyToken {
    pub cluster: String,
    pub tenant: TenantId,
    /// The last seen change of each origin.
    pub vector: VersionVector,
}

/// The reason why a consistency token is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConsistencyTokenError {
    /// The text is not a token, or its signature is wrong.
    #[error("invalid consistency token: send one that a read or write has returned, unchanged")]
    Malformed,
    /// The token was signed by a key that this cluster does not have (any more).
    #[error("the consistency token was signed by an unknown key: use one from a recent response")]
    UnknownKey,
    #[error("the consistency token belongs to another cluster")]
    OtherCluster,
    #[error("the consistency token belongs to another tenant")]
    OtherTenant,
    #[error("a consistency token has at most {ORIGINS_MAX} origins")]
    TooLarge,
}

impl ConsistencyToken {
    /// Returns the signed token, in base64url.
    pub fn sign(&self, keys: &SessionKeys) -> Result<String, ConsistencyTokenError> {
        if self.vector.iter().count() > ORIGINS_MAX || self.cluster.len() > model::limit::NAME_BYTES_MAX {
            return Err(ConsistencyTokenError::TooLarge);
        }
        Ok(keys.seal(TokenKind::Consistency, self))
    }

    /// Verifies a signed token, and that it belongs to this cluster and tenant.
    pub fn verify(
        token: &str,
        keys: &SessionKeys,
        cluster: &str,
        tenant: TenantId,
    ) -> Result<VersionVector, ConsistencyTokenError> {
        let token: Self = keys.open(TokenKind::Consistency, token).map_err(|error| match error {
            OpenError::Malformed => ConsistencyTokenError::Malformed,
            OpenError::UnknownKey => ConsistencyTokenError::UnknownKey,
        })?;
        if token.cluster != cluster {
            return Err(ConsistencyTokenError::OtherCluster);
        }
        if token.tenant != tenant {
            return Err(ConsistencyTokenError::OtherTenant);
        }
        Ok(token.vector)
    }
}
