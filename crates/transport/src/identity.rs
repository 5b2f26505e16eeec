//! The identity of a node: the name in its certificate, with its parser and checks.
//!
//! The name is a SPIFFE ID in the only URI among the certificate's subject alternative names:
//!
//! ```text
//! spiffe://<cluster>/env/<environment>/region/<id>-<name>/node/<id>-<name>/zone/<zone>
//! ```
//!
//! This module does not check signatures: TLS verifies that the certificate chains to the cluster's authority. A name
//! that does not have exactly this form is rejected, never corrected.

use crate::link::Peer;
use model::cluster::{Cluster, Environment};
use model::schema::check_name;
use model::{NodeId, RegionId};
use std::fmt;
use std::str::FromStr;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Maximum length of a name in bytes.
const URI_BYTES_MAX: usize = 1024;

/// The name of a node in its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    pub cluster: String,
    pub environment: Environment,
    pub region: RegionId,
    /// The region's short name.
    pub region_name: String,
    pub node: NodeId,
    /// The node's short name.
    pub node_name: String,
    pub zone: String,
}

/// The reason why the holder of a certificate is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// The bytes are not an X.509 certificate.
    #[error("not a certificate")]
    NotACertificate,
    /// The subject alternative names do not contain exactly one URI, so this is not a node's certificate.
    #[error("the certificate does not name a node")]
    MissingNodeName,
    /// The URI has another form.
    #[error("the certificate's name is malformed")]
    Malformed,
    /// The node belongs to another cluster.
    #[error("certificate of another cluster: '{theirs}'")]
    WrongCluster {
        /// The cluster in the certificate.
        theirs: String,
    },
    /// The node belongs to a cluster of the same name in another environment.
    #[error("certificate of another environment: '{}'", environment_name(*theirs))]
    WrongEnvironment {
        /// The environment in the certificate.
        theirs: Environment,
    },
    /// The cluster's description has no such node in this region and zone.
    #[error("no such node in this cluster: {node} in {region}, zone '{zone}'")]
    UnknownNode { node: NodeId, region: RegionId, zone: String },
    /// The node was removed from the cluster. It recognises this text in the refusal, so the text must never change.
    #[error("{0} was removed from this cluster")]
    Removed(NodeId),
    /// Another process with the node's certificate is connected. The second process recognises this text too.
    #[error("{0} runs already")]
    AlreadyRunning(NodeId),
    /// The node is refused with any certificate.
    #[error("the key of {0} is revoked")]
    Revoked(NodeId),
    /// The certificate is from an online authority, and its key is not the node's pinned key.
    #[error("not the key that the cluster knows of {0}")]
    NotPinned(NodeId),
    /// The chain would pass a certificate of an online authority off as one of the offline authority.
    #[error("a cross-certificate does not count between nodes")]
    CrossSigned,
    /// Another node responds at this address.
    #[error("expected {expected}, found {found}")]
    WrongNode {
        expected: NodeId,
        /// The node that responds.
        found: NodeId,
    },
}

impl NodeIdentity {
    /// Parses the name in a DER certificate. Does not check the signature.
    pub fn from_certificate(der: &[u8]) -> Result<Self, IdentityError> {
        let (rest, certificate) = X509Certificate::from_der(der).map_err(|_| IdentityError::NotACertificate)?;
        if !rest.is_empty() {
            return Err(IdentityError::NotACertificate);
        }
        let names = certificate.subject_alternative_name().map_err(|_| IdentityError::MissingNodeName)?;
        let names = names.map(|extension| extension.value.general_names.as_slice()).unwrap_or_default();
        let mut uris = names.iter().filter_map(|name| match name {
            GeneralName::URI(uri) => Some(*uri),
            _ => None,
        });
        match (uris.next(), uris.next()) {
            (Some(uri), None) => uri.parse(),
            _ => Err(IdentityError::MissingNodeName),
        }
    }

    /// Returns the part of the identity that services see.
    pub fn peer(&self) -> Peer {
        Peer { node: self.node, region: self.region, zone: self.zone.clone() }
    }

    /// Returns the identity of a node in a cluster's description, or `None` if it is not described.
    pub fn from_cluster(cluster: &Cluster, node: NodeId) -> Option<Self> {
        let (region, node) = cluster.node(node)?;
        Some(Self {
            cluster: cluster.name.clone(),
            environment: cluster.environment,
            region: region.id,
            region_name: region.name.clone(),
            node: node.id,
            node_name: node.name.clone(),
            zone: node.zone.clone(),
        })
    }

    /// Checks whether this node may communicate with `other`. `is_allowed` returns whether a peer is in the cluster.
    pub fn check_peer(&self, other: &Self, is_allowed: impl FnOnce(&Peer) -> bool) -> Result<(), IdentityError> {
        if other.cluster != self.cluster {
            return Err(IdentityError::WrongCluster { theirs: other.cluster.clone() });
        }
        if other.environment != self.environment {
            return Err(IdentityError::WrongEnvironment { theirs: other.environment });
        }
        let peer = other.peer();
        if !is_allowed(&peer) {
            return Err(IdentityError::UnknownNode { node: peer.node, region: peer.region, zone: peer.zone });
        }
        Ok(())
    }
}

