//! The stored part of a service account: its networks, its expiry and its secrets.

use crate::Login;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keyring::mac::{MacKey, Tag, sha256};
use model::duration::DAY_MS;
use model::entropy::Entropy;
use model::network::Network;
use model::{SessionId, UserId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The beginning of every secret, by which scanners find those that were published by mistake.
pub const PREFIX: &str = "hfp_";

/// The time for which a secret is valid unless people extend it: a quarter.
pub const SECRET_LIFETIME_MS: u64 = 90 * DAY_MS;
/// The time for which the previous secret stays valid, so that all instances of the application can get the new one.
pub const OVERLAP_MS: u64 = DAY_MS;

const SECRET_BYTES: usize = 32;

/// The settings and secrets of a service account, stored in its profile.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceAccount {
    /// The person who is responsible for it.
    pub owner: UserId,
    /// The time at which it ends, in Unix milliseconds.
    pub expires_ms: u64,
    /// The networks from which it connects; empty for any.
    pub networks: Vec<Network>,
    /// The valid secrets, newest first.
    pub secrets: Vec<ServiceAccountSecret>,
}

/// A secret as it is stored.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceAccountSecret {
    pub(super) hash: [u8; 32],
    /// The time at which it expires, in Unix milliseconds.
    pub expires_ms: u64,
}

impl fmt::Debug for ServiceAccountSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ServiceAccountSecret(.., until {})", self.expires_ms)
    }
}

impl ServiceAccountSecret {
    /// Returns the id under which the audit log has the requests that carry this secret.
    pub fn session_id(&self) -> SessionId {
        let mut id = [0; 16];
        id.copy_from_slice(&sha256(&self.hash)[..16]);
        SessionId::new(id)
    }

    /// Returns a tag that only the cluster and the holder of the secret can compute.
    pub(crate) fn sign(&self, message: &[u8]) -> Tag {
        MacKey::from_bytes(&self.hash).sign(message)
    }
}

impl ServiceAccount {
    /// Returns the secret whose requests have this session id.
    pub(crate) fn find_secret(&self, session: SessionId) -> Option<&ServiceAccountSecret> {
        self.secrets.iter().find(|secret| secret.session_id() == session)
    }

    /// Returns whether its secrets work from some networks only.
    pub fn is_bound_to_networks(&self) -> bool {
        !self.networks.is_empty() && self.networks.iter().all(|network| network.parts().1 > 0)
    }

    /// Extends the newest secret until the account expires, and returns it. Returns `None` if it has already expired:
    /// an expired secret may have been handled carelessly since, so it must never become valid again.
    pub fn extend_secret(&mut self, now_ms: u64) -> Option<&ServiceAccountSecret> {
        let newest = self.secrets.first_mut().filter(|secret| now_ms < secret.expires_ms)?;
        newest.expires_ms = newest.expires_ms.max(self.expires_ms);
        Some(newest)
    }

    /// Generates a secret. The previous one stays valid for [`OVERLAP_MS`], and earlier ones end. Returns the token,
    /// which is shown once and contains the service account's name.
    pub fn rotate(&mut self, name: &Login, now_ms: u64, entropy: &dyn Entropy) -> String {
        let mut bytes = [0; SECRET_BYTES];
        entropy.fill(&mut bytes);
        let token = format!("{PREFIX}{name}_{}", URL_SAFE_NO_PAD.encode(bytes));
        self.secrets.truncate(1);
        for secret in &mut self.secrets {
            secret.expires_ms = secret.expires_ms.min(now_ms.saturating_add(OVERLAP_MS));
        }
        let expires_ms = now_ms.saturating_add(SECRET_LIFETIME_MS).min(self.expires_ms);
        self.secrets.insert(0, ServiceAccountSecret { hash: sha256(token.as_bytes()), expires_ms });
        token
    }
}
