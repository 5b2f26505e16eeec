//! The authorities and keys that a link accepts, which can change while it runs.

use crate::certificate::{self, CertificateInfo};
use crate::identity::IdentityError;
use model::NodeId;
use model::topology::Fingerprint;
use rustls::pki_types::CertificateDer;
use std::collections::{BTreeMap, BTreeSet};

/// The rules for the certificates of peers.
#[derive(Clone, Debug, Default)]
pub struct AdmissionPolicy {
    /// The authorities whose signature admits any key, as PEM.
    pub offline_roots_pem: String,
    /// The authorities whose signature admits only a node's pinned key, as PEM.
    pub online_roots_pem: String,
    pub pinned_keys: BTreeMap<NodeId, Fingerprint>,
    pub revoked: BTreeSet<NodeId>,
    /// The former nodes of the cluster. The refusal informs them that they were removed.
    pub removed: BTreeSet<NodeId>,
}

impl AdmissionPolicy {
    /// Returns all authorities, as PEM.
    pub fn roots_pem(&self) -> String {
        [self.offline_roots_pem.as_str(), self.online_roots_pem.as_str()].concat()
    }

    /// Checks a chain that TLS has accepted. A pinned key keeps its open connections when their authority is dropped, so
    /// that a rotation interrupts nothing.
    pub(super) fn check(&self, node: NodeId, chain: &[CertificateDer<'_>]) -> Result<(), IdentityError> {
        if self.revoked.contains(&node) {
            return Err(IdentityError::Revoked(node));
        }
        let leaf =
            chain.first().and_then(|leaf| CertificateInfo::from_der(leaf)).ok_or(IdentityError::NotACertificate)?;
        let is_admitted = self.pinned_keys.get(&node) == Some(&leaf.key)
            || certificate::chains_to(chain, &certificate::root_store(&self.offline_roots_pem));
        if is_admitted { Ok(()) } else { Err(IdentityError::NotPinned(node)) }
    }
}
