//! The public keys and authorities that nodes accept from each other. Private keys are never part of the topology.
//!
//! Every node has the key of the online authority, so its signature alone proves little: it counts only together with
//! the node's pinned key. A signature of the offline authority, whose key no node has, counts for any key.

use crate::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The hash of a public key.
pub type Fingerprint = [u8; 32];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trust {
    /// The authorities in the configuration of the node that created the first online one.
    pub offline: Vec<RootCertificate>,
    /// The online authorities, oldest first. There are several only during a rotation.
    pub online: Vec<RootCertificate>,
    /// The online authority that issues the certificates of links.
    pub link_issuer: Fingerprint,
    /// The online authority that issues the certificates of the API. It changes later, because clients must trust it.
    pub api_issuer: Fingerprint,
    pub rotation: Option<AuthorityRotation>,
    /// The authorities that are no longer trusted, even if a node's configuration lists them.
    pub retired: Vec<RootCertificate>,
    /// The pinned key of each node's link.
    pub pinned_keys: BTreeMap<NodeId, Fingerprint>,
    /// The nodes that are refused with any certificate.
    pub revoked: BTreeSet<NodeId>,
}

/// A certificate authority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootCertificate {
    pub key: Fingerprint,
    /// Its certificate, as PEM.
    pub certificate: String,
}

/// The replacement of the older online authorities by the newest one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorityRotation {
    /// The time from which the API may have certificates of the new authority, in Unix milliseconds.
    pub api_from_ms: u64,
    /// Whether the offline authorities are retired too.
    pub drops_offline: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateUse {
    Link,
    Api,
}

/// The kind of authority that has signed a certificate. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CertificateIssuer {
    Online(Fingerprint),
    /// An offline authority that `holdfast init` created.
    Offline,
    Retired,
    /// The operator's own authority; the operator also renews the certificate.
    Foreign,
}

/// A certificate that a node uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveCertificate {
    pub key: Fingerprint,
    pub signed_by: CertificateIssuer,
    pub expires_ms: u64,
}

/// The certificates that a node on a real machine uses now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveCertificates {
    pub link: ActiveCertificate,
    pub api: ActiveCertificate,
    /// The authorities in its configuration.
    pub roots: Vec<RootCertificate>,
}

impl Trust {
    pub const fn issuer(&self, usage: CertificateUse) -> Fingerprint {
        match usage {
            CertificateUse::Link => self.link_issuer,
            CertificateUse::Api => self.api_issuer,
        }
    }

    /// Returns whether the newest online authority issues these certificates.
    pub fn uses_newest_issuer(&self, usage: CertificateUse) -> bool {
        self.online.last().is_some_and(|newest| newest.key == self.issuer(usage))
    }

    /// Returns whether a certificate has to be replaced now because of its authority.
    pub fn is_superseded(&self, usage: CertificateUse, signed_by: CertificateIssuer) -> bool {
        let drops_offline =
            self.uses_newest_issuer(usage) && self.rotation.is_some_and(|rotation| rotation.drops_offline);
        match signed_by {
            CertificateIssuer::Online(fingerprint) => fingerprint != self.issuer(usage),
            CertificateIssuer::Offline => drops_offline,
            CertificateIssuer::Retired => true,
            CertificateIssuer::Foreign => drops_offline && usage == CertificateUse::Link,
        }
    }

    /// Returns the authorities whose signature admits any key: the offline ones, and those of a node's configuration.
    pub fn offline_roots<'a>(&'a self, configured: &'a [RootCertificate]) -> Vec<&'a RootCertificate> {
        let is_offline =
            |root: &&RootCertificate| self.online.iter().chain(&self.retired).all(|other| other.key != root.key);
        configured.iter().filter(is_offline).chain(&self.offline).collect()
    }
}