/// Returns whether a cluster's description has this node in this region and zone. Links take it as `is_allowed`.
pub fn is_cluster_member(cluster: &Cluster, peer: &Peer) -> bool {
    cluster.node(peer.node).is_some_and(|(region, node)| region.id == peer.region && node.zone == peer.zone)
}

impl fmt::Display for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "spiffe://{}/env/{}/region/{}-{}/node/{}-{}/zone/{}",
            self.cluster,
            environment_name(self.environment),
            self.region.get(),
            self.region_name,
            self.node.get(),
            self.node_name,
            self.zone,
        )
    }
}

impl FromStr for NodeIdentity {
    type Err = IdentityError;

    fn from_str(uri: &str) -> Result<Self, IdentityError> {
        let identity = parse_uri(uri).ok_or(IdentityError::Malformed)?;
        // Each name has exactly one spelling: no leading zeros, no trailing text.
        if identity.to_string() == uri { Ok(identity) } else { Err(IdentityError::Malformed) }
    }
}

fn parse_uri(uri: &str) -> Option<NodeIdentity> {
    if uri.len() > URI_BYTES_MAX {
        return None;
    }
    let parts: Vec<&str> = uri.strip_prefix("spiffe://")?.split('/').collect();
    let &[cluster, "env", environment, "region", region, "node", node, "zone", zone] = parts.as_slice() else {
        return None;
    };
    let (region_id, region_name) = region.split_once('-')?;
    let (node_id, node_name) = node.split_once('-')?;
    let valid_name = |name: &str| check_name(name).ok().map(|()| name.to_owned());
    Some(NodeIdentity {
        cluster: valid_name(cluster)?,
        environment: parse_environment(environment)?,
        region: RegionId::new(region_id.parse().ok()?),
        region_name: valid_name(region_name)?,
        node: NodeId::new(node_id.parse().ok()?),
        node_name: valid_name(node_name)?,
        zone: valid_name(zone)?,
    })
}

fn environment_name(environment: Environment) -> &'static str {
    match environment {
        Environment::Development => "development",
        Environment::Qa => "qa",
        Environment::Staging => "staging",
        Environment::Production => "production",
    }
}

fn parse_environment(name: &str) -> Option<Environment> {
    use Environment::{Development, Production, Qa, Staging};
    [Development, Qa, Staging, Production].into_iter().find(|environment| environment_name(*environment) == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const NAME: &str = "spiffe://mesh/env/qa/region/3-eu-west/node/7-eu-1/zone/protected";

    #[test]
    fn node_identity_round_trips_through_spiffe_uri() {
        let identity: NodeIdentity = NAME.parse().expect("well formed");
        assert_eq!((identity.region, identity.node), (RegionId::new(3), NodeId::new(7)));
        assert_eq!((identity.region_name.as_str(), identity.node_name.as_str()), ("eu-west", "eu-1"));
        assert_eq!(identity.to_string(), NAME);
    }

    #[test]
    fn malformed_node_identity_uri_is_rejected() {
        for (from, to) in [
            ("spiffe", "https"),
            ("mesh", "Mesh"),
            ("mesh", ""),
            ("qa", "QA"),
            ("3-eu-west", "03-eu-west"),
            ("3-eu-west", "+3-eu-west"),
            ("3-eu-west", "70000-eu-west"),
            ("3-eu-west", "3"),
            ("7-eu-1", "7-eu-1/node/8-eu-2"),
            ("protected", "protected/"),
            ("protected", "protected?x"),
            ("protected", "pro%74ected"),
        ] {
            let name = NAME.replace(from, to);
            assert_eq!(name.parse::<NodeIdentity>(), Err(IdentityError::Malformed), "{name}");
        }
    }

    // Invariant (encryption): A certificate of another cluster, environment, region or zone is refused.
    #[test]
    fn peer_with_wrong_cluster_environment_region_or_zone_is_rejected() {
        let ours: NodeIdentity = NAME.parse().expect("well formed");
        let known_peer = ours.peer();
        let check = |change: fn(&mut NodeIdentity)| {
            let mut other = ours.clone();
            change(&mut other);
            ours.check_peer(&other, |peer| *peer == known_peer)
        };
        assert_eq!(check(|_| {}), Ok(()));
        assert!(matches!(check(|identity| identity.cluster = "other".into()), Err(IdentityError::WrongCluster { .. })));
        let production = check(|identity| identity.environment = Environment::Production);
        assert!(matches!(production, Err(IdentityError::WrongEnvironment { .. })));
        assert!(matches!(check(|identity| identity.region = RegionId::new(4)), Err(IdentityError::UnknownNode { .. })));
        assert!(matches!(check(|identity| identity.zone = "edge".into()), Err(IdentityError::UnknownNode { .. })));
    }

    proptest! {
        #[test]
        fn node_identity_parser_never_panics_on_arbitrary_certificates(bytes in proptest::collection::vec(any::<u8>(), 0..600)) {
            let _ = NodeIdentity::from_certificate(&bytes);
        }

        #[test]
        fn node_identity_parser_never_panics_on_arbitrary_uris(name in "spiffe://[a-z/0-9-]{0,80}|\\PC{0,80}") {
            if let Ok(identity) = name.parse::<NodeIdentity>() {
                prop_assert_eq!(identity.to_string(), name);
            }
        }
    }
}
