//! The secrets of the control plane, besides the session keys in use. No response and no audit entry has them.

use identity::SessionKey;
use model::RegionId;
use model::topology::Fingerprint;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// A string that `Debug` does not print, so that no log shows it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedactedString(pub String);

impl fmt::Debug for RedactedString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hidden")
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSecrets {
    /// The private keys of online authorities, as PEM.
    pub authorities: BTreeMap<Fingerprint, RedactedString>,
    /// The session key that will sign next, and the time of its announcement in Unix milliseconds.
    pub announced_key: Option<(SessionKey, u64)>,
    /// The time at which the newest session key began to sign, in Unix milliseconds.
    pub signs_since_ms: u64,
    /// The latest session keys whose sessions have ended, oldest first.
    pub retired_keys: Vec<SessionKey>,
    /// The regions whose audit key was rotated.
    pub audit_keys: BTreeMap<RegionId, AuditKeys>,
}

/// A rotated audit key. It is derived from the key in the region's configuration, which other regions lack, and a salt,
/// which a revoked node lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditKeys {
    pub salt: RedactedString,
    /// All public keys that the region has had, oldest first.
    pub verifiers: Vec<String>,
}
